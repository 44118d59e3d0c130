//! Certificate policies (RFC 5280, 6.1). etcd asks for none, so they count only below a CA with `requireExplicitPolicy`.

use std::collections::BTreeSet;

const ANY: &str = "2.5.29.32.0";

/// What one certificate says about policies. Each number counts the certificates until its rule begins.
#[derive(Default, PartialEq, Eq)]
pub(crate) struct Policies {
    pub(crate) own: BTreeSet<String>,
    /// The issuer's policy, and the subject's that stands for it.
    pub(crate) mappings: Vec<(String, String)>,
    pub(crate) require_explicit: Option<u32>,
    pub(crate) inhibit_mapping: Option<u32>,
    pub(crate) inhibit_any: Option<u32>,
}

/// Whether a chain has a policy where one is required. `cas` begins below the root, and says which CAs are self-issued.
pub(crate) fn hold<'a>(cas: impl Iterator<Item = (&'a Policies, bool)>, leaf: &'a Policies) -> bool {
    let mut valid = BTreeSet::from([ANY]);
    let [mut explicit, mut mapping, mut any] = [u32::MAX; 3];
    for (ca, self_issued) in cas {
        valid = ca.continued(&valid, any > 0 || self_issued);
        if !valid.is_empty() && mapping > 0 && ca.mappings.iter().any(|(from, to)| from == ANY || to == ANY) {
            return false;
        }
        let applies = |from: &str| mapping > 0 && (valid.contains(from) || valid.contains(ANY));
        let mapped = ca.mappings.iter().filter(|(from, _)| applies(from)).map(|(_, to)| to.as_str());
        let replaced: BTreeSet<&str> = ca.mappings.iter().map(|(from, _)| from.as_str()).collect();
        valid = valid.difference(&replaced).copied().chain(mapped).collect();
        let next = |left: u32, limit: Option<u32>| {
            left.saturating_sub(u32::from(!self_issued)).min(limit.unwrap_or(u32::MAX))
        };
        explicit = next(explicit, ca.require_explicit);
        mapping = next(mapping, ca.inhibit_mapping);
        any = next(any, ca.inhibit_any);
    }
    let required = explicit <= 1 || leaf.require_explicit == Some(0);
    !required || !leaf.continued(&valid, any > 0).is_empty()
}

impl Policies {
    /// The policies that are valid for this certificate, given those of its issuer.
    fn continued<'a>(&'a self, above: &BTreeSet<&'a str>, any_counts: bool) -> BTreeSet<&'a str> {
        let named = self.own.iter().map(String::as_str).filter(|policy| *policy != ANY);
        let named = named.filter(|policy| above.contains(policy) || above.contains(ANY));
        let inherited = above.iter().copied().filter(|_| any_counts && self.own.contains(ANY));
        named.chain(inherited).collect()
    }
}
