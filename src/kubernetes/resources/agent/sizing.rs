//! Requests and limits of helper Pods.
//!
//! A ResourceQuota on a request or a limit refuses a Pod unless each container states it, init containers included.

use std::collections::BTreeMap;

use etcd_operator_api::{EtcdCluster, thousandths};
use k8s_openapi::{
    api::core::v1::{Pod, ResourceRequirements},
    apimachinery::pkg::api::resource::Quantity,
};

use crate::resources::resources;

pub(super) const SCRATCH: &str = "ephemeral-storage";

fn is_less(one: &Quantity, other: &Quantity) -> bool {
    thousandths(one) < thousandths(other)
}

/// The limit of this resource that members have.
pub(super) fn member_limit<'a>(cluster: &'a EtcdCluster, name: &str) -> Option<&'a Quantity> {
    cluster.spec.resources.as_ref()?.limits.as_ref()?.get(name)
}

/// What the agent needs for a database of any size. It has a CPU limit only if members have one, and a small one, because a
/// quota may have little room beside the members.
pub(super) fn default_resources(cluster: &EtcdCluster) -> ResourceRequirements {
    let amount = |name: &str, text: &str| (name.to_owned(), Quantity(text.to_owned()));
    let mut requests = BTreeMap::from([amount("cpu", "50m"), amount("memory", "64Mi")]);
    let mut limits = BTreeMap::from([amount("memory", "128Mi")]);
    if let Some(most) = member_limit(cluster, "cpu") {
        for (all, (name, own)) in
            [(&mut requests, amount("cpu", "50m")), (&mut limits, amount("cpu", "500m"))]
        {
            all.insert(name, if is_less(most, &own) { most.clone() } else { own });
        }
    }
    ResourceRequirements { requests: Some(requests), limits: Some(limits), claims: None }
}

/// Which value wins when a Pod's default and `helperPods.resources` differ.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Precedence {
    Spec,
    Larger,
}

/// `defaults` with each value of `wanted`. A default gives way where it would put a request above its limit.
pub(super) fn overlaid(
    defaults: ResourceRequirements,
    wanted: &ResourceRequirements,
    precedence: Precedence,
) -> ResourceRequirements {
    let (mut requests, mut limits) =
        (defaults.requests.unwrap_or_default(), defaults.limits.unwrap_or_default());
    // The API server defaults requests in the same way.
    for (name, limit) in &limits {
        requests.entry(name.clone()).or_insert_with(|| limit.clone());
    }
    for (all, given) in [(&mut requests, &wanted.requests), (&mut limits, &wanted.limits)] {
        for (name, value) in given.iter().flatten() {
            if precedence == Precedence::Spec || all.get(name).is_none_or(|default| is_less(default, value)) {
                all.insert(name.clone(), value.clone());
            }
        }
    }
    for (name, limit) in &mut limits {
        let Some(request) = requests.get_mut(name).filter(|request| is_less(limit, request)) else {
            continue;
        };
        if precedence == Precedence::Spec
            && wanted.limits.as_ref().is_some_and(|given| given.contains_key(name))
        {
            request.clone_from(limit);
        } else {
            limit.clone_from(request);
        }
    }
    ResourceRequirements {
        requests: Some(requests),
        limits: (!limits.is_empty()).then_some(limits),
        claims: None,
    }
}

/// Gives all containers these resources. Init containers run first, so theirs do not add to the sum.
pub(super) fn resize(pod: &mut Pod, resources: &ResourceRequirements) {
    let spec = pod.spec.get_or_insert_default();
    for container in spec.containers.iter_mut().chain(spec.init_containers.iter_mut().flatten()) {
        container.resources = Some(resources.clone());
    }
}

/// The resources of the agent's container.
pub(super) fn current(pod: &Pod) -> ResourceRequirements {
    pod.spec.as_ref().and_then(|spec| spec.containers.first()?.resources.clone()).unwrap_or_default()
}

/// The same helper Pod with the resources of a member, which the LimitRanges of the namespace are known to accept.
/// It keeps its scratch space, but not a limit on it that the `refusal` names.
pub(crate) fn sized_as_member(mut pod: Pod, cluster: &EtcdCluster, refusal: &str) -> Pod {
    let mut scratch = current(&pod);
    scratch.limits.take_if(|_| refusal.contains(SCRATCH));
    for amounts in scratch.requests.iter_mut().chain(&mut scratch.limits) {
        amounts.retain(|name, _| name == SCRATCH);
    }
    resize(&mut pod, &overlaid(resources(cluster.spec.resources.clone()), &scratch, Precedence::Larger));
    pod
}
