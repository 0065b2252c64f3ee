//! Self-repair: the replicas of a node that stays unreachable for `cluster.repair_after` are rebuilt on other nodes.

use std::time::Duration;

use super::availability::{QUORUM_LIVENESS, expect_writes};
use crate::cluster::checks::convergence::{can_replace, wanted_voters};
use crate::cluster::fault::Target;
use crate::cluster::operator::{Operator, Outcome, require};
use crate::engine::Down;

/// The property that they are, and not before that time.
const SELF_REPAIR: &str = "self-repair";

/// How long the repair of all groups may take.
const REPAIRS_WITHIN: Duration = Duration::from_secs(30);

/// A node stays down until no group counts on it. Then a second one fails, which a repaired cluster tolerates. Both return.
pub(crate) async fn await_repair(operator: Operator, target: Target) -> Outcome {
    let repair_after = Duration::from_millis(operator.shape().placement.repair_after_ms);
    require(operator.repairs_itself(), "no self-repair is due within a run")?;
    operator.quiesce().await;
    let wanted = wanted_voters(&operator).await;
    require(operator.storage_nodes().len() > wanted, "every node has every group")?;
    operator.wait_for_connections(&operator.deployed()).await;
    let id = operator.one_of(&operator.storage_nodes(), &target);
    let mut others = operator.storage_nodes();
    others.retain(|other| *other != id);
    let is_replaceable = can_replace(&operator, id, &others);
    require(is_replaceable, "no other node can take the replicas")?;
    operator.hold_down(id);
    if let Err(because) = watch_repair(&operator, id, repair_after).await {
        operator.report(SELF_REPAIR, because);
    }
    let second = operator.choose(&others).unwrap_or(id);
    operator.kill(second, Down::PowerLoss);
    let failure = format!("n{second} failed after the repair of the replicas of n{id}");
    expect_writes(&operator, QUORUM_LIVENESS, &failure, &others).await;
    operator.release(second);
    operator.release(id);
    Ok(())
}

async fn watch_repair(operator: &Operator, id: u32, repair_after: Duration) -> Result<(), String> {
    let groups = || (0..operator.shape().groups).filter(|group| operator.voters_of(*group).contains(&id));
    let (before, began_ns) = (groups().count(), operator.now_ns());
    loop {
        let elapsed = operator.since(began_ns);
        // The last response of the node is up to a second older than its failure.
        if elapsed + Duration::from_secs(1) < repair_after && groups().count() < before {
            return Err(format!("a replica of n{id} was replaced after only {elapsed:?}"));
        }
        let mut all = 0..operator.shape().groups;
        let Some(group) = all.find(|group| operator.may_need_vote_of(*group, id)) else {
            return Ok(());
        };
        let pending = format!("n{id} still votes in group {group}, {elapsed:?} after its failure");
        if elapsed > repair_after + REPAIRS_WITHIN {
            return Err(pending);
        }
        operator.wait_for(pending).await;
    }
}
