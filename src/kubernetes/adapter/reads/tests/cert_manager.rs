//! Certificates that are issued for a cluster, against an API server in memory.

use std::time::Duration;

use etcd_operator_core::{
    action::ClusterAction,
    api::Outcome,
    certificates::{IssuanceStep, Source},
    view::ObjectState,
};
use serde_json::{Value, json};

use super::{
    uncached::{object, over},
    *,
};
use crate::{
    convert::tls::tests::secret,
    fake_api::{FakeApi, Fault},
    ports::KubeWrites as _,
};

const CLUSTERS: &str = "/apis/etcd-operator.cozystack.io/v1alpha2/namespaces/ns/etcdclusters";
const CERTIFICATES: &str = "/apis/cert-manager.io/v1/namespaces/ns/certificates";
const SECRETS: &str = "/api/v1/namespaces/ns/secrets";
const PEER: Owned = Owned::Certificate(CertificateKind::Peer);

/// The cluster `c` with this TLS between members.
fn with_peers(api: &FakeApi, peer: &Value) {
    let spec = json!({"version": "3.6.16", "tls": {"peer": peer}});
    api.put(&format!("{CLUSTERS}/c"), object("EtcdCluster", "c", ["", ""], &spec));
}

async fn act(kubernetes: &Kubernetes, key: &ClusterKey, action: ClusterAction) -> Outcome {
    kubernetes.act(key, action, "m".into(), None).await.unwrap()
}

/// Subscribes, and returns when the cluster has a view: its Secrets are read, or have failed for too long.
async fn loaded(kubernetes: &Kubernetes, key: &ClusterKey) {
    for _ in 0..60 {
        if observe(kubernetes, key).cluster.present().is_some() {
            return;
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    panic!("the cluster has no view");
}

fn state(kubernetes: &Kubernetes, key: &ClusterKey) -> Option<ObjectState> {
    observe(kubernetes, key).objects.get(&PEER).copied()
}

#[tokio::test(start_paused = true)]
async fn cert_manager_may_come_after_the_operator_and_its_secret_is_used_like_that_of_a_user() {
    let api = FakeApi::default();
    api.faults(
        |request| if request.path.contains("cert-manager.io") { Fault::Refuse(404) } else { Fault::None },
    );
    with_peers(&api, &json!({"certManager": {"issuerRef": {"name": "ca"}}}));
    let (kubernetes, key) = over(&api).await;
    tokio::time::sleep(Duration::from_secs(1)).await;
    loaded(&kubernetes, &key).await;
    assert_eq!(state(&kubernetes, &key), Some(ObjectState::NotInstalled));

    api.faults(|_| Fault::None);
    tokio::time::sleep(Duration::from_secs(61)).await;
    assert_eq!(state(&kubernetes, &key), Some(ObjectState::Absent));
    assert_eq!(act(&kubernetes, &key, ClusterAction::Create(PEER)).await, Outcome::Done);
    assert_eq!(state(&kubernetes, &key), Some(ObjectState::UpToDate));
    let made = api.get(&format!("{CERTIFICATES}/c-peer")).unwrap();
    assert_eq!((&made["kind"], &made["spec"]["issuerRef"]["name"]), (&json!("Certificate"), &json!("ca")));

    let peer = || observe(&kubernetes, &key).cluster.present().unwrap().tls.peer.clone().unwrap();
    assert!(matches!(peer().issuer, Issuer::CertManager { certificate, .. } if certificate == "c-peer"));
    tokio::time::sleep(Duration::from_secs(1)).await;
    let source = peer().source;
    assert!(
        matches!(&source, Source::Unusable(message) if message == "Secret c-peer-tls does not exist"),
        "{source:?}"
    );
    let mut issued = secret("c", "ns");
    issued["metadata"]["name"] = json!("c-peer-tls");
    api.put(&format!("{SECRETS}/c-peer-tls"), issued);
    // The watch of this API server shows nothing, so another process of the operator reads it.
    let (kubernetes, key) = over(&api).await;
    observe(&kubernetes, &key);
    tokio::time::sleep(Duration::from_secs(1)).await;
    let source = observe(&kubernetes, &key).cluster.present().unwrap().tls.peer.clone().unwrap().source;
    assert!(matches!(source, Source::Usable(_)), "{source:?}");
}

#[tokio::test(start_paused = true)]
async fn a_certificate_of_the_go_operator_without_labels_is_taken_over_and_no_other_is() {
    let api = FakeApi::default();
    with_peers(&api, &json!({"certManager": {"issuerRef": {"name": "ca"}}}));
    let (kubernetes, key) = over(&api).await;
    tokio::time::sleep(Duration::from_secs(1)).await;
    let wanted = certificate::certificate(
        &kubernetes.stored_cluster(&key).unwrap(),
        CertificateKind::Peer,
        "cluster.local",
    );
    let mut live = json!(wanted.unwrap().unwrap());
    live["metadata"]["labels"] = json!({});
    live["metadata"]["uid"] = json!("u");
    let spec = live["spec"].clone();
    api.put(&format!("{CERTIFICATES}/c-peer"), live.clone());
    act(&kubernetes, &key, ClusterAction::Create(PEER)).await;
    let now = api.get(&format!("{CERTIFICATES}/c-peer")).unwrap();
    assert_eq!((&now["spec"], now["metadata"]["labels"].as_object().unwrap().is_empty()), (&spec, false));

    live["metadata"]["ownerReferences"] = Value::Null;
    api.put(&format!("{CERTIFICATES}/c-peer"), live);
    let (kubernetes, key) = over(&api).await;
    tokio::time::sleep(Duration::from_secs(1)).await;
    loaded(&kubernetes, &key).await;
    assert_eq!(act(&kubernetes, &key, ClusterAction::Create(PEER)).await, Outcome::Outdated);
    assert_eq!(state(&kubernetes, &key), Some(ObjectState::Foreign));
}

/// The state of the peer Certificate once all is read.
async fn settled(api: &FakeApi) -> Option<ObjectState> {
    let (kubernetes, key) = over(api).await;
    loaded(&kubernetes, &key).await;
    for _ in 0..3 {
        observe(&kubernetes, &key);
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    state(&kubernetes, &key)
}

#[tokio::test(start_paused = true)]
async fn cert_manager_is_asked_to_overwrite_only_what_it_issued_for_this_certificate() {
    let key = json!({"tls.key": "a2V5"});
    for (issued_for, data, wanted) in [
        (None, &key, ObjectState::SecretTaken),
        (None, &json!({"token": "a2V5"}), ObjectState::SecretTaken),
        (Some("web"), &key, ObjectState::SecretTaken),
        // Of a former cluster of this name.
        (Some("c-peer"), &key, ObjectState::Absent),
        (None, &json!({"tls.crt": "", "tls.key": ""}), ObjectState::Absent),
    ] {
        let api = FakeApi::default();
        with_peers(&api, &json!({"certManager": {"issuerRef": {"name": "ca"}}}));
        let annotations = issued_for.map(|name| json!({"cert-manager.io/certificate-name": name}));
        let metadata = json!({"name": "c-peer-tls", "namespace": "ns", "annotations": annotations});
        api.put(&format!("{SECRETS}/c-peer-tls"), json!({"metadata": metadata, "data": data}));
        assert_eq!(settled(&api).await, Some(wanted), "{issued_for:?} {data}");

        api.faults(
            |request| if request.path.contains("/secrets/") { Fault::Refuse(503) } else { Fault::None },
        );
        assert_eq!(settled(&api).await, Some(ObjectState::Unknown), "the Secret is not read yet");
    }
}

#[tokio::test(start_paused = true)]
async fn a_certificate_of_the_go_operator_is_taken_over_although_its_secret_has_no_annotation() {
    let api = FakeApi::default();
    with_peers(&api, &json!({"certManager": {"issuerRef": {"name": "ca"}}}));
    let (kubernetes, key) = over(&api).await;
    let cluster = kubernetes.stored_cluster(&key).unwrap();
    let mut live =
        json!(certificate::certificate(&cluster, CertificateKind::Peer, "cluster.local").unwrap().unwrap());
    live["metadata"]["labels"] = json!({});
    api.put(&format!("{CERTIFICATES}/c-peer"), live);
    let mut restored = secret("c", "ns");
    restored["metadata"]["name"] = json!("c-peer-tls");
    api.put(&format!("{SECRETS}/c-peer-tls"), restored);
    assert_eq!(settled(&api).await, Some(ObjectState::Drifted));
}

#[tokio::test(start_paused = true)]
async fn the_operator_signs_by_the_clock_of_the_api_server_and_overwrites_nothing() {
    let api = FakeApi::default();
    with_peers(&api, &json!({"selfSigned": {}}));
    let foreign = json!({"metadata": {"name": "c-peer-signed", "namespace": "ns", "uid": "x"}, "data": {}});
    api.put(&format!("{SECRETS}/c-peer-signed"), foreign.clone());
    let (kubernetes, key) = over(&api).await;
    observe(&kubernetes, &key);
    tokio::time::sleep(Duration::from_secs(1)).await;
    let sign = |signature| kubernetes.act(&key, ClusterAction::Sign(Port::Peer, signature), "m".into(), None);

    for ahead in [-400, 400] {
        api.set_clock(ahead);
        let refused = sign(IssuanceStep::FirstCa).await.unwrap_err().to_string();
        assert!(refused.contains("6 minutes apart"), "{refused}");
    }
    api.set_clock(60);
    assert_eq!(sign(IssuanceStep::FirstCa).await, Ok(Outcome::Done));
    let authority = api.get(&format!("{SECRETS}/c-peer-ca")).unwrap();
    assert!(authority["metadata"]["ownerReferences"].is_null(), "it is retained with the volumes");
    assert_eq!(sign(IssuanceStep::FirstCa).await, Ok(Outcome::Outdated), "there is one");
    assert_eq!(api.get(&format!("{SECRETS}/c-peer-ca")).unwrap(), authority);
    assert_eq!(sign(IssuanceStep::Certificate(CertificateKind::Peer)).await, Ok(Outcome::Outdated));
    assert_eq!(api.get(&format!("{SECRETS}/c-peer-signed")).unwrap()["data"], foreign["data"]);
}

#[tokio::test(start_paused = true)]
async fn a_client_gets_a_copy_of_what_cert_manager_issues_and_all_three_objects_go_with_it() {
    use etcd_operator_core::{
        certificates::Signed,
        clients::{ClientContent, Issuance, NewCertificate},
    };

    let (api, pair) = (FakeApi::default(), secret("c", "ns"));
    let issue = |certificate: &str| {
        let (mut issued, name) = (pair.clone(), format!("{certificate}-tls"));
        issued["metadata"] = json!({"name": name, "namespace": "ns", "uid": name,
            "annotations": {"cert-manager.io/certificate-name": certificate}});
        api.put(&format!("{SECRETS}/{name}"), issued);
    };
    let issuers =
        json!({"serverIssuerRef": {"name": "servers"}, "operatorClientIssuerRef": {"name": "clients"}});
    let spec =
        json!({"version": "3.6.16", "tls": {"client": {"certManager": issuers}}, "clients": [{"name": "a"}]});
    api.put(&format!("{CLUSTERS}/c"), object("EtcdCluster", "c", ["", ""], &spec));
    ["c-server", "c-operator-client", "c-app-a"].into_iter().for_each(issue);
    let (kubernetes, key) = over(&api).await;
    loaded(&kubernetes, &key).await;
    let client = || observe(&kubernetes, &key).cluster.present().unwrap().clients[0].clone();
    let paths = [
        format!("{CERTIFICATES}/c-app-a"),
        format!("{SECRETS}/c-app-a-tls"),
        format!("{SECRETS}/c-client-a"),
    ];

    assert_eq!((client().secret, client().issuance), (Signed::Absent, Some(Issuance::Due)));
    act(&kubernetes, &key, ClusterAction::PutClientCertificate("a".into())).await;
    let asked = &api.get(&paths[0]).unwrap()["spec"];
    assert_eq!(
        json!([asked["commonName"], asked["issuerRef"]["name"], asked["dnsNames"]]),
        json!(["a", "clients", null])
    );

    let Some(Issuance::Requested(Source::Usable(issued))) = client().issuance else {
        panic!("{:?}", client())
    };
    let certificate = Some(NewCertificate::Issued(issued.id.clone()));
    let content = ClientContent { name: "a".into(), trusts: Some(issued.signed_by.clone()), certificate };
    act(&kubernetes, &key, ClusterAction::PutClientSecret(content)).await;
    let Signed::Present(written) = client().secret else { panic!("{:?}", client()) };
    assert!(written.https && written.is_current && written.trusts == issued.signed_by);
    assert_eq!(written.certificate, Some(issued));

    act(&kubernetes, &key, ClusterAction::DeleteClient("a".into())).await;
    assert_eq!(paths.map(|path| api.get(&path)), [None, None, None]);
}
