use k8s_openapi::ByteString;
use serde_json::{Value, json};

use super::*;
use crate::access::secret_state::SecretRefusal;

fn cluster(auth: Value) -> EtcdCluster {
    serde_json::from_value(json!({"apiVersion": "etcd-operator.cozystack.io/v1alpha2", "kind": "EtcdCluster",
        "metadata": {"name": "db", "namespace": "ns", "uid": "u"}, "spec": {"version": "3.6.16", "auth": auth}}))
    .unwrap()
}

fn on() -> EtcdCluster {
    cluster(json!({"enabled": true, "rootCredentialsSecretRef": {"name": "s"}}))
}

fn present(data: &[(&str, &str)], owner: Option<&str>) -> SecretState {
    let owners = owner.map(|uid| json!([{"apiVersion": "v", "kind": "EtcdCluster", "name": "db", "uid": uid, "controller": true}]));
    let data =
        data.iter().map(|(key, text)| ((*key).to_owned(), json!(ByteString(text.as_bytes().to_vec()))));
    let data: serde_json::Map<_, _> = data.collect();
    let secret = json!({"metadata": {"name": "s", "ownerReferences": owners}, "data": data});
    SecretState::Present(Arc::new(SecretData::of(serde_json::from_value(secret).unwrap())))
}

/// Secrets by whether they are the user's.
fn both(users: SecretState, own: SecretState) -> impl Fn(&str) -> SecretState {
    move |name| if name == "s" { users.clone() } else { own.clone() }
}

#[test]
fn what_is_wrong_with_a_password_names_the_secret_and_the_key() {
    let too_long = "x".repeat(73);
    for (secret, message) in [
        (SecretState::Absent, "Secret s does not exist"),
        (present(&[("pass", "a")], None), "Secret s has no text under the key password"),
        (present(&[("password", "")], None), "Secret s has no text under the key password"),
        (present(&[("password", &too_long)], None), "the key password of Secret s has more than 72 bytes"),
    ] {
        let view = view(&on(), both(secret, SecretState::Absent)).unwrap();
        let SpecPassword::Unusable(said) = view.wanted else { panic!("{message}") };
        assert!(said.starts_with(message), "{said}");
    }
    let unread = view(&on(), both(present(&[("password", "a")], None), SecretState::Unknown)).unwrap();
    assert_eq!(unread.wanted, SpecPassword::Unknown, "the operator's own may have another");
    assert_eq!(view(&cluster(json!({})), |_| panic!()), None, "nothing is read where authentication is off");
}

#[test]
fn an_invalid_name_is_reported_in_words_that_fit_a_condition() {
    for (name, message) in
        [("", "has no name"), ("a b", "Secret a b cannot be read"), (&"a".repeat(40_000), "aa cannot")]
    {
        let cluster = cluster(json!({"enabled": true, "rootCredentialsSecretRef": {"name": name}}));
        let wanted = view(&cluster, |_| SecretState::Refused(SecretRefusal::Unreadable("invalid".into())))
            .unwrap()
            .wanted;
        assert!(
            matches!(&wanted, SpecPassword::Unusable(said) if said.contains(message) && said.len() < 500),
            "{message}"
        );
    }
}

#[test]
fn the_operators_secret_has_what_was_decided_on_and_a_foreign_one_is_no_source() {
    let (users, cluster) = (present(&[("password", "new")], None), on());
    let own = |owner| present(&[("password", "old"), ("next-password", "")], Some(owner));
    let seen = view(&cluster, both(users.clone(), own("u"))).unwrap();
    let SpecPassword::Usable(new) = seen.wanted else { panic!() };
    let old = seen.kept.password.unwrap();
    assert!(old != new && seen.kept.next.is_none());
    let get = || both(users.clone(), own("u"));
    let texts: Vec<String> = passwords(&cluster, get()).unwrap().into_iter().map(|p| p.text).collect();
    assert_eq!(texts, ["old", "new"], "the one that root has comes first");
    let keep = StoredPasswords { password: Some(old), next: Some(new) };
    let written = secret(&cluster, keep, None, get()).unwrap().unwrap();
    let data = written
        .data
        .clone()
        .unwrap()
        .into_iter()
        .map(|(key, value)| (key, String::from_utf8(value.0).unwrap()));
    let expected = [("next-password", "new"), ("password", "old"), ("username", "root")];
    assert!(data.eq(expected.map(|(key, text)| (key.to_owned(), text.to_owned()))));
    // The operator's own was deleted, and etcd has accepted what it had.
    let lost = || both(users.clone(), SecretState::Absent);
    let accepted = Password { id: old, text: "old".to_owned() };
    assert_eq!(secret(&cluster, keep, Some(accepted), lost()).unwrap(), Some(written));
    assert_eq!(secret(&cluster, keep, None, lost()).unwrap(), None);
    // The Secret has changed since the decision.
    let gone = StoredPasswords { password: Some(old), next: Some(PasswordId(1)) };
    assert_eq!(secret(&cluster, gone, None, get()).unwrap(), None);
    let foreign = both(users.clone(), own("another"));
    assert_eq!(view(&cluster, &foreign).unwrap().kept, StoredPasswords::default());
    assert_eq!(passwords(&cluster, &foreign).unwrap().len(), 1);
    assert_eq!(passwords(&cluster, both(users, SecretState::Unknown)), None);
}

#[test]
fn no_password_shows_in_a_log() {
    let get = both(present(&[("password", "s3cret")], None), present(&[("password", "f0rmer")], Some("u")));
    let shown = format!("{:?} {:?}", view(&on(), &get), passwords(&on(), &get));
    assert!(!shown.contains("s3cret") && !shown.contains("f0rmer"), "{shown}");
}

#[test]
fn the_generated_secret_has_a_new_password_or_the_stored_one_and_a_foreign_one_is_not_read() {
    let cluster = cluster(json!({"enabled": true}));
    let secrets = |generated: SecretState| {
        move |name: &str| match name {
            "db-root-password" => generated.clone(),
            _ => present(&[("password", "kept")], Some("u")),
        }
    };
    let written = |kept| {
        let secret = generated(&cluster, kept, secrets(SecretState::Absent)).unwrap().unwrap();
        assert_eq!(secret.name_any(), "db-root-password");
        secret.data.unwrap().remove(PASSWORD).unwrap().0
    };
    assert!(written(None).len() == GENERATED_LENGTH && written(None) != written(None));
    let missing = view(&cluster, secrets(SecretState::Absent)).unwrap();
    assert_eq!((missing.source, written(missing.kept.password)), (RootSource::Missing, b"kept".to_vec()));

    for (owner, count) in [(Some("u"), 2), (Some("another"), 1), (None, 1)] {
        let get = secrets(present(&[("password", "there")], owner));
        assert_eq!(generated(&cluster, None, &get).unwrap(), None, "it is never overwritten");
        assert_eq!(matches!(view(&cluster, &get).unwrap().wanted, SpecPassword::Usable(_)), count == 2);
        assert_eq!(passwords(&cluster, &get).unwrap().len(), count);
    }
}

#[test]
fn a_password_with_a_nul_byte_is_refused_and_not_shown() {
    let utf_16 = |text: &str, bytes: fn(u16) -> [u8; 2]| Vec::from_iter(text.encode_utf16().flat_map(bytes));
    for (password, cause) in [
        (utf_16("hunter2", u16::to_le_bytes), "looks like UTF-16"),
        (utf_16("hunter2", u16::to_be_bytes), "looks like UTF-16"),
        (utf_16("\u{feff}пароль", u16::to_le_bytes), "looks like UTF-16"),
        (utf_16(&"hunter2ü".repeat(6), u16::to_le_bytes), "looks like UTF-16"),
        (b"hunter2\0".to_vec(), "has a NUL byte"),
    ] {
        let data = [(PASSWORD.to_owned(), ByteString(password))].into();
        let secret = SecretState::of(Secret { data: Some(data), ..Secret::default() });
        let SpecPassword::Unusable(said) = view(&on(), both(secret, SecretState::Absent)).unwrap().wanted
        else {
            panic!("it is accepted although it {cause}")
        };
        assert!(said.starts_with(&format!("the key password of Secret s {cause}")), "{said}");
        assert!(!said.contains("hunter") && !said.contains('\0'), "{said}");
    }
}

#[test]
fn a_restore_gets_no_variable_with_a_nul_byte_and_a_stored_password_with_one_still_logs_in() {
    let from =
        |secret| json!({"name": secret, "valueFrom": {"secretKeyRef": {"name": secret, "key": "password"}}});
    for (password, left) in [("ab", &["s", "own"][..]), ("a\0b", &["own"])] {
        let pod = json!({"spec": {"containers": [{"name": "restore", "env": [from("s"), from("own")]}]}});
        let mut pod: Pod = serde_json::from_value(pod).unwrap();
        remove_unusable_variable(&mut pod, &on(), |_| present(&[("password", password)], None));
        let variables = pod.spec.unwrap().containers.remove(0).env.unwrap();
        assert_eq!(Vec::from_iter(variables.iter().map(|variable| variable.name.as_str())), left);
    }
    let get = both(present(&[("password", "new")], None), present(&[("password", "o\0l\0d\0")], Some("u")));
    assert_eq!(passwords(&on(), get).unwrap()[0].text, "o\0l\0d\0");
}
