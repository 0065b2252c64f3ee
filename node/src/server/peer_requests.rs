//! Requests of other nodes, by kind.

use std::sync::Arc;

use bytes::Bytes;
use net::rt::Mutex;
use node_coldstorage::backup::answer_backup_status;
use node_controlplane::admin::answer_reach;
use node_controlplane::operations::{Operations, answer_health};
use node_dataplane::service::Service;
use node_membership::peer::{Handler, Message, NotExecuted, Reply};
use node_model::ids::{GroupId, MemberId};
use node_raftstore::replication::RepairSource;
use tokio::sync::OnceCell;

use super::{lifecycle::Lifecycle, usage_exchange};

/// Hands the requests of other nodes to the part they are for.
pub(super) struct PeerRequests {
    pub(super) service: Arc<Service>,
    pub(super) operations: Arc<Operations>,
    pub(super) lifecycle: Arc<Lifecycle>,
}

impl PeerRequests {
    pub(super) fn respond(&self, from: MemberId, message: Message, group: GroupId, payload: Bytes) -> Reply {
        let (service, lifecycle) = (self.service.clone(), self.lifecycle.clone());
        let operations = self.operations.clone();
        Box::pin(async move {
            if group.0 >= service.groups.count() {
                return Err(NotExecuted(format!("group {group} not found on this node")));
            }
            match message {
                Message::Forward => service.writer.answer_forward(group, payload).await,
                Message::Query => service.views.answer(group, payload).await,
                Message::Wait => service.mirrors.answer(group, payload).await,
                Message::Usage => usage_exchange::answer(&service, from, &payload),
                Message::Revocations => service.revocations.answer(&payload).await,
                Message::Notice => lifecycle.notices.answer(from, &payload),
                Message::ReadIndex => service.leaders.answer_read_index(group).await,
                Message::Reach => answer_reach(&service, operations.followed().as_deref(), &payload).await,
                Message::Health => answer_health(&operations, &payload).await,
                Message::BackupStatus => answer_backup_status(&service, &payload),
                Message::Capacity => Ok(operations.answer_capacity()),
                Message::Fitness => Ok(service.fitness.answer(&payload).await),
                Message::FindMark => service.store_check.answer(&payload).await,
                Message::Erase => operations.erasures.answer(&payload),
                Message::Scrub => operations.scrubs.answer(&payload),
                Message::ConfirmQuorum => match operations.confirm_quorum_without(from).await {
                    Ok(()) => Ok(Vec::new()),
                    Err(error) => Err(NotExecuted(error.to_string())),
                },
                Message::AppendEntries
                | Message::Vote
                | Message::PreVote
                | Message::TransferLeader
                | Message::Compare
                | Message::Clock
                | Message::Announce
                | Message::Release
                | Message::Refill
                | Message::SnapshotPiece
                | Message::SnapshotOffer => service.groups.respond(message, group, payload).await,
                Message::Repair | Message::FetchState => unreachable!("`StagedHandler` serves repairs"),
            }
        })
    }
}

/// Requests of other nodes, by the stage of the start: repairs are served as soon as the journal is open, all others once the groups run.
#[derive(Default)]
pub(super) struct StagedHandler {
    repairs: Mutex<Option<RepairSource>>,
    started: OnceCell<PeerRequests>,
}

impl StagedHandler {
    /// Serves repairs from this source from now on.
    pub(super) fn set_repairs(&self, repairs: Option<RepairSource>) {
        let _former = std::mem::replace(&mut *self.repairs.acquire(), repairs);
    }

    /// Serves all requests from now on.
    pub(super) fn set_started(&self, requests: PeerRequests) {
        let is_first = self.started.set(requests).is_ok();
        debug_assert!(is_first, "a node starts once");
    }
}

impl Handler for StagedHandler {
    fn handle(&self, from: MemberId, kind: u8, group: GroupId, payload: Bytes) -> Reply {
        let rejected = |error| -> Reply { Box::pin(async { Err(error) }) };
        match (Message::try_from(kind), self.started.get()) {
            (Ok(message @ (Message::Repair | Message::FetchState)), _) => {
                let repairs = self.repairs.acquire().clone();
                Box::pin(async move {
                    let repairs = repairs.ok_or_else(|| NotExecuted("this node is starting".into()))?;
                    match message {
                        Message::Repair => repairs.respond(group, payload).await,
                        _ => repairs.send_state(group, payload).await,
                    }
                })
            }
            (_, None) => rejected(NotExecuted(
                "this node is starting and still repairing its journal".into(),
            )),
            (Ok(message), Some(requests)) => requests.respond(from, message, group, payload),
            (Err(unknown), Some(_)) => {
                tracing::debug!(from = from.0, kind, "received a peer request of an unknown kind");
                rejected(unknown)
            }
        }
    }
}
