//! The requests that a long chain costs. A server in front of the store makes up its listing and its segments.

use std::fs;

use k8s_openapi::jiff::Timestamp;
use serde_json::json;
use sha2::{Digest, Sha256};

use super::*;
use crate::agent::{
    bucket::Store,
    front::Front,
    support::{restores, shell},
};

const CHAIN: &str = "20200101T000000.000Z-t";

/// The end of this segment.
fn time(number: u64) -> Timestamp {
    Timestamp::from_second(1_577_836_800 + 5 * number.cast_signed()).unwrap()
}

/// The answer for a chain of an idle cluster, as the first release with segments wrote it.
fn answer(head: &str, id: &Value, segments: u64) -> Option<(u16, Vec<u8>)> {
    let url = head.strip_prefix("GET ")?.split(' ').next()?.replace("%2F", "/");
    let folder = format!("prod/segments/{CHAIN}/");
    let after = |text: &str| {
        url.split_once(&format!("{text}{folder}")).map(|(_, rest)| rest[..12].parse::<u64>().unwrap())
    };
    if url.contains(&format!("prefix={folder}")) {
        let from = after("continuation-token=").or(after("start-after=")).map_or(0, |last| last + 1);
        let object = |n| {
            format!(
                "<Contents><Key>{folder}{n:012}</Key><Size>1</Size><LastModified>{}</LastModified></Contents>",
                time(n)
            )
        };
        let mut listing: String = (from..segments).take(1_000).map(object).collect();
        listing.extend(
            (from + 1_000 < segments).then(|| {
                format!("<NextContinuationToken>{folder}{:012}</NextContinuationToken>", from + 999)
            }),
        );
        return Some((200, format!("<ListBucketResult>{listing}</ListBucketResult>").into()));
    }
    let number = after("/backups/").filter(|number| *number < segments)?;
    let marks = [number.saturating_sub(1), number].map(|n| (time(n).as_millisecond(), 1));
    let header = json!({"chain": CHAIN, "number": number, "previous": "", "cluster": "ns/db", "clusterID": id, "recovery": 0,
        "after": 1, "last": 1, "marks": marks, "bytes": 0, "encrypted": false});
    let file = format!("etcd-segment v1\n{header}\n");
    Some((200, [file.as_bytes(), &Sha256::digest(&file)].concat()))
}

/// The requests until the first recorder records, the second does, a restore reads data, `history` has read the last ten minutes,
/// and retention deletes a segment.
async fn requests(segments: u64) -> [usize; 5] {
    let (store, server) = (Store::start(false).await, Server::seed(version("3.6"), &[]).await);
    let folder = store.store.file("prod");
    save_base(&server, &store.at("prod"), "0");
    let mut entry: Value = serde_json::from_str(&shell(&folder, "cat catalog/0.db.json")).unwrap();
    entry["takenAt"] = json!(time(0));
    fs::write(folder.join("catalog/0.db.json"), entry.to_string()).unwrap();
    shell(&folder, &format!("mkdir -p segments/{CHAIN}; touch segments/{CHAIN}/x"));
    let front =
        Front::start(store.store.address(), move |head| answer(head, &entry["clusterID"], segments)).await;
    let place = store.at("prod").with_endpoint(&front.url);
    let until = |request: &str| 1 + front.seen().iter().position(|head| head.starts_with(request)).unwrap();
    let record = async || {
        let revision = put(&server, "a", "1").await;
        let mut recorder = Recorder::start(&[&server], &place);
        recorder.reaches(revision).await;
        // The marker is stored between these two.
        let report = recorder.reaches(put(&server, "a", "1").await).await;
        assert_eq!(report.recorded.len(), 1, "the chain is continued");
        recorder.kill().await;
        shell(&folder, &format!("rm -r ../../../{{data,sidecar}}/backups/prod/segments/{CHAIN}/0*"));
        until("PUT")
    };
    let (unmarked, marked) = (record().await, record().await);
    assert!(
        folder
            .join(format!("catalog/markers-v1/{CHAIN}/{}", 999_999_999_999 - segments / 500 * 500))
            .exists()
    );
    restores(&place.to(&time(segments / 3).to_string())).unwrap();
    let restore = until("GET /backups/prod/0.db ");
    let mut plugin = Command::new(program("kubectl-etcd"));
    plugin.args([
        "history",
        "s3://backups/prod",
        "--endpoint",
        &front.url,
        "--since",
        &time(segments - 120).to_string(),
    ]);
    let output = plugin.env_clear().envs(place.variables.clone()).output().await.unwrap();
    assert!(output.status.success(), "{output:?}");
    let history = front.seen().len();
    assert!(expire(&place, None, keep_from(1, &time(10).to_string())).unwrap().contains("and 10 segments"));
    [unmarked, marked, restore, history, until("DELETE /backups/prod/segments")]
}

#[tokio::test(flavor = "multi_thread")]
async fn a_thousand_times_the_segments_take_at_most_twice_the_requests() {
    let (young, old) = (requests(1_001).await, requests(1_000_001).await);
    println!("{young:?} {old:?}");
    assert!(old[0] <= 30 && (1..5).all(|n| old[n] <= 2 * young[n]));
}
