//! What a response to a webhook with `done` acknowledges: the tails of its wake, except as `failed` and `acks` say.
//!
//! A receiver that rolls back when it fails must not save its progress with a callback, which would outlive the rollback.
//! Progress in `acks` counts only if the response succeeds.

use std::collections::BTreeMap;

use node_dataplane::service::{Query, ReadError, read::MESSAGE_END};
use node_model::stream::{
    IncarnationToken, Offset, ReadPosition, StreamName,
    subscription::{Ack, BATCH_MAX, SnapshotEntry, StreamFailure, StreamTail, Subscription, WakeView},
};
use serde::Deserialize;
use serde_json::Value;

use super::{FailedStream, Subscriptions, undelivered::Undelivered};

/// A response that ends its wake.
#[derive(Default)]
pub(super) struct Completion {
    /// All new cursors; `None` for the tails of the streams that have not failed.
    pub(super) acks: Option<Vec<Ack>>,
    pub(super) failures: Vec<StreamFailure>,
}

/// An element of `acks`.
#[derive(Deserialize)]
struct AckedStream {
    #[serde(alias = "path")]
    stream: String,
    offset: String,
}

/// [`Completion::failures`].
pub(super) fn reported_failures(wake: &WakeView, failed: Value) -> Result<Vec<StreamFailure>, Undelivered> {
    let invalid = "`failed` in the response is invalid, or names a stream outside the wake";
    failures_in(wake, failed).ok_or_else(|| Undelivered::of_handler(invalid))
}

impl Subscriptions {
    /// [`Completion::acks`]. `tokens` are those that the webhook had for its streams.
    pub(super) async fn reported_acks(
        &self,
        row: &Subscription,
        wake: &WakeView,
        tokens: &[Option<IncarnationToken>],
        failures: &[StreamFailure],
        acks: Value,
    ) -> Result<Option<Vec<Ack>>, Undelivered> {
        // An empty list replaces no provisional result.
        if acks.is_null() || acks.as_array().is_some_and(Vec::is_empty) {
            return Ok(None);
        }
        let invalid = "`acks` in the response is invalid, or names a stream outside the wake";
        let named = offsets_in(wake, tokens, acks).ok_or_else(|| Undelivered::of_handler(invalid))?;
        let mut acks = Vec::new();
        for entry in &wake.streams {
            let offset = match named.get(&entry.stream) {
                Some(offset) => *offset,
                None if StreamFailure::of(failures, &entry.stream).is_some() => continue,
                None => entry.tail,
            };
            // A callback may have gone further, or the stream may be unlinked. Either would fail the whole command.
            let link = self.read_home(&row.id, |rows, _| rows.link(&row.id, &entry.stream));
            let link = link.map_err(Undelivered::of_cluster)?;
            // The state machine ignores an offset in a deleted stream, but an undo counts the jobs before it as finished.
            let is_deleted = match &link {
                Some(link) => link.is_missing || link.incarnation != entry.incarnation,
                None => row.config.matches(&entry.stream),
            };
            let is_needed = match is_deleted {
                // The receiver may have skipped a stream that it does not name.
                true => named.contains_key(&entry.stream),
                false => link.is_some_and(|link| link.acked < offset),
            };
            if !is_needed {
                continue;
            }
            let is_inside = self.is_inside_message(entry, offset).await;
            if is_inside.map_err(Undelivered::of_cluster)? {
                return Err(Undelivered::of_handler(
                    "`acks` in the response has an offset inside a JSON message",
                ));
            }
            let current = Some(StreamTail {
                incarnation: entry.incarnation,
                tail: entry.tail,
            });
            acks.push(Ack {
                stream: entry.stream.clone(),
                offset,
                current,
            });
        }
        Ok(Some(acks))
    }

    /// Whether no read could begin at this cursor.
    async fn is_inside_message(&self, entry: &SnapshotEntry, offset: Offset) -> Result<bool, ReadError> {
        debug_assert!(offset <= entry.tail, "a response acknowledges only what its wake lists");
        if offset == entry.tail {
            return Ok(false);
        }
        let query = Query::new(
            entry.stream.clone(),
            ReadPosition::At(offset),
            false,
            self.step_deadline(),
        );
        match self.reader.read(query).await {
            Ok(mut reading) if reading.row().incarnation == entry.incarnation && reading.row().is_json() => {
                reading.limit(0);
                Ok(!reading.align(MESSAGE_END).await?)
            }
            // Any offset of a byte stream is valid, and deleted or trimmed data is never read again.
            Ok(_) | Err(ReadError::NotFound | ReadError::Gone | ReadError::Refused { .. }) => Ok(false),
            Err(error) => Err(error),
        }
    }
}

/// The value of `acks`, by stream; `None` if it is invalid.
fn offsets_in(
    wake: &WakeView,
    tokens: &[Option<IncarnationToken>],
    acks: Value,
) -> Option<BTreeMap<StreamName, Offset>> {
    let parse = |acked: AckedStream| {
        let stream = StreamName::flat(acked.stream.trim_matches('/')).ok()?;
        let (entry, listed) = wake
            .streams
            .iter()
            .zip(tokens)
            .find(|(entry, _)| entry.stream == stream)?;
        let (position, token) = Offset::parse_qualified(&acked.offset).ok()?;
        let offset = match position {
            // The receiver has read another incarnation, which says nothing about the listed one.
            _ if token.zip(*listed).is_some_and(|(token, listed)| token != listed) => entry.acked,
            ReadPosition::Start => entry.acked,
            ReadPosition::At(offset) => offset.min(entry.tail),
            ReadPosition::Now => entry.tail,
        };
        Some((stream, offset))
    };
    Vec::deserialize(acks).ok()?.into_iter().map(parse).collect()
}

/// The value of `failed` in the response to a webhook; `None` if it is invalid.
fn failures_in(wake: &WakeView, failed: Value) -> Option<Vec<StreamFailure>> {
    let failed: Option<Vec<FailedStream>> = serde_json::from_value(failed).ok()?;
    let failures: Vec<StreamFailure> = failed
        .into_iter()
        .flatten()
        .map(|one| one.parse().ok())
        .collect::<Option<_>>()?;
    let is_listed = |stream: &StreamName| wake.streams.iter().any(|entry| entry.stream == *stream);
    let is_valid = failures.len() <= BATCH_MAX
        && failures
            .iter()
            .all(|failure| failure.stream.as_ref().is_none_or(is_listed));
    is_valid.then_some(failures)
}
