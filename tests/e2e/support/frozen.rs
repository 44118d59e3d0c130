//! Freezes etcd processes or an operator with SIGSTOP. etcd processes are found by their command line, because the testbed's
//! containers run below the PID namespace of the tests.

use std::process::Command;

use etcd_operator_testbed::OperatorProcess;

/// Processes that stand still until this is dropped.
pub struct Frozen {
    processes: Vec<String>,
}

impl Frozen {
    /// Stops the etcd process of each of these members.
    pub fn all(members: &[String]) -> Self {
        let processes = of(members);
        assert_eq!(processes.len(), members.len(), "processes of {members:?}");
        Self::these(processes)
    }

    /// Stops this operator.
    pub fn operator(operator: &OperatorProcess) -> Self {
        Self::these(vec![operator.id().expect("it runs").to_string()])
    }

    /// Stops these processes.
    pub fn these(processes: Vec<String>) -> Self {
        assert!(signal("-STOP", &processes), "kill -STOP {processes:?}");
        Self { processes }
    }
}

/// Kills the etcd process of each of these members, as the kernel does when memory is short.
pub fn kill(members: &[String]) {
    let processes = of(members);
    assert_eq!(processes.len(), members.len(), "processes of {members:?}");
    assert!(signal("-KILL", &processes), "kill -KILL {processes:?}");
}

/// The process IDs of these members' etcds.
pub fn of(members: &[String]) -> Vec<String> {
    let is_name = |word: &str| members.iter().any(|m| word == format!("--name={m}"));
    find("cmdline", is_name).map(|(process, _)| process).collect()
}

/// The processes whose `cmdline` or `environ` has a word that matches, each with that word.
pub fn find(file: &str, matches: impl Fn(&str) -> bool) -> impl Iterator<Item = (String, String)> {
    std::fs::read_dir("/proc").unwrap().flatten().filter_map(move |entry| {
        let words = std::fs::read(entry.path().join(file)).ok()?;
        let word = String::from_utf8_lossy(&words).split('\0').find(|word| matches(word))?.to_owned();
        Some((entry.file_name().to_string_lossy().into_owned(), word))
    })
}

fn signal(signal: &str, processes: &[String]) -> bool {
    Command::new("kill").arg(signal).args(processes).status().unwrap().success()
}

impl Drop for Frozen {
    fn drop(&mut self) {
        // Who has ended meanwhile needs no waking.
        signal("-CONT", &self.processes);
    }
}
