//! A rolling change of the Raft timeouts, during which a leader is cut off and asked for reads. `lease-safety` judges its responses.

use std::time::Duration;

use futures_util::future::join;
use rand::RngExt;

use super::probe::Probe;
use super::{Cluster, Fault, Outcome, POLL, Target};
use crate::cluster::deployment::LONG_ELECTION;

/// A little longer than the long lease.
const READ_FOR: Duration = Duration::from_millis(LONG_ELECTION.as_millis() as u64 / 2 + 500);

impl Cluster {
    /// One voter gets longer timeouts, and possibly others after it. The change is then reverted, that voter last.
    pub(crate) async fn change_timeouts(self, target: Target) -> Outcome {
        self.require_redundancy()?;
        self.quiesce().await;
        let group = self.any_group();
        let first = self.one_of(&self.voters_of(group), &target);
        let mut others = self.deployed();
        others.retain(|id| *id != first);
        self.shut_down(first).await;
        self.restart_with_timeouts(&[first], true).await;
        self.reach_placement().await;
        if self.make_leader(group, first).await {
            let share = [0.0, 0.0, 0.5, 1.0, 1.0][self.rng().random_range(0..5)];
            let followers: Vec<u32> = others.iter().copied().filter(|_| self.chance(share)).collect();
            if !followers.is_empty() {
                self.restart_with_timeouts(&followers, true).await;
                // Until then the leader has no responses with the long promise.
                self.sleep(READ_FOR).await;
            }
            self.perform(Fault::Isolate(Target::node(first)));
            let restarts = async {
                self.restart_with_timeouts(&followers, false).await;
                // A promise must outlast any number of restarts.
                while self.chance(0.5) {
                    others.retain(|_| self.chance(0.9));
                    self.restart_with_timeouts(&others, false).await;
                }
            };
            join(restarts, self.read_on(first, group)).await;
            self.repair_network();
        }
        self.restart_with_timeouts(&[first], false).await;
        // A node that restarts before then still keeps the long promise, which no later check would allow for.
        self.sleep(LONG_ELECTION + POLL * 5).await;
        Ok(())
    }

    async fn restart_with_timeouts(&self, nodes: &[u32], are_long: bool) {
        for id in self.shuffled(nodes.to_vec()) {
            self.kill_somehow(id);
            self.machine(id).state().has_long_timeouts = are_long;
            self.start_and_wait(id).await;
        }
    }

    async fn read_on(&self, id: u32, group: u32) {
        let machine = self.machine(id);
        for _ in 0..READ_FOR.as_millis() / POLL.as_millis() {
            if let Some(node) = machine.node() {
                let look = Probe::new("probe", group, self.0.shape.groups).can_read(node);
                drop(self.engine().spawn_on(machine.host, "probe", look));
            }
            self.sleep(POLL).await;
        }
    }
}
