//! The dry run of a restore in place: etcd runs on a copy of the restored data while the old cluster still serves.

use std::path::Path;

use etcd_operator_core::etcd::{Alarm, EtcdFailure};
use etcd_operator_etcd::ClusterAccess;
use etcd_operator_task::variables;

use crate::{
    environment::Environment,
    failure::Failure,
    local_etcd::{self, LocalEtcd},
};

/// The root passwords that the operator would try: its stored copy, the one that it is changing to, and the spec's.
const PASSWORDS: [&str; 3] = [variables::PASSWORD, variables::NEXT_PASSWORD, variables::SPEC_PASSWORD];

/// The users that the operator would try on data with or without authentication.
pub(crate) fn list_users(environment: &Environment, has_auth: bool) -> Vec<Option<(String, String)>> {
    let passwords = PASSWORDS.into_iter().filter_map(|name| environment.get(name));
    if has_auth {
        passwords.map(|password| Some(("root".to_owned(), password))).collect()
    } else {
        vec![None]
    }
}

/// Fails unless etcd becomes ready on `data`, accepts one of the users, and has room for writes. `data` is unusable afterwards.
pub(crate) async fn dry_run(
    etcd: &LocalEtcd,
    data: &Path,
    uri: &str,
    users: Vec<Option<(String, String)>>,
    quota: u64,
) -> Result<(), Failure> {
    let port = local_etcd::free_port()?;
    let check = check(format!("http://127.0.0.1:{port}"), uri, users, quota);
    local_etcd::start_and_check(etcd, data, port, uri, check).await
}

async fn check(
    url: String,
    uri: &str,
    users: Vec<Option<(String, String)>>,
    quota: u64,
) -> Result<(), Failure> {
    let failed = |failure| {
        Failure::Transient(format!("etcd starts on the data of {uri}, but fails a check: {failure}"))
    };
    for user in users {
        let access = ClusterAccess { urls: Vec::new(), cluster_id: None, tls: None, user };
        let status = match access.status(&url).await {
            Err(EtcdFailure::Auth(..)) => continue,
            status => status.map_err(failed)?,
        };
        if status.db_size < quota && !status.has_alarm(Alarm::NoSpace) {
            return Ok(());
        }
        // The restore compacts all history. The operator then defragments, and disarms the alarm if a tenth of the quota is
        // free.
        let in_use = access.bytes_in_use(&url).await.map_err(failed)?;
        if in_use <= quota / 10 * 9 {
            return Ok(());
        }
        return Err(Failure::Transient(format!(
            "{uri} holds {} MiB of keys and values, and the quota is {} MiB, so the restored cluster would take no writes. \
             Raise options.quotaBackendBytes to {} or more",
            in_use.div_ceil(1 << 20),
            quota >> 20,
            (in_use / 4 * 5).next_multiple_of(1 << 20)
        )));
    }
    Err(Failure::Transient(format!(
        "root has another password in {uri}, so the operator could not log in to the restored cluster. Put the password that \
         root had then into the Secret of auth.rootCredentialsSecretRef, and change it back after the restore"
    )))
}
