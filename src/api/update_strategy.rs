//! How a changed spec reaches members that run. No I/O.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{EtcdClusterSpec, SnapshotLocation};

/// Who restarts members for a changed spec.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum UpdateStrategyType {
    /// The operator, one member at a time.
    #[default]
    RollingUpdate,
    /// You, by deleting Pods. New Pods are made as the spec says.
    OnDelete,
}

/// How a changed spec reaches members that run.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Debug, Default, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct UpdateStrategy {
    /// RollingUpdate: the operator restarts members, one at a time. OnDelete: a member follows when you
    /// delete its Pod.
    #[serde(default, rename = "type")]
    pub kind: UpdateStrategyType,

    /// Take an EtcdSnapshot before a change of version. No member gets the new version until it is stored. Absent means
    /// none is taken.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub snapshot_before: Option<SnapshotBefore>,
}

/// The snapshot that is taken before a change of version or a restore in place.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Debug, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct SnapshotBefore {
    /// Where the snapshot is stored, as in an EtcdSnapshot.
    pub destination: SnapshotLocation,
}

impl EtcdClusterSpec {
    /// Whether the operator may restart members for a changed spec. It may unless the spec says OnDelete.
    #[must_use]
    pub fn rolls(&self) -> bool {
        self.update_strategy
            .as_ref()
            .is_none_or(|strategy| strategy.kind == UpdateStrategyType::RollingUpdate)
    }

    /// The snapshot that is taken before a change of version.
    #[must_use]
    pub fn snapshot_before(&self) -> Option<&SnapshotBefore> {
        self.update_strategy.as_ref()?.snapshot_before.as_ref()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn only_on_delete_keeps_the_operator_from_rolling() {
        let rolls = |strategy: Value| {
            let spec = json!({"version": "3.6.16", "updateStrategy": strategy});
            serde_json::from_value::<EtcdClusterSpec>(spec).unwrap().rolls()
        };
        assert!(EtcdClusterSpec::new("3.6.16").rolls());
        assert!(rolls(json!({})));
        assert!(rolls(json!({"type": "RollingUpdate"})));
        assert!(!rolls(json!({"type": "OnDelete"})));
    }
}
