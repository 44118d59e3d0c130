//! Makes a folder of backups from any bytes, and lists and exports it. All hashes are made right, so that the bytes reach the
//! parsers behind them. The fuzzer and `tests/malformed.rs` share this.

#![allow(clippy::unwrap_used, reason = "a test ends at its first surprise")]

use std::{fs, path::Path};

use etcd_operator_backup::{Catalog, Failure, Settings, export, parse_target};
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

/// The database of `tests/fixtures/backups-v1`, at revision 2.
const BASE: &[u8] = include_bytes!("seeds/snapshot/sample");
const CHAIN: &str = "20261226T204427.533Z-t";
const PAGE: usize = 4_096;
/// In an input, this byte stands for the zeros up to the end of a page.
const PADDING: u8 = 0xfe;

/// In an input, this byte ends a segment.
const NEXT: u8 = 0xfd;

/// `input` is a line with the snapshot's entry, and segments. Each is a line with its header, and its unpacked body.
pub(crate) fn segment(input: &[u8]) -> Vec<Result<String, Failure>> {
    let ([entry, segments], mut previous) = (first_line(input), String::new());
    let file = |segment| {
        let [header, body] = first_line(segment);
        let header = with(header, json!({"bytes": body.len(), "encrypted": false, "previous": previous}));
        let file =
            [b"etcd-segment v1\n", &header[..], b"\n", &zstd::bulk::compress(body, 1).unwrap()].concat();
        previous = format!("{:x}", Sha256::digest(&file));
        hashed(file)
    };
    let segments: Vec<Vec<u8>> = segments.split(|byte| *byte == NEXT).take(16).map(file).collect();
    read(&database(BASE), entry, &segments, &["latest", "3", "2026-12-26T20:44:30Z"])
}

fn first_line(input: &[u8]) -> [&[u8]; 2] {
    let mut parts = input.splitn(2, |byte| *byte == b'\n');
    [(); 2].map(|()| parts.next().unwrap_or_default())
}

/// `input` is a database without its padding.
pub(crate) fn snapshot(input: &[u8]) -> Vec<Result<String, Failure>> {
    let entry = br#"{"version":1,"uid":"","recovery":0,"takenAt":"2026-12-26T20:44:29Z","revision":2}"#;
    read(&database(input), entry, &[], &["2"])
}

fn database(input: &[u8]) -> Vec<u8> {
    let mut file = Vec::new();
    for piece in input.split(|byte| *byte == PADDING).take(64) {
        file.extend(piece);
        file.resize(file.len().next_multiple_of(PAGE), 0);
    }
    for meta in file.chunks_mut(PAGE).take(2) {
        let fnv = |sum: u64, byte: &u8| (sum ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3);
        let sum = meta[16..72].iter().fold(0xcbf2_9ce4_8422_2325, fnv);
        meta[72..80].copy_from_slice(&sum.to_le_bytes());
    }
    hashed(file)
}

fn hashed(mut file: Vec<u8>) -> Vec<u8> {
    file.extend(Sha256::digest(&file));
    file
}

/// `text` with these fields, if it is a JSON object.
fn with(text: &[u8], fields: Value) -> Vec<u8> {
    let (Ok(Value::Object(mut own)), Value::Object(fields)) = (serde_json::from_slice(text), fields) else {
        return text.to_vec();
    };
    own.extend(fields);
    serde_json::to_vec(&own).unwrap()
}

fn read(
    snapshot: &[u8],
    entry: &[u8],
    segments: &[Vec<u8>],
    targets: &[&str],
) -> Vec<Result<String, Failure>> {
    let folder = tempfile::tempdir().unwrap();
    let write = |path: &str, content: &[u8]| {
        let path = folder.path().join(path);
        fs::create_dir_all(path.parent().unwrap()).and_then(|()| fs::write(path, content)).unwrap();
    };
    let checksum = format!("sha256:{:x}", Sha256::digest(snapshot));
    write("db.db", snapshot);
    write("catalog/db.db.json", &with(entry, json!({"sizeBytes": snapshot.len(), "checksum": checksum})));
    segments.iter().enumerate().for_each(|(n, segment)| write(&format!("segments/{CHAIN}/{n:012}"), segment));
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(export_all(folder.path(), targets))
}

async fn export_all(folder: &Path, targets: &[&str]) -> Vec<Result<String, Failure>> {
    let settings = Settings::of_directory(folder);
    let catalog = Catalog::read(&settings).await.unwrap();
    assert!(catalog.windows().iter().all(|(_, window)| window.from.revision <= window.to.revision));
    let mut results = Vec::new();
    for target in targets {
        let file = folder.join(format!("out-{}", results.len()));
        results.push(export(&settings, parse_target(target).unwrap(), &file).await);
    }
    results
}
