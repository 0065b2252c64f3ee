//! The TTL renewals that are in flight, and the streams that live readers keep alive. `keep_alive` sends the renewals.

use std::{collections::BTreeMap, sync::Weak, time::Duration};

use net::rt::{self, Mutex, MutexGuard};
use node_model::stream::StreamName;
use tokio::sync::oneshot;

use super::error::WriteError;

/// Renewals in flight, and streams that are kept alive by live readers.
#[derive(Default)]
pub(super) struct KeepAlives {
    /// The reads that wait for each renewal.
    renewals: Mutex<BTreeMap<Incarnation, Vec<oneshot::Sender<Renewed>>>>,
    kept: Mutex<BTreeMap<StreamName, Weak<KeepAlive>>>,
}

/// One incarnation of a stream: that an earlier one is over says nothing about this.
pub(super) type Incarnation = (StreamName, u64);

/// The time of the last use in the log; `None` if there is no such stream.
pub(super) type Renewed = Result<Option<u64>, RenewError>;

/// Why the TTL of a stream was not renewed.
#[derive(Debug, Clone, thiserror::Error)]
pub(super) enum RenewError {
    #[error("TTL renewal timed out")]
    Timeout,
    #[error(transparent)]
    Write(WriteError),
}

/// A stream is kept alive until all clones of this are dropped.
pub struct KeepAlive {
    pub(super) registry: Weak<KeepAlives>,
    pub(super) stream: StreamName,
    pub(super) every: Duration,
    pub(super) task: rt::JoinHandle<()>,
}

impl Drop for KeepAlive {
    fn drop(&mut self) {
        self.task.abort();
        if let Some(registry) = self.registry.upgrade() {
            let mut kept = registry.kept();
            // There may be a new one by now.
            if kept.get(&self.stream).is_some_and(|others| others.strong_count() == 0) {
                kept.remove(&self.stream);
            }
        }
    }
}

/// The read that sends a renewal answers the others; if it is dropped on the way, so are their channels, and one of them sends the next.
pub(super) struct Sending<'a> {
    pub(super) keep_alives: &'a KeepAlives,
    pub(super) incarnation: &'a Incarnation,
}

impl Drop for Sending<'_> {
    fn drop(&mut self) {
        self.keep_alives.take(self.incarnation);
    }
}

impl KeepAlives {
    #[track_caller]
    pub(super) fn kept(&self) -> MutexGuard<'_, BTreeMap<StreamName, Weak<KeepAlive>>> {
        self.kept.acquire()
    }

    #[track_caller]
    fn renewals(&self) -> MutexGuard<'_, BTreeMap<Incarnation, Vec<oneshot::Sender<Renewed>>>> {
        self.renewals.acquire()
    }

    /// How many renewals are in flight, and how many streams are kept alive.
    pub(super) fn reservations(&self) -> [(&'static str, u64); 2] {
        [
            ("TTL renewals", self.renewals().len() as u64),
            ("streams kept alive", self.kept().len() as u64),
        ]
    }

    /// Waits for a renewal that is in flight; `None` if there is none, and the caller sends it.
    pub(super) fn join(&self, incarnation: &Incarnation) -> Option<oneshot::Receiver<Renewed>> {
        let mut renewals = self.renewals();
        if let Some(waiting) = renewals.get_mut(incarnation) {
            let (sender, receiver) = oneshot::channel();
            waiting.push(sender);
            return Some(receiver);
        }
        renewals.insert(incarnation.clone(), Vec::new());
        None
    }

    pub(super) fn take(&self, incarnation: &Incarnation) -> Vec<oneshot::Sender<Renewed>> {
        self.renewals().remove(incarnation).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_read_does_not_join_the_renewal_of_an_earlier_incarnation() {
        let keep_alives = KeepAlives::default();
        let name = StreamName::from_parts("b", "s");
        let (before, now) = ((name.clone(), 7), (name, 9));
        assert!(keep_alives.join(&before).is_none(), "the first read sends it");
        assert!(
            keep_alives.join(&now).is_none(),
            "that the earlier incarnation is over is no answer"
        );
        assert!(keep_alives.join(&now).is_some());
        assert_eq!((keep_alives.take(&before).len(), keep_alives.take(&now).len()), (0, 1));
    }
}
