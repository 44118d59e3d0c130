//! Which packages the demo gets, and when it asks first.

use crate::Machine;

const CHECK: &str = "tests/testbed/prerequisites --demo";

/// Lacks at least libc6-dev and a static busybox.
fn machine(name: &str) -> Machine {
    Machine::new(name)
        .stub("go", "echo go1.26.0")
        .stub("gcc", "echo libc.a")
        .stub("ldd", "echo 'libc.so.6 => /lib/libc.so.6'")
        .stub("apt-get", r#"[ "$2" != download ] || echo "${3%-static}" >package.deb"#)
        .stub("dpkg-deb", r#"mkdir -p usr/bin && touch "usr/bin/$(cat "$2")""#)
}

#[track_caller]
fn has_got_the_packages(machine: &Machine) {
    let calls = machine.calls("apt-get");
    let install = Vec::from_iter(calls[0].split(' '));
    assert!(["install", "--no-remove", "libc6-dev"].iter().all(|word| install.contains(word)), "{install:?}");
    assert!(
        !["containerd", "busybox-static", "age"].iter().any(|name| install.contains(name)),
        "{install:?}"
    );
    assert!(calls[1..].iter().all(|call| call.starts_with("apt-get -qq download ")), "{calls:#?}");
    assert!(machine.directory.join("debian/busybox").exists());
}

#[test]
fn without_a_terminal_root_gets_the_packages() {
    let machine = machine("root").stub("id", "echo 0");
    machine.succeeds(CHECK);
    has_got_the_packages(&machine);
}

#[test]
fn without_a_terminal_a_user_gets_the_command() {
    let machine = machine("no-terminal");
    let said = machine.fails(CHECK);
    assert!(said.contains("missing: Debian package libc6-dev\n"), "{said}");
    assert!(said.contains("sudo apt-get install --no-remove "), "{said}");
    assert_eq!(machine.calls("apt-get"), [""; 0]);
}

#[test]
#[ignore = "needs script, of util-linux"]
fn on_a_terminal_it_lists_the_packages_and_asks() {
    let answer =
        |answer: &str| format!("echo {answer} | script --quiet --return --command '{CHECK}' /dev/null");
    for id in ["0", "1000"] {
        let machine = machine(&format!("terminal-{id}")).stub("id", &format!("echo {id}"));
        let said = machine.fails(&answer("n"));
        let (list, _) = said.split_once("[y/N]").unwrap();
        assert!(list.contains(" libc6-dev") && list.contains(" busybox-static"), "{said}");
        assert_eq!(machine.calls("apt-get"), [""; 0]);

        machine.succeeds(&answer("y"));
        has_got_the_packages(&machine);
        assert_eq!(machine.calls("apt-get")[0].starts_with("root: "), id != "0");
    }
}
