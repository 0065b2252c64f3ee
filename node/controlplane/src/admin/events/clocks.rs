//! Events about clocks of other nodes that differ from this one's.

use std::{collections::BTreeMap, time::Duration};

use net::rt::{self, Instant};
use node_dataplane::service::Service;
use node_dataplane::service::clocks::clock_ahead_of;
use node_membership::peer::PeerState;
use node_model::ids::NodeId;

use super::change::Change;

/// The pause between two comparisons with all peers.
const INTERVAL: Duration = Duration::from_secs(60);
/// The time until the first comparison: by then the node is connected.
const FIRST_AFTER: Duration = Duration::from_secs(5);

/// Larger differences are logged.
const SKEW_MAX_MS: u64 = 1_000;

/// Compares clocks with all connected peers until it is dropped.
pub(super) async fn watch(service: &Service) {
    let mut skews: BTreeMap<NodeId, Change<bool>> = BTreeMap::new();
    rt::sleep(FIRST_AFTER).await;
    loop {
        let peers = service.peers.status().into_iter();
        for peer in peers.filter(|peer| peer.state == PeerState::Connected) {
            let Some(ahead_ms) = clock_ahead_of(service, peer.member_id).await else {
                continue;
            };
            let peer = peer.member_id.node();
            let differs = skews.entry(peer).or_insert_with(|| Change::new(false));
            match differs.update(ahead_ms.unsigned_abs() > SKEW_MAX_MS, Instant::now()) {
                Some(changed) if changed.to => tracing::warn!(
                    event = "clock_skew",
                    peer = peer.0,
                    ahead_ms,
                    "clock skew detected; streams expire by the leader's clock, so synchronize the clocks, for example with NTP"
                ),
                Some(_) => tracing::info!(event = "clock_agrees", peer = peer.0, ahead_ms, "clock skew resolved"),
                None => {}
            }
        }
        rt::sleep(INTERVAL).await;
    }
}
