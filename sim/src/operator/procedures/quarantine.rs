//! Requests for a quarantine that must be denied, because the directory may hold the last copy of acknowledged writes.

use net::rt;
use node::cluster::quarantine::{self, Denied, QuarantineError};
use node::config::Config;
use node::server::request_quarantine;

use super::mistakes::EXITS_WITHIN;
use super::{Cluster, Outcome, Target};
use crate::engine::Down;

/// The file by which a node recognises an earlier quarantine.
const EARLIER_QUARANTINE: &str = "damaged/identity";

impl Cluster {
    /// A node that reaches no peer asks to quarantine its data, without and with an earlier quarantine. It has a copy of a member's
    /// directory, so the cluster is not affected.
    pub(crate) async fn deny_quarantine(self, target: Target) -> Outcome {
        let id = self.member_for(&target);
        self.quiesce().await;
        let (machine, hosts) = (&self.0.outsider, self.all_hosts());
        let config = self.install_on_outsider(&self.copy_directory(id));
        hosts.iter().for_each(|host| self.links().cut(machine.host, *host));
        self.expect_denial(id, config.clone()).await;
        machine.disk.touch(EARLIER_QUARANTINE);
        self.expect_denial(id, config).await;
        self.repair_network();
        Ok(())
    }

    async fn expect_denial(&self, id: u32, config: Config) {
        let machine = &self.0.outsider;
        let is_occupied = machine.disk.has(EARLIER_QUARANTINE);
        self.engine().boot(machine.host);
        let (disk, rng) = (machine.disk.mount(), self.engine().rng().fork("denied quarantine"));
        let request = async move {
            let requested = request_quarantine(&config, disk.clone(), None, &rng).await;
            (requested, quarantine::is_ordered(&*disk).await)
        };
        let ended = rt::timeout(
            EXITS_WITHIN,
            self.engine().spawn_on(machine.host, "quarantine", request),
        )
        .await;
        self.kill_machine(machine, Down::Crash);
        let is_denied = match &ended {
            Ok(Ok((Err(QuarantineError::Denied(reason)), Ok(false)))) => match reason {
                Denied::NoPeers => self.deployed().len() == 1,
                Denied::Occupied => is_occupied,
                Denied::Unconfirmed(_) => !is_occupied,
            },
            _ => false,
        };
        if !is_denied {
            let history = if is_occupied { "an" } else { "no" };
            let because =
                format!("n{id} reaches no peer and has {history} earlier quarantine; its request ended with {ended:?}");
            self.report("quarantine-safety", because);
        }
    }
}
