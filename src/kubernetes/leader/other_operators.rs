//! Detects an operator in another namespace that manages the same clusters, which our Lease cannot exclude. Each check takes
//! two lists. Each suspect adds a list of the Pods in its namespace and a review of their RBAC permissions.
//!
//! - An operator that waits holds no Lease. A held Lease therefore belongs to an operator that works or is about to.
//! - Each operator acquires its own Lease before it lists the others. Of two that start at once, at least one sees the
//!   other, so they never both start.
//! - Other processes' clocks are never trusted: an operator counts as running while the record of its Lease changes, as
//!   observed here.
//! - A tenant can write any Lease and Pod in its namespace, but cannot grant permissions that it lacks. A suspect therefore
//!   counts only if its account may change EtcdMembers wherever this operator works. A suspect that is limited to some
//!   namespaces counts if it may change EtcdMembers in one of ours, and may list Leases in all.
//! - The Go operator does not check for others. So this operator keeps checking while it works, and yields.

mod pods;

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Debug,
    time::Duration,
};

use etcd_operator_api::GROUP;
use etcd_operator_core::time::timeouts;
use k8s_openapi::api::{
    authorization::v1::{ResourceAttributes, SubjectAccessReview, SubjectAccessReviewSpec},
    coordination::v1::Lease,
    core::v1::{Pod, ServiceAccount},
};
use kube::{
    Api, Client, ResourceExt,
    api::{ListParams, PostParams},
    core::PartialObjectMeta,
};
use serde::de::DeserializeOwned;
use tokio::time::{Instant, sleep};

use self::pods::{GoPod, account, phase};
use crate::{
    client::{
        deadline,
        decode::{Decoded, PAGE},
        error::{ApiFailure, Call},
    },
    leader::{
        lease::{self, LeaseLoop, Ownership, Record},
        settings::LeaseSettings,
    },
};

/// Interval of checks while another operator may exist. A running operator renews its Lease more often.
const CHECK_EVERY: Duration = Duration::from_secs(5);
/// Interval of checks while this operator works. Each check is one list.
const CHECK_WHILE_LEADING: Duration = Duration::from_secs(30);
/// Every tenth of those checks lists Pods instead. Some API servers read all Pods for that list.
const PODS_EVERY: u32 = 10;
/// Extra wait after the other operator has stopped, so that its standby replica can take over, which takes up to 2.5 s. Up
/// to as much again is added at random, so that two operators that yielded to each other do not start together.
const HEAD_START: Duration = Duration::from_secs(5);
/// Longest wait for another operator's Lease that is not renewed. Both operators use 15 s.
const LONGEST_LEASE: Duration = Duration::from_secs(60);
/// Maximum pages of a list that are read. Tenants control its length.
const PAGES: usize = 10;
/// Consecutive 403s after which a permission counts as missing. Right after its start, an API server forbids everything
/// until it has loaded its roles.
const REFUSALS: u32 = 3;
/// Selects the Go operator's Pods, from its chart or its plain manifests. Many other operators have this label too.
const GO_PODS: &str = "control-plane=controller-manager";

/// The result of a check for other operators.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum OtherOperators {
    /// No other operator works on these clusters.
    None,
    /// There may be another operator. The message says why that is not known yet.
    Unknown(String),
    /// There is another operator. The message names it and says what to do.
    Running(String),
}

/// Acquires the Lease, and returns once no other operator works on the same clusters. The tenure ends if an operator appears
/// that does not check for others itself. `report` is called with each new result.
///
/// The Lease is in `lease` while it is held, so that a caller that stops waiting can release it.
pub async fn acquire_exclusive(
    client: &Client,
    settings: &LeaseSettings,
    lease: &mut Option<LeaseLoop>,
    report: impl FnMut(&OtherOperators) + Send + 'static,
) -> Ownership {
    let mut detector = Detector {
        client: client.clone(),
        settings: settings.clone(),
        is_leading: false,
        observed: BTreeMap::new(),
        refusals: BTreeMap::new(),
        ignored: BTreeSet::new(),
        reported: OtherOperators::None,
        report,
    };
    loop {
        let held = lease.insert(LeaseLoop::start(client.clone(), settings.clone()));
        let ownership = held.acquired().await;
        let found = loop {
            match detector.check().await {
                OtherOperators::Unknown(_) => sleep(CHECK_EVERY).await,
                found => break found,
            }
        };
        if found == OtherOperators::None {
            tokio::spawn(detector.yield_to_newcomer(ownership.clone()));
            return ownership;
        }
        if let Some(held) = lease.take()
            && let Err(failure) = held.release().await
        {
            tracing::warn!(%failure, "cannot release the Lease. It expires by itself");
        }
        while detector.check().await != OtherOperators::None {
            sleep(CHECK_EVERY).await;
        }
        sleep(HEAD_START.mul_f64(1.0 + rand::random::<f64>())).await;
    }
}

struct Detector<F> {
    client: Client,
    settings: LeaseSettings,
    /// Whether this operator is already working, so that only proof makes it stop.
    is_leading: bool,
    /// The Leases of other namespaces.
    observed: BTreeMap<String, ObservedLease>,
    /// Consecutive 403s, by resource.
    refusals: BTreeMap<&'static str, u32>,
    /// Namespaces with a suspect that has no permissions. Each is logged once.
    ignored: BTreeSet<String>,
    reported: OtherOperators,
    report: F,
}

/// The record of another Lease, and when this process first observed it.
struct ObservedLease {
    record: Record,
    since: Instant,
    /// Whether the record has ever changed.
    is_renewed: bool,
}

impl<F: FnMut(&OtherOperators)> Detector<F> {
    async fn check(&mut self) -> OtherOperators {
        let found = match (self.by_lease().await, self.by_pod().await) {
            (Ok(found), Ok(OtherOperators::None)) | (Ok(_), Ok(found)) => found,
            (Err(failure), _) | (_, Err(failure)) => {
                OtherOperators::Unknown(format!("Cannot check for other operators: {failure}. Trying again"))
            }
        };
        if found != self.reported {
            (self.report)(&found);
            self.reported = found.clone();
        }
        found
    }

    /// Ends the tenure once another operator works on the same clusters.
    async fn yield_to_newcomer(mut self, ownership: Ownership) {
        self.is_leading = true;
        let appears = async {
            let mut checks = 0_u32;
            loop {
                sleep(CHECK_WHILE_LEADING).await;
                checks = checks.wrapping_add(1);
                let found = if checks.is_multiple_of(PODS_EVERY) {
                    self.by_pod().await
                } else {
                    self.by_lease().await
                };
                if let Ok(found @ OtherOperators::Running(_)) = found {
                    break found;
                }
            }
        };
        tokio::select! {
            () = ownership.lost() => {}
            found = appears => {
                (self.report)(&found);
                ownership.end("another operator works on the same clusters");
            }
        }
    }

    /// Looks for operators that hold a Lease of our name in another namespace.
    async fn by_lease(&mut self) -> Result<OtherOperators, ApiFailure> {
        // The permission to list Leases is limited to this name, and applies only to a request that selects it.
        let named = ListParams::default().fields(&format!("metadata.name={}", self.settings.name));
        let asked = Instant::now();
        let all = Api::<Decoded<Lease>>::all(self.client.clone());
        let leases = list(all, named, |lease| {
            Some((lease.namespace()?, Record::of(lease), lease::watches(lease).map(scope)))
        });
        let mut leases = self.permitted("leases", leases.await)?.unwrap_or_default();
        leases.retain(|(namespace, record, watches)| {
            *namespace != self.settings.namespace
                && self.note(asked, namespace, record)
                // A holder that publishes its namespaces checks for others itself, and holds its Lease meanwhile.
                && !(self.is_leading && (watches.is_some() || record.holder.is_none()))
        });
        let mut found = OtherOperators::None;
        for (namespace, _, watches) in leases {
            // The Go operator's Lease does not say what it watches.
            let hint = (watches.is_none() && !self.settings.watches.is_empty()).then(|| {
                format!(". If they already watch different namespaces, allow this operator to list the Pods in {namespace}")
            });
            if !self.overlaps_with(&namespace, watches).await? {
                continue;
            }
            if self.observed.get(&namespace).is_some_and(|observed| observed.is_renewed) {
                found = running(
                    &format!("An operator in namespace {namespace} works on the same clusters"),
                    &hint.unwrap_or_default(),
                );
            } else if found == OtherOperators::None {
                found = OtherOperators::Unknown(format!(
                    "An operator in namespace {namespace} may work on the same clusters. Waiting up to a minute to see \
                     whether it renews its Lease"
                ));
            }
        }
        Ok(found)
    }

    /// Looks for Go operators that hold no Lease.
    async fn by_pod(&mut self) -> Result<OtherOperators, ApiFailure> {
        let ours = scope(&self.settings.watches.join(","));
        let all = Api::<Decoded<Pod>>::all(self.client.clone());
        let pods = list(all, ListParams::default().labels(GO_PODS), GoPod::of).await;
        let pods = self.pods(pods)?.unwrap_or_default();
        // This operator may run from the Go operator's Deployment, and its replicas too.
        let own_image = pods.iter().find(|pod| pod.is(&self.settings.identity)).map(|pod| pod.image.clone());
        for pod in pods {
            let suspect = pod.runs
                && !pod.elects
                && own_image.as_ref() != Some(&pod.image)
                // It may be the next version of this operator, whose rollout must not stop this one.
                && !(self.is_leading && pod.namespace == self.settings.namespace)
                && overlap(&ours, &pod.watches);
            if suspect && self.may_act(&pod.namespace, [pod.account].into(), &BTreeSet::new()).await? {
                return Ok(running(
                    &format!(
                        "The operator in Pod {}/{} works on the same clusters, and runs without --leader-elect",
                        pod.namespace, pod.name
                    ),
                    "",
                ));
            }
        }
        Ok(OtherOperators::None)
    }

    /// Observes the record, and returns whether its holder may be running. A Lease that was released before our first check
    /// is free.
    fn note(&mut self, asked: Instant, namespace: &str, record: &Record) -> bool {
        let observed = match self.observed.remove(namespace) {
            Some(observed) if observed.record == *record => observed,
            before => {
                ObservedLease { record: record.clone(), since: Instant::now(), is_renewed: before.is_some() }
            }
        };
        let free = observed.record.holder.is_none() && !observed.is_renewed;
        // A response is as old as its request: the record may have changed since.
        let over = asked >= observed.since + observed.record.duration().min(LONGEST_LEASE);
        self.observed.insert(namespace.to_owned(), observed);
        !free && !over
    }

    /// Whether an operator in this namespace can work on the same clusters. `watches` is what its Lease says.
    async fn overlaps_with(
        &mut self,
        namespace: &str,
        watches: Option<BTreeSet<String>>,
    ) -> Result<bool, ApiFailure> {
        let ours = scope(&self.settings.watches.join(","));
        if watches.as_ref().is_some_and(|theirs| !overlap(&ours, theirs)) {
            return Ok(false);
        }
        let beside = Api::<Decoded<Pod>>::namespaced(self.client.clone(), namespace);
        // An operator that has just started may not be in the phase Running yet.
        let pods = list(beside, ListParams::default(), |pod| {
            (!matches!(phase(pod), "Succeeded" | "Failed")).then(|| (account(pod), GoPod::of(pod)))
        });
        let (accounts, go): (BTreeSet<String>, Vec<Option<GoPod>>) = match self.pods(pods.await)? {
            Some(pods) => pods.into_iter().unzip(),
            None => {
                let all = Api::<Decoded<PartialObjectMeta<ServiceAccount>>>::namespaced(
                    self.client.clone(),
                    namespace,
                );
                let all = list(all, ListParams::default(), |account| Some(account.name_any())).await;
                (self.permitted("serviceaccounts", all)?.into_iter().flatten().collect(), Vec::new())
            }
        };
        // The Go operator's Lease does not say what it watches, but its Pod does.
        let go: Vec<GoPod> = go.into_iter().flatten().filter(|pod| pod.runs).collect();
        let elsewhere =
            watches.is_none() && !go.is_empty() && !go.iter().any(|pod| overlap(&ours, &pod.watches));
        let mut shared = watches.unwrap_or_default();
        shared.retain(|theirs| ours.is_empty() || ours.contains(theirs));
        Ok(!elsewhere && self.may_act(namespace, accounts, &shared).await?)
    }

    /// Whether one of these service accounts has an operator's permissions. `shared` are the namespaces that the other Lease
    /// names and that this operator watches too.
    async fn may_act(
        &mut self,
        namespace: &str,
        accounts: BTreeSet<String>,
        shared: &BTreeSet<String>,
    ) -> Result<bool, ApiFailure> {
        for account in accounts {
            if self.has_permissions(namespace, &account, shared).await? {
                return Ok(true);
            }
        }
        if self.ignored.insert(namespace.to_owned()) {
            tracing::warn!(
                namespace,
                "ignoring what looks like another operator, because it has no known RBAC permission to change EtcdMembers"
            );
        }
        Ok(false)
    }

    async fn has_permissions(
        &mut self,
        namespace: &str,
        account: &str,
        shared: &BTreeSet<String>,
    ) -> Result<bool, ApiFailure> {
        let change_members = |scope_name: &str| ResourceAttributes {
            namespace: Some(scope_name.to_owned()),
            verb: Some("patch".to_owned()),
            group: Some(GROUP.to_owned()),
            resource: Some("etcdmembers".to_owned()),
            subresource: Some("status".to_owned()),
            ..Default::default()
        };
        // To the API server an empty namespace means all.
        let list_leases = ResourceAttributes {
            namespace: Some(String::new()),
            verb: Some("list".to_owned()),
            group: Some("coordination.k8s.io".to_owned()),
            resource: Some("leases".to_owned()),
            name: Some(self.settings.name.clone()),
            ..Default::default()
        };
        if !shared.is_empty() && self.allows(namespace, account, list_leases).await? {
            for scope_name in shared {
                if self.allows(namespace, account, change_members(scope_name)).await? {
                    return Ok(true);
                }
            }
            return Ok(false);
        }
        let mut namespaces = self.settings.watches.clone();
        if namespaces.is_empty() {
            namespaces.push(String::new());
        }
        for scope_name in namespaces {
            if !self.allows(namespace, account, change_members(&scope_name)).await? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    async fn allows(
        &mut self,
        namespace: &str,
        account: &str,
        request: ResourceAttributes,
    ) -> Result<bool, ApiFailure> {
        let review = SubjectAccessReview {
            spec: SubjectAccessReviewSpec {
                user: Some(format!("system:serviceaccount:{namespace}:{account}")),
                groups: Some(vec![
                    "system:serviceaccounts".to_owned(),
                    format!("system:serviceaccounts:{namespace}"),
                    "system:authenticated".to_owned(),
                ]),
                resource_attributes: Some(request),
                ..Default::default()
            },
            ..Default::default()
        };
        let (api, params) = (Api::<SubjectAccessReview>::all(self.client.clone()), PostParams::default());
        let answer = deadline(Call::Read, timeouts::API_CALL, api.create(&params, &review)).await;
        Ok(match self.permitted("subjectaccessreviews", answer)? {
            Some(review) => review.status.is_some_and(|status| status.allowed),
            // Nothing is proved, so keep the current state: a waiting operator waits, and a working operator continues.
            None => !self.is_leading,
        })
    }

    /// [`Detector::permitted`] for a list of Pods. An operator that is limited to some namespaces needs no permission for
    /// Pods elsewhere.
    fn pods<T>(&mut self, answer: Result<T, ApiFailure>) -> Result<Option<T>, ApiFailure> {
        match answer {
            Err(ApiFailure::Forbidden(_)) if !self.settings.watches.is_empty() => Ok(None),
            answer => self.permitted("pods", answer),
        }
    }

    /// The response. `None` if the permission is missing, because waiting would not grant it.
    fn permitted<T>(
        &mut self,
        what: &'static str,
        answer: Result<T, ApiFailure>,
    ) -> Result<Option<T>, ApiFailure> {
        let refusals = self.refusals.entry(what).or_default();
        match answer {
            Err(failure @ ApiFailure::Forbidden(_)) => {
                *refusals = refusals.saturating_add(1);
                if *refusals < REFUSALS {
                    return Err(failure);
                }
                if *refusals == REFUSALS {
                    tracing::warn!(%failure,
                        "the operator's RBAC role lacks a permission, so it may miss operators in other namespaces or report some that \
                         do no harm. Apply the ClusterRole of this release"
                    );
                }
                Ok(None)
            }
            Err(failure) => Err(failure),
            Ok(answer) => {
                *refusals = 0;
                Ok(Some(answer))
            }
        }
    }
}

/// The results of `keep` for the first [`PAGES`] pages of a list.
async fn list<K, T>(
    api: Api<Decoded<K>>,
    params: ListParams,
    keep: impl Fn(&K) -> Option<T>,
) -> Result<Vec<T>, ApiFailure>
where
    K: Clone + Debug + DeserializeOwned,
{
    let mut params = params.limit(PAGE);
    let mut kept = Vec::new();
    for _ in 0..PAGES {
        let page = deadline(Call::Read, timeouts::API_CALL, api.list(&params)).await?;
        kept.extend(page.items.iter().filter_map(|item| keep(item.0.as_ref().ok()?)));
        match page.metadata.continue_.filter(|token| !token.is_empty()) {
            Some(token) => params = params.continue_token(&token),
            None => break,
        }
    }
    Ok(kept)
}

fn running(who: &str, hint: &str) -> OtherOperators {
    OtherOperators::Running(format!(
        "{who}. This operator does nothing until the other operator has stopped. Remove one of the two, or give each its own \
         namespaces with --watch-namespace{hint}"
    ))
}

/// Namespaces that an operator watches, from a list with commas. Empty for all.
fn scope(list: &str) -> BTreeSet<String> {
    list.split(',').map(str::trim).filter(|name| !name.is_empty()).map(str::to_owned).collect()
}

fn overlap(one: &BTreeSet<String>, other: &BTreeSet<String>) -> bool {
    one.is_empty() || other.is_empty() || !one.is_disjoint(other)
}

#[cfg(test)]
mod tests;
