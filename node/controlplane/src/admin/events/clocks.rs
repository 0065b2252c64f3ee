//! Events about clocks of other nodes that differ from this one's.

use std::{collections::BTreeMap, time::Duration};

use net::rt::Instant;
use node_dataplane::service::Service;
use node_model::ids::NodeId;

use super::change::Change;

/// The pause between two checks of the last comparison.
const INTERVAL: Duration = Duration::from_secs(5);

/// Larger differences are logged, long before they have consequences.
const SKEW_MAX_MS: u64 = 1_000;

/// Logs the differences until it is dropped.
pub(super) async fn watch(service: &Service) {
    let mut skews: BTreeMap<NodeId, Change<bool>> = BTreeMap::new();
    loop {
        service.groups.ticks().wait(INTERVAL).await;
        let Some(clocks) = service.groups.clocks() else {
            continue;
        };
        let own_ms = clocks.ahead_ms(service.groups.member_id()).unwrap_or_default();
        for member in clocks.readings.keys() {
            let ahead_ms = clocks.ahead_ms(*member).unwrap_or_default().saturating_sub(own_ms);
            let peer = member.node();
            let differs = skews.entry(peer).or_insert_with(|| Change::new(false));
            match differs.update(ahead_ms.unsigned_abs() > SKEW_MAX_MS, Instant::now()) {
                Some(changed) if changed.to => tracing::warn!(
                    event = "clock_skew",
                    peer = peer.0,
                    ahead_ms,
                    "clock skew detected; a node with a wrong clock avoids leadership, so synchronize the clocks, for example with NTP"
                ),
                Some(_) => tracing::info!(event = "clock_agrees", peer = peer.0, ahead_ms, "clock skew resolved"),
                None => {}
            }
        }
    }
}
