//! Turns a task's description of a cluster into the means to call it.

use std::path::Path;

use etcd_operator_etcd::{ClusterAccess, TlsConfig};
use etcd_operator_pki::{CA_CRT, TLS_CRT, TLS_KEY, TlsFiles, choose_client};
use etcd_operator_task::{Etcd, Tls, variables};

use crate::{environment::Environment, failure::Failure, time};

pub(crate) struct Connection {
    etcd: Etcd,
    user: Option<(String, String)>,
}

impl Connection {
    pub(crate) fn new(etcd: Etcd, environment: &Environment) -> Self {
        let name = environment.get(variables::USERNAME).unwrap_or_else(|| "root".to_owned());
        Self { etcd, user: environment.get(variables::PASSWORD).map(|password| (name, password)) }
    }

    /// Reads the certificates again at each call.
    pub(crate) fn open(&self) -> Result<ClusterAccess, Failure> {
        let Etcd { endpoints, cluster_id, tls } = &self.etcd;
        let parse =
            |id: &String| id.parse().map_err(|_| Failure::Permanent(format!("{id:?} is not a cluster ID")));
        Ok(ClusterAccess {
            cluster_id: cluster_id.as_ref().map(parse).transpose()?,
            urls: endpoints.clone(),
            tls: tls.as_ref().map(choose_certificates).transpose()?,
            user: self.user.clone(),
        })
    }
}

/// What members accept at this moment, among the mounted Secrets.
fn choose_certificates(Tls { ca, copies, identity }: &Tls) -> Result<TlsConfig, Failure> {
    let read = |path: &Path| std::fs::read(path).ok().map(Into::into);
    let beside = |ca: &Path| TlsFiles {
        ca: read(ca),
        certificate: read(&ca.with_file_name(TLS_CRT)),
        key: read(&ca.with_file_name(TLS_KEY)),
    };
    let (certificate, key) = identity.as_ref().map_or((None, None), |(own, key)| (read(own), read(key)));
    let own = TlsFiles { ca: None, certificate, key };
    let copies = copies.iter().map(|folder| beside(&folder.join(CA_CRT)));
    let copies: Vec<_> = copies.filter(|copy| copy.ca.is_some()).collect();
    let chosen = choose_client(Some(&beside(ca)), Some(&own), &copies, time::now().0 / 1000)
        .ok_or_else(|| Failure::Transient(format!("cannot read {}", ca.display())))?;
    Ok(TlsConfig::new(&chosen.ca, chosen.identity.or_else(|| own.pair()).as_ref()))
}
