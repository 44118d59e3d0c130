//! The kinds of faults: instant faults on a cluster, timed faults, and faults of the operator.

use std::time::Duration;

use super::spec::{BadEdit, Edit};

/// One member of a cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Victim {
    /// The leader.
    Leader,
    /// The n-th by name, counted round and round.
    Nth(usize),
    /// The one that formed its cluster: of the first cluster that bears the loss and still has it, begun with the one that
    /// was to be hit. Nobody else is hit in its place.
    Seed,
}

/// Something that happens to one cluster at one moment. What destroys data comes at most once in a round, before whatever
/// may take another member away, and to a cluster that bears it: a majority of the data always stays.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ClusterFault {
    /// The number of members is changed.
    Scaled(i32),
    /// The same, and after a moment another one.
    ScaledTwice(i32, Duration, i32),
    /// An EtcdMember is deleted.
    MemberDeleted(Victim),
    /// Two EtcdMembers are deleted in the same second, one of them the leader's.
    TwoMembersDeleted(usize),
    /// A Pod is deleted.
    PodDeleted(Victim),
    /// A Pod is evicted.
    PodEvicted(Victim),
    /// Every Pod is deleted at once.
    AllPodsDeleted,
    /// A container is killed.
    ContainerKilled(Victim),
    /// A person gives a Service another selector and other ports.
    ServiceEdited {
        /// The client Service, or the headless one.
        client: bool,
    },
    /// A Service is deleted.
    ServiceDeleted {
        /// The client Service, or the headless one.
        client: bool,
    },
    /// The labels that selectors and adoption stand on are taken off a Pod, its volume, and the Services.
    LabelsStripped(Victim),
    /// Everything in a member's data directory is deleted, and its process ends.
    DataWiped(Victim),
    /// A volume is deleted under its Pod, which goes on for as long as nobody ends it.
    VolumeDeleted(Victim),
    /// A volume is deleted with its Pod, and then a person deletes the EtcdMember.
    VolumeLost(usize),
    /// The spec is edited.
    Edited(Edit),
    /// The Secrets of both ports get certificates from the other CA, and trust only that CA.
    CaRotated {
        /// To the second CA, or back to the first.
        new: bool,
    },
}

/// Something that lasts, and then ends by itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum TimedFault {
    /// No other Pod reaches this member, and it reaches none.
    CutOff(usize, Victim),
    /// Packets between this member and the next one by name are lost. Each still reaches all others.
    LinkCut(usize, Victim),
    /// The database is filled to its quota. At the end the values are deleted and the history is compacted.
    Filled(usize),
    /// The spec gets an edit that members cannot run with. At the end it is reverted.
    BadlyEdited(usize, BadEdit),
    /// This member's process stands still.
    Frozen(usize, Victim),
    /// A node of the three loses its power.
    NodeLost(usize),
    /// A node's kubelet does not run; its containers go on.
    KubeletLost(usize),
    /// A node is cordoned and its Pods are evicted, as `kubectl drain` does; then it takes Pods again. Where a budget keeps
    /// a Pod, the drain is given up at the end.
    Drained(usize),
    /// A cluster has no replicas; then as many as it should.
    Paused(usize),
    /// Packets between the operator and the API server are lost.
    OperatorCutOff,
    /// Packets from the operator to the members are lost. Everybody else reaches them.
    OperatorCutOffFromMembers,
}

/// Something that happens to the operator. At most one in a round.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum OperatorFault {
    /// It is killed and comes back.
    Killed {
        /// As the same Pod, which resumes its Lease, or as another one, which has to wait for it.
        same: bool,
    },
    /// It ends at the first of these points, in its next life at the next one; those with `lost` only lose an answer.
    Failpoints(Vec<String>),
    /// It stands still until a second operator has taken its Lease, and then for this long.
    Frozen(Duration),
    /// It is asked to end while a second one waits.
    HandsOver,
    /// The API server behind each of its connections has gone without a word; new ones reach another.
    Silence,
}

/// A fault.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Fault {
    /// An instant fault on the cluster with this index.
    Cluster(usize, ClusterFault),
    /// For this long.
    Timed(TimedFault, Duration),
    /// To the operator.
    Operator(OperatorFault),
}

impl Fault {
    /// What the summary counts it as.
    pub(crate) fn kind(&self) -> &'static str {
        match self {
            Fault::Cluster(_, blow) => match blow {
                ClusterFault::Scaled(_) => "scaled",
                ClusterFault::ScaledTwice(..) => "scaled, and a change of mind",
                ClusterFault::MemberDeleted(Victim::Leader) => "leader's EtcdMember deleted",
                ClusterFault::MemberDeleted(_) => "EtcdMember deleted",
                ClusterFault::TwoMembersDeleted(_) => "two EtcdMembers deleted",
                ClusterFault::PodDeleted(Victim::Leader) => "leader's Pod deleted",
                ClusterFault::PodDeleted(_) => "Pod deleted",
                ClusterFault::PodEvicted(_) => "Pod evicted",
                ClusterFault::AllPodsDeleted => "all Pods of a cluster deleted",
                ClusterFault::ContainerKilled(Victim::Leader) => "leader's container killed",
                ClusterFault::ContainerKilled(_) => "container killed",
                ClusterFault::ServiceEdited { .. } => "Service edited",
                ClusterFault::ServiceDeleted { .. } => "Service deleted",
                ClusterFault::LabelsStripped(_) => "labels stripped",
                ClusterFault::DataWiped(Victim::Seed) => "data directory wiped, the seed's",
                ClusterFault::DataWiped(_) => "data directory wiped",
                ClusterFault::VolumeDeleted(Victim::Seed) => "volume deleted under its Pod, the seed's",
                ClusterFault::VolumeDeleted(_) => "volume deleted under its Pod",
                ClusterFault::VolumeLost(_) => "volume lost, EtcdMember deleted",
                ClusterFault::Edited(Edit::Resources(_)) => "resources edited",
                ClusterFault::Edited(Edit::Tuning(_)) => "options edited",
                ClusterFault::Edited(Edit::Metadata(_)) => "additionalMetadata edited",
                ClusterFault::Edited(Edit::Strategy { .. }) => "updateStrategy edited",
                ClusterFault::Edited(Edit::Version(_)) => "upgrade to the next minor",
                ClusterFault::CaRotated { .. } => "CA rotated",
            },
            Fault::Timed(lasting, _) => match lasting {
                TimedFault::CutOff(_, Victim::Leader) => "leader cut off from its peers",
                TimedFault::CutOff(..) => "member cut off from its peers",
                TimedFault::LinkCut(..) => "link between two members cut",
                TimedFault::Filled(_) => "database filled, then freed",
                TimedFault::BadlyEdited(..) => "bad edit, then reverted",
                TimedFault::Frozen(_, Victim::Leader) => "leader stands still",
                TimedFault::Frozen(..) => "member stands still",
                TimedFault::NodeLost(_) => "node lost",
                TimedFault::KubeletLost(_) => "kubelet lost",
                TimedFault::Drained(_) => "node drained",
                TimedFault::Paused(_) => "paused and resumed",
                TimedFault::OperatorCutOff => "operator cut off from the API server",
                TimedFault::OperatorCutOffFromMembers => "operator cut off from the members",
            },
            Fault::Operator(trouble) => match trouble {
                OperatorFault::Killed { .. } => "operator killed",
                OperatorFault::Failpoints(_) => "operator at failpoints",
                OperatorFault::Frozen(_) => "operator frozen until another has its Lease",
                OperatorFault::HandsOver => "operator hands over",
                OperatorFault::Silence => "API server silent",
            },
        }
    }
}
