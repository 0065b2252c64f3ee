//! The pace of a scrub.

use std::time::Duration;

use net::rt::{self, Quantum};

use crate::replication::{
    duties::{Duties, Duty},
    maintenance::pacing::paced,
};

/// The most bytes of one step. A step takes a second's worth of the rate, so that an idle node wakes rarely.
const STEP_BYTES: Quantum = Quantum::new(8 << 10..=4 << 20);

/// The longest sleep. At a low rate, the pause after one large record would exceed the period of the duty.
const SLEEP_MAX: Duration = Duration::from_secs(60);

/// How fast a scrub reads.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Pace {
    BytesPerSecond(u64),
    /// No limit on the rate, but on the share of the time.
    Unlimited,
}

impl Pace {
    pub(super) fn step_bytes(self) -> u64 {
        match self {
            Self::BytesPerSecond(rate) => rate.min(STEP_BYTES.get_u64()),
            Self::Unlimited => STEP_BYTES.get_u64(),
        }
    }

    /// Performs the reads of a step.
    pub(super) async fn step<T>(self, work: impl Future<Output = T>) -> T {
        match self {
            Self::BytesPerSecond(_) => work.await,
            Self::Unlimited => paced(work).await,
        }
    }

    /// Records a step of so many bytes, and pauses.
    pub(super) async fn pause_after(self, bytes: u64, duties: &Duties) {
        let duty = duties.of_node(Duty::Scrub);
        duty.working();
        if let Self::BytesPerSecond(rate) = self {
            let mut left = Duration::from_secs_f64(bytes as f64 / rate as f64);
            while !left.is_zero() {
                rt::sleep(left.min(SLEEP_MAX)).await;
                left = left.saturating_sub(SLEEP_MAX);
                duty.working();
            }
        }
    }
}
