//! The operator's addresses and variables, in the real process. Its API server is a socket that never answers.

use std::{
    fs,
    io::{BufRead as _, BufReader, Read as _, Write as _},
    net::{SocketAddr, TcpListener, TcpStream},
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
};

use serde_json::Value;

const OPERATOR: &str = env!("CARGO_BIN_EXE_etcd-operator");

/// An operator that listens. It ends with this value.
struct Running {
    child: Child,
    /// Its log up to then.
    log: Vec<Value>,
    _api: TcpListener,
}

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

impl Running {
    /// Starts `command` with these addresses for health and metrics, and only the variables that it sets.
    fn start(command: &mut Command, addresses: [&str; 2]) -> Self {
        let api = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = api.local_addr().unwrap();
        let home = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("home-{}", address.port()));
        fs::create_dir_all(home.join(".kube")).unwrap();
        let config = format!(
            "{{current-context: c, clusters: [{{name: c, cluster: {{server: 'http://{address}'}}}}], \
             contexts: [{{name: c, context: {{cluster: c}}}}]}}"
        );
        fs::write(home.join(".kube/config"), config).unwrap();
        let flags = ["-health-probe-bind-address", addresses[0], "-metrics-bind-address", addresses[1]];
        let child = command.args(flags).env("HOME", &home).stderr(Stdio::piped()).spawn().unwrap();
        let mut running = Self { child, log: Vec::new(), _api: api };
        let mut lines = BufReader::new(running.child.stderr.as_mut().unwrap()).lines();
        while running.log.iter().filter(|line| line["message"] == "listening").count() < 2 {
            let line = lines.next().unwrap_or_else(|| panic!("it has ended: {:?}", running.log)).unwrap();
            running.log.push(serde_json::from_str(&line).unwrap_or_else(|_| panic!("{line}")));
        }
        fs::remove_dir_all(home).unwrap();
        running
    }

    /// Where it listens, after each server has answered on the loopback address of IPv4.
    fn serves(&self) -> Vec<String> {
        let listening = self.log.iter().filter(|line| line["message"] == "listening");
        let answered = listening.zip(["/healthz", "/metrics"]).map(|(line, path)| {
            let address: SocketAddr = line["address"].as_str().unwrap().parse().unwrap();
            let (mut stream, mut answer) =
                (TcpStream::connect(("127.0.0.1", address.port())).unwrap(), String::new());
            stream.write_all(format!("GET {path} HTTP/1.0\r\n\r\n").as_bytes()).unwrap();
            stream.read_to_string(&mut answer).unwrap();
            assert!(answer.contains(" 200 OK"), "{path}: {answer}");
            address.ip().to_string()
        });
        answered.collect()
    }
}

fn command(program: impl Into<PathBuf>) -> Command {
    let mut command = Command::new(program.into());
    command.env_clear();
    command
}

#[test]
fn a_name_is_resolved_and_every_wildcard_means_both_families() {
    let wildcard = if TcpListener::bind("[::]:0").is_ok() { "::" } else { "0.0.0.0" };
    assert_eq!(
        Running::start(&mut command(OPERATOR), ["localhost:0", ":0"]).serves(),
        ["127.0.0.1", wildcard]
    );
    assert_eq!(Running::start(&mut command(OPERATOR), ["0.0.0.0:0", "[::]:0"]).serves(), [wildcard; 2]);
}

#[cfg(target_os = "linux")]
#[test]
fn on_a_kernel_without_ipv6_the_operator_listens_on_ipv4() {
    let launcher = concat!(env!("CARGO_TARGET_TMPDIR"), "/without_ipv6");
    let source = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/binaries/without_ipv6.c");
    assert!(Command::new("cc").args(["-o", launcher, source]).status().unwrap().success());
    assert_eq!(Running::start(command(launcher).arg(OPERATOR), [":0", "[::]:0"]).serves(), ["0.0.0.0"; 2]);
}

#[test]
fn an_empty_variable_is_unset_and_an_empty_flag_wins_over_its_variable() {
    let help = String::from_utf8(command(OPERATOR).arg("--help").output().unwrap().stdout).unwrap();
    let names = help.split("[env: ").skip(1).map(|rest| rest.split('=').next().unwrap());
    let names: Vec<&str> = names.chain(["KUBECONFIG", "POD_NAME", "POD_UID", "HOSTNAME"]).collect();
    assert!(names.contains(&"ETCD_IMAGE_REPOSITORY"), "{names:?}");
    let empty = || names.iter().map(|name| (name, ""));
    let settings = |command: &mut Command| {
        let running = Running::start(command.arg("--log=info,etcd_operator=debug"), ["localhost:0"; 2]);
        let line = running.log.iter().find(|line| line["message"] == "settings").unwrap();
        line["args"].as_str().unwrap().to_owned()
    };
    let default = settings(&mut command(OPERATOR));
    assert_eq!(settings(command(OPERATOR).envs(empty())), default);
    let mirror = [("ETCD_IMAGE_REPOSITORY", "mirror/etcd")];
    assert!(settings(command(OPERATOR).envs(mirror)).contains("mirror/etcd"));
    assert_eq!(settings(command(OPERATOR).envs(mirror).arg("--etcd-image-repository=")), default);
    // It waits for lines of the level info, which an empty filter would hide.
    Running::start(command(OPERATOR).envs(empty()), ["localhost:0"; 2]);
    Running::start(command(OPERATOR).arg("--log=info,[cluster{cluster=db}]=debug"), ["localhost:0"; 2]);
}
