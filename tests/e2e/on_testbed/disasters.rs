//! Kubernetes objects are lost and the volumes are not: the rows of docs/restore.md.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use etcd_operator_api::{EtcdCluster, EtcdMember, WhenDeleted, conditions, labels};
use etcd_operator_testbed::{Namespace, eventually};
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod, Service};
use kube::api::{DeleteParams, ListParams, Patch, PatchParams};
use kube::{Api, Resource as _, ResourceExt as _};
use serde_json::json;

use crate::auth::{wish, with_root};
use crate::support::converged::{
    behind, check, converged, rolled_back, wait_condition, wait_condition_within,
};
use crate::support::history::History;
use crate::support::identity::{Identity, identities};
use crate::support::shell::sh;
use crate::support::velero::{self, Backup};
use crate::support::writer::Writer;
use crate::support::{LIMIT, Scene, VERSION, etcd, spec, tls};

const PASSWORD: &str = "r00t-passw0rd";

/// A cluster of three in a namespace that may be deleted, and the keys that were written to it.
pub(crate) struct Site {
    pub(crate) scene: Scene,
    lease: Namespace,
    pub(crate) manifest: EtcdCluster,
    keys: std::cell::Cell<usize>,
    /// How long it took to come up.
    bring_up: Duration,
}

/// Kubernetes' garbage collector finds a new CRD within 30 s. Until then it orphans no object of that kind, and deletes them later.
async fn garbage_collector_watches_members(scene: &Scene, unwatched: &Namespace) {
    let owner = json!({"apiVersion": EtcdCluster::api_version(&()), "kind": "EtcdCluster", "name": "gone", "uid": "gone"});
    let member = json!({
        "metadata": {"name": "garbage", "ownerReferences": [owner]},
        "spec": {"clusterName": "gone", "clusterToken": "gone", "initialCluster": "", "version": VERSION, "storage": {"size": "1Gi"}},
    });
    let api = Api::<EtcdMember>::namespaced(scene.testbed.client(), unwatched.name());
    api.create(&Default::default(), &serde_json::from_value(member).unwrap()).await.unwrap();
    let gone =
        async || api.get_opt("garbage").await.unwrap().map_or(Ok(()), |_| Err("it is there".to_owned()));
    eventually("an EtcdMember without its owner is collected", LIMIT, gone).await.unwrap();
}

impl Site {
    /// `secured` is with mutual TLS by certificates that the operator signs, and with authentication.
    pub(crate) async fn new(prefix: &str, secured: bool, when_deleted: Option<WhenDeleted>) -> Self {
        let mut scene = Scene::without_operator(prefix).await;
        let lease = Namespace::fresh(&scene.testbed, "lease").await.unwrap();
        garbage_collector_watches_members(&scene, &lease).await;
        scene.lease_in(&lease);
        scene.expect_refusals();
        scene.start(&[]).await;
        let mut manifest = spec::cluster_with("db", 3, |spec| spec.storage.when_deleted = when_deleted);
        if secured {
            wish(&scene, PASSWORD).await;
            let signed = json!({"client": {"selfSigned": {}}, "peer": {"selfSigned": {}}});
            (manifest.spec.tls, manifest.spec.auth) =
                (serde_json::from_value(signed).unwrap(), Some(with_root()));
        }
        let since = Instant::now();
        scene.api().create(&Default::default(), &manifest).await.unwrap();
        if secured {
            // Clients keep these certificates to the end, so the CA must be the same one.
            tls::signed(&scene, "db").await;
        }
        converged(&scene, "db", 3, LIMIT).await;
        let site = Self { scene, lease, manifest, keys: 0.into(), bring_up: since.elapsed() };
        site.has_all_keys_and_takes_another().await;
        site
    }

    fn login(&self) -> Option<String> {
        self.manifest.spec.auth.is_some().then(|| format!("--user=root:{PASSWORD}"))
    }

    async fn has_all_keys_and_takes_another(&self) {
        let (login, key) = (self.login(), format!("kept/{}", self.keys.get()));
        let ask = async |args: &[&str]| {
            etcd::ask(&self.scene, "db", &[args, login.as_deref().as_slice()].concat()).await.unwrap()
        };
        let found = ask(&["get", "--prefix", "kept/"]).await;
        assert_eq!(found["count"].as_u64().unwrap_or_default(), self.keys.get() as u64);
        ask(&["put", &key, "value"]).await;
        self.keys.set(self.keys.get() + 1);
    }

    /// Creates the EtcdCluster once its PVCs are bound, so that the time from here on is the operator's.
    pub(crate) async fn apply(&self) {
        let bound = async || {
            let phases: Vec<_> = self.pvcs().await.into_iter().filter_map(|pvc| pvc.status?.phase).collect();
            if phases.iter().all(|phase| phase == "Bound") { Ok(()) } else { Err(format!("{phases:?}")) }
        };
        eventually("the PVCs are bound", LIMIT, bound).await.unwrap();
        self.scene.create_alone(&self.manifest).await;
    }

    /// Does this and waits for three voters with all keys, while a client reads through the Service and must never find nothing.
    pub(crate) async fn survives(&self, what: &str, steps: impl Future<Output = ()>) {
        let reads = async {
            loop {
                tokio::time::sleep(Duration::from_millis(500)).await;
                let service = self.scene.api::<Service>().get_opt("db-client").await.ok().flatten();
                let Some(ip) = service.and_then(|service| service.spec?.cluster_ip) else { continue };
                let (login, endpoint) = (self.login(), format!("{}://{ip}:2379", tls::scheme().as_str()));
                let args = [&["get", "kept/0", "--consistency=s"], login.as_deref().as_slice()].concat();
                if let Ok(answer) = etcd::etcdctl(&self.scene, &endpoint, &args).await {
                    assert_eq!(answer["count"], 1, "{what}: a client was answered by an empty cluster");
                }
            }
        };
        let heals = async {
            steps.await;
            let since = Instant::now();
            // Not by the status alone: one that was restored says at first that all is well.
            eventually("every side agrees", LIMIT, async || check(&self.scene, "db", 3).await).await.unwrap();
            println!(
                "{what}: {:.1?} to three voters. The bring-up took {:.1?}",
                since.elapsed(),
                self.bring_up
            );
        };
        tokio::select! { () = reads => {}, () = heals => {} }
        self.has_all_keys_and_takes_another().await;
    }

    async fn delete(&self, params: &DeleteParams) {
        self.scene.api::<EtcdCluster>().delete("db", params).await.unwrap();
        let gone = async || {
            self.scene
                .api::<EtcdCluster>()
                .get_opt("db")
                .await
                .unwrap()
                .map_or(Ok(()), |_| Err("it is there".to_owned()))
        };
        eventually("the EtcdCluster gone", LIMIT, gone).await.unwrap();
    }

    /// Waits until there are so many EtcdMembers, Pods and PVCs.
    pub(crate) async fn has(&self, wanted: [usize; 3]) {
        let counted = async || {
            let count = self.scene.count().await;
            if count[..3] == wanted { Ok(()) } else { Err(format!("{count:?}")) }
        };
        eventually(&format!("{wanted:?} EtcdMembers, Pods and PVCs"), LIMIT, counted).await.unwrap();
    }

    async fn pvcs(&self) -> Vec<PersistentVolumeClaim> {
        self.scene.api().list(&ListParams::default()).await.unwrap().items
    }

    pub(crate) async fn finish(self) {
        self.scene.finish().await;
        self.lease.finish().await.unwrap();
    }
}

#[tokio::test]
async fn a_namespace_that_velero_restores_is_adopted_with_tls_and_auth() {
    let site = Site::new("velero", true, None).await;
    let scene = &site.scene;
    let backup = Backup::take_and_lose(scene).await;
    let pods = History::<Pod>::start(scene.api()).await;
    site.survives("all objects", backup.restore(scene, &velero::ALL, false)).await;
    assert_eq!(pods.objects(), 3, "a restored Pod was restarted");

    let backup = Backup::take_and_lose(scene).await;
    site.survives("all objects with statuses", backup.restore(scene, &velero::ALL, true)).await;
    site.finish().await;
}

#[tokio::test]
async fn a_cluster_that_is_deleted_and_applied_again_has_its_data() {
    let mut site = Site::new("again", true, None).await;
    let ids =
        |all: BTreeMap<String, Identity>| Vec::from_iter(all.into_values().map(|[_, id, pvc]| (id, pvc)));
    let before = ids(identities(&site.scene).await);
    // As `kubectl replace --force`: the old members are still terminating.
    site.delete(&DeleteParams::background()).await;
    site.survives("applied at once", site.apply()).await;
    assert_eq!(ids(identities(&site.scene).await), before);

    site.scene.scale("db", 0).await;
    site.manifest.spec.replicas = 0;
    for _ in 0..2 {
        wait_condition(&site.scene, "db", [conditions::AVAILABLE, "False", "Paused", "data-db-"]).await;
        site.has([3, 0, 3]).await;
        site.delete(&DeleteParams::foreground()).await;
        site.has([0, 0, 3]).await;
        site.apply().await;
        site.manifest.spec.replicas = 3;
    }
    site.survives("deleted while paused", async {}).await;
    assert_eq!(ids(identities(&site.scene).await), before);
    site.finish().await;
}

impl Site {
    /// Deletes the EtcdCluster, and changes its manifest.
    async fn delete_and_change(&mut self, spec: serde_json::Value) {
        self.delete(&DeleteParams::default()).await;
        let mut manifest = json!(self.manifest);
        manifest["spec"].as_object_mut().unwrap().extend(spec.as_object().unwrap().clone());
        self.manifest = serde_json::from_value(manifest).unwrap();
    }
}

#[tokio::test]
async fn plain_volumes_are_served_with_the_mtls_and_the_login_of_the_new_manifest_from_the_first_pod() {
    tls::suspend(true);
    let mut site = Site::new("closed", false, None).await;
    let old = Vec::from_iter(site.scene.pods().await.iter().map(|pod| pod.uid()));
    let pods = History::<Pod>::start(site.scene.api()).await;
    wish(&site.scene, PASSWORD).await;
    site.delete_and_change(json!({"tls": {"client": {"selfSigned": {}}}, "auth": with_root()})).await;
    let services = History::<Service>::start(site.scene.api()).await;
    site.apply().await;
    let ready = [conditions::READY, "True", "QuorumHealthy", ""];
    wait_condition_within(&site.scene, "db", ready, 2 * LIMIT).await;

    let args = |pod: &Pod| json!(pod)["spec"]["containers"][0]["args"].to_string();
    for seen in pods.all().iter().filter(|seen| !old.contains(&seen.object.uid())) {
        let args = args(&seen.object);
        assert!(args.contains("--client-cert-auth=true") && !args.contains("client-urls=http:"), "{args}");
    }
    for pod in site.scene.pods().await {
        assert!(args(&pod).contains("--listen-peer-urls=https:"), "{}", args(&pod));
    }
    let uid = site.scene.get("db").await.uid();
    let is_new = |service: &Service| {
        service.name_any() == "db-client"
            && service.owner_references().iter().any(|it| Some(&it.uid) == uid.as_ref())
    };
    let selector = |service: &Service| service.spec.clone().unwrap().selector;
    let open = site.scene.api::<Service>().get("db-client").await.unwrap();
    assert_ne!(
        selector(&services.first(is_new).unwrap().object),
        selector(&open),
        "it was open before the login"
    );
    tls::signed(&site.scene, "db").await;
    tls::suspend(false);
    site.has_all_keys_and_takes_another().await;
    site.finish().await;
}

#[tokio::test]
async fn a_bad_setting_in_the_new_manifest_is_rolled_back_to_what_the_volumes_record() {
    let mut site = Site::new("typo", false, None).await;
    let typos = json!({"resources": {"requests": {"cpu": "500"}}, "nodeSelector": {"pool": "typo"}});
    site.delete_and_change(typos).await;
    site.apply().await;
    rolled_back(&site.scene, "", 3).await;
    site.has_all_keys_and_takes_another().await;

    // The volumes still record the last good settings.
    site.delete_and_change(json!({})).await;
    site.apply().await;
    rolled_back(&site.scene, "", 3).await;
    site.has_all_keys_and_takes_another().await;
    site.finish().await;
}

#[tokio::test]
async fn claims_that_are_made_by_hand_stop_the_cluster_until_the_command_in_its_status_has_labelled_them() {
    let mut site = Site::new("bare", true, None).await;
    let newest = json!({"pvc": {"claimName": "backups"}, "target": {"latest": true, "allowEmpty": true}});
    site.manifest.spec.bootstrap = serde_json::from_value(json!({"restore": {"source": newest}})).unwrap();
    site.manifest.spec.tls.as_mut().unwrap().peer = None;
    let scene = &site.scene;
    let mut backup = Backup::take_and_lose(scene).await;
    for claim in backup.0.iter_mut().filter(|object| object["kind"] == "PersistentVolumeClaim") {
        claim["metadata"] = json!({"name": claim["metadata"]["name"], "annotations": {}});
    }
    backup.restore(scene, &["PersistentVolumeClaim", "Secret"], false).await;
    site.apply().await;
    let message =
        wait_condition(scene, "db", [conditions::AVAILABLE, "False", "FormerCluster", "lack their labels"])
            .await;
    site.has([0, 0, 3]).await;
    let command = message.split('`').nth(1).unwrap();
    let command = command.replace("kubectl", &format!("kubectl -n {}", scene.namespace.name()));
    site.survives("claims without labels", async { drop(sh(scene, &command).await) }).await;
    site.finish().await;
}

mod smoke {
    use super::*;

    #[tokio::test]
    async fn orphaned_members_and_restored_pods_are_adopted_without_a_restart() {
        let site = Site::new("orphan", false, Some(WhenDeleted::Delete)).await;
        let scene = &site.scene;
        let (pods, writer) = (History::<Pod>::start(scene.api()).await, Writer::start(scene, "db").await);
        site.delete(&DeleteParams::orphan()).await;
        site.survives("--cascade=orphan", site.apply()).await;
        writer.finish(scene).await;
        assert_eq!(pods.objects(), 3, "a Pod was restarted");
        let kept_it = |pod: &Pod| {
            pods.of(&pod.name_any()).iter().all(|seen| seen.object.labels().contains_key(labels::ROLE))
        };
        scene.already_all::<Pod>("no Pod has ever lost its label", |all| all.iter().all(kept_it)).await;

        let backup = Backup::take_and_lose(scene).await;
        backup.restore(scene, &["PersistentVolumeClaim", "Pod"], false).await;
        let pods = History::<Pod>::start(scene.api()).await;
        site.survives("PVCs and Pods", site.apply()).await;
        assert_eq!(pods.objects(), 3, "a Pod was restarted, or another cluster formed");

        // The worst way to delete EtcdMembers.
        let volumes: Vec<_> = site.pvcs().await.iter().map(|pvc| pvc.uid()).collect();
        let deleted = async {
            let (api, members) = (scene.api::<EtcdMember>(), scene.members().await);
            for member in &members {
                api.delete(&member.name_any(), &DeleteParams::foreground()).await.unwrap();
                let release = Patch::Merge(json!({"metadata": {"finalizers": null}}));
                api.patch(&member.name_any(), &PatchParams::default(), &release).await.unwrap();
            }
            let back = async || {
                let now = scene.members().await;
                let new = now.iter().filter(|m| members.iter().all(|old| old.uid() != m.uid())).count();
                if new >= 3 { Ok(()) } else { Err(format!("{new} new EtcdMembers")) }
            };
            eventually("the EtcdMembers are back", LIMIT, back).await.unwrap();
        };
        site.survives("EtcdMembers deleted by force", deleted).await;
        assert_eq!(site.pvcs().await.iter().map(|pvc| pvc.uid()).collect::<Vec<_>>(), volumes);

        site.delete(&DeleteParams::orphan()).await;
        scene
            .api::<EtcdMember>()
            .delete_collection(&DeleteParams::default(), &ListParams::default())
            .await
            .unwrap();
        site.has([0, 0, 3]).await;
        site.survives("orphaned EtcdMembers deleted", site.apply()).await;

        site.delete(&DeleteParams::default()).await;
        site.has([0, 0, 0]).await;
        site.finish().await;
    }
}

mod slow {
    use super::*;

    #[tokio::test]
    async fn bare_volumes_are_enough_and_too_few_of_them_name_the_steps() {
        let site = Site::new("moved", false, None).await;
        let scene = &site.scene;
        // As in another Kubernetes cluster: nothing but the PVCs and the manifest.
        let backup = Backup::take_and_lose(scene).await;
        backup.restore(scene, &["PersistentVolumeClaim"], false).await;
        site.survives("bare volumes", site.apply()).await;

        let backup = Backup::take_and_lose(scene).await;
        velero::restore(scene, &backup.0[0], false).await;
        site.apply().await;
        wait_condition(scene, "db", [conditions::DEGRADED, "True", "QuorumLost", "put their PVCs back"])
            .await;
        site.survives("two volumes of three", velero::restore(scene, &backup.0[1], false)).await;

        let backup = Backup::take_and_lose(scene).await;
        velero::restore(scene, &backup.0[0], false).await;
        site.apply().await;
        wait_condition(scene, "db", [conditions::DEGRADED, "True", "QuorumLost", "recover db --from"]).await;
        let request = format!("{} force allow-old-revision", scene.members().await[0].name_any());
        site.survives("one volume of three", async {
            drop(scene.annotate("db", labels::RECOVER_FROM, Some(&request)).await)
        })
        .await;
        site.finish().await;
    }

    #[tokio::test]
    async fn two_clusters_and_another_restore_source_stop_until_a_person_chooses() {
        let site = Site::new("ambiguous", false, None).await;
        let scene = &site.scene;
        // The EtcdCluster comes back before all else, and forms a new cluster.
        let backup = Backup::take_and_lose(scene).await;
        site.apply().await;
        converged(scene, "db", 3, LIMIT).await;
        let new: BTreeSet<String> = scene.members().await.iter().map(|member| member.name_any()).collect();
        backup.restore(scene, &["PersistentVolumeClaim", "Pod"], false).await;
        wait_condition(
            scene,
            "db",
            [conditions::DEGRADED, "True", "FormerCluster", "not members of the running cluster"],
        )
        .await;
        let serve = async || {
            let ready = scene
                .pods()
                .await
                .iter()
                .filter(|pod| etcd_operator_kubernetes::convert::pod_status::is_ready(pod))
                .count();
            if ready == 6 { Ok(()) } else { Err(format!("{ready} Pods are Ready")) }
        };
        eventually("both clusters serve", LIMIT, serve).await.unwrap();
        // The Pods come back with their labels, and nothing makes them wait for the operator.
        let only_new = async || {
            let pods = scene.pods().await;
            let labelled = pods.iter().filter(|pod| pod.labels().contains_key(labels::ROLE));
            let seen = [labelled.map(|pod| pod.name_any()).collect(), behind(scene, "db-client").await?];
            seen.iter()
                .all(|names| *names == new)
                .then_some(())
                .ok_or(format!("labelled, selected: {seen:?}"))
        };
        eventually("the client Service selects only the new cluster", LIMIT, only_new).await.unwrap();

        site.delete(&DeleteParams::default()).await;
        site.has([0, 3, 6]).await;
        site.apply().await;
        wait_condition(
            scene,
            "db",
            [conditions::AVAILABLE, "False", "FormerCluster", "hold different clusters"],
        )
        .await;
        site.delete(&DeleteParams::default()).await;
        for member in &new {
            let mark = Patch::Merge(json!({"metadata": {"annotations": {labels::LEFT_BEHIND: "true"}}}));
            scene
                .api::<PersistentVolumeClaim>()
                .patch(&format!("data-{member}"), &PatchParams::default(), &mark)
                .await
                .unwrap();
        }

        let mut restoring = site.manifest.clone();
        let source = json!({"restore": {"source": {"pvc": {"claimName": "snapshots", "subPath": "a.db"}}}});
        restoring.spec.bootstrap = serde_json::from_value(source).unwrap();
        scene.create_alone(&restoring).await;
        wait_condition(
            scene,
            "db",
            [conditions::AVAILABLE, "False", "FormerCluster", "create it without bootstrap"],
        )
        .await;
        site.delete(&DeleteParams::default()).await;
        site.has([0, 3, 6]).await;

        site.apply().await;
        wait_condition(scene, "db", [conditions::READY, "True", "QuorumHealthy", ""]).await;
        site.has_all_keys_and_takes_another().await;
        site.has([3, 3, 6]).await;
        site.finish().await;
    }
}
