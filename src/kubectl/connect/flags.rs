//! The flags that every command takes.

use std::{path::PathBuf, time::Duration};

use clap::Args;
use clap::builder::{OsStringValueParser, TypedValueParser as _};
use kube::config::AuthInfo;

/// The default of --request-timeout.
pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_secs(20);

/// Selects the Kubernetes cluster, the namespace and the Pod.
#[derive(Args, Debug, Clone, Default)]
pub struct GlobalFlags {
    /// Kubeconfig file. Default: KUBECONFIG, then ~/.kube/config, then the Pod's service account
    #[arg(short, long, global = true, value_name = "FILE", value_parser = OsStringValueParser::new().map(PathBuf::from))]
    pub kubeconfig: Option<PathBuf>,
    /// Context of the kubeconfig
    #[arg(long, global = true)]
    pub context: Option<String>,
    /// Namespace. Default: the context's namespace
    #[arg(short, long, global = true)]
    pub namespace: Option<String>,
    /// Act only on the etcd in this Pod
    #[arg(short, long, global = true)]
    pub pod: Option<String>,
    /// Secret with username and password for etcd, as name or namespace/name. Default: the cluster's root credentials Secret
    #[arg(short = 's', long, global = true, value_name = "SECRET")]
    pub credentials_secret: Option<String>,
    /// The user to act as.
    #[command(flatten)]
    pub impersonation: Impersonation,
    /// Limit for one request to the API server, such as 5s, 2m or a number of seconds. 0 means none. Default: 20s
    #[arg(long, global = true, value_name = "DURATION", value_parser = request_timeout)]
    pub request_timeout: Option<Duration>,
}

impl GlobalFlags {
    /// Adds namespace, context and kubeconfig to each kubectl command in the text, so that it can be pasted into any shell.
    pub(crate) fn qualify(&self, namespace: &str, text: &str) -> String {
        let mut flags = self.impersonation.flags();
        if let Some(context) = &self.context {
            flags += &format!(" --context {}", quote(context));
        }
        if let Some(file) = self.kubeconfig.as_ref().filter(|file| !file.as_os_str().is_empty()) {
            flags += &format!(" --kubeconfig {}", quote(&file.to_string_lossy()));
        }
        etcd_operator_api::conditions::qualify(text, namespace, &flags)
    }
}

/// The user to act as, in every request and port-forward.
#[derive(Args, Debug, Clone, Default)]
pub struct Impersonation {
    /// User or service account to impersonate
    #[arg(long = "as", global = true, value_name = "USER")]
    pub as_user: Option<String>,
    /// Group to impersonate. May be repeated
    #[arg(long, global = true, value_name = "GROUP")]
    pub as_group: Vec<String>,
    /// UID to impersonate
    #[arg(long, global = true, value_name = "UID")]
    pub as_uid: Option<String>,
}

impl Impersonation {
    /// As in kubectl, each flag replaces its own field of the kubeconfig, and an empty one replaces nothing.
    pub(super) fn apply(&self, user: &mut AuthInfo) {
        let given = |flag: &Option<String>| flag.clone().filter(|value| !value.is_empty());
        user.impersonate = given(&self.as_user).or(user.impersonate.take());
        user.impersonate_uid = given(&self.as_uid).or(user.impersonate_uid.take());
        if !self.as_group.is_empty() {
            user.impersonate_groups = Some(self.as_group.clone());
        }
    }

    /// The flags for a printed command, each after a space.
    fn flags(&self) -> String {
        let flag = |name: &str, value: &String| format!(" --{name}={}", quote(value));
        let user = self.as_user.iter().map(|user| flag("as", user));
        let groups = self.as_group.iter().map(|group| flag("as-group", group));
        user.chain(groups).chain(self.as_uid.iter().map(|uid| flag("as-uid", uid))).collect()
    }
}

/// The value as one word of a shell.
pub(crate) fn quote(value: &str) -> String {
    let is_plain =
        |c: char| c.is_ascii_alphanumeric() || "-_.:@/".contains(c) || (cfg!(windows) && c == '\\');
    if value.chars().all(is_plain) { value.to_owned() } else { format!("'{}'", value.replace('\'', r"'\''")) }
}

/// kubectl's syntax: a number of seconds, or a duration.
pub(super) fn request_timeout(text: &str) -> Result<Duration, &'static str> {
    if text.is_empty() {
        return Ok(REQUEST_TIMEOUT);
    }
    let seconds = text.parse().ok().map(Duration::from_secs);
    seconds
        .or_else(|| etcd_operator_api::go_duration(text))
        .ok_or("write a number of seconds, or a duration such as 5s or 2m")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_printed_command_acts_as_the_same_user() {
        let as_group = vec!["a".to_owned(), "Jo's team".to_owned()];
        let impersonation =
            Impersonation { as_user: Some("jo@b.c".into()), as_group, as_uid: Some("7".into()) };
        let printed =
            GlobalFlags { impersonation, ..GlobalFlags::default() }.qualify("ns", "kubectl logs db-0");
        let flags = r" --as=jo@b.c --as-group=a --as-group='Jo'\''s team' --as-uid=7";
        assert!(printed.contains(flags), "{printed}");
    }

    #[test]
    fn a_suggested_command_acts_on_the_cluster_that_was_inspected() {
        let mut flags = GlobalFlags::default();
        let text = "See kubectl logs db-0 --previous, then kubectl etcd compact db";
        assert_eq!(
            flags.qualify("demo", text),
            "See kubectl logs -n demo db-0 --previous, then kubectl etcd -n demo compact db"
        );
        flags.context = Some("prod".to_owned());
        assert_eq!(
            flags.qualify("demo", "kubectl etcd resume db"),
            "kubectl etcd -n demo --context prod resume db"
        );
        (flags.context, flags.kubeconfig) =
            (Some("prod (eu); $x".to_owned()), Some("my dir/kube config".into()));
        assert_eq!(
            flags.qualify("demo", "kubectl logs db-0"),
            "kubectl logs -n demo --context 'prod (eu); $x' --kubeconfig 'my dir/kube config' db-0"
        );
    }
}
