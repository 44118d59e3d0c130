//! What etcd reports about itself: the member list, each member's Status, and the errors of its calls.

use std::cmp::Ordering;

use crate::{
    ids::{ClusterId, MemberId, MemberName, PeerUrl},
    time::Time,
    version::EtcdVersion,
};

/// One entry of etcd's member list.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct ListedMember {
    /// The member ID.
    pub id: MemberId,
    /// Empty until the member has started once and published its name.
    pub name: String,
    /// Peer URLs. The operator's members have one, or two while peer TLS is turned on or off.
    pub peer_urls: Vec<PeerUrl>,
    /// Client URLs; empty until the member has started once.
    pub client_urls: Vec<String>,
    /// Whether the member is a learner.
    pub is_learner: bool,
}

impl ListedMember {
    /// Whether the member has started at least once. etcd stores its name only then.
    pub fn started(&self) -> bool {
        !self.name.is_empty()
    }

    /// Whether `url` is one of its peer URLs.
    pub fn is_at(&self, url: &PeerUrl) -> bool {
        self.peer_urls.iter().any(|own| own.meets(url))
    }

    /// Whether the member is listed under exactly the schemes of `url`. URLs with another address are ignored.
    pub fn has_schemes_of(&self, url: &PeerUrl) -> bool {
        let here = || self.peer_urls.iter().filter(|own| own.address() == url.address());
        here().all(|own| own.meets(url)) && url.each().all(|one| here().any(|own| own.as_str() == one))
    }
}

/// etcd's member list from one linearizable read, with the cluster ID of the same response.
///
/// The list was true at some moment after the request was sent. It is never built from a serializable read, which may be
/// arbitrarily stale.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct MemberList {
    /// The answering cluster's ID, from the response header.
    pub cluster_id: ClusterId,
    /// All members, voters and learners.
    pub members: Vec<ListedMember>,
}

impl MemberList {
    /// The member at this peer URL. Names cannot be used for this: see [`PeerUrl`].
    pub fn at(&self, url: &PeerUrl) -> Option<&ListedMember> {
        self.members.iter().find(|m| m.is_at(url))
    }

    /// The member with this ID.
    pub fn by_id(&self, id: MemberId) -> Option<&ListedMember> {
        self.members.iter().find(|m| m.id == id)
    }

    /// All voters, in the list's order.
    pub fn voters(&self) -> impl Iterator<Item = &ListedMember> {
        self.members.iter().filter(|m| !m.is_learner)
    }

    /// All learners, in the list's order.
    pub fn learners(&self) -> impl Iterator<Item = &ListedMember> {
        self.members.iter().filter(|m| m.is_learner)
    }

    /// The `--initial-cluster` value for a joining member: every member, with one entry for each peer URL.
    ///
    /// `own` is the name of the member at `own_url`, which etcd does not know yet. etcd refuses to start if these peer URLs
    /// differ from those in its member list, so none may be left out. Any other member without a name gets the first label
    /// of its host.
    pub fn initial_cluster(&self, own: &MemberName, own_url: &PeerUrl) -> String {
        let mut entries: Vec<String> = self
            .members
            .iter()
            .flat_map(|m| m.peer_urls.iter().map(move |url| (m, url)))
            .map(|(m, url)| {
                let name = if m.is_at(own_url) {
                    own.as_str()
                } else if m.started() {
                    &m.name
                } else {
                    url.host_label()
                };
                format!("{name}={url}")
            })
            .collect();
        entries.sort();
        entries.join(",")
    }
}

impl PeerUrl {
    /// The URL under each of its schemes.
    pub fn each(&self) -> impl Iterator<Item = &str> {
        self.0.split(',')
    }

    /// Whether both have a URL in common.
    pub fn meets(&self, other: &PeerUrl) -> bool {
        // Every decision compares all members with each other, and splitting is slow. There are two schemes at most.
        let has = |both: &str, one: &str| {
            let is_first = || both.strip_prefix(one).is_some_and(|rest| rest.starts_with(','));
            let is_last = || both.strip_suffix(one).is_some_and(|rest| rest.ends_with(','));
            is_first() || is_last()
        };
        match self.0.len().cmp(&other.0.len()) {
            Ordering::Equal => self == other,
            Ordering::Greater => has(&self.0, &other.0),
            Ordering::Less => has(&other.0, &self.0),
        }
    }

    /// The entries of `--initial-cluster` for the member with this name.
    pub fn entries(&self, name: &str) -> String {
        self.each().map(|url| format!("{name}={url}")).collect::<Vec<_>>().join(",")
    }

    /// Host and port.
    fn address(&self) -> &str {
        self.0.rsplit('/').next().unwrap_or_default()
    }

    /// The host, without the port.
    pub fn host(&self) -> &str {
        let host = self.0.split_once("://").map_or(self.0.as_str(), |(_, rest)| rest);
        host.split([':', '/']).next().unwrap_or(host)
    }

    /// The first label of the host. For the operator's members, that is the member's name.
    pub fn host_label(&self) -> &str {
        let host = self.host();
        host.split('.').next().unwrap_or(host)
    }
}

/// One member's answer to HashKV, at a revision that all compared members have.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct KvHash {
    /// The member's name.
    pub member: MemberName,
    /// etcd's hash of every key and its history since the last compaction.
    pub hash: u32,
    /// Revision of that compaction.
    pub compacted: i64,
    /// The member's latest revision.
    pub latest: i64,
}

/// A member's answer to Status, over a connection to that member alone.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct MemberStatus {
    /// The cluster ID that the member reports.
    pub cluster_id: ClusterId,
    /// The member ID that the member reports.
    pub member_id: MemberId,
    /// Whether the member reports being a learner.
    pub is_learner: bool,
    /// The member's leader. None if it knows of no leader.
    pub leader: Option<MemberId>,
    /// The Raft term.
    pub term: u64,
    /// The last Raft index that the member knows to be committed.
    pub raft_index: u64,
    /// The last applied Raft index.
    pub applied_index: u64,
    /// The revision of its keys.
    pub revision: u64,
    /// Size of the database file in bytes.
    pub db_size: u64,
    /// Bytes of the database file that are in use.
    pub db_size_in_use: u64,
    /// The etcd version.
    pub version: Option<EtcdVersion>,
    /// The minor version of the database's storage format. 3.5 does not report it.
    pub storage_version: Option<EtcdVersion>,
    /// The minor to which a downgrade is enabled. 3.5 does not report it.
    pub downgrade_to: Option<EtcdVersion>,
    /// Alarms and other errors, as etcd spells them.
    pub errors: Vec<String>,
}

/// An alarm of etcd that decisions depend on. Any other stays a text in [`MemberStatus::errors`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Alarm {
    /// A database has reached its quota, so etcd refuses writes.
    NoSpace,
    /// The members' data differs.
    Corrupt,
}

impl Alarm {
    /// etcd's name of the alarm.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::NoSpace => "NOSPACE",
            Self::Corrupt => "CORRUPT",
        }
    }
}

impl MemberStatus {
    /// Whether this alarm is raised for any member. etcd writes `memberID:1 alarm:CORRUPT`; some versions leave the ID out.
    pub fn has_alarm(&self, alarm: Alarm) -> bool {
        let is = |word: &str| word.strip_prefix("alarm:") == Some(alarm.as_str());
        self.errors.iter().any(|error| error.split_whitespace().any(is))
    }

    /// Whether a later answer differs in anything that a decision could depend on. Indexes do not count, and the size only
    /// once it has changed by a thirty-second.
    pub fn differs(&self, later: &Self) -> bool {
        self.cluster_id != later.cluster_id
            || self.member_id != later.member_id
            || self.is_learner != later.is_learner
            || self.leader != later.leader
            || self.version != later.version
            || self.storage_version != later.storage_version
            || self.downgrade_to != later.downgrade_to
            || self.errors != later.errors
            || self.db_size.abs_diff(later.db_size) > self.db_size / 32
    }
}

/// A member's answers to one heartbeat on the standing connection.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Heartbeat {
    /// Its Status.
    pub status: MemberStatus,
    /// The member list. Only some heartbeats read it.
    pub list: Option<MemberList>,
}

/// The result of a compaction.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Compacted {
    /// False if the revision was compacted already.
    pub is_new: bool,
    /// The member's Status after it has freed the pages.
    pub status: MemberStatus,
}

/// A call of etcd's downgrade API.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Downgrade {
    /// Validate the downgrade to this minor, and enable it.
    Enable(EtcdVersion),
    /// Cancel the downgrade that is enabled.
    Cancel,
}

/// The result of probing one member: its Status, and whether it serves a linearizable read.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Probe {
    /// The member answered Status.
    Answered {
        /// When the answer came.
        at: Time,
        /// The answer.
        status: MemberStatus,
        /// Whether a linearizable read through this member succeeded, so that it is connected to a quorum. Always false
        /// for learners, which refuse such reads.
        linearizable: bool,
    },
    /// The member timed out after [`crate::time::timeouts::ETCD_READ`], or refused the connection. Whether that proves
    /// anything depends on its Pod: see [`crate::running`].
    Silent {
        /// When the first of the consecutive probes failed.
        at: Time,
    },
    /// Not probed yet, or the probe failed on the operator's side (no address, or its own TLS setup). Never a reason for a
    /// destructive action.
    Unknown {
        /// Since when.
        since: Time,
    },
}

impl Probe {
    /// The Status answer, if there is one.
    pub fn status(&self) -> Option<&MemberStatus> {
        match self {
            Probe::Answered { status, .. } => Some(status),
            Probe::Silent { .. } | Probe::Unknown { .. } => None,
        }
    }

    /// Whether the member serves linearizable reads, hence is a voter connected to a quorum.
    pub fn serves(&self) -> bool {
        matches!(self, Probe::Answered { linearizable: true, .. })
    }

    /// This probe as the successor of `before` in the same Pod. A continuing silence keeps the time at which it began.
    #[must_use]
    pub fn after(self, before: &Probe) -> Probe {
        match (&self, before) {
            (Probe::Silent { .. }, Probe::Silent { at }) => Probe::Silent { at: *at },
            (Probe::Unknown { .. }, Probe::Unknown { since }) => Probe::Unknown { since: *since },
            _ => self,
        }
    }

    /// Whether a later probe differs in anything that a decision could depend on.
    pub fn differs(&self, later: &Probe) -> bool {
        match (self, later) {
            (
                Probe::Answered { status: a, linearizable: la, .. },
                Probe::Answered { status: b, linearizable: lb, .. },
            ) => la != lb || a.differs(b),
            _ => std::mem::discriminant(self) != std::mem::discriminant(later),
        }
    }

    /// Whether the member was probed and did not answer. False for `Unknown`.
    pub fn is_silent(&self) -> bool {
        matches!(self, Probe::Silent { .. })
    }

    /// Whether the member is silent or has no leader, so that it adds no fault tolerance.
    pub(crate) fn is_cut_off(&self) -> bool {
        self.is_silent() || self.status().is_some_and(|status| status.leader.is_none())
    }
}

/// The smallest number of voters that is a quorum of `voters`: more than half.
pub const fn quorum(voters: usize) -> usize {
    voters / 2 + 1
}

/// Why authentication failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AuthCause {
    /// Authentication is not enabled, so there is no login.
    Disabled,
    /// The password is wrong, or the user of a login is unknown.
    WrongPassword,
    /// The user was created without a password.
    NoPassword,
    /// The call, or the CN of its client certificate, names no user.
    UnknownUser,
    /// Any other cause, such as a stale token or a missing permission.
    Other,
}

/// A failed call to etcd, classified by whether it may have taken effect.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum EtcdFailure {
    /// etcd refused the request and will not apply it.
    #[error("etcd refused: {0}")]
    Refused(Refusal),
    /// etcd may have applied the request, or may still apply it.
    #[error("it is not known whether etcd applied the request: {0}")]
    Ambiguous(String),
    /// The connection was never made, so the request was never sent.
    #[error("no connection: {0}")]
    Unreachable(String),
    /// etcd rejected the credentials or the token, and did not apply the request.
    #[error("authentication failed: {1}")]
    Auth(AuthCause, String),
    /// The TLS handshake failed, so the request was never sent: a wrong SAN, an untrusted CA or a missing client
    /// certificate.
    #[error("TLS failed: {0}")]
    Tls(String),
    /// The address belongs to another cluster or member than the recorded one. The request was never sent.
    #[error("{0}")]
    WrongPeer(String),
}

/// Why etcd refused a request. Each variant covers the texts and codes of all supported versions.
#[derive(Debug, Clone, PartialEq, Eq, Hash, thiserror::Error)]
pub enum Refusal {
    /// Some voter has been connected for less than 5 s, or too few are connected. Retry later.
    #[error("not every voter has been connected for long enough")]
    UnhealthyCluster,
    /// Too few members have started for the new quorum.
    #[error("not enough started members")]
    NotEnoughStarted,
    /// The learner is not in sync with the leader yet.
    #[error("the learner is not in sync with the leader yet")]
    LearnerNotReady,
    /// The member to be promoted is a voter already.
    #[error("the member is not a learner")]
    NotLearner,
    /// There is a learner already.
    #[error("the cluster has as many learners as it allows")]
    TooManyLearners,
    /// A member with this peer URL exists.
    #[error("a member with this peer URL exists already")]
    PeerUrlExists,
    /// A member with this ID exists.
    #[error("a member with this ID exists already")]
    MemberIdExists,
    /// There is no such member.
    #[error("there is no such member")]
    MemberNotFound,
    /// The answering member is a learner, which does not serve this call.
    #[error("a learner does not serve this call")]
    LearnerAsked,
    /// Leadership cannot be transferred to that member.
    #[error("leadership cannot be moved to that member")]
    BadLeaderTransferee,
    /// The answering member is not the leader.
    #[error("the member is not the leader")]
    NotLeader,
    /// The database is at its quota.
    #[error("the database is at its space quota")]
    NoSpace,
    /// A CORRUPT alarm is raised.
    #[error("the cluster has a CORRUPT alarm")]
    Corrupt,
    /// The revision is compacted.
    #[error("mvcc: required revision has been compacted")]
    Compacted,
    /// A user with this name exists.
    #[error("user name already exists")]
    UserExists,
    /// A role with this name exists.
    #[error("role name already exists")]
    RoleExists,
    /// There is no downgrade to cancel. Only 3.5 refuses that.
    #[error("no inflight downgrade job")]
    NoDowngrade,
    /// Any other definite refusal, with etcd's message.
    #[error("{0}")]
    Other(String),
}

#[cfg(test)]
mod tests {
    use super::*;

    fn listed(id: u64, name: &str, url: &str) -> ListedMember {
        ListedMember {
            id: MemberId(id),
            name: name.into(),
            peer_urls: vec![url.into()],
            client_urls: vec![],
            is_learner: false,
        }
    }

    #[test]
    fn a_member_without_a_name_is_found_by_its_peer_url_and_by_nothing_else() {
        let list = MemberList {
            cluster_id: ClusterId(1),
            members: vec![listed(1, "a", "http://a.c.ns.svc:2380"), listed(2, "", "http://b.c.ns.svc:2380")],
        };
        assert_eq!(list.at(&"http://b.c.ns.svc:2380".into()).map(|m| m.id), Some(MemberId(2)));
        assert_eq!(list.at(&"http://c.c.ns.svc:2380".into()), None);
    }

    #[test]
    fn the_join_list_names_every_member_and_the_joiner_itself() {
        let list = MemberList {
            cluster_id: ClusterId(1),
            members: vec![listed(1, "a", "http://a.c.ns.svc:2380"), listed(2, "", "http://b.c.ns.svc:2380")],
        };
        assert_eq!(
            list.initial_cluster(&"b".into(), &"http://b.c.ns.svc:2380".into()),
            "a=http://a.c.ns.svc:2380,b=http://b.c.ns.svc:2380"
        );
    }

    #[test]
    fn a_quorum_is_more_than_half() {
        assert_eq!([1, 2, 3, 4, 5].map(quorum), [1, 2, 2, 3, 3]);
    }
}
