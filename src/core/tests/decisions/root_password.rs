//! The root password: stored before etcd gets it, changed with the previous one, and reported when it is missing.

use etcd_operator_core::{
    action::{ClusterAction, ClusterDecision},
    condition::{Condition, ConditionStatus},
    etcd::Probe,
    login::*,
    reason::Reason,
    situation::*,
    view::*,
};

use crate::{adoption::volume, fixtures::*};

const A: PasswordId = PasswordId(1);
const B: PasswordId = PasswordId(2);
const C: PasswordId = PasswordId(3);

/// A cluster of three whose spec has `wanted`, and whose etcd as yet has no authentication.
fn with(wanted: SpecPassword) -> ClusterSituation {
    let mut s = cluster(3, vec![voter(0), voter(1), voter(2)]);
    s.cluster.root = Some(RootView { secret: "pw".into(), wanted, ..RootView::default() });
    s
}

fn root(s: &mut ClusterSituation) -> &mut RootView {
    s.cluster.root.as_mut().unwrap()
}

/// What etcd has for root, and the operator that works on it. `etcd` is None while authentication is off.
struct World {
    s: ClusterSituation,
    etcd: Option<PasswordId>,
    done: Vec<&'static str>,
}

/// What follows on a step.
#[derive(Debug, Clone, Copy)]
enum After {
    Answer,
    /// It was carried out, and the operator believes what it believed before.
    NoAnswer,
    /// The operator ends, and knows nothing when it is back.
    End,
}

impl World {
    fn new(wanted: PasswordId) -> Self {
        Self { s: with(SpecPassword::Usable(wanted)), etcd: None, done: vec![] }
    }

    /// A login with whatever passwords there are.
    fn log_in(&mut self) {
        let RootView { wanted, kept, .. } = root(&mut self.s).clone();
        let wanted = if let SpecPassword::Usable(id) = wanted { Some(id) } else { None };
        self.s.login = match self.etcd {
            None => Login::Unknown,
            Some(has) if [wanted, kept.password, kept.next].contains(&Some(has)) => Login::Accepted(has),
            Some(_) => Login::Refused,
        };
    }

    /// One decision, carried out, and what the operator knows of it.
    fn step(&mut self, after: After) -> bool {
        let ClusterDecision::Act(action) = decide(&self.s) else { return false };
        self.done.push(action.name());
        match action {
            ClusterAction::KeepPasswords(kept) => root(&mut self.s).kept = kept,
            ClusterAction::SetPassword(id) => {
                self.log_in();
                assert_ne!(self.s.login, Login::Refused, "the operator has locked itself out");
                self.etcd = Some(id);
            }
            other => panic!("{other:?}"),
        }
        match after {
            After::Answer => self.log_in(),
            After::NoAnswer => {}
            After::End => self.s.login = Login::Unknown,
        }
        true
    }

    fn settle(&mut self) {
        while self.step(After::Answer) {}
        assert_eq!(decide(&self.s), ClusterDecision::Settled, "{:?}", self.done);
    }
}

#[test]
fn a_complete_cluster_gets_its_password_after_the_operator_has_kept_it() {
    let mut world = World::new(A);
    world.settle();
    assert_eq!((world.etcd, world.done), (Some(A), vec!["KeepPasswords", "SetPassword"]));
    assert!(report(&world.s).auth_enabled);
}

#[test]
fn the_status_that_lets_the_client_service_be_exposed_is_still_in_progress() {
    let mut world = World::new(A);
    world.settle();
    world.s.cluster.recorded = report(&world.s).record;
    assert_eq!(report(&world.s).progressing.reason, Reason::Reconciled);
    world.s.cluster.client_service_waits = true;
    assert_eq!(report(&world.s).progressing.status, ConditionStatus::True);
}

#[test]
fn authentication_is_turned_on_as_soon_as_a_recorded_member_serves() {
    let turns_on = |members: Vec<MemberFacts>| {
        let mut s = with(SpecPassword::Usable(A));
        s.members = members;
        root(&mut s).kept.password = Some(A);
        assert!(!report(&s).auth_enabled);
        decide(&s) == ClusterDecision::Act(ClusterAction::SetPassword(A))
    };
    assert!(turns_on(vec![voter(0), dead(1), voter(2)]));
    assert!(!turns_on(vec![dead(0), dead(1), dead(2)]));
    let mut unrecorded = voter(0);
    unrecorded.member.recorded.member_id = None;
    assert!(!turns_on(vec![unrecorded, dead(1), dead(2)]));
}

#[test]
fn a_change_that_etcd_does_not_take_is_reported_until_it_has() {
    let mut world = World::new(A);
    world.settle();
    root(&mut world.s).wanted = SpecPassword::Usable(B);
    assert!(world.step(After::Answer));
    hold_all(&mut world.s);
    let progressing = report(&world.s).progressing;
    assert_eq!(progressing.status, ConditionStatus::True);
    assert!(progressing.message.contains("password of root is being changed"), "{}", progressing.message);
    world.s.in_backoff.clear();
    world.settle();
    assert_eq!(report(&world.s).progressing.reason, Reason::Reconciled);
}

#[test]
fn a_changed_password_goes_into_the_operators_secret_first_and_then_replaces_the_former() {
    let mut world = World::new(A);
    world.settle();
    world.done.clear();
    root(&mut world.s).wanted = SpecPassword::Usable(B);
    // A leaked password is changed whatever else the cluster waits for.
    world.s.members[2] = dead(2);
    assert!(world.step(After::Answer) && world.step(After::Answer));
    assert_eq!((world.etcd, &*world.done), (Some(B), &["KeepPasswords", "SetPassword"][..]));
    assert!(world.step(After::Answer));
    assert_eq!(root(&mut world.s).kept, StoredPasswords { password: Some(B), next: None });
}

#[test]
fn what_has_just_failed_or_is_not_read_yet_keeps_nothing_waiting() {
    let mut s = with(SpecPassword::Unknown);
    s.cluster.replicas = 5;
    s.cluster.recorded.target.as_mut().unwrap().replicas = 5;
    let grows = ClusterDecision::Act(ClusterAction::CreateMember { seed: false });
    s.pdb = PdbState::Present { min_available: 3, right: true };
    assert_eq!(decide(&s), grows);
    root(&mut s).wanted = SpecPassword::Usable(A);
    hold_all(&mut s);
    assert_eq!(decide(&s), grows);
}

fn says(c: &Condition) -> (ConditionStatus, Reason) {
    (c.status, c.reason)
}

#[test]
fn a_missing_password_is_told_with_its_secret_and_key_and_the_cluster_serves() {
    let message = "Secret pw has no text under the key password";
    let mut s = with(SpecPassword::Unusable(message.into()));
    let open = report(&s);
    assert_eq!(says(&open.available), (ConditionStatus::True, Reason::QuorumHealthy));
    for condition in [&open.degraded, &open.progressing] {
        assert_eq!(condition.reason, Reason::AuthCredentialsUnusable);
        assert!(condition.message.contains(message), "{}", condition.message);
    }
    assert!(open.degraded.message.contains("without authentication") && !open.auth_enabled);
    // Deleted later: etcd has the former one, and so has the operator.
    (s.login, root(&mut s).kept.password) = (Login::Accepted(A), Some(A));
    assert_eq!(decide(&s), ClusterDecision::Settled);
    assert!(report(&s).degraded.message.contains("previous password"));
}

#[test]
fn a_password_that_only_the_operator_still_knows_is_kept_again_and_told_until_then() {
    for (wanted, next) in [
        (SpecPassword::Usable(B), Some(B)),
        (SpecPassword::Unusable("Secret pw does not exist".into()), None),
    ] {
        let mut s = with(wanted);
        s.login = Login::Accepted(A);
        let kept = StoredPasswords { password: Some(A), next };
        assert_eq!(decide(&s), ClusterDecision::Act(ClusterAction::KeepPasswords(kept)));
        let told = "Do not restart the operator";
        assert!(report(&s).degraded.message.contains(told));
        root(&mut s).kept = kept;
        assert!(!report(&s).degraded.message.contains(told));
    }
}

/// A cluster whose etcd lets the operator in nowhere: no list, and no look at any member.
fn locked_out(root: Option<RootView>, ready: usize) -> ClusterSituation {
    let unseen = |n: u64| {
        let pod = PodView { ready: (n as usize) < ready, ..pod(n) };
        MemberFacts { probe: unknown(), pod: Presence::Present(pod), ..voter(n) }
    };
    let mut s = cluster(3, (0..3).map(unseen).collect());
    (s.cluster.root, s.login) = (root, Login::Refused);
    s.list = ObservedList::Unknown { since: NOW };
    s
}

#[test]
fn an_operator_that_etcd_refuses_changes_nothing_and_judges_by_the_kubelets() {
    let wrong = RootView { secret: "pw".into(), wanted: SpecPassword::Usable(A), ..RootView::default() };
    for (root, reason, message) in [
        (Some(wrong), Reason::AuthCredentialsRejected, "the password in Secret pw"),
        (None, Reason::AuthRequiredNotConfigured, "spec.auth is not set"),
    ] {
        let s = locked_out(root.clone(), 3);
        assert!(!matches!(decide(&s), ClusterDecision::Act(_)), "{:?}", decide(&s));
        let r = report(&s);
        assert_eq!(says(&r.available), (ConditionStatus::True, Reason::QuorumAvailable));
        assert_eq!(says(&r.degraded), (ConditionStatus::True, reason));
        assert!(r.degraded.message.contains(message), "{}", r.degraded.message);
        let r = report(&locked_out(root.clone(), 1));
        assert_eq!(says(&r.available), (ConditionStatus::False, Reason::QuorumLost));
        // Restored data that asks for a password which nobody has given.
        let mut s = locked_out(root, 0);
        s.cluster.recorded.cluster_id = None;
        s.members.truncate(1);
        let r = report(&s);
        for condition in [&r.available, &r.progressing, &r.degraded] {
            assert_eq!(condition.reason, reason);
        }
    }
}

#[test]
fn a_quorum_that_is_lost_behind_a_login_is_told() {
    let mut s = locked_out(Some(RootView::default()), 0);
    s.login = Login::Unanswered;
    let r = report(&s);
    assert_eq!(says(&r.available), (ConditionStatus::False, Reason::QuorumLost));
    assert_eq!(says(&r.degraded), (ConditionStatus::True, Reason::QuorumLost));
    // Once members can be looked at, that counts.
    s.members.iter_mut().for_each(|m| m.probe = silent());
    s.members[0].probe = Probe::clone(&serves(0));
    assert_eq!(says(&report(&s).available), (ConditionStatus::True, Reason::QuorumAvailable));
}

#[test]
fn a_slow_login_is_reported_as_such_and_not_as_a_fault_of_the_network() {
    let mut s = locked_out(Some(RootView::default()), 3);
    s.login = Login::Unanswered;
    assert!(report(&s).degraded.keeps_previous(), "a few seconds are not worth a write");
    for seconds in [10, 120] {
        s.now = NOW + std::time::Duration::from_secs(seconds);
        let r = report(&s);
        assert_eq!(says(&r.degraded), (ConditionStatus::True, Reason::AuthLoginSlow));
        assert!(r.degraded.message.contains("limits.cpu"), "{}", r.degraded.message);
        assert_eq!(says(&r.available), (ConditionStatus::True, Reason::QuorumAvailable));
    }
    // Without a quorum no login is confirmed, however fast etcd is.
    s.members = locked_out(None, 1).members;
    assert_eq!(report(&s).degraded.reason, Reason::QuorumLost);
}

#[test]
fn a_cluster_with_clients_gets_tls_and_its_users_before_authentication() {
    use etcd_operator_core::{certificates::Port, clients::ClientView, topics::auth::users::UsersMemory};

    use crate::tls_rotation::{World, by};

    let mut s = World::running(Port::Client, by("o", "o")).s;
    (s.cluster.root, s.cluster.users) =
        (with(SpecPassword::Usable(A)).cluster.root, Some(Default::default()));
    root(&mut s).kept.password = Some(A);
    let steps = |s: &ClusterSituation| {
        (
            UsersMemory::default().begin(s).is_some(),
            decide(s) == ClusterDecision::Act(ClusterAction::SetPassword(A)),
        )
    };
    assert_eq!(steps(&s), (true, false));
    root(&mut s).users_ready = true;
    assert_eq!(steps(&s), (true, true));
    s.cluster.clients = vec![ClientView { name: "no-user".into(), is_listed: true, ..ClientView::default() }];
    assert_eq!(steps(&s), (true, false));
    s.cluster.clients.clear();
    s.members[1].member.blueprint.tls.also_plain = true;
    assert_eq!(steps(&s), (false, false));
}

#[test]
fn authentication_that_was_enabled_by_hand_does_not_make_the_operator_send_a_password_in_plain() {
    let root = RootView { wanted: SpecPassword::Usable(A), is_withheld: true, ..RootView::default() };
    let r = report(&locked_out(Some(root), 3));
    assert_eq!((r.auth_enabled, r.degraded.reason), (false, Reason::AuthRequiredNotConfigured));
    assert!(r.degraded.message.contains("auth.allowPlaintext"), "{}", r.degraded.message);
}

#[test]
fn unencrypted_logins_are_reported_until_no_member_takes_them() {
    use etcd_operator_core::certificates::Port;

    use crate::tls_rotation::{World, by};

    let mut s = World::running(Port::Client, by("o", "o")).s;
    s.cluster.root = Some(RootView { was_enabled: true, ..RootView::default() });
    for also_plain in [true, false] {
        s.members[1].member.blueprint.tls.also_plain = also_plain;
        let is_warned = report(&s).spec_warnings.is_some_and(|w| w.message.contains("unencrypted"));
        assert_eq!(is_warned, also_plain);
    }
}

/// The same cluster if its spec names no Secret, and the generated one does not exist.
fn unnamed(mut s: ClusterSituation) -> ClusterSituation {
    let wanted = SpecPassword::Unusable("Secret db-root-password does not exist".into());
    let secret = "db-root-password".into();
    s.cluster.root = Some(RootView { secret, source: RootSource::Missing, wanted, ..RootView::default() });
    s
}

fn generates(s: &ClusterSituation) -> Option<Option<PasswordId>> {
    match decide(s) {
        ClusterDecision::Act(ClusterAction::GenerateRootSecret(kept)) => Some(kept),
        _ => None,
    }
}

#[test]
fn a_password_is_generated_for_a_new_cluster_and_for_one_that_serves_without_a_login() {
    let mut new = unnamed(unformed(vec![]));
    new.objects.insert(Owned::Service(ServiceKind::Client), ObjectState::Closed);
    for s in [new, unnamed(with(SpecPassword::Unknown))] {
        assert_eq!(generates(&s), Some(None));
        assert_ne!(report(&s).degraded.reason, Reason::AuthCredentialsUnusable);
    }
}

#[test]
fn no_password_is_generated_for_data_that_may_have_one() {
    let mut retained = unnamed(unformed(vec![]));
    retained.former = vec![volume(0)];
    let mut unprobed = unnamed(locked_out(None, 3));
    unprobed.login = Login::Unknown;
    let mut restarted = unnamed(with(SpecPassword::Unknown));
    root(&mut restarted).was_enabled = true;
    let refused = unnamed(locked_out(None, 3));
    for s in [&retained, &unprobed, &restarted, &refused] {
        assert_eq!(generates(s), None);
    }
    let degraded = report(&refused).degraded;
    assert_eq!(degraded.reason, Reason::AuthCredentialsUnusable);
    assert!(degraded.message.contains("name it in auth.rootCredentialsSecretRef"), "{}", degraded.message);
}

#[test]
fn a_secret_that_is_lost_or_no_longer_named_gets_the_password_that_root_has() {
    let mut s = unnamed(with(SpecPassword::Unknown));
    s.login = Login::Accepted(A);
    let kept = StoredPasswords { password: Some(A), next: None };
    assert_eq!(decide(&s), ClusterDecision::Act(ClusterAction::KeepPasswords(kept)));
    root(&mut s).kept = kept;
    assert_eq!(generates(&s), Some(Some(A)));
    assert_ne!(report(&s).degraded.status, ConditionStatus::True);
}

mod slow {
    use super::*;

    #[test]
    fn wherever_the_operator_ends_and_whenever_the_secret_changes_it_can_still_log_in() {
        // Each digit of `ends` says what follows on a step, each digit of `edits` which password the user wants next.
        for ends in 0..3_u32.pow(6) {
            for edits in 0..4_u32.pow(4) {
                let mut world = World::new(A);
                for step in 0..6 {
                    let edit =
                        [None, Some(A), Some(B), Some(C)][(edits / 4_u32.pow(step.min(3)) % 4) as usize];
                    if let Some(wanted) = edit.filter(|_| step < 4) {
                        root(&mut world.s).wanted = SpecPassword::Usable(wanted);
                    }
                    let after = [After::Answer, After::NoAnswer, After::End];
                    world.step(after[(ends / 3_u32.pow(step) % 3) as usize]);
                    if step % 2 == 1 {
                        // A call that etcd refuses without a token.
                        world.log_in();
                    }
                    assert_ne!(world.s.login, Login::Refused, "{ends} {edits} {:?}", world.done);
                }
                world.log_in();
                world.settle();
                assert_eq!(SpecPassword::Usable(world.etcd.unwrap()), root(&mut world.s).wanted);
            }
        }
    }
}
