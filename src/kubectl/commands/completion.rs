//! `kubectl etcd completion`, and the responses to the scripts that it prints.

use std::ffi::OsString;

use clap::CommandFactory as _;
use clap_complete::env::{Bash, CompleteEnv, EnvCompleter, Fish, Powershell, Zsh};

use super::{Failure, Screen};
use crate::args::{Arguments, Shell};

/// Installed as `kubectl_complete-etcd`, beside the plugin.
const FOR_KUBECTL: &str = "#!/bin/sh\nexec kubectl-etcd __complete \"$@\"\n";

/// If a shell is asking for completions, prints them and exits the process.
pub fn complete() {
    CompleteEnv::with_factory(Arguments::command).complete();
}

pub(super) fn run(shell: Shell, screen: &mut Screen<'_>) -> Result<(), Failure> {
    let shell: &dyn EnvCompleter = match shell {
        Shell::Kubectl => return screen.write(FOR_KUBECTL),
        Shell::Bash => &Bash,
        Shell::Zsh => &Zsh,
        Shell::Fish => &Fish,
        Shell::Powershell => &Powershell,
    };
    let mut text = Vec::new();
    shell.write_registration("COMPLETE", "kubectl-etcd", "kubectl-etcd", "kubectl-etcd", &mut text)?;
    screen.write(&*String::from_utf8_lossy(&text))
}

/// `__complete`. kubectl expects a candidate and its help on each line, then a directive.
pub(super) fn for_kubectl(words: Vec<OsString>, screen: &mut Screen<'_>) -> Result<(), Failure> {
    /// Cobra's directive for "no file names".
    const NOTHING_ELSE: &str = ":4";
    let words: Vec<OsString> = [OsString::from("kubectl-etcd")].into_iter().chain(words).collect();
    let last = words.len() - 1;
    let found = clap_complete::engine::complete(&mut Arguments::command(), words, last, None)?;
    for candidate in found.iter().filter(|c| !c.is_hide_set()) {
        let help = candidate.get_help().map(|help| format!("\t{help}")).unwrap_or_default();
        screen.println(format!("{}{help}", candidate.get_value().to_string_lossy()))?;
    }
    screen.println(NOTHING_ELSE)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn answers(words: &[&str]) -> String {
        let mut out = Vec::new();
        for_kubectl(words.iter().map(Into::into).collect(), &mut Screen::plain(&mut out)).unwrap();
        String::from_utf8(out).unwrap()
    }

    #[test]
    fn kubectl_gets_commands_with_their_help_and_no_file_names() {
        let text = answers(&["def"]);
        assert!(text.starts_with("defrag\tDefragment"), "{text}");
        assert!(text.ends_with(":4\n"));
        assert!(!answers(&[""]).contains("__complete"), "{}", answers(&[""]));
    }
}
