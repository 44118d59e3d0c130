//! The composition root: wires the layers together, runs leader election and shuts down gracefully.

use std::{
    path::Path,
    sync::{Arc, Mutex},
};

use etcd_operator_actors::{Clock, LaunchError, Metrics, Queues, StartRateLimit};
use etcd_operator_core::{
    reason::Reason,
    topics::{
        creation_limit::{CREATION_TIMEOUT, MAX_CREATIONS, MAX_CREATIONS_IN_NAMESPACE},
        rollout_limit::{MAX_ROLLOUTS_IN_NAMESPACE, ROLLOUT_TIMEOUT},
    },
};
use etcd_operator_etcd::Channels;
use etcd_operator_kubernetes::{
    access::reader::Reader,
    cache::Caches,
    client::{self, events::Events, limit::CallLimiter, metrics::OnRequest, supervisor::TaskSupervisor},
    leader::{
        lease::{self, LeaseLoop, Ownership},
        other_operators::{OtherOperators, acquire_exclusive},
        settings::LeaseSettings,
        shards::{self, Shards},
    },
    resources::{AGENT, PodSettings},
};
use futures::FutureExt as _;
use k8s_openapi::api::core::v1::{ObjectReference, Pod};
use kube::Client;
use prometheus_client::registry::Registry;
use tokio::{
    net::TcpListener,
    signal::unix::{SignalKind, signal},
    task::JoinSet,
};

use super::{
    args::Args,
    cluster_domain::domains,
    http::{self, Ready},
    listen::listen,
    manager::{Manager, ManagerError},
    metrics_readers::MetricsReaders,
};

/// Why the operator exits.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Exit {
    /// SIGTERM or SIGINT.
    Signal,
    /// The Lease is lost. The process must exit, because its state may be stale.
    LeaseLost,
}

/// A fatal error.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RunError {
    /// No client for the API server.
    #[error(transparent)]
    Connect(#[from] client::ConnectError),
    /// Flags that contradict each other.
    #[error("--shards needs the Lease to divide the clusters. Remove --shards or --leader-elect=false")]
    ShardsWithoutLease,
    /// An address cannot be listened on.
    #[error("cannot serve on --{flag}={address}: {source}")]
    Serve { flag: &'static str, address: String, source: std::io::Error },
    /// The actors did not start, which is a bug.
    #[error(transparent)]
    Launch(#[from] LaunchError),
    /// A task that should run as long as the process has exited, which is a bug.
    #[error("{0} exited unexpectedly")]
    Exited(String),
    /// A signal handler cannot be installed.
    #[error("cannot install signal handlers: {0}")]
    Signal(std::io::Error),
}

/// Runs the operator until it receives a signal or loses the Lease.
///
/// # Errors
/// The operator cannot start, or the root actor or an HTTP server has failed.
pub(crate) async fn run(args: Args) -> Result<Exit, RunError> {
    let Args {
        metrics_bind_address,
        metrics_secure,
        metrics_per_cluster,
        health_probe_bind_address,
        leader_elect,
        leader_elect_namespace,
        operator_image,
        etcd_image_repository,
        allowed_etcd_image_repositories,
        default_when_deleted,
        max_concurrent_replacements,
        max_concurrent_rollouts,
        max_api_calls,
        max_starts_per_second,
        max_idle_connections,
        replace_lost_node_after,
        cluster_domain,
        self_signed_lifetime,
        watch_namespace,
        watch_selector,
        shards,
        kubeconfig,
        log: _,
        log_text: _,
    } = args;
    let shards = Shards::new(shards);
    if shards.are_shared() && !leader_elect {
        return Err(RunError::ShardsWithoutLease);
    }
    let config = client::config(kubeconfig.as_deref())?;
    let lease_namespace = leader_elect_namespace.unwrap_or_else(|| config.config.default_namespace.clone());
    let mut registry = Registry::default();
    let (metrics, clock) = (Metrics::register(&mut registry, metrics_per_cluster), Clock::system());
    let counter = |count: fn(&Metrics)| {
        let metrics = metrics.clone();
        move || count(&metrics)
    };
    let observe_request: OnRequest = Arc::new({
        let (metrics, clock) = (metrics.clone(), clock.clone());
        move |request| metrics.observe_api_call(request, clock.now())
    });
    let api = client::client(&config, observe_request.clone()).await?;
    // A standby replica is ready. It may wait for the Lease indefinitely, and a rollout removes the old Pod only when the
    // new Pod is ready.
    let ready = Ready::default();
    let readers = metrics_secure.then(|| MetricsReaders::new(api.clone()));
    let mut servers = serve(&health_probe_bind_address, &metrics_bind_address, &ready, registry, readers)?;
    let (cluster_domain, resolver_domain) = domains(cluster_domain);
    let shutdown = shutdown_signal().map_err(RunError::Signal)?.shared();

    let namespaces: Vec<String> =
        watch_namespace.iter().map(|n| n.trim().to_owned()).filter(|n| !n.is_empty()).collect();
    let instance = variable("POD_NAME").unwrap_or_else(|| "etcd-operator".to_owned());
    let events = Events::start_counting(api.clone(), instance, counter(Metrics::event_dropped));
    // A separate connection pool: Lease renewals must not queue behind other calls.
    let lease_client = client::client(&config, observe_request).await?;
    let settings = leader_elect.then(|| LeaseSettings {
        namespace: lease_namespace,
        name: shards::LEASE.to_owned(),
        identity: lease::identity(),
        watches: namespaces.clone(),
        shards: shards.clone(),
    });
    let lease_namespace = settings.as_ref().map(|settings| settings.namespace.clone());
    tokio::spawn(super::rbac::check(api.clone(), namespaces.clone(), lease_namespace, metrics_secure));
    let report = {
        let (events, metrics) = (events.clone(), metrics.clone());
        move |others: &OtherOperators| report_other_operators(others, &metrics, &events)
    };
    let mut lease = None;
    let ownership = tokio::select! {
        ownership = acquire_ownership(&lease_client, settings, &mut lease, report) => ownership,
        () = shutdown.clone() => return Ok(release_lease(lease).await),
        Some(failed) = servers.join_next() => return Err(server_error(failed)),
    };
    metrics.set_leader();
    let supervisor = TaskSupervisor(Arc::new({
        let metrics = metrics.clone();
        move |task: &str| metrics.restarted(task)
    }));
    let caches = Arc::new(Caches::start(
        api.clone(),
        &namespaces,
        Some(events.clone()),
        super::memory_limit::limit(),
        supervisor,
        shards.clone(),
    ));
    tokio::spawn(caches.watch_nodes());
    let calls = CallLimiter::new(max_api_calls.into(), counter(Metrics::api_call_delayed));
    let channels =
        Arc::new(Channels::with_idle_limit(max_idle_connections, counter(Metrics::idle_connection_closed)));
    let image = match operator_image {
        Some(image) => Some(image),
        None => own_image(&Reader::new(api.clone(), calls.clone())).await,
    };
    let settings = PodSettings {
        image_repository: etcd_image_repository,
        allowed_repositories: allowed_etcd_image_repositories
            .iter()
            .map(|one| one.trim().to_owned())
            .collect(),
        operator_image: image,
        cluster_domain,
        resolver_domain,
        certificate_lifetime: self_signed_lifetime,
        when_deleted: default_when_deleted,
    };
    ready.unless({
        let caches = caches.clone();
        move || caches.waits_for()
    });
    let manager = Manager {
        api,
        calls,
        caches,
        events,
        namespaces,
        selector: watch_selector.unwrap_or_default(),
        shards,
        lease_ownership: ownership,
        settings,
        clock,
        metrics,
        replacements: Queues::without_timeout(max_concurrent_replacements),
        creations: Queues::new(MAX_CREATIONS, CREATION_TIMEOUT),
        creations_in_namespace: Queues::new(MAX_CREATIONS_IN_NAMESPACE, CREATION_TIMEOUT),
        rollouts: Queues::new(max_concurrent_rollouts.get(), ROLLOUT_TIMEOUT),
        rollouts_in_namespace: Queues::new(MAX_ROLLOUTS_IN_NAMESPACE, ROLLOUT_TIMEOUT),
        lost_node_after: replace_lost_node_after,
        channels,
        starts: StartRateLimit::new(max_starts_per_second),
        workers: Mutex::default(),
    };
    let result = tokio::select! {
        result = manager.run_until(shutdown) => result,
        Some(failed) = servers.join_next() => return Err(server_error(failed)),
    };
    match result {
        Ok(()) => Ok(release_lease(lease).await),
        Err(ManagerError::LeaseLost) => Ok(Exit::LeaseLost),
        Err(ManagerError::Stuck) => {
            tracing::warn!(
                "the actors did not stop in time. The Lease is not released and expires by itself"
            );
            Ok(Exit::Signal)
        }
        Err(ManagerError::Launch(error)) => Err(error.into()),
        Err(ManagerError::RootExited) => Err(RunError::Exited("the root actor".into())),
    }
}

/// Waits until this process holds the Lease and no other operator manages the same clusters. Leaves the Lease loop in
/// `lease`.
async fn acquire_ownership(
    client: &Client,
    settings: Option<LeaseSettings>,
    lease: &mut Option<LeaseLoop>,
    report: impl FnMut(&OtherOperators) + Send + 'static,
) -> Ownership {
    let Some(settings) = settings else {
        tracing::warn!(
            "--leader-elect=false: nothing prevents a second operator from acting at the same time"
        );
        return Ownership::without_lease().after_unknown_process();
    };
    acquire_exclusive(client, &settings, lease, report).await
}

/// Reports another operator in the log, in a metric and as an Event on this Pod. Not at /readyz: a rollout removes the other
/// operator's Pod only when this Pod is ready.
fn report_other_operators(others: &OtherOperators, metrics: &Metrics, events: &Events) {
    let reason = Reason::AnotherOperatorRunning;
    match others {
        OtherOperators::None => tracing::info!("no other operator manages these clusters now"),
        OtherOperators::Unknown(text) => tracing::info!("{text}"),
        OtherOperators::Running(text) => {
            tracing::warn!(%reason, "{text}");
            if let Some(pod) = own_pod() {
                events.publish_for(pod, reason, text);
            }
        }
    }
    metrics.set_another_operator_running(matches!(others, OtherOperators::Running(_)));
}

/// An environment variable. None if it is unset or empty.
fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

/// The operator's own Pod, from the downward API.
fn own_pod() -> Option<ObjectReference> {
    Some(ObjectReference {
        api_version: Some("v1".to_owned()),
        kind: Some("Pod".to_owned()),
        namespace: Some(variable("POD_NAMESPACE")?),
        name: Some(variable("POD_NAME")?),
        uid: Some(variable("POD_UID")?),
        ..Default::default()
    })
}

/// The operator's own image, from its Pod spec. None if the image has no agent, because helper containers would crash.
async fn own_image(reader: &Reader) -> Option<String> {
    let own = own_pod().filter(|_| Path::new(AGENT).exists())?;
    let pod = reader.get::<Pod>(&own.namespace?, &own.name?).await;
    let pod =
        pod.inspect_err(|failure| tracing::warn!(%failure, "cannot read the operator's own Pod")).ok()??;
    let mut containers = pod.spec?.containers;
    // The Pod may have a proxy sidecar. The Go operator's chart calls the main container manager.
    if containers.len() > 1 {
        containers.retain(|c| ["etcd-operator", "manager"].contains(&c.name.as_str()));
    }
    containers.pop()?.image
}

/// All actors and controllers must have stopped first, so that none overlaps the next leader.
async fn release_lease(lease: Option<LeaseLoop>) -> Exit {
    if let Some(lease) = lease
        && let Err(failure) = lease.release().await
    {
        tracing::warn!(%failure, "cannot release the Lease. It expires by itself");
    }
    Exit::Signal
}

type Servers = JoinSet<Result<(), RunError>>;

fn serve(
    health: &str,
    metrics: &str,
    ready: &Ready,
    registry: Registry,
    readers: Option<MetricsReaders>,
) -> Result<Servers, RunError> {
    let mut servers = JoinSet::new();
    let ready = ready.clone();
    spawn(&mut servers, "health-probe-bind-address", health, |listener| http::serve_health(listener, ready))?;
    spawn(&mut servers, "metrics-bind-address", metrics, |listener| {
        http::serve_metrics(listener, Arc::new(registry), readers)
    })?;
    Ok(servers)
}

/// Starts a server on the address of this flag, unless the flag disables it.
fn spawn<F: Future<Output = std::io::Result<()>> + Send + 'static>(
    servers: &mut Servers,
    flag: &'static str,
    address: &str,
    server: impl FnOnce(TcpListener) -> F,
) -> Result<(), RunError> {
    if ["0", ""].contains(&address) {
        return Ok(());
    }
    let listener = listen(address).and_then(TcpListener::from_std);
    let address = address.to_owned();
    let failed = move |source| RunError::Serve { flag, address: address.clone(), source };
    let listener = listener.map_err(&failed)?;
    tracing::info!(flag, address = %listener.local_addr().map_err(&failed)?, "listening");
    let server = server(listener);
    servers.spawn(async move { server.await.map_err(failed) });
    Ok(())
}

fn server_error(result: Result<Result<(), RunError>, tokio::task::JoinError>) -> RunError {
    match result {
        Ok(Err(error)) => error,
        Ok(Ok(())) => RunError::Exited("an HTTP server".into()),
        Err(error) => RunError::Exited(format!("an HTTP server ({error})")),
    }
}

/// Installs the handlers at once. The future completes at SIGTERM or SIGINT.
fn shutdown_signal() -> std::io::Result<impl Future<Output = ()>> {
    let (mut term, mut int) = (signal(SignalKind::terminate())?, signal(SignalKind::interrupt())?);
    Ok(async move {
        tokio::select! {
            _ = term.recv() => {}
            _ = int.recv() => {}
        }
        tracing::info!("received SIGTERM or SIGINT. Shutting down");
    })
}
