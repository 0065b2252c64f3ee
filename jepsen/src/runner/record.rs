//! Record of what happened to the nodes, for the report: faults, lifetimes of processes, errors of clocks, and what nodes did wrong.

use std::collections::BTreeMap;

use jepsen::history::Track;
use jepsen::timeline::{Bar, Mark};
use jepsen::verdict::{CheckResult, Verdict};

use super::clock;

/// See the [module](self). All times are nanoseconds of the run.
#[derive(Default)]
pub(super) struct Record {
    pub(super) bars: Vec<Bar>,
    pub(super) marks: Vec<Mark>,
    /// Clocks may show any time between two tracks of a node: one jumps as early as possible, the other as late.
    clocks: BTreeMap<String, [Vec<(u64, i64)>; 2]>,
    violations: Vec<CheckResult>,
}

impl Record {
    /// A process of a node began.
    pub(super) fn began(&mut self, node: &str, at_ns: u64) {
        let incarnation = 1 + self.bars.iter().filter(|bar| bar.lane == node).count();
        self.bars.push(Bar {
            lane: node.into(),
            from_ns: at_ns,
            to_ns: u64::MAX,
            row: 0,
            hue: None,
            words: format!("{node} running, incarnation {incarnation}"),
        });
    }

    /// The last process of a node ended.
    pub(super) fn ended(&mut self, node: &str, at_ns: u64) {
        let last = self.bars.iter_mut().rev().find(|bar| bar.lane == node);
        if let Some(bar) = last.filter(|bar| bar.to_ns == u64::MAX) {
            bar.to_ns = at_ns;
        }
    }

    /// The run ended, and with it every process.
    pub(super) fn all_ended(&mut self, at_ns: u64) {
        for bar in self.bars.iter_mut().filter(|bar| bar.to_ns == u64::MAX) {
            bar.to_ns = at_ns;
        }
    }

    /// A fault began. Returns its number, for [`Self::healed`].
    pub(super) fn injected(&mut self, words: String, nodes: Vec<String>, at_ns: u64) -> usize {
        self.marks.push(Mark {
            at_ns,
            until_ns: None,
            mends: false,
            lanes: nodes,
            words,
        });
        self.marks.len() - 1
    }

    /// A fault was healed.
    pub(super) fn healed(&mut self, fault: usize, at_ns: u64) {
        self.marks[fault].until_ns = Some(at_ns);
    }

    /// The clock of a node was set.
    pub(super) fn clock_set(&mut self, node: &str, off_ms: i64, at_ns: u64) {
        let [early, late] = self.clocks.entry(node.into()).or_default();
        // Twice the delay: the machine may be busy.
        let late_ns = at_ns + 2 * u64::try_from(clock::DELAY.as_nanos()).unwrap_or(u64::MAX);
        for (track, at_ns) in [(early, at_ns), (late, late_ns)] {
            let before = track.last().map_or(0, |(_, off_ms)| *off_ms);
            track.extend([(at_ns, before), (at_ns, off_ms)]);
        }
    }

    /// The errors of all clocks. One that was never set is right.
    pub(super) fn clocks(&self) -> Vec<Track> {
        let set = self.clocks.values().flatten().cloned();
        [vec![(0, 0)]].into_iter().chain(set).map(Track).collect()
    }

    /// A node did something that no fault explains.
    pub(super) fn violated(&mut self, property: &str, because: String) {
        self.violations.push(CheckResult {
            property: property.into(),
            verdict: Verdict::violated(property, because, []),
        });
    }

    /// The results of these properties, which concern nodes and not calls: each that was violated with its first violation.
    pub(super) fn results(&self, properties: &[&str]) -> Vec<CheckResult> {
        let result = |property: &&str| {
            let first = self
                .violations
                .iter()
                .find(|violation| violation.property == **property);
            first.cloned().unwrap_or(CheckResult {
                property: (*property).into(),
                verdict: Verdict::Holds,
            })
        };
        properties.iter().map(result).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_clock_that_jumps_may_show_the_time_before_and_after_for_a_while() {
        let mut record = Record::default();
        record.clock_set("n1", 5_000, 10_000_000_000);
        let history = jepsen::history::History {
            clocks: record.clocks(),
            ..Default::default()
        };
        let shown = |s: u64| history.shown_ms(s * 1_000_000_000..=s * 1_000_000_000);
        assert_eq!(shown(9), Some((9_000, 9_000)));
        assert_eq!(shown(11), Some((11_000, 16_000)));
        // The clocks of the other nodes stay right.
        assert_eq!(shown(20), Some((20_000, 25_000)));
    }
}
