//! The names of all Secrets that a cluster uses, for certificates and for passwords.

use std::collections::BTreeSet;

use etcd_operator_api::{EtcdCluster, EtcdMember, names};
use kube::ResourceExt as _;

use crate::{
    convert::{clients, crl, jwt, root_password, self_signed, tls, users},
    resources::secret::{generated_root_secret, root_secret_name},
};

/// Every Secret that the operator reads for this cluster.
pub(crate) fn referenced(cluster: &EtcdCluster) -> BTreeSet<String> {
    let passwords = root_password::secret_names(cluster).chain(users::secret_names(cluster));
    let issued = clients::certificate_names(cluster).map(|name| names::certificate_secret(&name));
    let of_clients = clients::secret_names(cluster).chain(issued);
    tls::secret_names(cluster)
        .chain(self_signed::secret_names(cluster))
        .chain(crl::secret_name(cluster))
        .chain(passwords)
        .chain(jwt::secret_names(cluster))
        .chain(of_clients)
        .collect()
}

/// The Secrets with which the operator connects and logs in to this member of a settled cluster.
pub(crate) fn to_connect(cluster: &EtcdCluster, member: &EtcdMember) -> BTreeSet<String> {
    let mounted =
        member.spec.tls.as_ref().and_then(|tls| Some(tls.client_server_secret_ref.as_ref()?.name.clone()));
    root_password::secret_names(cluster).chain(mounted).chain(tls::operator_secret(cluster)).collect()
}

/// The Secrets that the operator writes for this cluster.
pub(crate) fn written(cluster: &EtcdCluster) -> impl Iterator<Item = String> {
    let root = root_secret_name(cluster).map(|_| names::root_password(&cluster.name_any()));
    tls::copy_names(cluster)
        .into_iter()
        .chain(self_signed::secret_names(cluster))
        .chain(crl::secret_name(cluster))
        .chain(root)
        .chain(generated_root_secret(cluster))
        .chain(jwt::copy_name(cluster))
        .chain(clients::secret_names(cluster))
}
