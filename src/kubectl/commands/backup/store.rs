//! Reads, from this machine, a store that a cluster's objects name.

use etcd_operator_api::{CaSecretRef, SnapshotLocation};
use etcd_operator_backup::{Environment, PrivateKeys, Settings};
use etcd_operator_task::{Store, Trust, variables};
use k8s_openapi::api::core::v1::Secret;

use crate::{
    args::backup::FolderArgs,
    connect::{Kubernetes, request},
    failure::Failure,
};

/// What a helper Pod would get for the backups of `cluster` in this location. The flags replace an address that works only within Kubernetes.
pub(in crate::commands) async fn settings(
    kubernetes: &Kubernetes,
    namespace: &str,
    location: &SnapshotLocation,
    FolderArgs { store, store_ca, .. }: &FolderArgs,
    cluster: Option<String>,
) -> Result<Settings, Failure> {
    if location.pvc.is_some() {
        return Err(Failure::refused("a PVC cannot be read from here"));
    }
    let mut location = location.clone();
    if let Some(s3) = &mut location.s3 {
        s3.force_path_style |= store.endpoint.as_deref().is_some_and(super::folder::needs_path_style);
        s3.endpoint = store.endpoint.clone().unwrap_or(s3.endpoint.clone());
        s3.region = store.region.clone().or(s3.region.take());
    }
    if let Some(azure) = &mut location.azure {
        azure.endpoint = store.endpoint.clone().or(azure.endpoint.take());
    }
    let mut settings = Settings::new(location.store(""), Environment::of_process());
    settings.cluster = cluster;
    if let Some((name, credentials)) = location.credentials() {
        let api = kubernetes.api::<Secret>(namespace);
        let advise = |failure| {
            Failure::refused(format!(
                "{failure}. With credentials of your own, name the folder instead of the cluster"
            ))
        };
        let secret = request(format!("reading the store's Secret {name}"), api.get_opt(name)).await;
        let secret = secret.map_err(advise)?.ok_or_else(|| {
            Failure::refused(format!(
                "namespace {namespace} has no Secret {name} with the store's credentials"
            ))
        })?;
        let data = secret.data.unwrap_or_default();
        for credential in credentials {
            // An empty value hides the variable of this process, which is meant for other credentials.
            let value = data.get(credential.key).map(|value| String::from_utf8_lossy(&value.0).into_owned());
            settings.environment.set(credential.variable, value.unwrap_or_default());
        }
    }
    if let Some(file) = store_ca {
        settings.environment.set(variables::STORE_CA, super::folder::read_ca(file)?);
    } else if let (Some(CaSecretRef { name, key, .. }), Store::S3(s3)) = (location.ca(), &mut settings.store)
    {
        let api = kubernetes.api::<Secret>(namespace);
        let secret = request(format!("reading the store's CA in Secret {name}"), api.get(name)).await?;
        let bundle = secret.data.unwrap_or_default().remove(key).ok_or_else(|| {
            Failure::refused(format!("Secret {name} has no key {key}, which s3.caSecretRef names"))
        })?;
        s3.trust = Trust::Cas(String::from_utf8_lossy(&bundle.0).into_owned());
    }
    Ok(settings)
}

/// The message for a store that does not answer, or refuses.
pub(in crate::commands) fn advise(failure: &impl std::fmt::Display, location: &SnapshotLocation) -> String {
    let identity = match location.credentials() {
        Some(_) => "",
        None => {
            ". The store is used with workload identity, so this command needs credentials in its environment"
        }
    };
    format!(
        "the store cannot be read from here: {failure}{identity}. If only Pods reach the store, use kubectl port-forward, and give that address with --endpoint"
    )
}

/// Reads the private keys in this Secret.
pub(in crate::commands) async fn read_keys(
    kubernetes: &Kubernetes,
    namespace: &str,
    name: &str,
) -> Result<PrivateKeys, Failure> {
    let api = kubernetes.api::<Secret>(namespace);
    let secret = request(format!("reading the private keys in Secret {name}"), api.get(name)).await?;
    let keys = Vec::from_iter(secret.data.unwrap_or_default().into_values().map(|value| value.0));
    Ok(PrivateKeys { place: format!("Secret {name}"), text: keys.join(&b'\n') })
}
