//! Authentication: what each version refuses, that one token per call is enough, and changes of root's password.

use std::sync::{Arc, Mutex};

use etcd_client::UserAddOptions;
use etcd_operator_core::{
    etcd::{EtcdFailure, Probe},
    ids::MemberId,
    login::{Login, Password, PasswordId},
    observed::Endpoint,
};
use etcd_operator_etcd::{Credentials, LoginSource, RootAccess as _, Session, Token, classify};
use etcd_operator_testbed::layout;
use futures::future::BoxFuture;

use super::server::{Server, etcd, patiently, version};

/// One token for ever, as a process has that does not know that it was refused.
struct Fixed(String);

impl Credentials for Fixed {
    fn token<'a>(
        &'a self,
        _: &'a etcd_operator_core::observed::Endpoint,
        _: Option<&'a Token>,
    ) -> BoxFuture<'a, Result<Option<Token>, EtcdFailure>> {
        Box::pin(async { Ok(Some(Token::new(self.0.clone()))) })
    }
}

async fn auth_switched_on(version: &str) {
    let a = Server::seed(version, &[]).await;
    let list = etcd().into_reader().list(&[a.target()]).await.unwrap();
    let target = a.in_list(&list);
    let mut raw = a.raw().await;
    raw.user_add("root", "right", None).await.unwrap();
    raw.role_add("root").await.unwrap();
    raw.user_grant_role("root", "root").await.unwrap();
    raw.auth_enable().await.unwrap();

    // Whoever is refused has been answered, so the member is neither silent nor dead.
    for credentials in [None, Some("no token of this cluster")] {
        let mut adapter = etcd();
        if let Some(token) = credentials {
            adapter = adapter.with_credentials(Arc::new(Fixed(token.into())));
        }
        let (reader, mut writer) = adapter.into_ports();
        let look = reader.probe(&target).await;
        assert!(matches!(look, Probe::Unknown { .. }) || look.serves(), "{credentials:?}: {look:?}");
        // The read index was reached before the refusal, which is all that this read asks.
        reader.linearizable_read(&target).await.unwrap();
        // Old patches list their members for anyone.
        let unlisted = reader.list(std::slice::from_ref(&target)).await.err();
        assert!(unlisted.is_some() || layout::oldest(), "{credentials:?}");
        let kept = writer.remove(std::slice::from_ref(&target), MemberId(0x1234)).await.unwrap_err();
        for failure in unlisted.into_iter().chain([kept]) {
            assert!(matches!(failure, EtcdFailure::Auth(..)), "{credentials:?}: {failure:?}");
        }
    }

    let wrong = raw.auth_client().authenticate("root".into(), "wrong".into()).await.unwrap_err();
    assert!(matches!(classify(&wrong), EtcdFailure::Auth(..)), "{wrong:?}");
    let token =
        raw.auth_client().authenticate("root".into(), "right".into()).await.unwrap().token().to_owned();
    let (reader, mut writer) = etcd().with_credentials(Arc::new(Fixed(token))).into_ports();
    assert!(reader.probe(&target).await.serves());
    reader.list(std::slice::from_ref(&target)).await.unwrap();
    writer.add_learner(std::slice::from_ref(&target), &"http://127.0.0.1:1".into()).await.unwrap();
}

#[tokio::test]
async fn etcd_3_5_with_auth_takes_a_token_per_call_and_refuses_as_auth() {
    auth_switched_on(version("3.5")).await;
}

#[tokio::test]
async fn etcd_3_6_with_auth_takes_a_token_per_call_and_refuses_as_auth() {
    auth_switched_on(version("3.6")).await;
}

#[tokio::test]
async fn etcd_3_7_with_auth_takes_a_token_per_call_and_refuses_as_auth() {
    auth_switched_on(version("3.7")).await;
}

/// The passwords that an operator has, each with its length as its ID.
struct Known(Mutex<Vec<&'static str>>, Vec<Endpoint>);

fn id(text: &str) -> PasswordId {
    PasswordId(text.len() as u64)
}

impl LoginSource for Known {
    fn passwords(&self) -> Option<Vec<Password>> {
        let all = self.0.lock().unwrap();
        Some(all.iter().map(|text| Password { id: id(text), text: (*text).to_owned() }).collect())
    }
    fn members(&self) -> Vec<Endpoint> {
        self.1.clone()
    }
}

async fn the_life_of_a_password(version: &str) {
    let mut a = Server::seed(version, &[]).await;
    let list = etcd().into_reader().list(&[a.target()]).await.unwrap();
    let via_a = [a.in_list(&list)];
    // As an earlier operator has left it: it can never log in, and no password can be given to it.
    let mut raw = a.raw().await;
    raw.user_add("root", "", Some(UserAddOptions::new().with_no_pwd())).await.unwrap();

    let known = Arc::new(Known(Mutex::new(vec!["former"]), via_a.to_vec()));
    let session = Arc::new(Session::new(etcd(), known.clone()));
    session.set_password(id("former"), false, &|| true).await.unwrap();
    assert_eq!(session.login(), Login::Accepted(id("former")));
    let refused = raw.get("any", None).await.unwrap_err();
    assert!(matches!(classify(&refused), EtcdFailure::Auth(..)), "{refused:?}");
    *known.0.lock().unwrap() = vec!["former", "new"];
    session.set_password(id("new"), false, &|| true).await.unwrap();
    *known.0.lock().unwrap() = vec!["former"];
    let late = Session::new(etcd(), known.clone());
    assert!(matches!(late.set_password(id("former"), false, &|| true).await, Err(EtcdFailure::Auth(..))));
    assert_eq!(late.login(), Login::Refused);
    *known.0.lock().unwrap() = vec!["new"];

    // A member that restarts has forgotten every token, and one that joins has never heard of any.
    let (reader, mut writer) = etcd().with_credentials(session.clone()).into_ports();
    assert!(reader.probe(&via_a[0]).await.serves());
    a.kill();
    a.spawn("existing", &a.itself());
    patiently(async || reader.list(&via_a).await, |_| true).await;
    let mut b = Server::new(version, "b", &[]);
    let added = patiently(async || writer.add_learner(&via_a, &b.peer_url).await, |_| true).await;
    b.spawn("existing", &added.list.initial_cluster(&"b".into(), &b.peer_url));
    patiently(async || reader.status(&b.target()).await, |_| true).await;
    patiently(async || writer.promote(&via_a, added.member_id).await, |_| true).await;
    patiently(async || reader.linearizable_read(&b.target()).await, |_| true).await;
    assert!(reader.probe(&b.target()).await.status().is_some());
    assert_eq!(session.login(), Login::Accepted(id("new")));
}

#[tokio::test]
async fn etcd_3_5_takes_a_password_another_one_and_members_that_know_no_token() {
    the_life_of_a_password(version("3.5")).await;
}

#[tokio::test]
async fn etcd_3_6_takes_a_password_another_one_and_members_that_know_no_token() {
    the_life_of_a_password(version("3.6")).await;
}

#[tokio::test]
async fn etcd_3_7_takes_a_password_another_one_and_members_that_know_no_token() {
    the_life_of_a_password(version("3.7")).await;
}
