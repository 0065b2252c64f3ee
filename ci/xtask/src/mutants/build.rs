//! Builds the simulator and the tests with a sample of mutants, in the scratch copy.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use serde::Deserialize;

use super::instrument;
use super::sample::{self, Compiled, Compiler, Location};
use super::sites::Mutant;
use crate::scratch::Scratch;
use crate::shell::{Shell, root};
use crate::test_programs::TestProgram;

/// A line of `cargo --message-format=json`.
#[derive(Deserialize)]
struct CargoMessage {
    message: Diagnostic,
}

#[derive(Deserialize)]
struct Diagnostic {
    level: String,
    rendered: Option<String>,
    spans: Vec<Span>,
    children: Vec<Diagnostic>,
}

#[derive(Deserialize)]
struct Span {
    file_name: String,
    line_start: usize,
}

/// Returns the simulator in `directory` and its sample, in the order of the switches. Builds it unless it exists.
///
/// # Errors
/// If it cannot be built.
pub(super) fn simulator<'a>(
    shell: &Shell,
    directory: &Path,
    candidates: &'a [Mutant],
    count: usize,
    profile: &str,
) -> Result<(PathBuf, Vec<&'a Mutant>)> {
    let (program, manifest) = (directory.join("sim"), directory.join("sample.txt"));
    if let Ok(keys) = fs::read_to_string(&manifest) {
        let find = |key| {
            candidates
                .iter()
                .find(|mutant| mutant.key == key)
                .context("sample.txt has an unknown mutant")
        };
        return Ok((program, keys.lines().map(find).collect::<Result<_>>()?));
    }
    let mut cargo = Cargo {
        scratch: Scratch::open(shell)?,
        profile,
        errors: directory.join("errors.txt"),
    };
    let built = sample::build(candidates, count, &mut cargo);
    let (sample, skipped) =
        built.with_context(|| format!("cannot build the sample; see {}", cargo.errors.display()))?;
    for mutant in skipped {
        shell.print(format_args!("skipped because of a compile error: {}", mutant.key));
    }
    fs::copy(cargo.scratch.simulator(profile), &program)?;
    // Written last, and atomically: it marks the build as complete.
    let unfinished = manifest.with_extension("tmp");
    fs::write(
        &unfinished,
        sample
            .iter()
            .map(|mutant| mutant.key.clone() + "\n")
            .collect::<String>(),
    )?;
    fs::rename(unfinished, manifest)?;
    Ok((program, sample))
}

/// Builds the unit tests of the mutated crates, the HTTP tests, and those of the journal.
///
/// # Errors
/// If they do not compile.
pub(super) fn tests(shell: &Shell, sample: &[&Mutant]) -> Result<Vec<TestProgram>> {
    let scratch = Scratch::open(shell)?;
    instrument(&scratch, sample)?;
    TestProgram::build(&scratch, &[])
}

struct Cargo<'a> {
    scratch: Scratch,
    profile: &'a str,
    /// Receives the errors of the last compilation that failed.
    errors: PathBuf,
}

/// Writes the sources with a sample to the scratch copy.
fn instrument(scratch: &Scratch, sample: &[&Mutant]) -> Result<()> {
    let mut files: BTreeMap<String, Vec<(usize, &Mutant)>> = BTreeMap::new();
    for (number, mutant) in sample.iter().enumerate() {
        files.entry(mutant.file.clone()).or_default().push((number, mutant));
    }
    let roots: BTreeSet<String> = sample.iter().map(|mutant| mutant.crate_root()).collect();
    roots.iter().for_each(|file| _ = files.entry(file.clone()).or_default());
    scratch.reset()?;
    for (file, mutants) in files {
        let mut source = instrument::file(&fs::read_to_string(root().join(&file))?, &mutants);
        if roots.contains(&file) {
            source = instrument::crate_root(&source, sample.len());
        }
        fs::write(scratch.tree().join(file), source)?;
    }
    Ok(())
}

fn shell_of(scratch: &Scratch) -> Shell {
    scratch.shell.without("RUSTC_WORKSPACE_WRAPPER")
}

impl Cargo<'_> {
    fn run(&self, subcommand: &str, sample: &[&Mutant]) -> Result<Compiled> {
        instrument(&self.scratch, sample)?;
        let shell = shell_of(&self.scratch);
        shell.print(format_args!("cargo {subcommand} with {} mutants", sample.len()));
        let mut words = vec![
            "cargo",
            subcommand,
            "--quiet",
            "--message-format=json",
            "--profile",
            self.profile,
        ];
        words.extend(["--package=scenarios", "--features=sim,quiet", "--bin=sim"]);
        let (status, output) = shell.capture(&words)?;
        if status.success() {
            return Ok(Ok(()));
        }
        let errors = errors(&output);
        let rendered = errors.iter().filter_map(|error| error.rendered.as_deref());
        fs::write(&self.errors, rendered.collect::<String>())?;
        Ok(Err(errors.iter().map(locations).collect()))
    }
}

impl Compiler for Cargo<'_> {
    fn build(&mut self, sample: &[&Mutant]) -> Result<Compiled> {
        // That rejects a sample in a fraction of the time.
        match self.check(sample)? {
            Ok(()) => self.run("build", sample),
            errors => Ok(errors),
        }
    }

    fn check(&mut self, sample: &[&Mutant]) -> Result<Compiled> {
        self.run("check", sample)
    }
}

fn errors(output: &str) -> Vec<Diagnostic> {
    let messages = output
        .lines()
        .filter_map(|line| serde_json::from_str::<CargoMessage>(line).ok());
    messages
        .map(|line| line.message)
        .filter(|message| message.level == "error")
        .collect()
}

fn locations(error: &Diagnostic) -> Vec<Location> {
    let own = error.spans.iter().map(|span| Location {
        file: span.file_name.clone(),
        line: span.line_start,
    });
    own.chain(error.children.iter().flat_map(locations)).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn errors_have_the_locations_of_their_notes_too() {
        let diagnostic = |level, line, children| json!({ "level": level, "rendered": null, "spans": [{ "file_name": "a.rs", "line_start": line }], "children": children });
        let lines = [
            json!({ "reason": "compiler-artifact" }),
            json!({ "message": diagnostic("warning", 1, json!([])) }),
            json!({ "message": diagnostic("error", 2, json!([diagnostic("note", 3, json!([]))])) }),
        ];
        let output = lines.map(|line| line.to_string()).join("\n");
        let found: Vec<_> = errors(&output).iter().map(locations).collect();
        assert_eq!(
            found,
            [[2, 3].map(|line| Location {
                file: "a.rs".into(),
                line
            })]
        );
    }
}
