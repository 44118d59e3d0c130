//! Keeps a restore from serving the data of a cluster with TLS to clients that the cluster would have refused.

use super::entry::Entry;
use crate::{
    failure::Failure,
    location::{self, Location},
    settings::Settings,
};

/// The client TLS of the cluster that is restored into. The operator sets it only if that may be too weak.
const OWN: &str = "RESTORE_CLIENT_TLS";

/// What a catalog entry says of the cluster that was backed up.
#[derive(Debug, Clone, Default)]
pub(crate) struct Protection {
    pub(crate) cluster_id: Option<String>,
    /// As in [`Entry`].
    pub(crate) client_tls: Option<String>,
}

impl Protection {
    pub(crate) fn of(entry: &Entry) -> Self {
        Self { cluster_id: entry.artifact.cluster_id.clone(), client_tls: entry.client_tls.clone() }
    }

    /// From the entry beside the `source` that the settings name. Nothing is known without one.
    pub(crate) async fn of_source(source: &dyn Location, settings: &Settings) -> Result<Self, Failure> {
        if settings.optional(OWN).is_none() {
            return Ok(Self::default());
        }
        let (folder, file) = location::folder_of_source(settings).await?;
        let size = source.find().await?.map_or(0, |found| found.size);
        Ok(Entry::read(&*folder, &file, size).await?.as_ref().map(Self::of).unwrap_or_default())
    }

    /// Fails if the cluster that the settings describe has less. `source` names the backup.
    pub(crate) fn check(&self, source: &str, settings: &Settings) -> Result<(), Failure> {
        let has_login = settings.optional("ETCD_USERNAME").is_some();
        let (had, has) = match (self.client_tls.as_deref(), settings.optional(OWN).as_deref()) {
            // The cluster has given up TLS since, and serves this data already.
            _ if self.cluster_id.is_some() && self.cluster_id == settings.optional("RESTORE_REPLACES") => {
                return Ok(());
            }
            (Some("Server" | "Mutual"), Some("None")) => ("TLS", "serve its keys in plaintext"),
            (Some("Mutual"), Some("Server")) if !has_login => ("mTLS", "serve its keys to every client"),
            _ => return Ok(()),
        };
        Err(Failure::Transient(format!(
            "{source} is from a cluster with {had}, and this cluster would {has}. Set spec.tls.client, for example to \
             selfSigned. To accept that instead, request the restore with allowPlaintext: true in its source"
        )))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn data_is_refused_only_where_it_is_known_to_lose_its_protection() {
        for (had, variables, is_allowed) in [
            (Some("Mutual"), &[(OWN, "None")][..], false),
            (Some("Server"), &[(OWN, "None"), ("ETCD_USERNAME", "root")], false),
            (Some("Mutual"), &[(OWN, "Server")], false),
            (Some("Mutual"), &[(OWN, "None"), ("RESTORE_REPLACES", "bb")], false),
            (Some("Mutual"), &[(OWN, "None"), ("RESTORE_REPLACES", "aa")], true),
            (Some("Mutual"), &[(OWN, "Server"), ("ETCD_USERNAME", "root")], true),
            (Some("Server"), &[(OWN, "Server")], true),
            (Some("Mutual"), &[], true),
            (Some("None"), &[(OWN, "None")], true),
            (None, &[(OWN, "None")], true),
        ] {
            let mut settings = Settings::default();
            variables.iter().for_each(|(name, value)| settings.set(name, value));
            let protection = Protection { cluster_id: Some("aa".into()), client_tls: had.map(str::to_owned) };
            assert_eq!(protection.check("file", &settings).is_ok(), is_allowed, "{had:?} {variables:?}");
        }
    }
}
