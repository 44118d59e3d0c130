//! The only part of `metadata.managedFields` that is decoded: when a restore in place or a recovery was asked for. Nothing else
//! tells the age of a request that was made while no operator ran.

use serde::{Deserialize, de::IgnoredAny};
use serde_json::{Value, json};

/// Stands in `manager` for the field `spec.restoreInPlace`.
pub(crate) const RESTORE: &str = "f:restoreInPlace";
/// Stands in `manager` for the annotation `recover-from`.
pub(crate) const RECOVERY: &str = "f:recover-from";

/// One entry. Its time is that of the manager's last write to any of its fields.
#[derive(Deserialize, Default)]
#[serde(default)]
pub(super) struct Entry {
    time: Option<String>,
    #[serde(rename = "fieldsV1")]
    fields: Option<Fields>,
}

#[derive(Deserialize, Default)]
#[serde(default)]
struct Fields {
    #[serde(rename = "f:spec")]
    spec: Spec,
    #[serde(rename = "f:metadata")]
    metadata: Metadata,
}

#[derive(Deserialize, Default)]
struct Spec {
    #[serde(rename = "f:restoreInPlace")]
    restore: Option<IgnoredAny>,
}

#[derive(Deserialize, Default)]
struct Metadata {
    #[serde(rename = "f:annotations", default)]
    annotations: Annotations,
}

#[derive(Deserialize, Default)]
struct Annotations {
    #[serde(rename = "f:etcd-operator.cozystack.io/recover-from")]
    recovery: Option<IgnoredAny>,
}

/// An entry with nothing but the time, for each request that a manager owns. None if there is no request.
pub(super) fn reduce(entries: Option<Vec<Entry>>) -> Option<Value> {
    let mut kept = Vec::new();
    for Entry { time, fields } in entries? {
        let Fields { spec, metadata } = fields.unwrap_or_default();
        kept.extend(spec.restore.map(|_| json!({"manager": RESTORE, "time": time})));
        kept.extend(metadata.annotations.recovery.map(|_| json!({"manager": RECOVERY, "time": time})));
    }
    (!kept.is_empty()).then(|| kept.into())
}

#[cfg(test)]
mod tests {
    use etcd_operator_api::{EtcdCluster, labels};
    use etcd_operator_core::time::Time;

    use super::*;
    use crate::{cache::watched::prune_metadata, client::decode::Decoded, convert::request::made};

    #[test]
    fn the_cache_keeps_the_time_of_the_last_write_by_an_owner_of_each_request() {
        let entry = |second: u8, fields| json!({"manager": "m", "time": format!("1970-01-01T00:00:0{second}Z"), "fieldsV1": fields});
        let entries = [
            entry(1, json!({"f:spec": {".": {}, "f:restoreInPlace": {"f:source": {}}}})),
            entry(2, json!({"f:spec": {"f:restoreInPlace": {"f:stopFirst": {}}}})),
            entry(3, json!({"f:metadata": {"f:annotations": {format!("f:{}", labels::RECOVER_FROM): {}}}})),
            entry(4, json!({"f:spec": {"f:replicas": {}}, "f:status": {"f:restoreInPlace": {}}})),
        ];
        let object = json!({"metadata": {"managedFields": entries}, "spec": {"version": "3.6.16"}});
        let mut cluster =
            serde_json::from_str::<Decoded<EtcdCluster>>(&object.to_string()).unwrap().0.unwrap();
        prune_metadata(&mut cluster.metadata);
        assert_eq!(
            [RESTORE, RECOVERY].map(|field| made(&cluster, field)),
            [Some(Time(2_000)), Some(Time(3_000))]
        );
    }
}
