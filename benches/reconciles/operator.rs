//! The operator's cache, converters and actors, put together as its binary does for a shard.

use std::{num::NonZeroU32, sync::Arc, time::Duration};

use etcd_operator_actors::{
    Clock, Context, EtcdPorts, LaunchError, Metrics, Queues, Running, StartRateLimit,
};
use etcd_operator_kubernetes::{
    Kubernetes,
    access::{reader::Reader, secrets::Secrets, writer::Writer},
    cache::Stores,
    client::{events::Events, limit::CallLimiter},
    leader::lease::Ownership,
    resources::PodSettings,
};
use prometheus_client::registry::Registry;

use crate::objects::NAMESPACE;

pub(crate) async fn run(client: kube::Client, etcd: Arc<dyn EtcdPorts>) -> Result<(), LaunchError> {
    let (namespaces, calls) = ([NAMESPACE.to_owned()], CallLimiter::new(50, || {}));
    let stores = Stores::start(client.clone(), &namespaces);
    stores.ready().await;
    let kubernetes = Arc::new(Kubernetes::new(
        stores.clone(),
        Secrets::new(client.clone(), calls.clone(), &namespaces, stores.clone()),
        Reader::new(client.clone(), calls.clone()),
        Writer::new(client.clone(), Ownership::without_lease(), calls).with_cache(stores.clone()),
        Events::start(client, "operator".to_owned()),
        PodSettings::default(),
    ));
    let queues = || Queues::new(1, Duration::from_secs(600));
    let context = Context {
        reads: kubernetes.clone(),
        writes: kubernetes,
        etcd,
        clock: Clock::system(),
        metrics: Metrics::register(&mut Registry::default(), true),
        owns_for: Arc::new(|_| true),
        replacements: Queues::without_timeout(1),
        creations: queues(),
        creations_in_namespace: queues(),
        rollouts: queues(),
        rollouts_in_namespace: queues(),
        starts: StartRateLimit::new(NonZeroU32::MAX),
        lost_node_after: None,
        names: Arc::new(|cluster| cluster.into()),
    };
    let actors = Running::launch(Arc::new(context), Arc::new(|_| true)).await?.sender();
    loop {
        let events = stores.queue().next().await.into_iter();
        actors.enqueue(events.filter_map(|event| Some((event.namespace, event.cluster?))));
    }
}
