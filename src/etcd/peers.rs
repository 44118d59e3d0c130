//! Reads a member's links to its peers, its WAL syncs, its heap and its last compaction from its metrics. etcd's gRPC API does not report them.

use std::{error::Error, io::BufRead as _, net::SocketAddr, time::Duration};

use etcd_operator_core::{
    etcd::EtcdFailure,
    history::HeapUsage,
    ids::MemberId,
    links::PeerMetrics,
    observed::{Endpoint, METRICS_PORT},
    wal::WalSyncs,
};
use http_body_util::{BodyExt as _, Empty, Limited};
use hyper::{body::Bytes, client::conn::http1};
use hyper_util::rt::TokioIo;
use tokio::{net::TcpStream, time::timeout};

use crate::{dial::Dialer, tunnel::Stream};

/// Even with `--metrics=extensive`, etcd returns less than a tenth of this.
const MAX_METRICS_BYTES: usize = 4 << 20;

/// The heap size at which Go collects garbage next. Unlike the bytes that are allocated, it does not swing between two collections.
const HEAP: &str = "go_memstats_next_gc_bytes";

/// The least that hyper allows. Its default grows to 400 kB.
const READ_BUFFER: usize = 8 << 10;

/// A NetworkPolicy that closes the metrics port drops the packets, so the attempt must end soon.
const METRICS_PORT_TIMEOUT: Duration = Duration::from_millis(500);

/// Reads from the metrics port, which costs no TLS handshake, or else from the client port.
pub(crate) async fn read(dialer: &Dialer, target: &Endpoint) -> Result<PeerMetrics, EtcdFailure> {
    let failed = |why: &dyn std::fmt::Display| {
        EtcdFailure::Unreachable(format!("the metrics of member {}: {why}", target.member))
    };
    let read = async {
        if let Some(text) = from_metrics_port(target).await {
            return Ok(text);
        }
        metrics(dialer.http1(target).await?, target).await.map_err(|why| failed(&why))
    };
    let text = timeout(dialer.deadlines().read, read).await.map_err(|late| failed(&late))??;
    parse(&text, target.expected.member_id).ok_or_else(|| failed(&"they are those of another member"))
}

async fn from_metrics_port(target: &Endpoint) -> Option<String> {
    let address = SocketAddr::new(target.address.ip(), METRICS_PORT);
    let stream = timeout(METRICS_PORT_TIMEOUT, TcpStream::connect(address)).await.ok()?.ok()?;
    metrics(Box::new(stream), target).await.ok()
}

/// The samples of etcd's own metrics, without the buckets of histograms, and [`HEAP`]. Metrics are sorted by name, so the read
/// ends there, after about a third of the response.
async fn metrics(stream: Box<dyn Stream>, target: &Endpoint) -> Result<String, Box<dyn Error + Send + Sync>> {
    let (mut sender, connection) =
        http1::Builder::new().max_buf_size(READ_BUFFER).handshake(TokioIo::new(stream)).await?;
    let request = http::Request::get("/metrics").header(http::header::HOST, &target.server_name);
    let request = request.body(Empty::<Bytes>::new())?;
    let read = async move {
        let response = sender.send_request(request).await?;
        if !response.status().is_success() {
            return Err(response.status().to_string().into());
        }
        let mut body = Limited::new(response.into_body(), MAX_METRICS_BYTES);
        let (mut samples, mut line) = (String::new(), Vec::new());
        while let Some(frame) = body.frame().await {
            let data = frame?.into_data().unwrap_or_default();
            let mut rest = &data[..];
            while rest.read_until(b'\n', &mut line)? > 0 {
                if line.ends_with(b"\n") {
                    let is_last = line.starts_with(HEAP.as_bytes());
                    let is_wanted = is_last || line.starts_with(b"etcd_");
                    let sample = is_wanted.then(|| str::from_utf8(&line).ok()).flatten();
                    samples.extend(sample.filter(|sample| !sample.contains("_bucket{")));
                    if is_last {
                        return Ok(samples);
                    }
                    line.clear();
                }
            }
        }
        Ok(samples)
    };
    // The connection closes when the sender and the body are dropped.
    futures::join!(read, connection).0
}

/// None if another member than `expected` has answered. Pod IPs are reused.
fn parse(text: &str, expected: Option<MemberId>) -> Option<PeerMetrics> {
    let mut read = PeerMetrics {
        compacted: compacted(text).unwrap_or(0),
        heap: heap(text),
        wal: wal(text),
        ..PeerMetrics::default()
    };
    for (name, labels) in text.lines().filter_map(|line| line.split_once('{')) {
        let positive = |label: &str| sample(labels, label).filter(|(_, value)| *value > 0).map(|(id, _)| id);
        match name {
            "etcd_network_active_peers" => read.active.extend(positive("Remote=\"")),
            "etcd_network_peer_round_trip_time_seconds_count" => read.checks.extend(sample(labels, "To=\"")),
            "etcd_network_snapshot_send_inflights_total" => read.receiving.extend(positive("To=\"")),
            "etcd_server_id" if expected.is_some() && positive("server_id=\"") != expected => return None,
            _ => {}
        }
    }
    Some(read)
}

/// The value of a metric without labels.
fn unlabelled<'a>(text: &'a str, name: &str) -> Option<&'a str> {
    text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '))
}

fn wal(text: &str) -> Option<WalSyncs> {
    let seconds: f64 = unlabelled(text, "etcd_disk_wal_fsync_duration_seconds_sum")?.parse().ok()?;
    Some(WalSyncs {
        count: number(unlabelled(text, "etcd_disk_wal_fsync_duration_seconds_count")?)?,
        micros: u64::try_from(Duration::try_from_secs_f64(seconds).ok()?.as_micros()).ok()?,
    })
}

fn heap(text: &str) -> Option<HeapUsage> {
    let live_keys = unlabelled(text, "etcd_debugging_mvcc_keys_total").and_then(number).unwrap_or(0);
    Some(HeapUsage { bytes: number(unlabelled(text, HEAP)?)?, live_keys })
}

fn compacted(text: &str) -> Option<u64> {
    number(unlabelled(text, "etcd_debugging_mvcc_compact_revision")?)
}

/// A negative value, as the revision before the first compaction, becomes 0.
#[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "a count, written as a float")]
fn number(text: &str) -> Option<u64> {
    text.parse::<f64>().ok().map(|value| value as u64)
}

/// The member ID in this label, and the value, of a line's rest such as `Local="a",Remote="b"} 1`.
fn sample(labels: &str, label: &str) -> Option<(MemberId, u64)> {
    let (id, rest) = labels.split_once(label)?.1.split_once('"')?;
    Some((MemberId(u64::from_str_radix(id, 16).ok()?), number(rest.rsplit(' ').next()?)?))
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, duplex};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_read_ends_after_the_heap_however_the_response_is_cut() {
        let (ours, mut theirs) = duplex(3);
        let target = Endpoint::new("a".into(), "u".into(), [127, 0, 0, 1].into(), "a", Default::default());
        let answer = async {
            let mut request = Vec::new();
            while !request.ends_with(b"\r\n\r\n") {
                request.push(theirs.read_u8().await.unwrap());
            }
            let text = "HTTP/1.1 200 OK\r\nContent-Length: 9999\r\n\r\n# HELP\netcd_a 1\netcd_b_bucket{le=\"1\"} 2\netcd_b_count 2\ngo_a 3\ngo_memstats_next_gc_bytes 4\n";
            theirs.write_all(text.as_bytes()).await.unwrap();
        };
        let both = async { futures::join!(metrics(Box::new(ours), &target), answer).0 };
        assert_eq!(
            timeout(Duration::from_secs(1), both).await.unwrap().unwrap(),
            "etcd_a 1\netcd_b_count 2\ngo_memstats_next_gc_bytes 4\n"
        );
    }

    #[test]
    fn links_transfers_and_wal_syncs_are_read_from_the_expected_member_only() {
        let text = r#"# TYPE etcd_network_active_peers gauge
etcd_network_active_peers{Local="a",Remote="b"} 2
etcd_network_active_peers{Local="a",Remote="c"} 0
etcd_network_peer_round_trip_time_seconds_bucket{To="b",le="+Inf"} 7
etcd_network_peer_round_trip_time_seconds_count{To="b"} 1.2e+06
etcd_network_snapshot_send_inflights_total{To="b"} 0
etcd_network_snapshot_send_inflights_total{To="c"} 1
etcd_debugging_mvcc_compact_revision 7
etcd_debugging_mvcc_keys_total 3
etcd_disk_wal_fsync_duration_seconds_bucket{le="+Inf"} 2.5e+06
etcd_disk_wal_fsync_duration_seconds_sum 1234.5
etcd_disk_wal_fsync_duration_seconds_count 2.5e+06
etcd_server_id{server_id="a"} 1
go_memstats_next_gc_bytes 9.1e+06
"#;
        let (a, b, c) = (MemberId(10), MemberId(11), MemberId(12));
        let wanted = PeerMetrics {
            active: [b].into(),
            checks: [(b, 1_200_000)].into(),
            receiving: [c].into(),
            compacted: 7,
            heap: Some(HeapUsage { bytes: 9_100_000, live_keys: 3 }),
            wal: Some(WalSyncs { count: 2_500_000, micros: 1_234_500_000 }),
        };
        assert_eq!((parse(text, Some(a)), parse(text, Some(b))), (Some(wanted), None));
    }
}
