//! Reads the S3 credentials from the environment.

use std::collections::BTreeMap;

use etcd_operator_task::variables;
use object_store::aws::AmazonS3Builder;

use crate::{
    environment::{Environment, trim},
    failure::Failure,
    location::proxy::CREDENTIALS_URL,
};

const KEYS: [&str; 2] = [variables::AWS_KEY_ID, variables::AWS_SECRET_KEY];
const ROLES: [[&str; 2]; 2] = [
    ["AWS_ROLE_ARN", "AWS_WEB_IDENTITY_TOKEN_FILE"],
    [CREDENTIALS_URL, "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE"],
];

/// A builder with keys, session token or workload identity, which signs for `region`.
pub(super) fn builder(environment: &Environment, region: &str) -> Result<AmazonS3Builder, Failure> {
    let mut given = BTreeMap::new();
    for (name, value) in environment.all().filter(|(name, _)| name.starts_with("AWS_")) {
        let value = value.to_str().map(trim).filter(|value| !value.contains(char::is_control));
        // The kubelet reads a corrected Secret for the next attempt.
        let bad = |why| {
            Failure::Transient(format!(
                "{name} {why}. Correct it in the S3 credentials Secret, or in the environment of kubectl etcd"
            ))
        };
        match value {
            None => return Err(bad("is not one line of text")),
            Some("") if KEYS.contains(&name) => return Err(bad("is empty")),
            Some("") => {}
            Some(value) => drop(given.insert(name.to_owned(), value.to_owned())),
        }
    }
    let has = |names: &[&str; 2]| names.iter().all(|name| given.contains_key(*name));
    // object_store would otherwise take the role of the node.
    if !has(&KEYS) && !ROLES.iter().any(has) {
        return Err(Failure::Permanent(
            "there are no credentials for S3. Provide AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY (profiles are not read). \
             In a cluster, you can instead give the ServiceAccount etcd-operator-backup a role. Only a new Pod gets that role"
                .to_owned(),
        ));
    }
    check_region(region, has(&KEYS))?;
    let builder = given.iter().fold(AmazonS3Builder::new(), |builder, (name, value)| {
        match name.to_ascii_lowercase().parse() {
            Ok(key) => builder.with_config(key, value),
            Err(_) => builder,
        }
    });
    Ok(builder.with_region(region))
}

/// With web identity, object_store sends the Pod's token to `https://sts.<region>.amazonaws.com`, so the author of a spec must
/// not be able to make another host of that.
fn check_region(region: &str, has_keys: bool) -> Result<(), Failure> {
    if region.contains(char::is_control) {
        return Err(Failure::Permanent(format!("s3.region {region:?} is not one line of text")));
    }
    // sts.s3-us-west-2.amazonaws.com would be a bucket that anyone can own.
    let plain = !region.starts_with("s3")
        && region.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-'));
    if plain || has_keys {
        return Ok(());
    }
    Err(Failure::Permanent(format!(
        "s3.region {region:?} is not a region of AWS, which workload identity needs. Use a name such as eu-west-1"
    )))
}
