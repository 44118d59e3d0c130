//! Turns the URL of a folder of backups into a location of the API.

use std::{env, fs, path::Path};

use etcd_operator_api::{
    AzureSnapshotLocation, GcsSnapshotLocation, PvcSnapshotLocation, S3SnapshotLocation, SnapshotLocation,
};
use etcd_operator_backup::{Environment, Settings};
use etcd_operator_task::variables;
use k8s_openapi::api::core::v1::LocalObjectReference;

use crate::{
    args::backup::{FolderArgs, ScheduleArgs, StoreArgs},
    connect::is_cluster_kind,
    failure::Failure,
};

/// Whether the argument names a folder. A directory that exists wins over a cluster of its name.
pub(in crate::commands) fn is_folder(text: &str) -> bool {
    Path::new(text).is_dir() || !may_be_cluster(text)
}

pub(in crate::commands) fn may_be_cluster(text: &str) -> bool {
    let is_name =
        |part: &str| !part.is_empty() && part.chars().all(|c| c.is_ascii_alphanumeric() || c == '-');
    let name = text.split_once('/').filter(|(kind, _)| is_cluster_kind(kind)).map_or(text, |(_, name)| name);
    name.splitn(2, '/').all(is_name)
}

pub(in crate::commands) fn has_options(FolderArgs { of, store, store_ca }: &FolderArgs) -> bool {
    of.is_some() || store.endpoint.is_some() || store.region.is_some() || store_ca.is_some()
}

/// Whether the bucket goes into the path. A store of one's own seldom has a host name for each bucket, and these clouds require one.
pub(super) fn needs_path_style(endpoint: &str) -> bool {
    ![".amazonaws.com", ".aliyuncs.com", ".myqcloud.com", ".myhuaweicloud.com"]
        .iter()
        .any(|cloud| endpoint.contains(cloud))
}

/// The first segment of a path, and the rest if there is any.
fn split(path: &str) -> (String, Option<String>) {
    let (first, rest) = path.split_once('/').unwrap_or((path, ""));
    (first.to_owned(), Some(rest.trim_matches('/').to_owned()).filter(|rest| !rest.is_empty()))
}

fn location(url: &str, store: &StoreArgs, secret: Option<&str>) -> Result<SnapshotLocation, Failure> {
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
            let aws = || {
                let region = region.as_deref().unwrap_or("us-east-1");
                format!(
                    "https://s3.{region}.amazonaws.com{}",
                    if region.starts_with("cn-") { ".cn" } else { "" }
                )
            };
            location.s3 = Some(S3SnapshotLocation {
                endpoint: endpoint.clone().unwrap_or_else(aws),
                bucket: name,
                key,
                credentials_secret_ref: reference.unwrap_or_default(),
                region: region.clone(),
                force_path_style: endpoint.as_deref().is_some_and(needs_path_style),
                ..Default::default()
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

pub(super) fn variable(name: &str) -> Option<String> {
    env::var(name).ok()
}

/// Fills in what the flags leave open for S3, as the AWS CLI does.
fn or_variables(url: &str, store: &StoreArgs, variable: impl Fn(&str) -> Option<String>) -> StoreArgs {
    let or_variable = |flag: &Option<String>, names: [&str; 2]| {
        let set = names.into_iter().filter_map(&variable).find(|value| !value.is_empty());
        flag.clone().or(set.filter(|_| url.trim().to_ascii_lowercase().starts_with("s3:")))
    };
    StoreArgs {
        endpoint: or_variable(&store.endpoint, ["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL"]),
        region: or_variable(&store.region, ["AWS_REGION", "AWS_DEFAULT_REGION"]),
    }
}

/// The destination of a schedule, and a sentence if no flag has chosen its S3 endpoint. With either flag the variables do not
/// count: they may be meant for another store.
pub(super) fn destination(
    ScheduleArgs { to, store, secret, .. }: &ScheduleArgs,
    variable: impl Fn(&str) -> Option<String>,
) -> Result<(SnapshotLocation, Option<String>), Failure> {
    if store.endpoint.is_some() || store.region.is_some() {
        return Ok((location(to, store, secret.as_deref())?, None));
    }
    let store = or_variables(to, store, variable);
    let location = location(to, &store, secret.as_deref())?;
    let why = if store.endpoint.is_some() || store.region.is_some() {
        "from your AWS variables"
    } else {
        "the default"
    };
    let note = location.s3.as_ref().map(|s3| {
        format!("The endpoint is {}, {why}. A bucket elsewhere needs --region or --endpoint", s3.endpoint)
    });
    Ok((location, note))
}

/// The source of a restore from this folder. The variables count as for a schedule.
pub(in crate::commands) fn source(
    url: &str,
    store: &StoreArgs,
    secret: Option<&str>,
) -> Result<SnapshotLocation, Failure> {
    let has_flags = store.endpoint.is_some() || store.region.is_some();
    location(url, &or_variables(url, store, |name| variable(name).filter(|_| !has_flags)), secret)
}

/// Reads the file of `--store-ca`.
pub(super) fn read_ca(file: &Path) -> Result<String, Failure> {
    let text = String::from_utf8_lossy(&fs::read(file).map_err(Failure::file(file))?).into_owned();
    if text.contains("-----BEGIN CERTIFICATE-----") {
        return Ok(text);
    }
    Err(Failure::refused(format!("{} has no certificate in PEM. Save it as ASCII", file.display())))
}

/// The settings for this folder, with the credentials of this process.
pub(in crate::commands) fn settings(
    folder: &str,
    FolderArgs { of, store, store_ca }: &FolderArgs,
    namespace: Option<&str>,
) -> Result<Settings, Failure> {
    let cluster = match (of, namespace) {
        (Some(name), Some(namespace)) if !name.contains('/') => Some(format!("{namespace}/{name}")),
        _ => of.clone(),
    };
    let directory =
        folder.strip_prefix("file://").or((!folder.contains("://")).then_some(folder)).map(Path::new);
    let mut settings = if let Some(path) = directory {
        fs::read_dir(path).map_err(Failure::file(path))?;
        Settings::of_directory(std::path::absolute(path).map_err(Failure::file(path))?)
    } else {
        let location = location(folder, &or_variables(folder, store, variable), None)?;
        if location.pvc.is_some() {
            return Err(Failure::refused(
                "a PVC cannot be read from here. Copy the folder to this machine, or name the cluster",
            ));
        }
        Settings::new(location.store(""), Environment::of_process())
    };
    settings.cluster = cluster;
    if let Some(file) = store_ca {
        settings.environment.set(variables::STORE_CA, read_ca(file)?);
    }
    Ok(settings)
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;
    use serde_json::json;

    use super::*;
    use crate::args::{Arguments, Command, backup::BackupAction};

    #[test]
    fn a_schedule_goes_to_the_region_of_the_flag_or_the_variables_and_says_what_it_has_assumed() {
        let chosen = |flags: &str, set: &str| {
            let line = format!("etcd backup schedule --keep-days 1 --to s3://b {flags}");
            let command = Arguments::parse_from(line.split_whitespace()).command;
            let Command::Backup { action: BackupAction::Schedule(arguments) } = command else {
                unreachable!()
            };
            let variable = |name: &str| Some(set.strip_prefix(name)?.strip_prefix('=')?.to_owned());
            let (location, note) = destination(&arguments, variable).unwrap();
            let s3 = location.s3.unwrap();
            assert_eq!(note.is_some_and(|note| note.contains(&s3.endpoint)), flags.is_empty());
            format!("{} {}", s3.endpoint, s3.region.unwrap_or_default())
        };
        for (flags, set, wanted) in [
            ("", "", "https://s3.us-east-1.amazonaws.com "),
            ("", "AWS_REGION=eu-west-1", "https://s3.eu-west-1.amazonaws.com eu-west-1"),
            ("", "AWS_DEFAULT_REGION=cn-north-1", "https://s3.cn-north-1.amazonaws.com.cn cn-north-1"),
            ("", "AWS_ENDPOINT_URL=http://own", "http://own "),
            ("--endpoint http://own", "AWS_REGION=eu-west-1", "http://own "),
            (
                "--region eu-west-1",
                "AWS_ENDPOINT_URL=http://own",
                "https://s3.eu-west-1.amazonaws.com eu-west-1",
            ),
        ] {
            assert_eq!(chosen(flags, set), wanted);
        }
    }

    #[test]
    fn only_a_store_without_a_host_for_each_bucket_gets_path_style() {
        let all = [
            "http://minio:9000",
            "https://oss-cn-hangzhou.aliyuncs.com",
            "https://cos.ap-beijing.myqcloud.com",
        ];
        assert_eq!(all.map(needs_path_style), [true, false, false]);
    }

    #[test]
    fn a_ca_in_utf_16_is_refused_with_its_cause() {
        let (file, pem) =
            (tempfile::NamedTempFile::new().unwrap(), "\u{feff}-----BEGIN CERTIFICATE-----\r\n");
        fs::write(&file, pem).unwrap();
        assert_eq!(read_ca(file.path()).unwrap(), pem);
        fs::write(&file, Vec::from_iter(pem.encode_utf16().flat_map(u16::to_le_bytes))).unwrap();
        assert!(read_ca(file.path()).unwrap_err().to_string().contains("Save it as ASCII"));
    }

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
