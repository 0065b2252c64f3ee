//! Rolling restart: one node after the other is stopped and started again, as in an upgrade.

use std::collections::VecDeque;
use std::ops::Range;
use std::time::Duration;

use rand::Rng;
use rand::seq::SliceRandom;
use sim::fault::{Fault, Target};

use super::{Injection, Nemesis, describe_range, range_ms, sample};

const REPLACING_THE_BINARY: Range<Duration> = Duration::from_millis(10)..Duration::from_millis(500);

/// Round after round over all nodes, each in a random order.
#[derive(Clone, Debug)]
pub struct RollingRestart {
    /// The order of the current round.
    nodes: Vec<u32>,
    /// Between the signal to stop and the restart: the node drains within this time.
    down: Range<Duration>,
    /// How long it runs before the next one is stopped.
    up: Range<Duration>,
    /// Whether the first round gives each node the index that an earlier version would have left.
    upgrades: bool,
    /// Restarts so far.
    restarts: usize,
    /// What is left of the present restart.
    steps: VecDeque<Injection>,
}

impl RollingRestart {
    /// Over nodes 1 to `nodes`.
    #[must_use]
    pub fn of(nodes: u32) -> Self {
        Self {
            nodes: (1..=nodes).collect(),
            down: range_ms(1000..3500),
            up: range_ms(300..2500),
            upgrades: false,
            restarts: 0,
            steps: VecDeque::new(),
        }
    }

    /// The same, where the first round is an upgrade.
    #[must_use]
    pub fn upgrading(self) -> Self {
        Self { upgrades: true, ..self }
    }
}

impl Nemesis for RollingRestart {
    fn next(&mut self, rng: &mut dyn Rng) -> Option<Injection> {
        if self.steps.is_empty() {
            let turn = self.restarts % self.nodes.len();
            if turn == 0 {
                self.nodes.shuffle(rng);
            }
            let target = || Target::node(self.nodes[turn]);
            let mut then = |after, fault| {
                let after = sample(rng, after);
                self.steps.push_back(Injection { after, fault });
            };
            then(&self.up, Fault::Stop(target()));
            if self.upgrades && self.restarts < self.nodes.len() {
                then(&self.down, Fault::OldIndex(target()));
                then(&REPLACING_THE_BINARY, Fault::Restart(target()));
            } else {
                then(&self.down, Fault::Restart(target()));
            }
            self.restarts += 1;
        }
        self.steps.pop_front()
    }

    fn describe(&self) -> String {
        let upgrades = if self.upgrades { ", first as an upgrade" } else { "" };
        let (up, down) = (describe_range(&self.up), describe_range(&self.down));
        format!("rolling restart{upgrades}; up for {up}, down for {down}")
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use net::rng::RngSource;

    fn first(count: usize, mut nemesis: RollingRestart) -> Vec<String> {
        let mut rng = RngSource::from_seed(1).stream("test");
        let injections = (0..count).filter_map(|_| nemesis.next(&mut rng));
        injections.map(|injection| injection.fault.to_string()).collect()
    }

    #[test]
    fn nodes_are_stopped_and_restarted_in_turn() {
        let words = first(40, RollingRestart::of(2));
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
    fn the_first_round_of_an_upgrade_sets_indexes_back() {
        let words = first(5, RollingRestart::of(1).upgrading());
        assert_eq!(
            words,
            ["stop n1", "old-index n1", "restart n1", "stop n1", "restart n1"]
        );
    }
}
