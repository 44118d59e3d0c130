//! The rows that `table.sh` makes, and the operator's verdict on each.

#![allow(clippy::unwrap_used, reason = "a helper of a test fails the test")]

use std::{
    env, fs,
    path::{Path, PathBuf},
    process::{self, Command},
    time::SystemTime,
};

use etcd_operator_pki::{Purpose, check_chain_size, parse_ca_bundle, parse_leaf};

/// The rows, in a directory that is removed with them.
pub(crate) struct Table {
    pub(crate) rows: Vec<Row>,
    directory: PathBuf,
}

pub(crate) struct Row {
    pub(crate) name: String,
    pub(crate) directory: PathBuf,
    /// If etcd refuses the row: a part of the operator's message, and a part of the handshake's.
    pub(crate) refused: Option<[String; 2]>,
}

impl Table {
    /// `script` is the path of `table.sh`. A process has one table at a time.
    pub(crate) fn new(script: &Path) -> Self {
        let directory = env::temp_dir().join(format!("etcd-operator-{}-table", process::id()));
        let made = Command::new(script).arg(&directory).output().unwrap();
        assert!(made.status.success(), "{}", String::from_utf8_lossy(&made.stderr));
        let row = |entry: fs::DirEntry| {
            let causes = fs::read_to_string(entry.path().join("refused")).ok();
            let ends =
                |text: String| [text.lines().next(), text.lines().last()].map(|one| one.unwrap().into());
            Row {
                name: entry.file_name().into_string().unwrap(),
                directory: entry.path(),
                refused: causes.map(ends),
            }
        };
        let rows = fs::read_dir(&directory).unwrap().map(|entry| row(entry.unwrap()));
        let mut rows: Vec<Row> = rows.filter(|row| !row.name.starts_with('.')).collect();
        rows.sort_by(|a, b| a.name.cmp(&b.name));
        assert!(rows.len() > 100);
        Self { rows, directory }
    }
}

impl Drop for Table {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.directory);
    }
}

impl Row {
    pub(crate) fn file(&self, name: &str) -> Vec<u8> {
        fs::read(self.directory.join(name)).unwrap()
    }

    /// What the checks of Secrets find, for the server and its client. The operator compares the dates in its core.
    pub(crate) fn verdict(&self) -> Result<(), String> {
        let now = SystemTime::UNIX_EPOCH.elapsed().unwrap().as_secs();
        let trusted = parse_ca_bundle(Some(&self.file("ca.crt")))?;
        check_chain_size(&self.file("tls.crt"))?;
        for (file, server, names) in [("tls", true, &["*.c.ns.svc".to_owned()][..]), ("client", false, &[])] {
            let [certificate, key] = ["crt", "key"].map(|end| self.file(&format!("{file}.{end}")));
            let leaf = parse_leaf(Some(&certificate), Some(&key), Purpose { server, client: !server }, names);
            let leaf = leaf.map_err(|wrong| wrong.join("; "))?;
            if !server {
                leaf.check_size_as_client(&trusted)?;
            }
            let (verified, by) = (leaf.verify(&trusted), leaf.signed_by(&trusted));
            assert_eq!(verified.is_ok(), !by.is_empty(), "{}", self.name);
            assert_eq!(verified?, leaf.valid, "{}", self.name);
            if now < leaf.valid.start {
                return Err("the certificate is not valid yet".to_owned());
            } else if now >= leaf.valid.end {
                return Err("the certificate has expired".to_owned());
            } else if !trusted.iter().any(|ca| by.contains(&ca.id) && ca.valid.contains(&now)) {
                return Err("the CA has expired".to_owned());
            }
        }
        Ok(())
    }

    /// How an outcome differs from the expected one. `cause` is an index into `refused`.
    pub(crate) fn differs(&self, outcome: &Result<(), String>, cause: usize) -> Option<String> {
        let wanted = self.refused.as_ref().map(|causes| causes[cause].as_str());
        match (outcome, wanted) {
            (Ok(()), None) => None,
            (Err(why), Some(wanted)) if why.contains(wanted) => None,
            _ => Some(format!("{}: {outcome:?}, and the cause should be {wanted:?}", self.name)),
        }
    }
}
