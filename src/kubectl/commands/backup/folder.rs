//! Turns the URL of a folder of backups into a location of the API.

use std::{env, fs, path::Path};

use etcd_operator_api::{
    AzureSnapshotLocation, GcsSnapshotLocation, PvcSnapshotLocation, S3SnapshotLocation, SnapshotLocation,
};
use etcd_operator_backup::Settings;
use k8s_openapi::api::core::v1::LocalObjectReference;

use crate::{
    args::backup::{FolderArgs, StoreArgs},
    failure::Failure,
};

/// The first segment of a path, and the rest if there is any.
fn split(path: &str) -> (String, Option<String>) {
    let (first, rest) = path.split_once('/').unwrap_or((path, ""));
    (first.to_owned(), Some(rest.trim_matches('/').to_owned()).filter(|rest| !rest.is_empty()))
}

pub(super) fn location(
    url: &str,
    store: &StoreArgs,
    secret: Option<&str>,
) -> Result<SnapshotLocation, Failure> {
    let invalid = || {
        Failure::refused(format!(
            "{url:?} is not s3://BUCKET/KEY, azure://ACCOUNT/CONTAINER/KEY, gs://BUCKET/KEY or pvc://CLAIM/PATH"
        ))
    };
    let (scheme, path) = url.trim().split_once("://").ok_or_else(invalid)?;
    let (name, key) = split(path);
    let reference = secret.map(|name| LocalObjectReference { name: name.to_owned() });
    let (mut location, StoreArgs { endpoint, region }) = (SnapshotLocation::default(), store);
    match scheme.to_ascii_lowercase().as_str() {
        _ if name.is_empty() => return Err(invalid()),
        "s3" => {
            let aws = || format!("https://s3.{}.amazonaws.com", region.as_deref().unwrap_or("us-east-1"));
            location.s3 = Some(S3SnapshotLocation {
                endpoint: endpoint.clone().unwrap_or_else(aws),
                bucket: name,
                key,
                credentials_secret_ref: reference.unwrap_or_default(),
                region: region.clone(),
                force_path_style: endpoint.as_ref().is_some_and(|own| !own.contains(".amazonaws.com")),
            });
        }
        "azure" => {
            let (container, key) = split(&key.ok_or_else(invalid)?);
            let (endpoint, credentials_secret_ref) = (endpoint.clone(), reference);
            let azure =
                AzureSnapshotLocation { account: name, container, key, endpoint, credentials_secret_ref };
            location.azure = Some(Box::new(azure));
        }
        "gs" | "pvc" if endpoint.is_some() => {
            return Err(Failure::refused("--endpoint is only for s3:// and azure://"));
        }
        "gs" => {
            location.gcs =
                Some(Box::new(GcsSnapshotLocation { bucket: name, key, credentials_secret_ref: reference }))
        }
        "pvc" => location.pvc = Some(PvcSnapshotLocation { claim_name: name, sub_path: key }),
        _ => return Err(invalid()),
    }
    Ok(location)
}

/// The variables that a helper Pod would get for this folder, with the credentials of this process.
pub(super) fn settings(
    folder: &str,
    FolderArgs { of, store, store_ca }: &FolderArgs,
    namespace: Option<&str>,
) -> Result<Settings, Failure> {
    let mut settings = Settings::from_env();
    let of = match (of, namespace) {
        (Some(name), Some(namespace)) if !name.contains('/') => format!("{namespace}/{name}"),
        _ => of.clone().unwrap_or_default(),
    };
    settings.set("RESTORE_CLUSTER", of);
    if let Some(file) = store_ca {
        settings.set("STORE_CA", fs::read_to_string(file).map_err(Failure::file(file))?);
    }
    if let Some(path) =
        folder.strip_prefix("file://").or((!folder.contains("://")).then_some(folder)).map(Path::new)
    {
        fs::read_dir(path).map_err(Failure::file(path))?;
        settings.set("SNAPSHOT_DEST_KIND", "pvc");
        settings.set("PVC_MOUNT_PATH", std::path::absolute(path).map_err(Failure::file(path))?);
        settings.set("PVC_SUBPATH", "");
        return Ok(settings);
    }
    // As the AWS CLI does.
    let or_variable = |flag: &Option<String>, names: [&str; 2]| {
        let set = names.into_iter().filter_map(|name| env::var(name).ok()).find(|value| !value.is_empty());
        flag.clone().or(set.filter(|_| folder.starts_with("s3:")))
    };
    let store = StoreArgs {
        endpoint: or_variable(&store.endpoint, ["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL"]),
        region: or_variable(&store.region, ["AWS_REGION", "AWS_DEFAULT_REGION"]),
    };
    let location = location(folder, &store, None)?;
    if location.pvc.is_some() {
        return Err(Failure::refused(
            "a PVC cannot be read from here. Name the cluster instead, or copy the folder to this machine",
        ));
    }
    location.variables().into_iter().for_each(|(name, value)| settings.set(name, value));
    Ok(settings)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn each_url_is_a_location() {
        let parsed =
            |url| location(url, &StoreArgs::default(), Some("c")).map(|location| json!(location)).ok();
        let secret = json!({"name": "c"});
        let s3 = json!({"endpoint": "https://s3.us-east-1.amazonaws.com", "bucket": "b", "key": "a b/c", "credentialsSecretRef": secret});
        assert_eq!(parsed("s3://b/a b/c/"), Some(json!({"s3": s3})));
        let azure = json!({"account": "a", "container": "c", "credentialsSecretRef": secret});
        assert_eq!(parsed("azure://a/c"), Some(json!({"azure": azure})));
        assert_eq!(
            parsed("gs://b/k"),
            Some(json!({"gcs": {"bucket": "b", "key": "k", "credentialsSecretRef": secret}}))
        );
        assert_eq!(parsed("pvc://c"), Some(json!({"pvc": {"claimName": "c"}})));
        assert_eq!(["b/k", "s3://", "azure://a", "https://b/k"].map(parsed), [None, None, None, None]);
    }
}
