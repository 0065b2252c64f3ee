//! Measures with `cargo-llvm-cov` which functions of `node` the simulator executes, and keeps the list of those that it
//! does not reach.

mod list;
mod source;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::PathBuf;

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use crate::scratch::reuse_dependencies;
use crate::shell::{Shell, root};
use list::{BATCHES, List};
use source::Source;

const SEEDS_PER_BATCH: u64 = 10;

/// The long help of the command.
pub const HELP: &str = "\
Measure which functions and lines of `node` 300 seeds of `swarm` execute.

It builds an instrumented simulator, runs the seeds in batches of ten, and writes target/coverage/html/. A function is
a `fn` with a body outside of tests and macros; its closures belong to it.

With the default number of batches, the result is compared with ci/xtask/src/coverage/unreached.toml. The command
fails if no batch reaches a function that is not listed, or most batches reach one that is. Every change shifts the
seeds, so the list also has the functions that only a few batches reach.

It installs cargo-llvm-cov and rustup's llvm-tools if they are missing.";

/// The command line.
#[derive(clap::Args)]
pub struct Arguments {
    /// Rewrite the list of unreached functions. New ones are added to its group `not-yet`.
    #[arg(long, conflicts_with = "batches")]
    update: bool,
    /// The number of batches.
    #[arg(long, default_value_t = BATCHES, value_parser = clap::value_parser!(u64).range(1..))]
    batches: u64,
    /// The number of parallel runs.
    #[arg(long, env = "JOBS", default_value_t = 2)]
    jobs: usize,
}

/// The step of the gate.
///
/// # Errors
/// As [`run`].
pub fn check(shell: &Shell) -> Result<()> {
    let arguments = Arguments {
        update: false,
        batches: BATCHES,
        jobs: 2,
    };
    run(shell, &arguments)
}

/// The entries of the list of unreached functions that are wrong whatever the simulator reaches.
///
/// # Errors
/// If the list or the sources cannot be read.
pub fn invalid_entries() -> Result<Vec<String>> {
    let source = Source::of_crates(&list::CRATES)?;
    let names = source.functions.iter().map(ToString::to_string).collect();
    Ok(List::load()?.invalid_entries(&names))
}

/// Measures the coverage, writes the report, and checks or updates the list.
///
/// # Errors
/// If the build or a seed fails, or the list is out of date.
pub fn run(shell: &Shell, arguments: &Arguments) -> Result<()> {
    // Read first, so that edits during the measurement do not shift the lines.
    let source = Source::of_crates(&list::CRATES)?;
    let tool = Tool::install(shell)?;
    tool.build()?;
    let failures = tool.simulate(arguments)?;

    let mut counts = vec![0; source.functions.len()];
    for batch in 0..arguments.batches {
        for function in executed_functions(&tool.report(batch..batch + 1, &["--lcov"])?, &source)? {
            counts[function] += 1;
        }
    }
    let unreached = counts.iter().filter(|count| **count == 0).count();
    ensure!(unreached < counts.len(), "the simulator is not instrumented");
    tool.report(0..arguments.batches, &["--html", "--output-dir=target/coverage"])?;
    shell.print(format_args!(
        "{unreached} of {} functions are not reached.",
        counts.len()
    ));

    let mut by_name = BTreeMap::new();
    for (function, count) in source.functions.iter().zip(counts) {
        // Functions in different blocks of one function can share a name. Neither may hide the other.
        let least = by_name.entry(function.to_string()).or_insert(count);
        *least = count.min(*least);
    }
    if arguments.batches == BATCHES {
        list::apply(shell, &by_name, arguments.update)?;
    }
    ensure!(failures.is_empty(), "seeds have failed:\n{}", failures.join("\n"));
    Ok(())
}

/// `cargo-llvm-cov`, with a target directory of its own.
struct Tool {
    shell: Shell,
    target: PathBuf,
}

impl Tool {
    fn install(shell: &Shell) -> Result<Self> {
        if !shell.capture(&["sh", "-c", "command -v cargo-llvm-cov"])?.0.success() {
            shell.run(&["cargo", "install", "--quiet", "--locked", "cargo-llvm-cov"])?;
        }
        let target = root().join("target/coverage");
        reuse_dependencies(shell, &target)?;
        let shell = shell
            .with("CARGO_TARGET_DIR", &target)
            .with("CARGO_LLVM_COV_SETUP", "yes");
        Ok(Self { shell, target })
    }

    /// Runs a command in the environment that makes Cargo instrument the workspace.
    fn read(&self, words: &[&str]) -> Result<String> {
        let script = r#"eval "$(cargo llvm-cov show-env --sh --no-cfg-coverage)" && exec "$@""#;
        self.shell.read(&[&["sh", "-c", script, "sh"], words].concat())
    }

    fn build(&self) -> Result<()> {
        self.read(&["cargo", "llvm-cov", "clean", "--workspace"])?;
        let packages = ["--package=node*", "--package=scenarios", "--package=features"];
        let options = ["--quiet", "--bin=sim", "--features=sim", "--profile=test"];
        self.read(&[&["cargo", "build"], &packages[..], &options].concat())?;
        Ok(())
    }

    /// Runs each batch in a worker of the simulator, and returns the failed seeds. A sweep would kill its workers,
    /// which then write no profile.
    fn simulate(&self, arguments: &Arguments) -> Result<Vec<String>> {
        let (last_batch, last_seed, jobs) = (arguments.batches - 1, SEEDS_PER_BATCH - 1, arguments.jobs);
        let seeds = format!("seq -f 'swarm %g' $(($0 * {SEEDS_PER_BATCH})) $(($0 * {SEEDS_PER_BATCH} + {last_seed}))");
        let batch = format!("{seeds} | LLVM_PROFILE_FILE=$0.batch debug/sim work >$0.jsonl");
        let all = format!(r#"seq 0 {last_batch} | xargs -n 1 -P {jobs} sh -c "$0""#);
        self.shell.within(&self.target).run(&["sh", "-c", &all, &batch])?;
        let mut failures = Vec::new();
        for batch in 0..arguments.batches {
            for line in fs::read_to_string(self.target.join(format!("{batch}.jsonl")))?.lines() {
                let result: Value = serde_json::from_str(line)?;
                let failed = result
                    .get("failed")
                    .context("a result does not say whether it failed")?;
                if !failed.is_null() {
                    failures.push(format!("cargo sim run swarm --seed {}: {failed}", result["seed"]));
                }
            }
        }
        Ok(failures)
    }

    /// Reports on some batches. The tool reads every `.profraw` file, so only theirs get such a name.
    fn report(&self, batches: std::ops::Range<u64>, options: &[&str]) -> Result<String> {
        self.read(&["cargo", "llvm-cov", "clean", "--profraw-only"])?;
        for batch in batches {
            let profile = self.target.join(format!("{batch}.batch"));
            fs::hard_link(&profile, profile.with_extension("profraw"))?;
        }
        self.read(&[&["cargo", "llvm-cov", "report", "--package=node*"], options].concat())
    }
}

/// The positions in `source` of the functions of which a report in the format of lcov shows a symbol as executed. A
/// symbol is a closure, the body of an `async fn`, or one instance of a function.
fn executed_functions(report: &str, source: &Source) -> Result<BTreeSet<usize>> {
    let prefix = format!("{}/", root().display());
    let (mut file, mut first_lines, mut executed) = ("", BTreeMap::new(), BTreeSet::new());
    for line in report.lines() {
        let (key, value) = line.split_once(':').unwrap_or_default();
        match (key, value.split_once(',')) {
            ("SF", _) => file = value.trim_start_matches(&prefix),
            ("FN", Some((number, symbol))) => drop(first_lines.insert(symbol, number.parse()?)),
            ("FNDA", Some((count, symbol))) if count != "0" => {
                executed.extend(source.function_at(file, first_lines[symbol]));
            }
            _ => {}
        }
    }
    Ok(executed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_function_is_executed_if_one_of_its_instances_is() {
        let mut source = Source::default();
        let text = "derive!();\nfn generic<T>() {}\nfn unused() {}";
        source.add_file("node/src/a.rs", text).unwrap();
        let report = format!(
            "SF:{0}/node/src/a.rs\nFN:1,derived\nFN:2,for_u8\nFN:2,for_u16\nFN:3,unused\n\
             FNDA:1,derived\nFNDA:0,for_u8\nFNDA:7,for_u16\nFNDA:0,unused\nend_of_record\n\
             SF:{0}/sim/src/a.rs\nFN:3,other\nFNDA:1,other\nend_of_record\n",
            root().display()
        );
        assert_eq!(executed_functions(&report, &source).unwrap(), [0].into());
    }
}
