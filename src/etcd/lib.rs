//! The etcd adapter: the only user of etcd-client.
//!
//! It dials members, makes the calls and classifies the errors. It decides nothing about clusters. The actors use it through
//! the traits in `ports.rs`: reads, membership changes, maintenance, root's login, and users.
//!
//! Guarantees:
//! - A member list is linearizable.
//! - Every call returns within its deadline.
//! - A membership change uses one connection, on which the member has just reported the recorded cluster ID and member ID.
//! - A change with an ambiguous outcome is not sent again.

mod channels;
mod checksum;
mod classify;
mod connection;
mod credentials;
mod dial;
mod downgrade;
mod etcd;
mod growth;
mod history;
mod keys;
mod maintenance;
mod membership;
mod metrics;
mod migration;
mod monitor;
mod peers;
mod ports;
mod reads;
mod route;
mod rpc;
mod session;
mod snapshot;
mod tls;
mod tunnel;
mod users;
mod watch;

pub use channels::Channels;
pub use checksum::Checksum;
pub use classify::{classify, classify_status};
pub use credentials::{Credentials, Token};
pub use dial::{Certificates, Deadlines, Dialer};
pub use etcd::{Clock, Etcd};
pub use history::{Changes, History, Watch};
pub use keys::{Conditions, Entry, Keys, LARGEST_ENTRY, Scan, Swap, Swapped};
pub use maintenance::{AlarmMember, Chunk, Snapshot};
pub use metrics::CallObserver;
pub use ports::{
    Added, EtcdMaintenance, EtcdReads, EtcdUsers, EtcdWrites, Growth, MayWrite, MemberReader,
    MembershipWriter, RootAccess,
};
pub use route::Route;
pub use session::{LoginSource, Session};
pub use snapshot::{ClusterAccess, Database};
pub use tls::{Handshake, TlsConfig};
pub use tunnel::{Stream, Tunnel};
pub use users::Users;
pub use watch::{Event, KeyValue};
