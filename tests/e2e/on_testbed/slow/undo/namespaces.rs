//! One of eight deleted namespaces comes back under a real API server and its controllers, from etcd and from a snapshot file.

use std::{path::Path, process::Stdio};

use etcd_operator_testbed::reserve_port;

use super::*;

const NAMESPACES: [&str; 8] = ["a", "b", "c", "shop", "pods", "f", "g", "workshop"];

/// A Kubernetes that keeps its data in the etcd under test.
struct Tenant<'a> {
    scene: &'a Scene,
    folder: &'a Path,
    api: Api<ConfigMap>,
}

impl Tenant<'_> {
    async fn kubectl(&self, script: &str) -> String {
        run_script(self.scene, &format!("export KUBECONFIG={}/kubeconfig\n{script}", self.folder.display()))
            .await
    }

    async fn list_uids(&self) -> String {
        let columns = "-o custom-columns=KIND:.kind,NAME:.metadata.name,UID:.metadata.uid";
        self.kubectl(&format!(
            "kubectl -n shop get deployments,replicasets,services,secrets,roles,pvc {columns}"
        ))
        .await
    }

    /// Fills the namespaces, and returns the UIDs in `shop`.
    async fn fill(&self) -> String {
        let script = format!(
            "for ns in {}; do
               kubectl create namespace $ns
               kubectl -n $ns create deployment web --image=web --replicas=2
               kubectl -n $ns expose deployment web --port=80
               kubectl -n $ns create secret generic db --from-literal=password=s3cret
               kubectl -n $ns create role reader --verb=get --resource=pods
             done
             for n in 1 2 3; do kubectl -n shop create configmap n$n --from-literal=colour=blue; done
             until [ \"$(kubectl get pods -A -o name | wc -l)\" = 16 ]; do sleep 1; done",
            NAMESPACES.join(" ")
        );
        self.kubectl(&script).await;
        self.list_uids().await
    }

    /// Deletes all eight beside a writer, runs `bring_back`, and checks that exactly `shop` is back.
    async fn delete_and(&self, uids: &str, bring_back: impl Future<Output = ()>) {
        let client = self.api.clone().into_client();
        let resource = ApiResource::from_gvk(&GroupVersionKind::gvk("", "v1", "ConfigMap"));
        let maps = Api::<DynamicObject>::namespaced_with(client, "shop", &resource);
        let written = RefCell::new(Vec::new());
        let write = async {
            loop {
                let (_, name) = kube_apiserver::create(&self.api).await.expect("no request fails");
                written.borrow_mut().push(name);
                sleep(Duration::from_millis(100)).await;
            }
        };
        let story = async {
            self.kubectl(&format!("kubectl delete namespace {} --timeout=5m", NAMESPACES.join(" "))).await;
            let version = maps.list(&ListParams::default()).await.unwrap().metadata.resource_version.unwrap();
            bring_back.await;
            // A wrong order would have the garbage collector delete objects by now.
            sleep(Duration::from_secs(5)).await;
            add(&maps, json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "last"}}))
                .await
                .unwrap();
            assert_eq!(watch_additions(&maps, version, "last").await, ["kube-root-ca.crt", "n1", "n2", "n3"]);
        };
        tokio::select! {
            () = Box::pin(story) => {}
            () = write => {}
        }
        assert_eq!(self.list_uids().await, uids);
        let namespaces =
            self.kubectl("kubectl get namespaces --no-headers | grep -v '^kube-\\|^default'").await;
        assert_eq!(Vec::from_iter(namespaces.split_whitespace())[..2], ["shop", "Active"]);
        assert_eq!(namespaces.lines().count(), 1, "{namespaces}");
        let stored = Vec::from_iter(
            self.api.list(&ListParams::default()).await.unwrap().iter().map(ConfigMap::name_any),
        );
        assert_eq!(
            written.into_inner().into_iter().find(|name| !stored.contains(name)),
            None,
            "a write is lost"
        );
    }
}

#[tokio::test]
async fn two_commands_bring_one_back_without_a_backup_and_a_diff_names_the_writer() {
    let tls = tls::on();
    let scene = Scene::new("undo-namespace").await;
    scene.aged_cluster("db", 1).await;
    let folder = scene.testbed.folder(scene.namespace.name()).unwrap();
    kube_apiserver::certify(&folder, &tls.old);
    fs::write(folder.join("ca.pem"), tls.old.pem()).unwrap();
    let (process, api) = kube_apiserver::start(&scene, &folder, "db-client");
    eventually("a write", LIMIT, async || kube_apiserver::create(&api).await).await.unwrap();
    let controllers = kube_apiserver::start_controllers(&scene, &folder);
    let tenant = Tenant { scene: &scene, folder: &folder, api };
    let uids = tenant.fill().await;

    let (revision, _) = kube_apiserver::create(&tenant.api).await.unwrap();
    let edits = r#"kubectl -n shop patch configmap n1 -p '{"data":{"colour":"red"}}'
        kubectl -n shop patch secret db -p '{"stringData":{"password":"s4cret"}}'; kubectl -n shop scale deployment web --replicas=3"#;
    tenant.kubectl(edits).await;
    let diff = run_script(&scene, &format!("kubectl etcd diff db --at {revision} --match '**/shop/*'")).await;
    println!("{diff}");
    for text in [
        "ConfigMap shop/n1, last written by kubectl-patch",
        "-   colour: blue\n+   colour: red",
        "Secret shop/db",
    ] {
        assert!(diff.contains(text), "{text}");
    }
    assert!(!diff.contains("s3cret") && !diff.contains("s4cret"));

    let bring_back = async {
        let shown = run_script(&scene, "kubectl etcd history db --deletes").await;
        let mut lines =
            shown.lines().skip_while(|line| !line.ends_with("/registry/namespaces/shop with its objects"));
        let undo =
            lines.nth(1).and_then(|line| line.strip_prefix("  undo: ")).unwrap_or_else(|| panic!("{shown}"));
        println!("{shown}\n{}", run_script(&scene, &format!("{undo} --yes")).await);
    };
    tenant.delete_and(&uids, bring_back).await;
    drop((process, controllers));
    scene.finish().await;
}

#[tokio::test]
async fn one_comes_back_from_a_file_into_an_etcd_that_no_operator_manages() {
    let scene = Scene::without_operator("undo-file").await;
    let folder = scene.testbed.folder(scene.namespace.name()).unwrap();
    let [client, peer] = [(); 2].map(|()| format!("http://{}", reserve_port([127, 0, 0, 1]).unwrap()));
    let mut etcd = tokio::process::Command::new(scene.testbed.etcd_tool("etcd", VERSION).unwrap());
    etcd.args([
        "--listen-client-urls",
        &client,
        "--advertise-client-urls",
        &client,
        "--listen-peer-urls",
        &peer,
    ]);
    let etcd = etcd.current_dir(&folder).stderr(Stdio::null()).kill_on_drop(true).spawn().unwrap();
    let (process, api) = kube_apiserver::start_on(&scene, &folder, &client);
    eventually("a write", LIMIT, async || kube_apiserver::create(&api).await).await.unwrap();
    let controllers = kube_apiserver::start_controllers(&scene, &folder);
    let tenant = Tenant { scene: &scene, folder: &folder, api };
    let uids = tenant.fill().await;

    let (etcdctl, file) = (scene.testbed.etcd_tool("etcdctl", VERSION).unwrap(), folder.join("nightly.db"));
    let (file, flags) = (file.display(), format!("--endpoints {client}"));
    run_script(&scene, &format!("{} {flags} snapshot save {file}", etcdctl.display())).await;
    let patterns = "--match /registry/namespaces/shop --match '/registry/*/**/shop/*'";
    let restore = format!("kubectl etcd restore {flags} --from {file} {patterns} --only-missing --yes");
    tenant.delete_and(&uids, async { println!("{}", run_script(&scene, &restore).await) }).await;
    drop((process, controllers, etcd));
    scene.finish().await;
}
