//! Checks that a cluster matches its spec, in Kubernetes and in etcd.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use etcd_operator_api::{
    EtcdCluster, EtcdClusterStatus, EtcdMember, StorageMedium, VolumeRecord, conditions, labels, names,
};
use etcd_operator_testbed::{eventually, object};
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod, Service};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use k8s_openapi::api::policy::v1::{PodDisruptionBudget, PodDisruptionBudgetSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use kube::api::ListParams;
use kube::{Resource, ResourceExt as _};

use super::{LIMIT, SETTLE, Scene, etcd, tls};

/// Waits until the status says that the cluster has `n` ready members and nothing more to do, and checks at that
/// very moment that etcd agrees; then checks every other side. Returns the EtcdCluster that passed.
pub async fn converged(scene: &Scene, name: &str, n: usize, limit: Duration) -> EtcdCluster {
    let what = format!("EtcdCluster {name} settled with {n} members");
    object(scene.api::<EtcdCluster>(), name, &what, limit, |cluster: Option<&EtcdCluster>| {
        settled(cluster.ok_or("there is no such EtcdCluster")?, n).map(drop)
    })
    .await
    .unwrap();
    let list = etcd::list(scene, name).await.unwrap();
    assert_eq!(list.counts(), (n, 0), "the status says settled, and etcd lists {list:?}");
    let same = async || check(scene, name, n).await;
    eventually(&format!("{name} the same from every side"), SETTLE, same).await.unwrap()
}

/// From the loss of a member to the same number of voters as before. Most of it is the replacement's way in.
pub const REPLACED: Duration = Duration::from_secs(240);

/// Until the scheduler, the kubelet or etcd has said what is wrong and the operator has passed it on.
pub const NOTICED: Duration = Duration::from_secs(120);

/// Waits for one status of the cluster `name` that is about its present generation and passes `test`, and returns that status.
///
/// Put all that the test expects of the status into `test`. A second read may find the status of another reconcile.
pub async fn wait_status(
    scene: &Scene,
    name: &str,
    what: &str,
    limit: Duration,
    test: impl Fn(&EtcdClusterStatus) -> bool,
) -> EtcdClusterStatus {
    let passes = |cluster: Option<&EtcdCluster>| {
        let cluster = cluster.ok_or("it is gone")?;
        current_status(cluster).filter(&test).ok_or_else(|| message(cluster))
    };
    object(scene.api(), name, what, limit, passes).await.unwrap()
}

/// The status without the conditions of earlier generations. None if the operator has not seen the present generation.
pub fn current_status(cluster: &EtcdCluster) -> Option<EtcdClusterStatus> {
    let mut status = cluster.status.clone()?;
    status.conditions.retain(|condition| condition.observed_generation == cluster.metadata.generation);
    (!status.conditions.is_empty()).then_some(status)
}

/// Whether a condition has this status and reason, and its message has this text.
pub fn has(of: &EtcdClusterStatus, [kind, status, reason, text]: [&str; 4]) -> bool {
    conditions::find(&of.conditions, kind)
        .is_some_and(|c| c.status == status && c.reason == reason && c.message.contains(text))
}

/// Waits until the present generation of the cluster `name` [`has`] this condition. Returns the condition's message.
pub async fn wait_condition(scene: &Scene, name: &str, condition: [&str; 4]) -> String {
    wait_condition_within(scene, name, condition, NOTICED).await
}

/// As [`wait_condition`], at most for `limit`.
pub async fn wait_condition_within(
    scene: &Scene,
    name: &str,
    condition: [&str; 4],
    limit: Duration,
) -> String {
    let status = wait_status(scene, name, &condition.join(" "), limit, |status| has(status, condition)).await;
    conditions::find(&status.conditions, condition[0]).unwrap().message.clone()
}

/// Waits until the cluster `name` is unreachable and counts no member as ready, and its status passes `test` too.
pub async fn wait_unreachable(scene: &Scene, name: &str, test: impl Fn(&EtcdClusterStatus) -> bool) {
    let unreachable = [conditions::AVAILABLE, "False", "ClusterUnreachable", ""];
    wait_status(scene, name, "no member answers", NOTICED, |status| {
        has(status, unreachable) && status.ready_members == 0 && test(status)
    })
    .await;
}

/// Waits until the last edit of the cluster `db` has failed with this text, the failed member has its old settings, and all `n`
/// members serve. The operator may try the edit once more a minute after the failure, so what follows must allow for that.
pub async fn rolled_back(scene: &Scene, text: &str, n: usize) {
    eventually("the edit is rolled back, and all members serve", 2 * LIMIT, async || {
        let (cluster, members) = (scene.get("db").await, scene.members().await);
        let status = current_status(&cluster).ok_or_else(|| message(&cluster))?;
        let good = status.last_good.as_ref().map(|good| &good.spec).ok_or("no last good spec")?;
        let is_reported = has(&status, [conditions::PROGRESSING, "False", "RolledBack", text])
            && has(&status, [conditions::STALLED, "True", "RolledBack", text]);
        let is_back = |m: &EtcdMember| {
            let has_failed = has(&status, [conditions::STALLED, "True", "RolledBack", &m.name_any()]);
            let settings = (&m.spec.version, &m.spec.resources, &m.spec.options);
            (!has_failed || settings == (&good.version, &good.resources, &good.options))
                && !m.annotations().contains_key(labels::PERMIT)
        };
        let serve = usize::try_from(status.ready_members) == Ok(n)
            && !conditions::is_true(&status.conditions, conditions::DEGRADED);
        if is_reported && serve && members.iter().all(is_back) { Ok(()) } else { Err(message(&cluster)) }
    })
    .await
    .unwrap();
}

/// The status says `n` members, nothing to do, nothing wrong, about the present generation.
pub fn settled(cluster: &EtcdCluster, n: usize) -> Result<&EtcdCluster, String> {
    let status = cluster.status_or_default();
    let wanted = [
        (conditions::AVAILABLE, "True"),
        (conditions::PROGRESSING, "False"),
        (conditions::DEGRADED, "False"),
    ];
    let right = wanted.iter().all(|(kind, value)| {
        conditions::find(&status.conditions, kind)
            .is_some_and(|c| c.status == *value && c.observed_generation == cluster.metadata.generation)
    });
    let reconciled = conditions::find(&status.conditions, conditions::PROGRESSING)
        .is_some_and(|c| c.reason == "Reconciled");
    if right && reconciled && usize::try_from(status.ready_members) == Ok(n) {
        return Ok(cluster);
    }
    Err(message(cluster))
}

/// A status in a few words, for the message of a test that failed.
pub fn message(cluster: &EtcdCluster) -> String {
    let status = cluster.status_or_default();
    let conditions = status.conditions.iter().map(|c| {
        let behind =
            if c.observed_generation == cluster.metadata.generation { "" } else { " (old generation)" };
        format!("{}={} {}{behind}: {}", c.type_, c.status, c.reason, c.message)
    });
    let conditions = conditions.collect::<Vec<_>>().join("; ");
    format!(
        "{} ready, {} broken, cluster ID {:?}; {conditions}",
        status.ready_members, status.broken_members, status.cluster_id
    )
}

/// Every side at once, now.
///
/// # Errors
/// The first thing that is not right.
pub async fn check(scene: &Scene, name: &str, n: usize) -> Result<EtcdCluster, String> {
    let cluster = scene.get(name).await;
    settled(&cluster, n)?;
    let status = cluster.status_or_default();
    let uid = cluster.uid().unwrap_or_default();
    let token = names::cluster_token(scene.namespace.name(), name, &uid);
    if tls::with_auth() {
        expect("authEnabled", &status.auth_enabled, &true)?;
    }
    expect("brokenMembers", &status.broken_members, &0)?;
    expect("selector", &status.selector, &Some(format!("etcd-operator.cozystack.io/cluster={name}")))?;

    let list = etcd::list(scene, name).await?;
    expect("voters and learners", &list.counts(), &(n, 0))?;
    expect("clusterID", &status.cluster_id, &Some(list.cluster_id.clone()))?;

    let selector = labels::as_text(&labels::cluster_selector(name));
    let selected = ListParams::default().labels(&selector);
    let members = scene.api::<EtcdMember>().list(&selected).await.map_err(|e| e.to_string())?.items;
    let ours: BTreeSet<_> = members.iter().map(|m| identity(scene, name, m)).collect();
    let etcds: BTreeSet<_> =
        list.members.iter().map(|m| (Some(m.id.clone()), m.name.clone(), m.peer_urls.join(","))).collect();
    expect("EtcdMembers and etcd's members", &ours, &etcds)?;
    for member in &members {
        check_member(member, &cluster)?;
    }
    // Adopted members keep the token that they have, and a restored status brings its own.
    if members.iter().all(|member| !member.annotations().contains_key(labels::ADOPTED)) {
        expect("clusterToken", &status.cluster_token, &Some(token.clone()))?;
        members
            .iter()
            .try_for_each(|member| expect("a member's clusterToken", &member.spec.cluster_token, &token))?;
    }

    let pods = scene.api::<Pod>().list(&selected).await.map_err(|e| e.to_string())?.items;
    let pvcs = scene.api::<PersistentVolumeClaim>().list(&selected).await.map_err(|e| e.to_string())?.items;
    // Data in memory needs no volume.
    let in_memory = cluster.spec.storage.medium == StorageMedium::Memory;
    let volumes = members.iter().filter(|_| !in_memory).map(|m| names::pvc(&m.name_any())).collect();
    expect("PVCs", &names_of(&pvcs), &volumes)?;
    expect("Pods", &names_of(&pods), &names_of(&members))?;
    for member in &members {
        let is_it = |name: &str, object: &kube::api::ObjectMeta| object.name.as_deref() == Some(name);
        let pod = pods.iter().find(|p| is_it(&member.name_any(), &p.metadata)).ok_or("no Pod")?;
        let pvc = pvcs.iter().find(|p| is_it(&names::pvc(&member.name_any()), &p.metadata));
        check_pod(scene, pod, pvc, member, &cluster)?;
    }
    check_services(scene, name, &uid).await?;
    check_budget(scene, name, n, &uid).await?;
    check_endpoints(scene, name, &pods).await?;
    Ok(cluster)
}

fn expect<T: PartialEq + std::fmt::Debug + ?Sized>(what: &str, is: &T, wanted: &T) -> Result<(), String> {
    if is == wanted { Ok(()) } else { Err(format!("{what}: {is:?}, not {wanted:?}")) }
}

fn names_of<K: Resource>(objects: &[K]) -> BTreeSet<String> {
    objects.iter().map(kube::ResourceExt::name_any).collect()
}

/// A member as etcd should list it: ID, name and peer URL.
fn identity(scene: &Scene, cluster: &str, member: &EtcdMember) -> (Option<String>, String, String) {
    let name = member.name_any();
    let service = names::headless_service(cluster);
    let url = names::peer_url(tls::scheme(), &name, &service, scene.namespace.name());
    (member.status.clone().unwrap_or_default().member_id, name, url)
}

fn check_member(member: &EtcdMember, cluster: &EtcdCluster) -> Result<(), String> {
    let name = member.name_any();
    let status = member.status.clone().unwrap_or_default();
    let owners = member.owner_references();
    expect(
        &format!("owners of {name}"),
        &owners.iter().map(|o| &o.uid).collect(),
        &vec![&cluster.uid().unwrap_or_default()],
    )?;
    expect(
        &format!("finalizer of {name}"),
        &member.finalizers().to_vec(),
        &vec![labels::MEMBER_FINALIZER.to_owned()],
    )?;
    expect(&format!("isVoter of {name}"), &status.is_voter, &true)?;
    expect(&format!("version of {name}"), &status.version.as_ref(), &Some(&cluster.spec.version))?;
    for (kind, value) in [(conditions::JOINED, true), (conditions::READY, true)] {
        expect(&format!("{kind} of {name}"), &conditions::is_true(&status.conditions, kind), &value)?;
    }
    Ok(())
}

fn check_pod(
    scene: &Scene,
    pod: &Pod,
    pvc: Option<&PersistentVolumeClaim>,
    member: &EtcdMember,
    cluster: &EtcdCluster,
) -> Result<(), String> {
    let name = pod.name_any();
    let owner = |meta: &kube::api::ObjectMeta| {
        meta.owner_references.iter().flatten().map(|o| o.uid.clone()).collect::<Vec<_>>()
    };
    // What holds the data has the EtcdCluster as its second owner.
    let both = [member.uid().unwrap_or_default(), cluster.uid().unwrap_or_default()];
    expect(
        &format!("owners of Pod {name}"),
        &*owner(&pod.metadata),
        &both[..if pvc.is_some() { 1 } else { 2 }],
    )?;
    if let Some(pvc) = pvc {
        let wanted = if cluster.spec.storage.retains(scene.when_deleted) { &[] } else { both.as_slice() };
        expect(&format!("owners of the PVC of {name}"), &*owner(&pvc.metadata), wanted)?;
        let recorded = VolumeRecord::of(&pvc.metadata).map(|record| record.cluster_id);
        expect(
            &format!("cluster ID on the PVC of {name}"),
            &recorded,
            &cluster.status_or_default().cluster_id,
        )?;
    }
    let status = member.status.clone().unwrap_or_default();
    expect(&format!("recorded Pod of {name}"), &status.pod_uid, &pod.uid())?;
    expect(&format!("recorded PVC of {name}"), &status.pvc_uid, &pvc.and_then(|pvc| pvc.uid()))?;
    let mut wanted = labels::for_member(&cluster.name_any(), &name);
    wanted.insert(labels::ROLE.to_owned(), labels::ROLE_VOTER.to_owned());
    let has = |labels: &BTreeMap<String, String>| wanted.iter().all(|(k, v)| labels.get(k) == Some(v));
    if !has(pod.labels()) {
        return Err(format!("labels of Pod {name}: {:?}", pod.labels()));
    }
    // Over data etcd ignores both; without data they keep it from forming a second cluster.
    let annotation = |key| pod.annotations().get(key).cloned().unwrap_or_default();
    expect(&format!("state of {name}"), &*annotation(labels::INITIAL_CLUSTER_STATE), "existing")?;
    let alone = annotation(labels::INITIAL_CLUSTER);
    if !alone.starts_with(&format!("{name}=")) || alone.contains(',') {
        return Err(format!("initial cluster of {name}: {alone}"));
    }
    Ok(())
}

async fn check_services(scene: &Scene, name: &str, uid: &str) -> Result<(), String> {
    let services = scene.api::<Service>();
    let kinds = [
        (
            names::headless_service(name),
            labels::cluster_selector(name),
            vec![("client", 2379), ("peer", 2380)],
            true,
        ),
        (names::client_service(name), labels::voter_selector(name), vec![("client", 2379)], false),
    ];
    for (service, selector, ports, headless) in kinds {
        let found = services.get(&service).await.map_err(|e| e.to_string())?;
        let owners: Vec<_> = found.owner_references().iter().map(|o| o.uid.clone()).collect();
        expect(&format!("owner of Service {service}"), &owners, &vec![uid.to_owned()])?;
        let spec = found.spec.unwrap_or_default();
        expect(&format!("selector of {service}"), &spec.selector, &Some(selector))?;
        let seen: Vec<_> =
            spec.ports.iter().flatten().map(|p| (p.name.as_deref().unwrap_or_default(), p.port)).collect();
        // Users may add others.
        if let Some(port) = ports.iter().find(|port| !seen.contains(port)) {
            return Err(format!("ports of {service}: {seen:?} without {port:?}"));
        }
        expect(&format!("{service} is headless"), &(spec.cluster_ip.as_deref() == Some("None")), &headless)?;
        expect(
            &format!("{service} publishes all"),
            &(spec.publish_not_ready_addresses == Some(true)),
            &headless,
        )?;
    }
    Ok(())
}

/// The budget keeps a quorum of the voters, and nothing else stands beside its floor.
async fn check_budget(scene: &Scene, name: &str, n: usize, uid: &str) -> Result<(), String> {
    let budget = scene.api::<PodDisruptionBudget>().get(&names::disruption_budget(name)).await;
    let budget = budget.map_err(|e| e.to_string())?;
    let owners: Vec<_> = budget.owner_references().iter().map(|o| o.uid.clone()).collect();
    expect("owner of the budget", &owners, &vec![uid.to_owned()])?;
    let floor = i32::try_from(n / 2 + 1).ok().map(IntOrString::Int);
    let wanted = PodDisruptionBudgetSpec {
        min_available: floor,
        selector: Some(LabelSelector {
            match_labels: Some(labels::voter_selector(name)),
            ..LabelSelector::default()
        }),
        ..PodDisruptionBudgetSpec::default()
    };
    expect("the budget", &budget.spec, &Some(wanted))
}

/// Behind the client Service are the voters, and nobody else.
async fn check_endpoints(scene: &Scene, name: &str, pods: &[Pod]) -> Result<(), String> {
    let behind = behind(scene, &names::client_service(name)).await?;
    expect("behind the client Service", &behind, &names_of(pods))
}

/// Names of the Pods that are ready behind a Service.
pub async fn behind(scene: &Scene, service: &str) -> Result<BTreeSet<String>, String> {
    let selected = ListParams::default().labels(&format!("kubernetes.io/service-name={service}"));
    let slices = scene.api::<EndpointSlice>().list(&selected).await.map_err(|e| e.to_string())?;
    let endpoints = slices.items.into_iter().flat_map(|slice| slice.endpoints);
    Ok(endpoints
        .filter(|e| e.conditions.as_ref().is_some_and(|c| c.ready == Some(true)))
        .filter_map(|e| e.target_ref?.name)
        .collect())
}
