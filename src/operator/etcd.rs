//! Puts the etcd adapter together for each cluster: the channels are the process's, certificates and passwords are the
//! cluster's. Does no I/O itself.

use std::{
    collections::HashMap,
    sync::{Arc, Mutex, PoisonError, Weak},
};

use etcd_operator_actors::{Clock, EtcdPorts, Metrics};
use etcd_operator_core::{
    endpoint::endpoints,
    etcd::EtcdFailure,
    ids::{MemberName, Uid},
    login::Password,
    seen::Endpoint,
};
use etcd_operator_etcd::{
    Certificates, Channels, Deadlines, Dialer, Etcd, EtcdUpkeep, EtcdUsers, MemberReader, MembershipWriter,
    Root, RootAccess, Session, TlsConfig, Users,
};
use etcd_operator_kubernetes::{
    Kubernetes,
    ports::{ClusterKey, KubeReads as _},
};

/// etcd for all clusters of the process.
pub(super) struct ProcessEtcd {
    channels: Arc<Channels>,
    kubernetes: Kubernetes,
    clock: Clock,
    metrics: Metrics,
    /// By the cluster's UID, for as long as an actor uses them.
    sessions: Mutex<HashMap<Uid, Weak<Session>>>,
}

impl ProcessEtcd {
    pub(super) fn new(
        channels: Arc<Channels>,
        kubernetes: Kubernetes,
        clock: Clock,
        metrics: Metrics,
    ) -> Self {
        Self { channels, kubernetes, clock, metrics, sessions: Mutex::default() }
    }

    /// The one place where a cluster's certificates and its login meet its etcd.
    fn of(&self, cluster: &ClusterKey) -> Etcd {
        self.anonymous(cluster).with_credentials(self.session(cluster))
    }

    fn anonymous(&self, cluster: &ClusterKey) -> Etcd {
        let dialer = Dialer::new(Deadlines::default(), Arc::new(self.secrets(cluster)));
        let metrics = self.metrics.clone();
        Etcd::new(self.channels.clone(), dialer, self.clock.as_fn())
            .telling(Arc::new(move |call, code, took| metrics.asked_etcd(call, code, took)))
    }

    fn secrets(&self, cluster: &ClusterKey) -> OfSecrets {
        OfSecrets { kubernetes: self.kubernetes.clone(), cluster: cluster.clone() }
    }

    fn session(&self, cluster: &ClusterKey) -> Arc<Session> {
        let mut sessions = self.sessions.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(session) = sessions.get(&cluster.uid).and_then(Weak::upgrade) {
            return session;
        }
        sessions.retain(|_, session| session.strong_count() > 0);
        let session = Arc::new(Session::new(self.anonymous(cluster), Arc::new(self.secrets(cluster))));
        sessions.insert(cluster.uid.clone(), Arc::downgrade(&session));
        session
    }
}

impl EtcdPorts for ProcessEtcd {
    fn ports(&self, cluster: &ClusterKey) -> (MemberReader, MembershipWriter) {
        self.of(cluster).into_ports()
    }
    fn reader(&self, cluster: &ClusterKey) -> MemberReader {
        self.of(cluster).into_reader()
    }
    fn upkeep(&self, cluster: &ClusterKey) -> Arc<dyn EtcdUpkeep> {
        Arc::new(self.of(cluster))
    }
    fn users(&self, cluster: &ClusterKey) -> Arc<dyn EtcdUsers> {
        Arc::new(Users::new(self.anonymous(cluster), self.session(cluster)))
    }
    fn root(&self, cluster: &ClusterKey) -> Arc<dyn RootAccess> {
        self.session(cluster)
    }
}

/// The certificates and passwords in the Secrets that a cluster names.
struct OfSecrets {
    kubernetes: Kubernetes,
    cluster: ClusterKey,
}

impl Certificates for OfSecrets {
    fn towards(&self, member: &MemberName) -> Result<Option<Arc<TlsConfig>>, EtcdFailure> {
        let found = self.kubernetes.certificates(&self.cluster, member).map_err(EtcdFailure::Tls)?;
        Ok(found.map(|found| Arc::new(TlsConfig { ca: found.ca, identity: found.identity })))
    }
}

impl Root for OfSecrets {
    fn passwords(&self) -> Option<Vec<Password>> {
        self.kubernetes.passwords(&self.cluster)
    }
    fn password_of(&self, user: &str) -> Option<Password> {
        self.kubernetes.password_of(&self.cluster, user)
    }
    fn members(&self) -> Vec<Endpoint> {
        endpoints(&self.kubernetes.cluster(&self.cluster))
    }
}
