//! The agent as a program, between a real etcd and a real object store or a folder. Needs the testbed's binaries, no
//! Kubernetes and no root.

#[cfg(test)]
mod bucket;
#[cfg(test)]
mod catalog;
#[cfg(test)]
mod clouds;
#[cfg(test)]
mod continuous;
#[cfg(test)]
mod damage;
#[cfg(test)]
mod encrypted;
#[cfg(test)]
mod faults;
#[cfg(test)]
#[path = "../../../../tests/support/front.rs"]
mod front;
#[cfg(test)]
mod http_proxy;
#[cfg(test)]
mod identity;
#[cfg(test)]
mod in_place;
#[cfg(test)]
mod packed;
#[cfg(test)]
mod prefix;
#[cfg(test)]
mod proxy;
#[cfg(test)]
mod recovery;
#[cfg(test)]
#[allow(dead_code, reason = "it serves other tests too")]
#[path = "../../../../tests/etcd_servers/server.rs"]
mod server;
#[cfg(test)]
mod stores;
#[cfg(test)]
mod support;
#[cfg(test)]
mod verify;
#[cfg(test)]
mod volume;
#[cfg(test)]
mod watcher;
