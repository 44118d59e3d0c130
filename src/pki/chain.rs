//! Finds the chains from a certificate to trusted CAs, by the rules of Go's `x509.Certificate.Verify`.

use crate::certificate::{Certificate, Purpose, Validity};
use crate::{policies, verdicts::Check};

/// Go gives up after this many candidate issuers. The limit bounds the work that a Secret or a server can cause.
const CANDIDATES: usize = 100;
/// This many comparisons of a SAN with a name constraint count as one more candidate.
const COMPARISONS: usize = 2_500;

/// A certificate, its issuer and so on. The last one is trusted, and may be the only one.
pub(crate) struct Chain<'a>(Vec<&'a Certificate>);

/// The chains whose signatures and constraints hold. Neither time nor usage counts here.
///
/// # Errors
/// Why there is none.
pub(crate) fn chains<'a>(
    leaf: &'a Certificate,
    intermediates: &'a [Certificate],
    roots: &[&'a Certificate],
) -> Result<Vec<Chain<'a>>, NoChain> {
    let mut search = Search { intermediates, roots, left: CANDIDATES, found: Vec::new(), problem: None };
    if roots.iter().any(|root| root.der == leaf.der) {
        search.found.push(Chain(vec![leaf]));
    }
    search.extend(&[leaf]);
    if !search.found.is_empty() {
        return Ok(search.found);
    }
    let is_ca_unknown = search.left > 0 && search.problem.is_none();
    let why = match search.problem {
        _ if search.left == 0 => "there are too many possible issuers or name constraints to check".to_owned(),
        Some((_, why)) => why,
        None if leaf.is_self_issued() => "the certificate is self-signed and is not in ca.crt".to_owned(),
        None => "the certificate is signed by an unknown CA. ca.crt must have the CA, and tls.crt the intermediate CAs".to_owned(),
    };
    Err(NoChain { why, is_ca_unknown })
}

/// Why [`chains`] has found none.
pub(crate) struct NoChain {
    pub(crate) why: String,
    /// Whether no trusted CA has the name of an issuer.
    pub(crate) is_ca_unknown: bool,
}

struct Search<'a, 'b> {
    intermediates: &'a [Certificate],
    roots: &'b [&'a Certificate],
    left: usize,
    found: Vec<Chain<'a>>,
    /// The problem of the chain that got furthest, and how far it got.
    problem: Option<((usize, bool), String)>,
}

impl<'a> Search<'a, '_> {
    fn extend(&mut self, below: &[&'a Certificate]) {
        let Some(child) = below.last() else { return };
        let (roots, intermediates) = (self.roots, self.intermediates);
        let all = roots.iter().map(|root| (*root, true)).chain(intermediates.iter().map(|one| (one, false)));
        for (issuer, trusted) in all.filter(|(issuer, _)| issuer.subject == child.issuer) {
            let Some(left) = self.left.checked_sub(cost(issuer, below)) else {
                self.left = 0;
                return;
            };
            self.left = left;
            let is_same = |one: &&Certificate| {
                (&one.subject, &one.key, &one.extensions.names)
                    == (&issuer.subject, &issuer.key, &issuer.extensions.names)
            };
            if below.iter().any(is_same) {
                continue;
            }
            let chain = Chain([below, &[issuer]].concat());
            let (issuer_role, child_role) =
                (if trusted { ROOT } else { INTERMEDIATE }, role(below.len() - 1, usize::MAX));
            let problem = match signature_problem(child, issuer, issuer_role, child_role) {
                Some(why) => Some((false, why)),
                None => {
                    issuer_problem(issuer, trusted, below).map(|why| (true, format!("{issuer_role} {why}")))
                }
            };
            match problem
                .or_else(|| (trusted && !chain.policies_hold()).then(|| (true, NO_POLICY.to_owned())))
            {
                Some((signed, why)) => {
                    let reach = (below.len(), signed);
                    if self.problem.as_ref().is_none_or(|(known, _)| *known < reach) {
                        self.problem = Some((reach, why));
                    }
                }
                None if trusted => self.found.push(chain),
                None => self.extend(&chain.0),
            }
        }
    }
}

/// How many candidates this one counts as. RSA keys that only a root may have are slow.
fn cost(issuer: &Certificate, below: &[&Certificate]) -> usize {
    let names: usize = below.iter().map(|one| one.extensions.names.len()).sum();
    let constraints = issuer.extensions.constraints.as_ref();
    let constraints = constraints.map_or(0, |all| all.permitted.len() + all.excluded.len());
    let signature = if issuer.key.problem_if_presented().is_some() { 10 } else { 1 };
    signature + names.saturating_mul(constraints) / COMPARISONS
}

const ROOT: &str = "the CA";
const INTERMEDIATE: &str = "an intermediate CA";
const NO_POLICY: &str = "a CA requires an explicit certificate policy, and the chain has none";

fn role(index: usize, last: usize) -> &'static str {
    match index {
        0 => "the certificate",
        _ if index == last => ROOT,
        _ => INTERMEDIATE,
    }
}

fn signature_problem(
    child: &Certificate,
    issuer: &Certificate,
    issuer_role: &str,
    child_role: &str,
) -> Option<String> {
    let has_signed = |algorithm| {
        let check = Check::Signed { certificate: &child.der, issuer: &issuer.der };
        check.holds(|| issuer.key.verifies(algorithm, &child.signed, &child.signature))
    };
    match (child.algorithm, issuer.key.problem()) {
        (_, Some(why)) => Some(format!("{issuer_role} cannot sign: {why}")),
        (Err(name), _) => Some(format!("{child_role} is signed with {name}, which etcd refuses")),
        (Ok(algorithm), _) => (!has_signed(algorithm)).then(|| {
            format!("{issuer_role} has the name of the issuer, but its key has not signed {child_role}")
        }),
    }
}

/// Why `issuer` may not issue these certificates. The caller prepends the subject of the sentence.
fn issuer_problem(issuer: &Certificate, trusted: bool, below: &[&Certificate]) -> Option<&'static str> {
    let own = &issuer.extensions;
    let mut names = below.iter().flat_map(|one| &one.extensions.names);
    if !(own.is_ca || trusted && issuer.predates_extensions) {
        Some("lacks the basic constraint CA:TRUE")
    } else if own.signs_no_certificates {
        Some("lacks the key usage keyCertSign")
    } else if own.path_length.is_some_and(|most| below.len() - 1 > most as usize) {
        Some("has a path length constraint that allows fewer intermediate CAs")
    } else if own.constraints.as_ref().is_some_and(|constraints| !names.all(|name| constraints.allow(name))) {
        Some("has name constraints that do not allow every SAN of the certificate")
    } else {
        None
    }
}

impl<'a> Chain<'a> {
    /// All certificates but the first.
    pub(crate) fn issuers(&self) -> impl Iterator<Item = &Certificate> {
        self.0.iter().skip(1).copied()
    }

    pub(crate) fn root(&self) -> Option<&'a Certificate> {
        self.0.last().copied()
    }

    /// The period in which all certificates but the root are valid. A certificate that is its own root counts.
    pub(crate) fn valid(&self) -> Validity {
        let below = self.0.iter().take((self.0.len() - 1).max(1));
        below.fold(0..u64::MAX, |all, one| all.start.max(one.valid.start)..all.end.min(one.valid.end))
    }

    /// Why the chain is unusable for `purpose`.
    pub(crate) fn problem(&self, purpose: Purpose) -> Option<String> {
        self.first(|one| one.problem(purpose))
    }

    /// Why the chain is not valid at this time.
    pub(crate) fn problem_at(&self, now: u64) -> Option<String> {
        self.first(|one| {
            let early = (now < one.valid.start).then_some("is not valid yet");
            early.or((now > one.valid.end).then_some("has expired")).map(str::to_owned)
        })
    }

    fn first(&self, problem: impl Fn(&Certificate) -> Option<String>) -> Option<String> {
        let mut all = self.0.iter().enumerate();
        all.find_map(|(index, one)| Some(format!("{} {}", role(index, self.0.len() - 1), problem(one)?)))
    }

    fn policies_hold(&self) -> bool {
        let [leaf, cas @ .., _] = self.0.as_slice() else { return true };
        let cas = cas.iter().rev().map(|ca| (&ca.extensions.policies, ca.is_self_issued()));
        policies::hold(cas, &leaf.extensions.policies)
    }
}

/// The chains in which `problem` finds nothing.
///
/// # Errors
/// The first problem, if no chain is left.
pub(crate) fn usable_chains<'a>(
    mut chains: Vec<Chain<'a>>,
    problem: impl Fn(&Chain<'a>) -> Option<String>,
) -> Result<Vec<Chain<'a>>, String> {
    let first = chains.iter().find_map(&problem);
    chains.retain(|chain| problem(chain).is_none());
    first.filter(|_| chains.is_empty()).map_or(Ok(chains), Err)
}
