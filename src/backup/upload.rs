//! Stores the file of an EtcdSnapshot, packed as its destination asks, with its entry in the catalog.

use std::{io::Write as _, sync::Arc};

use etcd_operator_core::kinds::snapshot::file_name;
use etcd_operator_task::{Artifact, Origin, Packing, variables};

use crate::{
    catalog::entry::Entry,
    failure::Failure,
    location::{self, Location, Sink},
    pack::Packer,
    settings::Settings,
};

/// Bytes that are passed on at once. Each write to a volume is handed to another thread.
const BLOCK: usize = 1 << 20;

/// Where the file of an EtcdSnapshot belongs.
pub(crate) struct Destination {
    pub(crate) location: Arc<dyn Location>,
    settings: Settings,
    file: String,
    uid: String,
    packing: Packing,
    /// A plain snapshot is of use without an entry, and credentials that allow only `*.db` must keep working.
    needs_entry: bool,
}

/// What an earlier attempt has left, whose result was lost.
pub(crate) enum Earlier {
    /// The file and its entry.
    Stored(Box<Artifact>),
    /// A plain file, which is to be read again. It must have this checksum, if one is known.
    File(Option<String>),
}

impl Destination {
    /// `is_base` is whether a continuous backup begins at this snapshot.
    pub(crate) fn open(
        settings: Settings,
        name: &str,
        uid: String,
        packing: Packing,
        is_base: bool,
    ) -> Result<Self, Failure> {
        let file = file_name(name, packing.compressed, packing.recipients.is_some());
        let (location, needs_entry) =
            (location::destination(&settings, &file)?, is_base || packing != Packing::default());
        Ok(Self { location, settings, file, uid, packing, needs_entry })
    }

    /// What the file is read back with.
    pub(crate) fn settings(&self) -> &Settings {
        &self.settings
    }

    pub(crate) fn foreign_file(&self) -> Failure {
        Failure::Permanent(format!(
            "{} exists and does not belong to this EtcdSnapshot. It was left as it is. Give each cluster its own folder \
             in the store, or the EtcdSnapshot another name",
            self.location.uri()
        ))
    }

    /// None if the name is free.
    pub(crate) async fn earlier(&self) -> Result<Option<Earlier>, Failure> {
        let Some(found) = self.location.find().await? else { return Ok(None) };
        if found.uid.as_ref() != Some(&self.uid) {
            return Err(self.foreign_file());
        }
        if !self.needs_entry {
            return Ok(Some(Earlier::File(found.checksum)));
        }
        let entry = Entry::read(&*location::folder(&self.settings).await?, &self.file, found.size).await?;
        let entry = entry.filter(|entry| entry.uid == self.uid).ok_or_else(|| self.foreign_file())?;
        Ok(Some(Earlier::Stored(Box::new(entry.artifact))))
    }

    /// Begins to store about `size` bytes, which have just been read from the cluster.
    pub(crate) async fn begin(&self, origin: Option<Origin>, size: u64) -> Result<Upload<'_>, Failure> {
        let (recipients, environment) =
            (self.packing.recipients.clone().unwrap_or_default(), &self.settings.environment);
        let (mut entry, packer) =
            (Entry::new(self.uid.clone(), None, recipients), Packer::begin(&self.packing)?);
        if let Some(Origin { cluster, created_at, recovery, client_tls, has_auth }) = origin {
            (entry.cluster, entry.cluster_created_at, entry.recovery) = (Some(cluster), created_at, recovery);
            (entry.client_tls, entry.auth) = (Some(client_tls), has_auth);
        }
        let root_ca = environment.get(variables::KUBE_ROOT_CA);
        let hash = root_ca.map(|ca| ring::digest::digest(&ring::digest::SHA256, ca.as_bytes()));
        entry.origin = hash.and_then(|hash| hash.as_ref().first_chunk().copied()).map(u32::from_be_bytes);
        if let Some(spec) = environment.get(variables::CLUSTER_SPEC) {
            entry.set_spec(&spec, &self.packing)?;
        }
        let sink = self.location.write(&self.uid, if self.packing.compressed { 0 } else { size }).await?;
        Ok(Upload { destination: self, entry, packer, sink, stored: 0 })
    }
}

pub(crate) struct Upload<'a> {
    destination: &'a Destination,
    pub(crate) entry: Entry,
    packer: Packer,
    sink: Box<dyn Sink>,
    stored: u64,
}

impl Upload<'_> {
    pub(crate) async fn write(&mut self, chunk: &[u8]) -> Result<(), Failure> {
        self.packer.write(chunk)?;
        let Some(packed) = self.packer.take(BLOCK) else { return Ok(()) };
        self.stored += packed.len() as u64;
        self.sink.write(packed).await
    }

    /// Publishes the file if `written` describes it, and else discards it.
    pub(crate) async fn finish(self, written: Result<Artifact, Failure>) -> Result<Artifact, Failure> {
        let Self { destination, mut entry, packer, mut sink, stored } = self;
        // The entry comes first. Without its file it is ignored, and an encrypted file cannot be read back.
        let listed = async {
            let (written, rest) = (written?, packer.finish()?);
            entry.artifact = Artifact {
                uri: destination.location.uri(),
                size_bytes: stored + rest.len() as u64,
                unpacked_bytes: Some(written.size_bytes)
                    .filter(|_| destination.packing != Packing::default()),
                ..written
            };
            sink.write(rest).await?;
            // An attempt on a lost node may end late, and must not replace the entry of the one that has succeeded.
            if destination.location.find().await?.is_some() {
                return Err(location::created_meanwhile(&entry.artifact.uri));
            }
            let listed = async {
                entry.write(&*location::folder(&destination.settings).await?, &destination.file).await
            };
            match listed.await {
                Err(failure) if !destination.needs_entry => {
                    let _ =
                        writeln!(std::io::stderr(), "the snapshot gets no entry in the catalog: {failure}");
                    Ok(())
                }
                listed => listed,
            }
        };
        match listed.await {
            Ok(()) => sink.finish(&entry.artifact.checksum).await.map(|()| entry.artifact),
            Err(failure) => {
                sink.abort().await;
                Err(failure)
            }
        }
    }
}
