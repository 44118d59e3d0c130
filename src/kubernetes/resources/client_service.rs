//! Applies `spec.clientService` to the client Service.
//!
//! A Service is created with all settings, and changed in one patch, so a load balancer never exists without the annotation that
//! keeps it private. The Service records them, so that a setting which leaves the spec is removed, and one that a user made by
//! hand stays. The exception is an edit that exposes a cluster which lets every client in.

use etcd_operator_api::{EtcdCluster, TRAFFIC_DISTRIBUTIONS, labels};
use etcd_operator_core::{reason::Reason, spec::SpecWarning};
use k8s_openapi::api::core::v1::Service;
use kube::ResourceExt as _;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use super::owners;

/// Kubernetes drops this field before 1.31.
pub(crate) const TRAFFIC_DISTRIBUTION: &str = "trafficDistribution";
/// Kubernetes refuses source ranges on any other type than LoadBalancer, and would then keep the load balancer.
const SOURCE_RANGES: &str = "service.beta.kubernetes.io/load-balancer-source-ranges";
const RANGES: &str = "loadBalancerSourceRanges";
/// Immutable for as long as the Service is a LoadBalancer.
pub(crate) const CLASS: &str = "loadBalancerClass";
/// A dual-stack policy adds the second family.
const FAMILIES: &str = "ipFamilies";
const FIELDS: [&str; 6] = ["type", TRAFFIC_DISTRIBUTION, "ipFamilyPolicy", FAMILIES, CLASS, RANGES];

/// The AWS Load Balancer Controller claims only Services that are created as a LoadBalancer, or name it. The others go to the cloud
/// provider, which ignores this annotation and makes a public load balancer unless it finds [`AWS_INTERNAL`].
const AWS_SCHEME: &str = "service.beta.kubernetes.io/aws-load-balancer-scheme";
const AWS_INTERNAL: &str = "service.beta.kubernetes.io/aws-load-balancer-internal";
const AWS_TYPE: &str = "service.beta.kubernetes.io/aws-load-balancer-type";

fn is_load_balancer(service: &Service) -> bool {
    service.spec.as_ref().is_some_and(|spec| spec.type_.as_deref() == Some("LoadBalancer"))
}

/// Whether clients outside Kubernetes may reach the Service.
fn is_exposed(service: &Service) -> bool {
    service.spec.as_ref().is_some_and(|spec| {
        matches!(spec.type_.as_deref(), Some("NodePort" | "LoadBalancer"))
            || spec.external_ips.as_ref().is_some_and(|all| !all.is_empty())
    })
}

fn annotated_distribution(cluster: &EtcdCluster) -> Option<&str> {
    cluster
        .annotations()
        .get(labels::TRAFFIC_DISTRIBUTION)
        .map(|value| value.trim())
        .filter(|value| !value.is_empty())
}

#[derive(Serialize, Deserialize, Default, PartialEq)]
#[serde(rename_all = "camelCase")]
struct Applied {
    spec: Map<String, Value>,
    annotations: Map<String, Value>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    allow_unauthenticated: bool,
    /// Whether the operator has undone an edit that exposed the Service. The spec has no trace of that edit.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    edit_undone: bool,
}

impl Applied {
    fn wanted(cluster: &EtcdCluster) -> Self {
        let annotated = annotated_distribution(cluster).filter(|value| TRAFFIC_DISTRIBUTIONS.contains(value));
        if cluster.spec.client_service.is_none() && annotated.is_none() {
            return Self::default();
        }
        let mut settings = cluster.spec.client_service.clone().unwrap_or_default();
        settings.traffic_distribution = settings.traffic_distribution.or(annotated.map(str::to_owned));
        let all = json!(settings);
        let own = settings.annotations.iter().filter(|(key, _)| !labels::is_reserved(key));
        Self {
            spec: FIELDS
                .iter()
                .filter_map(|field| Some(((*field).to_owned(), all.get(field)?.clone())))
                .collect(),
            annotations: own.map(|(key, value)| (key.clone(), json!(value))).collect(),
            allow_unauthenticated: settings.allow_unauthenticated,
            edit_undone: false,
        }
    }

    fn recorded(live: &Service) -> Self {
        let record = live.annotations().get(labels::CLIENT_SERVICE);
        record.and_then(|record| serde_json::from_str(record).ok()).unwrap_or_default()
    }

    fn is_in(&self, live: &Service) -> bool {
        let has = |(field, wanted): (&String, &Value)| match (&json!(live.spec)[field], wanted) {
            (Value::Array(has), Value::Array(wanted)) if field == FAMILIES => has.starts_with(wanted),
            (Value::Null, _) => field == TRAFFIC_DISTRIBUTION,
            (has, wanted) => has == wanted,
        };
        let is_set = |(key, value): (&String, &Value)| {
            live.annotations().get(key).map(String::as_str) == value.as_str()
        };
        self.spec.iter().all(has) && self.annotations.iter().all(is_set)
    }
}

/// The merge patch that gives the Service its settings. None if it has them, or is not the cluster's.
pub(crate) fn patch(live: &Service, cluster: &EtcdCluster) -> Option<Value> {
    let (had, mut wanted) = (Applied::recorded(live), Applied::wanted(cluster));
    let stays_inside = cluster.must_stay_inside(had.allow_unauthenticated);
    let goes_back = stays_inside && is_exposed(live);
    if stays_inside {
        let was_set = had.spec.contains_key("type") || had.allow_unauthenticated;
        wanted.edit_undone =
            !wanted.spec.contains_key("type") && (had.edit_undone || (goes_back && !was_set));
        wanted.spec.retain(|field, kind| field != "type" || kind == "ClusterIP");
    } else if cluster.exposure_waits() {
        wanted.spec.remove("type");
        wanted.spec.extend(had.spec.get("type").map(|kept| ("type".to_owned(), kept.clone())));
    }
    let is_balanced = match wanted.spec.get("type") {
        Some(kind) => kind == "LoadBalancer",
        None => !goes_back && !had.spec.contains_key("type") && is_load_balancer(live),
    };
    wanted.annotations.retain(|key, _| is_balanced || key != SOURCE_RANGES);
    wanted.spec.retain(|field, _| is_balanced || ![CLASS, RANGES].contains(&field.as_str()));
    // An existing load balancer would get another address from that annotation.
    let may_add = !is_load_balancer(live) || had.annotations.contains_key(AWS_INTERNAL);
    if may_add && wanted.annotations.get(AWS_SCHEME).is_some_and(|scheme| scheme == "internal") {
        wanted.annotations.entry(AWS_INTERNAL).or_insert_with(|| json!("true"));
    }
    // Not recorded, because no later patch may change it.
    let class = wanted.spec.remove(CLASS).filter(|_| !is_load_balancer(live));
    if (had == wanted && wanted.is_in(live) && !goes_back) || !owners::is_of_cluster(&live.metadata, cluster)
    {
        return None;
    }
    let record = (wanted != Applied::default()).then(|| json!(wanted).to_string());
    let replace = |had: Map<String, Value>, wanted: Map<String, Value>| -> Map<String, Value> {
        had.into_iter().map(|(key, _)| (key, Value::Null)).chain(wanted).collect()
    };
    let (mut spec, mut annotations) =
        (replace(had.spec, wanted.spec), replace(had.annotations, wanted.annotations));
    annotations.insert(labels::CLIENT_SERVICE.to_owned(), json!(record));
    for (field, default) in [("type", "ClusterIP"), ("ipFamilyPolicy", "SingleStack")] {
        spec.entry(field).and_modify(|value| *value = json!(value.as_str().unwrap_or(default)));
    }
    if goes_back {
        spec.extend([("type".to_owned(), json!("ClusterIP")), ("externalIPs".to_owned(), Value::Null)]);
    }
    spec.extend(class.map(|class| (CLASS.to_owned(), class)));
    if !is_balanced {
        spec.extend([CLASS, RANGES].map(|field| (field.to_owned(), Value::Null)));
        annotations.insert(SOURCE_RANGES.to_owned(), Value::Null);
    }
    // Kubernetes takes a shorter list as a request to give up the second family, and refuses that under a dual-stack policy.
    let has = json!(live.spec);
    spec.retain(|field, wanted| {
        let lists = has[field].as_array().zip(wanted.as_array()).filter(|_| field == FAMILIES);
        lists.is_none_or(|(has, wanted)| !has.starts_with(wanted))
    });
    Some(json!({"metadata": {"annotations": annotations}, "spec": spec}))
}

/// Whether this patch makes the Service a LoadBalancer, and names no class.
pub(crate) fn lacks_class(live: &Service, patch: &Value) -> bool {
    !is_load_balancer(live) && patch["spec"]["type"] == "LoadBalancer" && patch["spec"][CLASS].is_null()
}

/// A new Service with its settings. None if there are none.
pub(crate) fn configured(new: &Service, cluster: &EtcdCluster) -> Option<Service> {
    let mut all = json!(new);
    json_patch::merge(&mut all, &patch(new, cluster)?);
    serde_json::from_value(all).ok()
}

/// Why the Service does not lead outside Kubernetes, although its spec or a user's edit has asked for that.
fn held_back(live: &Service, cluster: &EtcdCluster) -> Option<String> {
    let allow = "set clientService.allowUnauthenticated: true, and any client that reaches the Service can read and write all keys";
    let Some(kind) = cluster.outside_type() else {
        return (Applied::recorded(live).edit_undone && cluster.must_stay_inside(false)).then(|| {
            format!("the client Service was exposed outside Kubernetes, and etcd asks for neither a certificate nor a password. The operator has made it a ClusterIP. To keep that, set clientService.type: ClusterIP. To expose it again, set that type, and turn on mTLS or auth. Or {allow}")
        });
    };
    if cluster.must_stay_inside(false) {
        return Some(format!(
            "clientService.type is {kind:?}, and etcd asks for neither a certificate nor a password. The operator keeps the Service inside Kubernetes. Turn on mTLS or auth. Or {allow}"
        ));
    }
    cluster.exposure_waits().then(|| {
        format!("clientService.type is {kind:?}, and etcd still lets every client in. That type takes effect once the members have mTLS or authentication. Or {allow}")
    })
}

/// What the Service exposes, and the settings that it has not taken.
pub(crate) fn warnings(live: &Service, cluster: &EtcdCluster) -> Vec<SpecWarning> {
    let (Some(spec), annotations) = (&live.spec, live.annotations()) else { return Vec::new() };
    let has = |key: &str, values: &[&str]| {
        annotations.get(key).is_some_and(|value| values.contains(&value.as_str()))
    };
    let is_claimed = spec.load_balancer_class.is_some() || has(AWS_TYPE, &["external", "nlb-ip"]);
    let may_be_public = is_load_balancer(live)
        && !is_claimed
        && has(AWS_SCHEME, &["internal"])
        && (!annotations.contains_key(AWS_INTERNAL) || has(AWS_INTERNAL, &["", "false"]));
    let public = "the client Service asks for an internal load balancer, but on EKS it may be public, because the AWS Load Balancer Controller has not claimed it. Delete the Service, and the operator creates a private one with another address";
    let class = cluster.spec.client_service.as_ref().and_then(|wanted| wanted.load_balancer_class.as_ref());
    let has_other_class =
        is_load_balancer(live) && class.is_some() && class != spec.load_balancer_class.as_ref();
    let other_class = "the client Service keeps its loadBalancerClass, which Kubernetes does not change. Delete the Service, and the operator creates one with that class and another address";
    let is_dropped = spec.traffic_distribution.is_none()
        && Applied::recorded(live).spec.contains_key(TRAFFIC_DISTRIBUTION);
    let dropped = "the client Service has not taken its trafficDistribution. PreferClose needs Kubernetes 1.31, and the other values 1.34. Remove that field or annotation. To try again, add it again";
    let unknown =
        annotated_distribution(cluster).filter(|value| !TRAFFIC_DISTRIBUTIONS.contains(value)).map(|_| {
            format!(
                "the annotation {} is ignored. Set it to one of {}",
                labels::TRAFFIC_DISTRIBUTION,
                TRAFFIC_DISTRIBUTIONS.join(", ")
            )
        });
    let all = [
        (Reason::ClientServiceFieldIgnored, held_back(live, cluster)),
        (Reason::ClusterExposed, may_be_public.then(|| public.to_owned())),
        (Reason::ClientServiceFieldIgnored, has_other_class.then(|| other_class.to_owned())),
        (Reason::ClientServiceFieldIgnored, is_dropped.then(|| dropped.to_owned())),
        (Reason::ClientServiceFieldIgnored, unknown),
    ];
    all.into_iter().filter_map(|(reason, message)| Some(SpecWarning { reason, message: message? })).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::from_value;

    use super::*;
    use crate::resources::service::client_service;

    /// A cluster with mTLS.
    fn cluster(settings: &Value) -> EtcdCluster {
        with_tls(&json!({"client": {"selfSigned": {}}}), settings)
    }

    fn with_tls(tls: &Value, settings: &Value) -> EtcdCluster {
        let spec = json!({"version": "3.6.16", "tls": tls, "clientService": settings});
        let mut cluster = EtcdCluster::new("db", from_value(spec).unwrap());
        (cluster.metadata.uid, cluster.metadata.namespace) = (Some("uid".into()), Some("ns".into()));
        cluster
    }

    fn merged(live: &Service, change: &Value) -> Service {
        let mut all = json!(live);
        json_patch::merge(&mut all, change);
        from_value(all).unwrap()
    }

    #[test]
    fn settings_come_and_go_in_one_patch_and_those_made_by_hand_stay() {
        let plain = cluster(&Value::Null);
        let by_hand = json!({"metadata": {"annotations": {"own": "a"}}, "spec": {"type": "NodePort"}});
        let live = merged(&client_service(&plain, None).unwrap(), &by_hand);
        assert_eq!(patch(&live, &plain), None);

        let exposed = cluster(&json!({"type": "LoadBalancer", "annotations": {"internal": "true"}}));
        let applied = merged(&live, &patch(&live, &exposed).unwrap());
        assert_eq!(
            (json!(applied.spec)["type"].as_str(), &*applied.annotations()["internal"]),
            (Some("LoadBalancer"), "true")
        );
        assert_eq!(patch(&applied, &exposed), None);
        assert!(patch(&merged(&applied, &by_hand), &exposed).is_some());

        let applied = merged(&applied, &json!({"spec": {"loadBalancerSourceRanges": ["192.0.2.0/24"]}}));
        let only_ranges = cluster(&json!({"annotations": {SOURCE_RANGES: "192.0.2.0/24"}}));
        assert!(
            !merged(&applied, &patch(&applied, &only_ranges).unwrap())
                .annotations()
                .contains_key(SOURCE_RANGES)
        );
        let reverted = merged(&applied, &patch(&applied, &plain).unwrap());
        assert_eq!(reverted, merged(&live, &json!({"spec": {"type": "ClusterIP"}})));
    }

    fn created(cluster: &EtcdCluster) -> Service {
        configured(&client_service(cluster, None).unwrap(), cluster).unwrap()
    }

    #[test]
    fn a_load_balancer_is_created_with_its_class_and_ranges_and_a_shorter_list_narrows_it() {
        let settings = |class: &str, ranges: &[&str]| {
            cluster(&json!({"type": "LoadBalancer", CLASS: class, RANGES: ranges}))
        };
        let wide = settings("a", &["10.0.0.0/8", "0.0.0.0/0"]);
        let live = created(&wide);
        let of = |service: &Service| ["type", CLASS, RANGES].map(|field| json!(service.spec)[field].clone());
        assert_eq!(json!(of(&live)), json!(["LoadBalancer", "a", ["10.0.0.0/8", "0.0.0.0/0"]]));
        assert_eq!(patch(&live, &wide), None);

        let narrow = settings("b", &["10.0.0.0/8"]);
        let live = merged(&live, &patch(&live, &narrow).unwrap());
        assert_eq!(json!(of(&live)), json!(["LoadBalancer", "a", ["10.0.0.0/8"]]));
        assert!(warnings(&live, &narrow)[0].message.contains("keeps its loadBalancerClass"));
        let inside = merged(&live, &patch(&live, &cluster(&Value::Null)).unwrap());
        assert_eq!(json!(of(&inside)), json!(["ClusterIP", null, null]));
    }

    #[test]
    fn an_internal_load_balancer_is_private_under_both_controllers_of_eks_and_an_older_one_is_reported() {
        let cluster = cluster(&json!({"type": "LoadBalancer", "annotations": {AWS_SCHEME: "internal"}}));
        let live = created(&cluster);
        assert_eq!(
            (&*live.annotations()[AWS_INTERNAL], patch(&live, &cluster), warnings(&live, &cluster)),
            ("true", None, vec![])
        );

        let record = json!(Applied::wanted(&cluster)).to_string();
        let older = merged(
            &live,
            &json!({"metadata": {"annotations": {AWS_INTERNAL: null, labels::CLIENT_SERVICE: record}}}),
        );
        assert_eq!(patch(&older, &cluster), None, "it keeps its address");
        let refused = merged(&live, &json!({"metadata": {"annotations": {AWS_INTERNAL: "false"}}}));
        for public in [older, refused] {
            assert!(warnings(&public, &cluster)[0].message.contains("may be public"));
        }
    }

    /// The Service after the operator's patch, and the warning about it.
    fn settled(live: &Service, cluster: &EtcdCluster) -> (Service, Option<String>) {
        let live = patch(live, cluster).map_or(live.clone(), |change| merged(live, &change));
        assert_eq!(patch(&live, cluster), None, "one patch does it");
        let warning = warnings(&live, cluster).pop().map(|warning| warning.message);
        (live, warning)
    }

    #[test]
    fn an_open_cluster_is_exposed_only_while_its_spec_allows_that_in_words() {
        let server_only = json!({"client": {"serverSecretRef": {"name": "s"}}});
        let balancer = json!({"type": "LoadBalancer", CLASS: "a", RANGES: ["10.0.0.0/8"]});
        for tls in [Value::Null, server_only, json!({"peer": {"selfSigned": {}}})] {
            for mut settings in [json!({"type": "NodePort"}), balancer.clone()] {
                let (open, earlier) = (with_tls(&tls, &settings), created(&cluster(&settings)));
                settings["allowUnauthenticated"] = json!(true);
                let allowed = with_tls(&tls, &settings);
                for live in [client_service(&open, None).unwrap(), earlier, created(&allowed)] {
                    let (inside, warning) = settled(&live, &open);
                    assert_eq!(json!(inside.spec), json!(client_service(&open, None).unwrap().spec));
                    assert!(warning.unwrap().contains("clientService.allowUnauthenticated"));
                    for live in [live, inside] {
                        let (outside, warning) = settled(&live, &allowed);
                        assert_eq!((&json!(outside.spec)["type"], warning), (&settings["type"], None));
                    }
                }
            }
        }
    }

    #[test]
    fn an_open_cluster_that_was_exposed_by_hand_goes_back_and_says_so_until_its_spec_decides() {
        let open = |settings: Value| with_tls(&Value::Null, &settings);
        for edit in [json!({"type": "LoadBalancer"}), json!({"externalIPs": ["192.0.2.1"]})] {
            let live = merged(&client_service(&open(Value::Null), None).unwrap(), &json!({"spec": edit}));
            let (inside, warning) = settled(&live, &open(Value::Null));
            assert!(!is_exposed(&inside) && warning.unwrap().contains("clientService.allowUnauthenticated"));
            assert_eq!(settled(&inside, &open(json!({"type": "ClusterIP"}))).1, None);
            let (kept, warning) = settled(&live, &open(json!({"allowUnauthenticated": true})));
            assert_eq!((kept.spec, warning), (live.spec, None));
        }
    }

    #[test]
    fn a_lost_status_takes_no_address_away_and_protection_that_is_only_asked_for_replaces_no_permission() {
        let mut protected = cluster(&json!({"type": "NodePort"}));
        let open = with_tls(&Value::Null, &json!({"type": "NodePort", "allowUnauthenticated": true}));
        let (was_protected, was_open) = (created(&protected), created(&open));
        protected.status = from_value(json!({"clusterID": "1"})).unwrap();
        assert!(is_exposed(&settled(&was_protected, &protected).0));
        assert!(!is_exposed(&settled(&was_open, &protected).0));
        let turns_on = json!({"clusterID": "1", "tlsPass": {"since": "2026-01-01T00:00:00Z"}});
        protected.status = from_value(turns_on).unwrap();
        assert!(!is_exposed(&settled(&was_protected, &protected).0), "the members still take plaintext");
    }

    #[test]
    fn a_running_cluster_is_exposed_only_once_it_has_the_authentication_of_its_spec() {
        let mut cluster = cluster(&json!({"type": "LoadBalancer"}));
        cluster.spec.auth = from_value(json!({"enabled": true})).unwrap();
        for is_on in [false, true] {
            cluster.status = from_value(json!({"clusterID": "1", "authEnabled": is_on})).unwrap();
            assert_eq!(patch(&client_service(&cluster, None).unwrap(), &cluster).is_some(), is_on);
        }
    }

    #[test]
    fn the_annotation_sets_the_traffic_distribution_unless_the_field_does() {
        let mut live = client_service(&cluster(&Value::Null), None).unwrap();
        for (annotation, field, wanted, is_warned) in [
            (Some("PreferClose"), None, Some("PreferClose"), false),
            (Some("PreferClose"), Some("PreferSameNode"), Some("PreferSameNode"), false),
            (Some("nearby"), None, None, true),
            (Some("PreferSameZone"), None, Some("PreferSameZone"), false),
            (None, None, None, false),
        ] {
            let mut cluster = cluster(&json!(field.map(|value| json!({TRAFFIC_DISTRIBUTION: value}))));
            cluster
                .annotations_mut()
                .extend(annotation.map(|value| (labels::TRAFFIC_DISTRIBUTION.into(), value.into())));
            let warning;
            (live, warning) = settled(&live, &cluster);
            assert_eq!(
                (json!(live.spec)[TRAFFIC_DISTRIBUTION].as_str(), warning.is_some()),
                (wanted, is_warned)
            );
        }
    }

    #[test]
    fn what_kubernetes_adds_or_drops_causes_no_further_write() {
        let cluster = cluster(&json!({"trafficDistribution": "PreferClose", "ipFamilies": ["IPv6"]}));
        let created = client_service(&cluster, None).unwrap();
        assert_eq!(
            json!(created.spec)["ipFamilies"],
            json!(["IPv6"]),
            "no patch can change the first family"
        );
        let applied = merged(&created, &patch(&created, &cluster).unwrap());
        let stored =
            merged(&applied, &json!({"spec": {"trafficDistribution": null, "ipFamilies": ["IPv6", "IPv4"]}}));
        assert_eq!(
            (patch(&stored, &cluster), warnings(&applied, &cluster).len(), warnings(&stored, &cluster).len()),
            (None, 0, 1)
        );
    }
}
