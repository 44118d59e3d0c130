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
            let manifest: Value = serde_yaml_ng::from_slice(&output.stdout).unwrap();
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

    #[test]
    fn a_dry_run_refuses_a_continuous_backup_to_a_pvc() {
        let output =
            plugin(&["backup", "schedule", "--to=pvc://c/p", "--keep-days=1", "--continuous", "--dry-run"]);
        assert!(String::from_utf8_lossy(&output.stderr).contains("needs an object store"), "{output:?}");
    }
}
