//! A network that is slow, but works: it may delay recovery, and must not prevent it. No other faults are injected meanwhile.

use std::time::Duration;

use futures_util::future::join_all;

use super::availability::QUORUM_LIVENESS;
use super::probe::{Probe, WRITE_TIMEOUT};
use super::{Cluster, Fault, Outcome, POLL, Target, require};

/// The property that a replica catches up at no less than half the bandwidth of its link.
const CATCH_UP_LIVENESS: &str = "catch-up-liveness";

/// The backlog of the replica: as many appends of this size as its link carries in this many seconds.
const APPEND_BYTES: u64 = 32 << 10;
const BACKLOG_SECONDS: u64 = 10;

/// How many election timeouts the start of the node and changes of leaders may add.
const SLACK_ELECTIONS: u32 = 4;

impl Cluster {
    /// A node misses writes to all groups, and returns behind a bottleneck.
    pub(crate) async fn slow_catch_up(self, target: Target, per_second: u64) -> Outcome {
        self.require_redundancy()?;
        require(!self.repairs_itself(), "the node would lose its replicas")?;
        require(
            self.0.shape.config.http.max_body >= APPEND_BYTES,
            "appends are too small",
        )?;
        self.quiesce().await;
        let id = self.one_of(&self.storage_nodes(), &target);
        // Clients share the link, and a Raft snapshot also carries what they wrote before.
        let traffic = self.links().traffic().map_or(0, |(_, bytes)| bytes);
        let per_second_of_others =
            traffic / self.engine().now_ns().div_ceil(1_000_000_000) + traffic / BACKLOG_SECONDS / 4;
        self.shut_down(id).await;
        let others = self.shuffled(self.deployed().into_iter().filter(|other| *other != id));
        self.expect_writes(QUORUM_LIVENESS, &format!("n{id} is down"), &others)
            .await;
        let groups = self.0.shape.groups;
        let appends = per_second * BACKLOG_SECONDS / APPEND_BYTES / u64::from(groups);
        join_all((0..groups).map(|group| self.write_backlog(others[0], group, appends))).await;
        // For the log to be purged, if the settings allow that.
        self.sleep(self.0.shape.config.index.flush_interval * 2).await;

        let marks = self.state().applied_marks.clone();
        let whom = Target::node(id);
        let per_second = per_second.max(per_second_of_others * 2);
        self.perform(Fault::Bottleneck { whom, per_second });
        self.machine(id).state().is_held = false;
        self.boot(id);
        let within = Duration::from_secs(2 * BACKLOG_SECONDS) + self.0.shape.config.raft.election_max * SLACK_ELECTIONS;
        let mut waited = Duration::ZERO;
        while let Some(reason) = self.first_unsettled(&marks) {
            if waited > within {
                let because =
                    format!("after {within:?} at {per_second} B/s, for a backlog of {BACKLOG_SECONDS} s: {reason}");
                self.report(CATCH_UP_LIVENESS, because);
                break;
            }
            self.wait_for(reason).await;
            waited += POLL;
        }
        self.repair_network();
        Ok(())
    }

    /// A write that fails only shortens the backlog.
    async fn write_backlog(&self, through: u32, group: u32, appends: u64) {
        for _ in 0..appends {
            let machine = self.machine(self.after_redirect(through, group));
            let Some(node) = machine.node() else { return };
            let probe = Probe::new("backlog", group, self.0.shape.groups);
            let write = probe.write(node, APPEND_BYTES as usize, WRITE_TIMEOUT);
            drop(self.engine().spawn_on(machine.host, "backlog", write).await);
        }
    }

    /// All nodes restart, and so forget the addresses that they have resolved, while every lookup takes `by`.
    pub(crate) async fn restart_with_slow_dns(self, by: Duration) -> Outcome {
        self.quiesce().await;
        let nodes = self.deployed();
        let whom = Target::Nodes(nodes.clone());
        self.perform(Fault::SlowDns { whom, by });
        nodes.iter().for_each(|id| self.kill_somehow(*id));
        nodes.iter().for_each(|id| self.boot(*id));
        // One lookup for the probe of its own address, and one for its peers.
        self.sleep(by * 2).await;
        let failure = format!("all nodes restarted, and name lookups take {by:?}");
        self.expect_writes(QUORUM_LIVENESS, &failure, &nodes).await;
        self.repair_network();
        Ok(())
    }
}
