//! `kubectl etcd run`: runs a local program, such as etcdctl, with a local endpoint for each member.
//!
//! Only this user can use the endpoints. This process speaks TLS to etcd, so the cluster's certificates and keys are never
//! written to disk. A password is passed in the environment, because other users can read a command line.

use std::ffi::{OsStr, OsString};
use std::io;

use etcd_operator_core::observed::Endpoint;
use etcd_operator_etcd::{Handshake, Stream, Tunnel};
use tokio::process::Command;

use super::{ClusterArg, Failure, Kubernetes, Selection};
use crate::{
    connect::listeners::{self, Listener},
    interrupt::{self, Scratch},
    progress,
};

pub(super) async fn run(
    kubernetes: &Kubernetes,
    arg: &ClusterArg,
    program: &[OsString],
) -> Result<u8, Failure> {
    start(&Selection::of(kubernetes, arg.cluster.as_deref()).await?, program).await
}

/// Returns the program's exit code.
pub(super) async fn start(selection: &Selection, program: &[OsString]) -> Result<u8, Failure> {
    let Some((name, arguments)) = program.split_first() else {
        return Err(Failure::refused("no program was named"));
    };
    let connector = selection.connection.tls.as_ref().map(Handshake::new).transpose();
    let connector =
        connector.map_err(|why| Failure::refused(format!("the certificates cannot be used: {why}")))?;
    let (members, targets): (Vec<&str>, Vec<_>) =
        selection.connection.targets.iter().map(|(member, target)| (member.as_str(), target)).unzip();
    if members.is_empty() {
        return Err(Failure::refused(format!(
            "no Pod of {} is running. Run kubectl etcd doctor",
            selection.name()
        )));
    }
    let folder = Scratch::new()?;
    let (listeners, variables) =
        listeners::bind(folder.path(), &members).await.map_err(Failure::file(folder.path()))?;
    for (listener, target) in std::iter::zip(listeners, targets) {
        let forwarder = Forwarder {
            tunnel: selection.connection.tunnel.clone(),
            target: target.clone(),
            tls: connector.clone(),
        };
        tokio::spawn(forwarder.serve(listener));
    }
    let mut command = Command::new(name);
    command.args(arguments);
    // The caller's variables are meant for another etcd.
    for (key, _) in std::env::vars_os().filter(|(key, _)| key.as_encoded_bytes().starts_with(b"ETCDCTL_")) {
        command.env_remove(key);
    }
    command.envs(variables);
    command.envs(timeouts(arguments));
    if let Some((user, password)) = &selection.connection.login {
        command.envs([("ETCDCTL_USER", user), ("ETCDCTL_PASSWORD", password)]);
    }
    progress::stop();
    let status = interrupt::run_child(&mut command).await.map_err(|e| no_program(name, &e))?;
    let code = status.code();
    // As a shell reports a program that a signal has ended.
    #[cfg(unix)]
    let code = code.or(std::os::unix::process::ExitStatusExt::signal(&status).map(|signal| 128 + signal));
    Ok(code.and_then(|code| u8::try_from(code).ok()).unwrap_or(1))
}

/// Longer timeouts for etcdctl. Those set by its arguments are left out: etcdctl refuses a flag together with its variable.
fn timeouts(arguments: &[OsString]) -> impl Iterator<Item = (&'static str, &'static str)> {
    let given = |flag: &str| arguments.iter().any(|word| word.to_string_lossy().contains(flag));
    [
        // After the default 5 s, `etcdctl defrag` moves on while the previous member is still busy, until no member serves.
        (!given("--command-timeout")).then_some(("ETCDCTL_COMMAND_TIMEOUT", "10m")),
        // The default 2 s are too short for a port-forward, a handshake and a login.
        (!given("--dial-timeout")).then_some(("ETCDCTL_DIAL_TIMEOUT", "20s")),
    ]
    .into_iter()
    .flatten()
}

fn no_program(name: &OsStr, error: &io::Error) -> Failure {
    let name = name.display();
    Failure::refused(format!(
        "{name} cannot be started: {error}. The program runs on this machine and must be on the PATH. To use the etcdctl \
         in a Pod, run kubectl exec POD -- etcdctl"
    ))
}

/// Forwards local connections to one member.
#[derive(Clone)]
struct Forwarder {
    tunnel: Tunnel,
    target: Endpoint,
    tls: Option<Handshake>,
}

impl Forwarder {
    async fn serve(self, listener: Listener) {
        while let Ok(local) = listener.accept().await {
            let forwarder = self.clone();
            // An error closes the program's connection, and the program reports that.
            tokio::spawn(async move { forwarder.forward(local.await?).await });
        }
    }

    async fn forward(self, mut local: Box<dyn Stream>) -> io::Result<()> {
        let mut remote = self.tunnel.connect(&self.target).await?;
        if let Some(tls) = &self.tls {
            remote = tls.connect(&self.target.server_name, remote).await?;
        }
        tokio::io::copy_bidirectional(&mut local, &mut remote).await.map(drop)
    }
}
