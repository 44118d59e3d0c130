//! The message for etcd's CORRUPT alarm: which members have different data, and what the user can do.
//!
//! etcd compares its members and raises the alarm. But the alarm does not always name the wrong member, because the leader
//! assumes that its own data is right. So the operator compares the hashes again, by majority. It replaces no member by
//! itself: a mistake would destroy the right data.

use std::{collections::BTreeMap, time::Duration};

use crate::{
    etcd::{Alarm, KvHash, quorum},
    situation::{ClusterSituation, MemberFacts},
};

/// How often the members are compared during the alarm. Each member reads its whole database for that. Clients are not
/// affected, because no Pod is Ready during the alarm.
pub const COMPARE_INTERVAL: Duration = Duration::from_secs(300);

/// Whether etcd has raised the CORRUPT alarm.
pub fn is_raised(s: &ClusterSituation) -> bool {
    s.has_alarm(Alarm::Corrupt)
}

#[derive(Debug, PartialEq, Eq)]
enum Comparison<'a> {
    /// Too few comparable hashes.
    Unknown,
    /// All voters have the same data.
    Same,
    /// These members differ from the majority. The leader's hash is known, which matters because replacements copy its data.
    Differ(Vec<&'a MemberFacts>),
    /// No majority has the same data.
    Split,
}

fn compare(s: &ClusterSituation) -> Comparison<'_> {
    let hash = |m: &MemberFacts| s.hashes.iter().find(|hashed| hashed.member == m.member.name);
    let voters: Vec<&MemberFacts> = s.voters().collect();
    let known: Vec<(&MemberFacts, &KvHash)> = voters.iter().filter_map(|m| Some((*m, hash(m)?))).collect();
    let mut groups: BTreeMap<u32, usize> = BTreeMap::new();
    for (_, hashed) in &known {
        *groups.entry(hashed.hash).or_default() += 1;
    }
    // Hashes that begin at different compactions are not comparable.
    let comparable =
        known.iter().all(|(_, hashed)| Some(hashed.compacted) == known.first().map(|k| k.1.compacted));
    let (complete, latest) = (known.len() == voters.len(), known.first().map(|k| k.1.latest));
    let majority = groups.iter().find(|(_, count)| **count >= quorum(voters.len())).map(|(hash, _)| *hash);
    match majority {
        _ if !comparable => Comparison::Unknown,
        None if complete && !known.is_empty() => Comparison::Split,
        None => Comparison::Unknown,
        Some(right) => {
            let differ: Vec<_> = known.iter().filter(|(_, h)| h.hash != right).map(|(m, _)| *m).collect();
            match differ.is_empty() {
                false if known.iter().any(|(m, _)| s.is_leader(m)) => Comparison::Differ(differ),
                false => Comparison::Unknown,
                true if complete && known.iter().all(|(_, h)| Some(h.latest) == latest) => Comparison::Same,
                true => Comparison::Unknown,
            }
        }
    }
}

/// The status message. None without the alarm.
pub fn message(s: &ClusterSituation) -> Option<String> {
    if !is_raised(s) {
        return None;
    }
    let cluster = &s.cluster.name;
    let disarm = format!("`kubectl etcd alarm disarm {cluster} --corrupt`");
    let advice = match compare(s) {
        Comparison::Unknown => format!(
            "Compare the members with `kubectl etcd run {cluster} -- etcdctl endpoint hashkv`. Save the member that differs with `kubectl etcd snapshot save MEMBER.db --pod MEMBER`. Then delete the EtcdMember that differs, which destroys its data (if it is the leader, first run `kubectl etcd move-leader {cluster}`), then disarm the alarm: {disarm}"
        ),
        Comparison::Same => format!("By now all members have the same data. Disarm the alarm: {disarm}"),
        Comparison::Split => "No majority has the same data, so the operator cannot tell which is right. Save each member with `kubectl etcd snapshot save MEMBER.db --pod MEMBER`. Then delete the EtcdMembers with the wrong data, which destroys that data, or restore a backup".to_owned(),
        Comparison::Differ(differ) => replace(s, &differ, &disarm),
    };
    Some(format!(
        "etcd has raised the CORRUPT alarm and takes no writes: members hold different data. The operator replaces no member by itself. {advice}"
    ))
}

/// The user's next step, for the first member that differs.
fn replace(s: &ClusterSituation, differ: &[&MemberFacts], disarm: &str) -> String {
    let names: Vec<&str> = differ.iter().map(|m| m.member.name.as_str()).collect();
    let is_right = |name: &str| s.hashes.iter().any(|h| h.member.as_str() == name) && !names.contains(&name);
    let is_candidate =
        |m: &&MemberFacts| s.is_voter(m) && m.probe.serves() && is_right(m.member.name.as_str());
    let verb = if names.len() == 1 { "differs" } else { "differ" };
    let summary = format!("{} {verb} from the majority", names.join(" and "));
    if let Some(leader) = differ.iter().find(|m| s.is_leader(m)) {
        let candidate =
            s.members.iter().find(is_candidate).map_or("ANOTHER_VOTER", |m| m.member.name.as_str());
        return format!(
            "{summary}. {} is the leader, and a replacement would copy its data. First transfer leadership: `kubectl etcd move-leader {} --to {candidate}`",
            leader.member.name, s.cluster.name
        );
    }
    let Some(next) = differ.iter().find(|m| m.member.stays()) else {
        return format!(
            "{summary} and is being replaced. When the replacement is done, disarm the alarm: {disarm}"
        );
    };
    let name = &next.member.name;
    format!(
        "{summary}. To keep a copy of its data, run `kubectl etcd snapshot save {name}.db --pod {name}`. Delete EtcdMember {name}: that destroys its data, and the replacement copies the leader's data, which matches the majority. Then disarm the alarm: {disarm}"
    )
}
