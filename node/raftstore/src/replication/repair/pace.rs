//! The rate limit of a scrub.

use std::time::Duration;

use net::rt::{self, Quantum};

/// The most bytes of one step. A step takes a second's worth of the rate, so that an idle node wakes rarely.
const STEP_BYTES: Quantum = Quantum::new(8 << 10..=4 << 20);

/// How fast a scrub reads.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Pace {
    BytesPerSecond(u64),
    Unlimited,
}

impl Pace {
    pub(super) fn step_bytes(self) -> u64 {
        match self {
            Self::BytesPerSecond(rate) => rate.min(STEP_BYTES.get_u64()),
            Self::Unlimited => STEP_BYTES.get_u64(),
        }
    }

    pub(super) async fn pause_after(self, bytes: u64) {
        if let Self::BytesPerSecond(rate) = self {
            rt::sleep(Duration::from_secs_f64(bytes as f64 / rate as f64)).await;
        }
    }
}
