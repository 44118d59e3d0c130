//! Saves the keys of a prefix at one revision, page by page.

use std::collections::BTreeMap;

use etcd_operator_etcd::{Keys, Scan};
use etcd_operator_task::{Artifact, Origin};

use super::{
    check_prefix,
    file::{Head, Reader, Sum, encode},
};
use crate::{
    connection::Connection,
    failure::{Failure, etcd_failure},
    upload::{Destination, Earlier, Upload},
};

/// Leases whose TTL is remembered. Kubernetes shares one among many keys, but other clients have one for each key.
const LEASES: usize = 10_000;

/// Stores the file of `prefix`. Aborts the upload when `terminated` completes.
pub(crate) async fn save(
    connection: &Connection,
    prefix: String,
    origin: Option<Origin>,
    destination: &Destination,
    terminated: impl Future<Output = ()>,
) -> Result<Artifact, Failure> {
    check_prefix(&prefix)?;
    match destination.earlier().await? {
        Some(Earlier::Stored(artifact)) => return Ok(*artifact),
        Some(Earlier::File(checksum)) => {
            let artifact =
                Reader::open(&destination.location, destination.settings()).await?.finish().await?;
            let ours = checksum.is_none_or(|checksum| artifact.checksum == checksum);
            return if ours { Ok(artifact) } else { Err(destination.foreign_file()) };
        }
        None => {}
    }
    let etcd = connection.open()?.keys().await.map_err(etcd_failure)?;
    let scan = etcd.scan(&prefix).await.map_err(etcd_failure)?;
    if scan.count == 0 {
        return Err(Failure::Permanent(format!(
            "the cluster has no key under {prefix}. Create the EtcdSnapshot again with the right prefix"
        )));
    }
    let head = Head { revision: scan.revision, count: scan.count, prefix: prefix.into_bytes() };
    // etcd cannot say how large a prefix is.
    let mut upload = destination.begin(origin, 0).await?;
    let copied = tokio::select! {
        copied = copy(&etcd, scan, &head, &mut upload) => copied,
        () = terminated => Err(Failure::Transient("the Pod was deleted before the keys were stored".to_owned())),
    };
    let cluster_id = Some(etcd.status.cluster_id.to_string());
    let uri = destination.location.uri();
    upload.finish(copied.map(|sum| Artifact { cluster_id, ..sum.artifact(&uri, &head) })).await
}

async fn copy(etcd: &Keys, mut scan: Scan, head: &Head, upload: &mut Upload<'_>) -> Result<Sum, Failure> {
    let broken = |failure| {
        Failure::Transient(format!("cannot read all keys at revision {}: {failure}", head.revision))
    };
    let (mut sum, mut count, mut ttls) = (Sum::default(), 0_u64, BTreeMap::<i64, i64>::new());
    upload.write(&sum.add(head.encode())).await?;
    while let Some(mut page) = etcd.page(&mut scan).await.map_err(broken)? {
        for entry in page.iter_mut().filter(|entry| entry.lease != 0) {
            entry.ttl = match ttls.get(&entry.lease) {
                Some(ttl) => *ttl,
                None => etcd.ttl(entry.lease).await.map_err(etcd_failure)?,
            };
            if ttls.len() < LEASES {
                ttls.insert(entry.lease, entry.ttl);
            }
        }
        count += page.len() as u64;
        upload.write(&sum.add(encode(&page))).await?;
    }
    if count != head.count {
        return Err(Failure::Transient(format!("etcd counted {} keys and sent {count}", head.count)));
    }
    let hash = sum.hash();
    upload.write(&sum.add(hash)).await?;
    Ok(sum)
}
