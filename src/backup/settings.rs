//! Reads the agent's settings. Does I/O: variables, and the files that some of them name.

use std::path::Path;

use etcd_operator_etcd::{Access, TlsConfig};

use crate::Failure;

/// A variable that is set and not empty.
pub(crate) fn optional(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

/// The same without whitespace around it.
pub(crate) fn trimmed(name: &str) -> Option<String> {
    optional(name).map(|value| trim(&value).to_owned()).filter(|value| !value.is_empty())
}

/// Removes what `echo` and editors put around a value: whitespace, and a byte order mark.
pub(crate) fn trim(value: &str) -> &str {
    value.trim_matches(|c: char| c.is_whitespace() || c == '\u{feff}')
}

/// A program of etcd's image: what `variable` names, else the one where etcd's own images have it, else the first in `PATH`.
pub(crate) fn program(variable: &str, name: &str) -> String {
    optional(variable).unwrap_or_else(|| {
        let search = format!("/usr/local/bin:{}", optional("PATH").unwrap_or_default());
        let mut paths = search.split(':').map(|folder| format!("{folder}/{name}"));
        paths.find(|path| Path::new(path).is_file()).unwrap_or_else(|| name.to_owned())
    })
}

pub(crate) fn needed(name: &str) -> Result<String, Failure> {
    optional(name).ok_or_else(|| Failure::Final(format!("the variable {name} is not set")))
}

/// How the cluster is reached.
pub(crate) fn access() -> Result<Access, Failure> {
    let file = |name: &str| match optional(name) {
        Some(path) => {
            // Its Secret may come later.
            let read = std::fs::read(&path).map(|bytes| String::from_utf8_lossy(&bytes).into_owned());
            read.map(Some).map_err(|error| Failure::Passing(format!("cannot read {path}: {error}")))
        }
        None => Ok(None),
    };
    let identity = file("ETCD_TLS_CERT_PATH")?.zip(file("ETCD_TLS_KEY_PATH")?);
    let cluster_id = optional("ETCD_CLUSTER_ID").map(|id| id.parse());
    let cluster_id = cluster_id
        .transpose()
        .map_err(|_| Failure::Final("ETCD_CLUSTER_ID is not a cluster ID".to_owned()))?;
    Ok(Access {
        cluster_id,
        urls: needed("ETCD_ENDPOINTS")?.split(',').map(|url| url.trim().to_owned()).collect(),
        tls: file("ETCD_TLS_CA_PATH")?.map(|ca| TlsConfig { ca, identity }),
        user: optional("ETCD_PASSWORD")
            .map(|password| (optional("ETCD_USERNAME").unwrap_or_else(|| "root".to_owned()), password)),
    })
}
