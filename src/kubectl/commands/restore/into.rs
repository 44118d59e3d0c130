//! Restores a backup into a new cluster. Whatever is known to keep it from starting is refused before it is created.

use etcd_operator_api::{EtcdCluster, RestoreSource};
use k8s_openapi::api::core::v1::LocalObjectReference;
use kube::api::PostParams;
use serde_json::{Value, json};

use super::{ask, copy, lay_out, obstacles, original::Original, print_manifest};
use crate::{
    args::restore::RestoreArgs,
    commands::{handover, wait},
    connect::{Kubernetes, request},
    failure::Failure,
    output::Screen,
};

/// What is restored.
pub(super) struct Backup {
    /// The cluster or the folder that the user has named.
    pub(super) title: String,
    /// The EtcdCluster that was backed up, as namespace/name. Empty if that is not known.
    pub(super) of: String,
    pub(super) original: Original,
    pub(super) source: RestoreSource,
    /// The state that is restored, as a sentence.
    pub(super) moment: String,
}

/// The namespace and the name in `--into`. Without a namespace, that of `-n` counts, and then `default`.
pub(super) fn locate<'a>(
    kubernetes: &'a Kubernetes,
    into: &'a str,
    default: &'a str,
) -> Result<(&'a str, &'a str), Failure> {
    let flag = kubernetes.flags.namespace.as_deref().filter(|namespace| !namespace.is_empty());
    let (namespace, name) = into.split_once('/').unwrap_or((flag.unwrap_or(default), into));
    let is_name = |text: &str| {
        let is_allowed = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-';
        !text.is_empty() && text.chars().all(is_allowed) && !text.starts_with('-') && !text.ends_with('-')
    };
    if is_name(namespace) && is_name(name) {
        return Ok((namespace, name));
    }
    Err(Failure::refused(format!(
        "--into {into:?} is not NAME or NAMESPACE/NAME, in lower-case letters, digits and -"
    )))
}

pub(super) async fn run(
    kubernetes: &Kubernetes,
    Backup { title, of, mut original, mut source, moment }: Backup,
    (namespace, name): (&str, &str),
    args: &RestoreArgs,
    outcome: &mut Value,
    screen: &mut Screen<'_>,
) -> Result<(), Failure> {
    let new = format!("{namespace}/{name}");
    (outcome["cluster"], outcome["to"]) = (json!(new), json!(moment));
    let is_elsewhere = of.split_once('/').is_some_and(|(own, _)| own != namespace);
    if source.pvc.is_some() && (is_elsewhere || args.secret.is_some()) {
        return Err(Failure::refused(format!(
            "the backup is on a PVC, which needs no --secret and which no Pod in another namespace can mount. Back {of} up to a bucket"
        )));
    }
    args.secret.iter().for_each(|secret| source.location.set_credentials(secret));
    original.protect(args.plaintext);
    if let Some(auth) = original.spec.auth.as_mut().filter(|auth| auth.enabled) {
        let own = args.root_secret.clone().map(|name| LocalObjectReference { name });
        if own.is_none() && is_elsewhere && auth.root_credentials_secret_ref.take().is_some() {
            original.how += ". Root gets a generated password";
        }
        auth.root_credentials_secret_ref = own.or(auth.root_credentials_secret_ref.take());
    } else if args.root_secret.is_some() {
        return Err(Failure::refused(
            "--root-secret needs a backup with authentication, and this spec has none",
        ));
    }
    let (mut wanted, mut lines) = copy::cluster(&new, &of, original, source);
    wanted.spec.replicas = args.replicas.unwrap_or(wanted.spec.replicas);
    if wanted.spec.version.is_empty() && !args.dry_run {
        return Err(Failure::refused(format!(
            "the version and the spec of {title} are not recorded. Add --dry-run, complete that manifest and apply it"
        )));
    }
    match obstacles::find_missing(kubernetes, namespace, &wanted.spec).await {
        Some(missing) if args.dry_run => lines.push(("first", format!("create {missing}"))),
        Some(missing) => {
            return Err(Failure::refused(format!(
                "namespace {namespace} lacks what the new cluster needs: {missing}. Nothing was created. Create that first, or edit and apply the output of --dry-run"
            )));
        }
        None => {}
    }
    lines.insert(0, ("to", moment));
    let plan = lay_out(&format!("Restore {title} into the new cluster {new}"), &lines, screen);
    if args.dry_run {
        return print_manifest(&plan, &wanted, args.wait.output, outcome, screen);
    }
    let api = kubernetes.api::<EtcdCluster>(namespace);
    let create = async |dry_run| {
        let params = PostParams { dry_run, ..PostParams::default() };
        request("creating the EtcdCluster", api.create(&params, &wanted)).await
    };
    // A name that is taken is refused before the question.
    futures::try_join!(handover::check_operator(kubernetes), create(true))?;
    ask(kubernetes, &plan, args, screen)?;
    let created = create(false).await?;
    if args.wait.limit.timeout.is_zero() {
        outcome["ready"] = json!(false);
        return handover::say_not_awaited(screen);
    }
    match wait::run(kubernetes, &created, args.wait.limit.timeout, outcome, screen).await {
        // The cause has commands for the new cluster's namespace.
        Err(failure) if !failure.is_closed_pipe() => Err(Failure::Qualified(kubernetes.qualify(&format!(
            "{failure}. The operator keeps trying. To give up, run kubectl delete etcdcluster {name}"
        )))),
        ended => ended,
    }
}
