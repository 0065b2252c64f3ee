//! Whether the rows of one group are intact, in an index that is corrupt somewhere.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;

use bytes::Bytes;
use net::rt;
use node_model::ids::GroupId;
use storage::index::{Batch, Index, Page};
use storage::journal::Journal;

use super::index_scrub::{Target, examine};
use crate::keys::{ChunkRef, Key, KeyRange};
use crate::replication::{
    read::chunks::verify,
    state_machine::{
        StateMachine,
        rows::{PAGE, current_generation, next_key},
    },
};

/// The keys of a group that belong to no generation of its rows.
fn header_keys(group: GroupId) -> [Bytes; 5] {
    let keys = [
        Key::Applied { group },
        Key::Generation { group },
        Key::Membership { group },
        Key::Released { group },
        Key::Copied { group },
    ];
    keys.map(|key| key.encode())
}

/// Deletes all rows of a group, as if it had applied nothing.
///
/// # Errors
/// If the index fails.
pub(in crate::replication) fn clear_group(index: &dyn Index, group: GroupId) -> io::Result<()> {
    let (mut batch, rows) = (Batch::default(), KeyRange::group(group));
    batch.delete_range(rows.from, rows.to);
    for key in header_keys(group) {
        batch.delete(key);
    }
    index.write(batch)
}

/// Whether a rebuild could copy the rows of this replica.
pub(in crate::replication) async fn is_intact(machine: &StateMachine) -> io::Result<bool> {
    let (index, journal) = (machine.index.clone(), machine.journal.clone());
    read_group(index, journal, machine.group, |_| Ok(())).await
}

/// Passes all stored rows of a group to `visit`. Returns `false`, possibly after some pages, if one is unreadable or refers to bytes that
/// the journal does not have.
///
/// # Errors
/// If the disk or `visit` fails for another reason than corruption.
pub(in crate::replication) async fn read_group(
    index: Arc<dyn Index>,
    journal: Journal,
    group: GroupId,
    visit: impl FnMut(Page) -> io::Result<()> + Send + 'static,
) -> io::Result<bool> {
    let reading = rt::offload(read_rows(index, journal, group, visit));
    match reading.await.map_err(io::Error::other)? {
        Err(error) if error.kind() == io::ErrorKind::InvalidData => Ok(false),
        read => read,
    }
}

async fn read_rows(
    index: Arc<dyn Index>,
    journal: Journal,
    group: GroupId,
    mut visit: impl FnMut(Page) -> io::Result<()>,
) -> io::Result<bool> {
    let mut header = Page::new();
    for key in header_keys(group) {
        header.extend(index.get(&key)?.map(|value| (key, value)));
    }
    visit(header)?;
    let in_use = KeyRange::all_chunks(group, current_generation(&*index, group)?);
    let KeyRange { mut from, to } = KeyRange::group(group);
    let mut corrupt_segments = BTreeSet::new();
    loop {
        let page = index.scan_stored(&from, &to, PAGE.get())?;
        let Some((last, _)) = page.last() else { return Ok(true) };
        from = next_key(last);
        let mut chunks = Vec::new();
        for (_, row) in page.iter().filter(|(key, _)| in_use.contains(key)) {
            chunks.push(ChunkRef::decode(row)?);
        }
        chunks.retain(|chunk| chunk.location.in_journal().is_some());
        let is_valid = verify(&journal, &chunks).await;
        for (chunk, is_valid) in chunks.into_iter().zip(is_valid) {
            let position = chunk.location.in_journal();
            let Some(position) = position.filter(|at| !is_valid && !corrupt_segments.contains(&at.segment)) else {
                continue;
            };
            let target = examine(journal.clone(), position, chunk).await;
            match target.map_err(io::Error::other)? {
                Target::Missing => return Ok(false),
                // The row is right, and is needed to repair the journal.
                Target::InCorruptSegment => corrupt_segments.extend([position.segment]),
                Target::Intact => {}
            }
        }
        visit(page)?;
    }
}
