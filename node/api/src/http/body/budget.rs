//! Budget for the bytes of request bodies that a node holds at once, over all connections.

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use net::{rt, serve::Shutdown};

use super::super::errors::{ApiError, ErrorCode};

/// How long bodies may still arrive once the node is shutting down. With the default `server.drain` of 10 s that leaves time to
/// store the append, or to answer that it was not stored.
const SHUTDOWN_GRACE: Duration = Duration::from_secs(5);

/// How many bytes of request bodies may be held at once by the whole node.
#[derive(Debug)]
pub(in crate::http) struct Budget {
    bytes: usize,
    free: AtomicUsize,
    /// What slow bodies may still take of `free`. Together they get half of the budget, so that they never keep out the others.
    free_for_slow: AtomicUsize,
    shutdown: Shutdown,
}

impl Budget {
    /// A budget of `bytes`.
    pub(in crate::http) fn new(bytes: usize) -> Arc<Self> {
        Arc::new(Self {
            bytes,
            free: AtomicUsize::new(bytes),
            free_for_slow: AtomicUsize::new(bytes / 2),
            shutdown: Shutdown::new(),
        })
    }

    /// How many of its bytes are held.
    pub(in crate::http) fn held(&self) -> usize {
        self.bytes.saturating_sub(self.free.load(Ordering::Relaxed))
    }

    /// How many bytes slow bodies hold.
    pub(in crate::http) fn held_by_slow(&self) -> usize {
        (self.bytes / 2).saturating_sub(self.free_for_slow.load(Ordering::Relaxed))
    }

    /// A reservation of no bytes yet.
    pub(in crate::http) fn reserve(self: &Arc<Self>) -> Reservation {
        Reservation {
            budget: self.clone(),
            bytes: 0,
            slow: false,
        }
    }

    /// From now on bodies have [`SHUTDOWN_GRACE`] to arrive.
    pub(in crate::http) fn begin_shutdown(&self) {
        self.shutdown.begin();
    }

    /// Waits until the node is shutting down and the grace period for bodies is over.
    pub(super) async fn shutdown_grace_over(&self) {
        self.shutdown.begun().await;
        rt::sleep(SHUTDOWN_GRACE).await;
    }
}

/// A share of the [`Budget`], given back on drop.
#[derive(Debug)]
pub(in crate::http) struct Reservation {
    budget: Arc<Budget>,
    bytes: usize,
    /// Whether the bytes count on the part for slow bodies, too.
    slow: bool,
}

impl Reservation {
    /// Takes `bytes` more.
    ///
    /// # Errors
    /// 503 if the budget has fewer left.
    pub(in crate::http) fn grow(&mut self, bytes: usize) -> Result<(), ApiError> {
        if self.slow {
            take(&self.budget.free_for_slow, bytes)?;
        }
        if let Err(error) = take(&self.budget.free, bytes) {
            if self.slow {
                self.budget.free_for_slow.fetch_add(bytes, Ordering::AcqRel);
            }
            return Err(error);
        }
        self.bytes += bytes;
        Ok(())
    }

    /// Counts the bytes as those of a slow body.
    ///
    /// # Errors
    /// 503 if slow bodies hold as much as they may.
    pub(super) fn mark_slow(&mut self) -> Result<(), ApiError> {
        if !self.slow {
            take(&self.budget.free_for_slow, self.bytes)?;
            self.slow = true;
        }
        Ok(())
    }

    /// The body has arrived: it is no longer slow.
    pub(super) fn mark_complete(&mut self) {
        if std::mem::take(&mut self.slow) {
            self.budget.free_for_slow.fetch_add(self.bytes, Ordering::AcqRel);
        }
    }

    /// Gives back all but `bytes`.
    pub(in crate::http) fn shrink_to(&mut self, bytes: usize) {
        let given_back = self.bytes.saturating_sub(bytes);
        self.bytes -= given_back;
        self.budget.free.fetch_add(given_back, Ordering::AcqRel);
        if self.slow {
            self.budget.free_for_slow.fetch_add(given_back, Ordering::AcqRel);
        }
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.shrink_to(0);
    }
}

fn take(free: &AtomicUsize, bytes: usize) -> Result<(), ApiError> {
    let taken = free.fetch_update(Ordering::AcqRel, Ordering::Acquire, |free| free.checked_sub(bytes));
    taken.map(drop).map_err(|_too_few| {
        ErrorCode::Backpressure.with_message("too many request bodies in flight (http.max_inflight); retry later")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slow_bodies_share_half_of_the_budget_and_leave_the_rest_to_others() {
        let budget = Budget::new(100);
        let (mut slow, mut other) = (budget.reserve(), budget.reserve());
        slow.grow(40).unwrap();
        slow.mark_slow().unwrap();
        assert_eq!(slow.grow(11).unwrap_err().code, "backpressure");
        slow.grow(10).unwrap();
        other.grow(30).unwrap();
        assert_eq!(other.mark_slow().unwrap_err().code, "backpressure");
        other.grow(20).unwrap();
        assert_eq!(other.grow(1).unwrap_err().code, "backpressure");
        slow.mark_complete();
        other.mark_slow().unwrap();
        drop((slow, other));
        assert_eq!((budget.held(), budget.free_for_slow.load(Ordering::Relaxed)), (0, 50));
    }
}
