//! Gives root the cluster's password in restored data.
//!
//! The old password may be lost with its namespace, and a clone must not need that of production. The password is
//! set before etcd runs on the data, so authentication is never off.

use std::{
    fs::{self, File},
    io,
    path::Path,
};

use futures::TryFutureExt as _;
use prost::Message;
use serde_json::json;
use tokio::time::sleep;

use crate::{
    bolt,
    failure::{Failure, failure},
    local_etcd::{self, LocalEtcd, POLL_INTERVAL, is_ok},
};

const USERS: &[u8] = b"authUsers";
const ROOT: &[u8] = b"root";

/// etcd's `authpb.User`.
#[derive(Message)]
struct User {
    #[prost(bytes = "vec", tag = "1")]
    name: Vec<u8>,
    #[prost(bytes = "vec", tag = "2")]
    password_hash: Vec<u8>,
    #[prost(string, repeated, tag = "3")]
    roles: Vec<String>,
    #[prost(bytes = "vec", optional, tag = "4")]
    options: Option<Vec<u8>>,
}

/// Sets the password in the data directory `data`, which came from `uri`. Root keeps its roles.
pub(crate) async fn set(etcd: &LocalEtcd, data: &Path, uri: &str, password: &str) -> Result<(), Failure> {
    let (database, scratch) = (data.join("member/snap/db"), data.join("scratch"));
    let port = local_etcd::free_port()?;
    let copy = async {
        let hashed = hashed(&scratch, port, password).await?;
        let user = User { roles: root(&database)?.roles, ..hashed };
        bolt::put(&database, USERS, ROOT, &user.encode_to_vec())
    };
    let copy = copy.map_err(|error| failure("set root's password in", &database, &error));
    local_etcd::start_and_check(etcd, &scratch, port, uri, copy).await?;
    fs::remove_dir_all(&scratch).map_err(|error| failure("remove", &scratch, &error))
}

/// Root with this password, as the empty etcd on `scratch` stores it.
async fn hashed(scratch: &Path, port: u16, password: &str) -> io::Result<User> {
    let user = json!({"name": "root", "password": password});
    if !is_ok(&local_etcd::post(port, "/v3/auth/user/add", &user).await?) {
        return Err(io::Error::other("etcd refuses the password"));
    }
    // etcd commits its database ten times a second.
    loop {
        sleep(POLL_INTERVAL).await;
        if let Ok(user) = root(&scratch.join("member/snap/db")) {
            return Ok(user);
        }
    }
}

fn root(database: &Path) -> io::Result<User> {
    let stored = bolt::value(&File::open(database)?, USERS, ROOT)?;
    Ok(User::decode(&*stored.ok_or_else(|| io::Error::other("there is no user root"))?)?)
}
