//! Remedies, followed: a mistake raises its reason, the test does what the remedy says, and the reason is gone in time.

use std::time::{Duration, UNIX_EPOCH};

use etcd_operator_api::{API_VERSION, Jwt, Reason, labels};
use etcd_operator_pki::{Issued, Purpose, Request, Signer, issue, issue_ca};
use http::Method;
use k8s_openapi::ByteString;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::{
    api::{Api, Bad, Failure, NAMESPACE, Outage},
    world::World,
};

/// From the end of an alarm's cause, which is the remedy or the last change of a Pod that the remedy needs.
const IN_TIME: Duration = Duration::from_secs(15);
const LIMIT: Duration = Duration::from_secs(1_800);

fn collection(plural: &str) -> String {
    let group = if plural.starts_with("etcd") { format!("apis/{API_VERSION}") } else { "api/v1".to_owned() };
    format!("/{group}/namespaces/{NAMESPACE}/{plural}")
}

async fn patch(api: &Api, plural: &str, name: &str, change: Value) {
    api.write(Method::PATCH, &format!("{}/{name}", collection(plural)), &change).await.unwrap();
}

async fn edit(api: &Api, spec: Value) {
    patch(api, "etcdclusters", "db", json!({"spec": spec})).await;
}

async fn annotate(api: &Api, key: &str, value: &str) {
    patch(api, "etcdclusters", "db", json!({"metadata": {"annotations": {key: value}}})).await;
}

/// Creates the object `db` of this kind.
async fn create(api: &Api, kind: &str, plural: &str, spec: Value) {
    let object = json!({"apiVersion": API_VERSION, "kind": kind, "metadata": {"name": "db"}, "spec": spec});
    api.write(Method::POST, &collection(plural), &object).await.unwrap();
}

/// The message of a condition with this reason, on any object.
fn message(api: &Api, reason: Reason) -> Option<String> {
    let objects = api.objects();
    let mut all = objects.values().filter_map(|object| object["status"]["conditions"].as_array()).flatten();
    all.find(|it| it["reason"] == reason.as_str()).map(|it| it["message"].as_str().unwrap().to_owned())
}

/// The number that follows these words.
fn number_after(words: &str, message: &str) -> u64 {
    let rest = message.split_once(words).unwrap_or_else(|| panic!("{message}")).1;
    rest.split(|c: char| !c.is_ascii_digit()).next().unwrap().parse().unwrap()
}

/// A Ready cluster with these fields.
fn start(fields: Value) -> World {
    let world = World::with_snapshots(1);
    let mut spec = json!({"version": "3.6.18", "replicas": 3, "options": {"autoCompactionRetention": "0"}});
    json_patch::merge(&mut spec, &fields);
    let outcome = world.after(async |api| {
        let key = json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "jwt"}, "data": jwt_key("first")});
        api.write(Method::POST, &collection("secrets"), &key).await.unwrap();
        create(api, "EtcdCluster", "etcdclusters", spec).await;
    });
    assert!(outcome.is_ready(), "{}", outcome.conditions());
    world
}

/// Makes the mistake, and follows the remedy, which gets the message of the condition.
fn follow(
    reason: Reason,
    world: &World,
    mistake: impl AsyncFnOnce(&Api),
    remedy: impl AsyncFnOnce(&Api, &str),
) {
    let before = world.after(async |_| ());
    let wrong = world.after(mistake);
    let told =
        message(&world.api, reason).unwrap_or_else(|| panic!("no {reason}: {:#}", wrong.cluster["status"]));
    let after = world.after(async |api| {
        remedy(api, &told).await;
        let pods = || Vec::from_iter(api.objects().values().filter(|it| it["kind"] == "Pod").cloned());
        let (began, mut seen) = (Instant::now(), pods());
        let mut cause_ended = began;
        while let Some(message) = message(api, reason) {
            assert!(began.elapsed() < LIMIT, "{reason} stays: {message}");
            sleep(Duration::from_secs(1)).await;
            if seen != pods() {
                (seen, cause_ended) = (pods(), Instant::now());
            }
        }
        assert!(cause_ended.elapsed() <= IN_TIME, "{reason} lasted {:?} too long", cause_ended.elapsed());
    });
    assert!(after.is_ready() && message(&world.api, reason).is_none(), "{}", after.conditions());
    assert_eq!(after.cluster["status"]["clusterID"], before.cluster["status"]["clusterID"]);
}

/// The same, if the mistake and the remedy are edits of the spec.
fn follow_edit(reason: Reason, fields: Value, mistake: Value, remedy: Value) {
    follow(
        reason,
        &start(fields),
        async |api| edit(api, mistake).await,
        async |api, _| edit(api, remedy).await,
    );
}

fn jwt_key(key: &str) -> Value {
    json!({Jwt::KEY: ByteString(key.into())})
}

/// The fields for mTLS on both ports and for authentication, with these on top.
fn secured(more: Value) -> Value {
    let mut fields = json!({"tls": {"client": {"selfSigned": {}}, "peer": {"selfSigned": {}}},
        "auth": {"enabled": true, "rootCredentialsSecretRef": {"name": "a"}}});
    json_patch::merge(&mut fields, &more);
    fields
}

fn users(users: Value) -> Value {
    json!({"auth": {"users": users}})
}

#[test]
fn replicas_are_raised_to_resume() {
    follow_edit(Reason::Paused, json!({}), json!({"replicas": 0}), json!({"replicas": 3}));
}

#[test]
fn three_replicas_allow_a_drain() {
    follow_edit(Reason::BudgetBlocksDrain, json!({}), json!({"replicas": 1}), json!({"replicas": 3}));
}

#[test]
fn the_end_of_mtls_is_acknowledged() {
    let client = json!({"serverSecretRef": {"name": "a"}, "operatorClientSecretRef": {"name": "b"}});
    follow(
        Reason::MutualTlsRemoved,
        &start(json!({"tls": {"client": client, "peer": {"selfSigned": {}}}})),
        async |api| edit(api, json!({"tls": {"client": {"operatorClientSecretRef": null}}})).await,
        async |api, _| annotate(api, "etcd-operator.cozystack.io/acknowledge-mtls-off", "today").await,
    );
}

#[test]
fn the_end_of_peer_tls_is_confirmed() {
    follow(
        Reason::TlsChangeHeldBack,
        &start(json!({"tls": {"peer": {"selfSigned": {}}}})),
        async |api| edit(api, json!({"tls": null})).await,
        async |api, _| annotate(api, labels::TURN_OFF_TLS, "peer").await,
    );
}

#[test]
fn an_empty_list_deletes_the_users_of_an_earlier_spec() {
    let fields = secured(users(json!([{"name": "app"}])));
    follow_edit(Reason::UsersLeftBehind, fields, users(Value::Null), users(json!([])));
}

#[test]
fn an_unknown_role_is_added() {
    let roles =
        json!({"auth": {"roles": [{"name": "reader", "permissions": [{"prefix": "/", "access": "read"}]}]}});
    let mistake = users(json!([{"name": "app", "roles": ["reader"]}]));
    follow_edit(Reason::UserRoleUnknown, secured(json!({})), mistake, roles);
}

#[test]
fn a_user_without_mtls_gets_a_password() {
    let fields = secured(json!({"tls": {"client": {"selfSigned": null, "serverSecretRef": {"name": "a"}}}}));
    let remedy = users(json!([{"name": "app", "passwordSecretRef": {"name": "b"}}]));
    follow_edit(Reason::UserCannotLogIn, fields, users(json!([{"name": "app"}])), remedy);
}

#[test]
fn a_user_with_the_name_of_a_certificate_is_renamed() {
    let named = |name: &str| users(json!([{"name": name}]));
    let mut fields = secured(json!({}));
    json_patch::merge(&mut fields, &json!({"tls": {"peer": null}}));
    follow_edit(Reason::UserNameReserved, fields, named("db-server"), named("app"));
}

#[test]
fn a_client_is_listed_as_a_user() {
    let (mistake, remedy) = (json!({"clients": [{"name": "app"}]}), users(json!([{"name": "app"}])));
    follow_edit(Reason::ClientSecretIncomplete, secured(json!({})), mistake, remedy);
}

#[test]
fn a_client_with_a_password_loses_its_common_name() {
    follow_edit(
        Reason::CertificateBypassesPassword,
        secured(json!({"auth": {"users": [{"name": "app"}]}, "clients": [{"name": "app"}]})),
        users(json!([{"name": "app", "passwordSecretRef": {"name": "b"}}])),
        json!({"clients": [{"name": "app", "commonName": false}]}),
    );
}

#[test]
fn passwords_are_encrypted_once_tls_is_on_and_the_field_is_removed() {
    let auth = json!({"enabled": true, "allowPlaintext": true, "rootCredentialsSecretRef": {"name": "a"}});
    follow(
        Reason::PasswordsUnencrypted,
        &start(json!({})),
        async |api| edit(api, json!({"auth": auth})).await,
        async |api, _| {
            turn_on_client_tls(api).await;
            sleep(Duration::from_secs(600)).await;
            edit(api, json!({"auth": {"allowPlaintext": null}})).await;
        },
    );
}

#[test]
fn a_duration_gets_the_periodic_mode() {
    let mode = |mode: &str| json!({"options": {"autoCompactionMode": mode, "autoCompactionRetention": "1h"}});
    follow_edit(Reason::RetentionNotRevisions, json!({}), mode("revision"), mode("periodic"));
}

#[test]
fn an_unusable_jwt_key_is_put_back() {
    let put = async |api: &Api, key| patch(api, "secrets", "jwt", json!({"data": jwt_key(key)})).await;
    follow(
        Reason::JwtKeyUnusable,
        &start(secured(json!({"options": {"jwt": {"secretRef": {"name": "jwt"}, "signMethod": "HS256"}}}))),
        async |api| put(api, "").await,
        async |api, _| put(api, "first").await,
    );
}

#[test]
fn the_memory_limit_is_raised_above_the_size() {
    let limit = |memory: &str| json!({"resources": {"limits": {"memory": memory}}});
    let fields = json!({"storage": {"medium": "Memory", "size": "1Gi"}});
    follow_edit(Reason::MemoryLimitTooSmall, fields, limit("512Mi"), limit("2Gi"));
}

#[test]
fn the_storage_is_raised_to_the_size_in_the_message() {
    follow(
        Reason::QuotaExceedsStorage,
        &start(json!({})),
        async |api| edit(api, json!({"options": {"quotaBackendBytes": 2_u64 << 30}})).await,
        async |api, told| {
            let size = format!("{}Mi", number_after("Raise storage.size to ", told));
            edit(api, json!({"storage": {"size": size}})).await;
        },
    );
}

#[test]
fn the_snapshot_count_is_set_to_the_number_in_the_message() {
    let count = |count: u64| json!({"options": {"snapshotCount": count}});
    follow(
        Reason::WalExceedsStorage,
        &start(json!({})),
        async |api| edit(api, count(100_000)).await,
        async |api, told| edit(api, count(number_after("snapshotCount to ", told))).await,
    );
}

#[test]
fn a_quota_below_the_data_is_raised() {
    let quota = |bytes: u64| json!({"options": {"quotaBackendBytes": bytes}});
    follow(
        Reason::QuotaChangeRefused,
        &start(json!({})),
        async |api| edit(api, quota(1)).await,
        async |api, told| edit(api, quota(number_after("quotaBackendBytes to ", told))).await,
    );
}

#[test]
fn an_open_cluster_allows_its_service_type() {
    let (kind, allow) = (json!({"type": "NodePort"}), json!({"allowUnauthenticated": true}));
    let of = |settings: Value| json!({"clientService": settings});
    follow_edit(Reason::ClientServiceFieldIgnored, json!({}), of(kind), of(allow));
}

#[test]
fn an_address_of_the_client_service_is_corrected() {
    let address = |address: &str| json!({"clientService": {"ipAddresses": [address]}});
    follow_edit(
        Reason::ClientServiceFieldIgnored,
        secured(json!({})),
        address("fd00:1:2"),
        address("10.0.0.1"),
    );
}

fn window(schedule: &str) -> Value {
    json!({"updateStrategy": {"maintenanceWindow": {"schedule": schedule, "durationMinutes": 60}}})
}

#[test]
fn a_window_that_never_opens_is_corrected() {
    follow_edit(Reason::MaintenanceWindowInvalid, json!({}), window("0 0 32 1 *"), window("0 0 31 1 *"));
}

#[test]
fn the_window_is_removed_to_roll_out_now() {
    let (change, now) = (json!({"options": {"maxTxnOps": 200}}), json!({"updateStrategy": null}));
    follow_edit(Reason::OutsideMaintenanceWindow, window("0 12 29 2 *"), change, now);
}

#[test]
fn a_change_that_missed_its_deadline_is_reverted() {
    let class = |class: Value| json!({"storage": {"storageClassName": class}});
    follow(
        Reason::DeadlineExceeded,
        &start(json!({"progressDeadlineSeconds": 100, "storage": {"storageClassName": "standard"}})),
        async |api| {
            let entries = ["PersistentVolumeClaim .spec.storageClassName=missing".to_owned()].into();
            api.state().bad = Some(Bad { failure: Failure::Unschedulable, entries, has_struck: false });
            edit(api, class(json!("missing"))).await;
        },
        async |api, _| edit(api, class(json!("standard"))).await,
    );
}

#[test]
fn the_schedule_of_a_policy_is_corrected() {
    let spec = |schedule: &str| json!({"clusterRef": {"name": "db"}, "schedule": schedule});
    follow(
        Reason::InvalidSchedule,
        &start(json!({})),
        async |api| create(api, "EtcdDefragPolicy", "etcddefragpolicies", spec("0 0 32 1 *")).await,
        async |api, _| patch(api, "etcddefragpolicies", "db", json!({"spec": spec("0 0 29 2 *")})).await,
    );
}

/// A CA that is valid until the year 2100.
fn ca() -> Issued {
    issue_ca("ca", 1_577_836_800..4_102_444_800).unwrap()
}

/// Puts a certificate for these Services into the Secret `a`. It has lived for 90 days, and has `days` left.
async fn issue_server(api: &Api, ca: &Issued, services: &[&str], days: u64) {
    let hosts = Vec::from_iter(services.iter().map(|service| format!("{service}.{NAMESPACE}.svc")));
    let signer = Signer { name: "ca", certificate: ca.certificate.as_bytes(), key: ca.key.as_bytes() };
    let (purpose, now) = (Purpose { server: true, client: true }, UNIX_EPOCH.elapsed().unwrap().as_secs());
    let valid = now - 90 * 86_400..now + days * 86_400;
    let leaf = issue(signer, &Request { name: "server", hosts: &hosts, purpose, valid }).unwrap();
    let bytes = |text: &str| ByteString(text.into());
    let data = json!({"ca.crt": bytes(&ca.certificate), "tls.crt": bytes(&leaf.certificate), "tls.key": bytes(&leaf.key)});
    patch(api, "secrets", "a", json!({"data": data})).await;
}

async fn turn_on_client_tls(api: &Api) {
    annotate(api, labels::CLIENTS_USE, "tls").await;
    edit(api, json!({"tls": {"client": {"serverSecretRef": {"name": "a"}}}})).await;
}

#[test]
fn a_server_certificate_is_issued_again_with_the_name_of_the_client_service() {
    let ca = ca();
    follow(
        Reason::CertificateLacksName,
        &start(json!({})),
        async |api| {
            issue_server(api, &ca, &["*.db"], 900).await;
            turn_on_client_tls(api).await;
        },
        async |api, told| {
            assert!(told.contains("is not valid for db-client.tenant.svc"), "{told}");
            issue_server(api, &ca, &["*.db", "db-client"], 900).await;
        },
    );
}

#[test]
fn a_certificate_that_expires_is_renewed_in_its_secret() {
    let ca = ca();
    follow(
        Reason::CertificateExpires,
        &start(json!({})),
        async |api| {
            issue_server(api, &ca, &["*.db", "db-client"], 2).await;
            turn_on_client_tls(api).await;
        },
        async |api, _| issue_server(api, &ca, &["*.db", "db-client"], 900).await,
    );
}

#[test]
fn a_new_jwt_key_comes_into_force_with_the_printed_restart() {
    follow(
        Reason::JwtKeyNotInForce,
        &start(secured(json!({"options": {"jwt": {"secretRef": {"name": "jwt"}, "signMethod": "HS256"}}}))),
        async |api| patch(api, "secrets", "jwt", json!({"data": jwt_key("second")})).await,
        async |api, told| {
            assert!(told.contains("`kubectl etcd -n tenant restart db`"), "{told}");
            annotate(api, labels::RESTARTED_AT, "now").await;
        },
    );
}

/// Creates the EtcdSnapshot `db` of this cluster, and lets all its attempts pass. Returns its phase.
async fn snapshot(api: &Api, cluster: &str) -> Value {
    let path = format!("{}/db", collection("etcdsnapshots"));
    if api.objects().contains_key(&path) {
        api.write(Method::DELETE, &path, &json!({})).await.unwrap();
    }
    let spec = json!({"clusterRef": {"name": cluster}, "destination": {"gcs": {"bucket": "a"}}});
    create(api, "EtcdSnapshot", "etcdsnapshots", spec).await;
    sleep(LIMIT).await;
    api.objects()[&path]["status"]["phase"].clone()
}

#[test]
fn a_failed_snapshot_is_created_again_once_its_store_is_back() {
    follow(
        Reason::SnapshotFailed,
        &start(json!({})),
        async |api| {
            api.state().outage = Some(Outage::AgentFails);
            assert_eq!(snapshot(api, "db").await, "Failed");
        },
        async |api, _| {
            api.state().outage = None;
            assert_eq!(snapshot(api, "db").await, "Complete");
        },
    );
}

#[test]
fn a_snapshot_is_created_again_with_the_name_of_its_cluster() {
    follow(
        Reason::ClusterNotFound,
        &start(json!({})),
        async |api| assert_eq!(snapshot(api, "bd").await, "Failed"),
        async |api, _| assert_eq!(snapshot(api, "db").await, "Complete"),
    );
}

#[test]
fn a_restore_for_another_cluster_is_removed() {
    let source = json!({"gcs": {"bucket": "a", "key": "a.db"}});
    let request =
        json!({"restoreInPlace": {"clusterID": "00000000000000ab", "source": source, "skipSnapshot": true}});
    follow_edit(Reason::RestoreRefused, json!({}), request, json!({"restoreInPlace": null}));
}

#[test]
fn a_database_near_its_quota_gets_a_higher_one() {
    let quota = |mib: u64| json!({"storage": {"size": "2Gi"}, "options": {"quotaBackendBytes": mib << 20}});
    let world = start(quota(100));
    follow(
        Reason::DatabaseNearQuota,
        &world,
        async |_| {
            let ids = Vec::from_iter(world.shared.lock().etcd.instances[0].members.iter().map(|it| it.id));
            world.shared.lock().etcd.sizes.extend(ids.into_iter().map(|id| (id, (90 << 20, 90 << 20))));
            sleep(LIMIT).await;
        },
        async |api, _| edit(api, quota(200)).await,
    );
}

#[test]
fn the_member_that_differs_is_deleted_and_the_alarm_disarmed() {
    let world = start(json!({}));
    follow(
        Reason::CorruptAlarm,
        &world,
        async |_| {
            let instance = world.shared.lock().etcd.instances[0].clone();
            let follower = instance.members.iter().map(|it| it.id).find(|id| Some(*id) != instance.leader);
            world.shared.lock().etcd.corrupt = follower;
            sleep(LIMIT).await;
        },
        async |api, told| {
            let (name, _) = told.split_once("Delete EtcdMember ").unwrap().1.split_once(':').unwrap();
            let path = format!("{}/{name}", collection("etcdmembers"));
            api.write(Method::DELETE, &path, &json!({})).await.unwrap();
            sleep(LIMIT).await;
            assert!(!api.objects().contains_key(&path), "{name} is not replaced");
            world.shared.lock().etcd.corrupt = None;
        },
    );
}

// The guard has read the member list just before the loss, and nothing signals that the list is outdated.
#[test]
fn a_recovery_that_is_requested_right_after_the_loss_ends_when_its_survivor_serves() {
    let world = start(json!({}));
    let after = world.after(async |api| {
        let path = format!("{}/db", collection("etcdclusters"));
        let until = async |field: &str, value: Value, limit: Duration| {
            let began = Instant::now();
            while api.objects()[&path]["status"].pointer(field) != Some(&value) {
                assert!(began.elapsed() < limit, "{field} is not {value} within {limit:?}");
                sleep(Duration::from_millis(100)).await;
            }
        };
        let mut members = world.shared.lock().etcd.instances[0].members.clone();
        // A heartbeat with another size makes the guard read the list.
        let size = 50 << 20;
        world.shared.lock().etcd.sizes.extend(members.iter().map(|member| (member.id, (size, size))));
        until("/dbSizeBytes", json!(size), LIMIT).await;
        let survivor = members.remove(0).name;
        members.iter().for_each(|member| world.break_machine(&member.name));
        until("/readyMembers", json!(0), LIMIT).await;
        annotate(api, labels::RECOVER_FROM, &format!("{survivor} force")).await;
        until("/recovery/phase", json!("Returning"), LIMIT).await;
        until("/recovery/phase", json!("Recovered"), IN_TIME).await;
    });
    assert!(after.is_ready(), "{}", after.conditions());
}
