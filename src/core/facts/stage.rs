//! The stages that a port goes through between plain and TLS. Members on neighbouring stages work together. Decides nothing.

/// How a member speaks on one port.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Stage {
    /// No TLS.
    Plain,
    /// The client port takes plain and TLS connections.
    Both,
    /// The member listens for peers without TLS, and can dial those with. etcd lists it under both schemes.
    ListensPlain,
    /// The member listens for peers with TLS. etcd lists it under both schemes.
    ListensTls,
    /// Only TLS.
    Tls,
    /// The member presents the cluster's certificate to peers, and accepts any of theirs.
    Unverified,
    /// The member presents a certificate that it has made itself, and accepts any (`--peer-auto-tls`).
    Auto,
}

impl Stage {
    /// Those of the client port, in order.
    pub const CLIENT: &[Stage] = &[Stage::Plain, Stage::Both, Stage::Tls];

    /// Those of the peer port, in order.
    pub const PEER: &[Stage] =
        &[Stage::Plain, Stage::ListensPlain, Stage::ListensTls, Stage::Tls, Stage::Unverified, Stage::Auto];

    /// Whether a member needs a Secret for it.
    pub fn has_certificates(self) -> bool {
        !matches!(self, Stage::Plain | Stage::Auto)
    }

    /// Its neighbour in `all` on the way to `goal`. Itself if it is the goal.
    #[must_use]
    pub fn towards(self, goal: Stage, all: &[Stage]) -> Stage {
        let place = |stage: Stage| all.iter().position(|one| *one == stage);
        let next = place(self).zip(place(goal)).map(|(at, goal)| goal.clamp(at.saturating_sub(1), at + 1));
        next.and_then(|next| all.get(next).copied()).unwrap_or(self)
    }
}
