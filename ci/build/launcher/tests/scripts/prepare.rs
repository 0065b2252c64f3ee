//! `ci/build/prepare` on a machine without clang.

use std::fs::File;
use std::io::{Read as _, Write as _};
use std::process::Command;

use rustix::fs::{Mode, OFlags, open};
use rustix::pty::{OpenptFlags, grantpt, openpt, ptsname, unlockpt};

use crate::machine::{Machine, repository, stdout};

fn prepare(manager: &str, user: u32) -> (Machine, Command) {
    let machine = Machine::new("x86_64-unknown-linux-gnu");
    machine.stand_in(&format!("bin/{manager}"), "echo progress");
    machine.stand_in("bin/id", &format!("echo {user}"));
    machine.stand_in("bin/sudo", "");
    let mut command = machine.command(repository("ci/build/prepare"));
    command.arg("clang");
    (machine, command)
}

#[test]
fn at_a_terminal_sudo_needs_consent() {
    for (reply, consents) in [
        ("y\n", true),
        ("Yes\n", true),
        ("n\n", false),
        ("\n", false),
        ("\x04", false),
    ] {
        let mut terminal = File::from(openpt(OpenptFlags::RDWR | OpenptFlags::NOCTTY).unwrap());
        grantpt(&terminal).unwrap();
        unlockpt(&terminal).unwrap();
        let name = ptsname(&terminal, Vec::new()).unwrap();
        let device = open(name, OFlags::RDWR | OFlags::NOCTTY | OFlags::CLOEXEC, Mode::empty()).unwrap();
        let (machine, mut command) = prepare("dnf", 1000);
        terminal.write_all(reply.as_bytes()).unwrap();
        let mut child = command.stderr(device).spawn().unwrap();
        drop(command);
        let mut shown = String::new();
        // Linux reports a closed terminal as an error.
        let _closed = terminal.read_to_string(&mut shown);
        assert_eq!(child.wait().unwrap().success(), consents, "{shown}");
        assert!(shown.contains(r#"Run "sudo dnf install -y clang"? [y/N]"#), "{shown}");
        assert_eq!(
            machine.calls("sudo"),
            consents.then_some("sudo dnf install -y clang").as_slice()
        );
    }
}

#[test]
fn without_a_terminal_sudo_never_asks_for_a_password() {
    let (machine, mut command) = prepare("dnf", 1000);
    stdout(&mut command);
    assert_eq!(machine.calls("sudo"), ["sudo -n true", "sudo -n dnf install -y clang"]);

    machine.stand_in("bin/sudo", "exit 1");
    let output = command.output().unwrap();
    assert_eq!(output.status.code(), Some(1));
    assert!(output.stderr.ends_with(b"Please run:  sudo dnf install -y clang\n"));
}

#[test]
fn root_and_homebrew_install_without_sudo_or_standard_output() {
    for (manager, user) in [("apt-get", 0), ("brew", 501)] {
        let (machine, mut command) = prepare(manager, user);
        assert_eq!(stdout(&mut command), "");
        assert!(machine.calls(manager).last().unwrap().contains(" install "));
        assert!(machine.calls("sudo").is_empty());
    }
}
