//! A rolling change of the Raft timeouts, during which a leader is cut off and asked for reads. `lease-safety` judges its responses.

use std::time::Duration;

use super::probe::Probe;
use super::{Cluster, Fault, Outcome, POLL, Target, VOTERS, require};
use crate::cluster::deployment::LONG_ELECTION;
use crate::engine::Down;

/// A little longer than the long lease.
const READ_FOR: Duration = Duration::from_millis(LONG_ELECTION.as_millis() as u64 / 2 + 500);

impl Cluster {
    /// One voter gets longer timeouts, and possibly the others after it. The change is then reverted, that voter last.
    pub(crate) async fn change_timeouts(self, target: Target) -> Outcome {
        require(self.voters().len() >= VOTERS, "it would lose quorum")?;
        self.quiesce().await;
        let voters = self.voters();
        let first = voters[self.member_for(&target) as usize % voters.len()];
        let mut others = self.deployed();
        others.retain(|id| *id != first);
        self.shut_down(first).await;
        self.restart_with_timeouts(&[first], true).await;
        self.settle().await;
        if self.make_leader(0, first).await {
            if self.chance(0.5) {
                self.restart_with_timeouts(&others, true).await;
                // Until then the leader has no responses with the long promise.
                self.sleep(READ_FOR).await;
            }
            self.perform(Fault::Isolate(Target::node(first)));
            others.retain(|id| self.machine(*id).state().has_long_timeouts);
            self.restart_with_timeouts(&others, false).await;
            self.read_on(first).await;
            self.repair_network();
        }
        self.restart_with_timeouts(&[first], false).await;
        // A node that restarts before then still keeps the long promise, which no later check would allow for.
        self.sleep(LONG_ELECTION + POLL * 5).await;
        Ok(())
    }

    async fn restart_with_timeouts(&self, nodes: &[u32], are_long: bool) {
        for id in nodes {
            self.kill(*id, Down::Crash);
            self.machine(*id).state().has_long_timeouts = are_long;
            self.start_and_wait(*id).await;
        }
    }

    async fn read_on(&self, id: u32) {
        let machine = self.machine(id);
        for _ in 0..READ_FOR.as_millis() / POLL.as_millis() {
            if let Some(node) = machine.node() {
                let look = Probe::new("probe", 0, self.0.shape.groups).can_read(node);
                drop(self.engine().spawn_on(machine.host, "probe", look));
            }
            self.sleep(POLL).await;
        }
    }
}
