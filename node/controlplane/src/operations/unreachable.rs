//! Why a member does not respond, for reports to operators.

use node_dataplane::service::Service;
use node_membership::peer::{PeerError, PeerErrorKind};
use node_model::ids::MemberId;

/// Why a request to a member has failed.
pub(super) fn unreachable_reason(service: &Service, member: MemberId, error: PeerError) -> String {
    match error.kind {
        PeerErrorKind::NotConnected(reason) => reason,
        // The request may have waited for a new attempt to connect. The last one tells more than a timeout.
        PeerErrorKind::Deadline => {
            let peer = service.peers.status().into_iter().find(|peer| peer.member_id == member);
            peer.and_then(|peer| peer.reason).unwrap_or_else(|| error.to_string())
        }
        _ => error.to_string(),
    }
}
