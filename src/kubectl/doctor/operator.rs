//! Whether an operator is running, judged by its Leases.

use k8s_openapi::{
    api::coordination::v1::{Lease, LeaseSpec},
    jiff::Timestamp,
};
use kube::{Api, api::ListParams};
use serde::{Deserialize, Serialize};

use crate::connect::{Kubernetes, list};
use crate::failure::Failure;

/// The Lease of this operator and of the Go operator.
const LEASE: &str = "aa20b3a9.etcd-operator.cozystack.io";

/// An operator renews its Lease every few seconds. The margin allows for clock skew.
const LEASE_STALE_SECONDS: i64 = 90;
/// The same for a Lease that was released.
const HANDOVER_SECONDS: i64 = 20;

/// Whether an operator is running.
#[derive(Serialize, Deserialize, Debug, Clone, Default, PartialEq, Eq)]
pub enum OperatorState {
    /// A Lease is being renewed.
    Running,
    /// No Lease is being renewed. Holds the seconds since the last renewal, if there was one.
    Down(Option<i64>),
    /// The user may not read Leases.
    #[default]
    Unknown,
}

impl OperatorState {
    /// Needs RBAC permission to list Leases in all namespaces.
    pub(crate) async fn read(kubernetes: &Kubernetes) -> Result<Self, Failure> {
        let named = ListParams::default().fields(&format!("metadata.name={LEASE}"));
        let leases = list(&Api::<Lease>::all(kubernetes.client.clone()), &named).await?;
        Ok(Self::of(&leases, Timestamp::now().as_second()))
    }

    fn of(leases: &[Lease], now: i64) -> Self {
        let ours = leases.iter().filter_map(|lease| lease.spec.as_ref());
        let since = |spec: &LeaseSpec| Some(now - spec.renew_time.as_ref()?.0.as_second());
        // An operator that stops clears the holder. Another replica takes over at its next attempt.
        let is_alive = |spec: &LeaseSpec| {
            let is_held = spec.holder_identity.as_ref().is_some_and(|holder| !holder.is_empty());
            since(spec)
                .is_some_and(|since| since <= if is_held { LEASE_STALE_SECONDS } else { HANDOVER_SECONDS })
        };
        if ours.clone().any(is_alive) { Self::Running } else { Self::Down(ours.filter_map(since).min()) }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn an_operator_is_running_while_any_of_its_leases_is_renewed() {
        let lease = |name: &str, second: u32| -> Lease {
            let renewed = format!("2026-01-01T00:{second:02}:00.000000Z");
            serde_json::from_value(
                json!({"metadata": {"name": name}, "spec": {"renewTime": renewed, "holderIdentity": "a"}}),
            )
            .unwrap()
        };
        let now = "2026-01-01T00:10:30Z".parse::<Timestamp>().unwrap().as_second();
        let stale = lease(LEASE, 5);
        assert_eq!(OperatorState::of(&[stale.clone(), lease(LEASE, 10)], now), OperatorState::Running);
        assert_eq!(OperatorState::of(&[stale], now), OperatorState::Down(Some(330)));
        let mut released = lease(LEASE, 10);
        released.spec.as_mut().unwrap().holder_identity = None;
        assert_eq!(OperatorState::of(&[released], now), OperatorState::Down(Some(30)));
        assert_eq!(OperatorState::of(&[], now), OperatorState::Down(None));
    }
}
