//! The passwords with which the operator logs in to a cluster, from the cached Secrets.

use etcd_operator_core::login::Password;

use super::Kubernetes;
use crate::{
    convert::{root_password, users},
    ports::ClusterKey,
    resources::withholds_password,
};

impl Kubernetes {
    /// The passwords that etcd's root user may have. None until the Secrets are read.
    pub fn passwords(&self, key: &ClusterKey) -> Option<Vec<Password>> {
        let get = |name: &str| self.0.secrets.get(&key.namespace, name);
        let cluster = self.stored_cluster(key)?;
        let is_withheld = withholds_password(&cluster, &self.0.stores.members_of(&key.namespace, &key.uid));
        root_password::passwords(&cluster, get).map(|all| if is_withheld { Vec::new() } else { all })
    }

    /// The password that the spec gives another user. None if there is no usable one.
    pub fn password_of(&self, key: &ClusterKey, user: &str) -> Option<Password> {
        let get = |name: &str| self.0.secrets.get(&key.namespace, name);
        users::password(&*self.stored_cluster(key)?, user, get)
    }
}
