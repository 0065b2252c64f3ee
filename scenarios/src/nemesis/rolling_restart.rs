//! Rolling restart: one node after the other is stopped and started again, as in an upgrade.

use std::ops::Range;

use rand::seq::SliceRandom;
use sim::fault::{Fault, Target};

use super::{Nemesis, Round, in_rounds};

/// Between the signal to stop and the restart: the node drains within this time.
const DOWN_MS: Range<u64> = 1000..3500;

/// How long a node runs before the next one is stopped.
const UP_MS: Range<u64> = 300..2500;

const REPLACING_THE_BINARY_MS: Range<u64> = 10..500;

/// Round after round over nodes 1 to `nodes`, each in a random order. If it `upgrades`, the first round replaces the
/// binary of each node.
pub(crate) fn rolling_restart(nodes: u32, mut upgrades: bool) -> Box<dyn Nemesis> {
    let first = if upgrades { ", first as an upgrade" } else { "" };
    let description = format!("rolling restart{first}; up for {UP_MS:?} ms, down for {DOWN_MS:?} ms");
    let mut nodes = Vec::from_iter((1..=nodes).map(Target::node));
    in_rounds(description, move |rng| {
        nodes.shuffle(rng);
        let mut round = Round::new();
        for node in &nodes {
            round.push((UP_MS, Fault::Stop(node.clone())));
            round.extend(upgrades.then(|| (DOWN_MS, Fault::Upgrade(node.clone()))));
            let down_ms = if upgrades { REPLACING_THE_BINARY_MS } else { DOWN_MS };
            round.push((down_ms, Fault::Restart(node.clone())));
        }
        upgrades = false;
        round
    })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    fn first(count: usize, nemesis: Box<dyn Nemesis>) -> Vec<String> {
        let injections = crate::nemesis::first(count, nemesis).into_iter();
        injections.map(|injection| injection.fault.to_string()).collect()
    }

    #[test]
    fn nodes_are_stopped_and_restarted_in_turn() {
        let words = first(40, rolling_restart(2, false));
        let rounds: BTreeSet<String> = words.chunks(4).map(|round| round.join(", ")).collect();
        assert_eq!(
            Vec::from_iter(rounds),
            [
                "stop n1, restart n1, stop n2, restart n2",
                "stop n2, restart n2, stop n1, restart n1"
            ]
        );
    }

    #[test]
    fn the_first_round_of_an_upgrade_replaces_each_binary() {
        let words = first(5, rolling_restart(1, true));
        assert_eq!(words, ["stop n1", "upgrade n1", "restart n1", "stop n1", "restart n1"]);
    }
}
