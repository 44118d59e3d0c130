//! Runs a local program, such as etcdctl or a shell, that reaches the members as if they were here.
//!
//! Each member gets a socket in a folder that only this user can open. TLS is spoken by this process, so the program needs
//! no certificate and no key, and none is written to the disk. A password is handed over in the environment, which other
//! users cannot read, as they can a command line.

use std::{
    ffi::{OsStr, OsString},
    io,
    path::Path,
    sync::Arc,
};

use etcd_operator_core::seen::Endpoint;
use etcd_operator_etcd::{Stream, TlsConfig, Tunnel};
use rustls::{
    ClientConfig, RootCertStore,
    pki_types::{CertificateDer, PrivateKeyDer, ServerName, pem::PemObject as _},
};
use tokio::{
    net::{UnixListener, UnixStream},
    process::Command,
};
use tokio_rustls::TlsConnector;

use crate::{
    args::{Place, Which},
    failure::{Failure, chain},
    kubernetes::Kubernetes,
    screen::Screen,
    upkeep::Subject,
};

/// The user's shell.
pub(crate) async fn shell(kubernetes: &Kubernetes, place: &Place, which: &Which) -> Result<u8, Failure> {
    let shell = std::env::var_os("SHELL").unwrap_or_else(|| "/bin/sh".into());
    let subject = Subject::of(kubernetes, place, which).await?;
    // Not among the output of the programs.
    Screen::plain(&mut io::stderr()).say(format!(
        "etcdctl now talks to {} in context {}. Type exit to leave",
        subject.name(),
        kubernetes.context
    ))?;
    start(&subject, &[shell]).await
}

/// Any program. Its exit code.
pub(crate) async fn run(
    kubernetes: &Kubernetes,
    place: &Place,
    which: &Which,
    program: &[OsString],
) -> Result<u8, Failure> {
    start(&Subject::of(kubernetes, place, which).await?, program).await
}

async fn start(subject: &Subject, program: &[OsString]) -> Result<u8, Failure> {
    let Some((name, arguments)) = program.split_first() else {
        return Err(Failure::refused("no program was named"));
    };
    let connector = subject.reach.tls.as_ref().map(connector).transpose()?;
    // Readable by this user alone, and removed at the end.
    let folder = tempfile::Builder::new().prefix("kubectl-etcd-").tempdir()?;
    let mut endpoints = Vec::new();
    for (member, target) in &subject.reach.targets {
        let socket = folder.path().join(member);
        let listener = UnixListener::bind(&socket).map_err(Failure::file(&socket))?;
        let way =
            Way { tunnel: subject.reach.tunnel.clone(), target: target.clone(), tls: connector.clone() };
        tokio::spawn(way.serve(listener));
        endpoints.push(endpoint(&socket));
    }
    if endpoints.is_empty() {
        return Err(Failure::refused(format!("no Pod of {} runs. Ask kubectl etcd doctor", subject.name())));
    }
    let mut command = Command::new(name);
    command.args(arguments);
    // Those of the caller are for another etcd.
    for (key, _) in std::env::vars_os().filter(|(key, _)| key.as_encoded_bytes().starts_with(b"ETCDCTL_")) {
        command.env_remove(key);
    }
    command.env("ETCDCTL_ENDPOINTS", endpoints.join(","));
    command.envs(timeouts(arguments));
    command.envs(subject.reach.variables.iter().cloned());
    // Ctrl-C is for the program. This process ends after it, to remove the sockets.
    let mut child = command.spawn().map_err(|e| no_program(name, &e))?;
    let status = loop {
        tokio::select! {
            status = child.wait() => break status?,
            _ = tokio::signal::ctrl_c() => {}
        }
    };
    Ok(status.code().and_then(|code| u8::try_from(code).ok()).unwrap_or(1))
}

/// Longer timeouts for etcdctl, except those that its arguments set: it refuses a flag beside its variable.
fn timeouts(arguments: &[OsString]) -> impl Iterator<Item = (&'static str, &'static str)> {
    let given = |flag: &str| arguments.iter().any(|word| word.to_string_lossy().contains(flag));
    [
        // After its usual 5 s `etcdctl defrag` goes on to the next member while the first is still busy, until none serves.
        (!given("--command-timeout")).then_some(("ETCDCTL_COMMAND_TIMEOUT", "10m")),
        // Its usual 2 s are too short for a port-forward, a handshake and a login.
        (!given("--dial-timeout")).then_some(("ETCDCTL_DIAL_TIMEOUT", "20s")),
    ]
    .into_iter()
    .flatten()
}

fn endpoint(socket: &Path) -> String {
    format!("unix://{}", socket.display())
}

fn no_program(name: &OsStr, error: &io::Error) -> Failure {
    let name = name.display();
    Failure::refused(format!(
        "{name} cannot be started: {error}. It runs on this machine and must be on the PATH. Without it, kubectl exec POD -- \
         etcdctl runs the one of the Pod"
    ))
}

/// The way to one member.
#[derive(Clone)]
struct Way {
    tunnel: Tunnel,
    target: Endpoint,
    tls: Option<TlsConnector>,
}

impl Way {
    async fn serve(self, listener: UnixListener) {
        while let Ok((local, _)) = listener.accept().await {
            let way = self.clone();
            // What fails ends the program's connection, and it says so.
            tokio::spawn(async move { way.join(local).await });
        }
    }

    async fn join(self, mut local: UnixStream) -> io::Result<()> {
        let mut remote = self.tunnel.connect(&self.target).await?;
        if let Some(tls) = &self.tls {
            let name = ServerName::try_from(self.target.server_name.clone()).map_err(io::Error::other)?;
            remote = Box::new(tls.connect(name, remote).await?) as Box<dyn Stream>;
        }
        tokio::io::copy_bidirectional(&mut local, &mut remote).await.map(drop)
    }
}

fn connector(tls: &TlsConfig) -> Result<TlsConnector, Failure> {
    let broken = |e: &dyn std::error::Error| {
        Failure::refused(format!("the certificates cannot be used: {}", chain(e)))
    };
    let mut roots = RootCertStore::empty();
    for certificate in CertificateDer::pem_slice_iter(tls.ca.as_bytes()) {
        roots.add(certificate.map_err(|e| broken(&e))?).map_err(|e| broken(&e))?;
    }
    let config = ClientConfig::builder().with_root_certificates(roots);
    let mut config = match &tls.identity {
        None => config.with_no_client_auth(),
        Some((certificate, key)) => {
            let chain: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(certificate.as_bytes()).collect();
            let key = PrivateKeyDer::from_pem_slice(key.as_bytes()).map_err(|e| broken(&e))?;
            config.with_client_auth_cert(chain.map_err(|e| broken(&e))?, key).map_err(|e| broken(&e))?
        }
    };
    // etcd takes a connection without it for one of HTTP/1.
    config.alpn_protocols = vec![b"h2".to_vec()];
    Ok(TlsConnector::from(Arc::new(config)))
}
