//! The continuous backup of a schedule: keeps its recorder Pod as core decides, and reads the recorder's report.

use std::{error::Error, net::IpAddr, sync::Arc, time::Duration};

use etcd_operator_api::{
    EtcdMember, EtcdSnapshot, EtcdSnapshotSchedule, EtcdSnapshotScheduleStatus, Reason, conditions, labels,
    names,
};
use etcd_operator_core::{
    kinds::{
        continuous::{ContinuousView, RecorderPod, RecorderReport, RecorderStep, gives_way, recorder, step},
        snapshot::ClusterState,
    },
    time::Time,
};
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
    time::{sleep, timeout},
};

use super::ScheduleReconciler;
use crate::{
    cache::watched::digest_record,
    client::error::ApiFailure,
    convert::{
        continuous, helper_pod::agent, observed::cluster_state, restore_in_place::replaced_at, time::from_api,
    },
    resources,
};

/// How long a recorder may take to answer.
const TIMEOUT: Duration = Duration::from_secs(2);
/// The least time between two signals of a recorder, so that no Pod can keep the operator busy.
const SIGNALS: Duration = Duration::from_secs(1);
/// Bytes of an answer. A recorder reports its last twenty spans, and 1,000 snapshots.
const LONGEST_ANSWER: u64 = 128 << 10;
/// Bytes of a problem in the status.
const LONGEST_MESSAGE: usize = 1_024;

pub(super) fn is_recorder(pod: &Pod) -> bool {
    pod.annotations().contains_key(labels::RECORDS)
}

/// The time of a suspension is not the lag of the next recorder.
fn was_suspended(status: &EtcdSnapshotScheduleStatus) -> bool {
    conditions::find(&status.conditions, conditions::READY)
        .is_some_and(|ready| ready.reason == Reason::ScheduleSuspended.as_str())
}

fn address(pod: &Pod) -> Option<IpAddr> {
    pod.status.as_ref()?.pod_ip.as_ref()?.parse().ok()
}

impl ScheduleReconciler {
    /// Returns when the recorder signals a change. One that cannot is asked at the next requeue.
    pub(super) async fn recorder_changed(&self, schedule: &EtcdSnapshotSchedule) {
        let stays = |pod: &&Arc<Pod>| is_recorder(pod) && pod.metadata.deletion_timestamp.is_none();
        let ip = self
            .pods(schedule)
            .iter()
            .filter(stays)
            .max_by_key(|pod| pod.creation_timestamp())
            .and_then(|pod| address(pod));
        if let Some(ip) = ip {
            sleep(SIGNALS).await;
            if get(ip, "/changed").await.is_ok_and(|answer| answer.starts_with("HTTP/1.1 204")) {
                return;
            }
        }
        std::future::pending().await
    }

    /// Creates or deletes a recorder Pod if that is due. None if nothing is to be recorded. A failure is part of the view,
    /// because it must not keep the schedule from taking snapshots.
    pub(super) async fn record(
        &self,
        schedule: &EtcdSnapshotSchedule,
        snapshots: &[Arc<EtcdSnapshot>],
        now: Time,
    ) -> Option<ContinuousView> {
        let runs = schedule.spec.continuous.is_some() && !schedule.spec.suspend;
        let cluster = runs.then(|| self.cluster(schedule)).flatten();
        let cluster = cluster.filter(|cluster| cluster_state(cluster) == ClusterState::Formed);
        let wanted = cluster.as_ref().map(|cluster| {
            let members = self.0.stores.owned_by::<EtcdMember>(&**cluster);
            let image = self.0.image.as_deref().ok_or(resources::BuildError::NoOperatorImage)?;
            resources::recorder_pod(schedule, cluster, &members, image)
        });
        let mut pods = self.pods(schedule);
        pods.retain(|pod| is_recorder(pod));
        let recovered = cluster
            .as_deref()
            .and_then(|cluster| Some(cluster.status.as_ref()?.recovery.as_ref()?.begun.clone()));
        let replaced = cluster.as_deref().and_then(|cluster| {
            cluster.creation_timestamp().max(replaced_at(cluster).filter(|at| from_api(at) <= now))
        });
        let view = |pod: &Pod, report: Option<RecorderReport>| RecorderPod {
            begun: pod.metadata.creation_timestamp.as_ref().map(from_api).unwrap_or_default(),
            current: wanted.iter().flatten().any(|wanted| resources::is_as_good(pod, wanted)),
            agent: agent(pod, cluster.as_deref()),
            former: pod.creation_timestamp() <= recovered || pod.creation_timestamp() < replaced,
            report,
        };
        let (mut views, mut answers) = (Vec::new(), Vec::new());
        for pod in &pods {
            let answer = if pod.metadata.deletion_timestamp.is_none() { report(pod).await } else { None };
            views.push(view(pod, answer.clone().and_then(Result::ok)));
            answers.push(answer);
        }
        let acted = match (step(wanted.is_some(), &views, now), wanted.zip(cluster.as_deref())) {
            (Some(RecorderStep::Delete(at)), _) => self.0.delete_helper(&pods[at]).await.map(drop),
            (Some(RecorderStep::Create), Some((Ok(pod), cluster))) => {
                let created = self.0.create_helper(pod, cluster).await.map(drop);
                match created.as_ref().err().and_then(|failure| gives_way(&views, &failure.to_string())) {
                    Some(at) => self.0.delete_helper(&pods[at]).await.map(drop),
                    None => created,
                }
            }
            (Some(RecorderStep::Create), Some((Err(error), _))) => Err(ApiFailure::Other(error.to_string())),
            _ => Ok(()),
        };
        let cluster = cluster.as_deref()?;
        // A snapshot would fail while its member restarts. Until then, the segments record how their writes were protected.
        let is_settled = cluster.status.as_ref().is_some_and(|status| {
            status.observed_generation == cluster.metadata.generation
                && !conditions::is_true(&status.conditions, conditions::PROGRESSING)
        });
        let spec = cluster.protected_spec().record().filter(|_| is_settled);
        let stays = recorder(&views, now);
        let report = match stays {
            Some(at) => answers.swap_remove(at),
            None => {
                acted.err().map(|failure| Err(format!("its Pod cannot be replaced or created: {failure}")))
            }
        };
        // Only these are sure to have an entry in the catalog.
        let folder = resources::location_key(&schedule.spec.destination);
        let bases = snapshots.iter().filter(|snapshot| {
            snapshot.annotations().contains_key(labels::CONTINUOUS)
                && resources::location_key(&snapshot.spec.destination) == folder
        });
        let newest =
            bases.clone().filter_map(|snapshot| snapshot.status.as_ref()).rfind(|it| it.artifact.is_some());
        // An older CRD drops the record, and a further snapshot would have none either.
        let specs =
            [newest.and_then(|it| it.cluster_spec.as_ref()), spec.as_ref()].map(|it| digest_record(it?));
        let former = bases.clone().filter(|snapshot| {
            snapshot.creation_timestamp() <= recovered || snapshot.creation_timestamp() < replaced
        });
        Some(ContinuousView {
            pod: stays.map(|at| views[at].clone()),
            report,
            former: former.filter_map(|snapshot| continuous::base(snapshot)).count(),
            bases: bases.filter_map(|snapshot| continuous::base(snapshot)).collect(),
            auth_revision: newest
                .and_then(|it| it.artifact.as_ref()?.auth_revision)
                .unwrap_or_default()
                .unsigned_abs(),
            lacks_spec: matches!(&specs, [Some(recorded), Some(current)] if recorded != current),
            record: schedule
                .status
                .as_ref()
                .filter(|status| !was_suspended(status))
                .and_then(|status| status.continuous.as_ref())
                .map(continuous::record),
        })
    }
}

/// The last revision that this Pod has stored. None if it is no recorder, does not answer, or has not joined a chain yet.
pub(crate) async fn stored_revision(pod: &Pod) -> Option<u64> {
    let report = report(Some(pod).filter(|pod| is_recorder(pod))?).await?.ok()?;
    u64::try_from(report.recorded.last()?.to.revision).ok()
}

/// None while the Pod has no address.
async fn report(pod: &Pod) -> Option<Result<RecorderReport, String>> {
    let answer = timeout(TIMEOUT, ask(address(pod)?)).await.unwrap_or_else(|_| Err("no answer".into()));
    Some(answer.map_err(|why| {
        format!(
            "the operator gets no report from Pod {} at port {}: {why}. Check the Pod and your NetworkPolicies",
            pod.name_any(),
            names::RECORDER_PORT
        )
    }))
}

async fn get(ip: IpAddr, path: &str) -> std::io::Result<String> {
    let mut stream = TcpStream::connect((ip, names::RECORDER_PORT)).await?;
    // Not HTTP/1.0, which the sidecars of service meshes refuse.
    stream
        .write_all(format!("GET {path} HTTP/1.1\r\nhost: recorder\r\nconnection: close\r\n\r\n").as_bytes())
        .await?;
    let mut answer = String::new();
    stream.take(LONGEST_ANSWER).read_to_string(&mut answer).await?;
    Ok(answer)
}

async fn ask(ip: IpAddr) -> Result<RecorderReport, Box<dyn Error + Send + Sync>> {
    let answer = get(ip, "/status").await?;
    let body = answer.split_once("\r\n\r\n").map_or("", |(_, body)| body);
    let mut report =
        continuous::report(serde_json::from_str(body).map_err(|_| "its answer is not a report")?);
    report.problem = report.problem.map(|problem| conditions::cut(problem, LONGEST_MESSAGE));
    Ok(report)
}
