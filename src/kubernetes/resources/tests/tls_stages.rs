//! The flags and mounts of members and the agent while TLS is turned on or off.

use std::sync::Arc;

use etcd_operator_api::{EtcdCluster, EtcdMember, EtcdMemberSpec, EtcdSnapshot, ObservedClusterSpec};
use etcd_operator_core::{action::Part, view::JoinInstruction};
use serde_json::{Value, json};

use crate::resources::{
    PodSettings, connects_with_tls, data_dir, flags, peer_url, pod, snapshot_pod, with_part,
};

fn object<K: serde::de::DeserializeOwned>(kind: &str, name: &str, spec: Value) -> K {
    let metadata = json!({"name": name, "namespace": "ns", "uid": "0d14dce4-0000"});
    let version = "etcd-operator.cozystack.io/v1alpha2";
    serde_json::from_value(json!({"apiVersion": version, "kind": kind, "metadata": metadata, "spec": spec}))
        .unwrap()
}

fn plain() -> EtcdCluster {
    object("EtcdCluster", "db", json!({"version": "3.6.16"}))
}

fn target(tls: Value) -> ObservedClusterSpec {
    ObservedClusterSpec {
        tls: serde_json::from_value(tls).unwrap(),
        ..ObservedClusterSpec::from(&plain().spec)
    }
}

fn member(tls: Value) -> EtcdMember {
    object("EtcdMember", "db-a", json!(EtcdMemberSpec::from_target("db", "token", &target(tls))))
}

fn peer(stage: &str) -> Value {
    json!({"peerSecretRef": {"name": "p"}, "peerStage": stage})
}

fn client(also_plain: bool) -> Value {
    json!({"clientServerSecretRef": {"name": "s"}, "clientMTLS": true, "clientAlsoPlain": also_plain})
}

#[test]
fn each_stage_listens_and_verifies_as_its_name_says() {
    for (tls, flag, has) in [
        (peer("ListensPlain"), "--listen-peer-urls=http://0.0.0.0:2380", true),
        (peer("ListensPlain"), "--peer-trusted-ca-file=", true),
        (peer("ListensTLS"), "--listen-peer-urls=https://0.0.0.0:2380", true),
        (peer("Unverified"), "--peer-auto-tls=true", true),
        (peer("Unverified"), "--peer-cert-file=", false),
        (client(true), "--listen-client-urls=http://0.0.0.0:2379,https://0.0.0.0:2379", true),
    ] {
        let args = flags::args(&member(tls)).unwrap();
        assert_eq!(args.iter().any(|arg| arg.starts_with(flag)), has, "{flag} in {args:?}");
    }
    assert_eq!(
        peer_url(&member(peer("ListensTLS"))),
        "http://db-a.db.ns.svc:2380,https://db-a.db.ns.svc:2380"
    );
}

#[test]
fn peers_are_verified_by_name_instead_of_by_address_only_on_request() {
    for (asked, by_name) in [(Some(true), true), (Some(false), false), (None, false)] {
        let mut joiner = member(json!({"peerSecretRef": {"name": "p"}}));
        joiner.spec.options.get_or_insert_default().verify_peers_by_name = asked;
        let args = flags::args(&joiner).unwrap();
        for flag in
            ["--peer-cert-allowed-hostname=db-a.db.ns.svc", "--peer-skip-client-san-verification=true"]
        {
            assert_eq!(args.iter().any(|arg| arg == flag), by_name, "{flag} in {args:?}");
        }
    }
}

#[test]
fn an_unverified_member_finds_the_certificate_where_etcd_keeps_its_own() {
    let mut adopted = member(peer("Unverified"));
    adopted.status = serde_json::from_value(json!({"dataDir": "default.etcd"})).unwrap();
    let instruction = JoinInstruction::Existing { initial_cluster: String::new() };
    let made = pod(&adopted, &PodSettings::default(), &instruction).unwrap();
    assert!(json!(made).to_string().contains("/var/lib/etcd/default.etcd/fixtures/peer/cert.pem"));
    assert_eq!(data_dir(&made).as_deref(), Some("default.etcd"));
}

#[test]
fn only_a_member_between_two_stages_loses_its_certificates() {
    let after = |had: Value, wants: Value| json!(with_part(&member(had), &target(wants), Part::Pod).spec.tls);
    let auto = json!({"peerAutoTLS": true});
    assert_eq!(after(client(true), Value::Null), Value::Null);
    assert_ne!(after(client(false), Value::Null), Value::Null);
    assert_eq!(after(auto.clone(), peer("Unverified")), peer("Unverified"));
    assert_eq!(after(peer("Unverified"), auto.clone()), auto);
}

#[test]
fn members_are_dialled_in_the_way_that_both_stages_of_a_pass_take() {
    let spec = json!({"clusterRef": {"name": "db"}, "destination": {"pvc": {"claimName": "c"}}});
    let snapshot: EtcdSnapshot = object("EtcdSnapshot", "s", spec);
    for (end, secure) in [(Value::Null, false), (client(false), true)] {
        for (from, to) in [(end.clone(), client(true)), (client(true), end)] {
            let mut cluster = plain();
            let pass = json!({"from": from, "since": "2026-01-01T00:00:00Z"});
            let status = json!({"observed": target(to.clone()), "tlsPass": pass});
            cluster.status = serde_json::from_value(status).unwrap();
            let members = [from, to].map(member);
            assert!(members.iter().all(|one| connects_with_tls(&cluster, Some(one)) == secure));
            let agent = snapshot_pod(&snapshot, &cluster, &members.map(Arc::new), "image").unwrap();
            let agent = json!(agent).to_string();
            let has = ["http://", "https://", "tls.key"].map(|text| agent.contains(text));
            assert_eq!(has, [!secure, secure, secure], "{agent}");
        }
    }
}

#[test]
fn a_cluster_with_a_password_is_never_dialled_without_tls() {
    let auth = json!({"enabled": true, "rootCredentialsSecretRef": {"name": "root"}});
    let cluster: EtcdCluster = object("EtcdCluster", "db", json!({"version": "3.6.16", "auth": auth}));
    assert!(connects_with_tls(&cluster, Some(&member(Value::Null))));
}

#[test]
fn plain_members_are_reached_under_auth_and_get_the_password_only_on_request() {
    for (tls, allowed) in [(Value::Null, true), (json!({"client": {"selfSigned": {}}}), false)] {
        let auth =
            json!({"enabled": true, "allowPlaintext": allowed, "rootCredentialsSecretRef": {"name": "root"}});
        let cluster: EtcdCluster =
            object("EtcdCluster", "db", json!({"version": "3.6.16", "auth": auth, "tls": tls}));
        let plain = Arc::new(member(Value::Null));
        assert!(!connects_with_tls(&cluster, Some(&plain)));
        assert_eq!(crate::resources::withholds_password(&cluster, &[plain]), !allowed);
    }
}
