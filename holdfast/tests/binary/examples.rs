//! The examples in `--help`, run as they are printed.

use std::{env, fs, path::Path, process::Command};

use super::{BINARY, Running, run, stderr_of};

const HEADING: &str = "Example:";

/// The commands that follow `serve`, in order, each with a part of what its example prints.
const STEPS: [(&str, &str); 9] = [
    ("stream create", "created"),
    ("stream append", "appended"),
    ("stream read", "hello"),
    ("stream ls", "chat/1"),
    ("subscription create", "created"),
    ("token create", "hf_"),
    ("cluster status", "healthy"),
    ("stream tail", "hello"),
    ("stream rm", "deleted"),
];

fn example_of(command: &str) -> String {
    let words: Vec<&str> = command.split(' ').chain(["--help"]).collect();
    let help = String::from_utf8(run(&words).stdout).unwrap();
    let example = help.split_once(HEADING).map(|(_, example)| example.trim());
    let example = example.filter(|example| example.contains(&format!("holdfast {command}")));
    example.unwrap_or_else(|| panic!("no example in:\n{help}")).to_owned()
}

/// Runs a line that must succeed, and returns all of its output.
fn in_shell(line: &str, directory: &Path, node: &Running) -> String {
    let programs = Path::new(BINARY).parent().unwrap().display();
    let output = Command::new("sh")
        .args(["-ec", line])
        .current_dir(directory)
        .env("PATH", format!("{programs}:{}", env::var("PATH").unwrap()))
        .env("HOLDFAST_URL", &node.server.authority)
        .output()
        .unwrap();
    assert!(output.status.success(), "{line}: {output:?}");
    format!("{}{}", String::from_utf8_lossy(&output.stdout), stderr_of(&output))
}

#[test]
fn every_example_in_the_help_works() {
    let directory = tempfile::tempdir().unwrap();
    let directory = directory.path();
    // The default port may be in use.
    let serve = format!("{} --listen 127.0.0.1:0", example_of("serve"));
    let arguments: Vec<&str> = serve.split(' ').skip(1).collect();
    let node = Running::start_in(directory, &arguments);

    for (command, expected) in STEPS {
        if command == "stream tail" {
            // Otherwise it would wait for more.
            in_shell("holdfast stream close chat/1", directory, &node);
        }
        let output = in_shell(&example_of(command), directory, &node);
        assert!(output.contains(expected), "{command}: {output}");
        assert!(!output.contains("warning"), "{command}: {output}");
    }
    // Workers cannot use a subscription without its wake stream.
    in_shell("holdfast stream info wake/jobs", directory, &node);
    assert!(in_shell("holdfast token list --file access.toml", directory, &node).contains("backend"));

    // There is a man page for every command, which shows that no further one has an example.
    in_shell("mkdir man; holdfast man man", directory, &node);
    let pages = fs::read_dir(directory.join("man")).unwrap();
    let pages = pages.map(|page| fs::read_to_string(page.unwrap().path()).unwrap());
    assert_eq!(pages.filter(|page| page.contains(HEADING)).count(), STEPS.len() + 1);
}
