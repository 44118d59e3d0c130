//! The state of a fake world, apart from its Kubernetes objects.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use etcd_operator_actors::Clock;
use etcd_operator_core::{ids::Uid, time::Time};
use rand::{SeedableRng, rngs::StdRng};
use tokio::sync::Notify;

use super::{
    etcd::Etcd,
    faults::{Fault, Faults},
    journal::{Done, Journal},
    users::Auth,
};

/// What things cost.
#[derive(Debug, Clone)]
pub(crate) struct Knobs {
    pub(crate) etcd_read: Duration,
    pub(crate) membership: Duration,
    /// From the deletion of a Pod to its end.
    pub(crate) terminate: Duration,
    /// From a write to the reaction of Kubernetes' controllers and the kubelet.
    pub(crate) controller_lag: Duration,
    /// How often the kubelet looks at a Pod that must wait. None if only news make it look.
    pub(crate) pod_retry: Option<Duration>,
    /// In bytes. With a lower memory limit, etcd is killed at each start.
    pub(crate) memory_needed: i128,
}

impl Default for Knobs {
    fn default() -> Self {
        let ms = Duration::from_millis;
        Knobs {
            etcd_read: ms(4),
            membership: ms(30),
            terminate: ms(220),
            controller_lag: Duration::ZERO,
            pod_retry: Some(ms(200)),
            memory_needed: 256 << 20,
        }
    }
}

pub(crate) struct State {
    pub(crate) etcd: Etcd,
    /// Whether the kubelet has yet to probe the processes of `etcd` again.
    pub(crate) has_etcd_changed: bool,
    pub(crate) cluster_names: BTreeMap<Uid, String>,
    pub(crate) auth: Auth,
    pub(crate) faults: Faults,
    pub(crate) journal: Journal,
    pub(crate) knobs: Knobs,
    pub(crate) rng: StdRng,
    /// Members whose process is not started again for now.
    pub(crate) held: BTreeSet<String>,
    /// Clusters whose etcd answers nobody; its processes run.
    pub(crate) mute: BTreeSet<Uid>,
    /// Clusters whose new Pods find no node.
    pub(crate) roomless: BTreeSet<Uid>,
    /// Clusters whose Pods the operator alone cannot reach.
    pub(crate) cut_off: BTreeSet<Uid>,
    pub(crate) guards: u64,
    /// When the operator's Lease ends. None while it is renewed.
    pub(crate) leased_until: Option<Time>,
    counter: u64,
}

pub(crate) struct Shared {
    state: Mutex<State>,
    pub(crate) clock: Clock,
    /// Wakes Kubernetes' controllers.
    pub(crate) news: Notify,
}

impl Shared {
    pub(crate) fn new(seed: u64, clock: Clock) -> Arc<Self> {
        let state = State {
            etcd: Etcd::default(),
            has_etcd_changed: false,
            cluster_names: BTreeMap::new(),
            auth: Auth::default(),
            faults: Faults::default(),
            journal: Journal::default(),
            knobs: Knobs::default(),
            rng: StdRng::seed_from_u64(seed),
            held: BTreeSet::new(),
            mute: BTreeSet::new(),
            roomless: BTreeSet::new(),
            cut_off: BTreeSet::new(),
            guards: 0,
            leased_until: None,
            counter: 0,
        };
        Arc::new(Shared { state: Mutex::new(state), clock, news: Notify::new() })
    }

    pub(crate) fn now(&self) -> Time {
        self.clock.now()
    }

    /// A fake that was told to panic may have held the lock; its state is whole all the same.
    pub(crate) fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// As a bug would, in whoever made the call.
    pub(crate) fn inject_panic(&self) -> ! {
        let now = self.now();
        self.lock().journal.panics.push(now);
        panic!("the fake panics as told");
    }

    pub(crate) fn panic_if_injected(&self, point: &str, cluster: &str, member: Option<&str>) {
        let fault = self.lock().faults.by_rule(point, cluster, member);
        if matches!(fault, Some(Fault::Panic)) {
            self.inject_panic();
        }
    }

    /// Lets etcd and the kubelet follow a change to the processes, their network or their membership.
    pub(crate) fn settle(&self) {
        let state = &mut *self.lock();
        for p in state.etcd.processes.values_mut() {
            p.mute = state.mute.contains(&state.etcd.instances[p.instance].of)
                || state.faults.dead_nodes.contains(&p.member.0);
        }
        state.etcd.settle();
        state.has_etcd_changed = true;
        self.news.notify_one();
    }
}

impl State {
    pub(crate) fn next(&mut self) -> u64 {
        self.counter += 1;
        self.counter
    }

    /// The name of the EtcdCluster that this etcd belongs to.
    pub(crate) fn cluster_name(&self, instance: usize) -> String {
        self.cluster_names.get(&self.etcd.instances[instance].of).cloned().unwrap_or_default()
    }

    pub(crate) fn log(&mut self, at: Time, cluster: &str, verb: &'static str, member: &str) {
        let (cluster, member) = (cluster.to_owned(), member.to_owned());
        self.journal.done.push(Done { at, cluster, verb, member });
    }

    pub(crate) fn violated(&mut self, now: Time, message: String) {
        self.journal.violations.push(format!("at {}: {message}", now.0));
    }
}
