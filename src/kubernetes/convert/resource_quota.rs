//! Whether ResourceQuotas have room for a member's next Pod once its running Pod is gone, and for the volumes of a restore.
//!
//! A dry run cannot tell that: it counts both Pods, and names only the first ResourceQuota that it exceeds.

use std::collections::BTreeMap;

use etcd_operator_api::thousandths;
use k8s_openapi::{
    api::core::v1::{
        Container, LimitRange, PersistentVolumeClaim, PodSpec, ResourceQuota, ResourceQuotaSpec,
        ResourceQuotaStatus, ResourceRequirements,
    },
    apimachinery::pkg::{api::resource::Quantity, apis::meta::v1::ObjectMeta},
};
use kube::ResourceExt as _;

type Amounts = Option<BTreeMap<String, Quantity>>;

fn amount(amounts: &Amounts, resource: &str) -> Option<i128> {
    thousandths(amounts.as_ref()?.get(resource)?)
}

/// What a container adds to this entry of a ResourceQuota, in thousandths.
fn of_container(container: &Container, entry: &str, ranges: &[LimitRange]) -> i128 {
    let ResourceRequirements { requests, limits, .. } = container.resources.clone().unwrap_or_default();
    let defaults = ranges.iter().flat_map(|range| &range.spec).flat_map(|spec| &spec.limits);
    let defaults = defaults.filter(|item| item.type_ == "Container");
    let used = match entry.strip_prefix("limits.") {
        Some(resource) => amount(&limits, resource)
            .or_else(|| defaults.filter_map(|item| amount(&item.default, resource)).max()),
        None => {
            let resource = entry.strip_prefix("requests.").unwrap_or(entry);
            amount(&requests, resource)
                .or_else(|| amount(&limits, resource))
                .or_else(|| defaults.filter_map(|item| amount(&item.default_request, resource)).max())
        }
    };
    used.unwrap_or(0)
}

/// The same for a Pod.
fn of_pod(pod: &PodSpec, entry: &str, ranges: &[LimitRange]) -> i128 {
    if matches!(entry, "pods" | "count/pods") {
        return 1_000;
    }
    let used = |container: &Container| of_container(container, entry, ranges);
    let (mut sidecars, mut peak) = (0_i128, 0);
    for container in pod.init_containers.iter().flatten() {
        let with_it = sidecars.saturating_add(used(container));
        peak = with_it.max(peak);
        if container.restart_policy.as_deref() == Some("Always") {
            sidecars = with_it;
        }
    }
    let all = pod.containers.iter().map(used).fold(sidecars, i128::saturating_add).max(peak);
    let resource = entry.strip_prefix("limits.").or(entry.strip_prefix("requests.")).unwrap_or(entry);
    all.saturating_add(amount(&pod.overhead, resource).filter(|_| all > 0).unwrap_or(0))
}

/// `next` with what admission has added to `running`: injected containers, the overhead and the default PriorityClass.
fn as_admitted(mut next: PodSpec, running: &PodSpec) -> PodSpec {
    let inject = |own: &mut Vec<Container>, had: &[Container]| {
        let injected = had.iter().filter(|one| own.iter().all(|own| own.name != one.name));
        own.extend(Vec::from_iter(injected.cloned()));
    };
    inject(&mut next.containers, &running.containers);
    inject(
        next.init_containers.get_or_insert_default(),
        running.init_containers.as_deref().unwrap_or_default(),
    );
    next.overhead.clone_from(&running.overhead);
    next.priority_class_name = next.priority_class_name.or_else(|| running.priority_class_name.clone());
    next
}

/// One list of a refusal such as `exceeded quota: q, requested: pods=1, used: pods=2, limited: pods=2`.
fn listed(refusal: &str, heading: &str) -> Amounts {
    let list = refusal.split_once(heading)?.1.split([' ', ':']).next()?;
    let amounts = list.split(',').filter_map(|one| one.split_once('='));
    Some(amounts.map(|(entry, amount)| (entry.to_owned(), Quantity(amount.to_owned()))).collect())
}

/// The quota that a refusal names, with the entries that are exceeded. It need not be a ResourceQuota of the namespace:
/// OpenShift's ClusterResourceQuota has the same message.
pub(crate) fn named_in(refusal: &str) -> Option<ResourceQuota> {
    let name = refusal.split_once("exceeded quota: ")?.1.split_once(',')?.0.to_owned();
    let (used, hard) = (listed(refusal, " used: ")?, listed(refusal, " limited: ")?);
    Some(ResourceQuota {
        metadata: ObjectMeta { name: Some(name), ..ObjectMeta::default() },
        spec: None,
        status: Some(ResourceQuotaStatus { used: Some(used), hard: Some(hard) }),
    })
}

/// Whether the ResourceQuota's scopes include a member's Pod.
fn counts(quota: &ResourceQuota, pod: &PodSpec) -> bool {
    let matches = |scope: &str, operator: &str, values: &[String]| {
        let class = pod.priority_class_name.as_ref();
        let is_listed = class.is_some_and(|class| values.contains(class));
        match (scope, operator) {
            ("Terminating" | "BestEffort", _) => false,
            ("PriorityClass", "In") => is_listed,
            ("PriorityClass", "NotIn") => !is_listed,
            ("PriorityClass", _) => class.is_some() == (operator == "Exists"),
            _ => true,
        }
    };
    quota.spec.iter().all(|spec| {
        let selected = spec.scope_selector.iter().flat_map(|selector| &selector.match_expressions);
        spec.scopes.iter().flatten().all(|scope| matches(scope, "Exists", &[]))
            && selected
                .flatten()
                .all(|one| matches(&one.scope_name, &one.operator, one.values.as_deref().unwrap_or_default()))
    })
}

/// Why the quotas have no room for `count` more PVCs like this one, of this StorageClass. None if they have.
pub(crate) fn exceeded_by_volumes(
    quotas: &[ResourceQuota],
    pvc: &PersistentVolumeClaim,
    class: Option<String>,
    count: i32,
) -> Option<String> {
    let spec = pvc.spec.as_ref()?;
    let size = amount(&spec.resources.as_ref()?.requests, "storage")?;
    let class = class.iter().map(|class| format!("{class}.storageclass.storage.k8s.io/"));
    let entries: Vec<(String, i128)> = (class.chain([String::new(), "count/".to_owned()]))
        .flat_map(|of| {
            [(format!("{of}persistentvolumeclaims"), 1_000), (format!("{of}requests.storage"), size)]
        })
        .collect();
    // A scope selects Pods, or PVCs with a VolumeAttributesClass.
    let is_scoped = |spec: &ResourceQuotaSpec| spec.scopes.is_some() || spec.scope_selector.is_some();
    quotas.iter().filter(|quota| !quota.spec.as_ref().is_some_and(is_scoped)).find_map(|quota| {
        let status = quota.status.as_ref()?;
        let (entry, _) = entries.iter().find(|(entry, each)| {
            let needed = amount(&status.used, entry).unwrap_or(0) + each * i128::from(count);
            amount(&status.hard, entry).is_some_and(|hard| needed > hard)
        })?;
        Some(format!(
            "exceeded quota: {} lacks {entry} for {count} more volumes. The old volumes stay until all new members serve, so raise that ResourceQuota",
            quota.name_any()
        ))
    })
}

/// The Pods of one restart. Either may be absent.
pub(crate) struct Restart<'a> {
    pub(crate) running: Option<&'a PodSpec>,
    /// It has not passed admission yet, so it gets the defaults of the LimitRanges.
    pub(crate) next: Option<&'a PodSpec>,
}

impl Restart<'_> {
    /// What the next Pod adds to this entry, and what the running Pod frees.
    fn usage(&self, quota: &ResourceQuota, entry: &str, ranges: &[LimitRange]) -> (i128, i128) {
        let of = |pod: Option<&PodSpec>, ranges: &[LimitRange]| {
            pod.filter(|pod| counts(quota, pod)).map_or(0, |pod| of_pod(pod, entry, ranges))
        };
        let admitted = self.next.zip(self.running).map(|(next, running)| as_admitted(next.clone(), running));
        (of(admitted.as_ref().or(self.next), ranges), of(self.running, &[]))
    }
}

/// Names a ResourceQuota that would refuse the next Pod of `own`, if the `others` got their Pods first. `refusal` is the API
/// server's answer to the dry run, which has the exact needs of the entries that it names.
pub(crate) fn exceeded(
    quotas: &[ResourceQuota],
    ranges: &[LimitRange],
    own: &Restart<'_>,
    others: &[Restart<'_>],
    refusal: &str,
) -> Option<String> {
    let requested = listed(refusal, " requested: ");
    quotas.iter().find_map(|quota| {
        let status = quota.status.as_ref()?;
        let (entry, _) = status.hard.iter().flatten().find(|(entry, hard)| {
            let (estimate, freed) = own.usage(quota, entry, ranges);
            let is_counted = own.next.is_some_and(|next| counts(quota, next));
            let needed = amount(&requested, entry).filter(|_| is_counted).unwrap_or(estimate);
            let growth = others.iter().map(|other| {
                let (needs, frees) = other.usage(quota, entry, ranges);
                // A smaller Pod may come too late to help.
                if other.next.is_some() { needs.saturating_sub(frees).max(0) } else { -frees }
            });
            let used = growth.fold(amount(&status.used, entry).unwrap_or(0), i128::saturating_add);
            let after = used.saturating_add(needed).saturating_sub(freed);
            needed > 0 && thousandths(hard).is_some_and(|hard| after > hard)
        })?;
        Some(format!("exceeded quota: {}, which has too little {entry} for a new Pod", quota.name_any()))
    })
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_restore_needs_room_for_the_volumes_of_all_members_in_their_class() {
        let pvc = serde_json::json!({"spec": {"resources": {"requests": {"storage": "1Gi"}}}});
        let pvc = serde_json::from_value(pvc).unwrap();
        for (entry, used, hard, room) in [
            ("requests.storage", "3Gi", "5Gi", 2),
            ("persistentvolumeclaims", "3", "4", 1),
            ("fast.storageclass.storage.k8s.io/requests.storage", "3Gi", "4608Mi", 1),
        ] {
            let quota = serde_json::json!({"status": {"used": {entry: used}, "hard": {entry: hard}}});
            let quotas = [serde_json::from_value(quota).unwrap()];
            let fits =
                |count| super::exceeded_by_volumes(&quotas, &pvc, Some("fast".into()), count).is_none();
            assert!(fits(room) && !fits(room + 1), "{entry}");
        }
    }

    use serde_json::{Value, from_value, json};

    use super::*;

    fn pod(resources: &Value) -> PodSpec {
        from_value(json!({"containers": [{"name": "etcd", "resources": resources}]})).unwrap()
    }

    fn restart<'a>(running: &'a PodSpec, next: &'a PodSpec) -> Restart<'a> {
        Restart { running: Some(running), next: Some(next) }
    }

    fn quota(name: &str, entry: &str, used: &str, hard: &str) -> ResourceQuota {
        let status = json!({"used": {entry: used}, "hard": {entry: hard}});
        from_value(json!({"metadata": {"name": name}, "status": status})).unwrap()
    }

    #[test]
    fn the_next_pod_gets_the_room_of_the_running_pod_and_no_more() {
        let running = pod(&json!({"requests": {"cpu": "100m", "memory": "128Mi"}}));
        let larger = pod(&json!({"requests": {"cpu": "0.1"}, "limits": {"memory": "1Gi"}}));
        for (entry, used, hard, next, fits) in [
            ("pods", "2", "2", &larger, true),
            ("count/pods", "3", "2", &running, false),
            ("requests.cpu", "200m", "200m", &larger, true),
            ("cpu", "200m", "150m", &running, false),
            ("memory", "256Mi", "1152Mi", &larger, true),
            ("requests.memory", "256Mi", "1151Mi", &larger, false),
            ("limits.memory", "1Mi", "1Gi", &larger, false),
            ("requests.storage", "2Gi", "1Gi", &running, true),
            ("services", "2", "1", &running, true),
        ] {
            let quotas = [quota("full", "pods", "2", "2"), quota("other", entry, used, hard)];
            let expected = format!("exceeded quota: other, which has too little {entry} for a new Pod");
            assert_eq!(
                exceeded(&quotas, &[], &restart(&running, next), &[], ""),
                (!fits).then_some(expected),
                "{entry}"
            );
        }
    }

    #[test]
    fn the_next_pod_gets_the_present_defaults_of_a_limit_range() {
        let range = json!({"spec": {"limits": [{"type": "Container", "default": {"memory": "512Mi"}}]}});
        let (ranges, quotas) = ([from_value(range).unwrap()], [quota("q", "limits.memory", "768Mi", "1Gi")]);
        let (plain, defaulted) = (pod(&json!({})), pod(&json!({"limits": {"memory": "512Mi"}})));
        assert!(exceeded(&quotas, &ranges, &restart(&plain, &plain), &[], "").is_some());
        assert_eq!(exceeded(&quotas, &ranges, &restart(&defaulted, &plain), &[], ""), None);
    }

    #[test]
    fn a_sidecar_counts_whether_or_not_the_running_pod_has_it() {
        let plain = pod(&json!({"requests": {"cpu": "100m"}}));
        let mut meshed = plain.clone();
        let proxy =
            json!({"name": "proxy", "restartPolicy": "Always", "resources": {"requests": {"cpu": "100m"}}});
        meshed.init_containers = Some(vec![from_value(proxy).unwrap()]);
        let refusal =
            "exceeded quota: q, requested: pods=1,requests.cpu=200m, used: pods=1,requests.cpu=100m";
        let fits = |running, used, hard, refusal| {
            exceeded(&[quota("q", "requests.cpu", used, hard)], &[], &restart(running, &plain), &[], refusal)
                .is_none()
        };
        assert!(!fits(&plain, "100m", "150m", refusal));
        assert!(fits(&meshed, "200m", "200m", refusal));
        assert!(!fits(&meshed, "200m", "150m", "exceeded quota: other, requested: pods=1, used: pods=1"));
    }

    #[test]
    fn other_restarts_take_their_room_first_and_failing_pods_give_theirs() {
        let [small, large] = ["100m", "300m"].map(|cpu| pod(&json!({"requests": {"cpu": cpu}})));
        let fits = |hard: &str, other: Restart<'_>| {
            exceeded(&[quota("q", "cpu", "300m", hard)], &[], &restart(&small, &large), &[other], "")
                .is_none()
        };
        assert!(fits("700m", restart(&small, &large)) && !fits("699m", restart(&small, &large)));
        assert!(!fits("799m", Restart { running: None, next: Some(&large) }));
        assert!(!fits("499m", restart(&large, &small)));
        assert!(fits("400m", Restart { running: Some(&small), next: None }));
    }

    #[test]
    fn a_quota_that_only_the_refusal_shows_counts_too() {
        let plain = pod(&json!({}));
        for (used, end, fits) in [(10, "", true), (10, ": Forbidden", true), (12, "", false)] {
            let refusal = format!(
                "pods \"a\" is forbidden: exceeded quota: team, requested: pods=1, used: pods={used}, limited: pods=10{end}"
            );
            let quotas = [named_in(&refusal).unwrap()];
            assert_eq!(exceeded(&quotas, &[], &restart(&plain, &plain), &[], &refusal).is_none(), fits);
        }
        assert_eq!(named_in("the team has exceeded quota"), None);
    }

    #[test]
    fn a_quota_counts_only_the_pods_in_its_scopes() {
        let class = |operator: &str| {
            let high = json!({"scopeName": "PriorityClass", "operator": operator, "values": ["high"]});
            json!({"scopeSelector": {"matchExpressions": [high]}})
        };
        let usual = pod(&json!({}));
        let mut high = usual.clone();
        high.priority_class_name = Some("high".into());
        for (spec, used, next, fits) in [
            (json!({"scopes": ["Terminating"]}), "3", &usual, true),
            (json!({"scopes": ["NotTerminating"]}), "3", &usual, false),
            (class("In"), "3", &usual, true),
            (class("NotIn"), "3", &usual, false),
            (class("In"), "2", &high, false),
            (class("In"), "1", &high, true),
        ] {
            let spec = Some(from_value(spec).unwrap());
            let quotas = [ResourceQuota { spec, ..quota("q", "pods", used, "2") }];
            assert_eq!(
                exceeded(&quotas, &[], &restart(&usual, next), &[], "").is_none(),
                fits,
                "{:?}",
                quotas[0].spec
            );
        }
    }
}
