//! etcd's users and roles in `spec.auth`, with their CEL rules.
//!
//! All strings are printable ASCII, so their limits count bytes. Even the longest lists then stay below the operator's size
//! limit for an object.

use k8s_openapi::api::core::v1::LocalObjectReference;
use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A user of etcd.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, PartialEq)]
#[serde(rename_all = "camelCase")]
#[x_kube(validation = Rule::new("self.name != 'root' && !self.name.startsWith('etcd-operator:')")
    .message("this user name is reserved. Use neither root nor a name that begins with etcd-operator:"))]
pub struct AuthUser {
    /// User name. With mTLS, a client certificate with this common name (CN) also authenticates as this user.
    #[schemars(length(max = 64), regex(pattern = crate::patterns::ASCII))]
    pub name: String,

    /// Secret with the key `password`. It needs the label `etcd-operator.cozystack.io/password-for` with the name of this
    /// cluster. Absent means that the user logs in with a client certificate only.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "crate::schema::named_reference")]
    pub password_secret_ref: Option<LocalObjectReference>,

    /// Names of roles in auth.roles.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 8), inner(length(max = 64), regex(pattern = crate::patterns::ASCII)))]
    pub roles: Vec<String>,
}

/// A role of etcd.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, PartialEq)]
#[x_kube(validation = Rule::new("self.name != 'root' && !self.name.startsWith('etcd-operator:')")
    .message("this role name is reserved. Use neither root nor a name that begins with etcd-operator:"))]
pub struct AuthRole {
    /// Name of the role.
    #[schemars(length(max = 64), regex(pattern = crate::patterns::ASCII))]
    pub name: String,

    /// All permissions of the role. The operator revokes any others.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 8))]
    pub permissions: Vec<AuthPermission>,
}

/// Access to a prefix, a key or a range of keys.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, PartialEq)]
#[serde(rename_all = "camelCase")]
#[x_kube(
    validation = Rule::new("has(self.prefix) != has(self.key)")
        .message("a permission needs exactly one of prefix and key"),
    validation = Rule::new("!has(self.rangeEnd) || (has(self.key) && self.key < self.rangeEnd)")
        .message("rangeEnd needs a key that sorts before it")
)]
pub struct AuthPermission {
    /// All keys with this prefix. An empty prefix means every key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 100), regex(pattern = crate::patterns::ASCII_OR_EMPTY))]
    pub prefix: Option<String>,

    /// One key, or with rangeEnd the first key of a range.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 100), regex(pattern = crate::patterns::ASCII))]
    pub key: Option<String>,

    /// The first key after the range.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 100), regex(pattern = crate::patterns::ASCII))]
    pub range_end: Option<String>,

    /// read, write or readwrite.
    pub access: AuthAccess,
}

/// What a role may do with keys.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Copy, Debug, PartialEq, Eq)]
#[serde(rename_all = "lowercase")]
pub enum AuthAccess {
    /// Get and watch.
    Read,
    /// Put and delete.
    Write,
    /// Both.
    ReadWrite,
}
