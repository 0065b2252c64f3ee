//! Nodes that run, but lack the object store or have a slow disk. No other faults are injected meanwhile.

use std::time::Duration;

use rand::RngExt;
use rand::seq::IndexedRandom;

use super::availability::QUORUM_LIVENESS;
use super::{Cluster, Fault, Outcome, POLL, Skipped, Target, require};

const LEADER_HANDOVER: &str = "leader-handover";

/// A node that starts, or finds other peers connected, balances no leadership for `raft.election_max` and this long.
const BALANCE_PAUSE: Duration = Duration::from_secs(2);

/// How long the leaders must stay the same after a handover.
const STABLE_FOR: Duration = Duration::from_secs(8);

/// How long an impairment lasts, besides the probes of the object store.
const OBSERVED_FOR: Duration = Duration::from_secs(14);

impl Cluster {
    /// All nodes are impaired alike, which must change nothing. Then all but one leader recover, and must take over.
    pub(crate) async fn impair_leader(self) -> Outcome {
        self.require_redundancy()?;
        self.quiesce().await;
        if self.injected_faults().len() > 1 {
            // Nodes remember earlier impairments for minutes, and leadership would move when that ends.
            self.deployed().into_iter().for_each(|id| self.kill_somehow(id));
            self.quiesce().await;
        }
        // After a restart, a node pauses twice, and each pause has a jitter of up to 40 %.
        let pause = self.0.shape.config.raft.election_max + BALANCE_PAUSE;
        self.sleep(pause * 3).await;
        let (nodes, before) = (self.deployed(), self.leaders());
        let victim = before.choose(&mut *self.rng()).copied().flatten();
        let victim = victim.ok_or(Skipped("a group has no leader"))?;
        let lacks_store = self.has_backup() && self.rng().random_bool(0.5);
        let only_writes = self.rng().random_bool(0.5);
        let delay = Duration::from_millis(self.rng().random_range(60..120));
        // A vote waits for the batch before it, and is then written and synced, on the candidate and on a voter.
        let can_elect = delay * 8 <= self.0.shape.config.raft.election_min;
        require(
            lacks_store || can_elect,
            "a slow disk would outlast the election timeout",
        )?;
        let fault = if lacks_store {
            "no access to the object store"
        } else {
            "a slow disk"
        };
        let whom = Target::Nodes(nodes.clone());
        self.record_action(match lacks_store {
            true => Fault::RevokeStore { whom, only_writes },
            false => Fault::SlowDisk { whom, by: delay },
        });
        for machine in nodes.iter().map(|id| self.machine(*id)) {
            if lacks_store {
                machine.store_access.revoke(only_writes);
            } else {
                machine.disk.change(|faults| faults.slow.by = delay);
            }
        }
        let unready = || {
            let is_unready = |id: &u32| self.unready_reasons(*id) != Some(Vec::new());
            nodes.iter().copied().filter(is_unready).collect::<Vec<_>>()
        };
        let report = |failure: &str| {
            let (leaders, unready) = (self.leaders(), unready());
            let because =
                format!("{failure}; the leaders were {before:?} and are {leaders:?}; {unready:?} are not ready");
            self.report(LEADER_HANDOVER, because);
        };

        let failure = format!("every node has {fault}");
        self.keep_writing(&failure).await;
        if self.leaders() != before || !unready().is_empty() {
            report(&failure);
        }

        for machine in nodes.iter().filter(|id| **id != victim).map(|id| self.machine(*id)) {
            machine.store_access.restore();
            self.repair_disk(machine);
        }
        let failure = format!("only n{victim} has {fault}");
        self.keep_writing(&failure).await;
        let (handed_over, expected_unready) = (self.health().terms, Vec::from_iter(lacks_store.then_some(victim)));
        // The groups must not be given back.
        self.sleep(STABLE_FOR).await;
        let is_stable = self.health().terms == handed_over;
        if self.leaders().contains(&Some(victim)) || !is_stable || unready() != expected_unready {
            report(&failure);
        }

        self.repair_all();
        while self.leaders() != before || !unready().is_empty() {
            self.wait_for(format!("n{victim} has recovered, but is not ready or lacks its groups"))
                .await;
        }
        Ok(())
    }

    async fn keep_writing(&self, failure: &str) {
        self.note(format_args!("writes while {failure}"));
        let lasts = OBSERVED_FOR + self.0.shape.config.cold.patience * 2;
        let until_ns = self.engine().now_ns() + lasts.as_nanos() as u64;
        while self.engine().now_ns() < until_ns {
            self.expect_writes(QUORUM_LIVENESS, failure, &self.deployed()).await;
            self.sleep(POLL * 5).await;
        }
    }
}
