//! Adoption of members that have the cluster's name but no owner: after a restore of Kubernetes objects, an orphaning
//! deletion, or with retained volumes.
//!
//! The operator adopts them if all evidence points to one cluster, and never bootstraps a second cluster beside them. An
//! adopted member counts as having had data: it neither bootstraps nor joins, so etcd refuses to start on an empty volume.
//! Its PVC gets an owner only after etcd has answered from it as a member of this cluster, and is never deleted before that.
//!
//! An adoption is an edit of a stopped cluster. A member without a Pod comes back dormant, with the settings that its volume
//! records. Those are the last good revision, and the member gets the target before it resumes.

use std::collections::{BTreeMap, BTreeSet};

use crate::{
    action::{ClusterAction, ClusterDecision, act, delete, unless_held},
    condition::ReasonMessage,
    etcd::{ListedMember, Probe, quorum},
    former::{AdoptionBlocker, FormerMember, Ownership},
    ids::{ClusterId, MemberName, PeerUrl},
    reason::Reason,
    record::{LastGood, RefusedRequest},
    running::Running,
    situation::{ClusterSituation, MemberFacts},
    spec::{Blueprint, Drift},
    time::Time,
    view::PodView,
};

/// Three objects for each of nine members. Keeps the condition's message short.
const MAX_NAMES: usize = 27;

const AWAITS_VOLUMES: &str = "there are no PVCs to adopt yet. Put them back, with their labels. To form a new cluster instead, remove the annotation etcd-operator.cozystack.io/adopt-only";

/// Why everything else waits, and the action that ends the wait. No action if only a user or Kubernetes can end it.
pub(crate) type Halt = (ReasonMessage, Option<ClusterDecision>);

/// The adoption step that blocks all other decisions of the cluster and its members.
pub(crate) fn halt(s: &ClusterSituation) -> Option<Halt> {
    let action = match s.cluster.recorded.cluster_id {
        Some(id) => {
            let next = s.former.iter().find(|f| belongs(s, f, id));
            next.map(|f| adopt(s, f)).or_else(|| missing_member(s))?
        }
        None => return before_forming(s),
    };
    Some(adopting(s, action))
}

fn before_forming(s: &ClusterSituation) -> Option<Halt> {
    let seeds = || s.members.iter().filter(|m| !m.member.adopted);
    // A seed that is being deleted must be gone first.
    if seeds().any(|m| !m.member.stays()) {
        return None;
    }
    if let Some(message) =
        two_clusters(s).or_else(|| two_histories(s)).or_else(|| obstacle(s)).or_else(|| other_minor(s))
    {
        return Some(((Reason::FormerCluster, message), None));
    }
    let mut adoptable = with_data(s).filter(|f| f.member != Ownership::Taken).peekable();
    if adoptable.peek().is_none() {
        let message = if !s.former.is_empty() {
            Some(nothing_to_adopt(s))
        } else {
            (s.cluster.adopt_only && seeds().next().is_none()).then(|| AWAITS_VOLUMES.to_owned())
        };
        return message
            .filter(|_| adopted(s).next().is_none())
            .map(|why| ((Reason::FormerCluster, why), None));
    }
    // A volume of another cluster may still be orphaned instead of deleted.
    let ids = cluster_ids(s);
    let may_stay =
        |f: &FormerMember| f.pvc == Ownership::Taken && f.cluster_id.is_some_and(|id| !ids.contains_key(&id));
    if !ids.is_empty() && s.former.iter().any(may_stay) {
        return Some(((Reason::FormerCluster, taken(s, s.former.iter().filter(|f| may_stay(f)))), None));
    }
    // The volumes appeared after the EtcdCluster. No client has been routed to the seed yet.
    if let Some(seed) = seeds().next() {
        let message = format!(
            "volumes of a former cluster have appeared. The operator deletes the new first member {}, which has no data yet, and adopts them",
            seed.member.name
        );
        return Some(((Reason::FormerCluster, message), Some(delete(seed, Reason::FormerCluster))));
    }
    adoptable.find(|f| can_be_built(s, f)).map(|f| adopting(s, adopt(s, f)))
}

fn adopt(s: &ClusterSituation, f: &FormerMember) -> ClusterAction {
    let recorded = &s.cluster.recorded;
    // No member resumes during a recovery or a restore. And if no volume records the cluster ID, only a running member can tell it.
    let is_fenced = recorded.recovery.as_ref().is_some_and(|recovery| recovery.is_under_way())
        || recorded.in_place.as_ref().is_some_and(|restore| restore.stage.stops_members());
    let can_resume = !is_fenced && (s.is_formed() || !cluster_ids(s).is_empty());
    let dormant = can_resume && f.data() == Ownership::Orphan && f.pod != Ownership::Orphan;
    ClusterAction::Adopt { name: f.name.clone(), like: None, dormant }
}

/// The last good revision beside the first target of an adopted cluster: the settings that most members came with.
pub(crate) fn last_good(s: &ClusterSituation, target: &Blueprint) -> Option<Box<LastGood>> {
    let all = || adopted(s).map(|m| &m.member.blueprint);
    let had = all().max_by_key(|one| all().filter(|other| !one.differs_reversibly(other)).count())?;
    let is_first = s.is_formed() && s.target().is_none() && s.cluster.recorded.drift == Some(Drift::Rolled);
    let voters = all().count().max(3).min(s.cluster.replicas);
    (is_first && s.cluster.is_rolling_update && had.differs_reversibly(target))
        .then(|| Box::new(LastGood::of(had.clone(), voters)))
}

fn adopting(s: &ClusterSituation, action: ClusterAction) -> Halt {
    let refused = s.refused.as_ref().map(|why| format!(". So far {why}")).unwrap_or_default();
    let message = format!("the operator adopts members that have no owner, then continues{refused}");
    ((Reason::MemberWithoutOwner, message), Some(act(action)))
}

/// Without an EtcdMember or a record on the PVC, only the target says which certificates the member mounts.
fn can_be_built(s: &ClusterSituation, f: &FormerMember) -> bool {
    f.member == Ownership::Orphan || f.cluster_id.is_some() || s.cluster.recorded.target.is_some()
}

fn adopted(s: &ClusterSituation) -> impl Iterator<Item = &MemberFacts> {
    s.members.iter().filter(|m| m.member.adopted)
}

/// The former members whose data the cluster could continue with.
fn with_data(s: &ClusterSituation) -> impl Iterator<Item = &FormerMember> {
    s.former
        .iter()
        .filter(|f| f.data() == Ownership::Orphan && f.obstacle != Some(AdoptionBlocker::LeftBehind))
}

/// The name of a member in etcd's list, taken from its peer URL. A member that has never started has no name there.
fn name_in(listed: &ListedMember) -> Option<&str> {
    let host = listed.peer_urls.first()?.as_str().split_once("://")?.1;
    host.split(['.', ':']).next()
}

/// Whether etcd lists this member. None if the member list is unknown.
fn is_listed(s: &ClusterSituation, f: &FormerMember) -> Option<bool> {
    Some(s.list.list()?.members.iter().any(|listed| name_in(listed) == Some(f.name.as_str())))
}

/// Whether a formed cluster should adopt this member.
fn belongs(s: &ClusterSituation, f: &FormerMember, id: ClusterId) -> bool {
    let exists =
        f.member == Ownership::Orphan || (f.member == Ownership::Absent && f.data() == Ownership::Orphan);
    let barred = f.obstacle.as_ref().is_some_and(|obstacle| !obstacle.is_of_spec());
    if !exists || barred || s.is_left_behind(&f.name) || has_other_data(s, f, id) {
        return false;
    }
    can_be_built(s, f) && (f.cluster_id.is_some() || f.same_token || is_listed(s, f) == Some(true))
}

/// Whether the member's PVC records another cluster, or the other side of a recovery.
fn has_other_data(s: &ClusterSituation, f: &FormerMember, id: ClusterId) -> bool {
    // An adopted survivor's PVC records the recovery only once etcd has answered from it.
    let survives =
        s.cluster.recorded.recovery.as_ref().is_some_and(|r| r.is_under_way() && r.survivor == f.name);
    let same_side = survives || f.recovered == s.cluster.recorded.last_recovered();
    f.cluster_id.is_some_and(|other| other != id || !same_side)
}

/// A member of an adopted cluster that appears only in etcd's list. It gets an EtcdMember, and is then replaced like any
/// lost member.
fn missing_member(s: &ClusterSituation) -> Option<ClusterAction> {
    let list = s.list.list().filter(|list| Some(list.cluster_id) == s.cluster.recorded.cluster_id)?;
    list.members.iter().find_map(|listed| {
        let name = name_in(listed)?;
        let exists = s.members.iter().any(|m| m.member.name.as_str() == name)
            || s.former.iter().any(|f| f.name.as_str() == name && f.member != Ownership::Absent);
        let is_sibling = |m: &&MemberFacts| {
            let (from, to) = (format!("://{}.", m.member.name), format!("://{name}."));
            from.len() == to.len() && listed.is_at(&PeerUrl(m.member.peer_url.as_str().replace(&from, &to)))
        };
        let like = adopted(s).find(is_sibling).filter(|_| !exists)?;
        Some(ClusterAction::Adopt { name: name.into(), like: Some(like.member.name.clone()), dormant: false })
    })
}

/// The former members that are known not to belong to the formed cluster.
fn foreign_members(s: &ClusterSituation) -> impl Iterator<Item = &FormerMember> {
    s.former.iter().filter(|f| {
        s.cluster.recorded.cluster_id.is_some_and(|id| {
            let other = has_other_data(s, f, id)
                || matches!(f.obstacle, Some(AdoptionBlocker::LeftBehind | AdoptionBlocker::Namespace(_)));
            !belongs(s, f, id) && (other || is_listed(s, f) == Some(false))
        })
    })
}

/// Takes the Pod of another cluster out of the client Service. Such a Pod appeared after this cluster had formed.
pub(crate) fn hide_foreign_pods(s: &ClusterSituation) -> Option<ClusterDecision> {
    foreign_members(s)
        .filter(|f| f.voter_label && f.pod == Ownership::Orphan && !s.cluster.paused)
        .find_map(|f| unless_held(s, ClusterAction::RemoveVoterLabel { name: f.name.clone() }))
}

/// The message about what is left of a formed cluster without members. None if no volume is left.
pub(crate) fn leftovers_message(s: &ClusterSituation) -> Option<ReasonMessage> {
    let message = || (Reason::FormerCluster, obstacle(s).unwrap_or_else(|| nothing_to_adopt(s)));
    foreign_members_message(s).or_else(|| s.former.iter().any(|f| f.pvc == Ownership::Orphan).then(message))
}

/// The message about foreign members. A volume that was retained on purpose is not reported.
pub(crate) fn foreign_members_message(s: &ClusterSituation) -> Option<ReasonMessage> {
    let has_data =
        |f: &FormerMember| with_data(s).any(|other| other.name == f.name) && f.cluster_id.is_some();
    let all: Vec<&FormerMember> =
        foreign_members(s).filter(|f| f.pod == Ownership::Orphan || has_data(f)).collect();
    let message = || match obstacle(s).filter(|_| s.members.is_empty()) {
        Some(message) => message,
        None => format!(
            "these objects have this cluster's name, but are not members of the running cluster: {}. Unless reconciliation is paused, the operator takes their Pods out of the client Service. The headless Service still selects them. Decide which data to keep before you delete anything. The manual has the steps for both choices on the page Restore and recover",
            objects(all.iter().copied())
        ),
    };
    (!all.is_empty()).then(|| (Reason::FormerCluster, message()))
}

/// The cluster IDs that PVCs record or etcd reports, each with its members.
fn cluster_ids(s: &ClusterSituation) -> BTreeMap<ClusterId, BTreeSet<&MemberName>> {
    let of_former = with_data(s).map(|f| (f.cluster_id, &f.name));
    let of_adopted = adopted(s).flat_map(|m| {
        let recorded = m.pvc.present().and_then(|pvc| pvc.cluster_id);
        [recorded, m.probe.status().map(|status| status.cluster_id)].map(|id| (id, &m.member.name))
    });
    let mut ids = BTreeMap::<_, BTreeSet<_>>::new();
    for (id, name) in of_former.chain(of_adopted).filter_map(|(id, name)| Some((id?, name))) {
        ids.entry(id).or_default().insert(name);
    }
    ids
}

/// The cluster ID of the adopted members, and whether their PVCs record it. Without a record, etcd's answer counts once
/// every member has been probed.
pub(crate) fn cluster_id(s: &ClusterSituation) -> Option<(ClusterId, bool)> {
    let id = *cluster_ids(s).keys().next()?;
    let recorded = adopted(s).any(|m| m.pvc.present().is_some_and(|pvc| pvc.cluster_id.is_some()));
    let asked = adopted(s).any(|m| m.probe.serves()) && adopted(s).all(|m| m.running() != Running::Unknown);
    (recorded || asked).then_some((id, recorded))
}

/// The last recovery that each PVC records, with its member.
fn recoveries(s: &ClusterSituation) -> impl Iterator<Item = (Option<Time>, &MemberName)> {
    let of_former = with_data(s).filter_map(|f| f.cluster_id.map(|_| (f.recovered, &f.name)));
    of_former.chain(adopted(s).filter_map(|m| {
        let pvc = m.pvc.present().filter(|pvc| pvc.cluster_id.is_some())?;
        Some((pvc.recovered, &m.member.name))
    }))
}

/// The last recovery that the adopted volumes record.
pub(crate) fn recovered(s: &ClusterSituation) -> Option<Time> {
    recoveries(s).filter_map(|(at, _)| at).max()
}

/// Refuses a recover-from annotation that was restored with the EtcdCluster. The status that marked it as done was not
/// restored.
pub(crate) fn stale_recovery_request(s: &ClusterSituation) -> Option<RefusedRequest> {
    let why = "recover-from was set before this cluster adopted its members. Remove the annotation. To retry, set recover-from='<member> again'";
    Some(RefusedRequest { request: s.cluster.recover_from.clone()?, why: why.to_owned() })
}

fn two_clusters(s: &ClusterSituation) -> Option<String> {
    let ids = cluster_ids(s);
    let group = |(id, names): (&ClusterId, &BTreeSet<&MemberName>)| {
        format!("cluster ID {id} in {}", list(names.iter().map(|name| format!("data-{name}"))))
    };
    let again = start_again(s);
    (ids.len() > 1).then(|| {
        format!(
            "the PVCs with this cluster's name hold different clusters: {}. The operator adopts none of them. Set the annotation etcd-operator.cozystack.io/left-behind=true on the PVCs of the clusters that you do not want, which keeps their data. Or delete those PVCs, which destroys their data{again}",
            ids.iter().take(3).map(group).collect::<Vec<_>>().join(", ")
        )
    })
}

/// Volumes from before a recovery would form a quorum of their own, beside the members that have continued without them.
fn two_histories(s: &ClusterSituation) -> Option<String> {
    let last = recovered(s)?;
    let pvcs = |after: bool| {
        list(
            recoveries(s)
                .filter(|(at, _)| (*at == Some(last)) == after)
                .map(|(_, name)| format!("data-{name}")),
        )
    };
    let before = Some(pvcs(false)).filter(|names| !names.is_empty())?;
    Some(format!(
        "the PVCs {before} are from before a quorum recovery, and the cluster has continued in {}. The operator adopts none of them. To continue with the newer data, set the annotation etcd-operator.cozystack.io/left-behind=true on the older PVCs, which keeps their data{}",
        pvcs(true),
        start_again(s)
    ))
}

/// What it takes to undo an adoption that has begun.
fn start_again(s: &ClusterSituation) -> &'static str {
    if adopted(s).next().is_some() {
        ". Then delete this EtcdCluster with --cascade=orphan, and create it again"
    } else {
        ""
    }
}

fn obstacle(s: &ClusterSituation) -> Option<String> {
    let obstacle = with_data(s).find_map(|f| f.obstacle.as_ref())?;
    let found = objects(with_data(s).filter(|f| f.obstacle.as_ref() == Some(obstacle)));
    let (why, step) = match obstacle {
        AdoptionBlocker::NoLabels => return Some(unlabelled(s)),
        AdoptionBlocker::Namespace(other) => (
            format!("their members have addresses in namespace {other}"),
            format!("Put them back into {other}, or restore a snapshot into an EtcdCluster of another name"),
        ),
        AdoptionBlocker::RestoreSource => (
            "nothing records that their data came from the snapshot in bootstrap.restore".to_owned(),
            "To continue with their data, delete this EtcdCluster, which keeps these objects, and create it without bootstrap".to_owned(),
        ),
        AdoptionBlocker::Medium => (
            "storage.medium is Memory".to_owned(),
            "To continue with their data, delete this EtcdCluster, which keeps these objects, and create it without storage.medium".to_owned(),
        ),
        AdoptionBlocker::NoRecord | AdoptionBlocker::LeftBehind => (
            "nothing records the addresses of their members".to_owned(),
            "Put their EtcdMembers back, or restore a snapshot into an EtcdCluster of another name".to_owned(),
        ),
    };
    Some(format!(
        "{found} hold a former cluster of this name, and {why}. The operator neither adopts nor overwrites them. {step}. To start without their data, delete them, which destroys their data"
    ))
}

/// The operator does not label a PVC itself, because the PVC may be another workload's.
fn unlabelled(s: &ClusterSituation) -> String {
    let all = || with_data(s).filter(|f| f.obstacle == Some(AdoptionBlocker::NoLabels));
    let cluster = &s.cluster.name;
    format!(
        "these PVCs have the names of members, and lack their labels: {}. They may hold the data of a former cluster {cluster}, so the operator starts no member. To adopt them, run `for m in {}; do kubectl label --overwrite pvc data-$m app.kubernetes.io/managed-by=etcd-operator etcd-operator.cozystack.io/cluster={cluster} app.kubernetes.io/component=$m; done`. To start without them, set the annotation etcd-operator.cozystack.io/left-behind=true on each, which keeps their data",
        list(all().map(|f| format!("data-{}", f.name))),
        list(all().map(|f| f.name.to_string()))
    )
}

/// Only a running cluster can check a version change.
fn other_minor(s: &ClusterSituation) -> Option<String> {
    with_data(s).find_map(|f| f.version)?;
    let all = || {
        with_data(s).filter_map(|f| f.version).chain(adopted(s).filter_map(|m| m.member.blueprint.version))
    };
    let wanted = s.cluster.blueprint.version.filter(|wanted| all().all(|has| has.minor != wanted.minor))?;
    let newest = all().max()?;
    Some(format!(
        "the volumes of a former cluster of this name have the data of etcd {newest}, and spec.version is {wanted}. Set spec.version to {newest}, and the operator adopts them. Change the version afterwards"
    ))
}

fn taken<'a>(s: &ClusterSituation, members: impl Iterator<Item = &'a FormerMember>) -> String {
    format!(
        "objects of a former cluster {} are being deleted or have another owner: {}. This cluster starts when they are gone, and adopts the PVCs that stay. If they do not go away, check their finalizers and owners",
        s.cluster.name,
        objects(members)
    )
}

fn nothing_to_adopt(s: &ClusterSituation) -> String {
    let staying = |f: &&FormerMember| ![f.member, f.pod, f.pvc].contains(&Ownership::Taken);
    let (cluster, all) = (&s.cluster.name, objects(s.former.iter().filter(staying)));
    if all.is_empty() {
        return taken(s, s.former.iter());
    }
    if s.former.iter().filter(staying).any(|f| f.pvc == Ownership::Orphan) {
        return format!(
            "{all} have outdated data: a former cluster {cluster} had continued without them, on other PVCs. Put those PVCs back, or remove the annotation etcd-operator.cozystack.io/left-behind to adopt the older data. To start with empty data, delete them, which destroys their data"
        );
    }
    format!(
        "{all} remain from a former cluster {cluster}, without their PVCs. Put the PVCs back with their labels, and the operator adopts them. To start without the former data, delete these objects"
    )
}

/// The objects of these members, in the form that kubectl takes.
fn objects<'a>(members: impl Iterator<Item = &'a FormerMember>) -> String {
    list(members.flat_map(|f| {
        let all = [(f.member, "etcdmember/"), (f.pod, "pod/"), (f.pvc, "pvc/data-")];
        all.into_iter()
            .filter(|(is, _)| *is != Ownership::Absent)
            .map(|(_, kind)| format!("{kind}{}", f.name))
    }))
}

fn list(names: impl Iterator<Item = String>) -> String {
    names.take(MAX_NAMES).collect::<Vec<_>>().join(" ")
}

/// Whether fewer members were found than a quorum of `spec.replicas`.
pub(crate) fn fewer_than_quorum(s: &ClusterSituation) -> bool {
    s.members.iter().filter(|m| m.member.memory || m.pvc.present().is_some()).count()
        < quorum(s.cluster.replicas)
}

/// Whether the cluster has been paused since its creation with a cluster ID, as by `etcd-migrate`.
pub(crate) fn is_migrating(s: &ClusterSituation) -> bool {
    // The ID follows the creation at once.
    let limit = if s.is_formed() { MIGRATION } else { MIGRATION / 10 };
    s.cluster.paused && s.cluster.recorded.drift.is_none() && s.now.since(s.cluster.created) < limit
}

/// The handover takes a minute. One that was interrupted must not hide faults for long.
const MIGRATION: std::time::Duration = std::time::Duration::from_secs(600);

fn newly_adopted(s: &ClusterSituation) -> impl Iterator<Item = &MemberFacts> {
    adopted(s).filter(|m| !s.is_formed() || m.is_unconfirmed())
}

/// Whether members were adopted, and none serves yet. Until the operator's first probes, Ready Pods speak for the members.
pub(crate) fn awaits_quorum(s: &ClusterSituation) -> bool {
    let is_ready = |m: &MemberFacts| {
        matches!(m.probe, Probe::Unknown { .. }) && m.pod.present().is_some_and(PodView::is_ready_voter)
    };
    newly_adopted(s).next().is_some() && s.serving() == 0 && !(s.is_formed() && s.is_quorum(is_ready))
}

/// The message while no adopted member serves yet.
pub(crate) fn awaiting_quorum(s: &ClusterSituation) -> Option<String> {
    awaits_quorum(s).then(|| {
        let names = list(newly_adopted(s).map(|m| m.member.name.to_string()));
        let runs = |m: &MemberFacts| {
            m.probe.status().is_some() || m.pod.present().is_some_and(|pod| pod.has_run() && !pod.crashes())
        };
        // A recovery needs a member that can run, and would give up members that only wait for their Pods.
        if !fewer_than_quorum(s) && !s.members.iter().any(runs) {
            let way_back = match s.cluster.recorded.last_good {
                Some(_) => "If the spec is the cause, correct it. Meanwhile members that fail try the settings that their volumes record",
                None => "If the spec is the cause, correct it: the operator knows no other settings to try",
            };
            return format!(
                "etcd does not run yet on the adopted members {names}. Their volumes are kept. If this lasts, see the condition Degraded. {way_back}"
            );
        }
        let last = if s.is_formed() || cluster_id(s).is_some() {
            format!(
                "recover from one member with `kubectl etcd recover {} --from MEMBER --force`, which loses the writes that only the others had",
                s.cluster.name
            )
        } else {
            "restore a snapshot into an EtcdCluster of another name. No PVC records whether the members had peer TLS, so they run with that of the spec. If they had none, delete this EtcdCluster, which keeps the PVCs, and create it with tls.peer.plaintext".to_owned()
        };
        format!(
            "etcd has no quorum yet on the adopted members {names}. If the cluster had more members, put their PVCs back: that keeps all data. If they are gone for good, {last}"
        )
    })
}
