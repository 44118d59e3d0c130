//! The record of a cluster's spec that each snapshot carries. docs/backup-formats.md describes it.
//!
//! A spec names its Secrets, so it has few places for a secret value: a URL, and an annotation for another tool.

use etcd_operator_task::ClientTlsMode;
use serde_json::{Value, json};

use crate::{ClientTls, EtcdCluster, EtcdClusterSpec, SelfSigned};

/// Stands for a value that may be secret.
const REDACTED: &str = "<redacted>";

/// Linux passes a process no variable above 128 KiB. A spec that the operator accepts has half of that.
const LARGEST: usize = 120 << 10;

/// Words that announce a secret value, in lower case and without separators.
const SECRET_WORDS: [&str; 10] = [
    "password",
    "passwd",
    "passphrase",
    "token",
    "apikey",
    "accesskey",
    "secretkey",
    "privatekey",
    "clientsecret",
    "authorization",
];

impl EtcdCluster {
    /// The spec for a backup of this cluster. Members keep TLS or mTLS that has left the spec until a user confirms that. The
    /// spec then gets `selfSigned` in its place, so that a restore loses no protection either.
    #[must_use]
    pub fn protected_spec(&self) -> EtcdClusterSpec {
        let mut spec = self.spec.clone();
        let tls = self.status.as_ref().and_then(|status| status.observed.as_ref()?.tls.as_ref());
        let in_force =
            match tls.filter(|tls| tls.client_server_secret_ref.is_some() && !tls.client_also_plain) {
                Some(tls) if tls.client_mtls => ClientTlsMode::Mutual,
                Some(_) => ClientTlsMode::Server,
                None => ClientTlsMode::None,
            };
        if spec.client_tls_mode() < in_force {
            let client = ClientTls { self_signed: Some(SelfSigned {}), ..Default::default() };
            spec.tls.get_or_insert_default().client = Some(client);
        }
        spec
    }
}

impl EtcdClusterSpec {
    /// What `tls.client` asks for.
    #[must_use]
    pub fn client_tls_mode(&self) -> ClientTlsMode {
        match self.tls.as_ref().filter(|tls| tls.client.is_some()) {
            Some(tls) if tls.operator_secret("").is_some() => ClientTlsMode::Mutual,
            Some(_) => ClientTlsMode::Server,
            None => ClientTlsMode::None,
        }
    }

    /// This spec as a snapshot records it: without the requests that act once, and without secret values. None if it is too
    /// large.
    #[must_use]
    pub fn record(&self) -> Option<Value> {
        let mut record = json!(Self { bootstrap: None, restore_in_place: None, ..self.clone() });
        redact(&mut record, "");
        (record.to_string().len() <= LARGEST).then_some(record)
    }

    /// The spec in a record, and the fields that it lacks because their values were not recorded. None if this is no record.
    #[must_use]
    pub fn from_record(record: &Value) -> Option<(Self, Vec<String>)> {
        let (mut record, mut lacks) = (record.clone(), Vec::new());
        // A destination is not valid without its endpoint.
        if let Some(strategy) = record.get_mut("updateStrategy").and_then(Value::as_object_mut)
            && let Some(before) = strategy.get_mut("snapshotBefore")
            && before.to_string().contains(REDACTED)
        {
            *before = json!(REDACTED);
        }
        drop_redacted(&mut record, "", &mut lacks);
        Some((serde_json::from_value(record).ok()?, lacks))
    }
}

/// `parent` is the name of the field that has this value.
fn redact(value: &mut Value, parent: &str) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(|item| redact(item, parent)),
        Value::Object(fields) => {
            for (key, field) in fields {
                let is_secret = field.as_str().is_some_and(|text| match (parent, key.as_str()) {
                    ("annotations", _) => is_secret_annotation(key, text),
                    // These URLs need no scheme.
                    (_, "httpProxy" | "httpsProxy" | "endpoint") => text.contains(['@', '?']),
                    _ => false,
                });
                if is_secret { *field = json!(REDACTED) } else { redact(field, key) }
            }
        }
        _ => {}
    }
}

/// Other annotations are kept: one may keep a load balancer private, or a sidecar away.
fn is_secret_annotation(key: &str, value: &str) -> bool {
    let letters = |text: &str| text.to_lowercase().replace(|c: char| !c.is_ascii_alphanumeric(), "");
    let (name, text) = (letters(key), letters(value));
    let has_login = |word: &str| word.split_once("://").is_some_and(|(_, rest)| rest.contains(['@', '?']));
    let is_announced = SECRET_WORDS.iter().any(|word| name.ends_with(word) || text.contains(word));
    (is_announced && !matches!(value, "true" | "false")) || value.split_whitespace().any(has_login)
}

fn drop_redacted(value: &mut Value, path: &str, dropped: &mut Vec<String>) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(|item| drop_redacted(item, path, dropped)),
        Value::Object(fields) => fields.retain(|key, field| {
            let is_redacted = *field == REDACTED;
            dropped.extend(is_redacted.then(|| format!("{path}{key}")));
            drop_redacted(field, &format!("{path}{key}."), dropped);
            !is_redacted
        }),
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tls_that_only_the_members_still_have_is_recorded() {
        let mode = |tls: Value| {
            let mut cluster = EtcdCluster::new("db", EtcdClusterSpec::new("3.6.16".to_owned()));
            let mut observed = json!(cluster.spec);
            observed["tls"] = tls;
            cluster.status = serde_json::from_value(json!({ "observed": observed })).unwrap();
            cluster.protected_spec().client_tls_mode()
        };
        let mut tls = json!({"clientServerSecretRef": {"name": "copy"}, "clientMTLS": true});
        assert_eq!([mode(tls.clone()), mode(Value::Null)], [ClientTlsMode::Mutual, ClientTlsMode::None]);
        tls["clientAlsoPlain"] = json!(true);
        assert_eq!(mode(tls), ClientTlsMode::None);
    }

    #[test]
    fn a_record_has_the_whole_spec_but_no_secret_value_and_no_request() {
        let kept = json!({"version": "3.6.16", "tls": {"client": {"selfSigned": {}}}, "clients": [{"name": "a@b"}],
            "auth": {"enabled": true, "rootCredentialsSecretRef": {"name": "root-password"}},
            "options": {"autoCompactionRetention": "1h"}, "updateStrategy": {},
            "helperPods": {"proxy": {"httpProxy": "http://proxy:3128"}},
            "clientService": {"annotations": {"aws-load-balancer-internal": "true"}},
            "additionalMetadata": {"annotations": {"vault/agent-inject-token": "true", "owner": "a@b.c"}}});
        let mut spec = kept.clone();
        let store = json!({"azure": {"account": "a", "container": "c", "endpoint": "https://a?sig=hunter2"}});
        spec["helperPods"]["proxy"]["httpsProxy"] = json!("jo:hunter2@proxy:3128");
        spec["updateStrategy"]["snapshotBefore"] = json!({"destination": store});
        spec["bootstrap"] = json!({"restore": {"source": store}});
        spec["restoreInPlace"] = json!({"clusterID": "ab", "source": store});
        spec["clientService"]["annotations"]["lb/api-key"] = json!("hunter2");
        let annotations = &mut spec["additionalMetadata"]["annotations"];
        annotations["checks"] = json!(r#"{"Password": "hunter2"}"#);
        annotations["sink"] = json!("https://jo:hunter2@logs");

        let record = serde_json::from_value::<EtcdClusterSpec>(spec).unwrap().record().unwrap();
        assert!(!record.to_string().contains("hunter2"), "{record}");
        let (read, mut lacks) = EtcdClusterSpec::from_record(&record).unwrap();
        assert_eq!(read, serde_json::from_value(kept).unwrap());
        lacks.sort();
        assert_eq!(
            lacks.join(" "),
            "additionalMetadata.annotations.checks additionalMetadata.annotations.sink \
             clientService.annotations.lb/api-key helperPods.proxy.httpsProxy updateStrategy.snapshotBefore"
        );
        assert_eq!(EtcdClusterSpec::from_record(&json!({"replicas": "damaged"})), None);
    }
}
