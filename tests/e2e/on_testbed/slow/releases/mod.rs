//! Upgrades from the last release: its operator works under its own CRDs, and today's operator takes over. `hack/releases`
//! builds the release. These tests replace the CRDs, so each has a testbed to itself. What older releases stored is in
//! `tests/fixtures/stored`.

mod at_rest;
mod backups;
mod in_progress;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::process::Command;

use etcd_operator_api::{EtcdMember, labels};
use etcd_operator_testbed::image::Image;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt as _;

use super::operation_failpoints::ask;
use crate::support::converged::settled;
use crate::support::failpoint_chain::IDENTITY;
use crate::support::history::History;
use crate::support::{LIMIT, Scene, replace_crds};

struct Release {
    name: String,
    folder: PathBuf,
}

impl Release {
    fn last() -> Self {
        let script = concat!(env!("CARGO_MANIFEST_DIR"), "/../../hack/releases");
        let printed = Command::new(script).arg("--print-dir").output().unwrap().stdout;
        let folder = PathBuf::from(String::from_utf8(printed).unwrap().trim_end());
        assert!(folder.is_dir(), "the last release is missing: run hack/releases");
        Self { name: folder.file_name().unwrap().display().to_string(), folder }
    }

    /// Namespaces without an operator, in a Kubernetes that has the CRDs and the image of this release.
    async fn scenes(&self, names: &[&str]) -> Vec<Scene> {
        let mut scenes = Vec::new();
        for name in names {
            scenes.push(Scene::without_operator(&format!("{name}-{}", self.name.replace('.', "-"))).await);
        }
        replace_crds(&scenes[0].testbed, &self.folder.join("crds")).await;
        self.load_image(&scenes[0]).await;
        scenes
    }

    fn image(&self) -> String {
        format!("etcd-operator:{}", self.name)
    }

    /// Helper Pods run the agent. So do waiting members, and they would get a second Pod without the image.
    async fn load_image(&self, scene: &Scene) {
        let archive =
            scene.testbed.folder(&format!("{}-image", scene.namespace.name())).unwrap().join("agent.tar");
        let agent = self.folder.join("etcd-operator-agent");
        Image::new(self.image())
            .user("65532:65532")
            .file("/etcd-operator-agent", agent, 0o755)
            .write(&archive)
            .unwrap();
        scene.testbed.load_image(&archive).await.unwrap();
    }

    /// Starts the operator of this release, instead of one that runs.
    async fn start(&self, scene: &mut Scene, failpoint: &str) {
        if let Some(running) = &mut scene.operator {
            running.kill().await.unwrap();
        }
        let env = [("OPERATOR_IMAGE", &*self.image()), ("ETCD_OPERATOR_FAILPOINTS", failpoint), IDENTITY];
        scene.operator = Some(scene.another_build(&self.folder.join("etcd-operator"), &env));
    }
}

/// Waits until the status reports `n` members and nothing to do. `converged` also expects the objects of today's operator.
async fn rests(scene: &Scene, name: &str, n: usize) {
    let what = format!("{name} in {} rests with {n} members", scene.namespace.name());
    scene.wait_within(name, &what, LIMIT, |cluster| settled(cluster, n).is_ok()).await;
}

/// Records the Pods of a namespace, to tell how often each member was restarted.
struct Restarts(History<Pod>);

impl Restarts {
    async fn watch(scene: &Scene) -> Self {
        Self(History::start(scene.api()).await)
    }

    /// Checks that each present member of the cluster got so many new Pods, that no container restarted once it was ready, and
    /// that so many members have left. A replacement would otherwise pass as no restart.
    async fn check(&self, scene: &Scene, cluster: &str, wanted: usize, left: usize) {
        let of_cluster = |member: &EtcdMember| member.spec.cluster_name == cluster;
        let present =
            BTreeSet::from_iter(scene.members().await.into_iter().filter(of_cluster).map(|m| m.name_any()));
        let is_member = |pod: &Pod| {
            pod.labels().get(labels::CLUSTER).is_some_and(|name| name == cluster)
                && pod.owner_references().iter().any(|owner| owner.kind == "EtcdMember")
        };
        let ever = BTreeSet::from_iter(
            self.0.all().iter().map(|seen| &seen.object).filter(|pod| is_member(pod)).map(Pod::name_any),
        );
        assert_eq!(
            (&ever - &present).len(),
            left,
            "in {}, {ever:?} became {present:?}",
            scene.namespace.name()
        );
        for name in present {
            let mut pods = BTreeMap::<_, BTreeSet<i32>>::new();
            for seen in self.0.of(&name) {
                let counts = pods.entry(seen.object.uid()).or_default();
                let containers = seen.object.status.and_then(|status| status.container_statuses);
                counts.extend(containers.iter().flatten().filter(|c| c.ready).map(|c| c.restart_count));
            }
            let right = pods.len() == wanted + 1 && pods.values().all(|counts| counts.len() <= 1);
            assert!(right, "{name} in {}: not {wanted} restarts: {pods:?}", scene.namespace.name());
        }
    }
}
