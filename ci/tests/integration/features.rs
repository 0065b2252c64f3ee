//! The features of dependencies: the program needs none that only its tests enable, and both builds of the gate have the same.
//!
//! Cargo unifies features in a build, and the gate compiles the program together with its tests. So a missing feature would break only
//! `cargo build`.

#![expect(clippy::disallowed_methods, reason = "this test runs cargo, and belongs to no node")]

use std::{
    collections::{BTreeMap, BTreeSet},
    process::Command,
};

/// Features that the program cannot depend on. Lints forbid the use of tokio's, and the task runner has its own build of proc-macro2.
const TEST_ONLY: [(&str, &str); 4] = [
    ("tokio", "io-std"),
    ("tokio", "process"),
    ("tokio", "test-util"),
    ("proc-macro2", "span-locations"),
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
fn the_build_of_the_server_can_reuse_the_libraries_of_the_test_build() {
    // Without build dependencies and macros, whose features are separate.
    let edges = ["--edges", "normal,dev,no-proc-macro"];
    let tested = crates(&[&["--features", "sim,slow-tests"], &edges[..]].concat());
    let whole = crates(&[&ci::steps::WHOLE[..], &edges].concat());
    assert!(tested.keys().any(|name| name.starts_with("openraft v")));
    // The simulator's own features differ on purpose.
    let shared = tested
        .iter()
        .filter(|(name, _)| !name.starts_with("sim v") && !name.starts_with("scenarios v"));
    let missing: Vec<String> = shared
        .flat_map(|(name, features)| {
            let more = whole[name].difference(features);
            more.map(move |feature| format!("{name}: {feature}"))
        })
        .collect();
    assert!(
        missing.is_empty(),
        "enable these in ci/features/Cargo.toml: {missing:#?}"
    );
}
