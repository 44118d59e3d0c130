//! Large values that fill a database, and their removal.

use etcd_client::{Client, CompactionOptions, DeleteOptions};
use etcd_operator_testbed::eventually;

use super::{LIMIT, Scene, etcd};

const PREFIX: &str = "bulk/";

/// A client of a voter that serves.
pub async fn client(scene: &Scene, cluster: &str) -> Result<Client, String> {
    for endpoint in etcd::endpoints(scene, cluster, true).await.values() {
        if let Ok(mut client) = etcd::client(endpoint).await
            && client.get(PREFIX, None).await.is_ok()
        {
            return Ok(client);
        }
    }
    Err(format!("no voter of {cluster} serves"))
}

/// Writes up to so many values of a megabyte, and returns how many etcd took before it reached its quota.
pub async fn fill(scene: &Scene, cluster: &str, megabytes: usize) -> usize {
    let mut written = 0;
    eventually(&format!("{megabytes} MB written to {cluster}"), LIMIT, async || {
        let mut client = client(scene, cluster).await?;
        while written < megabytes {
            match client.put(format!("{PREFIX}{written}"), vec![b'x'; 1_000_000], None).await {
                Ok(_) => written += 1,
                Err(error) if error.to_string().contains("database space exceeded") => break,
                Err(error) => return Err(error.to_string()),
            }
        }
        Ok(written)
    })
    .await
    .unwrap()
}

/// Deletes those values, and the history of all keys.
pub async fn free(scene: &Scene, cluster: &str) {
    eventually(&format!("the large values of {cluster} deleted and compacted"), LIMIT, async || {
        let mut client = client(scene, cluster).await?;
        let deleted = client.delete(PREFIX, Some(DeleteOptions::new().with_prefix())).await;
        let revision = deleted.map_err(|e| e.to_string())?.header().ok_or("no header")?.revision();
        match client.compact(revision, Some(CompactionOptions::new().with_physical())).await {
            Err(error) if !error.to_string().contains("has been compacted") => Err(error.to_string()),
            _ => Ok(()),
        }
    })
    .await
    .unwrap();
}

/// Leaves a cluster as it is after months: its history is compacted, and most of each database file is free pages. No key remains.
pub async fn age(scene: &Scene, cluster: &str) {
    assert_eq!(fill(scene, cluster, 3).await, 3, "{cluster} is full");
    free(scene, cluster).await;
    // etcd hashes no revision that is compacted, and counts its free pages at a commit.
    eventually(&format!("{cluster} has history after its compaction"), LIMIT, async || {
        let mut client = client(scene, cluster).await?;
        client.put(PREFIX, "", None).await.map_err(|e| e.to_string())?;
        client.delete(PREFIX, None).await.map_err(|e| e.to_string())
    })
    .await
    .unwrap();
}

/// Fills a database with this quota so far that no defragmentation can end the alarm.
pub async fn fill_up(scene: &Scene, cluster: &str, quota: i64) {
    let mut written = 0;
    eventually(&format!("{cluster} is full of live keys"), LIMIT, async || {
        let mut client = client(scene, cluster).await?;
        let error = loop {
            match client.put(format!("{PREFIX}small/{written}"), vec![b'x'; 30_000], None).await {
                Ok(_) => written += 1,
                Err(error) => break error.to_string(),
            }
        };
        let in_use = client.status().await.map_err(|e| e.to_string())?.raft_used_db_size();
        let is_full = error.contains("database space exceeded") && in_use > quota / 10 * 9;
        if is_full { Ok(()) } else { Err(format!("{error}, with {in_use} bytes in use")) }
    })
    .await
    .unwrap();
}
