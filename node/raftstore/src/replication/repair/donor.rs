//! Donor: sends the state of a group to a node that rebuilds its index.
//!
//! Whatever a replica has applied is committed, so it need not lead. It must not have to: the nodes that ask may be the majority.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use net::rt::{self, Instant, Mutex};
use node_membership::peer::NotExecuted;
use node_model::ids::{GroupId, MemberId};
use serde::{Deserialize, Serialize};

use crate::replication::{
    log::reader::BATCH_BYTES,
    snapshot::pieces::Pieces,
    state_machine::StateMachine,
    transport::wire::{self, PieceContent},
};

/// How long a transfer waits for the next request. It pins segments of the journal.
const IDLE_MAX: Duration = Duration::from_secs(15);

/// The payload of [`Message::FetchState`](node_membership::peer::Message::FetchState). The order of variants and fields is a format.
#[derive(Debug, Serialize, Deserialize)]
pub(in crate::replication) enum StateRequest {
    /// Asks whether the replica can send a state with at least so many entries.
    Probe { entries: u64 },
    /// Asks for a piece of a transfer. Number 0 begins it, and ends any other of this member and group.
    Piece { member: MemberId, id: u64, number: u64 },
}

/// The transfers that wait for their next request.
#[derive(Default)]
pub(in crate::replication) struct Donations(Arc<Mutex<BTreeMap<(GroupId, MemberId), Donation>>>);

struct Donation {
    id: u64,
    /// The number of the next piece.
    next: u64,
    pieces: Pieces,
    used: Instant,
}

impl Donations {
    /// Drops a transfer once its receiver has fallen silent.
    fn expire_when_idle(&self, key: (GroupId, MemberId), id: u64) {
        let donations = Arc::downgrade(&self.0);
        drop(rt::spawn("state transfer: expiry", async move {
            rt::sleep(IDLE_MAX).await;
            let Some(donations) = donations.upgrade() else { return };
            let mut waiting = donations.acquire();
            let is_idle = |donation: &Donation| donation.id == id && donation.used.elapsed() >= IDLE_MAX;
            let expired = waiting.get(&key).is_some_and(is_idle).then(|| waiting.remove(&key));
            // Dropping it locks the state of the group.
            drop(waiting);
            drop(expired);
        }));
    }

    pub(super) async fn next_piece(
        &self,
        machine: &Arc<StateMachine>,
        member: MemberId,
        id: u64,
        number: u64,
    ) -> Result<Vec<Bytes>, NotExecuted> {
        let key = (machine.group, member);
        let earlier = self.0.acquire().remove(&key);
        let mut pieces = match earlier {
            _ if number == 0 => Pieces::new(machine.clone(), BATCH_BYTES.get()).map_err(rejection)?,
            Some(donation) if (donation.id, donation.next) == (id, number) => donation.pieces,
            _ => return Err(rejection("the transfer has expired")),
        };
        let Some((content, tail)) = pieces.next().await.map_err(rejection)? else {
            return Ok(wire::encode(&PieceContent::End, Vec::new()));
        };
        let (next, used) = (number + 1, Instant::now());
        let replaced = self.0.acquire().insert(key, Donation { id, next, pieces, used });
        drop(replaced);
        self.expire_when_idle(key, id);
        Ok(wire::encode(&content, tail))
    }
}

pub(super) fn rejection(reason: impl ToString) -> NotExecuted {
    NotExecuted(reason.to_string())
}
