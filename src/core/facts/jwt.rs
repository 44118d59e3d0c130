//! The key with which members sign JSON Web Tokens. Decisions compare keys by ID, like passwords.

use crate::{
    certificates::Signed,
    login::{PasswordId, SpecPassword},
};

/// The key of `options.jwt`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct JwtView {
    /// Name of the Secret that the spec names.
    pub secret: String,
    /// The key in that Secret.
    pub wanted: SpecPassword,
    /// The operator's copy, which new Pods mount.
    pub copy: Signed<JwtKey>,
}

/// A key that etcd can sign with.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JwtKey {
    /// Its ID.
    pub id: PasswordId,
    /// What a Pod records of it.
    pub tag: String,
}
