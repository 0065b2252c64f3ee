//! Nodes that run, but lack the object store or have a slow disk. No other faults are injected meanwhile.

use std::time::Duration;

use super::availability::{QUORUM_LIVENESS, expect_writes};
use crate::cluster::Exemption;
use crate::cluster::fault::{Fault, Target};
use crate::cluster::operator::{Operator, Outcome, POLL, Skipped, require};

const LEADER_HANDOVER: &str = "leader-handover";

/// A node that starts, or finds other peers connected, balances no leadership for `raft.election_max` and this long.
const BALANCE_PAUSE: Duration = Duration::from_secs(2);

/// How long the leaders must stay the same after a handover.
const STABLE_FOR: Duration = Duration::from_secs(8);

/// How long an impairment lasts, besides the probes of the object store.
const OBSERVED_FOR: Duration = Duration::from_secs(14);

/// All nodes are impaired alike, which must change nothing. Then all but one leader recover, and must take over.
pub(crate) async fn impair_leader(operator: Operator) -> Outcome {
    operator.require_redundancy()?;
    operator.quiesce().await;
    if operator.injected_faults().len() > 1 {
        // Nodes remember earlier impairments for minutes, and leadership would move when that ends.
        operator.deployed().into_iter().for_each(|id| operator.kill_somehow(id));
        operator.quiesce().await;
    }
    // After a restart, a node pauses twice, and each pause has a jitter of up to 40 %.
    let pause = operator.settings().raft.election_max + BALANCE_PAUSE;
    operator.sleep(pause * 3).await;
    let (nodes, before) = (operator.deployed(), operator.leaders());
    let victim = operator.choose(&before).flatten();
    let victim = victim.ok_or(Skipped("a group has no leader"))?;
    let lacks_store = operator.has_backup() && operator.chance(0.5);
    let only_writes = operator.chance(0.5);
    let delay = operator.draw_ms(60..76);
    // A disk has stalled if a write waits for `raft.election_min`. It may wait for the last two batches of a segment,
    // of three operations each, and for seven that create, preallocate, write and sync the next one.
    let is_only_slow = delay * 13 <= operator.settings().raft.election_min;
    let is_possible = lacks_store || is_only_slow;
    require(is_possible, "a slow disk would outlast the election timeout")?;
    let fault = match lacks_store {
        true => "no access to the object store",
        false => "a slow disk",
    };
    let target = Target::Nodes(nodes.clone());
    operator.perform(match lacks_store {
        true => Fault::RevokeStore { target, only_writes },
        false => Fault::SlowDisk { target, by: delay },
    });
    let unready = || {
        let is_unready = |id: &u32| operator.unready_reasons(*id) != Some(Vec::new());
        nodes.iter().copied().filter(is_unready).collect::<Vec<_>>()
    };
    let report = |failure: &str| {
        let (leaders, unready) = (operator.leaders(), unready());
        let because = format!("{failure}; the leaders were {before:?} and are {leaders:?}; {unready:?} are not ready");
        operator.report(LEADER_HANDOVER, because);
    };

    let failure = format!("every node has {fault}");
    keep_writing(&operator, &failure).await;
    if operator.leaders() != before || !unready().is_empty() {
        report(&failure);
    }

    for machine in nodes.iter().filter(|id| **id != victim).map(|id| operator.machine(*id)) {
        machine.store_access.restore();
        operator.repair_disk(machine);
    }
    let failure = format!("only n{victim} has {fault}");
    keep_writing(&operator, &failure).await;
    let (handed_over, expected_unready) = (operator.health().terms, Vec::from_iter(lacks_store.then_some(victim)));
    // The groups must not be given back.
    operator.sleep(STABLE_FOR).await;
    let is_stable = operator.health().terms == handed_over;
    let is_as_expected = unready() == expected_unready || unready() == [victim] && may_only_lag(&operator, victim);
    if operator.leaders().contains(&Some(victim)) || !is_stable || !is_as_expected {
        report(&failure);
    }

    operator.repair_all();
    while operator.leaders() != before || !unready().is_empty() {
        let pending = format!("n{victim} has recovered, but is not ready or lacks its groups");
        operator.wait_for(pending).await;
    }
    Ok(())
}

/// Whether a node is unready for no other reason than its lag. Counts the exemption.
fn may_only_lag(operator: &Operator, id: u32) -> bool {
    let reasons = operator.unready_reasons(id);
    let only_lags = reasons.is_some_and(|reasons| name_only_lag(&reasons));
    operator.exempt_if(only_lags, Exemption::LagOfSlowDisk)
}

fn name_only_lag(reasons: &[String]) -> bool {
    !reasons.is_empty() && reasons.iter().all(|it| it.ends_with("is far behind the leader"))
}

async fn keep_writing(operator: &Operator, failure: &str) {
    operator.note(format_args!("writes while {failure}"));
    let lasts = OBSERVED_FOR + operator.settings().cold.patience * 2;
    let until_ns = operator.now_ns() + lasts.as_nanos() as u64;
    while operator.now_ns() < until_ns {
        expect_writes(operator, QUORUM_LIVENESS, failure, &operator.deployed()).await;
        operator.sleep(POLL * 5).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The slow node of seed 119413 of `swarm` had the first reason.
    #[test]
    fn only_lag_excuses_a_slow_node_that_is_not_ready() {
        let reasons = [
            "group 0: this node is far behind the leader".to_owned(),
            "group 1: this node has not caught up since it started".to_owned(),
        ];
        assert!(name_only_lag(&reasons[..1]));
        assert!(!name_only_lag(&reasons));
        assert!(!name_only_lag(&[]));
    }
}
