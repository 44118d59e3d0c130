//! The variables of a process, as a value. They hold credentials, proxies and the paths of programs.

use std::{
    collections::BTreeMap,
    ffi::{OsStr, OsString},
    path::Path,
};

/// Environment variables. It has no `Debug`, because they hold secrets.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Environment(BTreeMap<String, OsString>);

impl Environment {
    /// The variables of this process.
    pub fn of_process() -> Self {
        Self(
            std::env::vars_os().filter_map(|(name, value)| Some((name.into_string().ok()?, value))).collect(),
        )
    }

    /// Sets a variable.
    pub fn set(&mut self, name: &str, value: impl Into<OsString>) {
        self.0.insert(name.to_owned(), value.into());
    }

    pub(crate) fn remove(&mut self, name: &str) {
        self.0.remove(name);
    }

    pub(crate) fn all(&self) -> impl Iterator<Item = (&str, &OsStr)> {
        self.0.iter().map(|(name, value)| (name.as_str(), value.as_os_str()))
    }

    /// A variable that is set and not empty.
    pub(crate) fn get(&self, name: &str) -> Option<String> {
        self.0.get(name)?.to_str().filter(|value| !value.is_empty()).map(str::to_owned)
    }

    /// Like [`Self::get`], without surrounding whitespace.
    pub(crate) fn trimmed(&self, name: &str) -> Option<String> {
        trimmed(self.get(name).as_deref())
    }

    /// The path of a program in etcd's image: the value of `variable`, else where the official images have it, else the first
    /// match in `PATH`.
    pub(crate) fn find_program(&self, variable: &str, name: &str) -> String {
        self.get(variable).unwrap_or_else(|| {
            let search = format!("/usr/local/bin:{}", self.get("PATH").unwrap_or_default());
            let mut paths = search.split(':').map(|folder| format!("{folder}/{name}"));
            paths.find(|path| Path::new(path).is_file()).unwrap_or_else(|| name.to_owned())
        })
    }
}

/// Removes what `echo` and editors put around a value: whitespace, and a byte order mark.
pub(crate) fn trim(value: &str) -> &str {
    value.trim_matches(|c: char| c.is_whitespace() || c == '\u{feff}')
}

/// What [`trim`] leaves of a value, if anything.
pub(crate) fn trimmed(value: Option<&str>) -> Option<String> {
    value.map(trim).filter(|value| !value.is_empty()).map(str::to_owned)
}
