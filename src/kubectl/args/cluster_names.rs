//! Cluster names for shell completion, from the API server.

use std::{io, time::Duration};

use clap_complete::CompletionCandidate;
use kube::ResourceExt as _;

use crate::connect::{GlobalFlags, Impersonation, Kubernetes};

/// The user has pressed Tab and is waiting.
const TIMEOUT: Duration = Duration::from_secs(2);

/// The clusters in the namespace that the command line selects.
pub(super) fn candidates() -> Vec<CompletionCandidate> {
    let flags = flags(std::env::args());
    // On its own thread, because the caller may be inside a runtime.
    let names = std::thread::spawn(move || -> io::Result<Vec<String>> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let ask = async {
            let clusters = Kubernetes::open(&flags).await?.clusters(None, false).await?;
            Ok::<_, crate::failure::Failure>(clusters.iter().map(|c| c.name_any()).collect())
        };
        let names = runtime.block_on(async { tokio::time::timeout(TIMEOUT, ask).await });
        runtime.shutdown_background();
        Ok(names.ok().and_then(Result::ok).unwrap_or_default())
    });
    // Completion cannot show an error, so a failure yields no names.
    let names = names.join().ok().and_then(Result::ok).unwrap_or_default();
    names.into_iter().map(CompletionCandidate::new).collect()
}

/// Picks the global flags out of an incomplete command line.
fn flags(words: impl Iterator<Item = String>) -> GlobalFlags {
    let words: Vec<String> = words.collect();
    let value = |short: &str, long: &str| {
        let mut pairs = words.iter().zip(words.iter().skip(1));
        let apart = pairs.find(|(flag, _)| *flag == short || *flag == long).map(|(_, value)| value.clone());
        apart.or_else(|| words.iter().find_map(|w| Some(w.strip_prefix(long)?.strip_prefix('=')?.to_owned())))
    };
    GlobalFlags {
        kubeconfig: value("-k", "--kubeconfig").map(Into::into),
        context: value("--context", "--context"),
        namespace: value("-n", "--namespace"),
        impersonation: Impersonation {
            as_user: value("--as", "--as"),
            as_group: value("--as-group", "--as-group").into_iter().collect(),
            as_uid: value("--as-uid", "--as-uid"),
        },
        ..GlobalFlags::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cluster_names_are_those_of_the_namespace_on_the_command_line() {
        let words = "kubectl-etcd status -n a --context=b --kubeconfig c";
        let flags = flags(words.split(' ').map(str::to_owned));
        assert_eq!((flags.namespace.as_deref(), flags.context.as_deref()), (Some("a"), Some("b")));
        assert_eq!(flags.kubeconfig, Some("c".into()));
    }
}
