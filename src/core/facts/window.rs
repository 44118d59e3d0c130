//! The state of a cluster's maintenance window.

use crate::time::Time;

/// Whether a rollout may begin.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum MaintenanceWindow {
    /// It is open, or the spec has none.
    #[default]
    Open,
    /// It is closed.
    Closed {
        /// When it opens.
        opens: Time,
        /// That time in RFC 3339, in the schedule's time zone.
        text: String,
    },
    /// It never opens, for this reason.
    Invalid(String),
}

/// What may end or prevent an outage, and so does not wait for the window.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct UrgentNeeds {
    /// A larger quota or volume.
    pub space: bool,
    /// Other certificates, also with another stage of TLS.
    pub certificates: bool,
}
