//! The committed list of the functions that `swarm` does not reach, and its comparison with a measurement.
//!
//! Every change shifts the seeds, so the number of batches that reach a function is random, with a binomial
//! distribution. An update therefore lists every function below [`RARE`] batches, but the check objects only to an
//! unlisted function without any batch, and to a listed one with [`COMMON`] batches. Whatever its true rate, a function
//! crosses either gap by chance in fewer than one of 10,000 measurements.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;

use anyhow::{Context, Result, ensure};
use serde::{Deserialize, Serialize};

use crate::shell::{Shell, root};

/// The list.
const FILE: &str = "ci/xtask/src/coverage/unreached.toml";

const HEADER: &str = "\
# The functions that the seeds of `swarm` reach rarely or never, grouped by reason. `cargo xtask coverage` checks this
# list, and rewrites it with `--update`, which keeps the groups and their reasons, but no comments.
";

/// The crates whose functions are listed: those that store, delete and acknowledge data.
pub(super) const CRATES: [&str; 7] = [
    "node/model",
    "node/raftstore",
    "node/dataplane",
    "node/subscriptions",
    "node/coldstorage",
    "node/controlplane",
    "node/transfer",
];

/// The number of batches of seeds that the list describes.
pub(super) const BATCHES: u64 = 30;

/// A function that fewer batches reach may be missed by the next measurement.
const RARE: u64 = 11;

/// A function that so many batches reach was not listed by chance.
const COMMON: u64 = 25;

/// The group of the functions that some batches reach, but fewer than [`RARE`].
const RARE_GROUP: &str = "rare";

/// The group of the unreached functions that have no other reason.
const NOT_YET_GROUP: &str = "not-yet";

/// The number of batches that reach each function.
type Counts = BTreeMap<String, u64>;

/// Groups by their names.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct List(BTreeMap<String, Group>);

#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Group {
    reason: String,
    functions: BTreeSet<String>,
}

/// Compares the list with a measurement, after rewriting it if `update` is set.
pub(super) fn apply(shell: &Shell, counts: &Counts, update: bool) -> Result<()> {
    let mut list = List::load()?;
    if update {
        for change in list.update(counts) {
            shell.print(change);
        }
        fs::write(root().join(FILE), list.text()?)?;
    }
    let objections = list.objections(counts);
    ensure!(
        objections.is_empty(),
        "{FILE} is out of date:\n  {}\nExtend the simulator to reach a new function, or delete it. Otherwise run \
         `cargo xtask coverage --update`, and move it to the group with its reason.",
        objections.join("\n  ")
    );
    Ok(())
}

impl List {
    pub(super) fn load() -> Result<Self> {
        let text = fs::read_to_string(root().join(FILE)).with_context(|| format!("cannot read {FILE}"))?;
        Self::parse(&text).with_context(|| format!("{FILE} is invalid"))
    }

    fn parse(text: &str) -> Result<Self> {
        let list: Self = toml::from_str(text)?;
        for name in [RARE_GROUP, NOT_YET_GROUP] {
            ensure!(list.0.contains_key(name), "the group `{name}` is missing");
        }
        for (name, group) in &list.0 {
            ensure!(!group.reason.trim().is_empty(), "the group `{name}` has no reason");
        }
        Ok(list)
    }

    fn text(&self) -> Result<String> {
        Ok(format!("{HEADER}\n{}", toml::to_string_pretty(self)?))
    }

    fn entries(&self) -> impl Iterator<Item = &String> {
        self.0.values().flat_map(|group| &group.functions)
    }

    fn group_of(&self, function: &str) -> Option<&str> {
        let mut groups = self.0.iter();
        let (name, _) = groups.find(|(_, group)| group.functions.contains(function))?;
        Some(name)
    }

    /// Describes the entries that are not among `functions`, or are in several groups.
    pub(super) fn invalid_entries(&self, functions: &BTreeSet<String>) -> Vec<String> {
        let mut seen = BTreeSet::new();
        let mut invalid = Vec::new();
        for entry in self.entries() {
            if !seen.insert(entry) {
                invalid.push(format!("{entry}: listed twice"));
            } else if !functions.contains(entry) {
                invalid.push(format!("{entry}: listed, but does not exist"));
            }
        }
        invalid
    }

    /// Describes the differences from a measurement that shifted seeds do not explain.
    fn objections(&self, counts: &Counts) -> Vec<String> {
        let mut objections = self.invalid_entries(&counts.keys().cloned().collect());
        for (function, count) in counts {
            match (self.group_of(function), count) {
                (None, 0) => objections.push(format!("{function}: not listed, but no seed reaches it")),
                // Its entry would hide that a later change no longer reaches it.
                (Some(_), COMMON..) => objections.push(format!("{function}: listed, but {count} batches reach it")),
                _ => {}
            }
        }
        objections
    }

    /// Makes the list describe a measurement, and returns the changes.
    fn update(&mut self, counts: &Counts) -> Vec<String> {
        let functions: BTreeSet<String> = self.entries().chain(counts.keys()).cloned().collect();
        let mut changes = Vec::new();
        for function in functions {
            let old = self.group_of(&function).map(str::to_owned);
            let new = match (counts.get(&function), old.as_deref()) {
                (None | Some(RARE..), _) => None,
                (Some(1..), _) => Some(RARE_GROUP),
                (Some(0), None | Some(RARE_GROUP)) => Some(NOT_YET_GROUP),
                (Some(0), reason) => reason,
            };
            if new != old.as_deref() {
                let [from, to] = [old.as_deref(), new].map(|group| group.unwrap_or("unlisted"));
                changes.push(format!("{function}: {from} -> {to}"));
            }
            for (name, group) in &mut self.0 {
                if new == Some(name) {
                    group.functions.insert(function.clone());
                } else {
                    group.functions.remove(&function);
                }
            }
        }
        changes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A list that has the function `f` in these groups.
    fn list(groups: &[&str]) -> List {
        let mut text = String::new();
        for name in ["limits", NOT_YET_GROUP, RARE_GROUP] {
            let functions = if groups.contains(&name) { "['f']" } else { "[]" };
            text += &format!("[{name}]\nreason = 'why'\nfunctions = {functions}\n");
        }
        List::parse(&text).unwrap()
    }

    /// `None` stands for a function that no longer exists.
    fn measurement(counts: Option<u64>) -> Counts {
        counts.map(|counts| ("f".to_owned(), counts)).into_iter().collect()
    }

    #[test]
    fn the_check_objects_only_to_what_shifted_seeds_do_not_explain() {
        let table: [(&[&str], Option<u64>, &[&str]); 9] = [
            (&[], Some(0), &["f: not listed, but no seed reaches it"]),
            (&[], Some(1), &[]),
            (&["rare"], Some(0), &[]),
            (&["rare"], Some(COMMON - 1), &[]),
            (&["limits"], Some(0), &[]),
            (&["limits"], Some(1), &[]),
            (&["limits"], Some(COMMON), &["f: listed, but 25 batches reach it"]),
            (&["limits"], None, &["f: listed, but does not exist"]),
            (&["limits", "rare"], Some(0), &["f: listed twice"]),
        ];
        for (groups, counts, expected) in table {
            let objections = list(groups).objections(&measurement(counts));
            assert_eq!(objections, expected, "{groups:?} {counts:?}");
        }
    }

    #[test]
    fn an_update_keeps_a_reason_only_while_no_seed_reaches_the_function() {
        let table: [(&[&str], Option<u64>, Option<&str>); 9] = [
            (&[], Some(0), Some("not-yet")),
            (&[], Some(RARE - 1), Some("rare")),
            (&[], Some(RARE), None),
            (&["rare"], Some(0), Some("not-yet")),
            (&["rare"], Some(RARE), None),
            (&["limits"], Some(0), Some("limits")),
            (&["limits"], Some(1), Some("rare")),
            (&["limits"], None, None),
            (&["limits", "rare"], Some(0), Some("limits")),
        ];
        for (groups, counts, expected) in table {
            let (mut list, measured) = (list(groups), measurement(counts));
            let changes = list.update(&measured);
            assert_eq!(changes.is_empty(), groups.first().copied() == expected, "{changes:?}");
            let stored = List::parse(&list.text().unwrap()).unwrap();
            assert_eq!(stored.group_of("f"), expected, "{groups:?} {counts:?}");
            assert_eq!(stored.objections(&measured), [""; 0]);
        }
    }

    #[test]
    fn no_rate_makes_the_check_flicker() {
        for rate in (1..1000).map(|permille| f64::from(permille) / 1000.0) {
            // The probability that fewer than `limit` batches reach a function.
            let below = |limit: u64| -> f64 {
                let factor = |k: u64| (BATCHES + 1 - k) as f64 / k as f64 * rate / (1.0 - rate);
                let exactly = |count| (1..=count).map(factor).product::<f64>() * (1.0 - rate).powi(BATCHES as i32);
                (0..limit).map(exactly).sum()
            };
            let unlisted_then_missed = (1.0 - below(RARE)) * below(1);
            let listed_then_common = below(RARE) * (1.0 - below(COMMON));
            assert!(unlisted_then_missed + listed_then_common < 1e-4, "{rate}");
        }
    }

    #[test]
    fn a_list_needs_reasons_and_the_groups_that_an_update_fills() {
        let valid = list(&[]).text().unwrap();
        for (text, expected) in [
            (valid.replace("[rare]", "[seldom]"), "the group `rare` is missing"),
            (valid.replace("\"why\"", "\"\""), "the group `limits` has no reason"),
        ] {
            assert_eq!(List::parse(&text).unwrap_err().to_string(), expected);
        }
    }
}
