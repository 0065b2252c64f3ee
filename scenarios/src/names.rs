//! Current and original names. Text output shows the current name, and input accepts both. JSON keys and values that existed before a
//! rename keep the original name, because programs compare them.

use jepsen::names::Aliases;

/// The end of the name of any scenario in which RocksDB runs beside the index of each node. It needs the feature `rocks`.
pub const BESIDE_ROCKS: &str = "-rocks";

/// The scenarios that were renamed.
pub const SCENARIO_NAMES: Aliases = Aliases::new(&[
    ("admin-operations", "operators-at-work"),
    ("bucket-deletion-race", "buckets-race"),
    ("close-append-race", "closes-race-appends"),
    ("cluster-loss-under-load", "lost-in-the-storm"),
    ("cluster-loss-under-load-sdk", "lost-in-the-storm-sdk"),
    ("cluster-restore", "all-is-lost"),
    ("cluster-restore-sdk", "all-is-lost-sdk"),
    ("combined-faults", "faults-meet"),
    ("concurrent-restores", "brought-back-by-two"),
    ("disk-corruption", "worn-disks"),
    ("disk-rollback", "older-copy"),
    ("election-power-loss", "forgotten-votes"),
    ("expiry-with-bounded-skew", "expiry-in-time"),
    ("idle-stream-tailing", "seldom-news"),
    ("lock-interleaving", "between-locks"),
    ("long-term-expiry", "years-pass"),
    ("majority-disk-corruption", "beyond-repair"),
    ("membership-churn", "members-come-and-go"),
    ("no-faults", "fair-weather"),
    ("overload", "limits-are-reached"),
    ("recreation-while-tailing", "recreate-under-tail"),
    ("retention", "streams-forget"),
    ("snapshot-trim-race", "snapshots-race-trims"),
    ("stale-leader-upload", "words-come-late"),
    ("steady-state", "steady-minute"),
    ("stream-options", "options-meet"),
    ("tailing-across-raft-snapshot", "news-in-a-snapshot"),
    ("tiering", "old-bytes-move"),
    ("tiering-sdk", "old-bytes-move-sdk"),
    ("unauthorized-requests", "without-the-right"),
    ("unreliable-network", "rough-network"),
]);

const INVARIANT_NAMES: Aliases = jepsen::names::PROPERTY_NAMES.extended(sim::invariant::RENAMED);

/// The properties that were renamed, including those of `jepsen` and the invariants.
pub const PROPERTY_NAMES: Aliases = INVARIANT_NAMES.extended(&[
    ("bounded-snapshot-transfers", "transfers-come-to-an-end"),
    ("client-termination", "clients-end"),
    ("cluster-startup", "comes-up"),
    ("convergence", "becomes-whole"),
    ("data-loss-reported", "loss-is-told"),
    ("etag-uniqueness", "etag-identifies-bytes"),
    ("final-convergence", "stays-whole"),
    ("ledger-integrity", "ledger-is-intact"),
    ("live-read-authorization", "live-read-ends-with-authorization"),
    ("no-memory-leaks", "nothing-outlives-its-world"),
    ("no-resource-leaks", "reservations-are-freed"),
    ("no-storage-leaks", "nothing-is-left-behind"),
    ("no-unauthorized-access", "nothing-without-the-right"),
    ("no-unexpected-exit", "nobody-gives-up"),
    ("quota-accuracy", "quota-rejects-only-growth"),
    ("required-coverage", "met-what-it-is-about"),
    ("run-completion", "runs-to-the-end"),
]);

/// The descriptions of rare events and of unsupported faults that differ from their JSON keys.
pub const DESCRIPTIONS: Aliases = Aliases::new(&[
    ("torn journal tail truncated", "torn tail cut off a journal"),
    ("Raft snapshot installed", "snapshot installed"),
    (
        "Raft snapshot installed during an append",
        "snapshot installed during an append",
    ),
    ("Raft snapshot transfer restarted", "snapshot restarted"),
    ("incomplete Raft snapshot discarded", "incomplete snapshot discarded"),
    (
        "leader changed during the deletion of a fork",
        "leader changed during the delete of a fork",
    ),
    ("duplicate producer append", "duplicate append of a producer"),
    ("disk corruption detected", "disk damage found"),
    (
        "node exited after a failed write or sync",
        "node ended after a failed write or sync",
    ),
    (
        "narrow-link: only the default engine limits bandwidth",
        "narrow-link: only the default engine's links have a width",
    ),
    (
        "slow-accept: only the default engine delays accepts",
        "slow-accept: only the default engine's listeners take their time",
    ),
    (
        "slow-link: madsim has one latency for all links",
        "slow-link: madsim's links are all as quick as each other",
    ),
    (
        "lossy-link: madsim has one loss rate for all links",
        "lossy-link: madsim's links all lose as much as each other",
    ),
    (
        "lossy-link: turmoil does not retransmit lost packets",
        "lossy-link: turmoil sends nothing again that was lost",
    ),
]);

/// The current name for either name of a scenario.
#[must_use]
pub fn current_scenario(name: &str) -> String {
    let (plain, suffix) = split_suffix(name);
    [SCENARIO_NAMES.current(plain), suffix].concat()
}

/// The original name for either name of a scenario.
#[must_use]
pub fn original_scenario(name: &str) -> String {
    let (plain, suffix) = split_suffix(name);
    [SCENARIO_NAMES.original(plain), suffix].concat()
}

fn split_suffix(name: &str) -> (&str, &str) {
    name.strip_suffix(BESIDE_ROCKS)
        .map_or((name, ""), |plain| (plain, BESIDE_ROCKS))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::exploratory::{OVER_SDK, by_name};

    #[test]
    fn the_original_name_of_a_scenario_selects_it() {
        let is_built = |(current, _): &(&str, &str)| cfg!(feature = "sdk") || !current.ends_with(OVER_SDK);
        for (current, original) in SCENARIO_NAMES.rows().filter(is_built) {
            assert_eq!(by_name(original, 1).map(|scenario| scenario.name), Some(current));
        }
        assert_eq!(current_scenario("fair-weather-rocks"), "no-faults-rocks");
        assert_eq!(original_scenario("no-faults-rocks"), "fair-weather-rocks");
    }

    #[test]
    fn no_name_is_used_twice() {
        for table in [SCENARIO_NAMES, PROPERTY_NAMES, DESCRIPTIONS] {
            let names: BTreeSet<&str> = table.rows().flat_map(<[&str; 2]>::from).collect();
            assert_eq!(names.len(), 2 * table.rows().count());
        }
    }
}
