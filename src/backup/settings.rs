//! Reads settings from environment variables and the files that they name.

use std::{
    collections::BTreeMap,
    ffi::{OsStr, OsString},
    path::Path,
    sync::LazyLock,
};

use etcd_operator_etcd::{ClusterAccess, TlsConfig};
use etcd_operator_pki::{CA_CRT, TLS_CRT, TLS_KEY, TlsFiles, choose_client};

use crate::{failure::Failure, time};

/// Environment variables. The plugin adds those that the operator would give to a Pod.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Settings(BTreeMap<String, OsString>);

impl Settings {
    /// The variables of this process.
    pub fn from_env() -> Self {
        Self(
            std::env::vars_os().filter_map(|(name, value)| Some((name.into_string().ok()?, value))).collect(),
        )
    }

    /// Sets a variable.
    pub fn set(&mut self, name: &str, value: impl Into<OsString>) {
        self.0.insert(name.to_owned(), value.into());
    }

    pub(crate) fn remove(&mut self, name: &str) {
        self.0.remove(name);
    }

    pub(crate) fn all(&self) -> impl Iterator<Item = (&str, &OsStr)> {
        self.0.iter().map(|(name, value)| (name.as_str(), value.as_os_str()))
    }

    /// A variable that is set and not empty.
    pub(crate) fn optional(&self, name: &str) -> Option<String> {
        self.0.get(name)?.to_str().filter(|value| !value.is_empty()).map(str::to_owned)
    }

    /// Like [`Settings::optional`], without surrounding whitespace.
    pub(crate) fn trimmed(&self, name: &str) -> Option<String> {
        self.optional(name).map(|value| trim(&value).to_owned()).filter(|value| !value.is_empty())
    }

    pub(crate) fn required(&self, name: &str) -> Result<String, Failure> {
        self.optional(name).ok_or_else(|| Failure::Permanent(format!("the variable {name} is not set")))
    }

    pub(crate) fn is_true(&self, name: &str) -> bool {
        self.optional(name).is_some_and(|value| value == "true")
    }
}

/// The agent's settings.
pub(crate) fn env() -> &'static Settings {
    static ENV: LazyLock<Settings> = LazyLock::new(Settings::from_env);
    &ENV
}

pub(crate) fn optional(name: &str) -> Option<String> {
    env().optional(name)
}

pub(crate) fn required(name: &str) -> Result<String, Failure> {
    env().required(name)
}

pub(crate) fn number<T: std::str::FromStr>(name: &str) -> Result<T, Failure> {
    required(name)?.parse().map_err(|_| Failure::Permanent(format!("the variable {name} is not a number")))
}

/// Removes what `echo` and editors put around a value: whitespace, and a byte order mark.
pub(crate) fn trim(value: &str) -> &str {
    value.trim_matches(|c: char| c.is_whitespace() || c == '\u{feff}')
}

/// The path of a program in etcd's image: the value of `variable`, else where the official images have it, else the first
/// match in `PATH`.
pub(crate) fn program(variable: &str, name: &str) -> String {
    optional(variable).unwrap_or_else(|| {
        let search = format!("/usr/local/bin:{}", optional("PATH").unwrap_or_default());
        let mut paths = search.split(':').map(|folder| format!("{folder}/{name}"));
        paths.find(|path| Path::new(path).is_file()).unwrap_or_else(|| name.to_owned())
    })
}

/// What members accept at this moment, among the mounted Secrets. Any of them may be missing.
fn tls(ca: &Path) -> Result<TlsConfig, Failure> {
    let read = |path: &Path| std::fs::read(path).ok().map(Into::into);
    let beside = |ca: &Path| TlsFiles {
        ca: read(ca),
        certificate: read(&ca.with_file_name(TLS_CRT)),
        key: read(&ca.with_file_name(TLS_KEY)),
    };
    let named = |variable: &str| read(Path::new(&optional(variable)?));
    let own =
        TlsFiles { ca: None, certificate: named("ETCD_TLS_CERT_PATH"), key: named("ETCD_TLS_KEY_PATH") };
    let copies = optional("ETCD_TLS_COPIES").unwrap_or_default();
    let copies = copies.split_whitespace().map(|folder| beside(&Path::new(folder).join(CA_CRT)));
    let copies: Vec<_> = copies.filter(|copy| copy.ca.is_some()).collect();
    let chosen = choose_client(Some(&beside(ca)), Some(&own), &copies, time::now().0 / 1000)
        .ok_or_else(|| Failure::Transient(format!("cannot read {}", ca.display())))?;
    Ok(TlsConfig::new(&chosen.ca, chosen.identity.or_else(|| own.pair()).as_ref()))
}

/// How the cluster is reached.
pub(crate) fn access() -> Result<ClusterAccess, Failure> {
    let cluster_id = optional("ETCD_CLUSTER_ID").map(|id| id.parse());
    let cluster_id = cluster_id
        .transpose()
        .map_err(|_| Failure::Permanent("ETCD_CLUSTER_ID is not a cluster ID".to_owned()))?;
    Ok(ClusterAccess {
        cluster_id,
        urls: required("ETCD_ENDPOINTS")?.split(',').map(|url| url.trim().to_owned()).collect(),
        tls: optional("ETCD_TLS_CA_PATH").map(|ca| tls(Path::new(&ca))).transpose()?,
        user: optional("ETCD_PASSWORD")
            .map(|password| (optional("ETCD_USERNAME").unwrap_or_else(|| "root".to_owned()), password)),
    })
}
