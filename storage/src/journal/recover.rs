//! Recovery: distinguishes valid, unfinished and damaged bytes at the start, and repairs what a crash has left.
//!
//! # Unfinished tail or damage
//!
//! A batch is one write and one sync, and the next batch is written only after that sync. Each record stores where its batch
//! began. So **a valid record whose batch began at `s` proves that all bytes before `s`, and all previous segments, were synced**.
//!
//! Let `end` be the end of the valid records in the last segment. What follows is:
//!
//! - **damage**, if there is a valid record of a batch that began after `end`, because then the bytes at `end` were synced;
//! - an **unfinished tail** otherwise. It belongs to the last batch, of which a crash may have left any part. Recovery overwrites it
//!   with zeros.
//!
//! This can't distinguish a bit error in the very last batch, after it was acknowledged, from a torn batch. To keep that window
//! small, the commit loop writes a `Seal` when it is idle, and a synced one at each close and start: a record that begins a batch
//! of its own, and so proves everything before.
//!
//! A segment is begun only after the previous one is synced to its end, and its first batch holds its header and checkpoint.
//! Therefore:
//!
//! - Invalid bytes in any segment but the last are damage.
//! - A last segment without its whole first batch was never acknowledged and is deleted, unless a later batch or file exists.
//! - A last segment that is shorter than its header says is damage: that length was synced before the header was
//!   written.
//! - So is a missing or short file that the `End` of the previous segment announces. Such a file is never deleted, but
//!   zeroed.
//! - Stray bytes in a file that was created in advance are not: the previous segment is still open, so it was never
//!   written to.
//! - A missing file is damage, unless a record says that it was freed. A file that exists despite such a record is deleted.
//!
//! Damage is an error, unless the journal is opened for repair: see [`super::corruption`].
//!
//! # Repair
//!
//! All that is replayed is verified before anything is changed. Then the tail is zeroed, and **the last batch is written again** and
//! synced: after a failed sync or a crash of the process, the page cache may hold bytes that aren't on the disk and won't be written.
//! An interrupted repair can be repeated.
//!
//! A bit error during a read must not cause a wrong write. So the tail is read twice before it is zeroed, and the last batch is
//! written again only if its checksums are right.

use std::{io, sync::Arc};

use bytes::Bytes;

use super::{
    Options, UnfinishedTail,
    bad_blocks::BadBlocks,
    checkpoint::SegmentSet,
    corruption::Scanned,
    error::{JournalError, WithContext, is_full},
    format::{self, RECORD_HEADER_LEN, RecordHeader, SEGMENT_HEADER_LEN, SegmentHeader},
    free_space::FreeSpace,
    queue::{JournalState, Tail},
    record::{Position, RecoveredRecord},
    salvage::Correction,
    skip::Needed,
    verify::{LastSegment, OnCorruption, Verifier, records_only},
};
use crate::disk::{Disk, File};

/// How many bytes are zeroed by one write.
const ZEROS: usize = 1 << 20;

/// The next segment, its file that was created in advance, and how many bytes of it are preallocated.
pub(super) type Spare = (u64, Arc<dyn File>, u64);

/// A repaired journal.
pub(super) struct Recovery {
    pub(super) state: JournalState,
    /// The chain of the last segment.
    pub(super) chain: u32,
    pub(super) fresh: bool,
    pub(super) tail: Option<UnfinishedTail>,
    pub(super) spare: Option<Spare>,
}

/// Verifies and repairs the journal in a folder, and passes its records to `visit`.
pub(super) async fn recover(
    verifier: &Verifier<'_>,
    bad_blocks: &BadBlocks,
    free_space: &FreeSpace,
    needed: Option<&Needed>,
    visit: &mut (dyn FnMut(Scanned) + Send),
) -> Result<Recovery, JournalError> {
    let options = verifier.options;
    let verified = verifier.verify_needed(needed, visit).await?;
    if let Some(Position { segment, offset }) = bad_blocks.may_hide_tail(&verified) {
        let what = "a block at the end of the journal is unreadable";
        return Err(JournalError::damaged(segment, offset, what));
    }
    write_corrections(verifier, bad_blocks, &verified.corrections).await?;
    let last = verified.last.as_ref();
    repair(verifier, last, &verified.obsolete, free_space).await?;
    let spare = match last.filter(|last| last.announced > 0) {
        Some(last) => Some(clear_announced(verifier, last, verified.tail.as_ref()).await?),
        None => None,
    };
    let mut tail = Tail {
        at: Position::new(0, 0),
        capacity: 0,
        sealed: true,
    };
    if let Some(last) = last {
        let len = last.file.len().await.context("measure", verifier.name(last.id))?;
        let capacity = len.max(capacity(options, last));
        free_space.set_grows(len < capacity);
        tail = Tail {
            at: Position::new(last.id, last.end),
            capacity,
            sealed: last.sealed,
        };
    }
    let mut state = JournalState::new(tail, verified.segments, verified.checkpoint);
    if last.is_none_or(|last| last.invalid.is_none()) {
        state.begin_segment(options, 0);
    }
    Ok(Recovery {
        state,
        chain: last.map_or(0, |last| last.chain),
        fresh: last.is_none(),
        tail: verified.tail,
        spare,
    })
}

/// Zeroes the torn first batch of the segment that `last` has announced.
async fn clear_announced(
    verifier: &Verifier<'_>,
    last: &LastSegment,
    torn: Option<&UnfinishedTail>,
) -> Result<Spare, JournalError> {
    let (id, name) = (last.id + 1, verifier.name(last.id + 1));
    let file = verifier.disk.open(&name).await.context("open", &name)?;
    if let Some(torn) = torn {
        debug_assert_eq!(torn.from, Position::new(id, 0), "a complete segment has no tail");
        zero(&*file, 0, torn.bytes).await.context("write to", &name)?;
        file.sync().await.context("sync", &name)?;
    }
    Ok((id, file, last.announced))
}

async fn zero(file: &dyn File, from: u64, to: u64) -> io::Result<()> {
    for at in (from..to).step_by(ZEROS) {
        let zeros = Bytes::from(vec![0; ZEROS.min((to - at) as usize)]);
        file.write_at(at, vec![zeros]).await?;
    }
    Ok(())
}

/// Verifies the journal in a folder without changing it. Returns the unfinished tail, if there is one, and the freed segments.
pub(super) async fn verify(
    disk: &Arc<dyn Disk>,
    folder: &str,
    options: &Options,
    visit: &mut (dyn FnMut(RecoveredRecord) + Send),
) -> Result<(Option<UnfinishedTail>, SegmentSet), JournalError> {
    let verifier = Verifier {
        disk,
        folder,
        options,
        on_corruption: OnCorruption::Fail,
    };
    let verified = verifier.verify(&mut records_only(visit)).await?;
    Ok((verified.tail, verified.checkpoint.freed))
}

/// Rewrites the bytes that were corrected from their checksums.
async fn write_corrections(
    verifier: &Verifier<'_>,
    bad_blocks: &BadBlocks,
    corrections: &[Correction],
) -> Result<(), JournalError> {
    for correction in corrections {
        let name = verifier.name(correction.at.segment);
        let file = verifier.disk.open(&name).await.context("open", &name)?;
        let len = file.len().await.context("measure", &name)?;
        let (offset, bytes) = bad_blocks.widen(correction.at, correction.bytes(), len);
        let written = file.write_at(offset, vec![bytes]).await;
        written.context("write to", &name)?;
        file.sync().await.context("sync", &name)?;
    }
    Ok(())
}

/// The length up to which the last segment may grow.
fn capacity(options: &Options, last: &LastSegment) -> u64 {
    options.segment_bytes.max(last.end + RECORD_HEADER_LEN)
}

/// Preallocates a file from `len` up to `wanted` bytes. Returns `false` if the disk is full: then writes take the space as the file
/// grows.
pub(super) async fn preallocate(file: &dyn File, len: u64, wanted: u64) -> io::Result<bool> {
    match file.set_len(wanted).await {
        // A part may have been preallocated.
        Err(error) if is_full(&error) => file.set_len(len).await.map(|()| false),
        result => result.map(|()| true),
    }
}

/// Reads the last batch, which must still be valid.
async fn last_batch(last: &LastSegment, seed: u32, name: &str) -> Result<Bytes, JournalError> {
    let len = (last.end - last.start) as usize;
    for _ in 0..3 {
        let bytes = last.file.read_at(last.start, len).await.context("read", name)?;
        if bytes.len() == len && are_records(&bytes, last.start, seed) {
            return Ok(bytes);
        }
    }
    let what = "the last batch was valid, but failed verification when it was read again";
    Err(JournalError::damaged(last.id, last.start, what))
}

/// Whether bytes of a segment, from `start` on, are valid records; at 0 after the segment's header.
fn are_records(bytes: &[u8], start: u64, seed: u32) -> bool {
    let mut at = 0;
    if start == 0 {
        if SegmentHeader::decode(bytes).is_none() {
            return false;
        }
        at = SEGMENT_HEADER_LEN as usize;
    }
    while at < bytes.len() {
        let Some((header, _)) = RecordHeader::decode(&bytes[at..], seed, start + at as u64) else {
            return false;
        };
        let end = at + header.size() as usize;
        let body = bytes.get(at + RECORD_HEADER_LEN as usize..end);
        if body.map(crc32c::crc32c) != Some(header.payload_crc) {
            return false;
        }
        at = end;
    }
    true
}

/// Zeroes the unfinished tail, writes the last batch again, and deletes obsolete files.
async fn repair(
    verifier: &Verifier<'_>,
    last: Option<&LastSegment>,
    obsolete: &[u64],
    free_space: &FreeSpace,
) -> Result<(), JournalError> {
    if let Some(last) = last {
        let (file, name) = (&last.file, verifier.name(last.id));
        debug_assert!(
            last.trailing.proof.is_none(),
            "recovery discards a tail that was synced"
        );
        for &(from, to) in &last.trailing.blocks {
            debug_assert!(from >= last.end, "recovery overwrites valid records with zeros");
            zero(&**file, from, to).await.context("write to", &name)?;
        }
        let seed = format::seed(&verifier.options.identity, last.id);
        let batch = last_batch(last, seed, &name).await?;
        file.write_at(last.start, vec![batch])
            .await
            .context("write to", &name)?;
        let len = file.len().await.context("measure", &name)?;
        let wanted = capacity(verifier.options, last);
        if len < wanted && last.invalid.is_some() && free_space.can_preallocate(wanted - len) {
            preallocate(&**file, len, wanted).await.context("preallocate", &name)?;
        }
        file.sync().await.context("sync", &name)?;
    }
    for &id in obsolete {
        debug_assert!(
            last.is_none_or(|last| id > last.id || last.checkpoint.freed.contains(id)),
            "recovery deletes segment {id}, which is neither freed nor unacknowledged"
        );
        let name = verifier.name(id);
        verifier.disk.remove(&name).await.context("remove", &name)?;
    }
    if last.is_some() || !obsolete.is_empty() {
        // The file names, too, may be only in the page cache.
        let synced = verifier.disk.sync_dir(verifier.folder).await;
        synced.context("sync the directory of", verifier.name(1))?;
    }
    Ok(())
}
