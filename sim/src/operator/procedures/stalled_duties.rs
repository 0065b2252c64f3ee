//! The object store denies one kind of request for longer than a period. The watcher checks that the stalled duties are reported.

use std::time::Duration;

use node::replication::Duty;

use super::{Cluster, Fault, Outcome, Target, require};
use crate::cluster::store_access::Denied;

/// The longest period that the operator waits for.
const PERIOD_MAX: Duration = Duration::from_secs(30);

/// How long work may take to become due, and the invariant to notice its stall.
const MARGIN: Duration = Duration::from_secs(12);

impl Cluster {
    /// Afterwards every duty must recover.
    pub(crate) async fn stall_duties(self) -> Outcome {
        require(self.has_backup(), "the cluster has no backup")?;
        let denies_puts = self.chance(0.5);
        let duty = if denies_puts { Duty::Backup } else { Duty::Collection };
        let period = duty.period(&self.0.shape.config);
        require(period <= PERIOD_MAX, "the period of the duty is too long")?;
        self.quiesce().await;
        let (nodes, puts, deletes) = (self.deployed(), denies_puts, !denies_puts);
        let (gets, lists) = (false, false);
        for id in &nodes {
            self.machine(*id).store_access.deny(Denied {
                puts,
                gets,
                lists,
                deletes,
            });
        }
        let whom = Target::Nodes(nodes);
        self.record_action(Fault::DenyStore {
            whom,
            puts,
            gets,
            lists,
            deletes,
        });
        let before = self.reported_stalls();
        self.sleep(period + MARGIN).await;
        let stalls = self.reported_stalls() - before;
        self.note(format_args!("the {duty} was found stalled and reported {stalls} times"));
        self.repair_cold();
        self.record_action(Fault::MendCold);
        while let Some(problem) = self.overdue_duty().await {
            self.wait_for(problem).await;
        }
        Ok(())
    }

    async fn overdue_duty(&self) -> Option<String> {
        let mut problems = self.status().await?.problems.into_iter();
        problems.find(|problem| problem.contains(" is overdue") || problem.starts_with("the collection"))
    }
}
