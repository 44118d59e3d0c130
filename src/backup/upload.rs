//! Stores the file of an EtcdSnapshot, packed as its destination asks, with its entry in the catalog.

use std::{io::Write as _, sync::Arc};

use crate::{
    catalog::entry::{Artifact, Entry},
    failure::Failure,
    location::{self, Location, Sink},
    pack::{Packer, Packing},
    settings::{env, number, optional, required},
};

/// Bytes that are passed on at once. Each write to a volume is handed to another thread.
const BLOCK: usize = 1 << 20;

/// Where the file of the EtcdSnapshot that the environment names belongs.
pub(crate) struct Destination {
    pub(crate) location: Arc<dyn Location>,
    pub(crate) file: String,
    uid: String,
    packing: Packing,
}

/// What an earlier attempt has left, whose result was lost.
pub(crate) enum Earlier {
    /// The file and its entry.
    Stored(Artifact),
    /// A plain file, which is to be read again. It must have this checksum, if one is known.
    File(Option<String>),
}

impl Destination {
    pub(crate) fn open() -> Result<Self, Failure> {
        let packing = Packing::read(env());
        let (file, uid) =
            (packing.file_name(&required("SNAPSHOT_NAME")?), optional("SNAPSHOT_UID").unwrap_or_default());
        Ok(Self { location: location::destination(env(), &file)?, file, uid, packing })
    }

    /// A plain snapshot is of use without an entry, and credentials that allow only `*.db` must keep working.
    fn needs_entry(&self) -> bool {
        !self.packing.is_plain() || optional("CONTINUOUS").is_some()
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
        let uid = required("SNAPSHOT_UID")?;
        let Some(found) = self.location.find().await? else { return Ok(None) };
        if found.uid != Some(uid) {
            return Err(self.foreign_file());
        }
        if !self.needs_entry() {
            return Ok(Some(Earlier::File(found.checksum)));
        }
        let entry = Entry::read(&*location::folder(env()).await?, &self.file, found.size).await?;
        let entry = entry.filter(|entry| entry.uid == self.uid).ok_or_else(|| self.foreign_file())?;
        Ok(Some(Earlier::Stored(entry.artifact)))
    }

    /// Begins to store about `size` bytes, which have just been read from the cluster.
    pub(crate) async fn begin(&self, size: u64) -> Result<Upload<'_>, Failure> {
        let recipients = self.packing.recipients.clone().unwrap_or_default();
        let (mut entry, packer) =
            (Entry::new(self.uid.clone(), optional("CLUSTER_NAME"), recipients), self.packing.begin()?);
        entry.recovery = number("RECOVERY").unwrap_or_default();
        entry.cluster_created_at = optional("CLUSTER_CREATED_AT").and_then(|time| time.parse().ok());
        let root_ca =
            optional("KUBE_ROOT_CA").map(|ca| ring::digest::digest(&ring::digest::SHA256, ca.as_bytes()));
        entry.origin = root_ca.and_then(|hash| hash.as_ref().first_chunk().copied()).map(u32::from_be_bytes);
        entry.client_tls = optional("CLUSTER_CLIENT_TLS");
        entry.auth = env().is_true("CLUSTER_AUTH");
        if let Some(spec) = optional("CLUSTER_SPEC") {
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
                unpacked_bytes: Some(written.size_bytes).filter(|_| !destination.packing.is_plain()),
                ..written
            };
            sink.write(rest).await?;
            // An attempt on a lost node may end late, and must not replace the entry of the one that has succeeded.
            if destination.location.find().await?.is_some() {
                return Err(location::created_meanwhile(&entry.artifact.uri));
            }
            let listed = async { entry.write(&*location::folder(env()).await?, &destination.file).await };
            match listed.await {
                Err(failure) if !destination.needs_entry() => {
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
