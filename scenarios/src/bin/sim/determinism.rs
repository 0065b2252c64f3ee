//! The determinism check: one seed in two processes must give the same trace, to the byte.

use std::io::{BufRead, BufReader};
use std::process::{Child, Command, Stdio};

use anyhow::{Context, Result, bail, ensure};
use scenarios::engine::EngineKind;

use super::input;

/// Whether both traces are the same.
///
/// # Errors
/// When they can't be compared.
pub(crate) fn check(engine: EngineKind, name: &str, seed: u64) -> Result<bool> {
    input::scenario(name, seed)?;
    let start = || {
        Command::new(std::env::current_exe()?)
            .args(["--engine", engine.name(), "run", name, "--trace", "--seed"])
            .arg(seed.to_string())
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()
    };
    let start = || start().context("cannot start a process");
    let (mut one, mut other) = (start()?, start()?);
    let lines = |child: &mut Child| {
        let out = child.stdout.take().context("cannot read the trace")?;
        anyhow::Ok(BufReader::new(out).lines().map_while(Result::ok))
    };
    let (mut ones, mut others) = (lines(&mut one)?, lines(&mut other)?);
    let (mut same, mut events) = (0_u64, 0_u64);
    let difference = loop {
        match (ones.next(), others.next()) {
            (None, None) => break None,
            (Some(line), Some(against)) if line == against => {
                same += 1;
                events += u64::from(is_event(&line));
            }
            (line, against) => break Some([line, against].map(|line| line.unwrap_or("(end)".into()))),
        }
    };
    if let Some([line, against]) = difference {
        for child in [&mut one, &mut other] {
            // It may have ended already.
            let _ = child.kill();
            let _ = child.wait();
        }
        println!("  {name}, seed {seed}: the traces diverge after {same} lines:\n    {line}\n    {against}");
        return Ok(false);
    }
    // Two processes that panic alike, or print nothing, have identical traces, too.
    for child in [&mut one, &mut other] {
        let status = child.wait().context("cannot wait for a process")?;
        ensure!(
            matches!(status.code(), Some(0 | 1)),
            "{name}, seed {seed}: a process failed ({status})"
        );
    }
    if events == 0 {
        bail!("{name}, seed {seed}: the trace has {same} lines, but no events");
    }
    println!("  {name}, seed {seed}: two identical traces of {same} lines");
    Ok(true)
}

/// Whether a line is one of the trace, which begins with the time, and not of the report after it.
fn is_event(line: &str) -> bool {
    let time = line.trim_start().split(' ').next();
    let time = time.and_then(|time| time.split_once('.'));
    time.is_some_and(|(s, ns)| s.parse::<u64>().is_ok() && ns.len() == 9 && ns.parse::<u64>().is_ok())
}
