//! Discards replicas of a stopped node, so that a forced recovery can fill them with a copy that ends earlier than they did.
//!
//! A discarded replica has applied entry 0, and has no rows and no members. It keeps its vote. The index is changed first: until the
//! journal is, too, the replica cannot start, and is no copy of its group.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;

use net::rt;
use node_model::ids::GroupId;
use storage::disk::Disk;
use storage::index::{Batch, Index};
use storage::journal::{self, Journal, Record, RecordKind};

use crate::keys::{Key, KeyRange};
use crate::replication::{
    adapter::types::log_id, error::StartError, settings::Settings, state_machine::position::AppliedPosition,
};

/// Discards the replicas of these groups, durably.
///
/// # Errors
/// If the index or the journal fails. The call can be repeated.
pub async fn discard_replicas(
    settings: &Settings,
    disk: Arc<dyn Disk>,
    index: Arc<dyn Index>,
    groups: &BTreeSet<GroupId>,
) -> Result<(), StartError> {
    let empty = AppliedPosition {
        applied: Some(log_id(0, 0)),
        ..AppliedPosition::default()
    };
    let mut batch = Batch::default();
    let mut records = Vec::new();
    for &group in groups {
        let rows = KeyRange::group(group);
        batch.delete_range(rows.from, rows.to);
        batch.delete(Key::Released { group }.encode());
        empty.put(&mut batch, group, true);
        // In this order every prefix is a valid log.
        let kinds = [RecordKind::Truncate, RecordKind::Committed, RecordKind::Purge];
        records.extend(kinds.map(|kind| Record {
            kind,
            group: group.0,
            index: 0,
            term: 0,
            payload: Vec::new(),
        }));
    }
    index.write(batch)?;
    let flushing = rt::offload(async move { index.flush_async().await });
    flushing.await.map_err(io::Error::other)??;

    let options = journal::Options {
        identity: settings.identity,
        segment_bytes: settings.journal.segment,
        ..journal::Options::default()
    };
    let opening = rt::offload(async move { Journal::open_for_repair(disk, "journal", options, &mut |_| {}).await });
    let opened = opening.await.map_err(io::Error::other)??;
    let commit_loop = opened.commit_loop;
    // The append fails with the error of the loop.
    let committing = rt::dedicated("journal", async move { drop(commit_loop.run().await) });
    let appended = opened.journal.append_durable(records).await;
    opened.journal.close();
    committing.await.map_err(io::Error::other)?;
    Ok(appended.map(drop)?)
}
