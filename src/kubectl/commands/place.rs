//! What a command about keys acts on: an EtcdCluster, any other etcd, a snapshot file or a folder of backups.

pub(super) mod backup;
mod etcdctl;

use std::{
    ffi::OsString,
    fs::File,
    io::Read as _,
    path::{Path, PathBuf},
    sync::Arc,
};

use etcd_operator_api::{EtcdCluster, EtcdOptions};
use etcd_operator_backup::Database;
use etcd_operator_core::kinds::prefix_restore::Limits;
use etcd_operator_etcd::Keys;
use etcd_operator_kubernetes::resources::find_limits;

use self::etcdctl::Etcdctl;
use super::backup::{folder, keys};
use crate::{
    args::{backup::KeyArgs, keys::EtcdArgs},
    connect::{GlobalFlags, Kubernetes, Selection, Session, quote},
    failure::Failure,
    output::Screen,
    progress,
};

const EXTENSIONS: [&str; 7] = [".db", ".snapshot", ".zip", ".tar", ".gz", ".zst", ".age"];

pub(super) enum Place<'a> {
    Cluster(Box<Managed<'a>>),
    Etcd(Box<Etcdctl>),
    File(PathBuf),
    Folder(String),
}

/// An EtcdCluster. Its backups outlive it.
pub(super) struct Managed<'a> {
    pub(super) kubernetes: &'a Kubernetes,
    pub(super) namespace: String,
    pub(super) name: String,
    /// None if it is deleted.
    pub(super) cluster: Option<EtcdCluster>,
}

/// A connection, with what its members accept.
pub(super) struct Connected {
    pub(super) etcd: Keys,
    /// Its revision when the connection was made.
    pub(super) revision: i64,
    pub(super) limits: Limits,
    /// Whether no operator compacts its history near the quota.
    pub(super) keeps_history: bool,
    pub(super) has_tls: bool,
}

/// Whether the argument names a snapshot file. k3s gives its snapshots names that a cluster could have, but so may a manifest.
pub(super) fn is_file(text: &str) -> bool {
    let mut head = Vec::new();
    let is_binary = |head: &[u8]| {
        head.contains(&0) || str::from_utf8(head).is_err_and(|error| error.error_len().is_some())
    };
    match folder::may_be_cluster(text) {
        true => {
            File::open(text).and_then(|file| file.take(4_096).read_to_end(&mut head)).is_ok()
                && is_binary(&head)
        }
        // A mistyped path must not pass for a prefix of keys.
        false => {
            Path::new(text).is_file()
                || (!text.contains("://")
                    && !Path::new(text).is_dir()
                    && EXTENSIONS.iter().any(|end| text.ends_with(end)))
        }
    }
}

/// Opens a snapshot file. A packed one is unpacked into `scratch`.
pub(super) async fn open_file(
    path: &Path,
    identities: &KeyArgs,
    scratch: &Path,
) -> Result<Database, Failure> {
    let private_keys = keys::read(identities)?;
    progress::show(format!("checking {}", path.display()));
    Ok(Database::open(path, private_keys, scratch).await?)
}

/// The place and the prefix among two optional arguments. If etcdctl's flags or variables name the etcd, the first is the prefix.
pub(super) fn split_arguments<'a>(
    first: Option<&'a str>,
    second: Option<&OsString>,
    etcd: &EtcdArgs,
) -> (Option<&'a str>, Vec<u8>) {
    let is_place = |text: &str| {
        let is_backup = is_file(text)
            || text.contains("://")
            || text.starts_with('.')
            || Path::new(text).join("segments").is_dir();
        is_backup || (folder::may_be_cluster(text) && !etcd.is_given()) || Etcdctl::find(etcd).is_none()
    };
    match (first, second) {
        (Some(prefix), None) if !is_place(prefix) => (None, prefix.into()),
        _ => (first, second.cloned().unwrap_or_default().into_encoded_bytes()),
    }
}

impl<'a> Place<'a> {
    /// The etcd that etcdctl's flags or variables name, if the command line names no cluster. It says so where the variables decide.
    pub(super) fn find_etcd(
        flags: &GlobalFlags,
        argument: Option<&str>,
        etcd: &EtcdArgs,
    ) -> Result<Option<Self>, Failure> {
        let names_kubernetes = flags.namespace.is_some()
            || flags.context.is_some()
            || flags.kubeconfig.is_some()
            || flags.pod.is_some();
        match (Etcdctl::find(etcd), argument) {
            (Some(_), Some(name)) if etcd.is_given() => Err(Failure::refused(format!(
                "{name} and etcdctl's flags exclude each other. Give only one of them"
            ))),
            (None, _) | (_, Some(_)) => Ok(None),
            (Some(found), None) if etcd.is_given() => Ok(Some(Self::Etcd(Box::new(found)))),
            (Some(_), None) if names_kubernetes => {
                Screen::print_note(
                    "Using the EtcdCluster that the Kubernetes flags select, and not the ETCDCTL_* variables",
                );
                Ok(None)
            }
            (Some(found), None) => {
                Screen::print_note(&format!(
                    "Using {}, from the ETCDCTL_* variables. For an EtcdCluster, give its name",
                    found.name()
                ));
                Ok(Some(Self::Etcd(Box::new(found))))
            }
        }
    }

    /// A snapshot file, if the argument names one.
    pub(super) fn find_file(argument: Option<&str>) -> Option<Self> {
        let name = argument.filter(|text| is_file(text))?;
        if folder::may_be_cluster(name) {
            Screen::print_note(&format!(
                "Using the file {name}. For an EtcdCluster of that name, write etcdcluster/{name}"
            ));
        }
        Some(Self::File(name.into()))
    }

    /// `of` says that an argument which could be a cluster is a folder.
    pub(super) async fn find(
        session: &'a Session,
        argument: Option<&str>,
        etcd: &EtcdArgs,
        of: Option<&str>,
    ) -> Result<Self, Failure> {
        if let Some(found) =
            Self::find_etcd(&session.flags, argument, etcd)?.or_else(|| Self::find_file(argument))
        {
            return Ok(found);
        }
        match argument {
            Some(name) if of.is_some() || !folder::may_be_cluster(name) => Ok(Self::Folder(name.to_owned())),
            Some(name) if Etcdctl::find(etcd).is_some() => {
                let found = async { Self::find_cluster(session.open().await?, argument).await }.await;
                if !matches!(&found, Ok(Self::Cluster(managed)) if managed.cluster.is_some()) {
                    Screen::print_note(&format!(
                        "{name} is taken for an EtcdCluster. For keys in the etcd of the ETCDCTL_* variables, use --match"
                    ));
                }
                found
            }
            _ => Self::find_cluster(session.open().await?, argument).await,
        }
    }

    async fn find_cluster(kubernetes: &'a Kubernetes, argument: Option<&str>) -> Result<Self, Failure> {
        let (namespace, name, cluster) = kubernetes.cluster_or_name(argument).await?;
        Ok(Self::Cluster(Box::new(Managed { kubernetes, namespace, name, cluster })))
    }

    /// For messages.
    pub(super) fn name(&self) -> String {
        match self {
            Self::Cluster(managed) => managed.qualified_name(),
            Self::Etcd(etcd) => etcd.name(),
            Self::File(path) => path.display().to_string(),
            Self::Folder(folder) => folder.clone(),
        }
    }

    /// The beginning of a command for this place. Keys are added afterwards, because they may have the word kubectl.
    pub(super) fn command(&self, verb: &str) -> String {
        match self {
            Self::Cluster(managed) => {
                managed.kubernetes.qualify(&format!("kubectl etcd {verb} {}", managed.name))
            }
            Self::Etcd(etcd) => format!("kubectl etcd {verb}{}", etcd.flags),
            Self::File(_) | Self::Folder(_) => format!("kubectl etcd {verb} {}", quote(&self.name())),
        }
    }

    pub(super) async fn connect(&self) -> Result<Connected, Failure> {
        match self {
            Self::Cluster(managed) => managed.connect().await,
            Self::Etcd(found) => {
                let etcd = found.connect().await?;
                // etcd 3.5 does not report its quota, but a file above the default shows that it has a larger one.
                let assumed =
                    Some(EtcdOptions::quota(None)).filter(|default| etcd.status.db_size <= *default);
                let database = etcd.quota().await?.or(assumed).unwrap_or(u64::MAX);
                // etcd itself refuses a request that is too large.
                let limits = Limits { database, request: usize::MAX, operations: usize::MAX };
                Ok(Connected {
                    revision: etcd.revision().await?,
                    etcd,
                    limits,
                    keeps_history: true,
                    has_tls: found.has_only_tls(),
                })
            }
            Self::File(_) | Self::Folder(_) => Err(Failure::refused(format!(
                "{} is no running etcd. To bring keys back from a snapshot file, run kubectl etcd restore with --from and --match",
                self.name()
            ))),
        }
    }
}

impl Managed<'_> {
    pub(super) fn qualified_name(&self) -> String {
        format!("{}/{}", self.namespace, self.name)
    }

    pub(super) fn cluster_id(&self) -> Option<String> {
        self.cluster.as_ref()?.status.as_ref()?.cluster_id.clone()
    }

    /// Fails if it is deleted.
    pub(super) async fn require(&self) -> Result<EtcdCluster, Failure> {
        match &self.cluster {
            Some(cluster) => Ok(cluster.clone()),
            None => self.kubernetes.cluster(Some(&self.qualified_name())).await,
        }
    }

    async fn connect(&self) -> Result<Connected, Failure> {
        let cluster = self.require().await?;
        let Selection { members, connection, .. } =
            Selection::connect(self.kubernetes, cluster.clone()).await?;
        let etcd = connection.open_keys().await?;
        let own = self.cluster_id().and_then(|id| id.parse().ok());
        if own.is_some_and(|own| etcd.status.cluster_id != own) {
            return Err(Failure::refused(format!(
                "the Pods of {0} serve other data than it has recorded. Run kubectl etcd doctor {0}",
                self.name
            )));
        }
        let members = Vec::from_iter(members.into_iter().map(Arc::new));
        let etcd_operator_task::Limits { database, request, operations } = find_limits(&cluster, &members);
        let keeps_history = cluster.spec.options.as_ref().is_some_and(EtcdOptions::never_compacts);
        Ok(Connected {
            revision: etcd.revision().await?,
            etcd,
            limits: Limits { database, request, operations },
            keeps_history,
            has_tls: connection.tls.is_some(),
        })
    }
}
