//! The object store denies one kind of request for longer than a period. The watcher checks that the stalled duties are reported.

use std::time::Duration;

use node::replication::Duty;

use super::other_store::status;
use crate::cluster::checks::duties::reported_stalls;
use crate::cluster::fault::{Fault, Target};

use crate::cluster::operator::{Operator, Outcome, require};

/// The longest period that the operator waits for.
const PERIOD_MAX: Duration = Duration::from_secs(30);

/// How long work may take to become due, and the invariant to notice its stall.
const MARGIN: Duration = Duration::from_secs(12);

/// Afterwards every duty must recover.
pub(crate) async fn stall_duties(operator: Operator) -> Outcome {
    operator.require_backup()?;
    let duties = [Duty::Backup, Duty::Collection, Duty::Audit];
    let duty = duties[operator.draw(0..duties.len())];
    let period = duty.period(operator.settings());
    require(period <= PERIOD_MAX, "the period of the duty is too long")?;
    operator.quiesce().await;
    operator.perform(Fault::DenyStore {
        target: Target::Nodes(operator.deployed()),
        // That stalls tiering too.
        puts: duty == Duty::Backup,
        gets: false,
        lists: duty == Duty::Audit,
        deletes: duty == Duty::Collection,
    });
    let before = reported_stalls(&operator);
    operator.sleep(period + MARGIN).await;
    let stalls = reported_stalls(&operator) - before;
    operator.note(format_args!("the {duty} was found stalled and reported {stalls} times"));
    operator.perform(Fault::MendCold);
    while let Some(problem) = overdue_duty(&operator).await {
        operator.wait_for(problem).await;
    }
    Ok(())
}

async fn overdue_duty(operator: &Operator) -> Option<String> {
    let mut problems = status(operator).await?.problems.into_iter();
    problems.find(|problem| problem.contains(" is overdue") || problem.starts_with("the collection"))
}
