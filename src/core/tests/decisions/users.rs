//! Users and roles of the spec: what is changed in etcd, in which order and when, and what the status says.

use std::{sync::Arc, time::Duration};

use etcd_operator_core::{
    accounts::{Access, Keys, UserView, UsersView},
    etcd::{EtcdFailure, Probe, Refusal},
    ids::ClusterId,
    login::{Login, PasswordId, RootView, SpecPassword},
    reason::Reason,
    situation::{ClusterSituation, ObservedList},
    topics::auth::{
        grants::{UserChange, plan},
        open_watches::PENDING,
        users::{CHECK_INTERVAL, UsersMemory, UsersStep},
    },
    view::Presence,
};

use crate::{
    fixtures::{NOW, cluster, voter},
    user_store::UserStore,
};

const A: PasswordId = PasswordId(1);
const B: PasswordId = PasswordId(2);

/// The user app with these roles, each with access to one prefix.
fn app(password: Option<PasswordId>, roles: &[(&str, Access)]) -> UsersView {
    let mut spec = UsersView { mutual: true, ..UsersView::default() };
    for &(role, access) in roles {
        spec.roles.insert(role.into(), vec![(Keys::prefix("/a"), access)]);
    }
    let user = UserView {
        password: password.map(SpecPassword::Usable),
        roles: spec.roles.keys().cloned().collect(),
    };
    spec.users.insert("app".into(), user);
    spec
}

fn reader() -> UsersView {
    app(Some(A), &[("r", Access::Read)])
}

fn edited(edit: impl FnOnce(&mut UserView)) -> UsersView {
    let mut spec = reader();
    edit(spec.users.get_mut("app").unwrap());
    spec
}

/// Users that a person has added, each with a role of the same name.
fn by_hand(names: &[&str]) -> UserStore {
    let mut etcd = UserStore::default();
    for &name in names {
        etcd.roles.insert(name.into(), vec![]);
        etcd.users.insert(name.into(), (Some(B), [name.to_owned()].into()));
    }
    etcd
}

fn changes(etcd: &UserStore, spec: &UsersView) -> Vec<UserChange> {
    plan(spec, &etcd.read(spec, None).unwrap())
}

fn applied(mut etcd: UserStore, spec: &UsersView) -> UserStore {
    for _ in 0..2 {
        for change in changes(&etcd, spec) {
            etcd.change(&change);
        }
    }
    assert!(changes(&etcd, spec).is_empty(), "{etcd:?}");
    etcd.roles.remove(PENDING);
    UserStore { revision: 0, ..etcd }
}

fn may(etcd: &UserStore, wanted: Access) -> bool {
    let mut all = etcd.users["app"].1.iter().flat_map(|role| &etcd.roles[role]);
    all.any(|(keys, access)| *keys == Keys::prefix("/a") && access.with(wanted) == *access)
}

#[test]
fn wherever_the_operator_ends_the_next_spec_is_reached_and_what_a_person_added_stays() {
    let start = by_hand(&["root", "ops"]);
    let other = app(Some(B), &[("r", Access::Write), ("s", Access::Read)]);
    let specs = [UsersView::default(), reader(), other, app(None, &[("s", Access::ReadWrite)])];
    assert_eq!(applied(start.clone(), &specs[0]), start);
    for first in &specs {
        for second in &specs {
            let mut etcd = applied(start.clone(), first);
            for change in changes(&etcd, second) {
                etcd.change(&change);
                for third in &specs {
                    assert_eq!(
                        applied(etcd.clone(), third),
                        applied(start.clone(), third),
                        "after: {change}"
                    );
                }
            }
        }
    }
}

#[test]
fn access_that_both_specs_give_is_never_interrupted() {
    let specs = [
        app(Some(A), &[("r", Access::ReadWrite)]),
        app(Some(A), &[("s", Access::ReadWrite)]),
        app(Some(A), &[("r", Access::Read), ("s", Access::Write)]),
        app(Some(A), &[("r", Access::Write), ("s", Access::Read)]),
    ];
    for old in &specs {
        for new in &specs {
            let mut etcd = applied(UserStore::default(), old);
            for change in changes(&etcd, new) {
                etcd.change(&change);
                assert!(may(&etcd, Access::Read) && may(&etcd, Access::Write), "after: {change}");
            }
        }
    }
}

#[test]
fn a_removed_user_is_deleted_before_its_role_is_widened() {
    let etcd = applied(UserStore::default(), &reader());
    let mut spec = app(Some(A), &[("r", Access::ReadWrite)]);
    spec.users.clear();
    assert_eq!(
        changes(&etcd, &spec)[..2],
        [UserChange::AddRole(PENDING.into()), UserChange::DeleteUser("app".into())]
    );
}

#[test]
fn a_permission_that_etcd_does_not_replace_is_narrowed_all_the_same() {
    let spec = |access| {
        let mut spec = app(Some(A), &[("r", access)]);
        spec.roles.get_mut("r").unwrap().push((Keys { from: "/a".into(), to: vec![] }, Access::Read));
        spec
    };
    let etcd = applied(applied(UserStore::default(), &spec(Access::ReadWrite)), &spec(Access::Read));
    assert!(may(&etcd, Access::Read) && !may(&etcd, Access::Write));
}

#[test]
fn pruning_takes_what_a_person_added_and_never_touches_root() {
    let mut etcd = applied(by_hand(&["root", "ops"]), &reader());
    etcd.change(&UserChange::Grant("app".into(), "root".into()));
    assert!(changes(&etcd, &reader()).is_empty());
    let mut spec = UsersView { prune: true, ..reader() };
    let pruned = applied(by_hand(&["root"]), &reader());
    assert_eq!(applied(etcd.clone(), &spec), pruned);
    // The API server refuses this, and the decision does not rely on that.
    spec.users.insert("root".into(), reader().users["app"].clone());
    spec.roles.insert("root".into(), reader().roles["r"].clone());
    assert_eq!(applied(etcd, &spec), pruned);
}

#[test]
fn without_its_secret_a_user_is_neither_created_nor_taken_over_but_still_loses_roles() {
    let mut spec = edited(|user| user.password = Some(SpecPassword::Unusable("gone".into())));
    for etcd in [by_hand(&[]), by_hand(&["app"])] {
        assert_eq!(applied(etcd.clone(), &spec).users, etcd.users);
    }
    spec.users.get_mut("app").unwrap().roles.clear();
    let etcd = applied(UserStore::default(), &reader());
    assert_eq!(
        changes(&etcd, &spec),
        [UserChange::AddRole(PENDING.into()), UserChange::Revoke("app".into(), "r".into())]
    );
}

#[test]
fn members_restart_only_if_a_user_loses_a_key_that_it_could_read() {
    let with = |permissions: &[(&str, &str, Access)]| {
        let mut spec = reader();
        let keys = |from: &str, to: &str| Keys { from: from.into(), to: to.into() };
        spec.roles.insert(
            "r".into(),
            permissions.iter().map(|(from, to, access)| (keys(from, to), *access)).collect(),
        );
        spec
    };
    let restarts = |others: &[&str], old: &UsersView, new: &UsersView| {
        changes(&applied(by_hand(others), old), new).contains(&UserChange::AddRole(PENDING.into()))
    };
    let (read, write, both) = (Access::Read, Access::Write, Access::ReadWrite);
    let old = with(&[("b", "d", both), ("x", "z", write)]);
    for (new, expected) in [
        (with(&[("b", "d", read)]), false),
        (with(&[("a", "\0", read)]), false),
        (with(&[("b", "", read), ("b\0", "c", both), ("c", "e", read)]), false),
        (with(&[("b", "", read), ("c", "e", read)]), true),
        (with(&[("b", "c", both)]), true),
        (with(&[("b", "d", write)]), true),
    ] {
        assert_eq!(restarts(&["root"], &old, &new), expected, "{new:?}");
    }
    let without_role = edited(|user| user.roles.clear());
    let mut moved = app(Some(A), &[("r", read), ("s", both)]);
    moved.users.get_mut("app").unwrap().roles.remove("r");
    for (old, new, expected) in [
        (UsersView::default(), reader(), false),
        (reader(), app(Some(B), &[("r", read)]), false),
        (reader(), app(None, &[("r", read)]), false),
        (reader(), moved, false),
        (without_role.clone(), app(Some(A), &[]), false),
        (reader(), without_role.clone(), true),
        (reader(), app(Some(A), &[]), true),
        (reader(), UsersView::default(), true),
    ] {
        assert_eq!(restarts(&["root"], &old, &new), expected, "{old:?} {new:?}");
    }
    assert!(restarts(&["ops"], &without_role, &app(Some(A), &[])), "an unlisted user may have the role");
    assert!(!restarts(&["ops"], &reader(), &app(Some(B), &[("r", both)])));
    assert!(restarts(&["ops"], &reader(), &UsersView { prune: true, ..reader() }));
}

struct World {
    s: ClusterSituation,
    memory: UsersMemory,
    etcd: UserStore,
}

impl World {
    fn new(spec: UsersView) -> Self {
        let mut s = cluster(3, vec![voter(0), voter(1), voter(2)]);
        (s.cluster.root, s.login) = (Some(RootView::default()), Login::Accepted(B));
        s.cluster.users = Some(Arc::new(spec));
        Self { s, memory: UsersMemory::default(), etcd: by_hand(&["root"]) }
    }

    /// Takes all steps that are due. With `instead`, etcd gives that answer to a change and does not make it.
    fn run(&mut self, instead: Option<Result<(), EtcdFailure>>) -> Option<Reason> {
        for _ in 0..100 {
            let result = match (self.memory.begin(&self.s), instead.clone()) {
                (None, _) => return self.memory.condition(&self.s).map(|said| said.reason),
                (Some(UsersStep::Read(spec, unless)), _) => Ok(self.etcd.read(&spec, unless)),
                (Some(UsersStep::Change(_)), Some(answer)) => answer.map(|()| None),
                (Some(UsersStep::Change(change)), None) => {
                    self.etcd.change(&change);
                    Ok(None)
                }
            };
            assert_eq!(self.memory.begin(&self.s), None, "one step at a time");
            self.memory.ended(result, self.s.now);
        }
        panic!("the steps do not end");
    }

    /// Writes the status, and gives each member that it names a new Pod.
    fn restart(&mut self) -> Option<Reason> {
        self.s.cluster.recorded.revoked_pods = self.memory.revoked_pods(&self.s);
        for m in &mut self.s.members {
            let Presence::Present(pod) = &mut m.pod else { continue };
            if self.s.cluster.recorded.revoked_pods.contains(&pod.uid) {
                pod.uid = format!("{}-next", pod.uid).as_str().into();
            }
        }
        self.run(None)
    }

    fn wait(&mut self, time: Duration) {
        self.s.now = self.s.now + time;
    }
}

#[test]
fn each_refusal_has_its_reason_and_the_rest_is_applied() {
    for (spec, reason) in [
        (reader(), Reason::UsersApplied),
        (
            edited(|user| user.password = Some(SpecPassword::Unusable("gone".into()))),
            Reason::UserPasswordUnusable,
        ),
        (edited(|user| user.roles = ["root".to_owned()].into()), Reason::UserRoleUnknown),
        (UsersView { mutual: false, ..edited(|user| user.password = None) }, Reason::UserCannotLogIn),
    ] {
        let mut world = World::new(spec);
        assert_eq!(world.run(None), Some(reason));
        assert!(world.etcd.roles.contains_key("r"));
        assert!(world.etcd.users.get("app").is_none_or(|(_, roles)| !roles.contains("root")));
    }
}

#[test]
fn a_change_that_is_refused_or_undone_is_reported_and_tried_again_after_a_pause() {
    for answer in [Err(EtcdFailure::Refused(Refusal::Corrupt)), Ok(())] {
        let mut world = World::new(reader());
        for reason in [Reason::NotKnownYet, Reason::UsersNotApplied] {
            assert_eq!(world.run(Some(answer.clone())), Some(reason));
            world.wait(Duration::from_secs(30));
        }
        assert_eq!(world.run(None), Some(Reason::UsersApplied));
    }
}

#[test]
fn a_spec_that_says_nothing_of_users_deletes_none_and_reports_those_that_are_left() {
    let mut world = World::new(reader());
    world.run(None);
    world.s.cluster.users = None;
    assert_eq!(world.run(None), Some(Reason::UsersLeftBehind));
    world.s.cluster.restores = true;
    assert_eq!(world.run(None), None, "a clone's spec has never had them");
    world.s.cluster.root.as_mut().unwrap().has_reported_users = true;
    assert_eq!(world.run(None), Some(Reason::UsersLeftBehind));
    (world.s.cluster.users, world.s.cluster.paused) = (Some(Arc::default()), true);
    assert_eq!(world.run(None), Some(Reason::UsersPending));
    assert!(may(&world.etcd, Access::Read));
    world.s.cluster.paused = false;
    assert_eq!(world.run(None), Some(Reason::PermissionRevoked));
    assert_eq!(world.restart(), Some(Reason::UsersApplied));
    world.s.cluster.users = None;
    assert_eq!((world.run(None), world.etcd.users.len()), (None, 1));
}

#[test]
fn a_removed_user_loses_its_access_although_the_rest_of_the_spec_is_invalid() {
    let mut world = World::new(reader());
    world.run(None);
    let invalid =
        etcd_operator_core::spec::RefusedField { field: "spec.version".into(), why: "unknown".into() };
    (world.s.cluster.users, world.s.cluster.refused) = (Some(Arc::default()), vec![invalid]);
    assert_eq!((world.run(None), world.etcd.users.len()), (Some(Reason::PermissionRevoked), 1));
}

#[test]
fn other_data_gets_the_users_at_once_and_a_change_by_hand_is_undone_at_the_next_check() {
    let mut world = World::new(reader());
    world.run(None);
    world.etcd = UserStore { revision: world.etcd.revision, ..by_hand(&["root"]) };
    let restored = ClusterId(99);
    (world.s.cluster.recorded.cluster_id, world.s.list) =
        (Some(restored), ObservedList::Unknown { since: NOW });
    for m in &mut world.s.members {
        if let Probe::Answered { status, .. } = &mut m.probe {
            status.cluster_id = restored;
        }
    }
    assert_eq!(world.run(None), Some(Reason::UsersApplied));
    world.etcd.change(&UserChange::DeleteUser("app".into()));
    world.wait(CHECK_INTERVAL);
    world.run(None);
    assert!(may(&world.etcd, Access::Read));
}

#[test]
fn wherever_the_operator_ends_a_revoked_permission_reaches_the_status() {
    for steps in 0..6 {
        let mut world = World::new(reader());
        world.run(None);
        world.s.cluster.users = Some(Arc::new(edited(|user| user.roles.clear())));
        for _ in 0..steps {
            let found = match world.memory.begin(&world.s) {
                Some(UsersStep::Read(spec, unless)) => world.etcd.read(&spec, unless),
                Some(UsersStep::Change(change)) => {
                    world.etcd.change(&change);
                    None
                }
                None => break,
            };
            world.memory.ended(Ok(found), world.s.now);
        }
        world.memory = UsersMemory::default();
        assert_eq!(world.run(None), Some(Reason::PermissionRevoked), "{steps}");
        assert_eq!(world.memory.revoked_pods(&world.s).len(), 3, "{steps}");
        assert_eq!(world.restart(), Some(Reason::UsersApplied), "{steps}");
        assert!(!world.etcd.roles.contains_key(PENDING) && world.memory.revoked_pods(&world.s).is_empty());
    }
}
