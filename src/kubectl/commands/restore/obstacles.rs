//! What keeps a new cluster from starting with the backup: volumes of its name, and objects that its spec needs.

use etcd_operator_api::{EtcdCluster, EtcdClusterSpec, SnapshotLocation, names};
use k8s_openapi::api::{
    core::v1::{Secret, ServiceAccount},
    storage::v1::StorageClass,
};
use kube::{Api, Resource, core::PartialObjectMeta};
use serde::de::DeserializeOwned;

use crate::{
    connect::{Kubernetes, request},
    failure::Failure,
    retained::{self, State},
};

/// Fails if a deleted cluster of this name has left volumes. Only the user can tell whether their data may go.
pub(super) async fn check_volumes(
    kubernetes: &Kubernetes,
    namespace: &str,
    name: &str,
) -> Result<(), Failure> {
    let mut volumes = retained::find(kubernetes, Some(namespace), Some(name)).await?;
    volumes.retain(|volume| volume.state != State::Terminating);
    let clusters = kubernetes.api::<EtcdCluster>(namespace);
    // A name that is taken is refused later, and its cluster may need these volumes.
    if volumes.is_empty() || request("reading the EtcdCluster", clusters.get_opt(name)).await?.is_some() {
        return Ok(());
    }
    let claims = Vec::from_iter(volumes.iter().map(|volume| volume.name.as_str())).join(" ");
    let keep = match volumes.iter().any(|volume| volume.state == State::Retained) {
        true => "To continue with their data, apply the EtcdCluster's manifest again. That loses nothing\n  ",
        false => "",
    };
    Err(Failure::Qualified(kubernetes.qualify(&format!(
        "the deleted cluster {name} has retained volumes, whose data may be newer than the backup. Nothing was changed.\n  \
         {keep}To restore the backup beside them, choose another name for --into\n  \
         To destroy their data, run kubectl delete pvc {claims} and then this command again"
    ))))
}

/// The Secrets that the user provides and the cluster cannot do without, each with its field.
fn needed_secrets(spec: &EtcdClusterSpec) -> Vec<(&str, &str)> {
    let (client, peer) =
        spec.tls.as_ref().map_or((None, None), |tls| (tls.client.as_ref(), tls.peer.as_ref()));
    let jwt = spec.options.as_ref().and_then(|options| options.jwt.as_ref());
    let auth = spec.auth.as_ref().filter(|auth| auth.enabled);
    let source = source(spec);
    let named = [
        ("tls.client.serverSecretRef", client.and_then(|it| it.server_secret_ref.as_ref())),
        ("tls.client.operatorClientSecretRef", client.and_then(|it| it.operator_client_secret_ref.as_ref())),
        ("tls.peer.secretRef", peer.and_then(|it| it.secret_ref.as_ref())),
        ("auth.rootCredentialsSecretRef", auth.and_then(|it| it.root_credentials_secret_ref.as_ref())),
        ("options.jwt.secretRef", jwt.map(|it| &it.secret_ref)),
        ("the private key of the backup", source.and_then(|it| it.encryption.as_ref()?.secret_ref.as_ref())),
    ];
    let users = spec.users().iter().map(|user| ("auth.users", user.password_secret_ref.as_ref()));
    let store = source.and_then(|it| it.credentials()).map(|(secret, _)| (secret, "the store's credentials"));
    let named =
        named.into_iter().chain(users).filter_map(|(field, secret)| Some((secret?.name.as_str(), field)));
    let ca = source.and_then(|it| it.ca()).map(|ca| (ca.name.as_str(), "s3.caSecretRef"));
    store.into_iter().chain(ca).chain(named).collect()
}

fn source(spec: &EtcdClusterSpec) -> Option<&SnapshotLocation> {
    Some(&spec.bootstrap.as_ref()?.restore.as_ref()?.source)
}

/// The command needs no right to read the object. Without that right, the operator waits for a missing one.
async fn is_missing<K>(api: Api<PartialObjectMeta<K>>, name: &str) -> bool
where
    K: Resource<DynamicType = ()> + Clone + DeserializeOwned + std::fmt::Debug,
{
    matches!(request(format!("reading {name}"), api.get_opt(name)).await, Ok(None))
}

/// The objects that `spec` needs and that do not exist, each with its purpose. None if there are none.
pub(super) async fn find_missing(
    kubernetes: &Kubernetes,
    namespace: &str,
    spec: &EtcdClusterSpec,
) -> Option<String> {
    let mut missing = Vec::new();
    for (name, field) in needed_secrets(spec) {
        if is_missing::<Secret>(kubernetes.api(namespace), name).await {
            missing.push(format!("Secret {name} ({field})"));
        }
    }
    let has_identity = source(spec).is_some_and(|it| it.pvc.is_none() && it.credentials().is_none());
    if has_identity && is_missing::<ServiceAccount>(kubernetes.api(namespace), names::BACKUP_ACCOUNT).await {
        missing.push(format!(
            "a Secret with the store's credentials, named in --secret, or else ServiceAccount {} for workload identity",
            names::BACKUP_ACCOUNT
        ));
    }
    if let Some(class) = spec.storage.storage_class_name.as_deref().filter(|class| !class.is_empty())
        && is_missing::<StorageClass>(Api::all(kubernetes.client.clone()), class).await
    {
        missing.push(format!("StorageClass {class} (storage.storageClassName)"));
    }
    (!missing.is_empty()).then(|| missing.join(", "))
}
