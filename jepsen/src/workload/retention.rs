//! Streams with a retention policy: by size, by age, by both, or that of their bucket. They are read from wherever they begin.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use rand::RngExt;

use super::ClientTask;
use crate::client::{BEGINNING, Client, Cursor};
use crate::history::{BucketOp, Create, Ending, Policy, Refusal};

/// The prefix of these streams' names, and the bucket of some of them.
const KEPT: &str = "kept-";
const BUCKET: &str = "keeping";

/// The default policy of the bucket.
const BUCKET_POLICY: Policy = Policy {
    age_s: None,
    bytes: Some(1500),
};

/// The first offset of every stream.
pub(super) const ZERO: &str = "00000000000000000000";

/// How long a reader receives events.
const EVENTS_MS: std::ops::Range<u64> = 200..3000;

/// The streams by family and suffix, each with its own policy.
fn all() -> [(&'static str, &'static str, Option<Policy>); 5] {
    let policy = |age_s, bytes| Some(Policy { age_s, bytes });
    [
        (KEPT, "0", policy(None, Some(2_000))),
        (KEPT, "1", policy(Some(1), None)),
        (KEPT, "2", policy(Some(2), Some(4_000))),
        (BUCKET, "/s0", None),
        (BUCKET, "/s1", policy(Some(1), None)),
    ]
}

/// Whether a stream may have lost its beginning.
pub(super) fn has_retention(stream: &str) -> bool {
    stream.starts_with(KEPT) || stream.starts_with(BUCKET) && stream.contains('/')
}

pub(super) async fn run(mut task: ClientTask) {
    let mut cursors: BTreeMap<Arc<str>, Cursor> = BTreeMap::new();
    while task.next_turn().await {
        let (family, suffix, policy) = all()[task.rng.random_range(0..all().len())];
        let (stream, node): (Arc<str>, usize) = ((task.state.family(family) + suffix).into(), task.node);
        let ending = match task.rng.random_range(0..20) {
            0..10 => task.append_new(&stream).await,
            10..13 => task.client.head(node, &stream).await,
            13..16 => {
                let from = if task.one_in(2) { BEGINNING } else { ZERO };
                let (ending, cursor) = read_from_earliest(&mut task.client, node, &stream, from).await;
                cursors.insert(stream.clone(), cursor);
                ending
            }
            which => {
                let Some(mut cursor) = cursors.remove(&stream) else {
                    continue;
                };
                let ending = if which < 18 {
                    task.client.read_to_tail(node, &stream, &mut cursor, false).await
                } else {
                    let span = Duration::from_millis(task.rng.random_range(EVENTS_MS));
                    task.client.events(node, &stream, &mut cursor, span).await
                };
                // If the reader was too slow, the records are deleted by now.
                if matches!(ending, Ending::Done(_)) {
                    cursors.insert(stream.clone(), cursor);
                }
                ending
            }
        };
        if ending == Ending::Refused(Refusal::NotFound) {
            create(&mut task, &stream, policy).await;
        }
    }
}

/// The bucket must exist before its streams, and only this request creates it.
async fn create(task: &mut ClientTask, stream: &Arc<str>, policy: Option<Policy>) {
    let in_bucket = stream.starts_with(BUCKET);
    if in_bucket {
        let make = BucketOp::MakeKeeping(BUCKET_POLICY);
        task.client
            .bucket(task.node, &task.state.family(BUCKET).into(), make)
            .await;
    }
    let create = Create {
        keeps: policy,
        in_bucket,
        ..task.new_create(stream)
    };
    task.client.create(task.node, stream, create).await;
}

/// Reads everything to the tail, and returns a cursor there. From [`BEGINNING`] the server starts at the earliest record; [`ZERO`] may be
/// deleted, and then the refusal contains the earliest offset.
pub(super) async fn read_from_earliest(
    client: &mut Client,
    node: usize,
    stream: &Arc<str>,
    from: &str,
) -> (Ending, Cursor) {
    let mut cursor = client.from_offset(from);
    // The earliest record may be deleted before it is read, a few times at most.
    for _ in 0..4 {
        match client.read_to_tail(node, stream, &mut cursor, false).await {
            Ending::Refused(Refusal::Gone { earliest }) => {
                cursor = client.from_offset(earliest.as_deref().unwrap_or(ZERO));
            }
            ending => return (ending, cursor),
        }
    }
    let ending = client.head(node, stream).await;
    (ending, cursor)
}
