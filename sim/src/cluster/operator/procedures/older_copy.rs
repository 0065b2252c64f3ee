//! A copy of a data directory that predates a restart of its node: "Copies of a directory" in `docs/internals/membership.md`.

use std::time::Duration;

use node::cluster::Excluded;
use node::{Ending, FatalError};

use super::mistakes::{DirectoryCopy, EXITS_WITHIN, copy_directory, install_on_outsider, run_unobserved};
use crate::cluster::fault::Target;
use crate::cluster::operator::submission::is_connected_to;
use crate::cluster::operator::{Operator, Outcome, require};
use crate::engine::Down;

const OLDER_COPY_FENCING: &str = "older-copy-fencing";

/// How long a copy runs without a network: longer than it probes its former address.
const ISOLATED_RUN: Duration = Duration::from_millis(1200);

/// A node's directory is copied, and the node restarts. While it is stopped, the copy is started, and must be rejected. Then the
/// node starts with its latest directory, and must rejoin.
pub(crate) async fn start_older_copy(operator: Operator, target: Target) -> Outcome {
    // The copy of a sole voter has a quorum by itself.
    require(operator.voters().len() > 1, "there is only one voter")?;
    let id = operator.member_for(&target);
    operator.quiesce().await;
    operator.scrub().await;
    if operator.chance(0.5) {
        operator.kill_somehow(id);
    }
    let copy = copy_directory(&operator, id);
    let restarts = [1, 1, 1, 2, 3][operator.draw(0..5)];
    for restart in 1..=restarts {
        // Peers may miss any start but the last.
        let is_missed = restart < restarts && operator.chance(0.5);
        restart_now(&operator, id, is_missed).await;
    }
    operator.machine(id).state().is_held = true;
    operator.kill_somehow(id);
    if operator.chance(0.3) {
        // They must remember the last start.
        let peers = operator.deployed_except(&[id]);
        peers.iter().for_each(|peer| operator.kill(*peer, Down::PowerLoss));
        peers.iter().for_each(|peer| operator.boot(*peer));
    }
    if is_fenced(&operator, id, &copy, false).await && operator.chance(0.5) {
        is_fenced(&operator, id, &copy, true).await;
    }
    operator.release(id);
    Ok(())
}

/// Restarts a node, and waits until all peers have accepted that start; or only until it runs, if they are to miss it.
async fn restart_now(operator: &Operator, id: u32, is_missed: bool) {
    operator.kill_somehow(id);
    if is_missed {
        operator.isolate(id);
    }
    operator.boot(id);
    while operator.machine(id).node().is_none() || !is_missed && !is_connected_to(operator, id, &operator.deployed()) {
        let pending = format!("n{id} has not reconnected after a restart");
        operator.wait_for(pending).await;
    }
    if is_missed {
        operator.kill_somehow(id);
        operator.repair_network();
    }
}

/// Starts the copy, and checks that it is rejected and marked. `starts_isolated`: it first runs once without a network, so that
/// its start counter may exceed that of the latest directory by one.
async fn is_fenced(operator: &Operator, id: u32, copy: &DirectoryCopy, starts_isolated: bool) -> bool {
    let (machine, config) = (operator.outsider(), install_on_outsider(operator, copy));
    if starts_isolated {
        let hosts = operator.all_hosts();
        hosts.iter().for_each(|host| operator.links().cut(machine.host, *host));
        run_unobserved(operator, machine, config.clone(), ISOLATED_RUN).await;
        operator.repair_network();
    }
    let failure = match run_unobserved(operator, machine, config.clone(), EXITS_WITHIN).await {
        Some(Ending::Failed(FatalError::Excluded(Excluded::OlderCopy { .. }))) => {
            match run_unobserved(operator, machine, config, EXITS_WITHIN).await {
                Some(Ending::Failed(FatalError::Start(_))) if machine.is_permanently_stopped() => return true,
                _ => "was rejected, but started again".to_owned(),
            }
        }
        Some(ending) => format!("exited for another reason: {ending}"),
        None => "was not rejected".to_owned(),
    };
    operator.report(OLDER_COPY_FENCING, format!("an older copy of n{id} {failure}"));
    false
}
