//! A temporary loss of the quorum: "When a leader fails" in `docs/operations.md`.

use std::time::Duration;

use futures_util::future::join_all;
use node::service::WriteError;

use super::probe::{Probe, ProbeError};
use super::{Cluster, Outcome, require};

/// The property that a node without a quorum rejects writes in time, and with a definite outcome once it knows of the outage.
const OUTAGE_REJECTION: &str = "outage-rejection";

/// The documented limit, with default election timeouts.
const RESPONDS_WITHIN: Duration = Duration::from_secs(5);

/// For message delays and suspended tasks.
const SLACK: Duration = Duration::from_secs(1);

impl Cluster {
    /// A majority of the voters goes down. The other nodes get writes with a deadline far beyond the limit.
    pub(crate) async fn stop_majority(self) -> Outcome {
        require(self.voters().len() > 1, "there is only one voter")?;
        self.quiesce().await;
        let group = self.any_group();
        let mut stopped = self.shuffled(self.voters_of(group));
        stopped.truncate(stopped.len().div_ceil(2));
        stopped.iter().for_each(|id| self.kill_somehow(*id));
        let election = self.0.shape.config.raft.election_max;
        // Until then the nodes may not have noticed.
        self.sleep(election * 2).await;
        let limit = RESPONDS_WITHIN.max(election * 3) + SLACK;
        let mut running = self.deployed();
        running.retain(|id| !stopped.contains(id));
        for is_known in [false, true] {
            let checks = running
                .iter()
                .map(|id| self.check_rejection(*id, group, limit, is_known));
            if let Some(failure) = join_all(checks).await.into_iter().flatten().next() {
                self.report(
                    OUTAGE_REJECTION,
                    format!("while the voters {stopped:?} were down, {failure}"),
                );
            }
        }
        stopped.iter().for_each(|id| self.release(*id));
        Ok(())
    }

    /// Describes what is wrong with the response of a node to a write. `is_known`: an earlier write has met the outage.
    async fn check_rejection(&self, id: u32, group: u32, limit: Duration, is_known: bool) -> Option<String> {
        let machine = self.machine(id);
        let Some(node) = machine.node() else {
            return Some(format!("n{id} exited"));
        };
        let began_ns = self.engine().now_ns();
        let write = Probe::new("probe", group, self.0.shape.groups).write(node, 1, limit * 2);
        let written = self.engine().spawn_on(machine.host, "probe", write).await;
        let took = Duration::from_nanos(self.engine().now_ns() - began_ns);
        match written {
            Ok(Err(ProbeError::Failed(WriteError::Unknown { because }))) if is_known => Some(format!(
                "n{id} proposed a write although it knew of the outage: {because}"
            )),
            Ok(Err(ProbeError::Failed(_))) => {
                (took > limit).then(|| format!("n{id} rejected a write only after {took:?}"))
            }
            other => Some(format!("a write to n{id} ended with {other:?}")),
        }
    }
}
