//! Remembers the results of the checks that need a key's arithmetic. A cluster's certificates are parsed whenever one of its
//! objects changes, and with RSA 4096 these checks would be most of that work.

use std::{
    collections::HashMap,
    sync::{LazyLock, Mutex, PoisonError},
};

use ring::digest::{Context, SHA256};

/// Results in each of the two generations: what fits a table of four megabytes. A cluster has about six.
const GENERATION: usize = 114_000;

/// A check with all that its result depends on.
#[derive(Clone, Copy)]
pub(crate) enum Check<'a> {
    /// The key of `issuer` has signed `certificate`. Both are DER.
    Signed { certificate: &'a [u8], issuer: &'a [u8] },
    /// The file `key` has the private key of `certificate`.
    Paired { certificate: &'a [u8], key: &'a [u8] },
}

type Digest = [u8; 32];

impl Check<'_> {
    /// The result of `run`, which is called only if the result is not remembered.
    pub(crate) fn holds(self, run: impl FnOnce() -> bool) -> bool {
        static VERDICTS: LazyLock<Mutex<Verdicts>> = LazyLock::new(Mutex::default);
        let verdicts = || VERDICTS.lock().unwrap_or_else(PoisonError::into_inner);
        let digest = self.digest();
        let known = verdicts().get(&digest);
        let holds = known.unwrap_or_else(run);
        verdicts().insert(digest, holds);
        holds
    }

    fn digest(self) -> Digest {
        let (kind, first, second) = match self {
            Self::Signed { certificate, issuer } => (0, certificate, issuer),
            Self::Paired { certificate, key } => (1, certificate, key),
        };
        let mut context = Context::new(&SHA256);
        for part in [&[kind], first.len().to_le_bytes().as_slice(), first, second] {
            context.update(part);
        }
        let mut digest = Digest::default();
        digest.copy_from_slice(context.finish().as_ref());
        digest
    }
}

/// A result is forgotten when it was not used for a whole generation.
#[derive(Default)]
struct Verdicts {
    new: HashMap<Digest, bool>,
    old: HashMap<Digest, bool>,
}

impl Verdicts {
    fn get(&self, digest: &Digest) -> Option<bool> {
        self.new.get(digest).or_else(|| self.old.get(digest)).copied()
    }

    fn insert(&mut self, digest: Digest, holds: bool) {
        if self.new.len() >= GENERATION {
            self.old = std::mem::take(&mut self.new);
        }
        self.new.insert(digest, holds);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_check_runs_once_and_its_result_serves_no_other_check() {
        let signed = Check::Signed { certificate: b"ab", issuer: b"c" };
        assert!(signed.holds(|| true));
        assert!(signed.holds(|| panic!("it runs again")));
        for other in [
            Check::Signed { certificate: b"a", issuer: b"bc" },
            Check::Signed { certificate: b"ab", issuer: b"d" },
            Check::Signed { certificate: b"ax", issuer: b"c" },
            Check::Paired { certificate: b"ab", key: b"c" },
        ] {
            assert!(!other.holds(|| false));
            assert!(!other.holds(|| panic!("it runs again")));
        }
    }

    #[test]
    fn old_results_are_forgotten() {
        let digest = |n: usize| Check::Signed { certificate: &n.to_le_bytes(), issuer: &[] }.digest();
        let mut verdicts = Verdicts::default();
        (0..=2 * GENERATION).for_each(|n| verdicts.insert(digest(n), true));
        assert_eq!([GENERATION - 1, GENERATION].map(|n| verdicts.get(&digest(n))), [None, Some(true)]);
    }
}
