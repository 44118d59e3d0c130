//! Computes the status of a recorded cluster again, with the operator's cache, converters and core.
//!
//! A recording has what the plugin reads. It lacks Secrets and the answers to the operator's own calls, so this file supplies
//! those by the name of the case.

use std::time::Duration;

use etcd_operator_api::EtcdClusterStatus;
use etcd_operator_core::{
    action::ClusterAction,
    etcd::Probe,
    guard::GuardReport,
    login::Login,
    memory::ClusterMemory,
    observed::ObservedCluster,
    situation::ObservedList,
    status::report,
    time::Time,
    view::{Owned, ServiceKind},
};
use etcd_operator_kubectl::{connect::Observation, doctor::Environment};
use etcd_operator_kubernetes::{
    Kubernetes,
    access::{reader::Reader, secrets::Secrets, writer::Writer},
    cache::Stores,
    client::{events::Events, limit::CallLimiter},
    convert,
    leader::lease::Ownership,
    ports::{ClusterKey, KubeReads as _, KubeWrites as _},
    resources::PodSettings,
};
use etcd_operator_pki::{Purpose, Request, Signer, issue, issue_ca};
use k8s_openapi::{ByteString, api::core::v1::Secret};
use kube::{Resource, ResourceExt as _};
use serde::Serialize;
use serde_json::json;

use crate::fields::fake_api::{FakeApi, Fault};

/// How long the operator has seen the recorded state. It reports a member without progress only after a minute.
const SEEN_FOR: Duration = Duration::from_secs(61);

pub(super) async fn compute(
    case: &str,
    observed: &Observation,
    environment: &Environment,
) -> EtcdClusterStatus {
    let (kubernetes, key) = adapter(case, observed, environment).await;
    if case == "service_name_taken" {
        // A foreign Service is not in the cache. The operator finds it when it tries to create its own.
        let create = ClusterAction::Create(Owned::Service(ServiceKind::Headless));
        let _ = kubernetes.act(&key, create, "".into(), None).await;
    }
    let objects = kubernetes.cluster(&key);
    let recorded = Time(environment.now.unsigned_abs() * 1_000);
    let mut memory = memory(observed, &objects, recorded);
    let member = || &objects.members[0].member.uid;
    match case {
        "pod_security_refuses_root" => {
            memory.member_mut(member()).set_refusals(Some("violates PodSecurity"), None);
        }
        "priority_class_missing" => {
            memory.member_mut(member()).set_refusals(Some("no PriorityClass was found"), None);
        }
        "resource_quota_used_up" => {
            memory.member_mut(member()).set_refusals(Some("exceeded quota"), None);
        }
        "volume_cannot_grow" => {
            memory.member_mut(member()).growth_refused(Some("forbidden".to_owned()), recorded)
        }
        "root_password_changed_by_hand" => memory.logged_in(Login::Refused),
        _ => {}
    }
    memory.situation(&objects, recorded);
    let now = recorded + SEEN_FOR;
    convert::status::cluster(&observed.cluster, &report(&memory.situation(&objects, now).unwrap()), now)
}

/// The operator's view of Kubernetes, over an API server that has the recorded objects.
async fn adapter(case: &str, observed: &Observation, environment: &Environment) -> (Kubernetes, ClusterKey) {
    let (api, cluster) = (FakeApi::default(), &observed.cluster);
    let (namespace, uid) = (cluster.namespace().unwrap(), cluster.uid().unwrap().into());
    // The testbed of the catalogue has no cert-manager.
    api.faults(|call| if call.path.contains("cert-manager.io") { Fault::Refuse(404) } else { Fault::None });
    put(&api, [cluster]);
    put(&api, &observed.members);
    put(&api, &observed.pods);
    put(&api, environment.volumes.iter().flatten());
    put(&api, environment.services.iter().flatten());
    put(&api, environment.backups.iter().flat_map(|backups| &backups.schedules));
    put(&api, &secret(case, &namespace));

    let (client, calls) = (api.client(), CallLimiter::new(50, || {}));
    let stores = Stores::start(client.clone(), &[]);
    stores.ready().await;
    let secrets = Secrets::new(client.clone(), calls.clone(), &[], stores.clone());
    let reader = Reader::new(client.clone(), calls.clone());
    let writer = Writer::new(client.clone(), Ownership::without_lease(), calls).with_cache(stores.clone());
    let events = Events::start(client, "operator".to_owned());
    let kubernetes = Kubernetes::new(stores, secrets, reader, writer, events, PodSettings::default());
    let key = ClusterKey { namespace, name: cluster.name_any(), uid };
    kubernetes.subscribe(&key);
    // Time is paused, so this sleep ends after the reads that the subscription has started.
    tokio::time::sleep(Duration::from_secs(1)).await;
    (kubernetes, key)
}

fn put<'a, K: Resource<DynamicType = ()> + Serialize + 'a>(
    api: &FakeApi,
    all: impl IntoIterator<Item = &'a K>,
) {
    for object in all {
        let collection = K::url_path(&(), object.meta().namespace.as_deref());
        api.put(&format!("{collection}/{}", object.name_any()), json!(object));
    }
}

/// The Secret that the case creates on the testbed.
fn secret(case: &str, namespace: &str) -> Option<Secret> {
    let bytes = |text: &str| ByteString(text.into());
    let tls = |certificate: &str, key: &str, ca: &str| {
        ("server", json!({"tls.crt": bytes(certificate), "tls.key": bytes(key), "ca.crt": bytes(ca)}))
    };
    let (name, data) = match case {
        "tls_secret_is_no_pem" => tls("LS0tLS1CRUdJTg==", "x", "x"),
        "certificate_lacks_a_name" => {
            // From the year 2020 to the year 2100.
            let valid = 1_577_836_800..4_102_444_800;
            let ca = issue_ca("ca", valid.clone()).unwrap();
            let signer =
                Signer { name: "ca", certificate: ca.certificate.as_bytes(), key: ca.key.as_bytes() };
            let (hosts, purpose) = (["localhost".to_owned()], Purpose { server: true, client: true });
            let leaf = issue(signer, &Request { name: "server", hosts: &hosts, purpose, valid }).unwrap();
            tls(&leaf.certificate, &leaf.key, &ca.certificate)
        }
        "root_password_changed_by_hand" => ("db-root", json!({"password": bytes("first")})),
        _ => return None,
    };
    Some(
        serde_json::from_value(json!({"metadata": {"name": name, "namespace": namespace}, "data": data}))
            .unwrap(),
    )
}

/// What the actors would remember after the recorded answers of etcd.
fn memory(observed: &Observation, objects: &ObservedCluster, at: Time) -> ClusterMemory {
    let mut memory = ClusterMemory::new(at, None);
    if let Ok(list) = observed.list.clone() {
        memory.on_guard_report(GuardReport::List(ObservedList::Known { at, list }));
    }
    memory.members_read(at);
    for m in &objects.members {
        let Some(pod) = m.pod.present() else { continue };
        let answer = observed.probes.get(m.member.name.as_str()).and_then(|probe| {
            Some(Probe::Answered {
                at,
                status: probe.status.clone().ok()?,
                linearizable: probe.serves.is_ok(),
            })
        });
        memory.member_mut(&m.member.uid).probed(pod.uid.clone(), answer.unwrap_or(Probe::Silent { at }));
    }
    memory
}
