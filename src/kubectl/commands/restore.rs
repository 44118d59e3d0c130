//! `kubectl etcd restore`: chooses a backup, shows what a restore loses, asks, and follows the restore.

mod choice;
mod copy;
mod in_place;
mod obstacles;
mod original;

use etcd_operator_api::EtcdCluster;
use k8s_openapi::jiff::Timestamp;
use kube::{ResourceExt as _, api::PostParams};

use super::{
    Failure, Kubernetes, Screen, Value,
    handover::{self, Work},
    json, request, wait,
};
use crate::{args::restore::RestoreArgs, backups::Backups};

pub(super) async fn run(
    kubernetes: &Kubernetes,
    args: &RestoreArgs,
    outcome: &mut Value,
    screen: &mut Screen<'_>,
) -> Result<(), Failure> {
    let (namespace, name, cluster) = kubernetes.cluster_or_name(args.arg.cluster.as_deref()).await?;
    if let Some(new) = &args.into {
        obstacles::check_volumes(kubernetes, &namespace, new).await?;
    }
    let backups = Backups::read(kubernetes, &namespace, &name).await?;
    if cluster.is_none() && backups == Backups::default() {
        return kubernetes.cluster(args.arg.cluster.as_deref()).await.map(drop);
    }
    let choice = choice::choose(&backups, &format!("{namespace}/{name}"), args, Timestamp::now())?;
    let (mut wanted, title, mut plan) = match (&args.into, &cluster) {
        (Some(new), _) => {
            let mut original =
                original::find(cluster.as_ref(), &backups.stored(), choice.snapshot.as_deref());
            original.protect(args.plaintext);
            let (copy, mut plan) = copy::cluster(new, &name, original, choice.source);
            if copy.spec.version.is_empty() && !args.dry_run {
                return Err(Failure::refused(format!(
                    "{name} and its EtcdSnapshots are deleted, so its version and spec are not known here. Add --dry-run, complete that manifest and apply it. The folder catalog in the store has the spec"
                )));
            }
            match obstacles::missing_secrets(kubernetes, &namespace, &copy.spec).await {
                Some(secrets) if args.dry_run => {
                    plan.push(("first", format!("create these Secrets: {secrets}")))
                }
                Some(secrets) => {
                    return Err(Failure::refused(format!(
                        "the spec of {name} names Secrets that do not exist: {secrets}. Nothing was created. Create them as they were at the backup, or edit and apply the output of --dry-run"
                    )));
                }
                None => {}
            }
            (copy, format!("Restore {namespace}/{name} into the new cluster {new}"), plan)
        }
        (None, Some(cluster)) => {
            let (edited, plan) = in_place::request(cluster, choice.source, choice.folder, args)?;
            (edited, format!("Restore {namespace}/{name} in place"), plan)
        }
        (None, None) => {
            return Err(Failure::refused(format!(
                "EtcdCluster {namespace}/{name} is deleted. If it has retained volumes, apply its manifest again. Otherwise create it from its backup with --into {name}"
            )));
        }
    };
    wanted.metadata.namespace = Some(namespace.clone());
    outcome["cluster"] = json!(format!("{namespace}/{}", wanted.name_any()));
    outcome["to"] = json!(choice.moment);
    plan.insert(0, ("to", choice.moment));
    let has_request = |it: &&EtcdCluster| args.dry_run && args.in_place && it.spec.restore_in_place.is_some();
    let removal = cluster.as_ref().filter(has_request).map(|it| kubernetes.qualify(&in_place::removal(it)));
    plan.extend(
        removal.map(|it| ("first", format!("remove the last request, or an apply mixes both: {it}"))),
    );
    let style = screen.style(false);
    let lines = plan.iter().map(|(label, text)| format!("  {label:7}{}\n", style.wrap(text, 9)));
    let plan = format!("{title}\n{}", String::from_iter(lines));
    if args.dry_run && args.wait.output.is_data() {
        *outcome = json!(wanted);
        return screen.write(&plan);
    }
    if args.dry_run {
        let manifest =
            serde_yaml_ng::to_string(&wanted).map_err(|error| Failure::refused(error.to_string()))?;
        return screen
            .write(&(String::from_iter(plan.lines().map(|line| format!("# {line}\n"))) + &manifest));
    }
    let api = kubernetes.api::<EtcdCluster>(&namespace);
    let create = async |dry_run| {
        let params = PostParams { dry_run, ..PostParams::default() };
        request("creating the EtcdCluster", api.create(&params, &wanted)).await
    };
    match cluster.as_ref().filter(|_| args.in_place) {
        Some(cluster) => handover::check(kubernetes, cluster, Work::Data, screen).await?,
        // A name that is taken is refused before the question.
        None => drop(futures::try_join!(handover::check_operator(kubernetes), create(true))?),
    }
    screen.write(&plan)?;
    if !args.yes {
        screen.confirm(&format!("Restore in context {}?", kubernetes.context))?;
    }
    match cluster.filter(|_| args.into.is_none()) {
        Some(cluster) => {
            in_place::run(kubernetes, &cluster, &wanted, args.wait.limit.timeout, outcome, screen).await
        }
        None => {
            let new = create(false).await?;
            if args.wait.limit.timeout.is_zero() {
                outcome["ready"] = json!(false);
                return handover::say_not_awaited(screen);
            }
            match wait::run(kubernetes, &new, args.wait.limit.timeout, outcome, screen).await {
                Err(failure) if !failure.is_closed_pipe() => Err(Failure::Refused(format!(
                    "{failure}. The operator keeps trying. To give up, run kubectl delete etcdcluster {}",
                    new.name_any()
                ))),
                ended => ended,
            }
        }
    }
}

/// The lines of a plan, each with its label.
type Plan = Vec<(&'static str, String)>;
