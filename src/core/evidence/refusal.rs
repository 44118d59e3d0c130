//! What the refusal of one member's Pod or container says about the next Pod of the others.

/// In the kubelet's errors about a container's configuration. Its other errors come from the runtime of one node.
const CONFIG_ERRORS: [&str; 4] = ["secret \"", "configmap \"", "couldn't find key", "runAsNonRoot"];

/// Whether a ResourceQuota has refused the Pod.
pub(crate) fn is_over_quota(refusal: &str) -> bool {
    refusal.contains("exceeded quota")
}

/// Whether a running member may get no new Pod either. Deleting its Pod makes room only in a ResourceQuota that counts Pods and
/// is not exceeded already. Of CPU or memory, the new Pod may need more than the old one frees.
pub(crate) fn applies_to_all(refusal: &str) -> bool {
    let list =
        |heading: &str| Some(refusal.split_once(heading)?.1.split([' ', ':']).next()?.trim_end_matches(','));
    let counts_pods =
        |list: &&str| list.split(',').all(|one| one.starts_with("pods=") || one.starts_with("count/pods="));
    let used = list(" used: ").filter(counts_pods);
    !is_over_quota(refusal) || used.is_none() || used != list(" limited: ")
}

/// Whether every kubelet would refuse to create the container.
pub(crate) fn is_config_error(message: &str) -> bool {
    CONFIG_ERRORS.iter().any(|error| message.contains(error))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_quota_of_pods_that_is_just_full_spares_the_other_members() {
        for (used, limited, all) in [
            ("pods=2", "pods=2", false),
            ("count/pods=2,pods=2", "count/pods=2,pods=2", false),
            ("pods=10", "pods=9", true),
            ("requests.memory=768Mi", "requests.memory=1Gi", true),
            ("pods=2,requests.cpu=2", "pods=2,requests.cpu=2", true),
        ] {
            for end in ["", ": Forbidden"] {
                let refusal = format!(
                    "pods \"db-a\" is forbidden: exceeded quota: q, requested: pods=1, used: {used}, limited: {limited}{end}"
                );
                assert_eq!(applies_to_all(&refusal), all, "{refusal}");
            }
        }
        assert!(applies_to_all("pods \"db-a\" is forbidden: violates PodSecurity \"restricted:latest\""));
    }
}
