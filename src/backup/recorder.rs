//! The recorder of a continuous backup: watches all keys, and stores their changes as segments.
//!
//! `follow` feeds the `writer`, which seals a segment every few seconds and puts it into the `spool` on disk. `store` uploads from
//! there, so a store that is down costs nothing until the spool is full. A segment is only ever created, under its number. If two
//! recorders run, the one that loses a number drops its spool and continues after the other's segments. A store that
//! cannot refuse a taken number would lose segments that way, so there each Pod keeps to a chain of its own.

mod backlog;
mod check;
mod destination;
mod follow;
mod report;
mod spool;
mod store;
mod writer;

use std::{cell::Cell, convert::Infallible, pin::pin, time::Duration};

use etcd_operator_task::{Origin, Packing, Record, variables};
use tokio::time::{sleep, timeout};

use self::{
    destination::Destination,
    report::Report,
    spool::Spool,
    store::Store,
    writer::{Config, Writer},
};
use crate::{connection::Connection, environment::Environment, failure::Failure, pack::Packer};

/// How long the last segments may take after SIGTERM. The Pod has ten seconds.
const FLUSH: Duration = Duration::from_secs(8);

/// Records until `terminated` completes.
pub(crate) async fn record(
    task: Record,
    environment: &Environment,
    terminated: impl Future<Output = ()>,
) -> Result<String, Failure> {
    let Record { etcd, origin, store, recipients, credentials, timeline, interval_seconds, spool, port } =
        task;
    let Origin { cluster, recovery, client_tls, has_auth, created_at: _ } = origin;
    let (interval, packing) =
        (Duration::from_secs(interval_seconds), Packing { compressed: true, recipients });
    let config = Config { cluster, timeline, recovery, interval, packing, client_tls, auth: has_auth };
    // A bad key is named now, and not at the first write.
    Packer::begin(&config.packing)?;
    let (spool, report, connection) =
        (Spool::open(spool)?, Report::new(interval), Connection::new(etcd, environment));
    let listener = report::listen(&environment.get(variables::POD_IP).unwrap_or_default(), port).await?;
    let store = Store {
        destination: Destination::open(store, credentials, environment).await?,
        is_atomic: Cell::default(),
        timeline: &config.timeline,
        marked: Cell::default(),
        spool: &spool,
        report: &report,
    };
    let mut writer = None;
    let recording = async {
        loop {
            // What is in the spool continues the store's chain, unless another recorder was faster.
            let last = match spool.last()? {
                Some(last) => Some(last),
                None => store.last().await?,
            };
            writer = last.map(|last| Writer::after(&config, &spool, last.header, last.digest));
            tokio::select! {
                failure = follow::follow(&connection, &config, &spool, &report, &mut writer) => return Err::<Infallible, _>(failure),
                () = store.upload_all() => {}
                never = store.check_files() => match never {},
            }
            report::log("another recorder may have stored this segment first. Looking where to continue");
            writer = None;
            spool.clear()?;
            sleep(config.interval).await;
        }
    };
    let failure = tokio::select! {
        Err(failure) = recording => Some(failure),
        never = report.serve(listener) => match never {},
        () = pin!(terminated) => None,
    };
    writer.as_mut().map_or(Ok(()), Writer::interrupt)?;
    let flushed = timeout(FLUSH, store.flush()).await;
    match (failure, flushed) {
        (Some(failure), _) | (None, Ok(Err(failure))) => Err(failure),
        (None, Ok(Ok(()))) => Ok("all recorded revisions are stored".to_owned()),
        (None, Err(_)) => {
            Err(Failure::Transient("the Pod was deleted before its last segments were stored".to_owned()))
        }
    }
}
