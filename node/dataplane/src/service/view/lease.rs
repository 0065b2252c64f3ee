//! Leases: retention guards that a replica holds for a reader on another node.
//!
//! The reader's node renews a lease while it is needed, and then ends it. If that node fails, the lease expires.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use bytes::Bytes;
use net::rt::{self, Instant, Mutex, MutexGuard};
use node_model::ids::MemberId;
use node_model::stream::{StreamName, StreamRow};
use node_raftstore::replication::{GroupView, RetentionGuard};
use serde::{Deserialize, Serialize};
use tokio::sync::oneshot;

use super::{
    handle::View,
    remote::{Outgoing, Replicas},
    wire::{self, WireRow},
};
use crate::service::error::ReadFailure;

/// The query that takes a lease. Its argument is a stream name, and its output a [`Grant`].
pub(super) const TAKE: &str = "take-lease";

/// The query that renews or ends a lease. Its argument is a [`Change`].
pub(super) const CHANGE: &str = "change-lease";

/// How long a lease lasts without a renewal.
const DURATION: Duration = Duration::from_secs(6);

const RENEW_EVERY: Duration = Duration::from_millis(1500);

/// The leases that a node grants at once.
const LEASES_MAX: usize = 65_536;

/// The row of the stream and the id of the lease, if the stream exists.
type Grant = Option<(WireRow, u64)>;

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(super) enum Change {
    Renew(u64),
    End(u64),
}

/// A stream whose bytes are retained, whatever is trimmed or deleted meanwhile.
pub(crate) struct Held {
    /// The view that finds those bytes.
    pub(crate) view: View,
    pub(crate) row: Arc<StreamRow>,
    /// For the stream, and then for its newest snapshot if it has one.
    pub(crate) holds: Vec<Hold>,
}

/// Retains the bytes of a stream or a snapshot while it lives, unless the replica is lost or installs a Raft snapshot.
pub(crate) struct Hold(Retainer);

enum Retainer {
    Guard(RetentionGuard),
    Lease { incarnation: u64, _lease: Arc<Lease> },
}

impl Hold {
    /// The stream or snapshot whose bytes it retains.
    pub(crate) fn incarnation(&self) -> u64 {
        match &self.0 {
            Retainer::Guard(guard) => guard.incarnation(),
            Retainer::Lease { incarnation, .. } => *incarnation,
        }
    }
}

/// A lease that this node has taken.
struct Lease {
    lessor: Arc<MemberId>,
    /// Dropping it ends the lease.
    _needed: oneshot::Sender<()>,
}

impl Lease {
    fn keep(replicas: Arc<Replicas>, lessor: MemberId, id: u64) -> Self {
        let (needed, mut dropped) = oneshot::channel();
        drop(rt::spawn("renew a lease", async move {
            while rt::timeout(RENEW_EVERY, &mut dropped).await.is_err() {
                send(&replicas, lessor, Change::Renew(id)).await;
            }
            send(&replicas, lessor, Change::End(id)).await;
        }));
        Self {
            lessor: Arc::new(lessor),
            _needed: needed,
        }
    }
}

async fn send(replicas: &Replicas, lessor: MemberId, change: Change) {
    let outgoing = unshared(wire::encode_query(CHANGE, &change));
    if let Err(error) = replicas.ask(lessor, &outgoing, Instant::now() + RENEW_EVERY).await {
        tracing::debug!(peer = lessor.0, ?change, %error, "failed to change a retention lease");
    }
}

fn unshared(query: Bytes) -> Outgoing {
    Outgoing {
        query,
        is_slow: false,
        is_shared: false,
    }
}

impl View {
    /// As [`GroupView::hold`].
    pub(crate) async fn hold(&self, stream: &StreamName, deadline: Instant) -> Result<Option<Held>, ReadFailure> {
        loop {
            if let Some(held) = self.locally(|replica| replica.hold(stream)) {
                return Ok(held?.map(|(row, guards)| Held {
                    view: self.clone(),
                    row,
                    holds: guards.into_iter().map(|guard| Hold(Retainer::Guard(guard))).collect(),
                }));
            }
            let take = unshared(wire::encode_query(TAKE, stream));
            if let Some((lessor, grant)) = self.until(deadline).ask_any(take).await? {
                let grant: Grant = wire::decode(&grant).map_err(ReadFailure::of)?;
                return Ok(grant.map(|(row, id)| self.leased(row.0, lessor, id)));
            }
        }
    }

    fn leased(&self, row: Arc<StreamRow>, lessor: MemberId, id: u64) -> Held {
        let lease = Arc::new(Lease::keep(self.replicas.clone(), lessor, id));
        let mut view = self.clone();
        view.lessor = Arc::downgrade(&lease.lessor);
        let hold = |incarnation| {
            Hold(Retainer::Lease {
                incarnation,
                _lease: lease.clone(),
            })
        };
        let blob = row.snapshot.as_ref().map(|snapshot| snapshot.blob);
        let holds = [Some(row.incarnation), blob].into_iter().flatten().map(hold).collect();
        Held { view, row, holds }
    }
}

/// The leases that this node has granted.
pub(super) struct Leases(Mutex<Granted>);

struct Granted {
    next_id: u64,
    /// When each expires, and its guards.
    by_id: BTreeMap<u64, (Instant, Vec<RetentionGuard>)>,
    /// Whether the task runs that removes expired leases.
    is_expiring: bool,
}

impl Leases {
    /// Ids begin at a multiple of the time, so that a lease from before a restart is not mistaken for a new one.
    pub(super) fn new(now_ms: u64) -> Self {
        Self(Mutex::new(Granted {
            next_id: now_ms << 16,
            by_id: BTreeMap::new(),
            is_expiring: false,
        }))
    }

    #[track_caller]
    fn granted(&self) -> MutexGuard<'_, Granted> {
        self.0.acquire()
    }

    pub(super) fn is_full(&self) -> bool {
        self.granted().by_id.len() >= LEASES_MAX
    }

    /// Handles [`TAKE`].
    pub(super) fn grant(self: &Arc<Self>, replica: &GroupView, stream: &StreamName) -> Result<Grant, ReadFailure> {
        let Some((row, guards)) = replica.hold(stream)? else {
            return Ok(None);
        };
        let mut granted = self.granted();
        let id = granted.next_id;
        granted.next_id = id.wrapping_add(1);
        granted.by_id.insert(id, (Instant::now() + DURATION, guards));
        let was_expiring = std::mem::replace(&mut granted.is_expiring, true);
        drop(granted);
        if !was_expiring {
            let leases = Arc::downgrade(self);
            drop(rt::spawn("expire leases", async move {
                while leases.upgrade().is_some_and(|leases| leases.expire()) {
                    rt::sleep(RENEW_EVERY).await;
                }
            }));
        }
        Ok(Some((WireRow(row), id)))
    }

    /// Handles [`CHANGE`].
    pub(super) fn change(&self, change: Change) {
        match change {
            Change::Renew(id) => {
                if let Some((expires, _)) = self.granted().by_id.get_mut(&id) {
                    *expires = Instant::now() + DURATION;
                }
            }
            Change::End(id) => {
                // Guards take the group's lock when they are dropped, so this lock is released first.
                let ended = self.granted().by_id.remove(&id);
                drop(ended);
            }
        }
    }

    /// Removes expired leases, and returns whether any remain.
    fn expire(&self) -> bool {
        let now = Instant::now();
        let mut granted = self.granted();
        let expired: Vec<_> = granted.by_id.extract_if(.., |_, lease| lease.0 <= now).collect();
        let remain = !granted.by_id.is_empty();
        granted.is_expiring = remain;
        drop(granted);
        drop(expired);
        remain
    }
}
