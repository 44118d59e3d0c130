//! A readable trace of a schedule: what each actor observed, what it did, why and when.

use std::{collections::BTreeMap, fmt::Write as _};

use etcd_operator_core::{
    action::{ClusterAction, ClusterDecision, MemberAction, MemberDecision, Part},
    guard::{Call, Change, Verdict},
    ids::{MemberId, PeerUrl},
    reason::Reason,
    situation::{ClusterSituation, MemberFacts},
    spec::Blueprint,
    time::Time,
    view::{JoinInstruction, Owned, Presence},
};

/// The lines of a story. What somebody says again before they have said anything else is told once.
#[derive(Clone, Debug, Default)]
pub(crate) struct Story {
    began: Option<Time>,
    text: String,
    said: BTreeMap<String, String>,
}

impl Story {
    /// `line` is who, a colon, and what.
    pub(crate) fn record(&mut self, now: Time, line: &str) {
        let began = *self.began.get_or_insert(now);
        let (who, what) = line.split_once(": ").unwrap_or(("", line));
        if who == "operator" {
            // Another process has said nothing yet.
            self.said.clear();
        }
        if self.said.insert(who.to_owned(), what.to_owned()).as_deref() != Some(what) {
            // What it sees explains what it does next, and is told apart from it.
            let who = who.trim_end_matches("'s eyes");
            let seconds = now.since(began).as_secs_f64();
            let _ = writeln!(self.text, "{seconds:>7.1} s  {who:<10}  {what}");
        }
    }

    pub(crate) fn text(self) -> String {
        self.text
    }
}

/// The reason and the first sentence of its explanation.
fn because(reason: Reason) -> String {
    let help = reason.help().split_whitespace().collect::<Vec<_>>().join(" ");
    let sentence = help.split(". ").next().unwrap_or_default().trim_end_matches('.');
    format!("{reason} ({sentence})")
}

/// What the supervisor sees of etcd's members.
pub(crate) fn sight(s: &ClusterSituation) -> String {
    let member = |m: &MemberFacts| {
        let listed = s.list.at(&m.member.peer_url);
        let place = match listed {
            Some(l) if l.is_learner => "learner",
            Some(_) => "voter",
            None if s.list.list().is_none() && s.is_voter(m) => "voter",
            None => "not in etcd's list",
        };
        let process = match &m.pod {
            Presence::Present(pod) if pod.deleting => "its Pod is ending",
            Presence::Present(_) if m.probe.serves() => "serves",
            Presence::Present(_) if m.probe.status().is_some() => "answers",
            Presence::Present(pod) if pod.ready => "silent, its Pod is Ready",
            Presence::Present(pod) if !pod.started => "starting",
            Presence::Present(_) => "silent",
            Presence::Absent => "no Pod",
            Presence::Unknown => "its Pod is unknown",
        };
        let leaves = if m.member.stays() { "" } else { ", is to leave" };
        format!("{} {place}, {process}{leaves}", m.member.name)
    };
    let members: Vec<String> = s.members.iter().map(member).collect();
    match (members.is_empty(), s.list.list()) {
        (true, _) => "sees no members".into(),
        (false, None) => format!("sees {}; etcd's list is unknown", members.join("; ")),
        (false, Some(_)) => format!("sees {}", members.join("; ")),
    }
}

/// What the supervisor decides.
pub(crate) fn cluster(decision: &ClusterDecision) -> String {
    let action = match decision {
        ClusterDecision::Act(action) => action,
        ClusterDecision::ReadMembers => return "reads the EtcdMembers from the API server itself".into(),
        ClusterDecision::Wait(wait) => return format!("waits: {}", because(wait.reason())),
        ClusterDecision::Halt { reason, facts } => {
            return format!("keeps its hands off: {reason}: {facts}");
        }
        ClusterDecision::Settled => return "has nothing to do".into(),
    };
    match action {
        ClusterAction::Create(object) => format!("creates {}", object.of("db")),
        ClusterAction::Repair(object) => format!("repairs {}", object.of("db")),
        ClusterAction::PutPdb { min_available, .. } => {
            format!("sets the PodDisruptionBudget: evictions must leave {min_available} voters")
        }
        ClusterAction::DeletePdb => "deletes the PodDisruptionBudget, which would guard nobody".into(),
        ClusterAction::Adopt { name, .. } => format!("adopts {name}"),
        ClusterAction::RemoveVoterLabel { name } => format!("takes Pod {name} out of the client Service"),
        ClusterAction::CloseService { .. } => "closes the client Service".into(),
        ClusterAction::OpenService => "opens the client Service".into(),
        ClusterAction::PrepareMember => "creates an EtcdMember, which is to wait".into(),
        ClusterAction::CreateTrial { .. } => "creates an EtcdMember for a trial Pod".into(),
        ClusterAction::AdmitMember { name, .. } => format!("lets {name} join"),
        ClusterAction::StageMember => "creates the first member of a restore".into(),
        ClusterAction::CreateMember { seed: true } => {
            "creates an EtcdMember, which is to form the cluster".into()
        }
        ClusterAction::CreateMember { seed: false } => {
            "creates an EtcdMember: the spec asks for more voters".into()
        }
        ClusterAction::DeleteMember { name, why, .. } => {
            format!("deletes EtcdMember {name}: {}", because(*why))
        }
        ClusterAction::ParkMember { name, .. } => format!("puts {name} to sleep"),
        ClusterAction::WakeMember { name, .. } => format!("wakes {name}"),
        ClusterAction::UpdateMember { name, part, permit, .. } => {
            let part = match part {
                Part::Metadata => "the labels and annotations",
                Part::Size => "the volume size",
                Part::Pod => "the spec",
                Part::Quota => "the quota",
                Part::Certificates => "the certificates",
                Part::Irreversible => "the quota and the certificates",
                Part::Restart => "the requested restart",
            };
            let restart = if permit.is_some() { ", and permits its restart" } else { "" };
            format!("brings {part} of {name} up to date{restart}")
        }
        ClusterAction::PutCertificates(copy) => format!("writes certificates to Secret {}", copy.secret),
        ClusterAction::Downgrade(call) => format!("calls etcd's downgrade API: {call:?}"),
        ClusterAction::PadLog { .. } => "pads the raft log".into(),
        ClusterAction::ConfigureService => "configures the client Service".into(),
        ClusterAction::PutClientSecret(_)
        | ClusterAction::PutClientCertificate(_)
        | ClusterAction::PutCrl(_)
        | ClusterAction::PutJwtKey(_)
        | ClusterAction::DeleteClient(_) => "changes an object of a client".into(),
        ClusterAction::Sign(..) => "signs a certificate".into(),
        ClusterAction::GenerateRootSecret(_) => "generates the Secret of root".into(),
        ClusterAction::KeepPasswords(_) => "keeps the password of root".into(),
        ClusterAction::SetPassword(_) => "gives etcd the password of root".into(),
        ClusterAction::RepairMetadata(object) => format!("puts labels right on {}", object.of("db")),
    }
}

fn start(instruction: &JoinInstruction) -> &'static str {
    match instruction {
        JoinInstruction::Wait => "to wait",
        JoinInstruction::New { .. } => "to form a new cluster",
        JoinInstruction::Existing { .. } => "to join the cluster",
    }
}

/// What a member's actor decides.
pub(crate) fn member(decision: &MemberDecision) -> String {
    let action = match decision {
        MemberDecision::Act(action) => action,
        MemberDecision::Ask(change) => return format!("asks the guard: {}", question(change)),
        MemberDecision::Record(record) => {
            let what = match record.member_id {
                Some(_) if record.is_voter => "that it is a voter",
                Some(_) => "its ID in etcd",
                None => "which volume is its own",
            };
            return format!("records {what}");
        }
        MemberDecision::Wait { reason, .. } => return format!("waits: {}", because(*reason)),
        MemberDecision::Settled => return "is a voter, and has nothing to do".into(),
    };
    match action {
        MemberAction::CreatePvc => "creates its PVC".into(),
        MemberAction::RecordJoin { initial_cluster } => {
            format!("records with whom it starts: {}", names(initial_cluster))
        }
        MemberAction::CreatePod { instruction, .. } => format!("creates its Pod, {}", start(instruction)),
        MemberAction::CreateRecoveryPod { .. } => "creates the Pod that brings back its data".into(),
        MemberAction::PatchPod { voter_label: true, .. } => {
            "tells its Pod that it is a voter: clients find it".into()
        }
        MemberAction::PatchPod { instruction, .. } => {
            format!("tells its Pod how to start again, {}", start(instruction))
        }
        MemberAction::RemindKubelet { .. } => "reminds the kubelet of its Pod".into(),
        MemberAction::DryRunPod { .. } => "asks whether its next Pod would be admitted".into(),
        MemberAction::DeletePod { why, .. } => format!("deletes its Pod: {}", because(*why)),
        MemberAction::ClaimPvc { .. } => "becomes the owner of its PVC".into(),
        MemberAction::LeavePvcBehind { .. } => "marks its PVC as left behind".into(),
        MemberAction::PatchPvc { .. } => "puts the labels of its PVC right".into(),
        MemberAction::EvictPod { why, .. } => format!("evicts its Pod: {}", because(*why)),
        MemberAction::ClearPermit => "is back, and its permit to restart ends".into(),
        MemberAction::GrowPvc { .. } => "asks for a larger volume".into(),
        MemberAction::DeletePvc { .. } => "deletes its PVC: etcd has let go of it".into(),
        MemberAction::RecordRestore { .. } => "records that its data is restored".into(),
        MemberAction::Release => "takes off its finalizer".into(),
        MemberAction::RepairMetadata(Owned::Pod) => "puts labels of its Pod right".into(),
        MemberAction::RepairMetadata(_) => "puts labels of its PVC right".into(),
    }
}

/// The names in an `--initial-cluster`.
pub(crate) fn names(initial_cluster: &str) -> String {
    let names = initial_cluster.split(',').filter_map(|entry| entry.split('=').next());
    names.collect::<Vec<_>>().join(", ")
}

fn at(url: &PeerUrl) -> &str {
    url.host_label()
}

fn question(change: &Change) -> String {
    match change {
        Change::Add { peer_url } => format!("may {} be added as a learner?", at(peer_url)),
        Change::Promote { peer_url } => format!("may {} become a voter?", at(peer_url)),
        Change::Update { peer_url } => format!("may {} be listed at {peer_url}?", at(peer_url)),
        Change::Remove { peer_url, .. } => format!("may {} be removed from etcd?", at(peer_url)),
        Change::Restart { peer_url, .. } => format!("may {} be restarted?", at(peer_url)),
        Change::MoveLeader { peer_url, .. } => format!("may {} hand over the leadership?", at(peer_url)),
        Change::Defragment { peer_url, .. } => format!("may {} be defragmented?", at(peer_url)),
    }
}

/// What the guard answers.
pub(crate) fn guard(change: &Change, verdict: &Verdict) -> String {
    let answer = match verdict {
        Verdict::Allow(_) => "yes, now".into(),
        Verdict::AlreadyDone => "that is done".into(),
        Verdict::Wait { reason, .. } => format!("not yet: {}", because(*reason)),
        Verdict::Refuse(reason) => format!("no: {}", because(*reason)),
    };
    format!("{} {answer}", question(change))
}

/// A call to etcd, whose members have these names.
pub(crate) fn call(call: &Call, name: impl Fn(MemberId) -> String) -> String {
    match call {
        Call::Add(url) => format!("add {} as a learner", at(url)),
        Call::Update(of, url) => format!("list {} at {url}", name(*of)),
        Call::Promote(of) => format!("make {} a voter", name(*of)),
        Call::Remove(of) => format!("remove {}", name(*of)),
        Call::MoveLeader { to, .. } => format!("hand leadership to {}", name(*to)),
        Call::Restart(of) => format!("restart {}", name(*of)),
        Call::Defragment(of) => format!("defragment {}", name(*of)),
    }
}

/// The settings that the schedules with edits change.
pub(crate) fn spec(spec: &Blueprint) -> String {
    let (version, mib) = (spec.version.unwrap(), spec.size.unwrap() >> 20);
    format!(
        "spec {:?}, etcd {version}, {mib}Mi of class {:?}, quota {} MiB, metadata {:?}",
        spec.pod,
        spec.class,
        spec.quota >> 20,
        spec.metadata
    )
}
