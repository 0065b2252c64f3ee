//! Slow links, lost answers, reset connections, and processes that freeze for a while.
//!
//! Most of what is lost here is the answer to a write that took effect: this tests the retries of clients.

use jepsen::workload::{appenders, closers, fenced_producers, producers, readers, recreators};

use crate::nemesis::{faults, inject_and_heal, millis};
use crate::scenario::Scenario;

pub(super) fn unreliable_network() -> Scenario {
    let links = faults([
        "slow-link everyone by 80ms jitter 150ms",
        "slow-link leader-of-0 by 80ms jitter 150ms",
        "lossy-link everyone by 5000ppm resets 1000ppm",
        "lossy-link anyone by 50000ppm resets 10000ppm",
        "narrow-link everyone to 100000Bps",
        "narrow-link leader-of-0 to 20000Bps",
        "slow-accept anyone by 700ms",
        "mute anyone",
        "freeze anyone",
        "freeze a-minority",
    ]);
    let resets = faults(["reset-connections anyone", "reset-connections everyone"]);
    let mut scenario = Scenario {
        clients: vec![
            appenders(2),
            producers(4),
            fenced_producers(3),
            readers(2),
            closers(2),
            recreators(1),
        ],
        nemeses: vec![
            inject_and_heal(links, 300..2000, 500..4000),
            inject_and_heal(resets, 100..1500, 500..4000),
        ],
        ..Scenario::new("unreliable-network")
    };
    scenario.net.link.jitter = millis(2);
    scenario
}
