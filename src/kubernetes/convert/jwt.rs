//! Converts the Secrets with the key of `options.jwt` into core's values, and builds the copy that members mount.

use etcd_operator_api::{EtcdCluster, Jwt, labels, names};
use etcd_operator_core::{
    certificates::Signed,
    jwt::{JwtKey, JwtView},
    login::{PasswordId, SpecPassword},
};
use etcd_operator_pki::check_jwt_key;
use k8s_openapi::api::core::v1::{Pod, Secret};
use kube::ResourceExt as _;

use crate::{
    access::secret_state::{GetSecret, SecretData, SecretState},
    convert::{root_password::id_of, self_signed::read_own},
    resources::{self, BuildError, JWT_VOLUME, digest},
};

fn settings(cluster: &EtcdCluster) -> Option<&Jwt> {
    cluster.spec.options.as_ref()?.jwt.as_ref()
}

pub(crate) fn copy_name(cluster: &EtcdCluster) -> Option<String> {
    settings(cluster).map(|_| names::jwt_key(&cluster.name_any()))
}

/// The spec's Secret and the copy.
pub(crate) fn secret_names(cluster: &EtcdCluster) -> impl Iterator<Item = String> {
    settings(cluster).map(|jwt| jwt.secret_ref.name.clone()).into_iter().chain(copy_name(cluster))
}

fn key(content: &SecretData, jwt: &Jwt) -> Result<JwtKey, String> {
    let (secret, method) = (&jwt.secret_ref.name, &jwt.sign_method);
    let file =
        content.get(Jwt::KEY).ok_or_else(|| format!("Secret {secret} has nothing under {}", Jwt::KEY))?;
    check_jwt_key(&file, method)
        .map_err(|why| format!("{} in Secret {secret} is unusable: {why}", Jwt::KEY))?;
    Ok(JwtKey { id: id_of(&file), tag: digest(&String::from_utf8_lossy(&file)).chars().take(4).collect() })
}

fn copy(cluster: &EtcdCluster, jwt: &Jwt, get: impl GetSecret) -> Signed<JwtKey> {
    read_own(cluster, names::jwt_key(&cluster.name_any()), get, |content| key(content, jwt).ok())
}

pub(crate) fn view(cluster: &EtcdCluster, get: impl GetSecret) -> Option<JwtView> {
    let jwt = settings(cluster)?;
    let secret = jwt.secret_ref.name.clone();
    let wanted = match get(&secret) {
        // The kubelet may be able to read it.
        SecretState::Unknown | SecretState::Refused(_) => SpecPassword::Unknown,
        SecretState::Absent => SpecPassword::Unusable(format!("Secret {secret} is missing")),
        SecretState::Present(content) => {
            key(&content, jwt).map_or_else(SpecPassword::Unusable, |key| SpecPassword::Usable(key.id))
        }
    };
    Some(JwtView { secret, wanted, copy: copy(cluster, jwt, get) })
}

/// The copy. None if the spec's Secret no longer has this key.
pub(crate) fn secret(
    cluster: &EtcdCluster,
    id: PasswordId,
    get: impl GetSecret,
) -> Result<Option<Secret>, BuildError> {
    let source = settings(cluster).and_then(|jwt| get(&jwt.secret_ref.name).present());
    let file = source.as_ref().and_then(|source| source.get(Jwt::KEY)).filter(|file| id_of(file) == id);
    let name = names::jwt_key(&cluster.name_any());
    file.map(|file| resources::secret::opaque(cluster, name, vec![(Jwt::KEY, file.into_owned())])).transpose()
}

/// Gives a member's Pod the copy. While there is none, the Pod keeps the spec's Secret, so that it can start.
pub(crate) fn mount_copy(pod: &mut Pod, cluster: &EtcdCluster, get: impl GetSecret) {
    let Some(Signed::Present(key)) = settings(cluster).map(|jwt| copy(cluster, jwt, get)) else { return };
    let mut volumes = pod.spec.iter_mut().flat_map(|spec| spec.volumes.iter_mut().flatten());
    if let Some(source) =
        volumes.find(|volume| volume.name == JWT_VOLUME).and_then(|volume| volume.secret.as_mut())
    {
        source.secret_name = copy_name(cluster);
        pod.annotations_mut().insert(labels::JWT_KEY.to_owned(), key.tag);
    }
}
