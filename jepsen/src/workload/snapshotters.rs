//! Streams that are read through snapshots: append, bootstrap, publish a snapshot of what was read, trim, read on. Optionally they are
//! deleted, too.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use rand::RngExt;

use super::{ClientTask, RECREATED_SNAPSHOTS, SNAPSHOTS};
use crate::client::Cursor;
use crate::history::{Ending, Refusal};
use crate::snapshots::KnownPrefix;

pub(super) async fn run(mut task: ClientTask, recreates: bool) {
    let family = if recreates { RECREATED_SNAPSHOTS } else { SNAPSHOTS };
    let mut known: BTreeMap<Arc<str>, (KnownPrefix, Cursor)> = BTreeMap::new();
    while task.next_turn().await {
        let stream = task.random_stream(family);
        let node = task.node;
        let ending = match task.rng.random_range(0..20) {
            0..8 => task.append_new(&stream).await,
            8..12 => {
                let (ending, found) = task.client.bootstrap(node, &stream, false).await;
                known.extend(found.map(|found| (stream.clone(), found)));
                ending
            }
            12..16 => {
                let Some((prefix, _)) = known.get(&stream) else {
                    continue;
                };
                let pause = if task.rng.random_bool(0.5) {
                    Duration::from_millis(task.rng.random_range(1..900))
                } else {
                    Duration::ZERO
                };
                task.client.publish(node, &stream, prefix, pause).await
            }
            16 => task.client.newest(node, &stream).await,
            // Trims to an offset that may have a snapshot or not.
            18 => match known.get(&stream) {
                Some((known, _)) => task.client.trim(node, &stream, &known.offset).await,
                None => continue,
            },
            17 if recreates => {
                let deleted = task.client.delete(node, &stream).await;
                // Half of the streams are created again at once, while uploads for the old one may be in progress.
                if matches!(deleted, Ending::Done(_)) && task.one_in(2) {
                    task.create_new(&stream).await;
                }
                deleted
            }
            // After a recreation, reading on from an old offset shows nothing.
            _ if recreates => continue,
            _ => match known.remove(&stream) {
                Some((_, mut cursor)) => task.client.read_to_tail(node, &stream, &mut cursor, false).await,
                None => continue,
            },
        };
        if ending == Ending::Refused(Refusal::NotFound) {
            known.remove(&stream);
            task.create_new(&stream).await;
        }
    }
}
