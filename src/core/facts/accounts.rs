//! etcd's users and roles: the desired ones from the spec, and the actual ones in etcd.

use std::collections::{BTreeMap, BTreeSet};

use crate::login::SpecPassword;

/// A key range, as in an etcd permission.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Keys {
    /// The first key.
    pub from: Vec<u8>,
    /// The key after the last one. Empty for the first key alone, a zero byte for no end.
    pub to: Vec<u8>,
}

impl Keys {
    /// The keys that begin with this text.
    pub fn prefix(prefix: &str) -> Self {
        let mut to = prefix.as_bytes().to_vec();
        let Some(last) = to.last_mut() else { return Self { from: vec![0], to: vec![0] } };
        // UTF-8 has no byte 0xff, so nothing carries over.
        *last += 1;
        Self { from: prefix.into(), to }
    }

    /// The key after the last one. None if the range has no end.
    fn end(&self) -> Option<Vec<u8>> {
        match self.to.as_slice() {
            [] => Some([&self.from[..], &[0]].concat()),
            [0] => None,
            to => Some(to.to_vec()),
        }
    }

    /// Whether each of these keys is in one of the ranges.
    pub(crate) fn is_within(&self, ranges: &[&Self]) -> bool {
        let mut ranges = ranges.to_vec();
        ranges.sort();
        let mut first_uncovered = self.from.clone();
        for range in ranges {
            match range.end() {
                _ if range.from > first_uncovered => break,
                Some(end) => first_uncovered = first_uncovered.max(end),
                None => return true,
            }
        }
        self.end().is_some_and(|end| end <= first_uncovered)
    }
}

/// What a role may do with keys.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Access {
    /// Get and watch.
    Read,
    /// Put and delete.
    Write,
    /// Both.
    ReadWrite,
}

impl Access {
    /// What the two allow together.
    #[must_use]
    pub fn with(self, other: Self) -> Self {
        if self == other { self } else { Self::ReadWrite }
    }
}

/// The permissions of a role. The same keys may be there more than once, and then add up.
pub type Permissions = Vec<(Keys, Access)>;

/// A user of the spec.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UserView {
    /// The password in the user's Secret. None if the user logs in with a client certificate only.
    pub password: Option<SpecPassword>,
    /// Its roles.
    pub roles: BTreeSet<String>,
}

/// The users and roles of the spec, by name.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct UsersView {
    /// The users.
    pub users: BTreeMap<String, UserView>,
    /// The roles.
    pub roles: BTreeMap<String, Permissions>,
    /// Whether users and roles that were never in the spec are deleted too.
    pub prune: bool,
    /// Whether the spec turns mTLS on.
    pub mutual: bool,
}

/// The result of checking a user's password with a login.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum PasswordCheck {
    /// No login was attempted.
    #[default]
    Unknown,
    /// The user was created without a password, and can never get one.
    NoPassword,
    /// etcd accepted the password.
    Accepted,
    /// etcd rejected the password.
    Refused,
}

/// A user in etcd.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct EtcdUser {
    /// Its password.
    pub password: PasswordCheck,
    /// Its roles.
    pub roles: BTreeSet<String>,
}

/// All users and roles in etcd. For those that are not in the spec, only the names are read.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct EtcdAccounts {
    /// etcd's auth revision before they were read. Every change of a user or a role raises it.
    pub revision: u64,
    /// The users.
    pub users: BTreeMap<String, EtcdUser>,
    /// The roles.
    pub roles: BTreeMap<String, Permissions>,
}
