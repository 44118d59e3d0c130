//! A few patterns that match some keys, and as little else as they can.

use crate::selection::to_pattern;

/// More patterns make a command too long to read.
const MOST: usize = 4;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Reach {
    Key,
    Segment,
    Tree,
}

/// One pattern: its literal beginning, and the wildcard after it.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Scope(Vec<u8>, Reach);

/// The key up to its last slash.
pub(super) fn folder(key: &[u8]) -> &[u8] {
    &key[..key.iter().rposition(|byte| *byte == b'/').map_or(0, |at| at + 1)]
}

/// The folder that has both. Keys without a slash have only their common beginning.
pub(super) fn find_common<'a>(one: &'a [u8], other: &[u8]) -> &'a [u8] {
    let shared = &one[..one.iter().zip(other).take_while(|(a, b)| a == b).count()];
    Some(folder(shared)).filter(|folder| !folder.is_empty()).unwrap_or(shared)
}

fn covers(Scope(stem, reach): &Scope, other: &[u8], other_reach: Reach) -> bool {
    other.strip_prefix(&**stem).is_some_and(|rest| match reach {
        Reach::Key => other_reach == Reach::Key && rest.is_empty(),
        Reach::Segment => other_reach != Reach::Tree && !rest.contains(&b'/'),
        Reach::Tree => true,
    })
}

fn join(one: &Scope, other: &Scope) -> Scope {
    let narrow = Scope(find_common(&one.0, &other.0).to_vec(), Reach::Segment);
    let is_enough = [one, other].iter().all(|Scope(stem, reach)| covers(&narrow, stem, *reach));
    if is_enough { narrow } else { Scope(narrow.0, Reach::Tree) }
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Scopes(Vec<Scope>);

impl Scopes {
    pub(crate) fn add_key(&mut self, key: &[u8]) {
        self.add(key, Reach::Key);
    }

    pub(super) fn add_all(&mut self, other: &Self) {
        other.0.iter().for_each(|Scope(stem, reach)| self.add(stem, *reach));
    }

    fn add(&mut self, stem: &[u8], reach: Reach) {
        if self.0.iter().any(|own| covers(own, stem, reach)) {
            return;
        }
        let new = Scope(stem.to_vec(), reach);
        self.0.retain(|Scope(stem, reach)| !covers(&new, stem, *reach));
        self.0.push(new);
        if self.0.len() > MOST {
            let pairs = self
                .0
                .iter()
                .enumerate()
                .flat_map(|(n, one)| self.0[..n].iter().map(move |other| join(one, other)));
            if let Some(Scope(stem, reach)) =
                pairs.max_by_key(|Scope(stem, reach)| (stem.len(), *reach == Reach::Segment))
            {
                self.add(&stem, reach);
            }
        }
    }

    /// Whether it has no wildcard.
    pub(super) fn is_exact(&self) -> bool {
        self.0.iter().all(|Scope(_, reach)| *reach == Reach::Key)
    }

    pub(crate) fn to_patterns(&self) -> Vec<String> {
        let wildcard = |reach: Reach| match reach {
            Reach::Key => "",
            Reach::Segment => "*",
            Reach::Tree => "**",
        };
        self.0.iter().map(|Scope(stem, reach)| to_pattern(stem) + wildcard(*reach)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::selection::Selection;

    proptest::proptest! {
        #[test]
        fn a_few_patterns_match_every_key(keys in proptest::collection::vec("[ab/*]{1,6}", 1..20)) {
            let mut scopes = Scopes::default();
            keys.iter().for_each(|key| scopes.add_key(key.as_bytes()));
            let (patterns, is_matched) = (scopes.to_patterns(), |all: &Selection| keys.iter().all(|key| all.contains(key.as_bytes())));
            assert!(patterns.len() <= MOST && is_matched(&Selection::new("", &patterns).unwrap()), "{patterns:?}");
        }
    }
}
