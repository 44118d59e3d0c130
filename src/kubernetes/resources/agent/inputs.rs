//! Collects the variables and volumes that the agent's container needs for its task.

use std::{collections::BTreeMap, sync::Arc};

use etcd_operator_api::{EtcdCluster, EtcdMember, names};
use etcd_operator_task::{Etcd, Tls, variables};
use k8s_openapi::api::core::v1::{
    Capabilities, Container, EnvVar, EnvVarSource, KeyToPath, Pod, SecretKeySelector, SecurityContext,
    Volume, VolumeMount,
};
use kube::ResourceExt as _;

use crate::resources::{address, literal, secret, volumes};

const PKI: &str = "/etc/etcd/pki";
const CA: &str = "/etc/etcd/pki/ca";
const CLIENT: &str = "/etc/etcd/pki/client";

/// The environment variables and volumes of a container.
#[derive(Default)]
pub(super) struct ContainerInputs {
    pub(super) env: Vec<EnvVar>,
    volumes: Vec<(Volume, VolumeMount)>,
    /// The ServiceAccount that the Pod needs.
    pub(super) account: Option<String>,
    /// The labels that it needs for the identity of that account.
    pub(super) labels: BTreeMap<String, String>,
}

impl ContainerInputs {
    pub(super) fn set(&mut self, name: &str, value: impl Into<String>) {
        let value = Some(literal(&value.into()));
        self.env.push(EnvVar { name: name.to_owned(), value, value_from: None });
    }

    /// A variable from a key of a Secret. The container waits for the key, unless it is optional.
    pub(super) fn secret(&mut self, name: &str, secret: &str, key: &str, optional: bool) {
        let optional = optional.then_some(true);
        let selector = SecretKeySelector { name: secret.to_owned(), key: key.to_owned(), optional };
        let source = EnvVarSource { secret_key_ref: Some(selector), ..Default::default() };
        self.env.push(EnvVar { name: name.to_owned(), value: None, value_from: Some(source) });
    }

    pub(super) fn mount(&mut self, volume: Volume, path: &str, read_only: bool) {
        let mount = volumes::mount(&volume.name, path, read_only);
        self.volumes.push((volume, mount));
    }

    /// Mounts only these keys of a Secret, as far as they exist.
    pub(super) fn files(&mut self, name: &str, secret: String, keys: &[&str], path: &str) {
        let items = keys.iter().map(|key| KeyToPath { key: (*key).into(), path: (*key).into(), mode: None });
        let mut volume = volumes::secret(name, secret, Some(items.collect()));
        volume.secret.iter_mut().for_each(|source| source.optional = Some(true));
        self.mount(volume, path, true);
    }

    /// The endpoints, certificates and credentials for the cluster's members.
    pub(super) fn etcd(&mut self, cluster: &EtcdCluster, members: &[Arc<EtcdMember>]) -> Etcd {
        let (name, namespace) = (cluster.name_any(), cluster.namespace().unwrap_or_default());
        let secure = address::connects_with_tls(cluster, members.first().map(|member| &**member));
        let scheme = if secure { names::Scheme::Https } else { names::Scheme::Http };
        // The Service comes last, because certificates need not have its name as a SAN. It reaches members that joined
        // later.
        let url =
            |m: &Arc<EtcdMember>| names::client_url(scheme, &m.name_any(), &address::service(m), &namespace);
        let mut urls: Vec<String> = members.iter().map(url).collect();
        urls.sort_unstable();
        let service = names::client_service(&name);
        urls.push(format!("{}://{service}.{namespace}.svc:{}", scheme.as_str(), names::CLIENT_PORT));
        let tls = secure.then(|| self.certificates(cluster, members));
        // The operator's own Secret has root's current password, even if the spec's Secret has changed. It may be created
        // after this Pod: the kubelet reads it at each start of the container.
        if secret::root_secret_name(cluster).is_some() && !address::withholds_password(cluster, members) {
            let own = names::root_password(&name);
            self.secret(variables::USERNAME, &own, secret::USERNAME, true);
            self.secret(variables::PASSWORD, &own, secret::PASSWORD, true);
        }
        Etcd {
            endpoints: urls,
            cluster_id: cluster.status.as_ref().and_then(|status| status.cluster_id.clone()),
            tls,
        }
    }

    fn certificates(&mut self, cluster: &EtcdCluster, members: &[Arc<EtcdMember>]) -> Tls {
        let (name, tls) = (cluster.name_any(), cluster.spec.tls.clone().unwrap_or_default());
        // The Secret that members mount, which may lag behind the spec.
        let mounted =
            members.iter().filter_map(|member| member.spec.tls.as_ref()?.client_server_secret_ref.as_ref());
        let mounted = mounted.map(|secret| secret.name.clone()).next();
        let server = mounted.or_else(|| tls.server_secret(&name)).unwrap_or_default();
        // Members may not accept the spec's client certificate yet, or still require one that the spec no longer names. They
        // accept their own.
        let mutual = members.iter().any(|member| member.spec.tls.as_ref().is_some_and(|tls| tls.client_mtls));
        let keys: &[&str] = if mutual { &["ca.crt", "tls.crt", "tls.key"] } else { &["ca.crt"] };
        self.files("ca", server, keys, CA);
        let secrets = names::certificate_copies(&names::server_certificate(&name));
        let copies = ["copy-a", "copy-b"].into_iter().zip(secrets).map(|(volume, copy)| {
            let folder = format!("{PKI}/{volume}");
            self.files(volume, copy, keys, &folder);
            folder.into()
        });
        let copies = copies.collect();
        let identity = tls.operator_secret(&name).filter(|own| !own.is_empty()).map(|own| {
            self.files("client", own, &["tls.crt", "tls.key"], CLIENT);
            (format!("{CLIENT}/tls.crt").into(), format!("{CLIENT}/tls.key").into())
        });
        Tls { ca: format!("{CA}/ca.crt").into(), copies, identity }
    }

    /// Adds these variables to the agent's container.
    pub(super) fn add_to(self, mut pod: Pod) -> Pod {
        if let Some(agent) = pod.spec.as_mut().and_then(|spec| spec.containers.first_mut()) {
            agent.env.get_or_insert_default().extend(self.env);
        }
        pod
    }

    pub(super) fn container(self, name: &str, image: &str, command: &[&str]) -> (Container, Vec<Volume>) {
        let (volumes, mounts) = self.volumes.into_iter().unzip();
        let container = Container {
            name: name.to_owned(),
            image: Some(image.to_owned()),
            command: Some(command.iter().map(|word| (*word).to_owned()).collect()),
            env: Some(self.env),
            volume_mounts: Some(mounts),
            security_context: Some(SecurityContext {
                allow_privilege_escalation: Some(false),
                read_only_root_filesystem: Some(true),
                capabilities: Some(Capabilities { drop: Some(vec!["ALL".to_owned()]), add: None }),
                ..Default::default()
            }),
            ..Default::default()
        };
        (container, volumes)
    }
}
