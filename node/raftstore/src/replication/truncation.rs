//! Detection of a journal that has lost its end, as after an incomplete copy of the data directory.
//!
//! The journal alone cannot distinguish that from a torn write. But the index never refers to bytes before they are
//! synced, so a chunk beyond the end proves the loss. A node that continued would write other records in its place.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use net::rt;
use node_model::ids::GroupId;
use node_policy::decision_row::DecisionRow;
use storage::index::{Index, Page};
use storage::journal::{JournalError, Position};

use crate::keys::{ChunkRef, Key, KeyRange};
use crate::replication::{
    adapter::types::LogId,
    error::StartError,
    holes::{first_generation, readable_page},
    log::state::GroupLogState,
    state_machine::{
        copy_mark,
        rows::{PAGE, current_generation, next_key},
    },
};

/// Checks that the journal, which ends at `end`, has the chunks of the index. `applied` is the position of each group.
///
/// It reads the chunks only if the index is ahead of a log, or its [`copy_mark`] ahead of the journal, so that a start
/// does not take longer with more data. That alone is no loss: it also follows a crash during the installation of a
/// Raft snapshot.
///
/// # Errors
/// [`JournalError::Damaged`] if it lacks one. Those of the index.
pub(super) async fn check(
    index: &Arc<dyn Index>,
    applied: &[Option<LogId>],
    logs: &BTreeMap<GroupId, GroupLogState>,
    end: Position,
) -> Result<(), StartError> {
    let groups = u32::try_from(applied.len()).expect("groups have 32-bit numbers");
    let (mut is_ahead, mut lacks_mark) = (false, false);
    for (group, applied) in GroupId::all(groups).zip(applied) {
        let has = |id: LogId| {
            let log = logs.get(&group);
            log.is_some_and(|log| id.index < log.end() && log.conflicting_term(id).is_none())
        };
        // The position of a released replica says nothing about its log.
        is_ahead |= applied.is_some_and(|id| !has(id)) && index.get(&Key::Released { group }.encode())?.is_none();
        match copy_mark::load(&**index, group) {
            Err(error) if error.kind() == io::ErrorKind::InvalidData => lacks_mark = true,
            mark => is_ahead |= mark?.is_some_and(|mark| mark > end),
        }
    }
    // First, because a truncation explains more than the corrupt row at which the strict scan would end.
    if is_ahead || lacks_mark {
        check_readable(index, groups, end).await?;
    }
    if !is_ahead {
        return Ok(());
    }
    // An unreadable chunk may be the one that the journal lacks.
    check_chunks(index, groups, end, strict_page).await
}

/// For a corrupt index whose positions may be unreadable: checks the chunks that can be read.
///
/// # Errors
/// As for [`check`], except for corruption of the index. Nothing else suggests a truncation then.
pub(super) async fn check_readable(index: &Arc<dyn Index>, groups: u32, end: Position) -> Result<(), StartError> {
    check_chunks(index, groups, end, readable_page).await
}

/// Returns the first rows of a range.
type Scan = fn(&dyn Index, &[u8], &[u8]) -> io::Result<Page>;

fn strict_page(index: &dyn Index, from: &[u8], to: &[u8]) -> io::Result<Page> {
    index.scan(from, to, PAGE.get())
}

async fn check_chunks(index: &Arc<dyn Index>, groups: u32, end: Position, scan: Scan) -> Result<(), StartError> {
    for group in GroupId::all(groups) {
        let index = index.clone();
        let searching = rt::blocking(move || refers_beyond(&*index, group, end, scan));
        if searching.await.map_err(io::Error::other)?? {
            DecisionRow::RepairFailGap.record();
            let Position { segment, offset } = end;
            let what = "the index refers to later records, so the last segment is truncated or missing".into();
            return Err(JournalError::Damaged { segment, offset, what }.into());
        }
    }
    Ok(())
}

/// Whether a chunk of a group ends after a position of the journal.
fn refers_beyond(index: &dyn Index, group: GroupId, end: Position, scan: Scan) -> io::Result<bool> {
    // The rows of an incomplete Raft snapshot, in a later generation, may precede the sync of their bytes.
    let generation = match current_generation(index, group) {
        Err(error) if error.kind() == io::ErrorKind::InvalidData => first_generation(index, group)?,
        generation => generation?,
    };
    let KeyRange { mut from, to } = KeyRange::all_chunks(group, generation);
    let ends_beyond = |chunk: ChunkRef| {
        let at = chunk.location.in_journal();
        at.is_some_and(|at| (at.segment, at.offset + u64::from(chunk.len)) > (end.segment, end.offset))
    };
    loop {
        let page = scan(index, &from, &to)?;
        if page.iter().any(|(_, row)| ChunkRef::decode(row).is_ok_and(ends_beyond)) {
            return Ok(true);
        }
        let Some((last, _)) = page.last() else { return Ok(false) };
        from = next_key(last);
    }
}
