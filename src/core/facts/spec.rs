//! The desired state: the target, the members' blueprint, and restart permits.

use crate::{
    certificates::{MemberTls, Port},
    ids::Uid,
    reason::Reason,
    stage::Stage,
    version::EtcdVersion,
};

/// A spec field that is refused.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RefusedField {
    /// The field's path, such as `spec.tls`.
    pub field: String,
    /// A sentence that says why, and what to do.
    pub why: String,
}

/// A risky setting in a spec.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SpecWarning {
    /// The reason.
    pub reason: Reason,
    /// A sentence that says what may happen, and what to do.
    pub message: String,
}

/// The state that the operator reconciles towards.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Target {
    /// The number of voters.
    pub replicas: usize,
    /// The settings of every member.
    pub blueprint: Blueprint,
}

/// What happens to members whose spec differs from the target.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Drift {
    /// They existed when this operator took the cluster over, and stay unchanged until the spec is edited.
    Accepted,
    /// They are updated to the target.
    Rolled,
}

/// A member's settings, split by how a change reaches an existing member.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct Blueprint {
    /// The version of etcd. None if it cannot be read.
    pub version: Option<EtcdVersion>,
    /// Bytes of its volume. None if the quantity cannot be read.
    pub size: Option<u64>,
    /// StorageClass of its volume. None for the default class.
    pub class: Option<String>,
    /// Bytes that its WAL may take by `maxWals`. None without that option.
    pub wal: Option<u64>,
    /// Bytes of the largest request, and so of the largest entry in the WAL.
    pub max_request: u64,
    /// The settings that need a new Pod and have no field here, as one comparable text.
    pub pod: String,
    /// Labels and annotations, as one comparable text. They are patched in place.
    pub metadata: String,
    /// The Secrets with the member's certificates.
    pub tls: MemberTls,
    /// The backend quota in bytes.
    pub quota: u64,
    /// `--snapshot-count`. None for etcd's default.
    pub snapshot_count: Option<u64>,
}

impl Blueprint {
    /// Bytes that its WAL may take.
    pub fn wal_bytes(&self) -> u64 {
        self.wal.unwrap_or_else(|| crate::disk::wal_for(self.size.unwrap_or(u64::MAX)))
    }

    /// Whether the Pods differ in more than their version and TLS.
    pub fn settings_differ(&self, other: &Blueprint) -> bool {
        (&self.pod, self.quota, self.snapshot_count) != (&other.pod, other.quota, other.snapshot_count)
    }

    /// Whether they differ in a setting that a rollback restores. Certificates have their own rollback.
    pub fn differs_reversibly(&self, other: &Blueprint) -> bool {
        self.reversible() != other.reversible()
    }

    /// The settings that a rollback restores.
    pub(crate) fn reversible(&self) -> (&str, Option<EtcdVersion>, Stage) {
        (&self.pod, self.version, self.tls.stage(Port::Peer))
    }

    /// Whether both are equal except for TLS, which the operator derives from Secrets.
    pub fn equals_without_tls(&self, other: &Blueprint) -> bool {
        (self.version, self.size, &self.class, &self.metadata)
            == (other.version, other.size, &other.class, &other.metadata)
            && !self.settings_differ(other)
    }
}

/// The permission to restart a member. It is written on the EtcdMember before the guard is asked, and cleared when the
/// member is a serving voter again. It records the intent, so the restart happens once even if the operator crashes in
/// between.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Permit {
    /// Why the member is restarted.
    pub reason: Reason,
    /// The Pod to replace. None if the member was down before it got a new spec.
    pub pod_uid: Option<Uid>,
    /// `metadata.generation` of the EtcdMember with the new spec. A Pod that an actor with a stale cache created from an
    /// earlier generation is replaced too. 0 if the spec does not change.
    pub generation: u64,
}

impl Permit {
    /// Whether the member was down before it got its new spec.
    pub fn was_down(&self) -> bool {
        self.pod_uid.is_none()
    }

    /// Whether the next Pod may have another revision.
    pub(crate) fn changes_revision(&self) -> bool {
        matches!(self.reason, Reason::SpecChanged | Reason::VersionDiffers)
    }

    /// Whether a user has caused the restart, by an edit or a request.
    pub(crate) fn is_for_edit(&self) -> bool {
        self.changes_revision() || matches!(self.reason, Reason::TlsChanging | Reason::RestartRequested)
    }

    /// Whether the permit comes with a new spec. Otherwise the member only restarts.
    pub fn changes_spec(&self) -> bool {
        self.generation > 0
    }

    /// The permit as it is stored on an EtcdMember that has this generation after the write.
    #[must_use]
    pub fn stored_at(self, generation: u64) -> Self {
        if self.changes_spec() { Self { generation, ..self } } else { self }
    }

    /// The value of the annotation.
    pub fn to_text(&self) -> String {
        let pod_uid = self.pod_uid.as_ref().map_or("", Uid::as_str);
        format!("{}/{}/{pod_uid}", self.reason, self.generation)
    }

    /// Parses the annotation. None if it is malformed, so that no decision relies on it.
    pub fn from_text(text: &str) -> Option<Self> {
        let mut parts = text.splitn(3, '/');
        let (reason, generation, pod_uid) = (parts.next()?, parts.next()?, parts.next()?);
        let pod_uid = (!pod_uid.is_empty()).then(|| pod_uid.into());
        Some(Self { reason: reason.parse().ok()?, pod_uid, generation: generation.parse().ok()? })
    }
}
