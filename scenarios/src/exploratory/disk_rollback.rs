//! A machine returns with an older copy of its disk, and has lost what it acknowledged since.
//!
//! Two of three nodes acknowledge appends while the third is away. Then one of them is set back to the copy and the other crashes, so that
//! the third forms a majority with the one that lost its data. At last the crashed node returns with a history of its own.

use jepsen::workload::{appenders, producers, readers};
use net::rng::RngSource;
use rand::RngExt;
use sim::fault::{Fault, Target};

use crate::nemesis::{Schedule, millis};
use crate::scenario::Scenario;

pub(super) fn disk_rollback(rng: &RngSource) -> Scenario {
    let mut rng = rng.stream("older copy");
    let first = rng.random_range(0..3);
    let [set_back, away, last] = [0, 1, 2].map(|nth| Target::node(1 + (first + nth) % 3));
    let mut now = 0;
    let mut after = |min, max| {
        now += rng.random_range(min..max);
        millis(now)
    };
    let copied = after(500, 2000);
    let leaves = after(1, 1000);
    let crashes = after(2000, 5000);
    let others_return = after(10, 500);
    // Both have voted before, and wait before they vote again.
    let returns = after(5000, 9000);
    let faults = [
        (copied, Fault::CopyDisk(set_back.clone())),
        (leaves, Fault::Crash(away.clone())),
        (crashes, Fault::Crash(last.clone())),
        (crashes, Fault::OlderDisk(set_back.clone())),
        (others_return, Fault::Restart(set_back)),
        (others_return, Fault::Restart(away)),
        (returns, Fault::Restart(last)),
    ];
    Scenario {
        clients: vec![appenders(3), producers(1), readers(2)],
        nemeses: vec![Box::new(Schedule::new(faults))],
        fault_phase: returns + millis(4000),
        ..Scenario::new("disk-rollback")
    }
}
