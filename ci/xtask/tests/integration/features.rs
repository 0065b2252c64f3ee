//! The features of dependencies: the program needs none that only its tests enable, and all test builds have the same.
//!
//! Cargo unifies features in a build, and the gate compiles the program together with its tests. So a missing feature would break only
//! `cargo build`.

#![expect(clippy::disallowed_methods, reason = "this test runs cargo, and belongs to no node")]

use std::{
    collections::{BTreeMap, BTreeSet},
    process::Command,
};

/// Features that the program cannot depend on. Lints forbid the use of tokio's, and the task runner has its own
/// build of proc-macro2 and syn. Only ring uses version 0.2 of getrandom.
const TEST_ONLY: [(&str, &str); 6] = [
    ("getrandom", "std"),
    ("tokio", "io-std"),
    ("tokio", "process"),
    ("tokio", "test-util"),
    ("proc-macro2", "span-locations"),
    ("syn", "visit"),
];

/// The crates of a build, by name and version, with their features.
fn crates(arguments: &[&str]) -> BTreeMap<String, BTreeSet<String>> {
    let output = Command::new(env!("CARGO"))
        .args(["tree", "--locked", "--prefix", "none", "--format", "{p}|{f}"])
        .args(arguments)
        .current_dir(ci::shell::root())
        .output()
        .expect("cargo is here");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let text = String::from_utf8(output.stdout).expect("text");
    let mut crates: BTreeMap<_, BTreeSet<_>> = BTreeMap::new();
    for line in text.lines().filter(|line| !line.is_empty()) {
        let line = line.trim_end_matches(" (*)");
        let (name, features) = line.split_once('|').expect("a crate and its features");
        let features = features.split(',').filter(|feature| !feature.is_empty());
        crates
            .entry(name.to_owned())
            .or_default()
            .extend(features.map(str::to_owned));
    }
    crates
}

#[test]
fn tests_enable_no_further_features_of_the_program() {
    let (program, tested) = (
        crates(&["--package", "holdfast", "--edges", "normal,build"]),
        crates(&[&ci::steps::WHOLE[..], &["--edges", "normal,build,dev"]].concat()),
    );
    assert!(program.len() > 100 && program.keys().any(|name| name.starts_with("tokio v")));
    let mut missing = Vec::new();
    for (name, features) in &program {
        let with_tests = tested
            .get(name)
            .expect("a dependency of the program is one of its tests");
        let more = with_tests.difference(features).filter(|feature| {
            let known = TEST_ONLY.contains(&(name.split(' ').next().unwrap_or_default(), feature.as_str()));
            // It only stands for others, which are compared, too.
            !known && *feature != "default"
        });
        missing.extend(more.map(|feature| format!("{name}: {feature}")));
    }
    assert!(
        missing.is_empty(),
        "only tests enable these features, so the gate can't show that the program compiles without: {missing:#?}\n\
         Enable them in the Cargo.toml of the crate that uses them, or don't use them in tests."
    );
}

#[test]
fn other_builds_can_reuse_the_libraries_of_the_test_build() {
    // Without build dependencies and macros, whose features are separate.
    let edges = "--edges=normal,dev,no-proc-macro";
    let tested = crates(&["--features=sim,slow-tests", edges]);
    assert!(tested.keys().any(|name| name.starts_with("openraft v")));
    let server = crates(&[&ci::steps::WHOLE[..], &[edges]].concat());
    let mut builds = vec![("the server".to_owned(), server)];
    // The lowest layer has none below it to reuse.
    for layer in &ci::layers::LAYERS[1..] {
        let package = layer.replace('/', "-");
        builds.push((package.clone(), crates(&["--package", &package, edges])));
    }
    let mut missing = Vec::new();
    for (build, crates) in builds {
        for (name, features) in crates {
            // The simulator's own features differ on purpose. Only madsim brings tracing-subscriber into the test build, which
            // would take longer with the features of the server.
            let is_simulator = ["sim v", "scenarios v", "tracing-subscriber v"]
                .iter()
                .any(|it| name.starts_with(it));
            if let Some(tested) = tested.get(&name).filter(|_| !is_simulator) {
                let differing = features.symmetric_difference(tested);
                missing.extend(differing.map(|feature| format!("{name}: {feature}, for {build}")));
            }
        }
    }
    assert!(
        missing.is_empty(),
        "enable these in ci/build/features/Cargo.toml: {missing:#?}"
    );
}
