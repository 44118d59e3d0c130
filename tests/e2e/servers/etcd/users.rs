//! Users and roles in each version: what core plans and the adapter sends gives clients the access of the spec.

use std::{process::Command, sync::Arc};

use etcd_operator_core::{
    accounts::{Access, Keys, UserView, UsersView},
    login::{Login, Password, PasswordId, SpecPassword},
    observed::Endpoint,
    topics::auth::{grants::plan, open_watches::PENDING},
};
use etcd_operator_etcd::{EtcdUsers as _, LoginSource, RootAccess as _, Session, Users};

use super::server::{Server, etcd, patiently, version};

const ID: PasswordId = PasswordId(1);
const ROOT: &str = "root:pw";
const CHEAP: [&str; 1] = ["--bcrypt-cost=4"];

/// What the Secrets have, and the member.
struct Known {
    root: &'static str,
    app: &'static str,
    member: Endpoint,
}

impl LoginSource for Known {
    fn passwords(&self) -> Option<Vec<Password>> {
        Some(vec![Password { id: ID, text: self.root.to_owned() }])
    }
    fn password_of(&self, _: &str) -> Option<Password> {
        Some(Password { id: ID, text: self.app.to_owned() })
    }
    fn members(&self) -> Vec<Endpoint> {
        vec![self.member.clone()]
    }
}

/// An operator that has just started.
async fn operator(server: &Server, app: &'static str) -> (Arc<Session>, Users) {
    let new = |member| Arc::new(Session::new(etcd(), Arc::new(Known { root: "pw", app, member })));
    let reader = etcd().with_credentials(new(server.target())).into_reader();
    let list = reader.list(&[server.target()]).await.unwrap();
    let session = new(server.in_list(&list));
    session.set_password(ID, false, &|| true).await.unwrap();
    (session.clone(), Users::new(etcd(), session))
}

/// Lets a new operator apply the spec. Returns the auth revision afterwards.
async fn apply(server: &Server, spec: &UsersView, password: &'static str) -> u64 {
    let (_, users) = operator(server, password).await;
    for _ in 0..3 {
        let found = users.read(spec, None).await.unwrap().unwrap();
        let changes = plan(spec, &found);
        if changes.is_empty() {
            assert_eq!(users.read(spec, Some(found.revision)).await, Ok(None));
            return found.revision;
        }
        for change in changes {
            assert_eq!(users.change(&change).await, Ok(()), "{change}");
        }
    }
    panic!("etcd still differs: {:?}", users.read(spec, None).await);
}

/// Whether etcdctl succeeds as this user.
fn may(server: &Server, user: &str, command: &str) -> bool {
    let login = [format!("--endpoints={}", server.client), format!("--user={user}")];
    let mut etcdctl = Command::new(server.beside("etcdctl"));
    etcdctl.arg("--dial-timeout=20s").args(login).args(command.split(' ')).output().unwrap().status.success()
}

/// Both permissions begin at the same key, so etcd does not replace the second one.
fn app(access: Access, password: bool) -> UsersView {
    let permissions =
        vec![(Keys { from: "/a".into(), to: vec![] }, Access::Read), (Keys::prefix("/a"), access)];
    let user =
        UserView { password: password.then_some(SpecPassword::Usable(ID)), roles: ["r".to_owned()].into() };
    let (users, roles) = ([("app".to_owned(), user)].into(), [("r".to_owned(), permissions)].into());
    UsersView { users, roles, ..UsersView::default() }
}

async fn the_life_of_a_user(version: &str) {
    let a = Server::seed(version, &CHEAP).await;
    let revision = apply(&a, &app(Access::ReadWrite, true), "one").await;
    assert!(may(&a, "app:one", "put /a/k v") && !may(&a, "app:one", "get /b"));
    assert_eq!(apply(&a, &app(Access::ReadWrite, true), "one").await, revision, "nothing differs");
    assert_eq!(apply(&a, &app(Access::ReadWrite, true), "two").await, revision + 1, "the password differs");
    apply(&a, &app(Access::Read, true), "two").await;
    assert!(may(&a, "app:two", "get /a/k") && !may(&a, "app:two", "put /a/k v"));

    apply(&a, &app(Access::Read, false), "two").await;
    assert!(!may(&a, "app:two", "get /a/k"), "it has no password now");
    let mut spec = app(Access::Read, true);
    spec.roles.insert("r".into(), vec![(Keys::prefix(""), Access::Write)]);
    apply(&a, &spec, "two").await;
    assert!(may(&a, "app:two", "put z v") && !may(&a, "app:two", "get /a"));
    spec.users.get_mut("app").unwrap().roles.clear();
    apply(&a, &spec, "two").await;
    assert!(!may(&a, "app:two", "put z v"));

    assert!(may(&a, ROOT, "user add ops:x"));
    let (session, users) = operator(&a, "").await;
    for (prune, left) in [(false, vec!["ops", "root"]), (true, vec!["root"])] {
        let none = UsersView { prune, ..UsersView::default() };
        apply(&a, &none, "").await;
        let found = users.read(&none, None).await.unwrap().unwrap();
        assert_eq!(found.users.into_keys().collect::<Vec<_>>(), left);
        assert_eq!(found.roles.into_keys().collect::<Vec<_>>(), [PENDING, "root"]);
    }

    assert!(may(&a, ROOT, "auth disable"));
    users.read(&spec, None).await.unwrap_err();
    assert_eq!(session.login(), Login::Unknown, "this makes the operator turn it on again");
    session.set_password(ID, false, &|| true).await.unwrap();
    users.read(&spec, None).await.unwrap();
}

#[tokio::test]
async fn etcd_3_5_gives_users_the_access_of_the_spec_and_shows_when_auth_is_turned_off() {
    the_life_of_a_user(version("3.5")).await;
}

#[tokio::test]
async fn etcd_3_6_gives_users_the_access_of_the_spec_and_shows_when_auth_is_turned_off() {
    the_life_of_a_user(version("3.6")).await;
}

#[tokio::test]
async fn etcd_3_7_gives_users_the_access_of_the_spec_and_shows_when_auth_is_turned_off() {
    the_life_of_a_user(version("3.7")).await;
}

#[tokio::test]
async fn restored_data_keeps_its_root_and_loses_a_user_that_has_left_the_spec_since() {
    let a = Server::seed(version("3.6"), &CHEAP).await;
    let revision = apply(&a, &app(Access::Read, true), "one").await;
    let file = a.dir().join("snapshot").display().to_string();
    assert!(may(&a, ROOT, &format!("snapshot save {file}")));
    let mut b = Server::new(version("3.6"), "b", &CHEAP);
    let data = format!("--data-dir={}", b.data().display());
    let cluster = format!("--initial-cluster={}", b.itself());
    let url = format!("--initial-advertise-peer-urls={}", b.peer_url);
    b.tool("etcdutl", &["snapshot", "restore", &file, "--name=b", &data, &cluster, &url]);
    b.spawn("existing", &b.itself());
    let reader = etcd().into_reader();
    patiently(async || reader.linearizable_read(&b.target()).await, |_| true).await;

    let wrong = Session::new(etcd(), Arc::new(Known { root: "another", app: "", member: b.target() }));
    wrong.set_password(ID, false, &|| true).await.unwrap_err();
    assert_eq!(wrong.login(), Login::Refused);
    assert_eq!(apply(&b, &app(Access::Read, true), "one").await, revision, "no user was changed");
    assert!(may(&b, "app:one", "get /a"));
    apply(&b, &UsersView::default(), "").await;
    assert!(!may(&b, "app:one", "get /a"));
}
