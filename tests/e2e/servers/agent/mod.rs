//! The agent as a program, between a real etcd and a real object store or a folder. Needs the testbed's binaries, no
//! Kubernetes and no root.

mod any_etcd;
mod bucket;
mod catalog;
mod clouds;
mod continuous;
mod damage;
mod encrypted;
mod faults;
mod go_operator;
mod in_place;
mod packed;
mod prefix;
mod proxy;
mod recovery;
mod stores;
mod support;
mod tokens;
mod verify;
mod volume;
mod watcher;

use crate::etcd::server;
use etcd_operator_e2e::front;
