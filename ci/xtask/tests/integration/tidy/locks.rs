//! The lock files of `ci/build/install` match their manifests, and work with any registry.

use std::fs;

use serde_json::Value;

use super::{assert_none, repository_files, root};

const RELOCK: &str = "run `ci/build/lock` with the manifest";

fn text(path: &str) -> String {
    fs::read_to_string(root().join(path)).unwrap_or_else(|error| panic!("{path}: {error}"))
}

fn json(path: &str) -> Value {
    serde_json::from_str(&text(path)).unwrap_or_else(|error| panic!("{path}: {error}"))
}

/// The files with this name. There must be one.
fn files_named(name: &str) -> Vec<String> {
    let mut files = repository_files();
    files.retain(|file| file.rsplit('/').next() == Some(name));
    assert!(!files.is_empty(), "no {name} was found");
    files
}

/// The lines of a file for pip, without comments, extras and environment markers, and with normalised names.
fn requirements(path: &str) -> Vec<String> {
    let normalise = |line: &str| {
        let requirement = line.split(['#', ';']).next().unwrap_or_default().trim();
        let without_extras: String = requirement.split(['[', ']']).step_by(2).collect();
        without_extras.to_lowercase().replace('_', "-")
    };
    let lines = text(path);
    let requirements = lines.lines().map(normalise);
    requirements.filter(|line| !line.is_empty()).collect()
}

#[test]
fn every_installed_manifest_has_a_lock_file_that_git_does_not_ignore() {
    let files = repository_files();
    let is_installed = |manifest: &&String| manifest.starts_with("ci/") || manifest.starts_with("clients/");
    let mut broken = Vec::new();
    for (name, lock_name) in [
        ("package.json", "package-lock.json"),
        ("requirements.txt", "requirements.lock"),
    ] {
        for manifest in files_named(name).iter().filter(is_installed) {
            let lock = manifest.replace(name, lock_name);
            if !files.contains(&lock) {
                broken.push(format!("{lock} is missing or ignored"));
            }
        }
    }
    assert_none(broken, RELOCK);
}

#[test]
fn lock_files_name_no_registry() {
    let mut broken = Vec::new();
    for lock in files_named("package-lock.json") {
        for (name, package) in json(&lock)["packages"].as_object().expect("a table of packages") {
            if let Some(source) = package.get("resolved") {
                broken.push(format!("{lock}: {name} is from {source}"));
            }
        }
    }
    for lock in files_named("requirements.lock") {
        for line in requirements(&lock) {
            if !line.contains("==") || line.contains('/') {
                broken.push(format!("{lock}: `{line}` is not a pinned version"));
            }
        }
    }
    assert_none(broken, RELOCK);
}

#[test]
fn npm_lock_files_match_their_manifests() {
    let mut broken = Vec::new();
    for lock in files_named("package-lock.json") {
        let manifest = lock.replace("package-lock.json", "package.json");
        let (wanted, locked) = (json(&manifest), json(&lock));
        for table in ["dependencies", "devDependencies", "peerDependencies"] {
            if wanted[table] != locked["packages"][""][table] {
                broken.push(format!("{manifest} and {lock} have different {table}"));
            }
        }
    }
    assert_none(broken, RELOCK);
}

#[test]
fn pip_lock_files_contain_the_pins_of_their_manifests() {
    let mut broken = Vec::new();
    for lock in files_named("requirements.lock") {
        let locked = requirements(&lock);
        let manifest = lock.replace("requirements.lock", "requirements.txt");
        let content = text(&manifest);
        let others = content.lines().filter_map(|line| line.strip_prefix("# Also locks: "));
        let inputs = others.flat_map(str::split_whitespace).chain([manifest.as_str()]);
        // A pyproject.toml has ranges, not pins.
        for input in inputs.filter(|input| input.ends_with(".txt")) {
            for line in requirements(input) {
                let is_local = line.starts_with('.');
                if !is_local && !locked.contains(&line) {
                    broken.push(format!("{lock} lacks `{line}` of {input}"));
                }
            }
        }
    }
    assert_none(broken, RELOCK);
}
