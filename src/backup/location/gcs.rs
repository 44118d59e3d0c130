//! Opens a bucket in Google Cloud Storage.

use std::sync::Arc;

use object_store::gcp::GoogleCloudStorageBuilder;

use super::{
    client::{self, Connector, Service},
    objects::Objects,
};
use crate::{failure::Failure, settings::Settings};

const SERVICE: Service = Service {
    uid: "etcd-snapshot-uid",
    forbidden: ". Check the credentials. They need the role Storage Object User",
    bad_request: "",
    hints: &[],
};

pub(super) fn bucket(settings: &Settings) -> Result<Objects, Failure> {
    let typed = settings.trimmed("GCS_BUCKET").unwrap_or_default();
    let path = typed.strip_prefix("gs://").unwrap_or(&typed);
    let (name, folder) = path.split_once('/').unwrap_or((path, ""));
    if name.is_empty() || !name.chars().all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c)) {
        return Err(Failure::Permanent(format!("gcs.bucket {typed:?} is not the name of a bucket")));
    }
    // Not a field of the spec, whose author could then collect the token.
    let host =
        settings.trimmed("STORAGE_EMULATOR_HOST").unwrap_or_else(|| "storage.googleapis.com".to_owned());
    let endpoint = client::endpoint(&host, "the endpoint for GCS")?;
    let (client, provider) = client::build(settings, &endpoint, &SERVICE)?;
    let builder = GoogleCloudStorageBuilder::new()
        .with_bucket_name(name)
        .with_base_url(endpoint.as_str().trim_end_matches('/'))
        .with_retry(client::retries())
        .with_http_connector(Connector(client));
    // object_store asks the metadata server if it is given nothing else.
    let builder = if let Some(key) = settings.trimmed("GOOGLE_SERVICE_ACCOUNT_KEY") {
        builder.with_service_account_key(key)
    } else if let Some(file) = settings.trimmed("GOOGLE_APPLICATION_CREDENTIALS") {
        builder.with_application_credentials(file)
    } else if settings.is_true("GCS_WORKLOAD_IDENTITY") {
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
