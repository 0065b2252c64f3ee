//! Scrubber: verifies every record of the journal, so that corruption is repaired before a second copy fails.

use std::sync::Arc;
use std::time::Duration;

use net::rt;
use serde::{Deserialize, Serialize};
use storage::journal::{Journal, JournalError, Position};

use super::Repairer;
use crate::replication::suspects::Finder;
use crate::ticks::Ticks;

/// The pause before each background pass. A start has just verified the whole journal.
const PASS_PAUSE: Duration = Duration::from_secs(30);

/// The most bytes of one step. A step takes a second's worth of the rate, so that an idle node wakes rarely.
const STEP_BYTES: u64 = 4 << 20;

/// How long a pass waits for one attempt. The attempt continues afterwards.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(60);

/// How often the journal repeats its checkpoint while it is written to.
const CHECKPOINT_EVERY: Duration = Duration::from_secs(5);

/// The result of one pass over a node's journal.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScrubReport {
    /// Segments that were verified.
    pub segments: u64,
    /// Bytes that were verified.
    pub bytes: u64,
    /// Corrupt records that were found during the pass, and not known before.
    pub found: u64,
    /// Corrupt records that were repaired during the pass.
    pub repaired: u64,
    /// Records that are needed, and still corrupt after the pass.
    pub corrupt: u64,
}

/// A part of the journal could not be verified.
#[derive(Debug, thiserror::Error)]
#[error("the scrub is incomplete: {0}. Check the disk")]
pub struct ScrubError(JournalError);

/// Scrubs again and again, at `rate` bytes per second.
pub(in crate::replication) async fn run(repairer: Arc<Repairer>, rate: u64) {
    loop {
        rt::sleep(PASS_PAUSE).await;
        if let Err(error) = repairer.scrub(Some(rate)).await {
            tracing::warn!(event = "scrub_failed", %error, "background scrub failed to read part of the journal");
        }
    }
}

/// Bounds the end of the journal in which unreadable records prevent a start, see [`Journal::repeat_checkpoint`].
pub(in crate::replication) async fn repeat_checkpoints(journal: Journal, ticks: Ticks) {
    loop {
        ticks.wait(CHECKPOINT_EVERY).await;
        if !journal.is_full() {
            journal.repeat_checkpoint();
        }
    }
}

impl Repairer {
    /// One pass over what is durable now, at `rate` bytes per second if there is one.
    pub(crate) async fn scrub(&self, rate: Option<u64>) -> Result<ScrubReport, ScrubError> {
        let before = self.suspects.status();
        let mut report = ScrubReport::default();
        let mut first_error = None;
        for segment in self.journal.segments() {
            match self.scrub_segment(segment.id, segment.bytes, rate).await {
                Ok(bytes) => report.bytes += bytes,
                Err(error) => first_error = first_error.or(Some(error)),
            }
            report.segments += 1;
        }
        if let Some(error) = first_error {
            return Err(error);
        }
        self.suspects.count_pass();
        let after = self.suspects.status();
        Ok(ScrubReport {
            found: after.found - before.found,
            repaired: after.repaired - before.repaired,
            corrupt: after.corrupt,
            ..report
        })
    }

    /// Verifies a segment up to `end`, and returns how many bytes it read.
    async fn scrub_segment(&self, segment: u64, end: u64, rate: Option<u64>) -> Result<u64, ScrubError> {
        let step = rate.unwrap_or(STEP_BYTES).min(STEP_BYTES);
        let mut bytes = 0;
        let mut next = Some(0);
        while let Some(offset) = next.filter(|offset| *offset < end) {
            let journal = self.journal.clone();
            let scrubbed = rt::offload(async move { journal.scrub(Position { segment, offset }, step).await }).await;
            let scrubbed = scrubbed.unwrap_or(Err(JournalError::Closed));
            let scrubbed = scrubbed.map_err(ScrubError)?;
            for corruption in scrubbed.corruptions {
                if let Some(extent) = self.suspects.report_corruption(corruption, Finder::Scrub) {
                    let _attempted = rt::timeout(ATTEMPT_TIMEOUT, self.suspects.attempt_now(extent)).await;
                }
            }
            self.suspects.count_scrubbed(scrubbed.bytes);
            bytes += scrubbed.bytes;
            next = scrubbed.next;
            if let Some(rate) = rate {
                rt::sleep(Duration::from_secs_f64(scrubbed.bytes as f64 / rate as f64)).await;
            }
        }
        Ok(bytes)
    }
}
