//! The agent's environment variables: its task, and what a task cannot hold.

/// The [`Task`](crate::Task), as JSON.
pub const TASK: &str = "AGENT_TASK";
/// The spec that a snapshot records, as JSON. It alone may fill the 128 KiB that Linux allows a variable.
pub const CLUSTER_SPEC: &str = "CLUSTER_SPEC";
/// The CA of the Kubernetes cluster, from its ConfigMap.
pub const KUBE_ROOT_CA: &str = "KUBE_ROOT_CA";
/// The Pod's IP address.
pub const POD_IP: &str = "POD_IP";

/// The operator's user in etcd. Set if the cluster has authentication.
pub const USERNAME: &str = "ETCD_USERNAME";
/// That user's password.
pub const PASSWORD: &str = "ETCD_PASSWORD";
/// The password that the operator is changing to.
pub const NEXT_PASSWORD: &str = "ETCD_NEXT_PASSWORD";
/// The password in the spec's Secret.
pub const SPEC_PASSWORD: &str = "ETCD_SPEC_PASSWORD";
/// The password that root gets in restored data.
pub const RESTORED_PASSWORD: &str = "RESTORED_PASSWORD";

/// The ID of a key for S3.
pub const AWS_KEY_ID: &str = "AWS_ACCESS_KEY_ID";
/// The secret of that key.
pub const AWS_SECRET_KEY: &str = "AWS_SECRET_ACCESS_KEY";
/// The token of a temporary key.
pub const AWS_SESSION_TOKEN: &str = "AWS_SESSION_TOKEN";
/// The key of a storage account in Azure.
pub const AZURE_KEY: &str = "AZURE_STORAGE_KEY";
/// A shared access signature for Azure.
pub const AZURE_TOKEN: &str = "AZURE_STORAGE_SAS_TOKEN";
/// The JSON key of a service account for GCS.
pub const GCS_KEY: &str = "GOOGLE_SERVICE_ACCOUNT_KEY";
/// The endpoint of GCS. It is no field of a spec, whose author could then collect the token.
pub const GCS_ENDPOINT: &str = "STORAGE_EMULATOR_HOST";
/// The CAs in the store's credentials Secret.
pub const STORE_CA: &str = "STORE_CA";
