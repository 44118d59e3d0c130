//! Every command in a page can be run: its verb, flags, values and files exist. Nothing is run here.

use std::fs;
use std::path::{Path, PathBuf};

use clap::Parser as _;
use serde_json::Value;

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

fn read(path: &str) -> String {
    fs::read_to_string(root().join(path)).unwrap_or_else(|e| panic!("{path}: {e}"))
}

/// The commands of a block: without comments, redirections, prompts and variables, and with lines that go on joined.
fn commands(block: &str) -> Vec<String> {
    let joined = block.replace("\\\n", " ");
    let lines = joined.lines().filter_map(|line| line.split(" #").next()?.split(" > ").next());
    let parts = lines.flat_map(|line| line.split(" && ").map(str::trim).collect::<Vec<_>>());
    let bare = |command: &str| {
        let assignment =
            |word: &&str| word.split_once('=').is_some_and(|(name, _)| name.to_uppercase() == name);
        let words =
            command.split_whitespace().skip_while(|word| assignment(word) || ["$", "sudo"].contains(word));
        words.collect::<Vec<_>>().join(" ")
    };
    parts.map(bare).filter(|command| !command.is_empty()).collect()
}

/// What is wrong with a command, if anything is.
fn fault(command: &str) -> Option<String> {
    let words: Vec<&str> = command.split_whitespace().collect();
    let parsed = match words.as_slice() {
        ["make", verbs @ ..] => {
            let makefile = read("Makefile");
            let unknown = |verb: &&str| !verb.contains('=') && !makefile.contains(&format!("\n{verb}:"));
            return verbs.iter().copied().find(unknown).map(|verb| format!("there is no make {verb}"));
        }
        ["kubectl", "etcd", ..] => etcd_operator_kubectl::Arguments::try_parse_from(&words[1..]).err(),
        ["etcd-migrate", ..] => etcd_operator_migrate::Arguments::try_parse_from(&words).err(),
        ["helm", rest @ ..] => {
            let values: Value = serde_saphyr::from_str(&read("deploy/helm/etcd-operator/values.yaml"))
                .expect("the values are YAML");
            let unknown = |key: &&str| values.pointer(&format!("/{}", key.replace('.', "/"))).is_none();
            let set = rest.windows(2).filter(|pair| pair[0] == "--set").flat_map(|pair| pair[1].split(','));
            let mut keys = set.filter_map(|value| value.split('=').next());
            return keys.find(unknown).map(|key| format!("the chart has no value {key}"));
        }
        _ => None,
    };
    // --help is an error too, and none of the person's.
    if let Some(error) = parsed.filter(clap::Error::use_stderr) {
        return Some(error.to_string());
    }
    let ours = |word: &&&str| {
        ["deploy/", "tests/", ".ci/", "hack/", "docs/"].iter().any(|begin| word.starts_with(begin))
    };
    let missing = words.iter().filter(ours).find(|path| !root().join(path).exists());
    missing.map(|path| format!("{path} does not exist"))
}

fn pages() -> Vec<PathBuf> {
    let files = |directory: &str| {
        let entries = fs::read_dir(root().join(directory)).expect("the directory can be listed");
        entries.map(|entry| entry.expect("the directory can be listed").path()).collect::<Vec<_>>()
    };
    let all =
        [files(""), files("docs"), files("docs/adr"), files("docs/contributing"), files("tests/testbed")]
            .concat();
    all.into_iter().filter(|path| path.extension().is_some_and(|e| e == "md")).collect()
}

#[test]
fn every_command_in_a_page_can_be_run() {
    let (mut seen, mut faults) = (0, Vec::new());
    for page in pages() {
        let text = fs::read_to_string(&page).expect("a page can be read");
        let blocks = text.split("```sh\n").skip(1).filter_map(|rest| rest.split("```").next());
        let inline = text.split('`').skip(1).step_by(2).filter(|code| code.starts_with("make "));
        for command in blocks.flat_map(commands).chain(inline.flat_map(commands)) {
            seen += 1;
            faults.extend(fault(&command).map(|why| format!("{}: {command}: {why}", page.display())));
        }
    }
    assert!(faults.is_empty(), "{}", faults.join("\n"));
    assert!(seen > 50, "only {seen} commands were found");
}

#[test]
fn a_command_that_cannot_be_run_is_found() {
    for wrong in [
        "make coffee",
        "kubectl etcd status --colour",
        "etcd-migrate --now",
        "helm install x deploy/helm/etcd-operator --set image.name=x",
        "kubectl apply -f deploy/nothing.yaml",
    ] {
        assert!(fault(wrong).is_some(), "{wrong}");
    }
    let block = "A=b sudo make demo \\\n  CLUSTER=current  # asks\n";
    assert_eq!(commands(block), ["make demo CLUSTER=current"]);
}
