//! The agent, which runs in Pods that the operator creates.

fn main() -> std::process::ExitCode {
    etcd_operator_backup::agent::main()
}
