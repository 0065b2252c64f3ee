//! Health of the cluster: whether every group has all its voters reachable, caught up and healthy.
//!
//! | file | what it does |
//! |---|---|
//! | `survey` | collects a fresh report from every member |
//! | `verdict` | judges the reports: pure |
//! | `agreement` | settings and object stores that differ between members: pure |
//! | `routes` | configured nodes that have not joined |
//! | `audit` | what leaders have found missing in the object store: pure |
//! | `duties` | background work that is overdue: pure |
//! | `outage` | which groups accept no writes, and whether only this node is affected: pure |
//! | `placement` | tolerated zone failures, and the progress of moves: pure |
//! | `metrics` | placement in `/metrics` |
//! | `report` | the body of `/cluster/nodes` |
//!
//! Nothing here touches the object store.

mod agreement;
mod audit;
mod duties;
mod metrics;
mod outage;
mod placement;
mod report;
mod routes;
mod survey;
#[cfg(test)]
mod tests;
mod verdict;

use node_model::ids::MemberId;

pub use survey::answer_health;
pub use verdict::ClusterHealth;

use super::{Operations, error::QuorumError};

impl Operations {
    /// The health of the cluster, from fresh reports of its members.
    pub async fn health(&self) -> ClusterHealth {
        match self.report().await {
            Ok(report) => ClusterHealth {
                is_healthy: report.verdict.is_healthy,
                tolerated_failures: report.verdict.tolerated_failures,
                writes_available: report.verdict.writes_available,
                outage: report.outage,
                problems: report.problems,
                warnings: report.warnings,
            },
            Err(error) => ClusterHealth {
                problems: vec![error.to_string()],
                ..ClusterHealth::default()
            },
        }
    }

    /// Confirms, from fresh reports, that every group has a quorum without `member` whose voters are reachable, caught up and free of
    /// known corruption.
    ///
    /// # Errors
    /// The first group that has none, and why.
    pub async fn confirm_quorum_without(&self, member: MemberId) -> Result<(), QuorumError> {
        verdict::quorum_without(&survey::survey(self).await, member)
    }
}
