//! Opens a container in Azure Blob Storage.

use std::sync::Arc;

use etcd_operator_task::{Azure, variables};
use object_store::azure::{AzureConfigKey, MicrosoftAzureBuilder};
use url::{Host, Url};

use super::{
    client::{self, Connector, Service},
    objects::Objects,
};
use crate::{
    environment::{Environment, trim, trimmed},
    failure::Failure,
};

const SERVICE: Service = Service {
    // Azure takes no hyphens here.
    uid: "etcd_snapshot_uid",
    forbidden: ". Check the credentials. They need the role Storage Blob Data Contributor, or the permissions racwdl",
    bad_request: "",
    hints: &[("lookup address", ". Check azure.account and azure.endpoint")],
};

/// The blob services of Azure's clouds, also behind private endpoints.
const DOMAINS: [&str; 4] = [
    ".blob.core.windows.net",
    ".blob.storage.azure.net",
    ".blob.core.chinacloudapi.cn",
    ".blob.core.usgovcloudapi.net",
];

/// What the webhook of Azure Workload Identity sets.
const IDENTITY: [(&str, AzureConfigKey); 4] = [
    ("AZURE_CLIENT_ID", AzureConfigKey::ClientId),
    ("AZURE_TENANT_ID", AzureConfigKey::AuthorityId),
    ("AZURE_FEDERATED_TOKEN_FILE", AzureConfigKey::FederatedTokenFile),
    ("AZURE_AUTHORITY_HOST", AzureConfigKey::AuthorityHost),
];

pub(super) fn container(at: &Azure, environment: &Environment) -> Result<Objects, Failure> {
    let Azure { account, container, endpoint, key: _ } = at;
    let name = |typed: &str, field: &str| {
        let name = trim(typed).to_ascii_lowercase();
        let valid = !name.is_empty() && name.chars().all(|c| c.is_ascii_alphanumeric() || "-$".contains(c));
        let bad =
            || Failure::Permanent(format!("azure.{field} {name:?} is not a name. Write the name alone"));
        if valid { Ok(name.clone()) } else { Err(bad()) }
    };
    let (account, container) = (name(account, "account")?, name(container, "container")?);
    let typed = trimmed(endpoint.as_deref()).unwrap_or_else(|| format!("{account}{}", DOMAINS[0]));
    let endpoint = client::endpoint(&typed, "azure.endpoint")?;
    let (client, provider) = client::build(environment, &endpoint, &SERVICE)?;
    let builder = MicrosoftAzureBuilder::new()
        .with_account(&account)
        .with_container_name(&container)
        .with_endpoint(endpoint.as_str().trim_end_matches('/').to_owned())
        .with_retry(client::retries())
        .with_http_connector(Connector(client));
    // The kubelet reads a corrected Secret for the next attempt.
    let store = with_credentials(builder, environment, &endpoint)?.build().map_err(|_| {
        Failure::Transient(
            "AZURE_STORAGE_KEY is not Base64, or AZURE_STORAGE_SAS_TOKEN is not a token".to_owned(),
        )
    })?;
    Ok(Objects::new(Arc::new(store), format!("azure://{account}/{container}"), provider))
}

/// Never leaves the choice to object_store, which would fall back to the identity of the node.
fn with_credentials(
    builder: MicrosoftAzureBuilder,
    environment: &Environment,
    endpoint: &Url,
) -> Result<MicrosoftAzureBuilder, Failure> {
    if let Some(key) = environment.trimmed(variables::AZURE_KEY) {
        return Ok(builder.with_access_key(key));
    }
    let builder = if let Some(token) = environment.trimmed(variables::AZURE_TOKEN) {
        builder.with_config(AzureConfigKey::SasKey, token)
    } else {
        let missing = || {
            let why = "there are no credentials for Azure. Provide AZURE_STORAGE_KEY or AZURE_STORAGE_SAS_TOKEN. In a cluster, you can instead give the \
                       ServiceAccount etcd-operator-backup a workload identity. Only a new Pod gets that identity";
            Failure::Transient(why.to_owned())
        };
        IDENTITY.into_iter().try_fold(builder, |builder, (name, key)| {
            Ok(builder.with_config(key, environment.trimmed(name).ok_or_else(missing)?))
        })?
    };
    // A key only signs. A token is sent as it is, and the author of a spec must not be able to collect it.
    let trusted = match endpoint.host() {
        Some(Host::Domain(host)) => {
            endpoint.scheme() == "https" && DOMAINS.iter().any(|domain| host.ends_with(domain))
        }
        Some(Host::Ipv4(address)) => address.is_loopback(),
        _ => false,
    };
    if trusted {
        return Ok(builder);
    }
    Err(Failure::Permanent(format!(
        "azure.endpoint {} is not Azure's, so it gets no token. Use AZURE_STORAGE_KEY",
        endpoint.origin().ascii_serialization()
    )))
}
