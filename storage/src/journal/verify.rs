//! Verification of a journal: which bytes are valid, unfinished or damaged, by the rules of [`super::recover`]. Changes nothing.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    sync::Arc,
};

use bytes::Bytes;

use super::{
    Options, UnfinishedTail,
    checkpoint::Checkpoint,
    corruption::{Corruption, CorruptionKind, Coverage, Scanned},
    error::{JournalError, WithContext},
    format::{self, RECORD_HEADER_LEN, REPEATED, SEGMENT_HEADER_LEN, SegmentHeader, VERSION},
    queue::Segment,
    record::{Position, RecordKind, RecordLocation, RecoveredRecord},
    salvage::{Correction, Salvaged, correct_segment_header},
    scan::{RecordScanner, ScannedRecord, Step, Trailing, read_header, scan_trailing},
    skip::{Needed, ReplayPlan, find_end},
};
use crate::disk::{Disk, File};

/// The last segment that was begun.
pub(super) struct LastSegment {
    pub(super) id: u64,
    pub(super) file: Arc<dyn File>,
    /// The start of the last batch, and the end of the records.
    pub(super) start: u64,
    pub(super) end: u64,
    /// Why no valid record follows; `None` if the segment is complete.
    pub(super) invalid: Option<&'static str>,
    pub(super) sealed: bool,
    pub(super) chain: u32,
    pub(super) checkpoint: Checkpoint,
    pub(super) trailing: Trailing,
}

/// The file with the highest number.
enum Newest {
    Last(Box<LastSegment>),
    /// The segment isn't begun, or its first batch is torn. With the end of the last byte that isn't zero.
    Uncommitted(Option<u64>),
}

/// The verified content of a journal.
#[derive(Default)]
pub(super) struct Verified {
    pub(super) last: Option<LastSegment>,
    pub(super) checkpoint: Checkpoint,
    pub(super) segments: BTreeMap<u64, Segment>,
    /// Files of freed segments, or of one that wasn't begun.
    pub(super) obsolete: Vec<u64>,
    pub(super) tail: Option<UnfinishedTail>,
    /// Corrupt bytes whose right value follows from a checksum.
    pub(super) corrections: Vec<Correction>,
}

/// What a scan does when it finds corrupt bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum OnCorruption {
    Fail,
    /// It reports them, and continues.
    Salvage,
    /// The same, even if no checkpoint follows them. Such bytes are reported once more at the end, as a gap.
    Report,
}

pub(super) struct Verifier<'a> {
    pub(super) disk: &'a Arc<dyn Disk>,
    pub(super) folder: &'a str,
    pub(super) options: &'a Options,
    pub(super) on_corruption: OnCorruption,
}

impl Verifier<'_> {
    /// Verifies all segments, and passes each record to `visit`.
    pub(super) async fn verify(&self, visit: &mut (dyn FnMut(Scanned) + Send)) -> Result<Verified, JournalError> {
        self.verify_needed(None, visit).await
    }

    /// The same, but skips the oldest segments as far as `needed` allows.
    pub(super) async fn verify_needed(
        &self,
        needed: Option<&Needed>,
        visit: &mut (dyn FnMut(Scanned) + Send),
    ) -> Result<Verified, JournalError> {
        let names = self.disk.list(self.folder).await.context("list", self.folder)?;
        let mut present: BTreeSet<u64> = names.iter().filter_map(|name| format::segment_of(name)).collect();
        let mut verified = Verified::default();
        let Some(&newest) = present.last() else {
            return Ok(verified);
        };
        let last = match self.newest(newest).await? {
            Newest::Last(last) => Some(*last),
            Newest::Uncommitted(end) => {
                verified.tail = end.map(|end| UnfinishedTail::new(newest, 0, end));
                verified.obsolete.push(newest);
                present.remove(&newest);
                self.before(newest, end.is_some()).await?
            }
        };
        let Some(last) = last else {
            // The first segment ever isn't begun.
            return Ok(verified);
        };
        if let Some(end) = last.trailing.end() {
            verified.tail = Some(UnfinishedTail::new(last.id, last.end, end));
        }
        for id in 1..last.id {
            match (present.contains(&id), last.checkpoint.freed.contains(id)) {
                (true, false) | (false, true) => {}
                (true, true) => {
                    verified.obsolete.push(id);
                    present.remove(&id);
                }
                (false, false) => return Err(missing(id)),
            }
        }
        if let Some(needed) = needed {
            verified.segments = self.skippable(&present, &last, needed).await?;
            present.retain(|id| !verified.segments.contains_key(id));
            visit(Scanned::Plan(ReplayPlan {
                skipped: verified.segments.keys().copied().collect(),
                replayed: present.iter().copied().collect(),
            }));
        }
        self.replay(&present, &last, &mut verified, visit).await?;
        verified.last = Some(last);
        Ok(verified)
    }

    /// The segments before the oldest one that is needed, see [`super::skip`].
    async fn skippable(
        &self,
        present: &BTreeSet<u64>,
        last: &LastSegment,
        needed: &Needed,
    ) -> Result<BTreeMap<u64, Segment>, JournalError> {
        let mut skipped = BTreeMap::new();
        let mut later = None;
        let (mut bytes, mut is_needed) = (0, true);
        for &id in present.iter().rev() {
            let file = self.open(id).await?;
            let header = self.header(id, &*file).await?;
            let end = match id == last.id {
                true => last.end,
                false => self.end_of(id, &*file, later).await?,
            };
            bytes += end;
            if !is_needed {
                skipped.insert(id, Segment::new(end));
            } else if let Some(header) = header.as_ref().filter(|_| bytes > needed.recent_bytes) {
                let may_precede = needed.may_precede(header, &*file).await;
                is_needed = may_precede.context("read", self.name(id))?;
            }
            later = header;
        }
        Ok(skipped)
    }

    /// The end of a complete segment. `later` is the header of the next segment that exists, if it is valid.
    async fn end_of(&self, id: u64, file: &dyn File, later: Option<SegmentHeader>) -> Result<u64, JournalError> {
        let name = self.name(id);
        let scanner = RecordScanner::new(file, &self.options.identity, id).await;
        let mut scanner = scanner.context("read", &name)?;
        let end = match later.filter(|later| later.previous == id) {
            Some(next) => Some(next.previous_end.into()),
            None => find_end(file, scanner.seed).await.context("read", &name)?,
        };
        if let Some(end) = end.filter(|end| *end <= scanner.file_len) {
            return Ok(end);
        }
        // The file is truncated, or its last record is corrupt.
        loop {
            match scanner.next().await.context("read", &name)? {
                Step::Record(_) => {}
                Step::Complete => return Ok(scanner.offset),
                Step::Invalid(why) => {
                    let salvaged = self.salvage(id, &mut scanner).await?;
                    salvaged.ok_or_else(|| followed(id, scanner.offset, why))?;
                }
            }
        }
    }

    pub(super) fn name(&self, segment: u64) -> String {
        format::file_name(self.folder, segment)
    }

    async fn open(&self, segment: u64) -> Result<Arc<dyn File>, JournalError> {
        let name = self.name(segment);
        self.disk.open(&name).await.context("open", &name)
    }

    /// The header of a segment, if it is valid. One of another journal or segment is an error.
    async fn header(&self, segment: u64, file: &dyn File) -> Result<Option<SegmentHeader>, JournalError> {
        let Some(header) = read_header(file).await.context("read", self.name(segment))? else {
            return Ok(None);
        };
        if header.version != VERSION {
            return Err(JournalError::Version {
                segment,
                found: header.version,
                known: VERSION,
            });
        }
        if header.identity != self.options.identity {
            return Err(JournalError::Foreign { segment });
        }
        if header.segment != segment {
            let what = format!("the segment header belongs to segment {}", header.segment);
            return Err(JournalError::damaged(segment, 0, what));
        }
        Ok(Some(header))
    }

    async fn newest(&self, id: u64) -> Result<Newest, JournalError> {
        let file = self.open(id).await?;
        let Some(header) = self.header(id, &*file).await? else {
            let seed = format::seed(&self.options.identity, id);
            let trailing = scan_trailing(&*file, seed, 0).await;
            let trailing = trailing.context("read", self.name(id))?;
            if trailing.proof.is_some() && self.on_corruption != OnCorruption::Fail {
                return Ok(Newest::Last(Box::new(self.scan(id, file).await?)));
            }
            check_unsynced(id, 0, "invalid segment header", &trailing)?;
            return Ok(Newest::Uncommitted(trailing.end()));
        };
        let last = self.scan(id, file).await?;
        if last.end < header.checkpoint_end.into() {
            return Ok(Newest::Uncommitted(Some(last.trailing.end().unwrap_or(last.end))));
        }
        Ok(Newest::Last(Box::new(last)))
    }

    /// The last segment, when the file after it isn't begun, or was `written` to but never acknowledged.
    async fn before(&self, newest: u64, written: bool) -> Result<Option<LastSegment>, JournalError> {
        let id = newest - 1;
        if id == 0 {
            return Ok(None);
        }
        let file = match self.open(id).await {
            Err(JournalError::Io { error, .. }) if error.kind() == io::ErrorKind::NotFound => return Err(missing(id)),
            other => other?,
        };
        let checkpoint_end = match self.header(id, &*file).await? {
            Some(header) => header.checkpoint_end.into(),
            None if self.on_corruption == OnCorruption::Fail => return Err(followed(id, 0, "invalid segment header")),
            // Unknown, but the segment must have a valid record.
            None => SEGMENT_HEADER_LEN + 1,
        };
        let last = self.scan(id, file).await?;
        // The next file is created when the first batch of this segment is synced, and written to when all of it is.
        match last.invalid {
            Some(why) if written || last.end < checkpoint_end => Err(followed(id, last.end, why)),
            _ => Ok(Some(last)),
        }
    }

    /// Scans a segment to the end of its records, and what follows. Recovery deletes that, so it is read twice: a bit error may
    /// have occurred during the read.
    async fn scan(&self, id: u64, file: Arc<dyn File>) -> Result<LastSegment, JournalError> {
        let mut last = self.scan_once(id, file.clone()).await?;
        if !last.trailing.blocks.is_empty() {
            let second = self.scan_once(id, file).await?;
            if second.end > last.end {
                last = second;
            }
        }
        check_unsynced(id, last.end, last.invalid.unwrap_or_default(), &last.trailing)?;
        Ok(last)
    }

    async fn scan_once(&self, id: u64, file: Arc<dyn File>) -> Result<LastSegment, JournalError> {
        let name = self.name(id);
        let seed = format::seed(&self.options.identity, id);
        let mut checkpoint = Checkpoint::default();
        let scanner = RecordScanner::new(&*file, &self.options.identity, id).await;
        let mut scanner = scanner.context("read", &name)?;
        let mut sealed = false;
        let (invalid, trailing) = loop {
            let record = match scanner.next().await.context("read", &name)? {
                Step::Record(record) => record,
                Step::Complete => break (None, Trailing::default()),
                Step::Invalid(why) => {
                    let trailing = scan_trailing(&*file, seed, scanner.offset).await;
                    let trailing = trailing.context("read", &name)?;
                    if trailing.proof.is_none() {
                        break (Some(why), trailing);
                    }
                    match self.salvage(id, &mut scanner).await? {
                        Some(Salvaged::Record(record, _)) => record,
                        Some(Salvaged::Payload(..) | Salvaged::Gap(..)) => {
                            sealed = false;
                            continue;
                        }
                        None => break (Some(why), trailing),
                    }
                }
            };
            let header = &record.header;
            sealed = header.kind == RecordKind::Seal && u64::from(header.start) == record.offset;
            if header.kind == RecordKind::Released {
                apply(&mut checkpoint, &record);
            }
        };
        let (start, end, chain) = (scanner.start, scanner.offset, scanner.chain);
        Ok(LastSegment {
            id,
            file,
            start,
            end,
            invalid,
            sealed,
            chain,
            checkpoint,
            trailing,
        })
    }

    /// Continues a scan after corrupt bytes, if that is wanted and possible.
    async fn salvage(&self, id: u64, scanner: &mut RecordScanner<'_>) -> Result<Option<Salvaged>, JournalError> {
        match self.on_corruption {
            OnCorruption::Fail => Ok(None),
            OnCorruption::Salvage | OnCorruption::Report => scanner.salvage(id).await.context("read", self.name(id)),
        }
    }

    /// Passes all records up to the end of the last segment to `visit`, and verifies the segments before it.
    async fn replay(
        &self,
        present: &BTreeSet<u64>,
        last: &LastSegment,
        verified: &mut Verified,
        visit: &mut (dyn FnMut(Scanned) + Send),
    ) -> Result<(), JournalError> {
        let mut replay = Replay {
            verified,
            visit,
            coverage: Coverage::default(),
        };
        // Number, end and chain of the previous segment, unless a gap has made its chain unknown.
        let mut previous = None;
        for &id in present {
            let name = self.name(id);
            let file = self.open(id).await?;
            let header = self.synced_header(id, &*file, &mut replay).await?;
            if let (Some(header), Some(found @ (before, end, _))) = (header, previous)
                && before + 1 == id
                && found != (header.previous, header.previous_end.into(), header.previous_chain)
            {
                let what = "the end of the segment does not match the header of the next segment";
                return Err(JournalError::damaged(before, end, what));
            }
            replay.coverage.begin_segment();
            let scanner = RecordScanner::new(&*file, &self.options.identity, id).await;
            let mut scanner = scanner.context("read", &name)?;
            let mut has_gap = false;
            while id != last.id || scanner.offset < last.end {
                match scanner.next().await.context("read", &name)? {
                    Step::Record(record) => replay.record(id, record),
                    Step::Complete => break,
                    Step::Invalid(why) => {
                        let salvaged = self.salvage(id, &mut scanner).await?;
                        let salvaged = salvaged.ok_or_else(|| followed(id, scanner.offset, why))?;
                        has_gap |= matches!(salvaged, Salvaged::Gap(..));
                        replay.salvaged(id, salvaged);
                    }
                }
            }
            previous = (!has_gap).then_some((id, scanner.offset, scanner.chain));
            replay.verified.segments.insert(id, Segment::new(scanner.offset));
        }
        match replay.coverage.uncovered {
            None => {}
            Some(at) if self.on_corruption == OnCorruption::Report => {
                replay.corrupt(Corruption::new(
                    at.segment,
                    at.offset,
                    at.offset + 1,
                    CorruptionKind::Gap,
                ));
            }
            Some(at) => {
                let what = "unreadable records may include a vote, and no checkpoint follows them";
                return Err(JournalError::damaged(at.segment, at.offset, what));
            }
        }
        Ok(())
    }

    /// The header of a segment whose first batch was synced. `None`: it is corrupt, and the scan continues without it.
    async fn synced_header(
        &self,
        id: u64,
        file: &dyn File,
        replay: &mut Replay<'_>,
    ) -> Result<Option<SegmentHeader>, JournalError> {
        if let Some(header) = self.header(id, file).await? {
            return Ok(Some(header));
        }
        if self.on_corruption == OnCorruption::Fail {
            return Err(followed(id, 0, "invalid segment header"));
        }
        let corrected = correct_segment_header(file, &self.options.identity, id).await;
        let Some((header, correction)) = corrected.context("read", self.name(id))? else {
            replay.corrupt(Corruption::new(
                id,
                0,
                SEGMENT_HEADER_LEN,
                CorruptionKind::SegmentHeader,
            ));
            return Ok(None);
        };
        replay.corrected(correction);
        Ok(Some(header))
    }
}

/// Collects what the scan of all segments finds.
struct Replay<'a> {
    verified: &'a mut Verified,
    visit: &'a mut (dyn FnMut(Scanned) + Send),
    coverage: Coverage,
}

impl Replay<'_> {
    fn record(&mut self, segment: u64, record: ScannedRecord) {
        apply(&mut self.verified.checkpoint, &record);
        self.coverage.record(&record.header);
        if record.header.kind.is_callers() {
            (self.visit)(Scanned::Record(recovered(segment, record)));
        }
    }

    fn salvaged(&mut self, segment: u64, salvaged: Salvaged) {
        match salvaged {
            Salvaged::Record(record, correction) => {
                if let Some(correction) = correction {
                    self.corrected(correction);
                }
                self.record(segment, record);
            }
            Salvaged::Payload(offset, header) => {
                if matches!(header.kind, RecordKind::Entry | RecordKind::Hot) {
                    // The checkpoint needs only the header of these.
                    self.verified.checkpoint.apply(&header, Vec::new);
                    self.coverage.record(&header);
                } else {
                    self.coverage.unreadable(Position::new(segment, offset));
                }
                self.corrupt(Corruption::of_payload(segment, offset, &header));
            }
            Salvaged::Gap(offset, end) => {
                self.coverage.unreadable(Position::new(segment, offset));
                self.corrupt(Corruption::new(segment, offset, end, CorruptionKind::Gap));
            }
        }
    }

    fn corrected(&mut self, correction: Correction) {
        self.verified.corrections.push(correction);
        self.corrupt(correction.corruption());
    }

    fn corrupt(&mut self, corruption: Corruption) {
        (self.visit)(Scanned::Corrupt(corruption));
    }
}

/// Adapts a visitor of records to a scan that fails at corruption.
pub(super) fn records_only(visit: &mut (dyn FnMut(RecoveredRecord) + Send)) -> impl FnMut(Scanned) + Send {
    move |scanned| {
        if let Scanned::Record(record) = scanned {
            visit(record);
        }
    }
}

fn apply(checkpoint: &mut Checkpoint, record: &ScannedRecord) {
    checkpoint.apply(&record.header, || vec![Bytes::copy_from_slice(&record.payload)]);
}

pub(super) fn recovered(segment: u64, record: ScannedRecord) -> RecoveredRecord {
    let header = record.header;
    RecoveredRecord {
        kind: header.kind,
        group: header.group,
        index: header.index,
        term: header.term,
        location: RecordLocation {
            position: Position::new(segment, record.offset + RECORD_HEADER_LEN),
            payload_len: header.payload_len,
        },
        payload: record.payload,
        repeated: header.flags & REPEATED != 0,
    }
}

/// An error if a later record proves that the invalid bytes at `offset` were synced once.
fn check_unsynced(segment: u64, offset: u64, why: &str, trailing: &Trailing) -> Result<(), JournalError> {
    trailing.proof.map_or(Ok(()), |proof| {
        let what = format!("{why}, in data that was synced (proven by the record at byte {proof})");
        Err(JournalError::damaged(segment, offset, what))
    })
}

fn followed(segment: u64, offset: u64, why: &str) -> JournalError {
    JournalError::damaged(segment, offset, format!("{why}, and a later segment exists"))
}

fn missing(segment: u64) -> JournalError {
    JournalError::damaged(segment, 0, "the segment file is missing, but was never freed")
}
