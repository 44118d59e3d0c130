//! Runs the agent as a program.

use std::{
    env, fs,
    net::SocketAddr,
    path::{Path, PathBuf},
    process::{Command, Output, Stdio},
    sync::atomic::{AtomicU32, Ordering},
};

use etcd_operator_task::{
    Cause, ClientTlsMode, Content, Delete, Etcd, InPlace, Member, MountedKeys, Newest, Origin, Outcome,
    Packing, Point, RUN, Record, Replaced, Restore, S3, Snapshot, Source, Store, Target, Task, Trust, Volume,
    variables,
};

/// An empty folder that is gone when this is dropped.
pub struct Folder(pub PathBuf);

impl Folder {
    #[expect(clippy::new_without_default, reason = "it creates a folder")]
    pub fn new() -> Self {
        static NEXT: AtomicU32 = AtomicU32::new(0);
        let n = NEXT.fetch_add(1, Ordering::Relaxed);
        let path = env::temp_dir().join(format!("etcd-operator-agent-{}-{n}", std::process::id()));
        fs::create_dir_all(&path).unwrap();
        Self(path)
    }
}

impl Drop for Folder {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.0);
    }
}

/// A folder of backups or one file, with what the tasks for it share. The fields are those of the tasks.
#[derive(Debug, Clone)]
pub struct Place {
    pub store: Store,
    pub packing: Packing,
    pub origin: Option<Origin>,
    pub target: Option<Target>,
    pub private_keys: Option<MountedKeys>,
    pub allow_missing_hash: bool,
    pub client_tls: Option<ClientTlsMode>,
    pub in_place: Option<InPlace>,
    pub replaces: Option<Replaced>,
    /// The agent's environment. Of two variables with one name, the later counts.
    pub variables: Vec<(&'static str, String)>,
}

pub fn volume(folder: &Path, path: &str) -> Place {
    Place::new(Store::Volume(Volume { mount: folder.into(), path: path.into() }))
}

/// A whole bucket, without credentials.
pub fn bucket(endpoint: &str, name: &str) -> Place {
    Place::new(Store::S3(S3 {
        endpoint: endpoint.into(),
        bucket: name.into(),
        key: String::new(),
        region: None,
        force_path_style: true,
        trust: Trust::Usual,
    }))
}

/// The cluster with this namespace/name, without TLS and authentication.
pub fn origin(cluster: &str) -> Origin {
    let (cluster, client_tls) = (cluster.into(), ClientTlsMode::None);
    Origin { cluster, created_at: None, recovery: 0, client_tls, has_auth: false }
}

/// Members without TLS.
pub fn etcd(members: &[SocketAddr]) -> Etcd {
    let endpoints = members.iter().map(|address| format!("http://{address}")).collect();
    Etcd { endpoints, cluster_id: None, tls: None }
}

impl Place {
    pub fn new(store: Store) -> Self {
        Self {
            store,
            packing: Packing::default(),
            origin: None,
            target: None,
            private_keys: None,
            allow_missing_hash: false,
            client_tls: None,
            in_place: None,
            replaces: None,
            variables: Vec::new(),
        }
    }

    fn edit(&self, change: impl FnOnce(&mut Self)) -> Self {
        let mut place = self.clone();
        change(&mut place);
        place
    }

    pub fn with(&self, variable: &'static str, value: &str) -> Self {
        self.with_all(&[(variable, value)])
    }

    pub fn with_all(&self, variables: &[(&'static str, &str)]) -> Self {
        self.edit(|place| {
            place.variables.extend(variables.iter().map(|(name, value)| (*name, (*value).into())))
        })
    }

    /// Another folder or file in the same store.
    pub fn at(&self, path: &str) -> Self {
        self.edit(|place| *place.store.path_mut() = path.into())
    }

    pub fn with_s3(&self, change: impl FnOnce(&mut S3)) -> Self {
        self.edit(|place| match &mut place.store {
            Store::S3(s3) => change(s3),
            other => panic!("{other:?} is not in S3"),
        })
    }

    pub fn with_endpoint(&self, url: &str) -> Self {
        self.with_s3(|s3| s3.endpoint = url.into())
    }

    pub fn with_origin(&self, origin: Origin) -> Self {
        Self { origin: Some(origin), ..self.clone() }
    }

    /// With this file or folder as the Secret `keys`.
    pub fn with_keys(&self, path: impl Into<PathBuf>) -> Self {
        Self {
            private_keys: Some(MountedKeys { secret: "keys".into(), folder: path.into() }),
            ..self.clone()
        }
    }

    /// For a restore into a cluster with this client TLS.
    pub fn served_with(&self, tls: ClientTlsMode) -> Self {
        Self { client_tls: Some(tls), ..self.clone() }
    }

    /// The target is the latest state, unless it was chosen before.
    pub fn with_target(&self, change: impl FnOnce(&mut Target)) -> Self {
        let latest = Target { point: Point::Latest, cluster: None, allow_empty: false };
        self.edit(|place| change(place.target.get_or_insert(latest)))
    }

    /// For a restore to `latest`, a revision or a time.
    pub fn to(&self, point: &str) -> Self {
        let point = match point {
            "latest" => Point::Latest,
            _ => point.parse().map_or_else(|_| Point::Time(point.parse().unwrap()), Point::Revision),
        };
        self.with_target(|target| target.point = point)
    }

    /// For a restore of the backups of this cluster.
    pub fn of(&self, cluster: &str) -> Self {
        self.with_target(|target| target.cluster = Some(cluster.into()))
    }

    /// The file that the snapshot `name` gets.
    pub fn file(&self, name: &str) -> String {
        let zstd = if self.packing.compressed { ".zst" } else { "" };
        let age = if self.packing.recipients.is_some() { ".age" } else { "" };
        format!("{name}.db{zstd}{age}")
    }

    pub fn source(&self) -> Source {
        let Self { store, target, private_keys, allow_missing_hash, client_tls, .. } = self.clone();
        Source { store, target, private_keys, allow_missing_hash, client_tls }
    }

    pub fn snapshot(&self, member: SocketAddr, name: &str, uid: &str) -> Snapshot {
        let Self { store, packing, origin, .. } = self.clone();
        let (name, uid) = (name.into(), uid.into());
        Snapshot { etcd: etcd(&[member]), origin, content: Content::Database, store, packing, name, uid }
    }

    /// With a segment each second, in the timeline `t`. The cluster is ns/db, unless there is an origin.
    pub fn recording(&self, members: &[SocketAddr], spool: &Path, port: u16) -> Record {
        Record {
            etcd: etcd(members),
            origin: self.origin.clone().unwrap_or_else(|| origin("ns/db")),
            store: self.store.clone(),
            recipients: self.packing.recipients.clone(),
            credentials: None,
            timeline: "t".into(),
            interval_seconds: 1,
            spool: spool.into(),
            port,
        }
    }

    pub fn restore(&self, member: Member) -> Restore {
        Restore { source: self.source(), member, in_place: self.in_place, replaces: self.replaces.clone() }
    }

    /// Of what the EtcdSnapshot `uid` stored under `name`, if the plain snapshot `newest` is there. An empty one need not be.
    pub fn deletion(&self, name: &str, uid: &str, newest: &str) -> Delete {
        let newest =
            (!newest.is_empty()).then(|| Newest { file: format!("{newest}.db"), uid: None, bytes: None });
        Delete { store: self.store.clone(), file: self.file(name), uid: uid.into(), newest, keep_from: None }
    }

    /// The agent with this command, and no other variables than those of the place.
    pub fn agent(&self, command: &str) -> Command {
        // LIMIT is the size in KiB at which a file is full. UNDER is a command that runs the agent.
        let limited = r#"trap '' XFSZ; ulimit -f ${LIMIT:-unlimited}; eval exec "$UNDER" '"$0" "$@"'"#;
        let mut agent = Command::new("/bin/bash");
        agent
            .args(["-c", limited])
            .arg(crate::program("etcd-operator-agent"))
            .arg(command)
            .stdin(Stdio::null());
        agent.env_clear().env(TERMINATION_LOG, "/dev/null").envs(self.variables.iter().cloned());
        agent
    }

    pub fn command(&self, task: &Task) -> Command {
        self.with(variables::TASK, &task.encode()).agent(RUN)
    }

    pub fn run(&self, task: &Task) -> Attempt {
        Attempt::run(self.command(task))
    }
}

/// The variable with the file for the agent's termination message.
pub const TERMINATION_LOG: &str = "TERMINATION_LOG";

/// An agent that has ended.
#[derive(Debug)]
pub struct Attempt {
    pub output: Output,
    /// None if it was killed.
    pub outcome: Option<Outcome>,
}

impl Attempt {
    pub fn run(mut agent: Command) -> Self {
        let log = tempfile::NamedTempFile::new().unwrap();
        let output = agent.env(TERMINATION_LOG, log.path()).output().unwrap();
        Self { output, outcome: serde_json::from_slice(&fs::read(&log).unwrap()).ok() }
    }

    pub fn message(&self) -> Result<String, String> {
        message(&self.output)
    }

    /// None unless it has reported a failure.
    pub fn cause(&self) -> Option<Cause> {
        if let Some(Outcome::Failed(error)) = &self.outcome { Some(error.cause) } else { None }
    }
}

/// What a program says, or why it failed.
pub fn message(output: &Output) -> Result<String, String> {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    if output.status.success() { Ok(text(&output.stdout)) } else { Err(text(&output.stderr)) }
}

/// Carries out a [`Place::deletion`].
pub fn delete(place: &Place, name: &str, uid: &str, newest: &str) -> Result<String, String> {
    place.run(&Task::Delete(place.deletion(name, uid, newest))).message()
}

pub fn files(folder: &Path) -> Vec<String> {
    let names = fs::read_dir(folder).unwrap().map(|file| file.unwrap().file_name().into_string().unwrap());
    let mut names: Vec<String> = names.collect();
    names.sort();
    names
}
