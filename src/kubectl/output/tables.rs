//! The tables of `status`, `members`, `health` and `top`. Scripts read their headers and cells.

use std::fmt::Write as _;

use etcd_operator_api::{EtcdCluster, conditions};
use etcd_operator_core::{etcd::ListedMember, ids::PeerUrl, reason::Reason};
use etcd_operator_kubernetes::convert::diagnosis;
use kube::ResourceExt as _;

use super::{Cell, Color, Style, Text, table, units::size};
use crate::connect::Observation;
use crate::report::{self, ClusterReport, Health, MemberReport, Role, Serves};

/// What the table of `members` needs for both of its columns of URLs.
const URL_COLUMNS: u16 = 150;

fn green_or(color: Color, good: bool, text: impl ToString) -> Cell {
    Cell::new(text.to_string()).fg(if good { Color::Green } else { color })
}

fn role(role: Role) -> &'static str {
    match role {
        Role::Leader => "leader",
        Role::Voter => "voter",
        Role::Learner => "learner",
        Role::Joining => "joining",
        Role::Paused => "paused",
    }
}

fn serves(member: &MemberReport) -> Cell {
    match member.serves {
        Serves::Yes => Cell::new("yes").fg(Color::Green),
        Serves::No if matches!(member.role, Role::Learner | Role::Joining | Role::Paused) => {
            Cell::new("not yet")
        }
        Serves::No => Cell::new("no").fg(Color::Red),
        Serves::Unknown => Cell::new("unknown").fg(Color::Yellow),
    }
}

/// What only etcd can tell about a member. A dash would read as "none" for a member that is only unreachable from here.
fn probed<T: ToString>(member: &MemberReport, value: Option<T>) -> Cell {
    if value.is_none() && member.etcd.is_none() && member.serves != Serves::No {
        Cell::new("unknown")
    } else {
        Cell::or_dash(value)
    }
}

/// The cluster's health in one line. `concern` is the root cause of what needs a user.
fn headline(report: &ClusterReport, concern: Option<Reason>) -> String {
    let ClusterReport { namespace, name, serving, replicas, .. } = report;
    let alarm =
        report::alarm(&report.members).map(|alarm| format!("has a {alarm} alarm and accepts no writes"));
    let attention = concern.map(|reason| format!("serves, but needs attention ({reason})"));
    let how = match report.health {
        Health::Healthy => attention.as_deref().unwrap_or("is healthy"),
        Health::Degraded => alarm.as_deref().unwrap_or("is degraded"),
        Health::NoQuorum if report.cluster_id.is_none() => "has not started yet",
        Health::NoQuorum => "has no quorum and accepts no writes",
        Health::Paused => return format!("{namespace}/{name} is scaled to zero"),
        Health::Unknown => "is unreachable from here",
    };
    let serve = match serving {
        None => "an unknown number of members serve".to_owned(),
        Some(1) => "1 member serves".to_owned(),
        Some(serving) => format!("{serving} members serve"),
    };
    let problem = concern.filter(|_| report.health != Health::Healthy).map(|it| format!(". Problem: {it}"));
    let source = if report.is_reported { " (as the operator reports)" } else { "" };
    format!("{namespace}/{name} {how}: {serve}, {replicas} wanted{source}{}", problem.unwrap_or_default())
}

/// A cluster and its members.
pub(crate) fn status(report: &ClusterReport, concern: Option<Reason>, style: Style) -> Text {
    let mut head = vec!["MEMBER", "ROLE", "SERVES", "VERSION", "DB SIZE", "POD", "RESTARTS", "NODE"];
    if style.wide {
        head.extend(["MEMBER ID", "TERM", "RAFT INDEX"]);
    }
    let rows = report.members.iter().map(|m| {
        let etcd = m.etcd.as_ref();
        let mut row = vec![
            Cell::new(&m.name),
            Cell::new(role(m.role)),
            serves(m),
            probed(m, m.version.as_ref()),
            probed(m, etcd.map(|e| size(e.db_size))),
            green_or(Color::Yellow, m.pod == "Running", &m.pod),
            Cell::new(m.restarts),
            Cell::or_dash(m.node.as_ref()),
        ];
        if style.wide {
            row.extend([
                Cell::or_dash(m.id.as_ref()),
                probed(m, etcd.map(|e| e.term)),
                probed(m, etcd.map(|e| e.raft_index)),
            ]);
        }
        row
    });
    Text::from(style.wrap(&headline(report, concern), 0)) + "\n\n" + table(&head, rows, style)
}

/// Several clusters, from their status alone. No member is probed.
pub(crate) fn clusters(clusters: &[EtcdCluster], style: Style) -> Text {
    let head = ["NAMESPACE", "NAME", "AVAILABLE", "MEMBERS", "VERSION", "LEADER", "DB SIZE", "REASON"];
    let rows = clusters.iter().map(|cluster| {
        let status = cluster.status_or_default();
        let available = conditions::find(&status.conditions, conditions::AVAILABLE);
        let problem = diagnosis::problem(&status.conditions, diagnosis::stored_problem(&status));
        let problem = problem.map(|reason| reason.to_string());
        let available_now = available.map_or("Unknown", |c| &c.status);
        let ready = status.ready_members;
        vec![
            Cell::new(cluster.namespace().unwrap_or_default()),
            Cell::new(cluster.name_any()),
            green_or(Color::Red, available_now == "True", available_now),
            green_or(
                Color::Yellow,
                ready == cluster.spec.replicas,
                format!("{ready}/{}", cluster.spec.replicas),
            ),
            Cell::new(status.running_version.as_ref().unwrap_or(&cluster.spec.version)),
            Cell::or_dash(status.leader.as_ref()),
            Cell::or_dash(status.db_size_bytes.and_then(|bytes| u64::try_from(bytes).ok()).map(size)),
            Cell::or_dash(problem.or(available.map(|c| c.reason.clone()))),
        ]
    });
    table(&head, rows, style)
}

/// etcd's member list beside the EtcdMembers.
pub(crate) fn members(observed: &Observation, style: Style) -> Text {
    let Ok(list) = &observed.list else {
        let why = observed.list.as_ref().err().map(ToString::to_string).unwrap_or_default();
        let rows = observed.members.iter().map(|m| {
            let status = m.status_or_default();
            vec![
                Cell::or_dash(status.member_id),
                Cell::new(m.name_any()),
                Cell::new(if status.is_voter { "voter" } else { "-" }),
            ]
        });
        let known = table(&["ID", "NAME", "ROLE"], rows, style);
        let why = style.wrap(&format!("etcd returned no member list: {why}."), 0);
        return Text::from(why) + "\nThe operator has recorded:\n\n" + known;
    };
    let name = |listed: &ListedMember| {
        let host = listed.peer_urls.first().map_or("?", PeerUrl::host_label);
        if listed.started() { listed.name.clone() } else { host.to_owned() }
    };
    let known = |listed: &ListedMember| observed.members.iter().any(|m| m.name_any() == name(listed));
    let rows = list.members.iter().map(|listed| {
        let urls: Vec<&str> = listed.peer_urls.iter().map(PeerUrl::as_str).collect();
        vec![
            Cell::new(format!("{:x}", listed.id.0)),
            Cell::new(name(listed)),
            Cell::new(if listed.is_learner { "learner" } else { "voter" }),
            green_or(Color::Red, known(listed), if known(listed) { "yes" } else { "none" }),
            Cell::new(urls.join(",")),
            Cell::new(listed.client_urls.join(",")),
        ]
    });
    let head = ["ID", "NAME", "ROLE", "ETCDMEMBER", "PEER URLS", "CLIENT URLS"];
    let columns = if style.is_narrower_than(URL_COLUMNS) && !style.wide { 4 } else { head.len() };
    let mut text = table(&head[..columns], rows, style);
    for member in observed.members.iter().filter(|m| !list.members.iter().any(|l| name(l) == m.name_any())) {
        let _ = writeln!(text, "\n{} has an EtcdMember and is not in etcd's list", member.name_any());
    }
    text
}

fn why_not(member: &MemberReport) -> Option<String> {
    let of_pod = || (member.pod != "Running").then(|| format!("its Pod: {}", member.pod));
    member.trouble.clone().or_else(of_pod).filter(|_| member.serves != Serves::Yes)
}

/// Whether each member serves, and why not.
pub(crate) fn health(report: &ClusterReport, style: Style) -> Text {
    let rows = report
        .members
        .iter()
        .map(|m| vec![Cell::new(&m.name), Cell::new(role(m.role)), serves(m), Cell::or_dash(why_not(m))]);
    Text::from(style.wrap(&headline(report, None), 0))
        + "\n\n"
        + table(&["MEMBER", "ROLE", "SERVES", "WHY NOT"], rows, style)
}

/// Size and load of each member. The load is the growth of the Raft log since `before`, which is `seconds` old.
pub(crate) fn top(report: &ClusterReport, before: &ClusterReport, seconds: f64, style: Style) -> Text {
    let head = ["MEMBER", "ROLE", "ENTRIES/S", "DB SIZE", "IN USE", "FREE", "BEHIND", "TERM", "ALARMS"];
    let rows = report.members.iter().map(|m| {
        let etcd = m.etcd.as_ref();
        let then = before.members.iter().find(|b| b.name == m.name).and_then(|b| b.etcd.as_ref());
        let load = etcd.zip(then).map(|(now, then)| {
            let entries = u32::try_from(now.raft_index.saturating_sub(then.raft_index)).unwrap_or(u32::MAX);
            format!("{:.0}", f64::from(entries) / seconds)
        });
        let free = etcd.filter(|e| e.db_size > 0).map(|e| {
            let percent = e.db_size.saturating_sub(e.db_size_in_use) * 100 / e.db_size;
            green_or(Color::Yellow, percent < 50, format!("{percent}%"))
        });
        vec![
            Cell::new(&m.name),
            Cell::new(role(m.role)),
            probed(m, load),
            probed(m, etcd.map(|e| size(e.db_size))),
            probed(m, etcd.map(|e| size(e.db_size_in_use))),
            free.unwrap_or_else(|| probed(m, None::<u8>)),
            probed(m, etcd.map(|e| e.behind)),
            probed(m, etcd.map(|e| e.term)),
            etcd.filter(|e| !e.errors.is_empty())
                .map_or_else(|| probed(m, None::<u8>), |e| Cell::new(e.errors.join(", ")).fg(Color::Red)),
        ]
    });
    Text::from(style.wrap(&headline(report, None), 0)) + "\n\n" + table(&head, rows, style)
}

#[cfg(test)]
mod tests;
