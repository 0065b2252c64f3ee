//! Detection of a journal that has lost its end, as after an incomplete copy of the data directory.
//!
//! The journal alone cannot distinguish that from a torn write. But the index never refers to bytes before they are
//! synced, so a chunk beyond the end proves the loss. A node that continued would write other records in its place.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use net::rt;
use storage::index::Index;
use storage::journal::{JournalError, Position};

use crate::decision_row::DecisionRow;
use crate::ids::GroupId;
use crate::keys::{Key, KeyRange};
use crate::replication::{
    adapter::types::LogId,
    error::StartError,
    log::state::GroupLogState,
    state_machine::rows::{PAGE, Rows, current_generation},
};

/// Checks that the journal, which ends at `end`, has the chunks of the index. `applied` is the position of each group.
///
/// It reads the chunks only if the index is ahead of a log, so that a start does not take longer with more data. That
/// alone is no loss: it also follows a crash during the installation of a Raft snapshot.
///
/// # Errors
/// [`JournalError::Damaged`] if it lacks one. Those of the index.
pub(super) async fn check(
    index: &Arc<dyn Index>,
    applied: &[Option<LogId>],
    logs: &BTreeMap<GroupId, GroupLogState>,
    end: Position,
) -> Result<(), StartError> {
    let groups: Vec<GroupId> = (0..).map(GroupId).take(applied.len()).collect();
    let mut is_ahead = false;
    for (&group, applied) in groups.iter().zip(applied) {
        let has = |id: LogId| {
            let log = logs.get(&group);
            log.is_some_and(|log| id.index < log.end() && log.conflicting_term(id).is_none())
        };
        // The position of a released replica says nothing about its log.
        is_ahead |= applied.is_some_and(|id| !has(id)) && index.get(&Key::Released { group }.encode())?.is_none();
    }
    if !is_ahead {
        return Ok(());
    }
    for group in groups {
        check_chunks(index, group, end).await?;
    }
    Ok(())
}

/// For a corrupt index whose applied positions may be unreadable: checks the chunks that precede its corrupt rows.
///
/// # Errors
/// As for [`check`], except for corruption of the index. Nothing else suggests a truncation then.
pub(super) async fn check_readable(index: &Arc<dyn Index>, groups: u32, end: Position) -> Result<(), StartError> {
    for group in GroupId::all(groups) {
        match check_chunks(index, group, end).await {
            Err(error) if error.is_index_damage() => {}
            checked => checked?,
        }
    }
    Ok(())
}

async fn check_chunks(index: &Arc<dyn Index>, group: GroupId, end: Position) -> Result<(), StartError> {
    let index = index.clone();
    let searching = rt::blocking(move || refers_beyond(&*index, group, end));
    if !searching.await.map_err(io::Error::other)?? {
        return Ok(());
    }
    DecisionRow::RepairFailGap.record();
    let Position { segment, offset } = end;
    let what = "the index refers to later records, so the last segment is truncated or missing".into();
    Err(JournalError::Damaged { segment, offset, what }.into())
}

/// Whether a chunk of a group ends after a position of the journal.
fn refers_beyond(index: &dyn Index, group: GroupId, end: Position) -> io::Result<bool> {
    // The rows of an incomplete Raft snapshot, in another generation, may precede the sync of their bytes.
    let generation = current_generation(index, group)?;
    let rows = Rows {
        index,
        group,
        generation,
    };
    for row in rows.chunks(KeyRange::all_chunks(group, generation), PAGE.get()) {
        let (_, chunk) = row?;
        let is_beyond = |at: Position| (at.segment, at.offset + u64::from(chunk.len)) > (end.segment, end.offset);
        if chunk.location.in_journal().is_some_and(is_beyond) {
            return Ok(true);
        }
    }
    Ok(false)
}
