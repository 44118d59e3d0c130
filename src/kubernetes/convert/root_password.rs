//! Converts the Secrets with the password of etcd's root user into core's values, and builds the operator's own Secrets.

use std::{
    hash::{BuildHasher as _, RandomState},
    sync::{Arc, LazyLock},
};

use etcd_operator_api::{EtcdCluster, conditions, names};
use etcd_operator_core::login::{Password, PasswordId, RootSource, RootView, SpecPassword, StoredPasswords};
use k8s_openapi::api::core::v1::{Pod, Secret};
use kube::ResourceExt as _;
use rand::distr::{Alphanumeric, SampleString as _};

use crate::{
    access::secret_state::{GetSecret, SecretData, SecretState},
    resources::{
        BuildError,
        secret::{self, NEXT_PASSWORD, PASSWORD, USERNAME, generated_root_secret, root_secret_name},
    },
};

/// The longest password that etcd takes, in bytes.
const MAX_PASSWORD_BYTES: usize = 72;

/// 190 bits. Letters and digits need no quoting in a shell or a URL.
const GENERATED_LENGTH: usize = 32;

/// The Secrets that may have passwords of root.
pub(crate) fn secret_names(cluster: &EtcdCluster) -> impl Iterator<Item = String> {
    root_secret_name(cluster)
        .into_iter()
        .flat_map(|wanted| [wanted, names::root_password(&cluster.name_any())])
}

/// The operator's own Secret. None if a foreign Secret has its name.
fn own(cluster: &EtcdCluster, get: impl GetSecret) -> Option<Arc<SecretData>> {
    get(&names::root_password(&cluster.name_any())).owned_by(cluster)
}

/// Whether this Secret has the name of the generated one, and is not the cluster's. Admission policies judge only the Secrets
/// that a spec names, so no other is read.
fn is_foreign(cluster: &EtcdCluster, secret: &SecretState) -> bool {
    generated_root_secret(cluster).is_some()
        && matches!(secret, SecretState::Present(_))
        && secret.clone().owned_by(cluster).is_none()
}

pub(super) fn id_of(secret: &[u8]) -> PasswordId {
    static KEY: LazyLock<RandomState> = LazyLock::new(RandomState::new);
    PasswordId(KEY.hash_one(secret))
}

fn password(content: &SecretData, key: &str) -> Option<Password> {
    let text = content.text(key)?;
    Some(Password { id: id_of(text.as_bytes()), text })
}

/// The password in the Secret of this name, or why it cannot be used.
pub(crate) fn usable(secret: &str, content: &SecretData) -> Result<Password, String> {
    check_password(secret, &content.get(PASSWORD).unwrap_or_default())?;
    password(content, PASSWORD).ok_or_else(|| format!("Secret {secret} has no text under the key {PASSWORD}"))
}

/// Checks that etcd accepts the password in the Secret of this name, and that an environment variable can hold it.
///
/// # Errors
/// A message that shows nothing of the password.
pub fn check_password(secret: &str, password: &[u8]) -> Result<(), String> {
    // In UTF-16, each ASCII character has a NUL byte.
    let nuls = password.iter().filter(|byte| **byte == 0).count();
    let why = if matches!(password, [0xff, 0xfe, ..] | [0xfe, 0xff, ..])
        || (nuls > 1 && nuls * 4 >= password.len())
    {
        "looks like UTF-16, and must be UTF-8 without a NUL byte".to_owned()
    } else if nuls > 0 {
        "has a NUL byte, which no environment variable can hold".to_owned()
    } else if password.len() > MAX_PASSWORD_BYTES {
        format!("has more than {MAX_PASSWORD_BYTES} bytes, which etcd does not accept")
    } else {
        return Ok(());
    };
    Err(format!("the key {PASSWORD} of Secret {secret} {why}"))
}

/// Removes a variable that has the spec's password with a NUL byte. The container would not start, and the runtime's error may
/// show the value.
pub(crate) fn remove_unusable_variable(pod: &mut Pod, cluster: &EtcdCluster, get: impl GetSecret) {
    let has_nul = |name: &String| Some(get(name).present()?.get(PASSWORD)?.contains(&0));
    let Some(secret) = root_secret_name(cluster).filter(|name| has_nul(name) == Some(true)) else { return };
    let containers = pod.spec.iter_mut().flat_map(|spec| &mut spec.containers);
    for variables in containers.flat_map(|container| &mut container.env) {
        variables.retain(|variable| {
            let source = variable.value_from.as_ref().and_then(|from| from.secret_key_ref.as_ref());
            source.is_none_or(|source| source.name != secret)
        });
    }
}

/// The desired and the stored passwords of root. None if authentication is off.
pub(crate) fn view(cluster: &EtcdCluster, get: impl GetSecret) -> Option<RootView> {
    let secret = root_secret_name(cluster)?;
    let unread = matches!(get(&names::root_password(&cluster.name_any())), SecretState::Unknown);
    let state = get(&secret);
    let source = match generated_root_secret(cluster) {
        None => RootSource::Named,
        Some(_) if matches!(state, SecretState::Absent) && !unread => RootSource::Missing,
        Some(_) => RootSource::Generated,
    };
    let wanted = match &state {
        _ if unread => SpecPassword::Unknown,
        _ if is_foreign(cluster, &state) => {
            SpecPassword::Unusable(format!("Secret {secret} does not belong to this cluster"))
        }
        SecretState::Unknown => SpecPassword::Unknown,
        SecretState::Absent => SpecPassword::Unusable(format!("Secret {secret} does not exist")),
        SecretState::Refused(_) if secret.is_empty() => {
            SpecPassword::Unusable("the Secret of root has no name".to_owned())
        }
        // A name that is too long for a Secret may be too long for a condition.
        SecretState::Refused(why) => {
            SpecPassword::Unusable(format!("Secret {secret:.253} cannot be read: {why}"))
        }
        SecretState::Present(content) => usable(&secret, content)
            .map_or_else(SpecPassword::Unusable, |password| SpecPassword::Usable(password.id)),
    };
    let own = own(cluster, get);
    let kept = |key| own.as_ref().and_then(|own| password(own, key)).map(|password| password.id);
    let was_enabled = cluster.status.as_ref().is_some_and(|status| status.auth_enabled);
    let kept = StoredPasswords { password: kept(PASSWORD), next: kept(NEXT_PASSWORD) };
    let users = cluster
        .status
        .as_ref()
        .and_then(|status| conditions::find(&status.conditions, conditions::USERS_READY));
    let users_ready = users.is_some_and(|users| {
        users.status == "True" && users.observed_generation == cluster.metadata.generation
    });
    let has_reported_users = users.is_some();
    Some(RootView {
        secret,
        source,
        wanted,
        kept,
        is_withheld: false,
        was_enabled,
        users_ready,
        has_reported_users,
    })
}

/// The passwords that root may have, most likely first. None until all Secrets are read.
pub(crate) fn passwords(cluster: &EtcdCluster, get: impl GetSecret) -> Option<Vec<Password>> {
    let Some(secret) = root_secret_name(cluster) else { return Some(Vec::new()) };
    if secret_names(cluster).any(|name| matches!(get(&name), SecretState::Unknown)) {
        return None;
    }
    let wanted = Some(get(&secret)).filter(|state| !is_foreign(cluster, state));
    let wanted = wanted.and_then(SecretState::present).and_then(|content| password(&content, PASSWORD));
    let own = own(cluster, get);
    let kept = [PASSWORD, NEXT_PASSWORD].map(|key| own.as_ref().and_then(|own| password(own, key)));
    let mut all: Vec<Password> = Vec::new();
    for password in kept.into_iter().chain([wanted]).flatten() {
        if !all.contains(&password) {
            all.push(password);
        }
    }
    Some(all)
}

/// The operator's own Secret with these passwords. None if one of them is neither in a Secret nor `accepted` by etcd.
pub(crate) fn secret(
    cluster: &EtcdCluster,
    keep: StoredPasswords,
    accepted: Option<Password>,
    get: impl GetSecret,
) -> Result<Option<Secret>, BuildError> {
    let known = passwords(cluster, get).unwrap_or_default();
    let text =
        |id| known.iter().chain(&accepted).find(|known| known.id == id).map(|known| known.text.clone());
    let next = keep.next.map_or_else(|| Some(String::new()), text);
    let (Some(password), Some(next)) = (keep.password.and_then(text), next) else { return Ok(None) };

    // A merge patch keeps the keys that it omits, so the next password is always written, even if empty.
    let data = [(USERNAME, "root".to_owned()), (PASSWORD, password), (NEXT_PASSWORD, next)];
    let name = names::root_password(&cluster.name_any());
    secret::opaque(cluster, name, data.map(|(key, text)| (key, text.into_bytes())).into()).map(Some)
}

/// The generated Secret, with the stored password `kept` or else a new one. None unless the Secret is missing.
pub(crate) fn generated(
    cluster: &EtcdCluster,
    kept: Option<PasswordId>,
    get: impl GetSecret,
) -> Result<Option<Secret>, BuildError> {
    let name = generated_root_secret(cluster).filter(|name| matches!(get(name), SecretState::Absent));
    let password = match kept {
        Some(id) => passwords(cluster, get).into_iter().flatten().find(|it| it.id == id).map(|it| it.text),
        None => Some(Alphanumeric.sample_string(&mut rand::rng(), GENERATED_LENGTH)),
    };
    let (Some(name), Some(password)) = (name, password) else { return Ok(None) };
    let secret =
        secret::opaque(cluster, name, vec![(USERNAME, b"root".into()), (PASSWORD, password.into())])?;
    Ok(Some(Secret { type_: Some("kubernetes.io/basic-auth".to_owned()), ..secret }))
}

#[cfg(test)]
mod tests;
