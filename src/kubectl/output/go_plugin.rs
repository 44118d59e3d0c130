//! The output of the Go operator's plugin for one Pod. Scripts read it, so the columns must not change.

use etcd_operator_core::etcd::{MemberList, MemberStatus};
use etcd_operator_etcd::AlarmMember;

use super::units::size;

/// The status of one member.
pub(crate) fn status(status: &MemberStatus) -> String {
    // In hundredths of a percent.
    let used = if status.db_size == 0 {
        0
    } else {
        (u128::from(status.db_size_in_use) * 10_000 + u128::from(status.db_size) / 2)
            / u128::from(status.db_size)
    };
    let in_use = format!("{} ({}.{:02}%)", size(status.db_size_in_use), used / 100, used % 100);
    let head =
        ["MEMBER", "DB SIZE", "IN USE", "LEADER", "RAFT INDEX", "RAFT APPLIED INDEX", "LEARNER", "ERRORS"];
    let row = [
        format!("{:x}", status.member_id.0),
        size(status.db_size),
        in_use,
        format!("{:x}", status.leader.map_or(0, |id| id.0)),
        status.raft_index.to_string(),
        status.applied_index.to_string(),
        status.is_learner.to_string(),
        status.errors.join(", "),
    ];
    let widths = [17, 9, 15, 18, 11, 20, 8, 0];
    columns(&head.map(str::to_owned), &widths) + &columns(&row, &widths)
}

/// etcd's member list.
pub(crate) fn members(list: &MemberList) -> String {
    let widths = [19, 10, 30, 30, 7];
    let head = ["ID", "HOSTNAME", "PEER URLS", "CLIENT URLS", "LEARNER"].map(str::to_owned);
    let rows = list.members.iter().map(|m| {
        let peers: Vec<&str> = m.peer_urls.iter().map(|url| url.as_str()).collect();
        let row = [
            format!("{:x}", m.id.0),
            m.name.clone(),
            peers.join(","),
            m.client_urls.join(","),
            m.is_learner.to_string(),
        ];
        columns(&row, &widths)
    });
    columns(&head, &widths) + &rows.collect::<String>()
}

/// A line for each alarm.
pub(crate) fn alarms(alarms: &[AlarmMember]) -> String {
    alarms.iter().map(|a| format!("Alarm: {}, MemberID: {:x}\n", a.kind, a.member.0)).collect()
}

fn columns(cells: &[String], widths: &[usize]) -> String {
    let cells = cells.iter().zip(widths).map(|(cell, width)| format!("{cell:width$}"));
    cells.collect::<Vec<_>>().join(" ") + "\n"
}
