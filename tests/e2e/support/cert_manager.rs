//! The real cert-manager controllers, for one test's namespace. The CRDs are cluster-wide, so a lock separates the tests that
//! need them from the tests that need them absent.

use std::fs::{self, File};
use std::process::Stdio;

use serde_json::json;
use tokio::process::{Child, Command};

use super::{Scene, certificates::Ca, tools::tool};

/// One test's turn. The controllers stop when it is dropped.
pub struct CertManager {
    controllers: Option<Child>,
    /// Whether other tests may use the CRDs at the same time.
    shared: bool,
    _turn: File,
}

const KINDS: [&str; 4] = ["certificates", "certificaterequests", "issuers", "clusterissuers"];

fn remove_crds() -> bool {
    let mut kubectl = std::process::Command::new("kubectl");
    kubectl.args(["delete", "crd", "--ignore-not-found", "--timeout=2m"]).stdout(Stdio::null());
    kubectl.args(KINDS.map(|kind| format!("{kind}.cert-manager.io"))).status().is_ok_and(|end| end.success())
}

fn turn(scene: &Scene) -> File {
    File::create(scene.testbed.folder("cert-manager").unwrap().join("turn")).unwrap()
}

impl CertManager {
    /// Installs cert-manager for a test that never needs it absent. Several such tests run at once.
    pub async fn present(scene: &Scene) -> Self {
        let turn = turn(scene);
        turn.lock_shared().unwrap();
        let mut manager = Self { controllers: None, shared: true, _turn: turn };
        manager.install(scene).await;
        manager
    }

    /// Waits for the turn. cert-manager is not installed then, even if a test was killed in its turn.
    pub fn absent(scene: &Scene) -> Self {
        let turn = turn(scene);
        turn.lock().unwrap();
        assert!(remove_crds(), "cert-manager's CRDs cannot be deleted");
        Self { controllers: None, shared: false, _turn: turn }
    }

    /// Applies the CRDs and starts the controllers. Their log is beside those of the testbed.
    pub async fn install(&mut self, scene: &Scene) {
        let program = tool("cert-manager");
        for kind in KINDS {
            let crd =
                program.with_file_name("cert-manager-crds").join(format!("cert-manager.io_{kind}.yaml"));
            scene.testbed.apply(&fs::read_to_string(crd).unwrap()).await.unwrap();
        }
        let log = format!("cert-manager-{}.log", scene.namespace.name());
        let log = File::create(scene.testbed.logs().join(log)).unwrap();
        let mut command = Command::new(program);
        command.arg(scene.namespace.name()).stdout(Stdio::null()).stderr(log).kill_on_drop(true);
        self.controllers = Some(command.spawn().unwrap());
    }
}

impl Drop for CertManager {
    fn drop(&mut self) {
        if self.controllers.take().is_some() && !self.shared {
            // If this fails, the next turn tries again.
            remove_crds();
        }
    }
}

/// Creates an Issuer that signs with this authority.
pub async fn issuer(scene: &Scene, name: &str, ca: &Ca) {
    let metadata = json!({"name": name, "namespace": scene.namespace.name()});
    let secret = json!({"apiVersion": "v1", "kind": "Secret", "metadata": metadata,
        "stringData": {"tls.crt": ca.pem(), "tls.key": ca.key()}});
    let issuer = json!({"apiVersion": "cert-manager.io/v1", "kind": "Issuer", "metadata": metadata,
        "spec": {"ca": {"secretName": name}}});
    for object in [secret, issuer] {
        scene.testbed.apply(&object.to_string()).await.unwrap();
    }
}
