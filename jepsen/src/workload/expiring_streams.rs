//! Streams that expire. They are used for a while, and then left alone for about their TTL.
//!
//! Most have a TTL; every other one of these also has live reads, which are a use, too. The others expire at a fixed time, however they
//! are used.

use std::sync::Arc;
use std::time::Duration;

use rand::RngExt;

use super::ClientTask;
use crate::history::{Create, Ending, Refusal};

/// The most uses in a row.
const USES: u32 = 6;

/// The time from creation to a fixed expiry.
const EXPIRES_AFTER_MS: std::ops::Range<u64> = 500..4000;

pub(super) async fn run(mut task: ClientTask) {
    // Each client uses one stream of each kind, so that a stream is left alone now and then.
    let number = task.client.id % task.state.streams.max(1);
    let with_ttl: Arc<str> = format!("{}{number}", task.state.family("mortal-")).into();
    let with_expiry: Arc<str> = format!("{}{number}", task.state.family("fleeting-")).into();
    let ttl_s = 2 + number % 2;
    // A live read whose client is gone may keep the stream alive for a while, so less can be checked with these.
    let has_live_reads = number % 2 == 1;
    let knows_wall_clock = task.client.transport.epoch_ms().is_some();
    while task.next_turn().await {
        if knows_wall_clock && task.one_in(4) {
            uses(&mut task, &with_expiry, None).await;
            continue;
        }
        if task.one_in(2) {
            for _ in 0..task.rng.random_range(1..=USES) {
                if has_live_reads && task.one_in(3) {
                    waits(&mut task, &with_ttl, ttl_s).await;
                } else {
                    uses(&mut task, &with_ttl, Some(ttl_s)).await;
                }
                if !task.next_turn().await {
                    return;
                }
            }
            continue;
        }
        let window_ms = u64::from(ttl_s) * 1000;
        let left_ms = task.rng.random_range(0..window_ms * 3 / 2);
        task.client.transport.sleep(Duration::from_millis(left_ms)).await;
        // A HEAD is no use.
        task.client.head(task.node, &with_ttl).await;
    }
}

/// A live read that lasts about as long as the TTL.
async fn waits(task: &mut ClientTask, stream: &Arc<str>, ttl_s: u32) {
    let mut cursor = task.client.from_the_beginning();
    if task.one_in(3) {
        task.client.read(task.node, stream, &mut cursor, false).await;
        let patience = task.client.deadline * 2;
        task.client.long_poll(task.node, stream, &mut cursor, patience).await;
    } else {
        let window_ms = u64::from(ttl_s) * 1000;
        let span = Duration::from_millis(task.rng.random_range(200..window_ms * 3 / 2));
        task.client.events(task.node, stream, &mut cursor, span).await;
    }
}

async fn uses(task: &mut ClientTask, stream: &Arc<str>, ttl_s: Option<u32>) {
    let ending = match task.rng.random_range(0..10) {
        0..3 => task.append_new(stream).await,
        3 => task.read_once(stream, true).await,
        4 => task.client.head(task.node, stream).await,
        _ => task.read_once(stream, false).await,
    };
    if ending == Ending::Refused(Refusal::NotFound) {
        let expires_after_ms = task.rng.random_range(EXPIRES_AFTER_MS);
        let expires_ms = task.client.transport.now_ns() / 1_000_000 + expires_after_ms;
        let create = Create {
            ttl_s,
            expires_ms: ttl_s.is_none().then_some(expires_ms),
            ..task.new_create(stream)
        };
        task.client.create(task.node, stream, create).await;
    }
}
