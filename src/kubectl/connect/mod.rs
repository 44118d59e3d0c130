//! Connections to the API server and, through its port-forward, to etcd. `etcd-migrate` uses them too.

mod etcd;
mod flags;
mod kubernetes;
pub(crate) mod listeners;
mod login;
mod observe;
mod selection;
mod session;
mod timeout;
mod transferees;

pub use etcd::{EtcdConnection, secret_with};
pub(crate) use flags::quote;
pub use flags::{GlobalFlags, Impersonation};
pub use kubernetes::Kubernetes;
pub(crate) use kubernetes::{is_cluster_kind, list, qualified_name};
pub use observe::{MemberProbe, Observation};
pub(crate) use observe::{objects, observe, probe, read_revision};
pub(crate) use selection::{Selection, Voter};
pub(crate) use session::Session;
pub(crate) use timeout::{request, with_request_timeout};
