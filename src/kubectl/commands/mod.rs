//! A file for each command. [`view`] is the loop that the read-only commands share.

mod add_member;
mod alarm;
mod backup;
mod compact;
pub(crate) mod completion;
mod defrag;
mod diff;
mod doctor;
mod events;
mod follow;
mod forfeit_leadership;
mod get;
mod handover;
mod health;
mod history;
mod leave;
mod man;
mod members;
mod move_leader;
mod pause;
mod place;
mod plan;
mod recover;
mod remove_member;
mod replace_member;
mod restart;
mod restore;
mod resume;
mod rewrite;
mod run;
mod shell;
pub(crate) mod snapshot;
mod state;
mod status;
mod top;
mod undo;
mod usage;
mod view;
mod volumes;
mod wait;

use etcd_operator_api::EtcdCluster;
use etcd_operator_kubernetes::client::yaml;
use kube::ResourceExt as _;
use kube::api::{Patch, PatchParams};
use serde_json::{Value, json};

use self::view::View;
use crate::args::{Arguments, ClusterArg, Command, Format};
use crate::connect::{
    Kubernetes, Selection, Session, observe, qualified_name, request, with_request_timeout,
};
use crate::output::{Screen, Style, Text, tables};
use crate::progress;
use crate::{doctor::OperatorState, failure::Failure, report::ClusterReport};

/// Exit codes. Only `health` and `doctor` use 2 and 3.
const EXIT_OK: u8 = 0;
const EXIT_WARNING: u8 = 2;
const EXIT_OUTAGE: u8 = 3;

/// Runs one command line and returns its exit code.
///
/// # Errors
/// If the command failed or was refused. The exit code is then 1.
pub async fn run(arguments: Arguments, screen: &mut Screen<'_>) -> Result<u8, Failure> {
    arguments.check().map_err(Failure::Refused)?;
    let Arguments { flags, command } = arguments;
    let (format, session, mut outcome) = (command.document_format(), Session::new(flags), json!({}));
    if format.is_some() {
        screen.divert();
    }
    let command = Box::pin(dispatch(&session, command, &mut outcome, screen));
    let ended = with_request_timeout(session.flags.request_timeout, command).await;
    let ended = ended.map_err(|failure| session.qualify(failure));
    let Some(format) = format else { return ended };
    if let Err(failure) = &ended {
        outcome["error"] = json!(failure.to_string());
    }
    let printed =
        screen.document(render(&Frame { text: Text::default(), data: outcome, code: EXIT_OK }, format)?);
    ended.and_then(|code| printed.map(|()| code))
}

/// `outcome` is an object, to which a command with a [`Command::document_format`] adds what it learns.
async fn dispatch(
    session: &Session,
    command: Command,
    outcome: &mut Value,
    screen: &mut Screen<'_>,
) -> Result<u8, Failure> {
    let open = || session.open();
    let ok = |()| EXIT_OK;
    let (view, args) = match command {
        Command::Status(args) => (View::Status, args),
        Command::Members(args) => (View::Members, args),
        Command::Health(args) => (View::Health, args),
        Command::Top(args) => (View::Top, args),
        Command::Events(args) => (View::Events, args),
        Command::Doctor { view, save: None } => (View::Doctor, view),
        Command::Doctor { view, save: Some(path) } => {
            return Box::pin(doctor::save(open().await?, &view, &path, screen)).await;
        }
        Command::History(args) => return Box::pin(history::run(session, &args, screen)).await.map(ok),
        Command::Undo(args) => return Box::pin(undo::run(session, &args, outcome, screen)).await.map(ok),
        Command::Get(args) => return Box::pin(get::run(session, &args, screen)).await.map(ok),
        Command::Diff(args) => return Box::pin(diff::run(session, &args, screen)).await.map(ok),
        Command::Restore(args) => {
            return Box::pin(restore::run(session, &args, outcome, screen)).await.map(ok);
        }
        Command::Wait { arg, wait } => {
            let kubernetes = open().await?;
            let cluster = kubernetes.cluster(arg.cluster.as_deref()).await?;
            return Box::pin(wait::run(kubernetes, &cluster, wait.limit.timeout, outcome, screen))
                .await
                .map(ok);
        }
        Command::Volumes(args) => (View::Volumes, args),
        Command::Shell(arg) => return shell::run(open().await?, &arg).await,
        Command::Run { arg, program } => return run::run(open().await?, &arg, &program).await,
        Command::Snapshot(args) => return snapshot::run(session, args, screen).await.map(ok),
        Command::Backup { action } => {
            return Box::pin(backup::run(session, action, outcome, screen)).await.map(ok);
        }
        Command::Usage(args) => return Box::pin(usage::run(session, &args, screen)).await.map(ok),
        Command::Defrag { arg, force } => {
            return Box::pin(defrag::run(open().await?, &arg, force, screen)).await.map(ok);
        }
        Command::Compact { arg, yes } => {
            return compact::run(open().await?, &arg, yes, screen).await.map(ok);
        }
        Command::Alarm { action } => {
            return alarm::run(open().await?, &action, outcome, screen).await.map(ok);
        }
        Command::MoveLeader { arg, to } => {
            return move_leader::run(open().await?, &arg, to, screen).await.map(ok);
        }
        Command::ForfeitLeadership => return forfeit_leadership::run(open().await?, screen).await.map(ok),
        Command::Pause(arg) => return pause::run(open().await?, &arg, screen).await.map(ok),
        Command::Resume(arg) => return resume::run(open().await?, &arg, screen).await.map(ok),
        Command::Restart(arg) => return restart::run(open().await?, &arg, screen).await.map(ok),
        Command::ReplaceMember { member } => {
            return replace_member::run(open().await?, &member, screen).await.map(ok);
        }
        Command::Recover(args) => return Box::pin(recover::run(open().await?, &args, screen)).await.map(ok),
        Command::Leave(limit) => {
            return Box::pin(leave::run(open().await?, limit.timeout, screen)).await.map(ok);
        }
        Command::RemoveMember(args) => {
            return Box::pin(remove_member::run(open().await?, &args, screen)).await.map(ok);
        }
        Command::AddMember { .. } => return Err(Failure::refused(add_member::REFUSAL)),
        Command::Completion { shell } => return completion::run(shell, screen).map(ok),
        Command::Complete { words } => return completion::for_kubectl(words, screen).map(ok),
        Command::Man => return man::run(screen).map(ok),
    };
    view::run(open().await?, view, &args, screen).await
}

/// The output of one run of a read-only command.
struct Frame {
    text: Text,
    /// For `-o json` and `-o yaml`.
    data: Value,
    code: u8,
}

fn render(frame: &Frame, format: Format) -> Result<Text, Failure> {
    let failed = |why: &dyn std::fmt::Display| Failure::refused(format!("cannot format the output: {why}"));
    match format {
        Format::Table | Format::Wide => Ok(frame.text.clone()),
        Format::Json => {
            Ok(Text::from(serde_json::to_string_pretty(&frame.data).map_err(|e| failed(&e))?) + "\n")
        }
        Format::Yaml => yaml::to_string(&frame.data).map(Text::from).map_err(|why| failed(&why)),
    }
}

/// The report of a cluster. With --pod it lists only that member.
async fn report(kubernetes: &Kubernetes, cluster: EtcdCluster) -> Result<ClusterReport, Failure> {
    let observed = observe(kubernetes, cluster).await?;
    let mut report = ClusterReport::of(&observed).or_as_reported(&observed).qualified(&kubernetes.flags);
    report.members.retain(|m| kubernetes.flags.pod.as_ref().is_none_or(|pod| m.name == *pod));
    Ok(report)
}

/// Sets an annotation on the cluster, or removes it if `value` is None. Returns `namespace/name`.
async fn annotate(
    kubernetes: &Kubernetes,
    cluster: &EtcdCluster,
    key: &str,
    value: Option<&str>,
) -> Result<String, Failure> {
    let (namespace, name) = (cluster.namespace().unwrap_or_default(), cluster.name_any());
    // The UID keeps the patch from reaching a new cluster of the same name.
    let patch = Patch::Merge(json!({"metadata": {"uid": cluster.uid(), "annotations": {key: value}}}));
    let (api, params) = (kubernetes.api::<EtcdCluster>(&namespace), PatchParams::default());
    request(format!("annotating EtcdCluster {name}"), api.patch(&name, &params, &patch)).await?;
    Ok(qualified_name(cluster))
}

/// `kubectl VERB NAME` in backticks, with the flags that select the cluster's namespace and context.
fn suggest(kubernetes: &Kubernetes, verb: &str, cluster: &EtcdCluster) -> String {
    kubernetes.qualify(&format!("`kubectl {verb} {}`", cluster.name_any()))
}

/// The value of --pod, for a command that requires it.
fn required_pod<'a>(kubernetes: &'a Kubernetes, command: &str) -> Result<&'a str, Failure> {
    let missing = || Failure::refused(format!("{command} acts on one Pod. Name the Pod with --pod"));
    kubernetes.flags.pod.as_deref().ok_or_else(missing)
}

#[cfg(test)]
mod tests;
