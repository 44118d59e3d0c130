//! Output that is safe for a terminal. It may quote what tenants wrote, so text is escaped where it comes in, and styled afterwards.

use std::{fmt, ops};

use etcd_operator_api::printable;

/// Text whose only control sequences are our colours.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Text(String);

impl Text {
    /// Takes what a library has laid out or styled from escaped parts.
    pub(super) fn styled(text: String) -> Self {
        Self(text)
    }

    pub(crate) fn push(&mut self, more: impl Into<Self>) {
        self.0 += &more.into().0;
    }

    pub(crate) fn join(parts: impl IntoIterator<Item = Self>, separator: &str) -> Self {
        Self(Vec::from_iter(parts.into_iter().map(|part| part.0)).join(&Self::from(separator)))
    }
}

impl From<&str> for Text {
    fn from(text: &str) -> Self {
        Self(printable(text, &['\n', '\t']))
    }
}

impl From<&String> for Text {
    fn from(text: &String) -> Self {
        text.as_str().into()
    }
}

impl From<String> for Text {
    fn from(text: String) -> Self {
        text.as_str().into()
    }
}

impl<T: Into<Self>> ops::Add<T> for Text {
    type Output = Self;

    fn add(mut self, more: T) -> Self {
        self.push(more);
        self
    }
}

impl ops::Deref for Text {
    type Target = str;

    fn deref(&self) -> &str {
        &self.0
    }
}

impl fmt::Write for Text {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        self.push(text);
        Ok(())
    }
}
