//! The plugin as a process: exit codes, and what it needs before anything else. Needs no cluster.

// `cfg(test)` tells clippy that helpers of tests may unwrap as tests may.
#[cfg(test)]
mod tests {
    use std::process::{Command, Output};

    use serde_json::{Value, json};
    use sha2::{Digest as _, Sha256};

    fn plugin(arguments: &[&str]) -> Output {
        let output = Command::new(env!("CARGO_BIN_EXE_kubectl-etcd"))
            .args(arguments)
            .env("KUBECONFIG", "/there/is/no/such/file")
            .output()
            .unwrap();
        assert!(!String::from_utf8_lossy(&output.stderr).contains("panicked"), "{output:?}");
        output
    }

    #[test]
    fn what_needs_no_cluster_works_without_a_kubeconfig() {
        for arguments in
            [&["--version"][..], &["--help"], &["completion", "bash"], &["man"], &["__complete", "st"]]
        {
            let output = plugin(arguments);
            assert!(output.status.success() && !output.stdout.is_empty(), "{arguments:?}: {output:?}");
        }
    }

    #[test]
    fn the_krew_manifest_has_each_platform_that_was_built_with_its_checksum() {
        let archives = tempfile::tempdir().unwrap();
        let mut expected = Vec::new();
        for (os, arch, bin) in [
            ("linux", "amd64", "kubectl-etcd"),
            ("linux", "arm64", "kubectl-etcd"),
            ("darwin", "amd64", "kubectl-etcd"),
            ("darwin", "arm64", "kubectl-etcd"),
            ("windows", "amd64", "kubectl-etcd.exe"),
        ] {
            let name = format!("kubectl-etcd-{os}-{arch}.tar.gz");
            std::fs::write(archives.path().join(&name), &name).unwrap();
            expected.push(json!({"selector": {"matchLabels": {"os": os, "arch": arch}}, "bin": bin,
                "uri": format!("https://example.org/v{}/{name}", env!("CARGO_PKG_VERSION")),
                "sha256": format!("{:x}", Sha256::digest(&name))}));
            let mut krew = Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../../hack/krew"));
            let output = krew.arg(archives.path()).env("DOWNLOADS", "https://example.org").output().unwrap();
            let manifest: Value = serde_saphyr::from_slice(&output.stdout).unwrap();
            assert_eq!(manifest["spec"]["platforms"], json!(expected), "{output:?}");
        }
    }

    #[test]
    fn a_command_that_fails_says_why_on_stderr_and_ends_with_1() {
        let output = plugin(&["status", "--pod", "db-0"]);
        assert_eq!(output.status.code(), Some(1));
        let text = String::from_utf8(output.stderr).unwrap();
        assert!(text.starts_with("error: no usable kubeconfig") && output.stdout.is_empty(), "{text}");
        // 2 would say that a quorum serves.
        assert_eq!(plugin(&["health", "--wait"]).status.code(), Some(1));
    }

    #[test]
    fn a_closed_pipe_ends_a_command_quietly() {
        let closed = || std::io::pipe().unwrap().1;
        let command = |verb| {
            let mut command = Command::new(env!("CARGO_BIN_EXE_kubectl-etcd"));
            command.arg(verb).env("KUBECONFIG", "/there/is/no/such/file").stdout(closed());
            command
        };
        let output = command("man").output().unwrap();
        assert_eq!(
            (output.status.code(), String::from_utf8(output.stderr).unwrap()),
            (Some(141), String::new())
        );
        assert_eq!(command("status").stderr(closed()).status().unwrap().code(), Some(1), "a panic gives 101");
    }

    #[test]
    fn a_script_gets_one_document_even_from_a_command_that_times_out() {
        let (silent, home) =
            (std::net::TcpListener::bind("127.0.0.1:0").unwrap(), tempfile::tempdir().unwrap());
        let config = json!({"current-context": "c", "contexts": [{"name": "c", "context": {"cluster": "c"}}],
            "clusters": [{"name": "c", "cluster": {"server": format!("http://{}", silent.local_addr().unwrap())}}]});
        let file = home.path().join("config").display().to_string();
        std::fs::write(&file, config.to_string()).unwrap();
        for verb in ["wait", "backup now", "restore --in-place", "alarm list"] {
            let flags = ["db", "-o", "json", "--request-timeout=50ms", "--kubeconfig", &file];
            let output = plugin(&Vec::from_iter(verb.split(' ').chain(flags)));
            let document: Value = serde_json::from_slice(&output.stdout).unwrap();
            assert!(document["error"].as_str().unwrap().ends_with("within 50ms"), "{output:?}");
            assert_eq!(output.status.code(), Some(1));
        }
    }

    #[test]
    fn the_list_of_a_folder_names_all_its_subfolders() {
        let folder = tempfile::tempdir().unwrap();
        for name in ["prod", "catalog", "dev"] {
            std::fs::create_dir(folder.path().join(name)).unwrap();
        }
        let output = plugin(&["backup", "list", folder.path().to_str().unwrap()]);
        assert!(String::from_utf8_lossy(&output.stdout).contains("It has dev/, prod/. "), "{output:?}");
    }

    const FIXTURES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/fixtures");

    /// Runs the script in a copy of the fixtures, and then the plugin. Returns its exit code, and its output in one line.
    fn after(script: &str, arguments: &str) -> (i32, String) {
        let folder = tempfile::tempdir().unwrap();
        let copy = format!(
            "cp -r {FIXTURES}/backups-v1 locked; cp -r {FIXTURES}/backups-v1-users open; cp -r {FIXTURES}/age {FIXTURES}/stored/809b855/backups/* ."
        );
        let flip = "flip() { printf '\\1\\2' | dd of=$1 bs=1 seek=$(($(wc -c <$1) - $2)) conv=notrunc status=none; }";
        let script = format!("{copy}; chmod -R u+w .; {flip}; {script}");
        assert!(Command::new("sh").args(["-ec", &script]).current_dir(&folder).status().unwrap().success());
        let mut plugin = Command::new(env!("CARGO_BIN_EXE_kubectl-etcd"));
        let output = plugin.args(arguments.split(' ')).current_dir(&folder).output().unwrap();
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        (output.status.code().unwrap(), Vec::from_iter(text.split_whitespace()).join(" "))
    }

    #[test]
    fn snapshot_status_gives_the_verdict_of_a_restore() {
        let valid = "The checksum is valid";
        for (script, file, code, words) in [
            (":", "whole.db", 0, valid),
            (":", "open/db-1.db.zst", 0, valid),
            ("tar czf out whole.db", "out", 0, valid),
            (":", "locked/db-1.db.zst.age -i age/old.txt", 0, valid),
            (":", "locked/db-1.db.zst.age", 1, "cannot be checked without its private key"),
            (
                ":",
                "locked/db-1.db.zst.age -i age/new.txt",
                1,
                "cannot be checked: it is encrypted for another key",
            ),
            (":", "prefix.db", 0, "a complete file of one prefix"),
            ("flip prefix.db 9", "prefix.db", 1, "it was damaged"),
            ("flip whole.db 99", "whole.db", 1, "does not match the hash"),
            ("head -c 9000 whole.db >out", "out", 1, "it was cut short"),
            ("head -c 300 open/db-1.db.zst >out", "out", 1, "it was cut short"),
            ("echo '<Error/>' >out", "out", 1, "it is a web page"),
            ("head -c -32 whole.db >out", "out", 1, "allowMissingHash"),
            ("(cat whole.db; head -c 40M /dev/zero) | gzip -1 >out", "out", 1, "unpacks to far more"),
        ] {
            let (ended, text) = after(script, &format!("snapshot status {file}"));
            assert!(ended == code && text.contains(words), "{script}; {file}: {ended}, {text}");
        }
    }

    #[test]
    fn backup_verify_names_each_file_that_is_missing_or_damaged() {
        for (script, folder, code, words) in [
            (":", "open", 0, "Read 1 snapshot and 6 segments Result nothing is missing or damaged"),
            ("cp prefix.db open", "open", 0, "Read 2 snapshots"),
            (":", "locked -i age/old.txt", 0, "Result nothing is missing or damaged"),
            (":", "locked -o json", 0, r#""notChecked": [ "the content of"#),
            (":", "locked -i age/new.txt", 1, "encrypted for another key"),
            ("head -c 999 whole.db | gzip >open/b.db.gz", "open", 0, "Not checked 1 file whose name"),
            (
                "touch open/.DS_Store open/catalog/._db-1.db.zst.json",
                "open",
                0,
                "Result nothing is missing or damaged",
            ),
            ("mkdir none", "none", 1, "has no snapshots"),
            ("rm open/db-1.db.zst", "open", 1, "db-1.db.zst is missing"),
            ("rm open/catalog/*", "open", 1, "no snapshot precedes them"),
            ("echo x >open/catalog/db-1.db.zst.json", "open", 1, "db-1.db.zst.json is damaged"),
            ("flip open/db-1.db.zst 99", "open", 1, "db-1.db.zst cannot be restored"),
            (
                "flip locked/db-1.db.zst.age 99",
                "locked -i age/old.txt",
                1,
                "db-1.db.zst.age cannot be restored",
            ),
            ("rm open/segments/*/*2", "open", 1, "02 cannot be restored: it is missing"),
            ("rm open/segments/*/*3", "open", 1, "03 cannot be restored: it is missing"),
            (
                "flip locked/segments/*/*3 40",
                "locked",
                1,
                "03 cannot be restored: it does not match the hash",
            ),
            (
                "truncate -s 3G open/segments/*/*4",
                "open",
                1,
                "04 cannot be restored: it is far larger than its header",
            ),
        ] {
            let (ended, text) = after(script, &format!("backup verify {folder}"));
            assert!(ended == code && text.contains(words), "{script}; {folder}: {ended}, {text}");
        }
    }

    #[test]
    fn the_list_of_a_folder_names_a_window_that_has_lost_its_snapshot() {
        let (_, text) = after("rm open/db-1.db.zst", "backup list open");
        assert!(text.contains("revisions 1 to 3") && text.contains("no snapshot precedes them"), "{text}");
    }

    #[test]
    fn a_dry_run_refuses_a_continuous_backup_to_a_pvc() {
        let output =
            plugin(&["backup", "schedule", "--to=pvc://c/p", "--keep-days=1", "--continuous", "--dry-run"]);
        assert!(String::from_utf8_lossy(&output.stderr).contains("needs an object store"), "{output:?}");
    }
}
