//! Budget for the bytes of request bodies that a node holds at once, over all connections.

use std::{sync::Arc, time::Duration};

use net::{rt, serve::Shutdown};
use node_policy::budget::{self, Claim, ClientId, Holder};

use super::super::errors::{ApiError, ErrorCode};

/// How long bodies may still arrive once the node is shutting down. With the default `server.drain` of 10 s that leaves time to
/// store the append, or to answer that it was not stored.
const SHUTDOWN_GRACE: Duration = Duration::from_secs(5);

/// An upload that makes no progress for this long is idle.
pub(super) const IDLE_AFTER: Duration = Duration::from_secs(1);

/// How many bytes of request bodies may be held at once by the whole node.
#[derive(Debug)]
pub(in crate::http) struct Budget {
    all: Arc<budget::Budget>,
    /// Slow bodies count here too. Together they get half of the bytes, so that they never keep out the others.
    slow: Arc<budget::Budget>,
    shutdown: Shutdown,
}

impl Budget {
    /// A budget of `bytes`.
    pub(in crate::http) fn new(bytes: u64) -> Arc<Self> {
        Arc::new(Self {
            all: budget::Budget::new(bytes, IDLE_AFTER),
            slow: budget::Budget::new(bytes / 2, IDLE_AFTER),
            shutdown: Shutdown::new(),
        })
    }

    /// How many of its bytes are held.
    pub(in crate::http) fn held(&self) -> usize {
        self.all.held()
    }

    /// How many bytes slow bodies hold.
    pub(in crate::http) fn held_by_slow(&self) -> usize {
        self.slow.held()
    }

    pub(in crate::http) fn revocations(&self) -> u64 {
        self.all.revocations() + self.slow.revocations()
    }

    pub(in crate::http) fn of(&self, client: ClientId) -> Share<'_> {
        Share { budget: self, client }
    }

    /// From now on bodies have [`SHUTDOWN_GRACE`] to arrive.
    pub(in crate::http) fn begin_shutdown(&self) {
        self.shutdown.begin();
    }
}

/// The budget, as one client uses it.
#[derive(Clone, Copy)]
pub(in crate::http) struct Share<'a> {
    budget: &'a Budget,
    client: ClientId,
}

impl Share<'_> {
    /// A reservation of no bytes yet.
    pub(in crate::http) fn reserve(self) -> Reservation {
        Reservation {
            all: self.budget.all.claim(self.client),
            slow: None,
        }
    }

    /// Waits until the node is shutting down and the grace period for bodies is over.
    pub(super) async fn shutdown_grace_over(self) {
        self.budget.shutdown.begun().await;
        rt::sleep(SHUTDOWN_GRACE).await;
    }
}

/// Bytes of the [`Budget`], released on drop.
#[derive(Debug)]
pub(in crate::http) struct Reservation {
    all: Claim,
    slow: Option<Box<Claim>>,
}

impl Reservation {
    /// Takes `bytes` more.
    ///
    /// # Errors
    /// 503 if the budget has fewer left for this client.
    pub(in crate::http) async fn grow(&mut self, bytes: usize) -> Result<(), ApiError> {
        let total = self.all.amount() + bytes;
        if let Some(slow) = &mut self.slow {
            slow.resize(total).await.map_err(|_| exhausted())?;
        }
        self.all.resize(total).await.map_err(|_| exhausted())
    }

    /// Counts the bytes as those of a slow body, from the next [`Reservation::grow`] on.
    pub(super) fn mark_slow(&mut self, share: Share<'_>) {
        self.slow
            .get_or_insert_with(|| Box::new(share.budget.slow.claim(share.client)));
    }

    pub(super) fn is_empty(&self) -> bool {
        self.all.amount() == 0
    }

    /// The body is incomplete, and its upload can be interrupted.
    pub(super) fn set_holder(&mut self, holder: &Arc<Holder>) {
        self.all.set_holder(Some(holder));
        if let Some(slow) = &mut self.slow {
            slow.set_holder(Some(holder));
        }
    }

    /// The bytes have arrived: they are no longer slow, and their write cannot be interrupted.
    pub(super) fn mark_complete(&mut self) {
        self.slow = None;
        self.all.set_holder(None);
    }

    /// Releases all but `bytes` of a complete body.
    pub(in crate::http) fn shrink_to(&mut self, bytes: usize) {
        self.all.shrink_to(bytes);
    }
}

pub(super) fn exhausted() -> ApiError {
    ErrorCode::Backpressure.with_message("too many request bodies in flight (http.max_inflight); retry later")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slow_bodies_share_half_of_the_budget_and_leave_the_rest_to_others() {
        net_testkit::run(async {
            let budget = Budget::new(100);
            let share = budget.of(ClientId::default());
            let (mut slow, mut other) = (share.reserve(), share.reserve());
            slow.grow(40).await.unwrap();
            slow.mark_slow(share);
            assert_eq!(slow.grow(11).await.unwrap_err().code, "backpressure");
            slow.grow(10).await.unwrap();
            other.grow(50).await.unwrap();
            assert_eq!(other.grow(1).await.unwrap_err().code, "backpressure");
            other.mark_slow(share);
            assert_eq!(other.grow(0).await.unwrap_err().code, "backpressure");
            slow.mark_complete();
            other.grow(0).await.unwrap();
            drop((slow, other));
            assert_eq!((budget.held(), budget.held_by_slow()), (0, 0));
        });
    }
}
