//! `kubectl etcd status`: the one screen about a cluster.

use super::{ClusterReport, EXIT_OK, EtcdCluster, Failure, Frame, Kubernetes, Style, json, tables};
use crate::{doctor, overview::Overview};

pub(super) async fn frame(
    kubernetes: &Kubernetes,
    cluster: EtcdCluster,
    style: Style,
) -> Result<Frame, Failure> {
    let (observed, environment) = doctor::gather(kubernetes, cluster).await?;
    let findings = doctor::findings_for(&kubernetes.flags, &observed, &environment);
    let overview = Overview::of(
        ClusterReport::of(&observed).or_as_reported(&observed).qualified(&kubernetes.flags),
        &observed,
        &environment,
        findings,
    );
    let text = tables::status(&overview.report, overview.concern(), style) + "\n" + overview.text(style);
    Ok(Frame { text, data: json!(overview), code: EXIT_OK })
}
