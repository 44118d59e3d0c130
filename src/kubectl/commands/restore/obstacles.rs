//! What keeps a new cluster from starting with the backup: volumes of its name, and Secrets that are gone.

use etcd_operator_api::{EtcdCluster, EtcdClusterSpec};
use etcd_operator_kubernetes::client::by_name;
use k8s_openapi::api::core::v1::Secret;
use kube::core::PartialObjectMeta;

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
    if volumes.is_empty()
        || request("reading the EtcdCluster", by_name::find(&clusters, name)).await?.is_some()
    {
        return Ok(());
    }
    let claims = Vec::from_iter(volumes.iter().map(|volume| volume.name.as_str())).join(" ");
    let keep = match volumes.iter().any(|volume| volume.state == State::Retained) {
        true => "To continue with their data, apply the EtcdCluster's manifest again. That loses nothing\n  ",
        false => "",
    };
    Err(Failure::refused(kubernetes.qualify(&format!(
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
    let named = [
        ("tls.client.serverSecretRef", client.and_then(|it| it.server_secret_ref.as_ref())),
        ("tls.client.operatorClientSecretRef", client.and_then(|it| it.operator_client_secret_ref.as_ref())),
        ("tls.peer.secretRef", peer.and_then(|it| it.secret_ref.as_ref())),
        ("auth.rootCredentialsSecretRef", auth.and_then(|it| it.root_credentials_secret_ref.as_ref())),
        ("options.jwt.secretRef", jwt.map(|it| &it.secret_ref)),
    ];
    let users = spec.users().iter().map(|user| ("auth.users", user.password_secret_ref.as_ref()));
    named
        .into_iter()
        .chain(users)
        .filter_map(|(field, secret)| Some((secret?.name.as_str(), field)))
        .collect()
}

/// The Secrets of `spec` that do not exist, each with its field. None if there are none. The command needs no right to read
/// Secrets: without it, the operator waits for a missing one.
pub(super) async fn missing_secrets(
    kubernetes: &Kubernetes,
    namespace: &str,
    spec: &EtcdClusterSpec,
) -> Option<String> {
    let (secrets, mut missing) = (kubernetes.api::<PartialObjectMeta<Secret>>(namespace), Vec::new());
    for (name, field) in needed_secrets(spec) {
        if matches!(request("reading a Secret", by_name::find(&secrets, name)).await, Ok(None)) {
            missing.push(format!("{name} ({field})"));
        }
    }
    (!missing.is_empty()).then(|| missing.join(", "))
}
