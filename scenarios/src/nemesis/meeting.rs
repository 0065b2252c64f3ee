//! Faults that meet on one node: a slow link and then a freeze, a slow disk and then a power loss. One after the other hides what two at
//! once would show.

use std::collections::VecDeque;
use std::time::Duration;

use rand::{Rng, RngExt};
use sim::fault::{Fault, Target};

use super::{Injection, Nemesis, millis};

/// Injects two or three faults into one node, each soon after the one before, and heals them all. Then it chooses another node.
#[derive(Clone, Debug)]
pub struct MeetingFaults {
    nodes: u32,
    next: VecDeque<Injection>,
}

impl MeetingFaults {
    /// Faults for so many nodes.
    #[must_use]
    pub fn of(nodes: u32) -> Self {
        Self {
            nodes,
            next: VecDeque::new(),
        }
    }

    fn plan(&mut self, rng: &mut dyn Rng) {
        let node = rng.random_range(1..=self.nodes);
        let mut after = millis(log_uniform(rng, 100, 3_000));
        let mut repairs: Vec<Fault> = Vec::new();
        for _ in 0..rng.random_range(2..=3) {
            let fault = any_fault(rng, || Target::node(node));
            repairs.extend(fault.healed_by().iter().cloned());
            self.next.push_back(Injection { after, fault });
            // Within a lease, or an election, or longer than both.
            after = millis(log_uniform(rng, 1, 3_000));
        }
        for fault in repairs {
            self.next.push_back(Injection { after, fault });
            after = Duration::ZERO;
        }
    }
}

/// A number of any order of magnitude.
pub(crate) fn log_uniform(rng: &mut dyn Rng, min: u64, max: u64) -> u64 {
    let exponent = rng.random_range((min as f64).ln()..(max as f64).ln());
    exponent.exp() as u64
}

/// A fault that loses no data, of any strength.
pub(crate) fn any_fault(rng: &mut dyn Rng, node: impl Fn() -> Target) -> Fault {
    let by = millis(log_uniform(rng, 1, 5_000));
    match rng.random_range(0..18) {
        0 => Fault::Crash(node()),
        1 | 2 => Fault::PowerLoss(node()),
        3 => Fault::Stop(node()),
        4 | 5 => Fault::Freeze(node()),
        6 => Fault::Isolate(node()),
        7 => Fault::CutOff(node()),
        8 => Fault::OneWay {
            from: node(),
            to: Target::Everyone,
        },
        9 => Fault::OneWay {
            from: Target::Everyone,
            to: node(),
        },
        10 | 11 => Fault::SlowLink {
            whom: node(),
            to: None,
            delay: by,
            jitter: by / 2,
        },
        12 => Fault::ResetConnections(node()),
        13 | 14 => Fault::SlowDisk { whom: node(), by },
        15 => Fault::SlowIndexFlush { whom: node(), by },
        16 => Fault::ClockJump {
            whom: node(),
            by_ms: by.as_millis() as i64,
        },
        _ => Fault::SlowAccept { whom: node(), by },
    }
}

impl Nemesis for MeetingFaults {
    fn next(&mut self, rng: &mut dyn Rng) -> Option<Injection> {
        if self.next.is_empty() {
            self.plan(rng);
        }
        self.next.pop_front()
    }

    fn describe(&self) -> String {
        "two or three simultaneous faults on one node".into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use net::rng::RngSource;

    #[test]
    fn faults_meet_on_one_node_and_are_healed() {
        let mut nemesis = MeetingFaults::of(5);
        let mut rng = RngSource::from_seed(1).stream("test");
        for _ in 0..50 {
            nemesis.plan(&mut rng);
            let planned: Vec<Injection> = nemesis.next.drain(..).collect();
            let harmful = planned.iter().filter(|injection| !injection.fault.is_repair());
            assert!((2..=3).contains(&harmful.count()), "{planned:?}");
            assert!(
                planned.iter().all(|injection| injection.after < millis(3_000)),
                "{planned:?}"
            );
        }
    }
}
