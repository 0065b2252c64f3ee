//! Bounds the memory of a transfer.
//!
//! A snapshot or an append is sent whole, and may have many MiB. The concurrent streams therefore take turns with such
//! values. A stream keeps its turn until it is copied, so it never waits while it holds one of them.

use std::sync::Arc;

use net::rt::Quantum;
use tokio::sync::{Mutex, OwnedMutexGuard};

/// A stream needs its turn for a value that is larger.
pub(crate) const LARGE: Quantum = Quantum::new(8..=4 << 20);

/// One stream's place in a queue. Dropping it ends its turn.
#[derive(Default)]
pub(crate) struct Turn {
    queue: Arc<Mutex<()>>,
    guard: Option<OwnedMutexGuard<()>>,
}

impl Turn {
    /// The place of another stream in the same queue.
    pub(crate) fn another(&self) -> Self {
        Self {
            queue: self.queue.clone(),
            guard: None,
        }
    }

    pub(crate) fn is_taken(&self) -> bool {
        self.guard.is_some()
    }

    /// Waits for the turn, unless the stream has it.
    pub(crate) async fn take(&mut self) {
        if !self.is_taken() {
            self.guard = Some(self.queue.clone().lock_owned().await);
        }
    }
}
