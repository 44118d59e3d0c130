//! `make demo CLUSTER=current` in a user's own cluster: what it does without a yes, and what it never touches.

use crate::Machine;

const KUBECTL: &str = r#"
case "$*" in
  'config current-context') echo mine ;;
  *'get --raw /version') echo '{"gitVersion": "v1.34.1"}' ;;
  *'-l !etcd-operator-demo -o name') printf '%s\n' "$THEIRS" ;;
  *'get storageclasses '*) echo standard ;;
  *'get nodes '*) echo node/one ;;
  *'get customresourcedefinitions -l etcd-operator-demo -o name') echo etcdclusters.etcd-operator.cozystack.io ;;
  *'get etcdclusters --all-namespaces '*) printf '%s\n' etcd-operator-demo/example $CLUSTERS ;;
esac
"#;

fn cluster(name: &str) -> Machine {
    Machine::new(name).stub("kubectl", KUBECTL).stub("etcd-operator", "").set("CLUSTER", "current")
}

#[track_caller]
fn is_unchanged(cluster: &Machine) {
    let changes = [" apply ", " create namespace", " delete ", " exec "];
    let changed = |call: &String| changes.iter().any(|change| call.contains(change));
    assert_eq!(cluster.calls("kubectl").into_iter().find(changed), None);
}

#[test]
fn without_a_yes_it_says_where_it_would_install_and_changes_nothing() {
    let cluster = cluster("no-yes");
    let said = cluster.fails("hack/demo up");
    assert!(said.contains("context   mine\n") && said.contains("Nothing was installed"), "{said}");
    is_unchanged(&cluster);
}

#[test]
fn an_operator_that_is_there_already_is_left_alone() {
    let theirs = "customresourcedefinition/etcdclusters.etcd-operator.cozystack.io";
    let cluster = cluster("theirs").set("THEIRS", theirs);
    let said = cluster.fails("YES=1 hack/demo up");
    assert!(said.contains(theirs), "{said}");
    is_unchanged(&cluster);
}

#[test]
fn nothing_is_removed_while_the_cluster_has_an_etcd_cluster_that_is_not_the_demos() {
    let cluster = cluster("others").set("CLUSTERS", "team-a/db");
    let said = cluster.fails("hack/demo down");
    assert!(said.contains("team-a/db") && !said.contains("example"), "{said}");
    is_unchanged(&cluster);
}

#[test]
fn every_call_goes_to_the_context_that_was_shown() {
    let cluster = cluster("context").stub("cargo", "");
    cluster.succeeds("YES=1 hack/demo up && hack/demo down");
    let calls = cluster.calls("kubectl");
    assert!(
        calls.iter().any(|call| call.contains(" delete namespaces -l etcd-operator-demo ")),
        "{calls:#?}"
    );
    let elsewhere = |call: &&String| {
        !call.starts_with("kubectl --context mine ") && *call != "kubectl config current-context"
    };
    assert_eq!(calls.iter().find(elsewhere), None);
    assert!(cluster.calls("demo")[0].starts_with("demo --context mine "));
}

#[test]
fn a_mac_needs_an_image_and_no_rust() {
    let mac = cluster("mac-image").mac().set("YES", "1").set("ETCD_OPERATOR_DEMO_PROGRAMS", "");
    let said = mac.fails("hack/demo up");
    assert!(said.contains("kind load docker-image etcd-operator:demo"), "{said}");
    is_unchanged(&mac);
    let said = mac.succeeds("IMAGE=etcd-operator:demo hack/demo up && hack/demo down");
    assert!(said.contains("$ kubectl wait etcdcluster/example"), "{said}");
}

#[test]
fn behind_a_proxy_kubectl_follows_the_cluster() {
    let cluster = cluster("proxy").stub("cargo", "").set("HTTPS_PROXY", "http://127.0.0.1:9");
    let said = cluster.succeeds("YES=1 hack/demo up");
    assert!(said.contains("$ kubectl wait etcdcluster/example"), "{said}");
    assert_eq!(cluster.calls("demo"), [""; 0]);
}
