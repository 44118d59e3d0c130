//! The tasks of Pods that the Go operator has created. They start `/manager` of our image, with that operator's variables.

use etcd_operator_task::{
    Content, Etcd, Member, Packing, Restore, S3, Snapshot, Source, Store, Task, Tls, Trust, Volume,
};

use crate::{environment::Environment, failure::Failure};

pub(crate) const SNAPSHOT: &str = "snapshot-agent";
pub(crate) const RESTORE: &str = "restore-agent";

/// The message for a Pod that the agent of another version was meant for. Its image's tag has moved.
pub(crate) const OTHER_VERSION: &str = "another version of the operator has created this Pod. Delete the Pod";

/// The Pods of ff226816 had the same commands. Ignoring these of their variables would give wrong data.
const OWN_VARIABLES: [&str; 5] = [
    "CLUSTER_CLIENT_TLS",
    "RESTORE_CLIENT_TLS",
    "RESTORE_TARGET",
    "RESTORE_REVISION",
    "RESTORE_ROOT_PASSWORD",
];

/// Reads the task of the command [`SNAPSHOT`] or [`RESTORE`].
pub(crate) fn read_task(command: &str, environment: &Environment) -> Result<Task, Failure> {
    if OWN_VARIABLES.iter().any(|name| environment.get(name).is_some()) {
        return Err(Failure::Transient(OTHER_VERSION.to_owned()));
    }
    let get = |name: &str| environment.get(name);
    let need =
        |name: &str| get(name).ok_or_else(|| Failure::Permanent(format!("the variable {name} is not set")));
    let is_true = |name: &str| get(name).is_some_and(|value| value == "true");
    // A restore does not name the kind.
    let store = match (get("SNAPSHOT_DEST_KIND").as_deref(), get("S3_BUCKET")) {
        (Some("s3"), _) | (None, Some(_)) => Store::S3(S3 {
            endpoint: need("S3_ENDPOINT")?,
            bucket: need("S3_BUCKET")?,
            key: get("S3_KEY").unwrap_or_default(),
            region: get("S3_REGION"),
            force_path_style: is_true("S3_FORCE_PATH_STYLE"),
            trust: match get("S3_CA_FILE") {
                _ if is_true("S3_INSECURE_SKIP_TLS_VERIFY") => Trust::AnyCertificate,
                Some(file) => Trust::CaFile(file.into()),
                None => Trust::Usual,
            },
        }),
        (Some("pvc") | None, _) => Store::Volume(Volume {
            mount: need("PVC_MOUNT_PATH")?.into(),
            path: get("PVC_SUBPATH").unwrap_or_default(),
        }),
        (Some(other), _) => {
            return Err(Failure::Permanent(format!("SNAPSHOT_DEST_KIND is {other:?}, not s3 or pvc")));
        }
    };
    if command == RESTORE {
        let member = Member {
            data_dir: need("ETCD_DATA_DIR")?.into(),
            name: need("ETCD_MEMBER_NAME")?,
            initial_cluster: need("ETCD_INITIAL_CLUSTER")?,
            token: need("ETCD_INITIAL_CLUSTER_TOKEN")?,
            peer_urls: need("ETCD_PEER_URLS")?,
        };
        let source =
            Source { store, target: None, private_keys: None, allow_missing_hash: false, client_tls: None };
        return Ok(Task::Restore(Restore { source, member, in_place: None, replaces: None }));
    }
    let identity = get("ETCD_TLS_CERT_PATH").map(Into::into).zip(get("ETCD_TLS_KEY_PATH").map(Into::into));
    let etcd = Etcd {
        endpoints: need("ETCD_ENDPOINTS")?.split(',').map(|url| url.trim().to_owned()).collect(),
        cluster_id: None,
        tls: get("ETCD_TLS_CA_PATH").map(|ca| Tls { ca: ca.into(), copies: Vec::new(), identity }),
    };
    let (name, uid, packing) = (need("SNAPSHOT_NAME")?, need("SNAPSHOT_UID")?, Packing::default());
    Ok(Task::Snapshot(Snapshot { etcd, origin: None, content: Content::Database, store, packing, name, uid }))
}
