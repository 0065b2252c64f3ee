//! `holdfast recover` where nothing needs to be lost: on a member whose peers are only stopped, and on a disk whose errors pass.

use node::recovery::Report;

use super::membership::{await_rebuild, lose_index};
use super::recovery::{Arguments, recover_on};
use crate::cluster::fault::Target;
use crate::cluster::operator::{Operator, Outcome};
use crate::engine::Down;

const NAME: &str = "recovery-loses-nothing-needlessly";

/// All nodes stop, and the operator runs the command on one, without naming a lost node. Then they start again.
pub(crate) async fn recover_needlessly(operator: Operator, target: Target) -> Outcome {
    operator.quiesce().await;
    operator.scrub().await;
    let (id, nodes) = (operator.voter_for(&target), operator.shuffled(operator.deployed()));
    for node in &nodes {
        operator.shut_down(*node).await;
    }
    operator.kill(id, Down::PowerLoss);
    examine_flaky_disk(&operator, id).await;
    let lacks_index = operator.require_redundancy().is_ok() && operator.chance(0.5);
    if lacks_index {
        lose_index(&operator, id);
    }
    let arguments = Arguments {
        names_no_node: true,
        ..Arguments::default()
    };
    if nodes.len() > 1
        && let Ok(report) = recover_on(&operator, operator.machine(id), &operator.config(id), &arguments).await
        && !report.action.keeps_member()
    {
        operator.report(NAME, format!("the recovery of n{id} has fenced its stopped peers"));
    }
    for node in nodes.into_iter().filter(|node| *node != id) {
        operator.release(node);
    }
    await_rebuild(&operator, id).await
}

/// After a run of read errors, a dry run must find what it finds without them, or fail.
async fn examine_flaky_disk(operator: &Operator, id: u32) {
    let (machine, config) = (operator.machine(id), operator.config(id));
    let arguments = Arguments {
        dry_run: true,
        ..Arguments::default()
    };
    let findings = |report: Report| (report.damage, report.losses, report.corrupt_records);
    let Ok(expected) = recover_on(operator, machine, &config, &arguments).await.map(findings) else {
        return;
    };
    for _ in 0..3 {
        let first = operator.draw(0..12);
        let failing = first..first + operator.draw(3..12);
        machine.disk.change(|faults| faults.failing_reads = failing);
        let found = recover_on(operator, machine, &config, &arguments).await.map(findings);
        machine.disk.change(|faults| faults.failing_reads = 0..0);
        if let Ok(found) = found
            && found != expected
        {
            return operator.report(NAME, format!("passing read errors on n{id} count as damage: {found:?}"));
        }
    }
}
