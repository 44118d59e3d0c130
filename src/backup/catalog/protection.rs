//! Keeps a restore from serving data to clients that its cluster would have refused.

use etcd_operator_core::time::Time;
use etcd_operator_task::ClientTlsMode;

use super::{
    Catalog, StoredSnapshot,
    entry::{self, Entry},
    plan::Plan,
    search,
};
use crate::{
    failure::Failure,
    location::{self, Location},
    segment::Header,
    settings::{Clients, Settings},
};

/// How a cluster protected the data in its backup.
#[derive(Debug, Clone, Default)]
pub struct Protection {
    pub(crate) cluster_id: Option<String>,
    /// None if the backup does not say.
    pub client_tls: Option<ClientTlsMode>,
    /// Whether the data was written under authentication that the data itself does not turn on.
    pub has_auth: bool,
    /// Whether the data has writes that are newer than any record of their protection. They count as written under mTLS.
    pub is_assumed: bool,
}

impl Protection {
    pub(crate) fn of(entry: &Entry) -> Self {
        let (cluster_id, client_tls) = (entry.artifact.cluster_id.clone(), entry.client_tls);
        Self { cluster_id, client_tls, has_auth: entry.auth, is_assumed: false }
    }

    /// From the entry beside the `source` that the settings name. Nothing is known without one, or with credentials for only the
    /// file itself.
    pub(crate) async fn of_source(source: &dyn Location, settings: &Settings) -> Result<Self, Failure> {
        if settings.destination.is_none() {
            return Ok(Self::default());
        }
        let (folder, file) = location::folder_of_source(settings).await?;
        let size = source.find().await?.map_or(0, |found| found.size);
        match Entry::read(&*folder, &file, size).await {
            Ok(entry) => Ok(entry.as_ref().map(Self::of).unwrap_or_default()),
            Err(_) if folder.denies(&entry::path(&file)).await => Ok(Self::default()),
            Err(Failure::Permanent(why)) => Err(Failure::Transient(format!(
                "{why}. So it is not known how its cluster protected the keys. To restore them anyway, request the restore \
                 with allowPlaintext: true in its source"
            ))),
            Err(failure) => Err(failure),
        }
    }

    /// Takes over this client TLS if it is stronger. Returns whether it is.
    fn raise(&mut self, client_tls: ClientTlsMode) -> bool {
        let is_stronger = self.client_tls < Some(client_tls);
        self.client_tls = self.client_tls.max(Some(client_tls));
        is_stronger
    }

    /// Fails if the cluster that the settings describe has less. `source` names the backup.
    pub(crate) fn check(&self, source: &str, settings: &Settings) -> Result<(), Failure> {
        const TLS: &str = "spec.tls.client, for example to selfSigned";
        let Some(Clients { tls, has_login, cluster_id }) = &settings.destination else { return Ok(()) };
        // The cluster has given up that protection since, and serves this data already.
        if cluster_id.is_some() && *cluster_id == self.cluster_id {
            return Ok(());
        }
        let lacks_tls = self.client_tls.is_some_and(|had| tls.exposes(had, *has_login));
        let (had, has, field) = match tls {
            ClientTlsMode::None if lacks_tls => ("TLS", "in plaintext", TLS),
            _ if lacks_tls => ("mTLS", "to every client", TLS),
            _ if self.has_auth && !has_login => ("authentication", "without a login", "spec.auth.enabled"),
            _ => return Ok(()),
        };
        let from = if self.is_assumed && lacks_tls {
            format!(
                "has writes that are newer than its recorded spec, so they may be from a cluster with {had}"
            )
        } else {
            format!("is from a cluster with {had}")
        };
        Err(Failure::Transient(format!(
            "{source} {from}, and this cluster would serve its keys {has}. Set {field}. To accept that instead, request the \
             restore with allowPlaintext: true in its source"
        )))
    }
}

impl Catalog {
    /// The protection of the data that `plan` leads to from `base`. The snapshot says nothing about the writes after it.
    pub(crate) async fn find_protection(
        &self,
        plan: &Plan<'_>,
        base: &StoredSnapshot,
    ) -> Result<Protection, Failure> {
        let mut protection = base.protection.clone();
        let Some((run, revision)) = plan.run.zip(plan.revision).filter(|_| plan.revision > base.revision)
        else {
            return Ok(protection);
        };
        let folder = &*self.folder;
        let read = async |number: u64| match search::header(folder, &run.chain, number).await {
            Err(Failure::Permanent(_)) => Ok(Header::default()),
            header => header,
        };
        let has_auth = |header: &Header| header.auth || header.auth_revision > 0;
        let header = read(run.find(folder, Time(0), |end| end.revision >= revision).await?).await?;
        // Segments of earlier releases do not say. The first later record stands in for them.
        let is_later = |found: &&StoredSnapshot| {
            let is_recorded = found.protection.client_tls.is_some();
            is_recorded && run.span.shares_history(&found.base()) && found.revision >= Some(revision)
        };
        let (client_tls, has_later_auth) = match (header.client_tls, self.snapshots.iter().find(is_later)) {
            (Some(own), _) => (Some(own), false),
            (None, Some(later)) => (later.protection.client_tls, later.auth_revision.is_some()),
            (None, None) => {
                let last = read(*run.numbers.end()).await?;
                (last.client_tls, has_auth(&last))
            }
        };
        protection.has_auth |= (has_auth(&header) || has_later_auth) && base.auth_revision.is_none();
        match client_tls {
            Some(client_tls) => _ = protection.raise(client_tls),
            // A backup without any record has no spec that could be trusted too far.
            None if protection.client_tls.is_none() => {}
            None => protection.is_assumed = protection.raise(ClientTlsMode::Mutual),
        }
        Ok(protection)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn data_is_refused_only_where_it_is_known_to_lose_its_protection() {
        use ClientTlsMode::{Mutual, None as Plain, Server};
        let into =
            |tls, has_login, id: &str| Some(Clients { tls, has_login, cluster_id: Some(id.to_owned()) });
        for (row, (had, destination, is_allowed)) in [
            (Some(Mutual), into(Plain, false, "bb"), false),
            (Some(Server), into(Plain, true, "bb"), false),
            (Some(Mutual), into(Server, false, "bb"), false),
            (Some(Mutual), into(Plain, false, "aa"), true),
            (Some(Mutual), into(Server, true, "bb"), true),
            (Some(Server), into(Server, false, "bb"), true),
            (Some(Mutual), None, true),
            (Some(Plain), into(Plain, false, "bb"), true),
            (None, into(Plain, false, "bb"), true),
        ]
        .into_iter()
        .enumerate()
        {
            let settings = Settings { destination, ..Settings::of_directory("") };
            let protection =
                Protection { cluster_id: Some("aa".into()), client_tls: had, ..Protection::default() };
            assert_eq!(protection.check("file", &settings).is_ok(), is_allowed, "row {row}");
        }
    }
}
