//! The etcd of Milvus, of APISIX and of kamaji-etcd moves in by the commands of `docs/migration.md`, beside a running
//! operator. Then all members restart and are replaced, under a client that holds a lease and one that writes.

use std::fs;
use std::os::unix::fs::{PermissionsExt as _, chown};
use std::path::PathBuf;

use etcd_client::{Certificate, Identity, TlsOptions};
use etcd_operator_api::{EtcdCluster, EtcdSnapshotSchedule, labels, names};
use etcd_operator_testbed::{ObjectStore, eventually};
use k8s_openapi::api::core::v1::{ConfigMap, Pod, Secret};
use kube::ResourceExt as _;
use kube::api::PostParams;
use serde_json::{Value, json};

use super::session::Session;
use super::{sources, tool};
use crate::plugin::plugin;
use crate::support::identity::{gone, identities};
use crate::support::shell::{commands, sh};
use crate::support::writer::Writer;
use crate::support::{LIMIT, SETTLE, Scene, VERSION, etcd, snapshots, tls};
use crate::takeover::{ready, settled};

const PAGE: &str = include_str!("../../../../docs/migration.md");
const BITNAMI: &str = include_str!("../../../../src/migrate/fixtures/bitnami.yaml");
const MEMBERS: [&str; 3] = ["db-0", "db-1", "db-2"];

/// The Helm release `store`, and the part of the page that is about it.
struct Release {
    scene: Scene,
    folder: PathBuf,
    recipe: String,
}

fn objects(scene: &Scene, fixture: &str) -> Vec<Value> {
    let list: Value = serde_saphyr::from_str(&sources::runnable(scene, fixture)).unwrap();
    list["items"].as_array().unwrap().clone()
}

impl Release {
    async fn new(prefix: &str, heading: &str) -> Self {
        let mut scene = Scene::without_operator(prefix).await;
        scene.start(&[snapshots::IMAGE]).await;
        let namespace = scene.namespace.name();
        let folder = scene.testbed.folder(&format!("{namespace}-release")).unwrap();
        let recipe =
            PAGE.split("\n## ").find(|part| part.starts_with(heading)).unwrap().replace("shop", namespace);
        Self { scene, folder, recipe }
    }

    /// Installs a chart with these etcd objects. The template `address` is what the chart tells its application.
    async fn install(&self, mut objects: Vec<Value>, values: Value, address: &str) {
        for object in &mut objects {
            object["metadata"]["labels"] = json!({labels::NAME: "etcd", labels::INSTANCE: "store"});
        }
        let etcd =
            format!("{{{{ if .Values.etcd.enabled }}}}\n{}\n{{{{ end }}}}", sources::documents(&objects));
        let client = format!(
            "apiVersion: v1\nkind: ConfigMap\nmetadata:\n  name: client\ndata:\n  address: {address}"
        );
        fs::create_dir_all(self.folder.join("chart/templates")).unwrap();
        for (file, text) in [
            ("Chart.yaml", "{apiVersion: v2, name: store, version: 1.0.0}".to_owned()),
            ("values.yaml", values.to_string()),
            ("templates/etcd.yaml", etcd),
            ("templates/client.yaml", client),
        ] {
            fs::write(self.folder.join("chart").join(file), text).unwrap();
        }
        self.run(&format!("helm -n {} install store $CHART", self.scene.namespace.name())).await;
        for pod in MEMBERS {
            ready(&self.scene, pod).await;
        }
    }

    async fn run(&self, line: &str) -> String {
        sh(&self.scene, &format!("cd {}; CHART=./chart VERSION=1.0.0; {line}", self.folder.display())).await
    }

    /// Saves a YAML block of the recipe.
    fn save(&self, block: usize, file: &str) -> Value {
        let text = self.recipe.split("```yaml\n").nth(block + 1).unwrap().split("```").next().unwrap();
        fs::write(self.folder.join(file), text).unwrap();
        serde_saphyr::from_str(text).unwrap()
    }

    /// The address that the application has now.
    async fn address(&self) -> String {
        let client = self.scene.already::<ConfigMap>("client", "Helm has written it", |_| true).await;
        client.data.unwrap()["address"].clone()
    }

    /// Follows the recipe for a subchart up to the migration. Returns the command that follows the migration.
    async fn detach(&self, block: usize, session: &Session) -> String {
        self.save(block, "etcd.yaml");
        let mut lines = commands(&self.recipe);
        let last = lines.pop().unwrap();
        for line in lines {
            self.run(&line).await;
        }
        session.dial(self.address().await);
        last
    }

    /// The metadata of everything that a migration or the operator may create or change.
    async fn inventory(&self) -> Value {
        let kinds =
            "secrets,services,configmaps,pdb,pvc,pods,etcdclusters.etcd-operator.cozystack.io,etcdmembers";
        let all = self.run(&format!("kubectl -n {} get {kinds} -o json", self.scene.namespace.name())).await;
        let all: Value = serde_json::from_str(&all).unwrap();
        let fields = ["name", "uid", "labels", "annotations", "ownerReferences", "finalizers"];
        all["items"]
            .as_array()
            .unwrap()
            .iter()
            .map(|item| json!(fields.map(|field| &item["metadata"][field])))
            .collect()
    }

    /// Interrupts a migration before the point of no return, and waits until the operator has seen the cluster.
    async fn interrupt(&self, line: &str) {
        let said = tool(&self.scene, line, true).await.unwrap_err();
        assert!(said.contains("give each Pod to its EtcdMember\n  delete StatefulSet"), "{said}");
        assert!(
            said.contains("move all clients to db-client.") && !said.contains("securityContext"),
            "{said}"
        );
        let is_seen = |cluster: &EtcdCluster| json!(cluster.status).to_string().contains("ReconcilePaused");
        let cluster = self.scene.wait("db", "the operator reports the pause", is_seen).await;
        if cluster.spec.options.is_some_and(|options| options.jwt.is_some()) {
            self.scene.wait::<Secret>(&names::jwt_key("db"), "the operator copies the key", |_| true).await;
        }
    }

    async fn interrupt_and_roll_back(&self, line: &str) {
        let before = self.inventory().await;
        self.interrupt(line).await;
        tool(&self.scene, &format!("{line} --rollback"), false).await.unwrap();
        eventually("every object as it was, and no other", SETTLE, async || {
            let now = self.inventory().await;
            if now == before { Ok(()) } else { Err(format!("{now}\ninstead of\n{before}")) }
        })
        .await
        .unwrap();
    }

    /// Migrates, and runs the command that the tool prints last.
    async fn migrate_and_restart(&self, line: &str) {
        let scene = &self.scene;
        let said = tool(scene, line, false).await.unwrap();
        assert!(said.contains("checked: same cluster ID, members and data"), "{said}");
        let members = identities(scene).await;
        let restart = said.trim_end().rsplit_once("kubectl etcd ").unwrap().1;
        let restart = restart.strip_prefix(&format!("-n {} ", scene.namespace.name())).unwrap();
        plugin(scene, &Vec::from_iter(restart.split(' ').map(str::to_owned))).await.0.unwrap();
        for name in MEMBERS {
            let is_new = |pod: &Pod| pod.annotations().contains_key(labels::MEMBER_GENERATION);
            scene.wait_within(name, "a new Pod", LIMIT, is_new).await;
            ready(scene, name).await;
        }
        settled(scene, "db", 3).await;
        assert_eq!(identities(scene).await, members, "each member has found its data");
        let retains = |cluster: &EtcdCluster| cluster.spec.storage.when_deleted.is_none();
        scene.already("db", "the volumes outlive the cluster", retains).await;
    }

    async fn replace_all_members(self, session: Session, writer: Writer) {
        session.dial(self.address().await);
        let namespace = self.scene.namespace.name();
        for member in MEMBERS {
            self.run(&format!("kubectl -n {namespace} delete etcdmember {member} --wait=false")).await;
            gone(&self.scene, member).await;
            settled(&self.scene, "db", 3).await;
        }
        assert!(self.address().await.contains("db-client."));
        session.finish().await;
        writer.finish(&self.scene).await;
        self.scene.finish().await;
    }
}

const APPLY: &str = "etcd-migrate --statefulset db --apply";

#[tokio::test]
async fn milvus_leaves_its_pod_addresses_and_a_schedule_runs_meanwhile() {
    let release = Release::new("milvus", "Milvus").await;
    let scene = &release.scene;
    let store = snapshots::prepare(scene).await;
    let mut all = objects(scene, BITNAMI);
    all.retain(|object| object["kind"] != "PodDisruptionBudget");
    let pod = &mut all.last_mut().unwrap()["spec"]["template"]["spec"];
    pod["securityContext"] = json!({"fsGroup": 1001});
    pod["containers"][0]["securityContext"] =
        json!({"runAsUser": 1001, "runAsNonRoot": true, "allowPrivilegeEscalation": false});
    let variables = [
        ("ETCD_AUTO_COMPACTION_MODE", "revision"),
        ("ETCD_AUTO_COMPACTION_RETENTION", "1000"),
        ("ETCD_HEARTBEAT_INTERVAL", "500"),
        ("ETCD_ELECTION_TIMEOUT", "2500"),
    ];
    let variables = variables.map(|(name, value)| json!({"name": name, "value": value}));
    pod["containers"][0]["env"].as_array_mut().unwrap().extend(variables);
    sources::with_jwt(scene, &mut all).await;
    let values = json!({"etcd": {"enabled": true}, "externalEtcd": {"enabled": false}});
    let address = "{{ if .Values.externalEtcd.enabled }}{{ first .Values.externalEtcd.endpoints }}\
        {{ else }}db-0.db-headless.{{ .Release.Namespace }}.svc.cluster.local:2379{{ end }}";
    release.install(all, values, address).await;
    let session = Session::start(release.address().await, None).await;
    let writer = Writer::through(scene, "db", "db").await;

    let last = release.detach(0, &session).await;
    release.interrupt_and_roll_back(APPLY).await;
    release.interrupt(APPLY).await;
    let spec = json!({"clusterRef": {"name": "db"}, "schedule": "0 0 1 1 *", "destination": snapshots::location(&store, "saved")});
    let schedule = EtcdSnapshotSchedule::new("yearly", serde_json::from_value(spec).unwrap());
    scene.api().create(&PostParams::default(), &schedule).await.unwrap();
    let rest = async {
        release.migrate_and_restart(APPLY).await;
        release.run(&last).await;
    };
    let (stored, ()) = tokio::join!(crate::schedules::missed(scene, None), Box::pin(rest));
    assert!(snapshots::file(&store, &stored.name).exists());
    release.replace_all_members(session, writer).await;
}

#[tokio::test]
async fn apisix_keeps_its_user_on_volumes_that_no_other_user_can_read() {
    let release = Release::new("apisix", "Milvus").await;
    let (scene, namespace) = (&release.scene, release.scene.namespace.name());
    let store = snapshots::prepare(scene).await;
    // The testbed's own volumes honour fsGroup. Three more are for the new members.
    let uid =
        release.run(&format!("kubectl get namespace {namespace} -o 'jsonpath={{.metadata.uid}}'")).await;
    for n in 0..6 {
        let path = release.folder.join(format!("volume-{n}"));
        fs::create_dir_all(&path).unwrap();
        chown(&path, Some(1001), None).unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o700)).unwrap();
        let owner = json!({"apiVersion": "v1", "kind": "Namespace", "name": namespace, "uid": uid});
        let volume = json!({"apiVersion": "v1", "kind": "PersistentVolume",
            "metadata": {"name": format!("{namespace}-{n}"), "ownerReferences": [owner]},
            "spec": {"capacity": {"storage": "1Gi"}, "accessModes": ["ReadWriteOnce"], "storageClassName": namespace, "hostPath": {"path": path}}});
        scene.testbed.apply(&volume.to_string()).await.unwrap();
    }
    let mut all = objects(scene, BITNAMI);
    let set = &mut all.last_mut().unwrap()["spec"];
    set["template"]["spec"]["securityContext"] = json!({"fsGroup": 1001, "fsGroupChangePolicy": "Always"});
    set["volumeClaimTemplates"][0]["spec"]["storageClassName"] = json!(namespace);
    let values = json!({"etcd": {"enabled": true}, "externalEtcd": {"user": "root"}});
    let address = "{{ if .Values.etcd.enabled }}http://db.{{ .Release.Namespace }}.svc.cluster.local:2379\
        {{ else if .Values.externalEtcd.user }}{{ fail \"etcd has no users\" }}{{ else }}{{ first .Values.externalEtcd.host }}{{ end }}";
    release.install(all, values, address).await;
    let session = Session::start(release.address().await, None).await;
    let writer = Writer::through(scene, "db", "db").await;

    let last = release.detach(1, &session).await;
    // The template names no user. Bitnami's image would have written these files as 1001, and etcd's own did as root.
    release.run("chown -R 1001 volume-*").await;
    let backup = format!(
        "--agent-image {} --backup-s3-endpoint {} --backup-s3-bucket {} --backup-s3-force-path-style --backup-s3-credentials-secret s3",
        snapshots::IMAGE.1,
        store.endpoint(),
        ObjectStore::BUCKET
    );
    release.migrate_and_restart(&format!("{APPLY} {backup}")).await;
    let is_user = |pod: &Pod| json!(pod.spec)["securityContext"]["runAsUser"] == 1001;
    scene
        .wait_all::<Pod>("three members as user 1001", |pods| pods.len() == 3 && pods.iter().all(is_user))
        .await;
    release.run(&last).await;
    release.replace_all_members(session, writer).await;
}

/// Does cert-manager's part for kamaji-etcd with these values.
async fn issue(scene: &Scene, values: &Value) {
    let (ca, namespace) = (&tls::on().old, scene.namespace.name());
    let pods = |domain: &str| MEMBERS.map(|pod| format!("{pod}.db.{namespace}.{domain}")).to_vec();
    // The test's writer verifies a name under `db.ns.svc`.
    let server = vec![format!("db-client.{namespace}.svc.cluster.local"), "*.db.ns.svc".to_owned()];
    for (kind, user, mut names) in
        [("server", "db", server), ("peer", "db", pods("svc")), ("client", "root", vec![])]
    {
        names.extend(pods("svc.cluster.local"));
        let more = values["certManager"][format!("{kind}Cert")]["additionalDnsNames"].as_array();
        let more = more.into_iter().flatten().filter_map(Value::as_str);
        let pair = ca.sign_for(
            user,
            &Vec::from_iter(names.iter().map(String::as_str).chain(more).chain(["127.0.0.1"])),
        );
        let secret = json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": format!("db-{kind}-certs"), "namespace": namespace},
            "stringData": {"tls.crt": pair.certificate, "tls.key": pair.key, "ca.crt": ca.pem()}});
        scene.testbed.apply(&secret.to_string()).await.unwrap();
    }
}

#[tokio::test]
async fn kamaji_etcd_moves_in_with_mtls_and_authentication() {
    let ca = &tls::on().old;
    let release = Release::new("kamaji", "kamaji-etcd").await;
    let scene = &release.scene;
    issue(scene, &Value::Null).await;
    let all = objects(scene, include_str!("../../../../src/migrate/fixtures/kamaji-etcd.yaml"));
    let values = json!({"etcd": {"enabled": true}, "datastore": {"headless": true}});
    let address = "https://{{ if .Values.datastore.headless }}db-0.db{{ else }}db-client{{ end }}.{{ .Release.Namespace }}.svc.cluster.local:2379";
    release.install(all, values, address).await;
    let root = ca.sign_for("root", &[]);
    let identity = Identity::from_pem(root.certificate, root.key);
    let options = TlsOptions::new().ca_certificate(Certificate::from_pem(ca.pem())).identity(identity);
    let session = Session::start(release.address().await, Some(options)).await;
    let (endpoint, flags) = (release.address().await, tls::etcdctl());
    for step in [
        "user add root --no-password",
        "role add root",
        "user grant-role root root",
        "user add anyone --no-password",
        "user grant-role anyone root",
        "auth enable",
    ] {
        let words = Vec::from_iter(flags.iter().map(String::as_str).chain(step.split(' ')));
        scene.testbed.etcdctl(VERSION, &[&endpoint], &words).await.unwrap();
    }
    let writer = Writer::start(scene, "db").await;

    let refused = async |cause: &str| {
        let said = tool(scene, "etcd-migrate --statefulset db", false).await.unwrap_err();
        assert!(said.contains(cause) && !said.contains("permission denied"), "{said}");
    };
    refused("projected volume").await;
    issue(scene, &release.save(0, "etcd.yaml")).await;
    release.save(1, "mounts.yaml");
    for line in commands(&release.recipe) {
        if line.contains("auth disable") {
            refused("root user was created without a password").await;
        }
        release.run(&line).await;
        session.dial(release.address().await);
    }
    let line = format!("{APPLY} --auth-secret db-root");
    release.interrupt_and_roll_back(&line).await;
    release.migrate_and_restart(&line).await;
    assert!(etcd::ask(scene, "db", &["get", "key", "--user=root:wrong"]).await.is_err(), "etcd is open");
    release.replace_all_members(session, writer).await;
}
