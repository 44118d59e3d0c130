//! `spec.options.jwt`: etcd's tokens as JSON Web Tokens.

use k8s_openapi::api::core::v1::LocalObjectReference;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// How etcd signs JSON Web Tokens.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Debug, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct Jwt {
    /// Secret with the private key in `jwt-token.pem`. A new key in it takes effect with `kubectl etcd restart`.
    #[schemars(schema_with = "crate::schema::named_reference")]
    pub secret_ref: LocalObjectReference,

    /// The algorithm for that key, such as RS256 or ES256.
    #[schemars(regex(pattern = crate::patterns::SIGN_METHOD))]
    pub sign_method: String,

    /// How long a token lasts, from 10 seconds. Absent means etcd's 300.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 10))]
    pub ttl_seconds: Option<i32>,
}

impl Jwt {
    /// The Secret's key. It is fixed, so that a spec cannot have etcd sign with a key that is meant for something else.
    pub const KEY: &str = "jwt-token.pem";
    /// Where members mount the Secret.
    pub const DIRECTORY: &str = "/etc/etcd/jwt";

    /// The value of `--auth-token`.
    pub(crate) fn flag(&self) -> String {
        let ttl = self.ttl_seconds.map(|seconds| format!(",ttl={seconds}s")).unwrap_or_default();
        format!("jwt,priv-key={}/{},sign-method={}{ttl}", Self::DIRECTORY, Self::KEY, self.sign_method)
    }
}
