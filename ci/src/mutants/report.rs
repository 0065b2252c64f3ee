//! The report of a sample, and the list of equivalent mutants, which do not count towards the detection rate.

use std::collections::BTreeMap;
use std::fs;

use anyhow::{Context, Result, ensure};

use super::judge::Verdict;
use super::sites::Mutant;
use crate::shell::root;

/// The file that lists equivalent mutants.
pub(super) const EQUIVALENTS: &str = "ci/src/mutants/equivalent.toml";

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
        (Verdict::Killed { run, property }, None) => ("killed", format!("{run} violates {property}")),
        (Verdict::Killed { run, property }, Some(_)) => (
            "killed",
            format!("{run} violates {property}; remove it from {EQUIVALENTS}"),
        ),
        (_, Some(reason)) => ("equivalent", reason.clone()),
        (Verdict::Survived { runs }, None) => ("survived", format!("runs that reach it: {runs}")),
        (Verdict::Unreached, None) => ("unreached", "no run reaches it".to_owned()),
    };
    format!(
        "{word:<10} {}:{}: {detail}\n           {}",
        mutant.file, mutant.line, mutant.key
    )
}

/// The totals and the detection rate. Unreached mutants count as missed.
pub(super) fn summary(results: &[(&Mutant, Verdict)], equivalents: &Equivalents) -> String {
    let (mut killed, mut survived, mut unreached, mut equivalent) = (0, 0, 0, 0);
    for (mutant, verdict) in results {
        match verdict {
            Verdict::Killed { .. } => killed += 1,
            _ if equivalents.0.contains_key(&mutant.key) => equivalent += 1,
            Verdict::Survived { .. } => survived += 1,
            Verdict::Unreached => unreached += 1,
        }
    }
    let counted: u32 = killed + survived + unreached;
    let rate = (100 * killed)
        .checked_div(counted)
        .map_or("none".to_owned(), |percent| format!("{percent} %"));
    format!(
        "{killed} killed, {survived} survived, {unreached} unreached, {equivalent} equivalent; \
         detection rate: {killed} of {counted} ({rate})"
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
        let killed = || Verdict::Killed {
            run: Run {
                scenario: "swarm".into(),
                seed: 0,
            },
            property: "durability".into(),
        };
        let verdicts = [
            killed(),
            killed(),
            Verdict::Survived { runs: 1 },
            Verdict::Unreached,
            Verdict::Unreached,
        ];
        let results: Vec<_> = mutants.iter().zip(verdicts).collect();
        assert_eq!(
            summary(&results, &equivalents),
            "2 killed, 1 survived, 1 unreached, 1 equivalent; detection rate: 2 of 4 (50 %)"
        );
        assert!(line(&mutants[0], &killed(), &equivalents).contains("remove it from"));
        assert!(Equivalents::parse(listed, &mutants[1..]).is_err(), "a stale key");
    }
}
