//! Upstream calls: a mirror stays with one replica while that responds, and otherwise tries them in turn.

use std::time::Duration;

use bytes::Bytes;
use net::rt::{self, Instant};
use node_membership::peer::{Message, PeerError};
use node_model::ids::GroupId;

use super::{
    HOLD, Mirrors, STALE_TIMEOUT,
    wire::{Malformed, Request},
};

/// The pauses after failed calls.
const PAUSE_MIN: Duration = Duration::from_millis(10);
const PAUSE_MAX: Duration = Duration::from_millis(500);

/// The time after a failure at which a mirror returns to the preferred replica.
const RETURN_AFTER: Duration = Duration::from_secs(60);

#[derive(Debug, thiserror::Error)]
enum CallError {
    #[error("no replica is known")]
    NoReplica,
    #[error(transparent)]
    Peer(#[from] PeerError),
    #[error(transparent)]
    Malformed(#[from] Malformed),
}

/// The calls of one mirror to the replicas of a group.
pub(super) struct Upstream<'a> {
    mirrors: &'a Mirrors,
    group: GroupId,
    /// Selects the replica, in the order of preference.
    failures: usize,
    failed_at: Instant,
    pause: Duration,
}

impl<'a> Upstream<'a> {
    pub(super) fn new(mirrors: &'a Mirrors, group: GroupId) -> Self {
        Self {
            mirrors,
            group,
            failures: 0,
            failed_at: Instant::now(),
            pause: PAUSE_MIN,
        }
    }

    /// Makes one call. After a failure it pauses, and returns `None`.
    pub(super) async fn call<T>(&mut self, request: &Request, decode: fn(&Bytes) -> Result<T, Malformed>) -> Option<T> {
        if self.failed_at.elapsed() >= RETURN_AFTER {
            self.failures = 0;
        }
        let response = self.send(request).await;
        let error = match response.and_then(|payload| Ok(decode(&payload)?)) {
            Ok(news) => {
                self.pause = PAUSE_MIN;
                return Some(news);
            }
            Err(error) => error,
        };
        tracing::debug!(group = self.group.0, %error, "wait at a replica failed");
        self.failures += 1;
        self.failed_at = Instant::now();
        rt::sleep(self.pause).await;
        self.pause = (self.pause * 2).min(PAUSE_MAX);
        None
    }

    async fn send(&self, request: &Request) -> Result<Bytes, CallError> {
        let replicas = self.mirrors.views.of(self.group).candidates();
        let at = self.failures.checked_rem(replicas.len()).ok_or(CallError::NoReplica)?;
        let leaders = &self.mirrors.leaders;
        let timeout = STALE_TIMEOUT + HOLD + leaders.config.raft.rpc_deadline;
        let payload = request.encode();
        let call = leaders
            .peers
            .request(replicas[at], Message::Wait, self.group, payload, timeout);
        Ok(call.await?)
    }
}
