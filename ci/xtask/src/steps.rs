//! The steps of the gate, fast ones first.
//!
//! The order suits two cores: compilers and simulations run at a low priority beside the checks that mostly wait for servers.
//! At most two of the large suites run at a time, or their browsers and servers miss deadlines.

mod builds;

use anyhow::{Result, ensure};

use crate::shell::{Shell, root, word};
use crate::step::{Skipped, Step};
use crate::{coverage, engines, planted};
pub use builds::{WHOLE, gate_shell};
use builds::{built, with_rocksdb, with_server};

/// The steps of `cargo xtask quick`.
pub const QUICK: [&str; 6] = ["format", "tidy", "patches", "unit", "http", "directed"];

const SERVER: &[&str] = &["build-server"];
const BOTH_BUILDS: &[&str] = &["build", "build-server"];
const ENGINE_FILES: &[&str] = &[
    "ci/xtask/src/engines.rs",
    "sim/src/adapter/",
    "scenarios/tests/integration/engines.rs",
];
/// Browsers and containers would take the time that these give their servers.
const PROTOCOL_CHECKS: &[&str] = &["tools", "conformance", "openapi", "proxies", "differential"];

/// All steps, in the order in which they start.
#[rustfmt::skip]
pub const STEPS: &[Step] = &[
    Step::new("format", "Rust code is formatted", |shell| shell.run(&["cargo", "fmt", "--all", "--check"])),
    Step::new("tidy", "dependency rules, documents, licences and features", tidy),
    Step::new("advisories", "known vulnerabilities of dependencies", advisories),
    Step::new("workflows", "actionlint accepts the GitHub Actions workflows", workflows),
    Step::new("patches", "every seeded bug still applies, and every corpus entry has a revert", planted::check),
    Step::new("tools", "RocksDB and the downloads of the selected steps", tools).in_background(),
    Step::new("build", "the README's test command compiles without warnings or lints", builds::tests),
    Step::new("unit", "unit tests, unoptimised", |shell| quick_test(shell, &["--lib", "--bins"])).only_by_name(),
    Step::new("http", "HTTP tests, unoptimised", |shell| quick_test(shell, &["--test", "http"])).only_by_name(),
    Step::new("directed", "directed simulations, unoptimised", directed).only_by_name(),
    Step::new("determinism", "a seed gives the same run in two processes", determinism).needs(&["build"]),
    Step::new("build-server", "the server and its tests compile without lints", builds::server).in_background()
        .installs(&["ci/build/prepare clang", "OPT=0 ci/rocksdb"]),
    Step::new("test", "the README's test command, with the slow tests", readme_tests).needs(&["build"]).after(SERVER).in_background(),
    Step::new("second-seeds", "a second seed of every scenario, which gives the same run in two processes", second_seeds).needs(&["build"]).after(&["test"]).in_background()
        .only_in_full(&["sim/src/", "scenarios/src/", "scenarios/tests/smoke.rs"]),
    Step::new("fresh-seeds", "one seed per scenario, different for each commit", fresh_seeds).needs(&["build"]).after(&["test"]).in_background()
        .only_in_full(&[]),
    Step::new("linearizability", "an independent checker agrees on linearizability", linearizability).needs(&["build"]),
    Step::new("build-engines", "the simulator compiles with openraft's validation", build_engines).after(&["build-server", "test"]).in_background()
        .only_in_full(&[]),
    // It mostly waits, like the next step, so both leave the cores to the simulations.
    Step::new("typescript", "the packed TypeScript client with three nodes that are killed, in Node.js and a browser", |shell| script(shell, "ci/suites/typescript-client/run")).needs(SERVER).after(&["tools"]).in_background()
        .installs(&["ci/suites/typescript-client/run install"]),
    Step::new("processes", "the CLI, RocksDB and S3 contracts, and real servers that are killed", processes).needs(SERVER).after(&["tools"])
        .installs(&["ci/harness/s3/moto install"]),
    Step::new("sdk-and-rocks", "simulations with the AWS SDK and with RocksDB", sdk_and_rocks).needs(SERVER).in_background()
        .only_in_full(&["sim/src/s3/", "sim/src/index/reference.rs", "sim/tests/s3/", "sim/tests/rocks_", "scenarios/tests/sdk.rs", "scenarios/tests/rocks_", "storage/s3/src/", "storage/rocks/src/"]),
    Step::new("cross", "the workspace compiles for other platforms", cross).after(&["tools", "test"]).in_background()
        .only_in_full(&["ci/cross/", "ci/rocksdb", "Cargo.lock"]).installs(&["ci/cross/run install"]),
    Step::new("doc-links", "rustdoc resolves every link in the documentation of the crates", doc_links).after(&["tools", "test", "cross"]).in_background()
        .only_in_full(&[]).installs(&["ci/build/prepare"]),
    Step::new("quick-build", "the server of `cargo run` links with its reduced RocksDB", quick_build).after(&["tools", "test", "doc-links"]).in_background()
        .only_in_full(&["ci/rocksdb", "ci/serve", "ci/build/serve.toml", "storage/rocks/src/", "Cargo.lock"]).installs(&["ci/build/prepare"]),
    Step::new("reports", "report pages of simulations, in a browser", reports).needs(&["build"]).after(&["tools"])
        .installs(&["ci/build/browser"]),
    Step::new("lint-scripts", "ESLint, ShellCheck, ruff and mypy", lint_scripts).after(&["tools"]).in_background()
        .installs(&["ci/suites/lint/run install"]),
    Step::new("first-steps", "the first commands of the README", |shell| script(shell, "ci/suites/guides/first-steps")).needs(SERVER),
    Step::new("guides", "the shell examples of the user guides", |shell| script(shell, "ci/suites/guides/run")).needs(SERVER)
        .installs(&["ci/suites/guides/run install"]),
    Step::new("conformance", "the official suite on one node, on a cluster, through an edge node, and during a failure", |shell| script(shell, "ci/suites/conformance/run")).needs(SERVER).in_background()
        .installs(&["ci/suites/conformance/run install"]),
    Step::new("openapi", "a server matches its OpenAPI description", |shell| script(shell, "ci/suites/openapi/run")).needs(SERVER).in_background()
        .installs(&["ci/suites/openapi/run install"]),
    Step::new("proxies", "nginx, Caddy and a browser's EventSource", |shell| script(shell, "ci/suites/proxies/run")).needs(SERVER).in_background()
        .installs(&["ci/build/prepare proxies", "ci/build/browser"]),
    Step::new("differential", "Holdfast and the reference server agree, except for listed differences", differential).needs(SERVER).in_background()
        .installs(&["ci/differential/run install"]),
    Step::new("reference", "the checkers accept the reference server", reference).needs(&["build"]),
    Step::new("console", "the console, in a browser", |shell| script(shell, "ci/suites/console/run")).needs(SERVER).after(PROTOCOL_CHECKS).in_background()
        .installs(&["ci/suites/console/run install"]),
    Step::new("packages", "packages under systemd, and containers", |shell| script(shell, "ci/release/deployment/run")).needs(SERVER).after(PROTOCOL_CHECKS).in_background()
        .only_in_full(&["ci/package", "ci/release/deployment/", "packaging/", "Dockerfile", "docs/operations/sizing.md", "docs/operations/security.md"]).installs(&["ci/build/prepare packages", "ci/package install", "ci/release/deployment/debian"]),
    Step::new("kubernetes", "the Helm chart and the manifest on a real control plane", |shell| script(shell, "ci/release/deployment/control-plane")).needs(SERVER).after(&["packages"]).in_background()
        .only_in_full(&["ci/release/deployment/", "packaging/"]).installs(&["ci/release/deployment/control-plane install"]),
    Step::new("server-packages", "the wheel and the npm package of the server, and their test helpers", |shell| script(shell, "ci/release/wheel-and-npm/run")).needs(SERVER).after(PROTOCOL_CHECKS).in_background()
        .installs(&["ci/server-packages/build install"]),
    Step::new("monitoring", "alert rules and dashboard, with Prometheus", |shell| script(shell, "ci/suites/monitoring/run")).needs(SERVER).after(PROTOCOL_CHECKS).in_background()
        .installs(&["ci/suites/monitoring/run install"]),
    Step::new("examples", "examples, clients and guides", |shell| script(shell, "ci/suites/examples/run")).needs(SERVER).after(&["console"]).in_background()
        .installs(&["ci/suites/examples/run install"]),
    Step::new("chat-recovery", "the example chat-workers across an undo, a rollback and a move", chat_recovery)
        .needs(SERVER).after(&["examples"]).in_background()
        .only_in_full(&["ci/suites/examples/recovery.mjs", "examples/chat-workers/"])
        .installs(&["ci/suites/examples/run install", "ci/harness/s3/moto install"]),
    Step::new("ecosystem", "the official state package, and the requests of Electric Agents and the official proxy", |shell| script(shell, "ci/suites/ecosystem/run")).needs(SERVER).after(PROTOCOL_CHECKS).in_background()
        .installs(&["ci/suites/ecosystem/run install"]),
    Step::new("recipes", "the recipes for model SDKs and the chat guide, with the released packages and a mock provider", |shell| script(shell, "ci/recipes/run")).needs(SERVER).after(&["tools", "server-packages"]).in_background()
        .installs(&["ci/recipes/run install"]),
    Step::new("next", "the example with Next.js and useChat in a browser, and the client in the Edge runtime", |shell| script(shell, "ci/suites/next-chat/run")).needs(SERVER).after(&["tools", "recipes"]).in_background()
        .only_in_full(&["ci/suites/next-chat/", "examples/next-chat/", "clients/typescript/src/"]).installs(&["ci/suites/next-chat/run install"]),
    Step::new("stores", "tiering, the audit and a restore on MinIO and SeaweedFS", stores).needs(SERVER).after(&["monitoring"]).in_background()
        .only_in_full(&["ci/suites/object-stores/", "storage/s3/src/"]).installs(&["ci/suites/object-stores/run install"]),
    Step::new("ceph", "the S3 contract and restores on Ceph", |shell| with_rocksdb(shell)?.run(&["ci/suites/ceph/run"])).only_by_name(),
    Step::new("python", "the built Python client: lints, types, installation, tests, and its example in a browser", |shell| script(shell, "ci/suites/python-client/run")).needs(SERVER).after(&["ecosystem", "recipes"]).in_background()
        .installs(&["ci/suites/python-client/run install"]),
    Step::new("python-faults", "both APIs of the Python client and its README in the black-box suite", |shell| with_server(shell)?.run(&["ci/suites/python-client/run", "faults"])).needs(SERVER).after(&["python"]).in_background()
        .only_in_full(&["clients/python/", "ci/suites/python-client/", "ci/suites/client-faults/"]).installs(&["ci/suites/python-client/run install"]),
    Step::new("clients", "the black-box suite: the TypeScript client and the READMEs under faults, in Node.js and a browser", |shell| script(shell, "ci/suites/client-faults/run")).needs(SERVER).after(&["tools", "monitoring", "ecosystem", "server-packages", "examples"]).in_background()
        .installs(&["ci/suites/client-faults/run install"]),
    Step::new("client-runtimes", "the same suite in Bun, Deno and workerd", client_runtimes).needs(SERVER).after(&["tools", "clients"]).in_background()
        .only_in_full(&["clients/typescript/src/"]).installs(&["ci/suites/client-faults/run install bun deno workerd"]),
    Step::new("compatibility", "the guides of the previous release, and an upgrade from it", |shell| script(shell, "ci/release/compatibility/run")).needs(SERVER).after(&["tools", "guides", "examples", "clients"]).in_background()
        .only_in_full(&["ci/release/compatibility/"]).installs(&["ci/release/compatibility/run install"]),
    // It fills disks as fast as it can, so only simulations run beside it.
    Step::new("cluster", "seven servers whose processes, links, disks, clocks and zones fail while replicas move", cluster).needs(BOTH_BUILDS).after(&["clients", "client-runtimes", "packages", "kubernetes", "monitoring", "stores", "examples", "chat-recovery", "typescript", "ecosystem", "next", "python", "python-faults", "compatibility"]).in_background()
        .only_in_full(&["jepsen/src/runner/"]).installs(&["ci/build/prepare cluster"]),
    Step::new("engines", "all scenarios on turmoil and madsim", |shell| engines::run(&shell.nice(19), &[])).needs(&["build-engines"])
        .only_in_full(ENGINE_FILES),
    Step::new("planted", "the simulator finds two seeded bugs, different for each commit", |shell| planted::run_with(&shell.nice(19), "--few")).after(&["build-engines"])
        .only_in_full(&["ci/xtask/src/planted.rs", "ci/xtask/src/bugs.rs", "ci/xtask/src/scratch.rs"]),
    Step::new("coverage", "the seeds of `swarm` reach every function that is not listed as unreached", |shell| coverage::check(&shell.nice(19))).after(&["build"])
        .only_in_full(&["ci/xtask/src/coverage"]),
    Step::new("reverts", "regression tests and corpus entries fail without their fixes", |shell| planted::run_with(&shell.nice(19), "--reverts")).after(&["planted"])
        .only_in_full(&["ci/xtask/src/reverts.rs", "scenarios/corpus/", "scenarios/planted/reverts/"]),
];

/// The test with which the step `determinism` precedes all others.
const DETERMINISM: &str = "in_the_swarm";

/// The README's test command, with more arguments.
fn test(shell: &Shell, arguments: &[&str]) -> Result<()> {
    shell.run(&[&["cargo", "test", builds::TESTED], arguments].concat())
}

/// The same with incremental compilation. It shares the dependencies with the gate's build.
fn quick_test(shell: &Shell, arguments: &[&str]) -> Result<()> {
    let shell = shell.with("RUSTC_WORKSPACE_WRAPPER", root().join("ci/build/clippy-quick"));
    test(&shell.with("CARGO_INCREMENTAL", "1"), arguments)
}

fn readme_tests(shell: &Shell) -> Result<()> {
    test(&shell.nice(10), &["--no-fail-fast", "--", "--skip", DETERMINISM])
}

fn second_seeds(shell: &Shell) -> Result<()> {
    test(&shell.nice(19), &["--test", "smoke", "--", "--ignored"])
}

fn determinism(shell: &Shell) -> Result<()> {
    test(shell, &["--test", "integration", "--", DETERMINISM])
}

fn directed(shell: &Shell) -> Result<()> {
    quick_test(shell, &["--test", "integration", "--", "directed::"])
}

fn tidy(shell: &Shell) -> Result<()> {
    // With the profile of this program, whose dependencies are compiled already.
    shell.run(&["cargo", "test", "--quiet", "--profile", "xtask", "--package", "ci"])
}

fn advisories(shell: &Shell) -> Result<()> {
    for (prerequisite, reason) in [
        ("command -v cargo-deny", "cargo-deny is not installed"),
        ("cargo deny fetch db", "the database of advisories cannot be fetched"),
    ] {
        ensure!(shell.capture(&["sh", "-c", prerequisite])?.0.success(), Skipped(reason));
    }
    shell.run(&["cargo", "deny", "check", "advisories", "sources"])
}

fn workflows(shell: &Shell) -> Result<()> {
    let (status, _) = shell.capture(&["sh", "-c", "command -v actionlint || command -v micromamba"])?;
    ensure!(status.success(), Skipped("needs actionlint or micromamba"));
    shell.run(&["ci/suites/lint/workflows"])
}

/// Alone, it installs what all steps need.
fn tools(shell: &Shell) -> Result<()> {
    let is_selected = |step: &&Step| shell.steps.len() == 1 || shell.steps.contains(&step.name);
    let commands = STEPS.iter().filter(is_selected).flat_map(|step| step.installs);
    builds::install(shell, &commands.copied().collect::<Vec<_>>())
}

fn fresh_seeds(shell: &Shell) -> Result<()> {
    // The timeout is in wall time, and this step gets only the CPU that the others leave.
    shell
        .nice(19)
        .run(&[word(&built("sim"))?, "sweep", "--fresh=1", "--timeout=900"])
}

fn linearizability(shell: &Shell) -> Result<()> {
    let shell = shell.with("SIM", built("sim"));
    let shell = shell.with("OPINION", built("examples/second_opinion"));
    shell.run(&["ci/suites/checkers/linearizability"])
}

fn build_engines(shell: &Shell) -> Result<()> {
    engines::run(&shell.nice(19), &["--no-run".into()])
}

fn processes(shell: &Shell) -> Result<()> {
    whole_tests(shell, builds::PROCESS_TESTS)
}

fn sdk_and_rocks(shell: &Shell) -> Result<()> {
    whole_tests(&shell.nice(19), builds::SIMULATION_TESTS)
}

fn whole_tests(shell: &Shell, targets: &[&str]) -> Result<()> {
    with_rocksdb(shell)?.run(&[&["cargo", "test", "--no-fail-fast"], &WHOLE[..], targets].concat())
}

/// Runs a check that starts its own servers.
fn script(shell: &Shell, path: &str) -> Result<()> {
    with_server(shell)?.run(&[path])
}

fn lint_scripts(shell: &Shell) -> Result<()> {
    shell
        .with("CARGO_TARGET_DIR", builds::whole_target())
        .run(&["ci/suites/lint/run"])
}

fn client_runtimes(shell: &Shell) -> Result<()> {
    with_server(shell)?.run(&["ci/suites/client-faults/run", "--seed", "2", "bun", "deno", "workerd"])
}

fn cross(shell: &Shell) -> Result<()> {
    let shell = shell.nice(19).with("CARGO_TARGET_DIR", builds::whole_target());
    shell.run(&["ci/cross/run"])
}

fn doc_links(shell: &Shell) -> Result<()> {
    // With private items, because most documentation is of those. Clippy is left to the builds.
    let shell = shell.nice(19).without("RUSTC_WORKSPACE_WRAPPER");
    let shell = shell.with(
        "RUSTDOCFLAGS",
        "-D rustdoc::broken_intra_doc_links -A rustdoc::private_intra_doc_links",
    );
    let command = ["cargo", "doc", "--no-deps", "--document-private-items", "--keep-going"];
    with_rocksdb(&shell)?.run(&[&command[..], &WHOLE].concat())
}

fn quick_build(shell: &Shell) -> Result<()> {
    // As a user builds it. With either of the last two variables, the script would skip what is to be checked.
    let shell = shell.nice(19).without("RUSTC_WORKSPACE_WRAPPER");
    let shell = shell.without("HOLDFAST").without("ROCKSDB_LIB_DIR");
    shell.run(&["ci/serve", "--build-only"])
}

fn reports(shell: &Shell) -> Result<()> {
    let shell = shell.with("CARGO_TARGET_DIR", builds::whole_target());
    let shell = shell.with("SIM", built("sim"));
    let shell = shell.with("CHECKER", built("examples/judge_a_history"));
    shell.run(&["ci/suites/checkers/report-pages"])
}

fn reference(shell: &Shell) -> Result<()> {
    let shell = shell.with("CARGO_TARGET_DIR", builds::whole_target());
    let shell = shell.with("CHECKER", built("examples/judge_a_server"));
    shell.run(&["ci/suites/checkers/reference-server"])
}

fn differential(shell: &Shell) -> Result<()> {
    let shell = with_server(shell)?;
    let shell = shell.with("DIFFERENTIAL", builds::test_binary(&shell, "--test", "differential")?);
    let shell = shell.with("CLI", builds::test_binary(&shell, "--bin", "holdfast")?);
    shell.run(&["ci/differential/run", "--seeds", "300"])
}

fn stores(shell: &Shell) -> Result<()> {
    let shell = with_server(shell)?;
    let shell = shell.with("KILL9", builds::test_binary(&shell, "--test", "kill9")?);
    shell.run(&["ci/suites/object-stores/run"])
}

fn chat_recovery(shell: &Shell) -> Result<()> {
    with_server(shell)?.run(&["ci/suites/examples/run", "chat-recovery"])
}

fn cluster(shell: &Shell) -> Result<()> {
    let (jepsen, server) = (built("jepsen"), builds::server_binary());
    let arguments = ["test", "--nodes", "7", "--minutes", "2", "--program", word(&server)?];
    with_server(shell)?.run(&[&[word(&jepsen)?], &arguments[..]].concat())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_unique_inputs_exist_and_every_predecessor_is_an_earlier_step() {
        for (position, step) in STEPS.iter().enumerate() {
            let is_earlier = |name: &str| STEPS[..position].iter().any(|earlier| earlier.name == name);
            assert!(!is_earlier(step.name), "{}", step.name);
            for name in step.needs.iter().chain(step.after) {
                assert!(is_earlier(name), "{} follows {name}", step.name);
            }
        }
        for input in STEPS.iter().flat_map(|step| step.inputs) {
            let files = Shell::default().read(&["git", "ls-files", &format!("{input}*")]);
            assert_ne!(files.unwrap(), "", "no path begins with {input}");
        }
        assert!(QUICK.iter().all(|name| STEPS.iter().any(|step| step.name == *name)));
    }
}
