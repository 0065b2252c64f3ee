//! Rules of the architecture (docs/internals/architecture.md): which crate may depend on which, and which code may use what.
//!
//! A broken rule prints the file and what to do instead.

#![expect(
    clippy::disallowed_methods,
    reason = "this test reads the sources, and belongs to no node"
)]

mod imports;
mod layers;
mod links;
mod locks;
mod paths;
mod state;

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::{Path, PathBuf},
};

use ci::layers::LAYERS;
use ci::shell::{Shell, root};

/// Each crate outside of `node` with the crates that it may depend on.
const DEPENDENCY_RULES: &[(&str, &[&str])] = &[
    ("storage", &[]),
    ("storage/rocks", &["net", "storage", "ci/build/compilers"]),
    ("storage/s3", &["storage"]),
    ("net", &["net/testkit"]),
    ("net/testkit", &["net"]),
    ("node/testkit", &["ci/harness", "net", "net/testkit", "node", "storage"]),
    (
        "holdfast",
        &[
            "ci/harness",
            "holdfast/hot-path",
            "net",
            "node",
            "node/testkit",
            "node/transfer",
            "storage",
            "storage/rocks",
            "storage/s3",
        ],
    ),
    ("holdfast/hot-path", &["net", "node", "node/transfer", "storage"]),
    ("sim", &["net", "node", "storage", "storage/rocks", "storage/s3"]),
    ("jepsen", &["ci/harness"]),
    ("scenarios", &["jepsen", "net", "node", "node/transfer", "sim"]),
    ("ci/xtask", &["ci/harness"]),
    ("ci/harness", &[]),
    ("ci/build/compilers", &[]),
    ("ci/build/features", &[]),
    ("ci/build/launcher", &[]),
];

/// The layers, and `node` above them.
fn node_crates() -> Vec<&'static str> {
    [LAYERS, &["node"]].concat()
}

/// Each crate with the crates that it may depend on.
fn dependency_rules() -> BTreeMap<&'static str, Vec<&'static str>> {
    let others = DEPENDENCY_RULES.iter().map(|(name, below)| (*name, below.to_vec()));
    let mut rules = BTreeMap::from_iter(others);
    for (height, layer) in node_crates().into_iter().enumerate() {
        let outside: &[&str] = match layer {
            "node/model" => &[],
            "node" => &["net", "net/testkit", "storage", "node/testkit"],
            _ => &["ci/build/features", "net", "net/testkit", "storage"],
        };
        rules.insert(layer, [outside, &LAYERS[..height]].concat());
    }
    // Its tests start whole nodes.
    let outside = ["net", "net/testkit", "node", "node/testkit", "storage"];
    rules.insert("node/transfer", [&outside, LAYERS].concat());
    rules
}

/// The crates that run in production.
fn product() -> Vec<&'static str> {
    let others = vec![
        "holdfast",
        "holdfast/hot-path",
        "net",
        "node/transfer",
        "storage",
        "storage/rocks",
        "storage/s3",
    ];
    [node_crates(), others].concat()
}

/// They and the simulator, which must be as deterministic.
fn product_and_sim() -> Vec<&'static str> {
    [product(), vec!["sim"]].concat()
}

/// The files that the next commit may contain, relative to the root.
fn repository_files() -> Vec<String> {
    let command = ["git", "ls-files", "--cached", "--others", "--exclude-standard", "-z"];
    let listing = Shell::default().read(&command).expect("a git repository");
    let files = listing.split_terminator('\0').map(str::to_owned);
    files.filter(|file| root().join(file).is_file()).collect()
}

fn rust_files(folder: &Path) -> Vec<PathBuf> {
    let mut files = Vec::new();
    let entries = fs::read_dir(folder).unwrap_or_else(|error| panic!("{}: {error}", folder.display()));
    for entry in entries {
        let path = entry.expect("a readable folder").path();
        if path.is_dir() {
            files.extend(rust_files(&path));
        } else if path.extension().is_some_and(|e| e == "rs") {
            files.push(path);
        }
    }
    files.sort();
    files
}

/// The text of a file without comments on lines of their own.
fn code(path: &Path) -> String {
    let text = fs::read_to_string(path).expect("a readable file");
    text.lines()
        .filter(|line| !line.trim_start().starts_with("//"))
        .collect::<Vec<_>>()
        .join("\n")
}

fn relative(path: &Path) -> String {
    path.strip_prefix(root()).unwrap_or(path).display().to_string()
}

fn assert_none(broken: Vec<String>, instead: &str) {
    assert!(broken.is_empty(), "\n{}\n  instead: {instead}\n", broken.join("\n"));
}

fn manifest(directory: &str) -> toml::Table {
    let text = fs::read_to_string(root().join(directory).join("Cargo.toml"));
    text.expect("a manifest").parse().expect("valid TOML")
}

/// All dependencies in a manifest, each with its table. A renamed one is listed by its own name, too, and a path by its folder.
fn dependencies(manifest: &toml::Table, workspace: &toml::Table) -> Vec<(String, String)> {
    let mut tables = vec![(String::new(), manifest)];
    for (target, table) in manifest
        .get("target")
        .and_then(|table| table.as_table())
        .into_iter()
        .flatten()
    {
        tables.extend(table.as_table().map(|table| (format!("target.{target}."), table)));
    }
    let mut found = Vec::new();
    for (before, table) in tables {
        for section in ["dependencies", "dev-dependencies", "build-dependencies"] {
            let dependencies = table.get(section).and_then(|section| section.as_table());
            for (name, wanted) in dependencies.into_iter().flatten() {
                let shared = wanted.get("workspace").and_then(|_| workspace.get(name));
                for place in [Some(wanted), shared].into_iter().flatten() {
                    let path = place.get("path").and_then(|path| path.as_str());
                    let folder = path.map(|path| path.trim_start_matches("../"));
                    let package = place.get("package").and_then(|package| package.as_str());
                    for name in [Some(name.as_str()), package, folder].into_iter().flatten() {
                        found.push((format!("{before}{section}"), name.to_owned()));
                    }
                }
            }
        }
    }
    found.sort();
    found.dedup();
    found
}

#[test]
fn crates_depend_only_on_permitted_crates() {
    let allowed = dependency_rules();
    let crates: BTreeSet<&str> = allowed.keys().copied().collect();
    let workspace = manifest(".");
    let members = workspace["workspace"]["members"].as_array().expect("a list of members");
    let members: BTreeSet<&str> = members.iter().filter_map(|member| member.as_str()).collect();
    assert_eq!(
        crates, members,
        "DEPENDENCY_RULES and LAYERS lack a crate, or have too many"
    );
    let shared = workspace["workspace"]["dependencies"]
        .as_table()
        .expect("a table of dependencies");
    let mut broken = Vec::new();
    for package in &crates {
        for (section, name) in dependencies(&manifest(package), shared) {
            if crates.contains(name.as_str()) && name != *package && !allowed[package].contains(&name.as_str()) {
                broken.push(format!("{package}/Cargo.toml [{section}] names {name}"));
            }
        }
    }
    assert_none(
        broken,
        "see docs/internals/architecture.md; move the code to a crate that may depend on both",
    );
}

#[test]
fn dependencies_are_found_in_every_table_and_under_every_name() {
    let parsed = |text: &str| text.parse::<toml::Table>().expect("valid TOML");
    let shared = parsed("other = { package = \"node\", path = \"node\" }");
    for manifest in [
        "[dependencies]\nnode.workspace = true",
        "[build-dependencies]\nnode = \"1\"",
        "[dev-dependencies]\nthing = { package = \"node\", version = \"1\" }",
        "[dependencies]\nthing = { path = \"../node\" }",
        "[dependencies]\nother = { workspace = true }",
        "[target.'cfg(unix)'.dependencies]\nnode = { path = \"../node\" }",
        "[target.x86_64-unknown-linux-gnu.dev-dependencies]\nthing = { package = \"node\" }",
    ] {
        let found = dependencies(&parsed(manifest), &shared);
        assert!(found.iter().any(|(_, name)| name == "node"), "{manifest}: {found:?}");
    }
}

#[test]
fn scenarios_depends_on_the_simulator_only_with_its_feature() {
    let manifest = manifest("scenarios");
    for package in ["sim", "net", "node"] {
        assert_eq!(
            manifest["dependencies"][package]
                .get("optional")
                .and_then(toml::Value::as_bool),
            Some(true),
            "scenarios may use {package} only behind the feature `sim`"
        );
    }
}

#[test]
fn every_layer_is_tested_by_default_and_simulated_with_its_assertions() {
    let workspace = manifest(".");
    let tested = workspace["workspace"]["default-members"].as_array().expect("a list");
    let profile = &workspace["profile"]["sim"];
    for directory in node_crates().into_iter().chain(["storage"]) {
        assert!(tested.contains(&directory.into()), "default-members lacks {directory}");
        let own = profile["package"].get(directory.replace('/', "-"));
        let setting = own.and_then(|own| own.get("debug-assertions"));
        assert_eq!(
            setting.unwrap_or(&profile["debug-assertions"]),
            &true.into(),
            "{directory}"
        );
    }
}

/// Checks that `words` occur in the code of these crates only in files below `exceptions`.
fn only_in(crates: &[&str], words: &[&str], exceptions: &[&str], instead: &str) {
    for exception in exceptions {
        assert!(root().join(exception).exists(), "{exception} does not exist");
    }
    let mut broken = Vec::new();
    for package in crates {
        for path in rust_files(&root().join(package).join("src")) {
            let name = relative(&path);
            if exceptions.iter().any(|exception| name.starts_with(exception)) {
                continue;
            }
            let text = code(&path);
            for word in words.iter().filter(|word| text.contains(**word)) {
                broken.push(format!("{name} names `{word}`"));
            }
        }
    }
    assert_none(broken, instead);
}

#[test]
fn only_replication_uses_openraft() {
    only_in(
        &product_and_sim(),
        &["openraft"],
        // The filter of the log.
        &["node/raftstore/src/replication/", "holdfast/src/log/"],
        "ask `node::replication::Groups`",
    );
}

#[test]
fn only_http_uses_status_codes() {
    only_in(
        &node_crates(),
        &["StatusCode"],
        &["node/api/src/http/"],
        "return a value; http/response.rs renders it",
    );
}

#[test]
fn only_storage_rocks_uses_rocksdb() {
    only_in(
        &product_and_sim(),
        &["rocksdb::"],
        &["storage/rocks/src/"],
        "use the trait Index",
    );
}

#[test]
fn only_storage_s3_uses_the_aws_sdk() {
    only_in(&product(), &["aws_"], &["storage/s3/src/"], "use the trait Cold");
}

#[test]
fn the_product_has_no_switch_for_simulation() {
    only_in(
        &product(),
        &["cfg(sim", "madsim", "turmoil", "feature = \"sim\"", "cfg!(sim"],
        &[],
        "pass the difference in through Environment or the engine of net::rt",
    );
}

#[test]
fn the_stream_state_machine_is_pure() {
    let mut broken = Vec::new();
    for path in rust_files(&root().join("node/model/src/stream")) {
        // Paths such as `Import::check` end like that of the runtime.
        let text = code(&path).replace("mport::", "");
        for word in [
            "async ",
            ".await",
            "rt::",
            "Clock",
            "Rng",
            "Disk",
            "Index,",
            "std::fs",
            "std::io",
            "tracing::",
            "Mutex",
            "Atomic",
        ] {
            if text.contains(word) {
                broken.push(format!("{} names `{}`", relative(&path), word.trim()));
            }
        }
    }
    assert_none(
        broken,
        "the state machine gets the time with the command, and returns an outcome",
    );
}

#[test]
fn lints_for_determinism_are_lifted_only_in_production_implementations() {
    // Where code meets the real machine.
    let exceptions = [
        "net/src/rt/",
        "net/src/clock.rs",
        "net/src/entropy.rs",
        "net/src/rng.rs",
        // Macros only, for the whole crate: a smaller scope is impossible. The next test limits their use.
        "net/src/lib.rs",
        // The timer for hyper: the origin of its instants.
        "net/src/conn.rs",
        "storage/src/local/",
        "storage/rocks/src/",
        "storage/s3/src/client.rs",
        // The true RocksDB beside the false index: it is held against the files that RocksDB has written.
        "sim/src/index/reference.rs",
        // Arguments, files, variables and standard error of the process.
        "holdfast/src/restore_progress.rs",
        "holdfast/src/scratch.rs",
        "holdfast/src/cli/access_token.rs",
        "holdfast/src/cli/cluster/init/directory.rs",
        "holdfast/src/cli/subscription/process.rs",
        "holdfast/src/cli/tests/",
        "holdfast/src/cli/token.rs",
        "node/transfer/src/archive/",
        "holdfast/src/cli/transfer/",
        "holdfast/src/demo/nodes.rs",
        "holdfast/src/inspect.rs",
        "holdfast/src/log/",
        "holdfast/src/ownership.rs",
        "holdfast/src/paths.rs",
        "holdfast/src/recover.rs",
        "holdfast/src/reload.rs",
        "holdfast/src/restart.rs",
        "holdfast/src/settings.rs",
        "holdfast/src/text_file.rs",
    ];
    // The lint, and the groups that contain it.
    let lifted = [
        "clippy::disallowed",
        "clippy::all",
        "clippy::style",
        "allow(warnings",
        "expect(warnings",
    ];
    only_in(
        &product_and_sim(),
        &lifted,
        &exceptions,
        "use the trait or net::rt: the lint proves that nothing bypasses them",
    );
}

#[test]
fn a_macro_permitted_for_a_whole_crate_is_used_in_one_place() {
    let lib = code(&root().join("net/src/lib.rs"));
    let lints: Vec<&str> = lib.split("clippy::").skip(1).collect();
    assert!(
        lints.iter().all(|lint| lint.starts_with("disallowed_macros")),
        "net/src/lib.rs lifts more than the lint against macros"
    );
    only_in(
        &["net"],
        &["thread_local!"],
        &["net/src/rt/engine.rs"],
        "a node is a value: only the engine belongs to a thread",
    );
    only_in(
        &["net"],
        &["join!"],
        &[],
        "futures_util::future::join, which polls in a fixed order",
    );
    only_in(
        &["net"],
        &["select!"],
        &["net/src/rt/tokio_backend.rs"],
        "net::rt::race: a simulation must be able to take either branch",
    );
}

#[test]
fn every_source_file_begins_with_a_description() {
    let mut broken = Vec::new();
    for package in dependency_rules().into_keys() {
        for path in rust_files(&root().join(package)) {
            let text = fs::read_to_string(&path).expect("a readable file");
            if !text.starts_with("//!") && !text.starts_with("#!") {
                broken.push(format!("{} does not begin with `//!`", relative(&path)));
            }
        }
    }
    assert_none(broken, "describe the file in one to six lines");
}

#[test]
fn no_file_has_a_name_without_meaning() {
    let mut broken = Vec::new();
    for package in dependency_rules().into_keys() {
        for path in rust_files(&root().join(package)) {
            let stem = path.file_stem().and_then(|s| s.to_str()).unwrap_or_default();
            if ["utils", "util", "common", "helpers", "helper", "misc"].contains(&stem) {
                broken.push(relative(&path));
            }
        }
    }
    assert_none(broken, "name the file after what it holds");
}

#[test]
fn the_code_has_no_unfinished_parts() {
    let mut broken = Vec::new();
    for package in dependency_rules().into_keys() {
        for path in rust_files(&root().join(package)) {
            if relative(&path) == "ci/xtask/tests/integration/tidy.rs" {
                continue;
            }
            let text = fs::read_to_string(&path).expect("a readable file");
            for word in ["TODO", "FIXME", "XXX", "todo!(", "unimplemented!("] {
                if text.contains(word) {
                    broken.push(format!("{} has `{word}`", relative(&path)));
                }
            }
        }
    }
    assert_none(broken, "finish it, or document what is missing");
}

/// Tests that `cargo test` ignores: file, name, and what runs them.
const IGNORED: &[(&str, &str, &str)] = &[
    (
        "storage/tests/integration/journal_golden.rs",
        "write_the_golden_files",
        "by hand, for a new version of the journal's format",
    ),
    (
        "holdfast/src/cli/tests/reference.rs",
        "every_command_works_with_the_reference_server",
        "ci/differential/run, which starts the reference server",
    ),
    (
        "holdfast/tests/binary/golden.rs",
        "a_directory_of_this_version_is_kept",
        "by hand, before a format on disk changes",
    ),
    (
        "holdfast/tests/kill9/procedures/golden.rs",
        "aged_directories_of_this_version_are_kept",
        "by hand, before a format on disk changes",
    ),
    (
        "holdfast/tests/kill9/procedures/golden.rs",
        "placed_directories_of_this_version_are_kept",
        "by hand, before a format on disk changes",
    ),
    (
        "scenarios/tests/integration/engines.rs",
        "a_failure_is_minimised_under_its_engine",
        "cargo xtask engines",
    ),
    (
        "scenarios/tests/integration/engines.rs",
        "a_seed_gives_one_trace_in_two_processes",
        "cargo xtask engines",
    ),
    (
        "scenarios/tests/integration/engines.rs",
        "every_property_holds_in_one_half_of_the_scenarios",
        "cargo xtask engines",
    ),
    (
        "scenarios/tests/integration/engines.rs",
        "every_property_holds_in_the_other_half",
        "cargo xtask engines",
    ),
    (
        "scenarios/tests/integration/engines.rs",
        "every_property_holds_without_faults_and_in_the_swarm",
        "cargo xtask engines",
    ),
];

#[test]
fn every_function_that_is_listed_as_unreached_exists() {
    assert_none(
        ci::coverage::invalid_entries().expect("readable sources"),
        "rename or remove the entry in ci/xtask/src/coverage/unreached.toml",
    );
}

#[test]
fn every_ignored_test_is_run_by_something_else() {
    let mut found = Vec::new();
    for package in dependency_rules().into_keys() {
        for path in rust_files(&root().join(package)) {
            let name = relative(&path);
            // This file has the attribute in strings.
            if name == "ci/xtask/tests/integration/tidy.rs" {
                continue;
            }
            let text: String = code(&path).split_whitespace().collect::<Vec<_>>().join(" ");
            for attribute in ["#[ignore", "#[ ignore", ", ignore)]", ", ignore ="] {
                for after in text.split(attribute).skip(1) {
                    let test = after.split("fn ").nth(1).and_then(|test| test.split('(').next());
                    found.push((name.clone(), test.unwrap_or_default().to_owned()));
                }
            }
        }
    }
    found.sort();
    // A crate within the folder of another is read twice.
    found.dedup();
    let mut known: Vec<_> = IGNORED
        .iter()
        .map(|(file, test, _)| ((*file).to_owned(), (*test).to_owned()))
        .collect();
    known.sort();
    assert_eq!(
        found, known,
        "an ignored test must be listed in IGNORED with what runs it"
    );
    let script = fs::read_to_string(root().join("ci/differential/run")).expect("a script");
    let arguments = format!("--ignored --exact cli::tests::reference::{}", IGNORED[1].1);
    assert!(script.contains(&arguments), "ci/differential/run lacks: {arguments}");
}

#[test]
fn the_simulation_of_a_feature_stays_in_its_module() {
    let sources = root().join("scenarios/src");
    let list = code(&sources.join("actor.rs"));
    let rows = list.lines();
    let modules = Vec::from_iter(rows.filter_map(|row| row.split_once("\" in ")?.1.strip_suffix(',')));
    assert!(modules.contains(&"transfers"), "the list has changed its form");
    let mut broken = Vec::new();
    for path in rust_files(&sources) {
        let text = code(&path);
        let paths = text.split(|it: char| !it.is_alphanumeric() && it != '_' && it != ':');
        let used: BTreeSet<&str> = paths.flat_map(|path| path.rsplit("::").skip(1)).collect();
        for module in &modules {
            if used.contains(module) && !path.with_extension("").starts_with(sources.join(module)) {
                broken.push(format!("{} uses `{module}`", relative(&path)));
            }
        }
    }
    assert_none(broken, "state it in the module's `Feature`, or use its `Context`");
}

/// A node writes log format 12 or later, so the rest of the product never asks for an older one.
#[test]
fn only_the_modules_stored_name_an_earlier_log_format() {
    let names_earlier = |line: &str| {
        let words: Vec<&str> = line.split(|c: char| !c.is_alphanumeric() && c != '_').collect();
        let is_format = |word: &&str| word.to_lowercase().contains("log_format");
        let is_earlier = |word: &&str| word.parse().is_ok_and(|number: u8| (2..12).contains(&number));
        words.iter().any(is_format) && words.iter().any(is_earlier)
    };
    assert!(names_earlier("if self.log_format() >= 9 {") && names_earlier("const LOG_FORMAT_POOLS: u8 = 9;"));
    let mut found = Vec::new();
    for path in product()
        .into_iter()
        .flat_map(|name| rust_files(&root().join(name).join("src")))
    {
        let (name, code) = (relative(&path), code(&path));
        let lines = code.lines().take_while(|line| !line.starts_with("mod tests {"));
        let is_exempt = name.ends_with("/stored.rs") || name.contains("/tests");
        let earlier = lines.filter(|line| !is_exempt && names_earlier(line));
        found.extend(earlier.map(|line| format!("{name}: {}", line.trim())));
    }
    assert_none(found, "read old data in a module `stored`, and return current types");
}
