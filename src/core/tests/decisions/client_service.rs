//! The client Service of a cluster with `spec.auth`: closed until authentication is on, and never closed on a client.

use etcd_operator_core::{
    action::{ClusterAction, ClusterDecision},
    condition::ConditionStatus,
    login::*,
    reason::Reason,
    situation::*,
    view::*,
};

use crate::{adoption::volume, fixtures::*, tls_both_ports::secured, tls_rotation::by};

const CLIENT: Owned = Owned::Service(ServiceKind::Client);
const PASSWORD: PasswordId = PasswordId(1);

fn with_auth(mut s: ClusterSituation, service: ObjectState) -> ClusterSituation {
    let kept = StoredPasswords { password: Some(PASSWORD), next: None };
    let wanted = SpecPassword::Usable(PASSWORD);
    s.cluster.root = Some(RootView { secret: "pw".into(), wanted, kept, ..RootView::default() });
    s.objects.insert(CLIENT, service);
    s
}

fn running() -> ClusterSituation {
    cluster(3, (0..3).map(voter).collect())
}

fn does(s: &ClusterSituation) -> Option<ClusterAction> {
    if let ClusterDecision::Act(action) = decide(s) { Some(action) } else { None }
}

fn available(s: &ClusterSituation) -> (ConditionStatus, Reason) {
    let available = report(s).available;
    (available.status, available.reason)
}

#[test]
fn a_new_cluster_gets_a_closed_service_before_its_first_member() {
    for (service, exists) in
        [(ObjectState::Absent, false), (ObjectState::UpToDate, true), (ObjectState::Drifted, true)]
    {
        let s = with_auth(unformed(vec![]), service);
        assert_eq!(does(&s), Some(ClusterAction::CloseService { exists }), "{service:?}");
    }
    let s = with_auth(unformed(vec![]), ObjectState::Closed);
    assert_eq!(does(&s), Some(ClusterAction::CreateMember { seed: true }));

    let mut plain = unformed(vec![]);
    plain.objects.insert(CLIENT, ObjectState::Absent);
    assert_eq!(does(&plain), Some(ClusterAction::Create(CLIENT)));
}

#[test]
fn it_opens_once_etcd_asks_for_a_login_and_available_waits_for_that() {
    let mut s = with_auth(cluster(3, vec![voter(0)]), ObjectState::Closed);
    assert_eq!(does(&s), Some(ClusterAction::SetPassword(PASSWORD)));
    assert_eq!(available(&s), (ConditionStatus::False, Reason::AuthPending));
    for login in [Login::Refused, Login::Unanswered, Login::Accepted(PASSWORD)] {
        s.login = login;
        assert_eq!(does(&s), Some(ClusterAction::OpenService), "{login:?}");
        assert_eq!(available(&s), (ConditionStatus::False, Reason::AuthPending));
    }
    s.objects.insert(CLIENT, ObjectState::UpToDate);
    assert_eq!(available(&s), (ConditionStatus::True, Reason::QuorumAvailable));
}

#[test]
fn a_service_that_may_have_endpoints_is_never_closed() {
    let lost_status = unformed((0..3).map(voter).collect());
    let to_adopt = ClusterSituation { former: vec![volume(0)], ..unformed(vec![]) };
    for s in [running(), lost_status, to_adopt, cluster(3, vec![])] {
        for service in [ObjectState::UpToDate, ObjectState::Drifted] {
            let s = with_auth(s.clone(), service);
            assert!(!matches!(does(&s), Some(ClusterAction::CloseService { .. })), "{s:?}");
        }
    }
    assert_eq!(
        available(&with_auth(running(), ObjectState::UpToDate)),
        (ConditionStatus::True, Reason::QuorumHealthy)
    );
}

#[test]
fn a_deleted_service_comes_back_closed_only_in_a_cluster_that_has_never_let_a_client_in() {
    assert!(report(&with_auth(unformed(vec![]), ObjectState::Absent)).record.auth_pending);
    let mut s = with_auth(running(), ObjectState::Absent);
    assert_eq!((does(&s), report(&s).record.auth_pending), (Some(ClusterAction::Create(CLIENT)), false));
    s.cluster.recorded.auth_pending = true;
    assert_eq!(does(&s), Some(ClusterAction::CloseService { exists: false }));
    // This process has not reached etcd, and may never.
    s.cluster.root.as_mut().unwrap().was_enabled = true;
    assert_eq!((does(&s), report(&s).record.auth_pending), (Some(ClusterAction::Create(CLIENT)), false));
}

#[test]
fn no_state_of_the_service_turns_authentication_on_before_the_users_exist() {
    for service in [ObjectState::Closed, ObjectState::UpToDate] {
        let mut s = with_auth(running(), service);
        s.cluster.users = Some(Default::default());
        assert_eq!(does(&s), None, "{service:?}");
        s.cluster.root.as_mut().unwrap().users_ready = true;
        assert_eq!(does(&s), Some(ClusterAction::SetPassword(PASSWORD)));
    }
}

#[test]
fn an_unusable_secret_is_reported_before_the_cluster_forms_and_the_service_stays_closed() {
    let why = "Secret a b cannot be read: the name is invalid";
    for s in [unformed(vec![]), cluster(3, vec![voter(0)]), running()] {
        let mut s = with_auth(s, ObjectState::Closed);
        s.cluster.root = Some(RootView { wanted: SpecPassword::Unusable(why.into()), ..RootView::default() });
        assert_ne!(does(&s), Some(ClusterAction::OpenService));
        let r = report(&s);
        assert_eq!((r.available.status, r.degraded.status), (ConditionStatus::False, ConditionStatus::True));
        for condition in [r.available, r.degraded] {
            assert_eq!(condition.reason, Reason::AuthCredentialsUnusable);
            assert!(condition.message.contains(why), "{}", condition.message);
        }
    }
}

#[test]
fn a_service_that_is_deleted_while_clients_move_to_tls_comes_back_open() {
    let mut s = with_auth(secured(by("o", "o")), ObjectState::Absent);
    s.members.iter_mut().for_each(|m| m.member.blueprint.tls.also_plain = true);
    assert_eq!(does(&s), Some(ClusterAction::Create(CLIENT)));
}

#[test]
fn an_edit_does_not_wait_for_the_backoff_of_the_settings_before_it() {
    let mut s = crate::steps::healthy(3);
    let mut memory = remembered(&s);
    memory.hold(
        etcd_operator_core::backoff::BackoffKey::ClientService,
        s.cluster.generation,
        NOW + std::time::Duration::from_secs(60),
    );
    assert_eq!(memory.situation(&observed(&s), NOW).unwrap().in_backoff.len(), 1);
    s.cluster.generation += 1;
    assert!(memory.situation(&observed(&s), NOW).unwrap().in_backoff.is_empty());
}

#[test]
fn the_service_has_an_endpoint_while_it_selects_one_ready_pod() {
    let with_pod = |pod| cluster(1, vec![MemberFacts { pod, ..voter(0) }]);
    for (pod, has_endpoint) in [
        (Presence::Present(pod(0)), true),
        (Presence::Unknown, true),
        (Presence::Present(idle_pod(0)), false),
        (Presence::Present(PodView { voter_label: false, ..pod(0) }), false),
        (Presence::Present(PodView { deleting: true, ..pod(0) }), false),
    ] {
        assert_eq!(report(&with_pod(pod.clone())).has_endpoint, has_endpoint, "{pod:?}");
    }
    let mut s = cluster(3, vec![voter(0), dead(1), dead(2)]);
    assert!(report(&s).has_endpoint);
    s.cluster.client_service_excludes = Some("m0".into());
    assert!(!report(&s).has_endpoint);
    let mut s = running();
    s.objects.insert(CLIENT, ObjectState::Absent);
    assert!(!report(&s).has_endpoint);
}

#[test]
fn a_stopped_cluster_resumes_behind_a_closed_service_and_no_password_is_invented_for_its_data() {
    let mut paused = running();
    for m in &mut paused.members {
        (m.member.dormant, m.pod, m.probe) = (true, Presence::Absent, newcomer(0).probe);
    }
    for s in [paused, crate::adoption::recreated()] {
        let mut s = with_auth(s, ObjectState::UpToDate);
        assert_eq!(does(&s), Some(ClusterAction::CloseService { exists: true }));
        assert!(report(&s).record.auth_pending);
        s.objects.insert(CLIENT, ObjectState::Closed);
        let wanted = SpecPassword::Unusable("it does not exist".into());
        s.cluster.root = Some(RootView { wanted, source: RootSource::Missing, ..RootView::default() });
        assert!(!matches!(does(&s), Some(ClusterAction::GenerateRootSecret(_) | ClusterAction::OpenService)));
    }
}
