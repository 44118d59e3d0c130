//! Drift of Services, with what a real API server adds to them.

use etcd_operator_core::view::{ObjectState, ServiceKind};
use serde_json::json;

use super::*;
use crate::resources::{metadata::metadata_drift, owned::state};

fn cluster() -> etcd_operator_api::EtcdCluster {
    serde_json::from_value(json!({
        "apiVersion": "etcd-operator.cozystack.io/v1alpha2", "kind": "EtcdCluster",
        "metadata": {"name": "c", "namespace": "ns", "uid": "cluster-uid"},
        "spec": {"version": "3.6.16"},
    }))
    .unwrap()
}

/// As the API server stores it: with defaults, addresses and a foreign label.
fn stored(wanted: &Service) -> Value {
    let mut live = json!(wanted);
    live["metadata"]["uid"] = json!("service-uid");
    live["metadata"]["labels"]["example.com/team"] = json!("a");
    live["metadata"]["annotations"] = json!({"example.com/seen": "yes"});
    if live["spec"]["clusterIP"].is_null() {
        live["spec"]["clusterIP"] = json!("10.0.0.7");
    }
    live["spec"]["clusterIPs"] = json!([live["spec"]["clusterIP"]]);
    live["spec"]["ipFamilies"] = json!(["IPv4"]);
    live["spec"]["ipFamilyPolicy"] = json!("SingleStack");
    live["spec"]["sessionAffinity"] = json!("None");
    live["spec"]["internalTrafficPolicy"] = json!("Cluster");
    live
}

fn service(live: &Value) -> Service {
    serde_json::from_value(live.clone()).unwrap()
}

const KINDS: [ServiceKind; 2] = [ServiceKind::Headless, ServiceKind::Client];

#[test]
fn what_the_api_server_and_others_add_is_no_drift() {
    for kind in KINDS {
        let wanted = super::service(&cluster(), kind, None).unwrap();
        let live = service(&stored(&wanted));
        assert_eq!(Service::repair(&live, &wanted), None, "{kind:?}");
        assert_eq!(state(Some(&live), &wanted, "cluster-uid"), ObjectState::UpToDate);
    }
}

#[test]
fn every_edit_of_a_field_of_ours_is_put_right_by_one_patch_and_none_follows() {
    let edits = [
        json!({"spec": {"selector": {"etcd-operator.cozystack.io/cluster": "other"}}}),
        json!({"spec": {"selector": {"extra": "key"}}}),
        json!({"spec": {"selector": null}}),
        json!({"spec": {"ports": [{"name": "client", "port": 1, "targetPort": 2379, "protocol": "TCP"}]}}),
        json!({"spec": {"ports": []}}),
        json!({"spec": {"ports": [{"port": 2379, "targetPort": 2379, "protocol": "TCP"}]}}),
        json!({"spec": {"ports": [{"port": 80, "targetPort": 80, "protocol": "TCP"}]}}),
        json!({"spec": {"type": "ExternalName", "externalName": "elsewhere.example.com"}}),
        json!({"metadata": {"labels": {"app.kubernetes.io/managed-by": null}}}),
        json!({"metadata": {"labels": {"etcd-operator.cozystack.io/cluster": "junk"}}}),
    ];
    for kind in KINDS {
        let wanted = super::service(&cluster(), kind, None).unwrap();
        for edit in &edits {
            let mut live = stored(&wanted);
            json_patch::merge(&mut live, edit);
            let read = service(&live);
            assert_eq!(state(Some(&read), &wanted, "cluster-uid"), ObjectState::Drifted, "{edit}");
            json_patch::merge(&mut live, &Service::repair(&read, &wanted).unwrap());
            let read = service(&live);
            assert_eq!(Service::repair(&read, &wanted), None, "{edit}");
            assert_eq!(read.metadata.labels.unwrap()["example.com/team"], "a", "others' labels stay");
        }
    }
}

/// With a port, a type and what a cloud fills in for it; the headless Service has no other type.
fn with_additions(kind: ServiceKind) -> (Service, Value) {
    let wanted = super::service(&cluster(), kind, None).unwrap();
    let mut live = stored(&wanted);
    let ports = live["spec"]["ports"].as_array_mut().unwrap();
    ports[0]["appProtocol"] = json!("kubernetes.io/h2c");
    ports.insert(0, json!({"name": "metrics", "port": 2381, "targetPort": "metrics", "protocol": "TCP"}));
    if kind == ServiceKind::Client {
        ports[0]["nodePort"] = json!(30_001);
        ports[1]["nodePort"] = json!(30_000);
        let balanced = json!({"spec": {"type": "LoadBalancer", "externalTrafficPolicy": "Local",
            "healthCheckNodePort": 30_002, "allocateLoadBalancerNodePorts": true,
            "loadBalancerSourceRanges": ["10.0.0.0/8"]}});
        json_patch::merge(&mut live, &balanced);
    }
    (wanted, live)
}

#[test]
fn ports_and_a_type_that_users_choose_stay_also_when_a_port_of_ours_is_put_right() {
    for kind in KINDS {
        let (wanted, live) = with_additions(kind);
        assert_eq!(Service::repair(&service(&live), &wanted), None, "{kind:?}");
        for edit in [json!({"port": 1}), json!({"name": "renamed"}), json!({"targetPort": 1})] {
            let mut edited = live.clone();
            json_patch::merge(&mut edited["spec"]["ports"][1], &edit);
            assert_eq!(state(Some(&service(&edited)), &wanted, "cluster-uid"), ObjectState::Drifted);
            let repair = Service::repair(&service(&edited), &wanted).unwrap();
            json_patch::merge(&mut edited, &repair);
            let sorted = |live: &Value| {
                let mut live = live.clone();
                live["spec"]["ports"].as_array_mut().unwrap().sort_by_key(Value::to_string);
                live
            };
            assert_eq!(sorted(&edited), sorted(&live), "{kind:?} {edit}");
        }
    }
}

#[test]
fn publishing_unready_addresses_is_ours_on_both() {
    for kind in KINDS {
        let wanted = super::service(&cluster(), kind, None).unwrap();
        let mut live = stored(&wanted);
        let published = live["spec"]["publishNotReadyAddresses"] == json!(true);
        live["spec"]["publishNotReadyAddresses"] = json!(!published);
        assert_eq!(state(Some(&service(&live)), &wanted, "cluster-uid"), ObjectState::Drifted);
        // The API server leaves false out.
        json_patch::merge(&mut live, &json!({"spec": {"publishNotReadyAddresses": null}}));
        let absent = state(Some(&service(&live)), &wanted, "cluster-uid");
        assert_eq!(absent == ObjectState::UpToDate, kind == ServiceKind::Client);
    }
}

#[test]
fn a_service_is_ours_without_an_owner_only_if_it_has_our_labels() {
    let wanted = super::service(&cluster(), ServiceKind::Client, None).unwrap();
    let mut live = stored(&wanted);
    live["metadata"]["ownerReferences"][0]["uid"] = json!("another cluster of this name");
    assert_eq!(state(Some(&service(&live)), &wanted, "cluster-uid"), ObjectState::Foreign);
    live["metadata"]["ownerReferences"] = Value::Null;
    assert_eq!(state(Some(&service(&live)), &wanted, "cluster-uid"), ObjectState::UpToDate);
    live["metadata"]["labels"] = Value::Null;
    assert_eq!(state(Some(&service(&live)), &wanted, "cluster-uid"), ObjectState::Foreign);
}

#[test]
fn an_immutable_address_is_never_patched() {
    let wanted = super::service(&cluster(), ServiceKind::Headless, None).unwrap();
    let mut live = stored(&wanted);
    live["spec"]["clusterIP"] = json!("10.0.0.9");
    assert_eq!(state(Some(&service(&live)), &wanted, "cluster-uid"), ObjectState::Foreign);
}

#[test]
fn what_the_spec_has_no_more_goes_from_a_service_by_one_patch_and_what_others_set_stays() {
    let more = |labels: Value| {
        serde_json::from_value(json!({"labels": labels, "annotations": {"note": "n"}})).unwrap()
    };
    let wanted = |extra| super::service(&cluster(), ServiceKind::Client, extra).unwrap();
    let (before, after) = (more(json!({"team": "a", "tier": "1"})), more(json!({"team": "a"})));
    let mut live = json!(wanted(Some(&before)));
    live["metadata"]["labels"]["example.com/team"] = json!("kept");
    for now in [wanted(Some(&after)), wanted(None)] {
        assert_eq!(state(Some(&service(&live)), &now, "cluster-uid"), ObjectState::UpToDate, "it can wait");
        assert!(!metadata_drift(&service(&live).metadata, &now.metadata).is_empty());
        let repair = Service::repair(&service(&live), &now).unwrap();
        json_patch::merge(&mut live, &repair);
        assert_eq!(metadata_drift(&service(&live).metadata, &now.metadata), Vec::<String>::new());
        let mut expected = json!(now);
        expected["metadata"]["labels"]["example.com/team"] = json!("kept");
        if expected["metadata"]["annotations"].is_null() {
            expected["metadata"]["annotations"] = json!({});
        }
        assert_eq!(live["metadata"], expected["metadata"]);
    }
}

#[test]
fn what_can_wait_is_named_as_it_should_be_and_what_is_selected_by_cannot_wait() {
    let more = json!({"labels": {"team": "blue"}, "annotations": {"note": "n".repeat(5_000)}});
    let extra = serde_json::from_value(more).unwrap();
    let wanted = super::service(&cluster(), ServiceKind::Client, Some(&extra)).unwrap();
    let mut live = stored(&wanted);
    live["metadata"]["annotations"] = json!(wanted.metadata.annotations);
    live["metadata"]["labels"]["team"] = json!("red");
    live["metadata"]["labels"]["app.kubernetes.io/instance"] = json!("taken by a tool");
    let entries = metadata_drift(&service(&live).metadata, &wanted.metadata);
    assert_eq!(entries, ["label app.kubernetes.io/instance=c", "label team=blue"]);
    assert_eq!(state(Some(&service(&live)), &wanted, "cluster-uid"), ObjectState::UpToDate);
    live["metadata"]["annotations"]["note"] = json!("m");
    assert_eq!(
        metadata_drift(&service(&live).metadata, &wanted.metadata)[2].len(),
        100,
        "not the whole value"
    );
    live["metadata"]["labels"]["app.kubernetes.io/managed-by"] = json!("another");
    assert_eq!(metadata_drift(&service(&live).metadata, &wanted.metadata).len(), 3);
    assert_eq!(state(Some(&service(&live)), &wanted, "cluster-uid"), ObjectState::Drifted);
}

// An object of an earlier build, or of the Go operator.
#[test]
fn a_service_that_was_made_without_a_note_gets_one_and_loses_nothing() {
    let extra = serde_json::from_value(json!({"labels": {"team": "a"}})).unwrap();
    let wanted = super::service(&cluster(), ServiceKind::Client, Some(&extra)).unwrap();
    let mut live = stored(&wanted);
    let repair = Service::repair(&service(&live), &wanted).unwrap();
    let note = json!({"labels": ["team"], "annotations": []}).to_string();
    let key = etcd_operator_api::labels::ADDITIONAL_METADATA;
    assert_eq!(repair, json!({"metadata": {"annotations": {key: note}}}));
    json_patch::merge(&mut live, &repair);
    assert_eq!(state(Some(&service(&live)), &wanted, "cluster-uid"), ObjectState::UpToDate);
}
