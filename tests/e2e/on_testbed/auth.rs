//! Authentication: enabled by an operator that keeps crashing, then a password change and a member replacement.

use etcd_operator_api::{AuthSpec, EtcdCluster, EtcdMember, conditions, labels};
use etcd_operator_testbed::eventually;
use k8s_openapi::api::core::v1::{LocalObjectReference, Pod, Secret};
use k8s_openapi::api::events::v1::Event;
use kube::ResourceExt as _;
use kube::api::{DeleteParams, ListParams, Patch, PatchParams};
use serde_json::json;

use crate::support::converged::{behind, converged, wait_condition, wait_condition_within, wait_status};
use crate::support::failpoint_chain::{IDENTITY, run};
use crate::support::history::History;
use crate::support::identity::{gone, identities, pod};
use crate::support::{LIMIT, SETTLE, Scene, data_dir, etcd, spec, tls};

const FIRST: &str = "f1rst-passw0rd";
const SECOND: &str = "s3cond-passw0rd";

/// Puts the password into the Secret that the cluster names.
pub(crate) async fn wish(scene: &Scene, password: &str) {
    let secret = json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "db-root"},
        "type": "kubernetes.io/basic-auth", "stringData": {"username": "root", "password": password}});
    let params = PatchParams::apply("test").force();
    scene.api::<Secret>().patch("db-root", &params, &Patch::Apply(secret)).await.unwrap();
}

/// Authentication with the password of that Secret.
pub(crate) fn with_root() -> AuthSpec {
    let secret = LocalObjectReference { name: "db-root".to_owned() };
    AuthSpec { enabled: true, root_credentials_secret_ref: Some(secret), ..AuthSpec::default() }
}

/// Waits until etcd takes this password of root, and checks that it takes neither the other nor none.
async fn takes(scene: &Scene, right: &str, wrong: &str) {
    let read = async |user: &[String]| {
        let user = user.iter().map(String::as_str);
        etcd::ask(scene, "db", &["get", "key"].into_iter().chain(user).collect::<Vec<_>>()).await
    };
    let user = |password: &str| [format!("--user=root:{password}")];
    eventually("the password", SETTLE, async || read(&user(right)).await.map(drop)).await.unwrap();
    assert!(read(&user(wrong)).await.is_err(), "etcd takes the other password too");
    assert!(read(&[]).await.is_err(), "etcd asks for no password");
}

/// Checks that no password and no private key is in anything that the operator writes, but for its own Secrets.
pub(crate) async fn nowhere_to_be_read(scene: &Scene, passwords: &[&str]) {
    let all = ListParams::default();
    let mut texts = vec![scene.operator_log()];
    texts.push(json!(scene.api::<EtcdCluster>().list(&all).await.unwrap()).to_string());
    texts.push(json!(scene.api::<EtcdMember>().list(&all).await.unwrap()).to_string());
    texts.push(json!(scene.api::<Pod>().list(&all).await.unwrap()).to_string());
    texts.push(json!(scene.api::<Event>().list(&all).await.unwrap()).to_string());
    let secrets = scene.api::<Secret>().list(&all).await.unwrap().items;
    let keys: Vec<_> = secrets.into_iter().filter_map(|secret| secret.data?.remove("tls.key")).collect();
    assert!(!keys.is_empty(), "there is no key to look for");
    for key in keys {
        let (pem, encoded) = (String::from_utf8_lossy(&key.0), json!(key));
        for form in [pem.lines().nth(1).unwrap(), encoded.as_str().unwrap(), &format!("{:?}", key.0)] {
            assert!(texts.iter().all(|text| !text.contains(form)), "a private key can be read");
        }
    }
    for &password in passwords {
        assert!(texts.iter().all(|text| !text.contains(password)), "{password} can be read");
    }
}

#[tokio::test]
async fn a_generated_password_outlives_its_secret_and_gives_way_to_a_named_one() {
    tls::on();
    let scene = Scene::new("auth-generated").await;
    let auth = AuthSpec { enabled: true, ..AuthSpec::default() };
    scene.create(&spec::cluster_with("db", 1, |spec| spec.auth = Some(auth))).await;
    wait_status(&scene, "db", "authentication is on", LIMIT, |status| status.auth_enabled).await;
    let generated = async || {
        let secret = scene.wait::<Secret>("db-root-password", "root's Secret", |_| true).await;
        String::from_utf8(secret.data.unwrap()["password"].0.clone()).unwrap()
    };
    let delete = async || scene.api::<Secret>().delete("db-root-password", &DeleteParams::default()).await;
    let password = generated().await;
    takes(&scene, &password, FIRST).await;
    delete().await.unwrap();
    assert_eq!(generated().await, password);

    wish(&scene, FIRST).await;
    scene.edit("db", json!({"spec": {"auth": with_root()}})).await;
    takes(&scene, FIRST, &password).await;
    delete().await.unwrap();
    scene.edit("db", json!({"spec": {"auth": {"rootCredentialsSecretRef": null}}})).await;
    assert_eq!(generated().await, FIRST);
    nowhere_to_be_read(&scene, &[&password, FIRST]).await;
    scene.finish().await;
}

mod smoke {
    use super::*;

    #[tokio::test]
    async fn a_password_is_set_and_changed_with_no_restart_and_members_are_replaced_behind_it() {
        tls::on();
        let mut scene = Scene::without_operator("auth").await;
        scene.create(&spec::cluster_with("db", 3, |spec| spec.auth = Some(with_root()))).await;
        // Without a password the first member serves, and the client Service does not lead to it.
        scene.start(&[IDENTITY]).await;
        let open = "etcd runs without authentication";
        wait_condition_within(
            &scene,
            "db",
            [conditions::AVAILABLE, "False", "AuthCredentialsUnusable", open],
            LIMIT,
        )
        .await;
        eventually("a voter behind the headless Service", LIMIT, async || {
            let voters = ListParams::default().labels(&labels::as_text(&labels::voter_selector("db")));
            let voters = scene.api::<Pod>().list(&voters).await.unwrap();
            let ready = behind(&scene, "db").await?;
            if voters.iter().any(|pod| ready.contains(&pod.name_any())) {
                Ok(())
            } else {
                Err("none".to_owned())
            }
        })
        .await
        .unwrap();
        assert_eq!(behind(&scene, "db-client").await.unwrap().len(), 0);
        scene.stop().await;
        wish(&scene, FIRST).await;
        // After the user, the role, the grant and the switch. A later life makes the user anew, which is two changes.
        let steps = [1, 3, 3, 4].map(|nth| format!("change-auth:after@{nth}"));
        run(&mut scene, &steps, "db", 3).await;
        wait_status(&scene, "db", "authentication is on", LIMIT, |status| status.auth_enabled).await;
        takes(&scene, FIRST, SECOND).await;

        let pods = History::<Pod>::start(scene.api()).await;
        wish(&scene, SECOND).await;
        takes(&scene, SECOND, FIRST).await;
        scene.stop().await;
        scene.start(&[]).await;
        converged(&scene, "db", 3, LIMIT).await;
        assert_eq!(pods.objects(), 3, "a password restarts no member");

        let members = History::<EtcdMember>::start(scene.api()).await;
        let lost = scene.members().await[0].name_any();
        let mut others = Vec::new();
        for name in identities(&scene).await.into_keys().filter(|name| *name != lost) {
            others.push((name.clone(), pod(&scene, &name).await));
        }
        data_dir::wipe(&lost);
        gone(&scene, &lost).await;
        converged(&scene, "db", 3, LIMIT).await;
        // Only the replacement shows that the restarted operator has reconciled.
        for (name, uid) in others {
            assert_eq!(pod(&scene, &name).await, uid, "the restarted operator keeps the Pod of {name}");
        }

        scene.api::<Secret>().delete("db-root", &DeleteParams::default()).await.unwrap();
        let missing = "Secret db-root does not exist";
        wait_condition(&scene, "db", [conditions::DEGRADED, "True", "AuthCredentialsUnusable", missing])
            .await;
        takes(&scene, SECOND, FIRST).await;

        // Now it is in no Secret, and the operator alone still knows it.
        scene.api::<Secret>().delete("db-root-password-copy", &DeleteParams::default()).await.unwrap();
        wish(&scene, FIRST).await;
        takes(&scene, FIRST, SECOND).await;
        assert_eq!(members.objects(), 4, "a new member that knows no token is not replaced for it");
        nowhere_to_be_read(&scene, &[FIRST, SECOND]).await;
        scene.finish().await;
    }
}
