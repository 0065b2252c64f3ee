//! The report of a sample, and the list of equivalent mutants, which do not count towards the detection rate.

use std::collections::BTreeMap;
use std::fs;

use anyhow::{Context, Result, ensure};

use super::judge::Verdict;
use super::sites::Mutant;
use super::trial::Trial;
use crate::shell::root;

/// The file that lists equivalent mutants.
pub(super) const EQUIVALENTS: &str = "ci/xtask/src/mutants/equivalent.toml";

/// The keys of equivalent mutants, each with the reason.
pub(super) struct Equivalents(BTreeMap<String, String>);

impl Equivalents {
    /// # Errors
    /// If the file is invalid, or lists a key that none of `mutants` has.
    pub(super) fn load(mutants: &[Mutant]) -> Result<Self> {
        Self::parse(&fs::read_to_string(root().join(EQUIVALENTS))?, mutants).context(EQUIVALENTS)
    }

    fn parse(text: &str, mutants: &[Mutant]) -> Result<Self> {
        let reasons: BTreeMap<String, String> = toml::from_str(text)?;
        for (key, reason) in &reasons {
            let exists = mutants.iter().any(|mutant| mutant.key == *key);
            ensure!(exists, "no mutant has the key `{key}`; update or remove the entry");
            ensure!(!reason.is_empty(), "the entry `{key}` has no reason");
        }
        Ok(Self(reasons))
    }
}

/// The verdict and location of a mutant, then its key.
pub(super) fn line(mutant: &Mutant, verdict: &Verdict, equivalents: &Equivalents) -> String {
    let (word, detail) = match (verdict, equivalents.0.get(&mutant.key)) {
        (Verdict::Killed { trial, failure }, None) => ("killed", format!("{trial} {failure}")),
        (Verdict::Killed { trial, failure }, Some(_)) => {
            ("killed", format!("{trial} {failure}; remove it from {EQUIVALENTS}"))
        }
        (_, Some(reason)) => ("equivalent", reason.clone()),
        (Verdict::Survived { trials }, None) => ("survived", format!("runs and tests that it has passed: {trials}")),
        (Verdict::Unreached, None) => ("unreached", "nothing reaches it".to_owned()),
    };
    format!(
        "{word:<10} {}:{}: {detail}\n           {}",
        mutant.file, mutant.line, mutant.key
    )
}

/// The totals and the detection rates. Unreached mutants count as missed. `has_tests`: whether tests were run.
pub(super) fn summary(results: &[(&Mutant, Verdict)], equivalents: &Equivalents, has_tests: bool) -> String {
    let (mut by_runs, mut by_tests, mut survived, mut unreached, mut equivalent) = (0, 0, 0, 0, 0);
    for (mutant, verdict) in results {
        match verdict {
            Verdict::Killed {
                trial: Trial::Run(_), ..
            } => by_runs += 1,
            Verdict::Killed { .. } => by_tests += 1,
            _ if equivalents.0.contains_key(&mutant.key) => equivalent += 1,
            Verdict::Survived { .. } => survived += 1,
            Verdict::Unreached => unreached += 1,
        }
    }
    let killed: u32 = by_runs + by_tests;
    let counted = killed + survived + unreached;
    let rate = |killed: u32| {
        format!(
            "{killed} of {counted} ({} %)",
            (100 * killed).checked_div(counted).unwrap_or(0)
        )
    };
    let with_tests = if has_tests {
        rate(killed)
    } else {
        "not measured".to_owned()
    };
    format!(
        "{killed} killed, {survived} survived, {unreached} unreached, {equivalent} equivalent; \
         detection rate of the simulator: {}; of all tests: {with_tests}",
        rate(by_runs)
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::budget::Run;
    use crate::mutants::sites;

    #[test]
    fn only_equivalent_mutants_that_are_not_killed_are_left_out_of_the_rate() {
        let mutants = sites::of_file("a.rs", "fn f() { a(); b(); c(); d(); e(); }").unwrap();
        let listed = "'a.rs f: drop: a();' = 'wrong'\n'a.rs f: drop: e();' = 'only a hint'";
        let equivalents = Equivalents::parse(listed, &mutants).unwrap();
        let by = |trial| Verdict::Killed {
            trial,
            failure: "fails".into(),
        };
        let killed = || {
            by(Trial::Run(Run {
                scenario: "swarm".into(),
                seed: 0,
            }))
        };
        let verdicts = [
            killed(),
            by(Trial::Test {
                program: "http".into(),
                name: "any".into(),
            }),
            Verdict::Survived { trials: 1 },
            Verdict::Unreached,
            Verdict::Unreached,
        ];
        let results: Vec<_> = mutants.iter().zip(verdicts).collect();
        assert_eq!(
            summary(&results, &equivalents, true),
            "2 killed, 1 survived, 1 unreached, 1 equivalent; detection rate of the simulator: 1 of 4 (25 %); of all tests: 2 of 4 (50 %)"
        );
        assert!(line(&mutants[0], &killed(), &equivalents).contains("remove it from"));
        assert!(Equivalents::parse(listed, &mutants[1..]).is_err(), "a stale key");
    }
}
