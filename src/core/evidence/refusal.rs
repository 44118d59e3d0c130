//! What the refusal of one member's Pod or container says about the next Pod of the others.

/// In the kubelet's errors about a container's configuration. Its other errors come from the runtime of one node.
const CONFIG_ERRORS: [&str; 4] = ["secret \"", "configmap \"", "couldn't find key", "runAsNonRoot"];

const SUFFIXES: [(&str, f64); 9] = [
    ("m", 1e-3),
    ("k", 1e3),
    ("M", 1e6),
    ("G", 1e9),
    ("T", 1e12),
    ("Ki", (1_u64 << 10) as f64),
    ("Mi", (1_u64 << 20) as f64),
    ("Gi", (1_u64 << 30) as f64),
    ("Ti", (1_u64 << 40) as f64),
];

/// Whether a ResourceQuota has refused the Pod.
pub(crate) fn is_over_quota(refusal: &str) -> bool {
    refusal.contains("exceeded quota")
}

/// Whether a running member would get no new Pod either. A ResourceQuota has room for that Pod, unless it is exceeded already.
pub(crate) fn applies_to_all(refusal: &str) -> bool {
    let mut pairs = amounts(refusal, " used: ").zip(amounts(refusal, " limited: "));
    !is_over_quota(refusal)
        || pairs.any(|(used, limit)| used.zip(limit).is_some_and(|(used, limit)| used > limit))
}

/// Whether every kubelet would refuse to create the container.
pub(crate) fn is_config_error(message: &str) -> bool {
    CONFIG_ERRORS.iter().any(|error| message.contains(error))
}

/// The quantities of a list such as `pods=2,requests.cpu=1500m`. Each list of one message names the same resources, in order.
fn amounts<'a>(refusal: &'a str, heading: &str) -> impl Iterator<Item = Option<f64>> + 'a {
    let list = refusal.split_once(heading).and_then(|(_, rest)| rest.split([' ', ':']).next());
    list.unwrap_or_default().split(',').map(|entry| {
        let text = entry.split_once('=')?.1;
        let scaled = SUFFIXES.iter().find_map(|(suffix, factor)| Some((text.strip_suffix(suffix)?, *factor)));
        let (number, factor) = scaled.unwrap_or((text, 1.0));
        Some(number.parse::<f64>().ok()? * factor)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_resource_quota_applies_to_all_only_if_more_is_used_than_it_allows() {
        for (used, limited, all) in [
            ("pods=2", "pods=2", false),
            ("pods=10", "pods=9", true),
            ("pods=2,requests.cpu=1500m", "pods=2,requests.cpu=2", false),
            ("pods=2,requests.memory=1025Mi", "pods=2,requests.memory=1Gi", true),
            ("limits.memory=1Gi", "limits.memory=1G", true),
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
