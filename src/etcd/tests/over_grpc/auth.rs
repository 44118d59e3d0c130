//! The token: of each call, never of a connection. And where it comes from.

use std::{
    sync::{
        Arc, Mutex,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use etcd_operator_core::{
    etcd::{EtcdFailure, Probe},
    ids::MemberId,
    login::{Login, Password, PasswordId},
    observed::Endpoint,
};
use etcd_operator_etcd::{
    Credentials, LoginSource, MemberReader, MembershipWriter, RootAccess as _, Session, Token,
};
use futures::future::{BoxFuture, join_all};
use tonic::Code;

use crate::fake::{Answer, Fake, Log, etcd};

/// Holds `old` until it is refused, then `new`.
#[derive(Default)]
struct Rotated {
    fetched: AtomicUsize,
}

impl Credentials for Rotated {
    fn token<'a>(
        &'a self,
        _: &'a etcd_operator_core::observed::Endpoint,
        refused: Option<&'a Token>,
    ) -> BoxFuture<'a, Result<Option<Token>, EtcdFailure>> {
        Box::pin(async move {
            if refused == Some(&Token::new("old")) {
                self.fetched.fetch_add(1, Ordering::SeqCst);
            }
            let held = if self.fetched.load(Ordering::SeqCst) == 0 { "old" } else { "new" };
            Ok(Some(Token::new(held)))
        })
    }
}

fn tokens(fake: &Fake, method: &str) -> Vec<Option<String>> {
    fake.seen(method).into_iter().map(|s| s.token).collect()
}

#[tokio::test]
async fn every_call_carries_its_token_and_a_refused_one_is_replaced_once() {
    let fake = Fake::voter(1).await;
    fake.require_token("new");
    let credentials = Arc::new(Rotated::default());
    let (reader, mut writer) = etcd(None).with_credentials(credentials.clone()).into_ports();
    reader.list(&[fake.target()]).await.unwrap();
    writer.remove(&[fake.target()], MemberId(3)).await.unwrap();
    let (old, new) = (Some("old".to_owned()), Some("new".to_owned()));
    assert_eq!(tokens(&fake, "MemberList"), [old, new.clone()]);
    for method in ["Status", "MemberRemove"] {
        assert_eq!(tokens(&fake, method).as_slice(), std::slice::from_ref(&new), "{method}");
    }
    assert_eq!(credentials.fetched.load(Ordering::SeqCst), 1);
    assert_eq!(fake.count("Authenticate"), 0, "nothing is sent at connect");
}

#[tokio::test]
async fn a_token_that_is_refused_again_is_a_matter_of_credentials() {
    let fake = Fake::voter(1).await;
    fake.require_token("another");
    let reader = etcd(None).with_credentials(Arc::new(Rotated::default())).into_reader();
    let failure = reader.list(&[fake.target()]).await.unwrap_err();
    assert!(matches!(failure, EtcdFailure::Auth(..)), "{failure:?}");
    assert_eq!(fake.count("MemberList"), 2);
}

#[test]
fn no_token_shows_in_a_log() {
    assert!(!format!("{:?}", Token::new("s3cret")).contains("s3cret"));
}

/// The Secrets, and the members of the cluster.
struct Known {
    passwords: Mutex<Vec<&'static str>>,
    members: Vec<Endpoint>,
}

fn id(text: &str) -> PasswordId {
    PasswordId(text.bytes().fold(7, |id, byte| id * 31 + u64::from(byte)))
}

impl LoginSource for Known {
    fn passwords(&self) -> Option<Vec<Password>> {
        let passwords = self.passwords.lock().unwrap();
        Some(passwords.iter().map(|text| Password { id: id(text), text: (*text).to_owned() }).collect())
    }
    fn members(&self) -> Vec<Endpoint> {
        self.members.clone()
    }
}

struct Operator {
    known: Arc<Known>,
    session: Arc<Session>,
    reader: MemberReader,
    writer: MembershipWriter,
}

/// An operator that has these passwords, and has just been started.
fn operator(fake: &Fake, passwords: &[&'static str]) -> Operator {
    let known = Arc::new(Known { passwords: Mutex::new(passwords.to_vec()), members: vec![fake.target()] });
    let session = Arc::new(Session::new(etcd(None), known.clone()));
    let (reader, writer) = etcd(None).with_credentials(session.clone()).into_ports();
    Operator { known, session, reader, writer }
}

/// A member whose etcd asks for this password.
async fn locked(password: &str) -> Fake {
    let fake = Fake::voter(1).await;
    let mut users = fake.state.users.lock().unwrap();
    (users.on, users.password, users.granted) = (true, Some(password.to_owned()), true);
    drop(users);
    fake
}

#[tokio::test]
async fn a_token_that_was_dropped_is_followed_by_another_login() {
    let fake = locked("pw").await;
    let operator = operator(&fake, &["pw"]);
    for logins in 1..=2 {
        assert!(operator.reader.probe(&fake.target()).await.serves());
        assert_eq!(fake.count("Authenticate"), logins);
        operator.session.forget_token();
    }
}

#[tokio::test]
async fn one_login_serves_all_calls_until_etcd_forgets_its_token() {
    let fake = locked("pw").await;
    let mut operator = operator(&fake, &["pw"]);
    assert_eq!(operator.session.login(), Login::Unknown, "nobody logs in before etcd asks for it");
    let target = fake.target();
    let probes = join_all((0..5).map(|_| operator.reader.probe(&target))).await;
    assert!(probes.iter().all(Probe::serves), "{probes:?}");
    operator.writer.remove(&[fake.target()], MemberId(3)).await.unwrap();
    assert_eq!((fake.count("Authenticate"), operator.session.login()), (1, Login::Accepted(id("pw"))));
    // A member that has restarted knows no token.
    fake.state.users.lock().unwrap().tokens.clear();
    operator.reader.list(&[fake.target()]).await.unwrap();
    operator.reader.list(&[fake.target()]).await.unwrap();
    assert_eq!(fake.count("Authenticate"), 2);
}

#[tokio::test]
async fn a_cluster_without_authentication_sees_no_login() {
    let fake = Fake::voter(1).await;
    let operator = operator(&fake, &["pw"]);
    assert!(operator.reader.probe(&fake.target()).await.serves());
    assert_eq!((fake.count("Authenticate"), operator.session.login()), (0, Login::Unknown));
}

#[tokio::test]
async fn a_refused_login_ends_with_the_first_probe_after_authentication_is_turned_off() {
    for passwords in [&[][..], &["wrong"]] {
        let fake = locked("pw").await;
        let operator = operator(&fake, passwords);
        for _ in 0..2 {
            operator.reader.probe(&fake.target()).await;
            assert_eq!(operator.session.login(), Login::Refused, "{passwords:?}");
        }
        fake.state.users.lock().unwrap().on = false;
        assert!(operator.reader.probe(&fake.target()).await.serves());
        assert_eq!(operator.session.login(), Login::Unknown, "{passwords:?}");
    }
}

const STEPS: [&str; 4] = ["UserAdd", "RoleAdd", "UserGrantRole", "AuthEnable"];

#[tokio::test]
async fn authentication_is_turned_on_whatever_step_an_earlier_attempt_has_failed_at() {
    for broken in STEPS {
        let fake = Fake::voter(1).await;
        fake.answer(broken, Answer::Fail(Code::Unavailable, "etcdserver: request timed out"));
        operator(&fake, &["pw"]).session.set_password(id("pw"), false, &|| true).await.unwrap_err();
        assert!(!fake.state.users.lock().unwrap().on);
        fake.answer(broken, Answer::Ok);
        let operator = operator(&fake, &["pw"]);
        operator.session.set_password(id("pw"), false, &|| true).await.unwrap();
        assert_eq!(operator.session.login(), Login::Accepted(id("pw")), "{broken}");
        let users = fake.state.users.lock().unwrap();
        assert!(users.on && users.granted && users.role, "{broken}");
        assert_eq!(users.password.as_deref(), Some("pw"));
    }
}

#[tokio::test]
async fn a_root_that_somebody_else_has_made_gets_the_password_of_the_spec() {
    let fake = Fake::voter(1).await;
    fake.state.users.lock().unwrap().password = Some("theirs".to_owned());
    operator(&fake, &["ours"]).session.set_password(id("ours"), false, &|| true).await.unwrap();
    assert_eq!(fake.state.users.lock().unwrap().password.as_deref(), Some("ours"));
}

#[tokio::test]
async fn a_password_is_changed_with_the_former_one() {
    let fake = locked("old").await;
    let operator = operator(&fake, &["old", "new"]);
    operator.session.set_password(id("new"), false, &|| true).await.unwrap();
    assert_eq!(operator.session.login(), Login::Accepted(id("new")));
    assert!(operator.reader.probe(&fake.target()).await.serves());
    // It is there already, as after an answer that was lost.
    operator.session.set_password(id("new"), false, &|| true).await.unwrap();
    assert_eq!(fake.count("UserChangePassword"), 1);
}

#[tokio::test]
async fn a_password_that_is_in_no_secret_any_more_still_logs_in_and_gives_way_to_the_next() {
    let fake = locked("old").await;
    let operator = operator(&fake, &["old"]);
    operator.reader.list(&[fake.target()]).await.unwrap();
    *operator.known.passwords.lock().unwrap() = vec!["new"];
    fake.state.users.lock().unwrap().tokens.clear();
    operator.reader.list(&[fake.target()]).await.unwrap();
    assert_eq!(operator.session.login(), Login::Accepted(id("old")));
    assert_eq!(operator.session.accepted().map(|accepted| accepted.text).as_deref(), Some("old"));
    operator.session.set_password(id("new"), false, &|| true).await.unwrap();
    assert_eq!(operator.session.accepted().map(|accepted| accepted.text).as_deref(), Some("new"));
}

#[tokio::test]
async fn a_refused_password_is_reported_and_not_tried_again_before_there_is_another() {
    let fake = locked("right").await;
    let operator = operator(&fake, &["wrong"]);
    for _ in 0..2 {
        let failure = operator.reader.list(&[fake.target()]).await.unwrap_err();
        assert!(matches!(failure, EtcdFailure::Auth(..)), "{failure:?}");
        assert!(
            matches!(operator.reader.probe(&fake.target()).await, Probe::Unknown { .. }),
            "it is not silent"
        );
    }
    assert_eq!((fake.count("Authenticate"), operator.session.login()), (1, Login::Refused));
    operator.session.set_password(id("wrong"), false, &|| true).await.unwrap_err();
    assert_eq!(fake.state.users.lock().unwrap().password.as_deref(), Some("right"));
    *operator.known.passwords.lock().unwrap() = vec!["right"];
    operator.reader.list(&[fake.target()]).await.unwrap();
}

#[tokio::test]
async fn authentication_that_nobody_has_told_the_operator_of_is_noticed() {
    let fake = locked("theirs").await;
    let operator = operator(&fake, &[]);
    assert!(matches!(operator.reader.probe(&fake.target()).await, Probe::Unknown { .. }));
    assert_eq!((fake.count("Authenticate"), operator.session.login()), (0, Login::Refused));
}

#[tokio::test]
async fn a_login_that_no_quorum_confirms_makes_no_member_silent() {
    let fake = locked("pw").await;
    fake.answer("Authenticate", Answer::Hang);
    let operator = operator(&fake, &["pw"]);
    assert!(matches!(operator.reader.probe(&fake.target()).await, Probe::Unknown { .. }));
    assert_eq!(operator.session.login(), Login::Unanswered);
}

/// Longer than a whole read may take.
const SLOW: Answer = Answer::Slow(Duration::from_millis(3200));

/// Waits for a login that nothing else waits for.
async fn until_accepted(session: &Session, password: &str) {
    let accepted = async {
        while session.login() != Login::Accepted(id(password)) {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), accepted).await.expect("the login has not gone on");
}

#[tokio::test]
async fn a_slow_login_goes_on_without_the_probe_and_reaches_the_second_password() {
    let fake = locked("second").await;
    fake.answer("Authenticate", SLOW);
    let operator = operator(&fake, &["first", "second"]);
    assert!(matches!(operator.reader.probe(&fake.target()).await, Probe::Unknown { .. }));
    assert_eq!(operator.session.login(), Login::Unanswered);
    until_accepted(&operator.session, "second").await;
    assert!(operator.reader.probe(&fake.target()).await.serves());
    assert_eq!(fake.count("Authenticate"), 2);
}

#[tokio::test]
async fn authentication_is_turned_on_where_its_writes_together_outlast_the_timeout_of_one() {
    let fake = Fake::voter(1).await;
    for step in &STEPS[1..] {
        fake.answer(step, SLOW);
    }
    operator(&fake, &["pw"]).session.set_password(id("pw"), false, &|| true).await.unwrap();
    assert!(fake.state.users.lock().unwrap().on);
}

#[tokio::test]
async fn no_write_follows_the_loss_of_the_lease() {
    for (last, next) in STEPS.into_iter().zip(&STEPS[1..]) {
        let fake = Fake::voter(1).await;
        operator(&fake, &["pw"])
            .session
            .set_password(id("pw"), false, &|| fake.count(last) == 0)
            .await
            .unwrap_err();
        assert_eq!((fake.count(last), fake.count(next)), (1, 0));
    }
}

#[tokio::test]
async fn a_change_with_a_token_that_etcd_has_forgotten_logs_in_again() {
    let fake = locked("old").await;
    let operator = operator(&fake, &["old", "new"]);
    operator.reader.list(&[fake.target()]).await.unwrap();
    fake.state.users.lock().unwrap().tokens.clear();
    operator.session.set_password(id("new"), false, &|| true).await.unwrap();
    assert_eq!(fake.state.users.lock().unwrap().password.as_deref(), Some("new"));
}

/// The client Service opens at any other value than Unknown.
#[tokio::test]
async fn an_attempt_to_turn_authentication_on_that_fails_does_not_say_that_it_is_on() {
    for broken in ["Authenticate"].into_iter().chain(STEPS) {
        let fake = Fake::voter(1).await;
        fake.answer(broken, Answer::Fail(Code::Unavailable, "etcdserver: request timed out"));
        let operator = operator(&fake, &["pw"]);
        operator.session.set_password(id("pw"), false, &|| true).await.unwrap_err();
        tokio::time::pause();
        tokio::time::advance(Duration::from_secs(10)).await;
        assert_eq!(operator.session.login(), Login::Unknown, "{broken}");
        tokio::time::resume();
    }
}

#[tokio::test]
async fn no_password_and_no_token_is_ever_logged() {
    let (log, _guard) = Log::start();
    let fake = Fake::voter(1).await;
    let operator = operator(&fake, &["f0rmer", "s3cret"]);
    operator.session.set_password(id("f0rmer"), false, &|| true).await.unwrap();
    operator.session.set_password(id("s3cret"), false, &|| true).await.unwrap();
    operator.reader.list(&[fake.target()]).await.unwrap();
    *operator.known.passwords.lock().unwrap() = vec!["wr0ng"];
    {
        let mut users = fake.state.users.lock().unwrap();
        (users.password, users.tokens) = (Some("another".to_owned()), Default::default());
    }
    let failure = operator.reader.list(&[fake.target()]).await.unwrap_err();
    let shown = format!("{failure} {failure:?} {:?} {:?}", operator.session, operator.known.passwords());
    let text = log.text() + &shown;
    assert!(log.text().contains("TRACE"), "nothing was logged");
    for secret in ["f0rmer", "s3cret", "wr0ng", "token.1", "token.2"] {
        assert!(
            !text.contains(secret),
            "{secret} is in {:?}",
            text.lines().find(|line| line.contains(secret))
        );
    }
}

mod slow {
    use super::*;

    #[tokio::test]
    async fn a_password_is_set_and_changed_where_each_hash_is_slow() {
        let fake = Fake::voter(1).await;
        let operator = operator(&fake, &["old", "new"]);
        fake.answer("UserAdd", SLOW);
        fake.answer("UserChangePassword", SLOW);
        operator.session.set_password(id("old"), false, &|| true).await.unwrap();
        fake.answer("Authenticate", SLOW);
        operator.session.set_password(id("new"), false, &|| true).await.unwrap();
        assert_eq!(operator.session.login(), Login::Accepted(id("new")));
    }
}
