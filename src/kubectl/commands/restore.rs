//! `kubectl etcd restore`: chooses a backup, shows what a restore changes, asks, and follows the restore.

mod bucket;
mod choice;
mod copy;
mod discarded;
mod in_place;
mod into;
mod obstacles;
mod original;
mod prefix;

use etcd_operator_api::EtcdCluster;
use k8s_openapi::jiff::Timestamp;

use self::choice::Choice;
pub(super) use self::choice::ENCRYPTED;
use super::{
    Failure, Kubernetes, Screen, Value,
    handover::{self, Work},
    json,
    place::Place,
    plan::{Plan, lay_out, print_manifest},
};
use crate::{
    args::restore::RestoreArgs,
    backups::Backups,
    connect::{Session, qualified_name},
};

pub(super) async fn run(
    session: &Session,
    args: &RestoreArgs,
    outcome: &mut Value,
    screen: &mut Screen<'_>,
) -> Result<(), Failure> {
    if !args.in_place
        && args.into.is_none()
        && !args.arg.cluster.as_ref().is_some_and(|text| text.contains("://"))
    {
        let place = Place::find(session, args.arg.cluster.as_deref(), &args.etcd, None).await?;
        return prefix::run(&place, args, outcome, screen).await;
    }
    if args.etcd.is_given() {
        return Err(Failure::refused(
            "--in-place and --into need an EtcdCluster, and take none of etcdctl's flags",
        ));
    }
    let kubernetes = session.open().await?;
    if let Some(url) = args.arg.cluster.as_deref().filter(|text| text.contains("://")) {
        let Some(new) = &args.into else {
            return Err(Failure::refused(
                "a folder is restored only into a new cluster. Add --into, or name the cluster",
            ));
        };
        let (namespace, name) = into::locate(kubernetes, new, &kubernetes.namespace)?;
        let kubernetes = &kubernetes.moved_to(namespace);
        let backup = bucket::read(kubernetes, url, (namespace, name), args).await?;
        return into::run(kubernetes, backup, (namespace, name), args, outcome, screen).await;
    }
    let (namespace, name, cluster) = kubernetes.cluster_or_name(args.arg.cluster.as_deref()).await?;
    let new = args.into.as_ref().map(|new| into::locate(kubernetes, new, &namespace)).transpose()?;
    if let Some((namespace, new)) = new {
        obstacles::check_volumes(&kubernetes.moved_to(namespace), namespace, new).await?;
    }
    let backups = Backups::read(kubernetes, &namespace, &name).await?;
    if cluster.is_none() && backups == Backups::default() {
        return kubernetes.cluster(args.arg.cluster.as_deref()).await.map(drop);
    }
    let of = format!("{namespace}/{name}");
    let choice = choice::choose(&backups, &of, args, Timestamp::now())?;
    match (new, cluster) {
        (Some(new), cluster) => {
            let mut original =
                original::find(cluster.as_ref(), &backups.stored(), choice.snapshot.as_deref());
            // If only Pods reach the store, the restore itself refuses a spec that protects less.
            if let Some(chosen) = bucket::follow_target(kubernetes, &namespace, &choice, args).await {
                original.cover(&chosen.protection, args.plaintext);
            }
            let backup = into::Backup {
                title: of.clone(),
                of,
                original,
                source: choice.source,
                moment: choice.moment,
            };
            into::run(&kubernetes.moved_to(new.0), backup, new, args, outcome, screen).await
        }
        (None, Some(cluster)) => {
            restore_in_place(kubernetes, &cluster, &backups, choice, args, outcome, screen).await
        }
        (None, None) => Err(refuse_deleted(&of, &name)),
    }
}

fn refuse_deleted(of: &str, name: &str) -> Failure {
    Failure::refused(format!(
        "EtcdCluster {of} is deleted. If it has retained volumes, apply its manifest again. Otherwise create it from its backup with --into {name}"
    ))
}

async fn restore_in_place(
    kubernetes: &Kubernetes,
    cluster: &EtcdCluster,
    backups: &Backups,
    choice: Choice,
    args: &RestoreArgs,
    outcome: &mut Value,
    screen: &mut Screen<'_>,
) -> Result<(), Failure> {
    let discarded = discarded::count(kubernetes, cluster, backups, &choice, args).await;
    let (mut wanted, mut lines) = in_place::request(cluster, choice.source, choice.folder, discarded, args)?;
    wanted.metadata.namespace.clone_from(&cluster.metadata.namespace);
    (outcome["cluster"], outcome["to"]) = (json!(qualified_name(cluster)), json!(choice.moment));
    lines.insert(0, ("to", choice.moment));
    if args.dry_run && cluster.spec.restore_in_place.is_some() {
        let removal = kubernetes.qualify(&in_place::removal(cluster));
        lines.push(("first", format!("remove the last request, or an apply mixes both: {removal}")));
    }
    let plan = lay_out(&format!("Restore {} in place", qualified_name(cluster)), &lines, screen);
    if args.dry_run {
        return print_manifest(&plan, &wanted, args.wait.output, outcome, screen);
    }
    handover::check(kubernetes, cluster, Work::Data, screen).await?;
    ask(kubernetes, &plan, args, screen)?;
    in_place::run(kubernetes, cluster, &wanted, args.wait.limit.timeout, outcome, screen).await
}

/// Shows the plan, and fails unless the user confirms it.
fn ask(
    kubernetes: &Kubernetes,
    plan: &str,
    args: &RestoreArgs,
    screen: &mut Screen<'_>,
) -> Result<(), Failure> {
    screen.write(plan)?;
    if args.yes { Ok(()) } else { screen.confirm(&format!("Restore in context {}?", kubernetes.context)) }
}
