//! `etcd-migrate`: migrates clusters of the old API, `etcd.aenix.io/v1alpha1`, and the StatefulSets of `sources` to this
//! operator. No Pod restarts and no data moves.
//!
//! [`plan()`] is a pure function from the [`observed`] state to a [`Plan`] of [`steps`]. It uses `preflight`, `translate` and
//! `resources`. The `executor` observes, runs one step, and observes again.

mod addresses;
mod api_client;
mod args;
mod backup;
pub mod certificates;
mod etcd;
mod etcd_flags;
mod executor;
mod jwt;
pub mod legacy;
pub mod observed;
mod operators;
mod output;
mod plan;
mod pod_user;
mod preflight;
mod resources;
mod rollback;
mod sources;
pub mod steps;
mod translate;

use std::io::{self, BufRead as _, Write};

use api_client::Api;
pub use args::{Arguments, Backup, Command, Destination, Options, Output, Overrides};
use etcd::{EtcdClient as _, PortForwarded};
use etcd_operator_api::{EtcdCluster, printable};
use etcd_operator_kubectl::Failure;
use etcd_operator_kubectl::connect::{GlobalFlags, Kubernetes};
use executor::{Executor, Fingerprint};
use legacy::LegacyCluster;
use operators::Operators;
pub use plan::{Plan, plan};
pub use rollback::plan_rollback;

#[cfg(test)]
#[allow(dead_code, reason = "it serves the tests of another crate too")]
#[path = "../kubernetes/fake_api.rs"]
mod fake_api;
#[cfg(test)]
mod fixtures;

type Out<'a> = &'a mut (dyn Write + Send);

/// Runs one command line.
///
/// # Errors
/// If the command failed, or a cluster cannot be migrated. The exit code is then 1.
pub async fn run(arguments: Arguments, out: Out<'_>) -> Result<(), Failure> {
    if let Some(Command::Version) = arguments.command {
        return Ok(writeln!(out, "{}", env!("CARGO_PKG_VERSION"))?);
    }
    let options = arguments.options;
    let destination = options.backup.destination().map_err(Failure::Refused)?;
    if options.apply && options.output != Output::Text {
        return Err(Failure::refused("--output json and yaml show a plan. Leave them out with --apply"));
    }
    let operators = Operators::of(&options)?;
    let kubernetes = open(&options).await?;
    let api = Api(kubernetes.client.clone());
    let overrides = Overrides {
        version: options.version.clone(),
        auth_secret: options.auth_secret.clone(),
        allow_plaintext_auth: options.allow_plaintext_auth,
    };
    let etcd = PortForwarded { kubernetes, api: api.clone(), overrides: overrides.clone() };
    let executor =
        Executor { api: api.clone(), etcd: &etcd, operators: operators.as_ref(), overrides: &overrides };

    let mut clusters = match (options.namespace.as_deref(), &options.statefulset) {
        (Some(namespace), Some(name)) => vec![api.statefulset(namespace, name).await?],
        (namespace, _) => api.clusters(namespace).await?,
    };
    let wanted = |legacy: &LegacyCluster| {
        options.clusters.is_empty()
            || legacy.metadata.name.as_ref().is_some_and(|name| options.clusters.contains(name))
    };
    clusters.retain(wanted);
    let mut plans = Vec::new();
    for legacy in &clusters {
        plans.push(executor.plan(legacy, options.rollback).await?.2);
    }
    let running = executor.running_operators().await?;
    output::show(&options, &plans, &running, out)?;
    let refused = plans.iter().filter(|plan| !plan.refusals.is_empty()).count();
    if options.apply {
        if !running.is_empty() {
            return Err(Failure::refused("an operator is running. Nothing was changed"));
        }
        let ready: Vec<&LegacyCluster> = std::iter::zip(&clusters, &plans)
            .filter(|(_, plan)| plan.refusals.is_empty() && !plan.steps.is_empty())
            .map(|(legacy, _)| legacy)
            .collect();
        if !ready.is_empty() {
            confirm(&options, ready.len(), out)?;
            migrate(&executor, &options, &destination, &ready, out).await?;
        }
    }
    match refused {
        0 => Ok(()),
        n => Err(Failure::Refused(format!(
            "{n} of {} clusters cannot be migrated now. See above",
            plans.len()
        ))),
    }
}

async fn open(options: &Options) -> Result<Kubernetes, Failure> {
    let flags = GlobalFlags {
        kubeconfig: options.kubeconfig.clone(),
        context: options.context.clone(),
        namespace: options.namespace.clone(),
        ..Default::default()
    };
    Kubernetes::open(&flags).await
}

fn confirm(options: &Options, clusters: usize, out: Out<'_>) -> Result<(), Failure> {
    if options.yes {
        return Ok(());
    }
    write!(out, "Apply the plan to {clusters} clusters? [y/N] ")?;
    out.flush()?;
    let mut answer = String::new();
    io::stdin().lock().read_line(&mut answer)?;
    if ["y", "yes"].contains(&answer.trim().to_lowercase().as_str()) {
        Ok(())
    } else {
        Err(Failure::refused("nothing was changed. Confirm with y, or use --yes"))
    }
}

/// Migrates one cluster at a time. A failure does not stop the others.
async fn migrate(
    executor: &Executor<'_, PortForwarded>,
    options: &Options,
    destination: &Destination,
    clusters: &[&LegacyCluster],
    out: Out<'_>,
) -> Result<(), Failure> {
    let mut failed = 0;
    for legacy in clusters {
        let (namespace, name) = (&legacy.metadata.namespace, &legacy.metadata.name);
        let name =
            format!("{}/{}", namespace.as_deref().unwrap_or_default(), name.as_deref().unwrap_or_default());
        writeln!(out, "{name}")?;
        match migrate_cluster(executor, options, destination, legacy, out).await {
            Ok(()) if options.rollback && legacy.standalone => {
                writeln!(out, "{name} is back with its StatefulSet")?
            }
            Ok(()) if options.rollback => {
                writeln!(out, "{name} is back with the old operator, which you can start now")?
            }
            Ok(()) => writeln!(out, "{name} is migrated")?,
            Err(failure) => {
                failed += 1;
                writeln!(out, "{name} FAILED: {}", printable(&failure.to_string(), &['\n']))?;
            }
        }
    }
    if failed > 0 {
        return Err(Failure::Refused(format!("{failed} of {} clusters failed. See above", clusters.len())));
    }
    match (&options.namespace, &options.statefulset) {
        _ if options.rollback => {}
        (Some(namespace), Some(name)) => writeln!(
            out,
            "Now, with the operator running, give the members new Pods: kubectl etcd -n {namespace} restart {name}"
        )?,
        _ => writeln!(out, "Now start the new operator. Keep the old operator scaled to zero")?,
    }
    Ok(())
}

async fn migrate_cluster(
    executor: &Executor<'_, PortForwarded>,
    options: &Options,
    destination: &Destination,
    legacy: &LegacyCluster,
    out: Out<'_>,
) -> Result<(), Failure> {
    let (observed, live, plan) = executor.plan(legacy, options.rollback).await?;
    if options.rollback {
        return executor.execute(legacy, true, out).await;
    }
    if let (None, Some(live)) = (&observed.cluster, &live) {
        let cluster: EtcdCluster = serde_json::from_value(plan.manifest.clone())
            .map_err(|error| Failure::Refused(format!("the new EtcdCluster is invalid: {error}")))?;
        let subject = (&observed, live, &cluster);
        backup::back_up(&executor.api, executor.etcd, options, destination, subject, out).await?;
    }
    let before = live.as_ref().map(|live| Fingerprint::of(&observed, live));
    executor.execute(legacy, false, out).await?;
    let Some(before) = before else { return Ok(()) };
    let observed = executor.api.observe(legacy, executor.overrides).await?;
    let secret = observed.root_secret(executor.overrides);
    let after = Fingerprint::of(&observed, &executor.etcd.probe(&observed, &secret).await?);
    let differences = before.differences(&after);
    if !differences.is_empty() {
        return Err(Failure::Refused(format!(
            "the cluster is migrated, but it has changed: {}. Check the cluster before you go on",
            differences.join("; ")
        )));
    }
    if observed.legacy_exists {
        writeln!(
            out,
            "  the old EtcdCluster {} is terminating. It may be waiting for the old operator's webhook. That is harmless, and the deletion finishes when you uninstall the old operator",
            observed.legacy.metadata.name.clone().unwrap_or_default()
        )?;
    }
    writeln!(out, "  checked: same cluster ID, members and data, and no Pod has restarted")?;
    Ok(())
}
