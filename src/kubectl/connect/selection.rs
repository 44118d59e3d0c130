//! The cluster or Pod that a command acts on, with the connection to its etcd.

use etcd_operator_api::{EtcdCluster, EtcdMember, labels};
use etcd_operator_core::{
    etcd::{EtcdFailure, MemberStatus},
    observed::Endpoint,
};
use etcd_operator_etcd::EtcdReads as _;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt as _;

use super::{Kubernetes, qualified_name, request};
use super::{etcd::EtcdConnection, observe::objects};
use crate::{failure::Failure, progress};

/// A cluster, or with --pod one Pod. The Pod need not belong to an EtcdCluster.
pub(crate) struct Selection {
    pub(crate) cluster: Option<EtcdCluster>,
    pub(crate) members: Vec<EtcdMember>,
    pub(crate) pods: Vec<Pod>,
    pub(crate) connection: EtcdConnection,
    /// The Pod of --pod.
    pub(crate) pod: Option<String>,
}

/// A voter that serves, with its status.
pub(crate) struct Voter {
    pub(crate) name: String,
    pub(crate) target: Endpoint,
    pub(crate) leads: bool,
    pub(crate) status: MemberStatus,
}

impl Selection {
    /// The Pod of --pod if that flag is set, else the cluster.
    pub(crate) async fn of(kubernetes: &Kubernetes, cluster: Option<&str>) -> Result<Self, Failure> {
        let Some(name) = &kubernetes.flags.pod else { return Self::of_cluster(kubernetes, cluster).await };
        let (namespace, api) = (&kubernetes.namespace, kubernetes.api(&kubernetes.namespace));
        let pod: Pod = request(format!("reading Pod {namespace}/{name}"), api.get(name)).await?;
        let cluster = match pod.labels().get(labels::CLUSTER) {
            Some(cluster) => kubernetes.find_cluster(cluster).await?,
            None => None,
        };
        let members = match &cluster {
            Some(cluster) => kubernetes.members(cluster).await?,
            None => Vec::new(),
        };
        let pods = vec![pod];
        let connection = EtcdConnection::open(kubernetes, cluster.as_ref(), &members, &pods).await?;
        progress::show(format!("waiting for etcd in Pod {name}"));
        Ok(Self { cluster, members, pods, connection, pod: Some(name.clone()) })
    }

    /// The whole cluster, even with --pod.
    pub(crate) async fn of_cluster(kubernetes: &Kubernetes, name: Option<&str>) -> Result<Self, Failure> {
        Self::connect(kubernetes, kubernetes.cluster(name).await?).await
    }

    /// The same for a cluster that is read already.
    pub(crate) async fn connect(kubernetes: &Kubernetes, cluster: EtcdCluster) -> Result<Self, Failure> {
        let (members, pods) = objects(kubernetes, &cluster).await?;
        let mut connection = EtcdConnection::open(kubernetes, Some(&cluster), &members, &pods).await?;
        progress::show(format!("waiting for the members of {}", qualified_name(&cluster)));
        if let Some(failure) = connection.credentials_error.take() {
            return Err(failure);
        }
        Ok(Self { cluster: Some(cluster), members, pods, connection, pod: None })
    }

    /// The name of the Pod or of the cluster, for messages.
    pub(crate) fn name(&self) -> String {
        self.pod.clone().or(self.cluster.as_ref().map(qualified_name)).unwrap_or_default()
    }

    /// The endpoint of the Pod of --pod.
    pub(crate) fn pod_endpoint(&self) -> Result<&Endpoint, Failure> {
        let not_running = || format!("Pod {} is not running, so its etcd cannot be reached", self.name());
        self.connection.targets.values().next().ok_or_else(|| Failure::Refused(not_running()))
    }

    /// The voters that serve, the leader last, and the errors of those that do not.
    pub(crate) async fn voters(&self) -> (Vec<Voter>, Vec<String>) {
        let ask = async |(name, target): (&String, &Endpoint)| {
            let status = self.connection.etcd.status(target).await?;
            if status.is_learner {
                return Ok(None);
            }
            match self.connection.etcd.linearizable_read(target).await {
                Ok(()) | Err(EtcdFailure::Auth(..)) => {}
                Err(failure) => return Err(failure),
            }
            let mut target = target.clone();
            target.expected.cluster_id.get_or_insert(status.cluster_id);
            target.expected.member_id.get_or_insert(status.member_id);
            let leads = status.leader == Some(status.member_id);
            Ok::<_, EtcdFailure>(Some(Voter { name: name.clone(), target, leads, status }))
        };
        let answers = futures::future::join_all(self.connection.targets.iter().map(ask)).await;
        let (mut voters, mut failures) = (Vec::new(), Vec::new());
        for answer in answers {
            match answer {
                Ok(voter) => voters.extend(voter),
                Err(failure) => failures.push(failure.to_string()),
            }
        }
        voters.sort_by_key(|v| v.leads);
        (voters, failures)
    }

    /// A follower that serves, else the leader. For work that any voter can do and that loads the member.
    pub(crate) async fn serving_voter(&self) -> Result<Voter, Failure> {
        let (voters, failures) = self.voters().await;
        voters.into_iter().next().ok_or_else(|| {
            let why = if failures.is_empty() { "no Pod is running".to_owned() } else { failures.join("; ") };
            Failure::refused(format!(
                "no voter of {} is known to serve: {why}. Run kubectl etcd doctor",
                self.name()
            ))
        })
    }

    /// The endpoint for a cluster-wide request: the Pod of --pod, or a voter that serves.
    pub(crate) async fn any_endpoint(&self) -> Result<Endpoint, Failure> {
        if self.pod.is_some() { self.pod_endpoint().cloned() } else { Ok(self.serving_voter().await?.target) }
    }
}
