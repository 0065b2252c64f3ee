//! A copy of a data directory that predates a restart of its node: "Copies of a directory" in `docs/internals/membership.md`.

use std::time::Duration;

use node::cluster::Excluded;
use node::{Ending, FatalError};
use rand::RngExt;

use super::mistakes::{DirectoryCopy, EXITS_WITHIN};
use super::{Cluster, Fault, Outcome, Target, require};
use crate::engine::Down;

const OLDER_COPY_FENCING: &str = "older-copy-fencing";

/// How long a copy runs without a network: longer than it probes its former address.
const ISOLATED_RUN: Duration = Duration::from_millis(1200);

impl Cluster {
    /// A node's directory is copied, and the node restarts. While it is stopped, the copy is started, and must be rejected. Then the
    /// node starts with its latest directory, and must rejoin.
    pub(crate) async fn start_older_copy(self, target: Target) -> Outcome {
        // The copy of a sole voter has a quorum by itself.
        require(self.voters().len() > 1, "there is only one voter")?;
        let id = self.member_for(&target);
        self.quiesce().await;
        self.scrub().await;
        if self.chance(0.5) {
            self.kill_somehow(id);
        }
        let copy = self.copy_directory(id);
        let restarts = [1, 1, 1, 2, 3][self.rng().random_range(0..5)];
        for restart in 1..=restarts {
            // Peers may miss any start but the last.
            let is_missed = restart < restarts && self.chance(0.5);
            self.restart_now(id, is_missed).await;
        }
        self.machine(id).state().is_held = true;
        self.kill_somehow(id);
        if self.chance(0.3) {
            // They must remember the last start.
            let peers: Vec<u32> = self.deployed().into_iter().filter(|peer| *peer != id).collect();
            peers.iter().for_each(|peer| self.kill(*peer, Down::PowerLoss));
            peers.iter().for_each(|peer| self.boot(*peer));
        }
        if self.is_fenced(id, &copy, false).await && self.chance(0.5) {
            self.is_fenced(id, &copy, true).await;
        }
        self.release(id);
        Ok(())
    }

    /// Restarts a node, and waits until all peers have accepted that start; or only until it runs, if they are to miss it.
    async fn restart_now(&self, id: u32, is_missed: bool) {
        self.kill_somehow(id);
        if is_missed {
            self.perform(Fault::Isolate(Target::node(id)));
        }
        self.boot(id);
        while self.machine(id).node().is_none() || !is_missed && !self.is_connected_to(id, &self.deployed()) {
            self.wait_for(format!("n{id} has not reconnected after a restart"))
                .await;
        }
        if is_missed {
            self.kill_somehow(id);
            self.repair_network();
        }
    }

    /// Starts the copy, and checks that it is rejected and marked. `starts_isolated`: it first runs once without a network, so that
    /// its start counter may exceed that of the latest directory by one.
    async fn is_fenced(&self, id: u32, copy: &DirectoryCopy, starts_isolated: bool) -> bool {
        let (machine, config) = (&self.0.outsider, self.install_on_outsider(copy));
        if starts_isolated {
            let hosts = self.all_hosts();
            hosts.iter().for_each(|host| self.links().cut(machine.host, *host));
            self.run_unobserved(machine, config.clone(), ISOLATED_RUN).await;
            self.repair_network();
        }
        let failure = match self.run_unobserved(machine, config.clone(), EXITS_WITHIN).await {
            Some(Ending::Failed(FatalError::Excluded(Excluded::OlderCopy { .. }))) => {
                match self.run_unobserved(machine, config, EXITS_WITHIN).await {
                    Some(Ending::Failed(FatalError::Start(_))) if machine.is_permanently_stopped() => return true,
                    _ => "was rejected, but started again".to_owned(),
                }
            }
            Some(ending) => format!("exited for another reason: {ending}"),
            None => "was not rejected".to_owned(),
        };
        self.report(OLDER_COPY_FENCING, format!("an older copy of n{id} {failure}"));
        false
    }
}
