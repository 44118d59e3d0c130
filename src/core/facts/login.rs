//! The password of etcd's root user. Decisions compare passwords by ID and never see their text.

use std::fmt;

/// A keyed hash of a password. The key is private to this process, so the hash does not reveal the password.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct PasswordId(pub u64);

/// A password on its way from a Secret to etcd. `Debug` does not show it.
#[derive(Clone, PartialEq, Eq)]
pub struct Password {
    /// The password's ID.
    pub id: PasswordId,
    /// The password itself.
    pub text: String,
}

impl fmt::Debug for Password {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Password(…)")
    }
}

/// The root password in the Secret that the spec names.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum SpecPassword {
    /// That Secret, or the operator's copy, has not been read yet.
    #[default]
    Unknown,
    /// No valid password. The message names the Secret and the key.
    Unusable(String),
    /// This password.
    Usable(PasswordId),
}

/// The passwords in the operator's own Secret. A password is stored there before it is set in etcd, so none is ever lost.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct StoredPasswords {
    /// The password that root has, or gets when authentication is turned on.
    pub password: Option<PasswordId>,
    /// The password that replaces it.
    pub next: Option<PasswordId>,
}

/// Where the Secret with root's password comes from.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum RootSource {
    /// The spec names it.
    #[default]
    Named,
    /// The spec names none, so the operator generates one.
    Generated,
    /// The same, and the Secret does not exist.
    Missing,
}

/// The passwords of root, for a cluster whose spec turns authentication on.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RootView {
    /// Name of the Secret that the spec names, or of the generated one.
    pub secret: String,
    /// Which of the two it is.
    pub source: RootSource,
    /// The password in that Secret.
    pub wanted: SpecPassword,
    /// The passwords in the operator's own Secret.
    pub kept: StoredPasswords,
    /// Whether the operator sends no password, because a member lacks TLS and the spec has never allowed that.
    pub is_withheld: bool,
    /// `status.authEnabled`.
    pub was_enabled: bool,
    /// Whether the status has UsersReady=True for this generation of the spec.
    pub users_ready: bool,
    /// Whether the status has the condition UsersReady at all.
    pub has_reported_users: bool,
}

/// The result of the operator's last login to etcd.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Login {
    /// etcd has not asked this process for a login.
    #[default]
    Unknown,
    /// etcd requires a login, and root has this password.
    Accepted(PasswordId),
    /// etcd requires a login, and rejects every password that the operator has.
    Refused,
    /// etcd requires a login, and no member has confirmed one yet. A login takes a quorum and CPU time.
    Unanswered,
}
