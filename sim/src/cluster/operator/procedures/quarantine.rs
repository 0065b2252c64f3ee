//! Requests for a quarantine that must be denied, because the directory may hold the last copy of acknowledged writes.

use net::rt;
use node::cluster::quarantine::{self, Denied, QuarantineError};
use node::config::Config;
use node::server::request_quarantine;

use super::mistakes::{EXITS_WITHIN, copy_directory, install_on_outsider};
use crate::cluster::Cluster;
use crate::cluster::fault::Target;
use crate::cluster::operator::{Operator, Outcome};
use crate::engine::Down;

/// The file by which a node recognises an earlier quarantine.
const EARLIER_QUARANTINE: &str = "damaged/identity";

/// A node that reaches no peer asks to quarantine its data, without and with an earlier quarantine. It has a copy of a member's
/// directory, so the cluster is not affected.
pub(crate) async fn deny_quarantine(operator: Operator, target: Target) -> Outcome {
    let id = operator.member_for(&target);
    operator.quiesce().await;
    let (machine, hosts) = (operator.outsider(), operator.all_hosts());
    let config = install_on_outsider(&operator, &copy_directory(&operator, id));
    hosts.iter().for_each(|host| operator.links().cut(machine.host, *host));
    expect_denial(&operator, id, config.clone()).await;
    machine.disk.touch(EARLIER_QUARANTINE);
    expect_denial(&operator, id, config).await;
    operator.repair_network();
    Ok(())
}

async fn expect_denial(cluster: &Cluster, id: u32, config: Config) {
    let machine = cluster.outsider();
    let is_occupied = machine.disk.has(EARLIER_QUARANTINE);
    cluster.engine().boot(machine.host);
    let (disk, rng) = (machine.disk.mount(), cluster.engine().rng().fork("denied quarantine"));
    let request = async move {
        let requested = request_quarantine(&config, disk.clone(), None, &rng).await;
        (requested, quarantine::is_ordered(&*disk).await)
    };
    let request = cluster.engine().spawn_on(machine.host, "quarantine", request);
    let ended = rt::timeout(EXITS_WITHIN, request).await;
    cluster.kill_machine(machine, Down::Crash);
    let is_denied = match &ended {
        Ok(Ok((Err(QuarantineError::Denied(reason)), Ok(false)))) => match reason {
            Denied::NoPeers => cluster.deployed().len() == 1,
            Denied::Occupied => is_occupied,
            Denied::Unconfirmed(_) => !is_occupied,
        },
        _ => false,
    };
    if !is_denied {
        let history = if is_occupied { "an" } else { "no" };
        let because =
            format!("n{id} reaches no peer and has {history} earlier quarantine; its request ended with {ended:?}");
        cluster.report("quarantine-safety", because);
    }
}
