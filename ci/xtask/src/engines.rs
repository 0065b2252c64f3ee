//! Runs the scenarios on the simulator's other engines, turmoil and madsim, with the same checks.

use anyhow::Result;

use crate::scratch::Scratch;
use crate::shell::{Shell, word};

/// Runs `cargo test` with these arguments, by default for the tests in `engines.rs`. Without any, also sweeps fresh seeds.
///
/// # Errors
/// If a test or a seed fails.
pub fn run(shell: &Shell, arguments: &[String]) -> Result<()> {
    let scratch = Scratch::open(shell)?;
    scratch.reset()?;
    let mut words: Vec<&str> = arguments.iter().map(String::as_str).collect();
    if !words.contains(&"--test") {
        words.splice(..0, ["--test", "integration"]);
        if !words.contains(&"--") {
            words.push("--");
        }
        words.extend(["--include-ignored", "engines::"]);
    }
    scratch.cargo("test", &words)?;
    if !arguments.is_empty() {
        return Ok(());
    }
    // The tests use fixed seeds. These are different for each commit.
    let simulator = scratch.simulator("dev");
    shell.run(&[
        word(&simulator)?,
        "--engine",
        "turmoil",
        "sweep",
        "swarm",
        "--fresh",
        "6",
    ])
}
