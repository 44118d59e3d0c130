//! `kubectl etcd members`: etcd's member list beside the EtcdMembers.

use super::{EXIT_OK, EtcdCluster, Failure, Frame, Kubernetes, Style, Value, json, observe, tables};
use crate::connect::Observation;

pub(super) async fn frame(
    kubernetes: &Kubernetes,
    cluster: EtcdCluster,
    style: Style,
) -> Result<Frame, Failure> {
    let observed = observe(kubernetes, cluster).await?;
    Ok(Frame { text: tables::members(&observed, style), data: to_json(&observed), code: EXIT_OK })
}

/// Null if etcd's list is not known.
pub(super) fn to_json(observed: &Observation) -> Value {
    let Ok(list) = &observed.list else { return Value::Null };
    let members = list.members.iter().map(|m| {
        let peers: Vec<&str> = m.peer_urls.iter().map(|url| url.as_str()).collect();
        json!({
            "id": m.id.to_string(),
            "name": m.name,
            "learner": m.is_learner,
            "peerURLs": peers,
            "clientURLs": m.client_urls,
        })
    });
    members.collect()
}
