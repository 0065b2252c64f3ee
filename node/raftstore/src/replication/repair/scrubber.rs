//! Scrubber: verifies the index, the journal and a local object store, so that corruption is repaired before a second
//! copy fails.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use net::rt;
use node_model::ids::GroupId;
use serde::{Deserialize, Serialize};
use storage::journal::{Journal, JournalError, Position, SegmentInfo};

use super::Repairer;
use super::pace::Pace;
use crate::replication::{damage::Damage, duties::Duty, suspects::Finder};
use crate::ticks::Ticks;

/// The pause between background passes, and after a start that has verified the whole journal.
const PASS_PAUSE: Duration = Duration::from_secs(30);

/// How often the journal repeats its checkpoint while it is written to.
const CHECKPOINT_EVERY: Duration = Duration::from_secs(5);

/// The result of one pass over a node's data.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScrubReport {
    /// Segments that were verified.
    pub segments: u64,
    /// Bytes that were verified.
    pub bytes: u64,
    /// Corrupt records that were found during the pass, and not known before.
    pub found: u64,
    /// Corrupt records that were repaired during the pass.
    pub repaired: u64,
    /// Records that are needed, and still corrupt after the pass. A corrupt index counts as one.
    pub corrupt: u64,
    /// Those of which every other node has responded that it has no intact copy.
    #[serde(default)]
    pub without_copy: u64,
    /// Whether the index is corrupt.
    #[serde(default)]
    pub index_corrupt: bool,
    /// What cannot be read or restored, as clauses that name the streams.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub damage: Vec<String>,
    /// If the scrub included the S3 bucket: the groups that this node did not lead, and so has left to others.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub skipped_groups: Option<Vec<GroupId>>,
}

/// A part of the data could not be verified.
#[derive(Debug, thiserror::Error)]
#[error("the scrub is incomplete: {0}")]
pub struct ScrubError(io::Error);

/// Scrubs again and again, at `rate` bytes per second. `resume_at_ms` is the wall clock, if the start has skipped segments: then the first
/// pass begins at once, and where an uninterrupted scrubber would be by now.
pub(in crate::replication) async fn run(repairer: Arc<Repairer>, rate: u64, resume_at_ms: Option<u64>) {
    let mut first = 0;
    match resume_at_ms {
        Some(now_ms) => first = segment_at(&repairer.journal.segments(), rate, now_ms),
        None => rt::sleep(PASS_PAUSE).await,
    }
    loop {
        if let Err(error) = repairer.scrub_from(first, Pace::BytesPerSecond(rate)).await {
            tracing::warn!(event = "scrub_failed", %error, "background scrub failed to read part of the data");
        }
        rt::sleep(PASS_PAUSE).await;
    }
}

/// The segment that a scrubber would be reading if it had cycled through these since the Unix epoch. So a node that restarts more often
/// than a pass takes still verifies all segments, without a stored position.
fn segment_at(segments: &[SegmentInfo], rate: u64, now_ms: u64) -> u64 {
    let total: u128 = segments.iter().map(|segment| u128::from(segment.bytes)).sum();
    let position = u128::from(now_ms) * u128::from(rate) / 1000 % total.max(1);
    let mut end = 0;
    let reached = segments.iter().find(|segment| {
        end += u128::from(segment.bytes);
        position < end
    });
    reached.map_or(0, |segment| segment.id)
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
    /// One pass over what is durable now, without a rate limit.
    pub(crate) async fn scrub(&self) -> Result<ScrubReport, ScrubError> {
        self.scrub_from(0, Pace::Unlimited).await
    }

    /// Verifies the cold data of these groups, without a rate limit. Returns how many bytes it read.
    pub(crate) async fn scrub_cold_data(&self, groups: &[GroupId]) -> Result<u64, ScrubError> {
        self.scrub_objects(groups, Pace::Unlimited).await.map_err(ScrubError)
    }

    /// As [`Repairer::scrub`], beginning at segment `first`. The earlier ones come last.
    async fn scrub_from(&self, first: u64, pace: Pace) -> Result<ScrubReport, ScrubError> {
        let mut segments = self.journal.segments();
        segments.sort_by_key(|segment| segment.id < first);
        let before = self.suspects.status();
        let mut report = ScrubReport::default();
        let mut first_error = self.scrub_index(pace).await.err().map(ScrubError);
        let (duty, count) = (self.duties.of_node(Duty::Scrub), segments.len() as u64);
        for segment in segments {
            duty.pending(count - report.segments);
            match self.scrub_segment(segment.id, segment.bytes, pace).await {
                Ok(bytes) => report.bytes += bytes,
                Err(error) => first_error = first_error.or(Some(error)),
            }
            report.segments += 1;
        }
        // Requests to an S3 bucket cost money, and its provider keeps redundant copies.
        if self.store().is_some_and(|store| store.is_local()) {
            let groups: Vec<GroupId> = self.machines.iter().map(|machine| machine.group).collect();
            match self.scrub_objects(&groups, pace).await {
                Ok(bytes) => report.bytes += bytes,
                // It is reported as such, and the next pass has a new index.
                Err(_) if self.suspects.index.is_found() => {}
                Err(error) => first_error = first_error.or(Some(ScrubError(error))),
            }
        }
        if let Some(error) = first_error {
            duty.blocked(&error);
            return Err(error);
        }
        duty.succeeded();
        self.suspects.count_pass();
        let after = self.suspects.status();
        Ok(ScrubReport {
            found: after.found - before.found,
            repaired: after.repaired - before.repaired,
            corrupt: after.corrupt,
            without_copy: after.without_copy,
            index_corrupt: after.is_index_corrupt,
            ..report
        })
    }

    /// Verifies a segment up to `end`, and returns how many bytes it read.
    async fn scrub_segment(&self, segment: u64, end: u64, pace: Pace) -> Result<u64, ScrubError> {
        let step = pace.step_bytes();
        let mut bytes = 0;
        let mut next = Some(0);
        while let Some(offset) = next.filter(|offset| *offset < end) {
            let journal = self.journal.clone();
            let scrubbing = rt::offload(async move { journal.scrub(Position { segment, offset }, step).await });
            let scrubbed = match pace.step(scrubbing).await.unwrap_or(Err(JournalError::Closed)) {
                // Corrupt records are part of the result, so this is about the whole file.
                Err(error) if Damage::of_journal(&error).is_some() => {
                    self.suspects.set_missing(segment, true);
                    break;
                }
                scrubbed => scrubbed.map_err(|error| ScrubError(io::Error::other(error)))?,
            };
            self.suspects.set_missing(segment, false);
            for corruption in scrubbed.corruptions {
                if let Some(extent) = self.suspects.report_corruption(corruption, Finder::Scrub) {
                    self.suspects.attempt_now(extent).await;
                }
            }
            self.suspects.count_scrubbed(scrubbed.bytes);
            bytes += scrubbed.bytes;
            next = scrubbed.next;
            pace.pause_after(scrubbed.bytes, &self.duties).await;
        }
        Ok(bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_segment_of_a_pass_advances_with_the_clock() {
        let sealed = true;
        let segments = [(2, 1000), (5, 3000), (6, 1000)].map(|(id, bytes)| SegmentInfo { id, bytes, sealed });
        for (seconds, expected) in [(0, 2), (9, 2), (10, 5), (39, 5), (40, 6), (50, 2), (60, 5)] {
            assert_eq!(segment_at(&segments, 100, seconds * 1000), expected, "{seconds} s");
        }
        assert_eq!(segment_at(&[], u64::MAX, u64::MAX), 0);
    }
}
