//! Opens a bucket in Google Cloud Storage.

use std::sync::Arc;

use etcd_operator_task::{Gcs, variables};
use object_store::gcp::GoogleCloudStorageBuilder;

use super::{
    client::{self, Connector, Service},
    objects::Objects,
};
use crate::{
    environment::{Environment, trim},
    failure::Failure,
};

const SERVICE: Service = Service {
    uid: "etcd-snapshot-uid",
    forbidden: ". Check the credentials. They need the role Storage Object User",
    bad_request: "",
    hints: &[],
};

pub(super) fn bucket(at: &Gcs, environment: &Environment) -> Result<Objects, Failure> {
    let Gcs { bucket, has_workload_identity, key: _ } = at;
    let typed = trim(bucket);
    let path = typed.strip_prefix("gs://").unwrap_or(typed);
    let (name, folder) = path.split_once('/').unwrap_or((path, ""));
    if name.is_empty() || !name.chars().all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c)) {
        return Err(Failure::Permanent(format!("gcs.bucket {typed:?} is not the name of a bucket")));
    }
    let host =
        environment.trimmed(variables::GCS_ENDPOINT).unwrap_or_else(|| "storage.googleapis.com".to_owned());
    let endpoint = client::endpoint(&host, "the endpoint for GCS")?;
    let (client, provider) = client::build(environment, &endpoint, &SERVICE)?;
    let builder = GoogleCloudStorageBuilder::new()
        .with_bucket_name(name)
        .with_base_url(endpoint.as_str().trim_end_matches('/'))
        .with_retry(client::retries())
        .with_http_connector(Connector(client));
    // object_store asks the metadata server if it is given nothing else.
    let builder = if let Some(key) = environment.trimmed(variables::GCS_KEY) {
        builder.with_service_account_key(key)
    } else if let Some(file) = environment.trimmed("GOOGLE_APPLICATION_CREDENTIALS") {
        builder.with_application_credentials(file)
    } else if *has_workload_identity {
        builder
    } else {
        let why = "there are no credentials for GCS. Provide credentials.json in the Secret, or \
                   GOOGLE_APPLICATION_CREDENTIALS for kubectl etcd";
        return Err(Failure::Transient(why.to_owned()));
    };
    // The library's error may quote the key.
    let store = builder.build().map_err(|_| {
        Failure::Transient("the credentials for GCS are not the JSON key of a service account".to_owned())
    })?;
    Objects::new(Arc::new(store), format!("gs://{name}"), provider).below(folder)
}
