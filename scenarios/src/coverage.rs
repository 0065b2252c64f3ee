//! Required coverage: what a run must have met to test what its scenario is named for. `coverage.toml` lists it.
//!
//! A nemesis can't force everything: a follower that was away for long may return before the log it lacks is purged. A run that was to
//! test a snapshot and saw none is inconclusive.

use std::collections::{BTreeMap, BTreeSet};

use jepsen::history::{Answer, Ending, Event, Op, Refusal};
use jepsen::verdict::{CheckResult, Verdict};
use serde::Deserialize;

use crate::exploratory::{BESIDE_ROCKS, OVER_SDK};
use crate::run::Run;

/// The name of the check.
pub const PROPERTY: &str = "required-coverage";

/// What a scenario requires. A requirement is an [observation](observations), or several alternatives with ` | ` between them.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Requirements {
    /// Required of every run.
    #[serde(default)]
    each: Vec<String>,
    /// Required of several runs together, because a seed may miss it.
    #[serde(default)]
    some: Vec<String>,
    /// Why nothing is required.
    #[cfg_attr(not(test), expect(dead_code, reason = "it is for readers, and a test requires it"))]
    none: Option<String>,
}

/// The requirements by scenario.
fn table() -> BTreeMap<String, Requirements> {
    toml::from_str(include_str!("coverage.toml")).expect("coverage.toml is valid")
}

/// The requirements of a scenario, which are the same with the AWS SDK and with RocksDB. Scenarios of tests have none.
fn requirements(scenario: &str) -> Option<Requirements> {
    let plain = scenario.trim_end_matches(BESIDE_ROCKS).trim_end_matches(OVER_SDK);
    table().remove(plain)
}

/// What happened at least once in a run, in the notation that `coverage.toml` explains.
#[must_use]
pub fn observations(run: &Run) -> BTreeSet<String> {
    let counts = serde_json::to_value(run.coverage).and_then(serde_json::from_value);
    let counts: BTreeMap<String, u64> = counts.expect("the coverage consists of counts");
    let mut observed = BTreeSet::new();
    for (prefix, counts) in [("count", &counts), ("rare", &run.rare_events)] {
        let happened = counts.iter().filter(|(_, times)| **times > 0);
        observed.extend(happened.map(|(name, _)| format!("{prefix}:{name}")));
    }
    observed.extend(run.logged.iter().map(|event| format!("log:{}", event.name)));
    observed.extend(run.decision_rows.iter().map(|row| format!("decision:{row}")));
    observed.extend(run.procedures.iter().map(|name| format!("procedure:{name}")));
    for (_, fault) in &run.faults {
        // Damage that a majority could not repair is recorded with no node.
        if fault.clone().targets_mut().iter().all(|it| !it.ids().is_empty()) {
            observed.insert(format!("fault:{}", fault.kind()));
        }
    }
    observed.extend(run.history.events.iter().chain(&run.history.forks).filter_map(response));
    observed
}

/// The observation of a response, if a scenario may be about it.
fn response(event: &Event) -> Option<String> {
    let name = match (&event.op, &event.ending) {
        (_, Ending::Refused(Refusal::Other { code, .. } | Refusal::Unavailable { code })) => code,
        (_, Ending::Refused(Refusal::Closed { .. })) => "closed",
        (_, Ending::Refused(Refusal::Gone { .. })) => "gone",
        (_, Ending::Refused(Refusal::NotFound)) => "not_found",
        (_, Ending::Done(Answer::Own(reply))) if reply.code.is_empty() => "modelled",
        (_, Ending::Done(Answer::Own(reply))) => &reply.code,
        (Op::Read(read), Ending::Done(Answer::Read(seen))) if read.live.is_some() && !seen.tags.is_empty() => {
            "live_data"
        }
        (_, Ending::Done(Answer::Deleted)) => "deleted",
        (_, Ending::Done(Answer::Published)) => "published",
        (_, Ending::Done(Answer::Trimmed { .. })) => "trimmed",
        _ => return None,
    };
    Some(format!("response:{name}"))
}

fn unmet(required: impl IntoIterator<Item = String>, observed: &BTreeSet<String>) -> Vec<String> {
    let is_met = |requirement: &str| requirement.split(" | ").any(|it| observed.contains(it));
    required.into_iter().filter(|it| !is_met(it)).collect()
}

/// The requirements of a scenario that the [observations] of several runs together do not meet.
#[must_use]
pub fn missing(scenario: &str, observed: &BTreeSet<String>) -> Vec<String> {
    let required = requirements(scenario).into_iter();
    unmet(required.flat_map(|it| [it.each, it.some].concat()), observed)
}

/// Checks a run; `None` if nothing is required of each run of its scenario.
pub(crate) fn check(run: &Run) -> Option<CheckResult> {
    let required = requirements(run.name).filter(|it| !it.each.is_empty())?;
    let unmet = unmet(required.each, &observations(run));
    let verdict = match unmet.is_empty() {
        true => Verdict::Holds,
        false => Verdict::unknown(format!("the run lacks {}", unmet.join(", "))),
    };
    Some(crate::finding::result(PROPERTY, verdict))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::exploratory::{ALL, by_name};
    use crate::runner::run;

    #[test]
    fn every_scenario_has_a_requirement_or_a_reason() {
        for entry in ALL {
            let required = requirements(entry.name).unwrap_or_else(|| panic!("add {} to coverage.toml", entry.name));
            let has_requirement = !required.each.is_empty() || !required.some.is_empty();
            let has_reason = required.none.as_ref().is_some_and(|reason| !reason.is_empty());
            assert_ne!(has_requirement, has_reason, "{} needs one of the two", entry.name);
        }
        for name in table().keys() {
            assert!(ALL.iter().any(|entry| entry.name == name), "{name} is no scenario");
        }
    }

    #[test]
    fn a_run_in_which_no_journal_is_cut_is_inconclusive() {
        let scenario = by_name("truncated-journal", 0).expect("it is in the list");
        let run = run(scenario.without(&["truncate-journal".into()]), 0, None);
        let result = run.results.iter().find(|result| result.property == PROPERTY);
        let expected = Verdict::unknown("the run lacks rare:journal truncated behind its index");
        assert_eq!(result.map(|result| &result.verdict), Some(&expected));
    }

    #[test]
    fn every_requirement_needs_one_of_its_alternatives() {
        let required = ["a | b", "c"].map(String::from);
        assert_eq!(unmet(required.clone(), &["b".into()].into()), ["c"]);
        assert_eq!(unmet(required, &["c".into()].into()), ["a | b"]);
    }
}
