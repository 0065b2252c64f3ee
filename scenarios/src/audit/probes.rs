//! Readiness probes and the cluster status: neither may raise a false alarm, and the status must not overlook a node that is down.

use std::time::Duration;

use serde_json::Value;

use super::{Auditor, INTACT};
use crate::finding::Excuse;
use crate::liveness::Needs;

const READINESS_ACCURACY: &str = "readiness-accuracy";
const HEALTH_STATUS_ACCURACY: &str = "health-status-accuracy";

/// How long a node may take to notice that a fault has ended.
pub(super) const NOTICES_WITHIN: Duration = Duration::from_secs(3);

/// How long the status may report a disk that has recovered, or a node that has stopped asking to join.
const REPORTS_FOR: Duration = Duration::from_secs(10);

impl Auditor {
    pub(super) async fn check_readiness(&self, id: u32, route: &str) -> Option<()> {
        let reply = self.get(id, &format!("/readyz/{route}")).await?;
        if !reply.is_ok {
            let because = format!("n{id} fails /readyz/{route} without a fault: {}", reply.text.trim_end());
            let excuse = Excuse::UnlessDue(match route {
                "cluster" => Needs::node(id).without_elections(),
                _ => Needs::node(id),
            });
            self.report(READINESS_ACCURACY, because, reply.took + NOTICES_WITHIN, excuse);
        }
        Some(())
    }

    pub(super) async fn check_status(&self, id: u32) -> Option<()> {
        let cluster = &self.cluster;
        let was_changing = cluster.operator().unfinished_operation().is_some();
        let down = Vec::from_iter(cluster.down().iter().map(|(id, _)| (*id, cluster.incarnation(*id))));
        let reply = self.get(id, "/cluster/nodes").await.filter(|reply| reply.is_ok)?;
        let status: Value = serde_json::from_str(&reply.text).unwrap_or_default();
        let problems = &status["problems"];
        let report =
            |because, before, excuse| self.report(HEALTH_STATUS_ACCURACY, because, reply.took + before, excuse);
        if status["writes_available"] != true {
            let because = format!("n{id} reports an outage without a fault: {problems}");
            report(because, NOTICES_WITHIN, Excuse::UnlessDue(INTACT));
        }
        if was_changing || cluster.operator().unfinished_operation().is_some() {
            return None;
        }
        // A node that was started during the request may rightly be reported as healthy. So may the one that has
        // responded: it was still starting, and has exited since.
        let has_stayed_down = |(down, before): &&(u32, u64)| {
            *down != id && cluster.node(*down as usize - 1).is_none() && cluster.incarnation(*down) == *before
        };
        if status["healthy"] != true {
            let because = format!("n{id} reports problems without a fault: {problems}");
            report(because, REPORTS_FOR, Excuse::UnlessDue(INTACT.without_operations()));
        } else if let Some((down, _)) = down.iter().find(has_stayed_down) {
            let because = format!("n{id} reports a healthy cluster while n{down} is down");
            report(because, Duration::ZERO, Excuse::Never);
        }
        Some(())
    }
}
