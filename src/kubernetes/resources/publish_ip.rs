//! Gets the IP of a member's Pod into DNS before its etcd starts.
//!
//! With peer TLS, etcd refuses a caller whose IP is not in DNS. A joining member calls each peer once, and exits if all
//! refuse it. A restarted member retries, but DNS caches the negative answer, often for 30 s. The kubelet publishes a Pod's IP
//! only after it has started a container, so an init container that does nothing goes first.

use etcd_operator_api::{EtcdMember, names};
use etcd_operator_core::view::JoinInstruction;
use k8s_openapi::api::core::v1::{Container, Pod};

/// The Pod with that init container, if the member needs it. The seed of a new cluster has no peer to call.
pub(super) fn publish_ip_first(mut pod: Pod, member: &EtcdMember, instruction: &JoinInstruction) -> Pod {
    let is_seed = matches!(instruction, JoinInstruction::New { .. });
    let peer_tls = member.spec.tls.as_ref().is_some_and(|tls| tls.peer_secret_ref.is_some());
    let by_name = super::flags::verifies_by_name(member);
    if let Some(spec) = pod.spec.as_mut().filter(|_| !is_seed && peer_tls && !by_name) {
        spec.init_containers = spec.containers.first().map(|etcd| vec![print_version(etcd)]);
    }
    pod
}

/// Has the image, resources and security context of etcd, so that admission accepts both and the Pod requests no more.
pub(super) fn print_version(etcd: &Container) -> Container {
    Container {
        name: names::PUBLISH_CONTAINER.to_owned(),
        image: etcd.image.clone(),
        command: etcd.command.clone(),
        args: Some(vec!["--version".to_owned()]),
        resources: etcd.resources.clone(),
        security_context: etcd.security_context.clone(),
        termination_message_policy: etcd.termination_message_policy.clone(),
        ..Default::default()
    }
}

#[cfg(test)]
mod tests {
    use etcd_operator_api::{EtcdClusterSpec, EtcdMemberSpec, ObservedClusterSpec};
    use etcd_operator_core::view::PodFailure;
    use serde_json::{Value, json};

    use super::*;
    use crate::{
        cache::Watched as _,
        convert::observed,
        resources::{PodSettings, pod},
    };

    const RESTARTED: &str = "db-a=http://db-a.db.ns.svc:2380,db-a=https://db-a.db.ns.svc:2380";
    const JOINING: &str = "db-a=https://db-a.db.ns.svc:2380,db-ab=https://db-ab.db.ns.svc:2380";

    fn built(tls: &Value, options: &Value, initial_cluster: &str) -> (EtcdMember, Pod) {
        let cluster =
            json!({"version": "3.6.16", "options": options, "resources": {"limits": {"memory": "1Gi"}}});
        let cluster: EtcdClusterSpec = serde_json::from_value(cluster).unwrap();
        let mut target = ObservedClusterSpec::from(&cluster);
        target.tls = serde_json::from_value(tls.clone()).unwrap();
        let mut member = EtcdMember::new("db-a", EtcdMemberSpec::from_target("db", "token", &target));
        member.metadata.namespace = Some("ns".into());
        member.metadata.uid = Some("member-uid".into());
        let instruction = JoinInstruction::Existing { initial_cluster: initial_cluster.to_owned() };
        let pod = pod(&member, &PodSettings::default(), &instruction).unwrap();
        (member, pod)
    }

    fn peer_tls() -> Value {
        json!({"peerSecretRef": {"name": "p"}})
    }

    #[test]
    fn only_a_member_whose_ip_is_looked_up_has_the_init_container() {
        for (tls, options, initial_cluster, has) in [
            (peer_tls(), json!({}), JOINING, true),
            (peer_tls(), json!({"verifyPeersByName": false}), JOINING, true),
            (peer_tls(), json!({"verifyPeersByName": true}), JOINING, false),
            (peer_tls(), json!({}), RESTARTED, true),
            (json!({"clientServerSecretRef": {"name": "s"}}), json!({}), JOINING, false),
            (Value::Null, json!({}), JOINING, false),
        ] {
            let spec = built(&tls, &options, initial_cluster).1.spec.unwrap();
            assert_eq!(spec.init_containers.is_some(), has, "{tls} {options} {initial_cluster}");
        }
    }

    #[test]
    fn a_waiting_member_has_the_init_container_and_a_seed_has_none() {
        let (member, _) = built(&peer_tls(), &json!({}), RESTARTED);
        let seed = JoinInstruction::New { initial_cluster: RESTARTED.to_owned() };
        for (instruction, has) in [(JoinInstruction::Wait, true), (seed, false)] {
            let spec = pod(&member, &PodSettings::default(), &instruction).unwrap().spec.unwrap();
            assert_eq!(spec.init_containers.is_some(), has, "{instruction:?}");
        }
    }

    #[test]
    fn a_reboot_does_not_pull_the_operators_image_again() {
        let (member, _) = built(&Value::Null, &json!({}), JOINING);
        let settings =
            PodSettings { operator_image: Some("operator:latest".into()), ..PodSettings::default() };
        let spec = json!(pod(&member, &settings, &JoinInstruction::Wait).unwrap().spec);
        assert_eq!(spec["initContainers"][1]["imagePullPolicy"], "IfNotPresent");
    }

    #[test]
    fn crashes_of_the_init_container_count_as_restarts() {
        let (member, mut pod) = built(&peer_tls(), &json!({}), RESTARTED);
        pod.status = serde_json::from_value(json!({
            "initContainerStatuses": [{"name": names::PUBLISH_CONTAINER, "restartCount": 3,
                "state": {"terminated": {"exitCode": 137, "reason": "OOMKilled"}}}],
            "containerStatuses": [{"name": names::CONTAINER, "state": {"waiting": {"reason": "PodInitializing"}}}],
        }))
        .unwrap();
        let seen = observed::pod(&pod, &member);
        assert_eq!((seen.trouble, seen.restarts), (Some(PodFailure::OutOfMemory), 3));
    }

    #[test]
    fn the_init_container_needs_no_other_image_quota_or_privilege() {
        let spec = json!(built(&peer_tls(), &json!({}), JOINING).1.spec);
        for field in ["image", "resources", "securityContext"] {
            assert_eq!(spec["initContainers"][0][field], spec["containers"][0][field], "{field}");
        }
    }

    #[test]
    fn an_image_that_the_init_container_cannot_pull_is_reported() {
        let (member, mut pod) = built(&peer_tls(), &json!({}), JOINING);
        let waits =
            |name: &str, reason: &str| json!([{"name": name, "state": {"waiting": {"reason": reason}}}]);
        pod.status = serde_json::from_value(json!({
            "initContainerStatuses": waits(names::PUBLISH_CONTAINER, "ImagePullBackOff"),
            "containerStatuses": waits(names::CONTAINER, "PodInitializing"),
        }))
        .unwrap();
        pod.prune();
        let message = "image quay.io/coreos/etcd:v3.6.16 cannot be pulled".to_owned();
        assert_eq!(observed::pod(&pod, &member).trouble, Some(PodFailure::ImagePull(message)));
    }
}
