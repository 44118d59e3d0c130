//! `spec.evacuation`: moving members off nodes that are being retired.

use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// When members leave a node that is cordoned, tainted or deleted.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Debug, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct Evacuation {
    /// How long a member's node may be cordoned, tainted or deleted before the member is replaced on another node. Allow more
    /// time than a reboot takes.
    #[serde(default = "default_after")]
    #[schemars(range(min = 0))]
    pub after_seconds: i32,
}

/// Fifteen minutes: enough to drain and reboot a physical server.
fn default_after() -> i32 {
    900
}

impl Evacuation {
    /// `afterSeconds` as a duration.
    #[must_use]
    pub fn after(&self) -> Duration {
        Duration::from_secs(self.after_seconds.unsigned_abs().into())
    }
}
