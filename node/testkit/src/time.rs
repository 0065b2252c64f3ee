//! A wall clock that the test sets, and polling.

use std::{
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

use net::{clock::Clock, rt};

/// Longer than any change of a cluster takes, and shorter than the limit of a test.
pub(crate) const POLL_TIMEOUT: Duration = Duration::from_secs(40);

/// Stands still between the steps of a test.
pub struct ManualClock(AtomicU64);

impl ManualClock {
    pub fn at(ms: u64) -> Self {
        Self(ms.into())
    }

    pub fn set(&self, ms: u64) {
        self.0.store(ms, Ordering::SeqCst);
    }

    pub fn advance(&self, ms: u64) {
        self.0.fetch_add(ms, Ordering::SeqCst);
    }
}

impl Clock for ManualClock {
    fn now_ms(&self) -> u64 {
        self.0.load(Ordering::SeqCst)
    }
}

/// Polls until a condition holds: at first quickly, then every 50 ms.
pub async fn until(what: &str, mut is_met: impl AsyncFnMut() -> bool) {
    let (began, mut pause) = (rt::Instant::now(), Duration::from_millis(2));
    while !is_met().await {
        assert!(began.elapsed() < POLL_TIMEOUT, "timed out waiting for: {what}");
        rt::sleep(pause).await;
        pause = Duration::from_millis(50).min(pause * 2);
    }
}
