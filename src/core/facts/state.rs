//! The state of a member. It says whether waiting may still help, and never what is to blame.

/// How far a member is from serving, nearest first. [`crate::evidence::state`] derives it from the other facts.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum MemberState {
    /// It serves.
    Ready,
    /// Its Pod is being replaced or set up, or etcd is starting.
    #[default]
    Progressing,
    /// Kubernetes reports why it has no Pod, or why its container does not run.
    BackOff,
    /// It has come no closer to serving for a minute.
    Stalled,
    /// It stays unhealthy, for this reason. Other settings may help.
    Failed(String),
    /// Its data is gone or damaged, or its Pod has stalled and is being deleted. That says nothing about its settings.
    Lost,
}
