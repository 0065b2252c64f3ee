//! A copy of the directory of a single node, which has no peer to reject it: "Copies of a directory" in
//! `docs/internals/membership.md`.

use std::time::Duration;

use node::{Ending, RestartReason};

use super::mistakes::{copy_directory, install_on_outsider, run_unobserved};
use super::recovery::wait_for_backup;
use crate::cluster::operator::{Operator, Outcome, require};

/// Longer than a copy listens for two heartbeats.
const EXITS_WITHIN: Duration = Duration::from_secs(60);

/// The copy is started with the S3 bucket of its original, which it cannot reach, and must exit. The invariants of the
/// original notice if it is fenced, or loses an object.
pub(crate) async fn start_copy(operator: Operator) -> Outcome {
    let &[id] = &operator.deployed()[..] else {
        return require(false, "the node has peers");
    };
    operator.require_backup()?;
    operator.quiesce().await;
    wait_for_backup(&operator).await;
    let is_of_stopped = operator.chance(0.5);
    if is_of_stopped {
        operator.shut_down(id).await;
    }
    let copy = copy_directory(&operator, id);
    if is_of_stopped {
        operator.start_and_wait(id).await;
        while !has_store(&operator, id) {
            operator.wait_for("the original has not claimed its store").await;
        }
    }
    // Otherwise only its heartbeats show that the copy is one.
    if is_of_stopped && operator.chance(0.5) {
        operator.shut_down(id).await;
    }
    let (machine, config) = (operator.outsider(), install_on_outsider(&operator, &copy));
    if operator.chance(0.5) {
        machine.disk.unpack();
    }
    for host in operator.all_hosts() {
        operator.links().cut(machine.host, host);
    }
    // As a supervisor would start it.
    for _ in 0..operator.draw(1..4) {
        let failure = match run_unobserved(&operator, machine, config.clone(), EXITS_WITHIN).await {
            Some(Ending::Failed(_)) => continue,
            Some(Ending::StartAgain(RestartReason::Relocation)) => "has taken over its S3 bucket",
            _ => "did not exit",
        };
        operator.report("copy-fencing", format!("a copy of n{id} {failure}"));
        break;
    }
    operator.repair_network();
    operator.release(id);
    Ok(())
}

fn has_store(operator: &Operator, id: u32) -> bool {
    let store = operator.machine(id).node().and_then(|node| node.service().cold.clone());
    store.is_some_and(|store| store.is_verified())
}
