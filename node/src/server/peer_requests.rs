//! Requests of other nodes, by kind.

use std::sync::Arc;

use bytes::Bytes;

use super::{
    lifecycle::Lifecycle,
    notices::NOTICE,
    usage_exchange::{self, USAGE},
};
use crate::ids::{GroupId, MemberId};
use crate::{
    admin::clocks::CLOCK,
    cluster::refill::CONFIRM_QUORUM,
    operations::{HEALTH, Operations, answer_health},
    peer::{Handler, NotExecuted, Reply},
    replication::is_raft,
    service::{Service, error::UNKNOWN_KIND, leaders::READ_INDEX, scrub::SCRUB, write::FORWARD},
};

/// Hands the requests of other nodes to the part they are for.
pub(super) struct PeerRequests {
    pub(super) service: Arc<Service>,
    pub(super) operations: Arc<Operations>,
    pub(super) lifecycle: Arc<Lifecycle>,
}

impl Handler for PeerRequests {
    fn handle(&self, from: MemberId, kind: u8, group: GroupId, payload: Bytes) -> Reply {
        let (service, lifecycle) = (self.service.clone(), self.lifecycle.clone());
        let operations = self.operations.clone();
        Box::pin(async move {
            if group.0 >= service.groups.count() {
                return Err(NotExecuted(format!("group {group} not found on this node")));
            }
            match kind {
                FORWARD => service.writer.answer_forward(group, payload).await,
                CLOCK => Ok(service.encode_clock()),
                USAGE => usage_exchange::answer(&service, from, &payload),
                NOTICE => lifecycle.notices.answer(from, &payload),
                READ_INDEX => service.leaders.answer_read_index(group).await,
                HEALTH => answer_health(&service, &payload).await,
                SCRUB => service.scrubs.answer(&payload),
                CONFIRM_QUORUM => {
                    let confirmed = operations.confirm_quorum_without(from).await;
                    confirmed
                        .map(|()| Vec::new())
                        .map_err(|error| NotExecuted(error.to_string()))
                }
                raft if is_raft(raft) => service.groups.handle(raft, group, payload).await.map_err(NotExecuted),
                unknown => {
                    tracing::debug!(from = from.0, kind = unknown, "a peer asked for something unknown");
                    Err(NotExecuted(format!(
                        "requests of kind {unknown} {UNKNOWN_KIND}: run the same version everywhere"
                    )))
                }
            }
        })
    }
}
