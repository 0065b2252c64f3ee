//! Required coverage: what a run must have met to test what its scenario is about.
//!
//! A nemesis can't force everything: a follower that was away for long may return before the log it lacks is purged. A run that was to
//! test a snapshot and saw none is inconclusive.

use jepsen::verdict::{CheckResult, Verdict};

use crate::exploratory::OVER_SDK;
use crate::run::Coverage;

/// The name of the check.
const PROPERTY: &str = "required-coverage";

/// A scenario, what it must have met, and what to say if it didn't.
type Requirement = (&'static str, fn(Coverage) -> u64, &'static str);

/// Required of every run.
const OF_EACH_RUN: [Requirement; 9] = [
    ("one-to-thirty", |met| met.released, NO_RELEASE),
    ("self-repair", |met| met.released, NO_RELEASE),
    (
        "extended-reads",
        |met| (met.rejected_resumptions.min(met.pages)).min(met.timed_records.min(met.followed_records)),
        "there was no rejected resumption, no backward page, no commit time or no followed record",
    ),
    (
        "subscriptions",
        |met| met.completed_wakes.min(met.webhooks),
        "no worker completed a wake, or no webhook arrived",
    ),
    (
        "job-attempts",
        |met| met.completed_wakes.min(met.webhooks).min(met.leader_changes),
        "there was no completed wake, no webhook or no new leader",
    ),
    ("lifecycle", |met| met.procedures, "the operator completed no procedure"),
    ("snapshot-catch-up", |met| met.snapshots, NO_SNAPSHOT),
    ("tiering", |met| met.moved, "nothing was uploaded to the object store"),
    (
        "rolling-upgrade",
        |met| {
            (met.taken_over + met.upgraded_in_place)
                .min(met.moved)
                .min(met.timed_records)
        },
        "no node opened the index of an earlier version, nothing was uploaded, or no record got a commit time",
    ),
];

/// Required of several runs together.
const OF_SEVERAL_RUNS: [Requirement; 18] = [
    ("replicas-move", |met| met.released, NO_RELEASE),
    ("subscriptions", |met| met.leader_changes, NO_NEW_LEADER),
    ("tailing-across-raft-snapshot", |met| met.snapshots, NO_SNAPSHOT),
    (
        "disk-rollback",
        |met| met.stayed_down,
        "no node detected diverged histories",
    ),
    (
        "majority-disk-corruption",
        |met| met.stayed_down,
        "every node restarted despite its corrupt disk",
    ),
    ("failing-disk", |met| met.failed_syncs, "no sync failed"),
    ("failing-disk", |met| met.flipped, "no bit flipped on a read"),
    ("leader-churn", |met| met.leader_changes, NO_NEW_LEADER),
    ("minority-partition", |met| met.leader_changes, NO_NEW_LEADER),
    ("asymmetric-partition", |met| met.leader_changes, NO_NEW_LEADER),
    ("rolling-restart", |met| met.leader_changes, NO_NEW_LEADER),
    ("election-power-loss", |met| met.leader_changes, NO_NEW_LEADER),
    ("deposed-leader", |met| met.leader_changes, NO_NEW_LEADER),
    ("expiry-with-bounded-skew", |met| met.leader_changes, NO_NEW_LEADER),
    ("expiry-under-clock-chaos", |met| met.leader_changes, NO_NEW_LEADER),
    ("tailing-readers", |met| met.leader_changes, NO_NEW_LEADER),
    ("forks-under-partitions", |met| met.leader_changes, NO_NEW_LEADER),
    (
        "forks-under-partitions",
        |met| met.cuts,
        "no client read a fork that begins within a record",
    ),
];

const NO_SNAPSHOT: &str = "no node installed a Raft snapshot";
const NO_RELEASE: &str = "no node released a replica";
const NO_NEW_LEADER: &str = "no group changed its leader";

/// What several runs of a scenario should have met, and none of them has.
#[must_use]
pub fn missing(scenario: &str, runs: &[Coverage]) -> Vec<&'static str> {
    let required = OF_EACH_RUN.iter().chain(&OF_SEVERAL_RUNS);
    let missing = required.filter(|(name, count, _)| *name == scenario && runs.iter().all(|met| count(*met) == 0));
    missing.map(|(.., otherwise)| *otherwise).collect()
}

/// Checks a run of a scenario; `None` if nothing is required of it.
pub(crate) fn check(scenario: &str, met: Coverage) -> Option<CheckResult> {
    // The same is required with the AWS SDK.
    let scenario = scenario.strip_suffix(OVER_SDK).unwrap_or(scenario);
    let (_, count, otherwise) = OF_EACH_RUN.iter().find(|(name, ..)| *name == scenario)?;
    let verdict = match count(met) {
        0 => Verdict::unknown(*otherwise),
        _ => Verdict::Holds,
    };
    Some(CheckResult {
        law: PROPERTY.into(),
        verdict,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_run_that_tests_snapshots_must_install_one() {
        let passes = |snapshots| {
            let met = Coverage {
                snapshots,
                ..Coverage::default()
            };
            check("snapshot-catch-up", met).map(|result| result.verdict.passes())
        };
        assert_eq!((passes(0), passes(1)), (Some(false), Some(true)));
    }

    #[test]
    fn of_several_runs_one_must_meet_a_requirement() {
        let met = |failed_syncs, flipped| Coverage {
            failed_syncs,
            flipped,
            ..Coverage::default()
        };
        assert_eq!(missing("failing-disk", &[met(0, 1), met(1, 0)]), [""; 0]);
        assert_eq!(
            missing("failing-disk", &[met(1, 0), met(3, 0)]),
            ["no bit flipped on a read"]
        );
        assert_eq!(missing("no-faults", &[met(0, 0)]), [""; 0]);
    }

    #[test]
    fn every_requirement_names_a_scenario() {
        for (name, ..) in OF_EACH_RUN.into_iter().chain(OF_SEVERAL_RUNS) {
            assert!(crate::exploratory::by_name(name, 0).is_some(), "{name}");
        }
        assert_eq!(check("no-faults", Coverage::default()), None);
    }
}
