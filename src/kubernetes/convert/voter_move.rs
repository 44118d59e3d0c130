//! Converts the attempts to move a voter between core's record and the status.

use etcd_operator_api::VoterMoveStatus;
use etcd_operator_core::record::VoterMove;

use crate::convert::time::{from_api, to_api};

pub(super) fn record(status: &VoterMoveStatus) -> Box<VoterMove> {
    let voter = status.member.as_deref().zip(status.pod_uid.as_deref());
    Box::new(VoterMove {
        voter: voter.map(|(member, pod_uid)| (member.into(), pod_uid.into())),
        offered: status.free_nodes.clone(),
        tried: status.tried_nodes.clone(),
        revision: status.revision.clone(),
        failures: status.failures.unsigned_abs(),
        retry_after: status.retry_after.as_ref().map(from_api),
    })
}

pub(super) fn status(record: &VoterMove) -> Box<VoterMoveStatus> {
    Box::new(VoterMoveStatus {
        member: record.voter.as_ref().map(|(member, _)| member.to_string()),
        pod_uid: record.voter.as_ref().map(|(_, pod_uid)| pod_uid.to_string()),
        free_nodes: record.offered.clone(),
        tried_nodes: record.tried.clone(),
        revision: record.revision.clone(),
        failures: i32::try_from(record.failures).unwrap_or(i32::MAX),
        retry_after: record.retry_after.map(to_api),
    })
}

#[cfg(test)]
mod tests {
    use etcd_operator_core::time::Time;

    use super::*;

    #[test]
    fn the_status_keeps_all_that_the_next_operator_process_needs() {
        let written = VoterMove {
            voter: Some(("db-a".into(), "uid".into())),
            offered: vec!["n2".into()],
            tried: vec!["n1".into()],
            revision: "r".into(),
            failures: 2,
            retry_after: Some(Time(7_000)),
        };
        let stored = serde_json::to_string(&status(&written)).unwrap();
        assert_eq!(*record(&serde_json::from_str(&stored).unwrap()), written);
    }
}
