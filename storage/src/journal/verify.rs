//! Verification of a journal: which bytes are valid, unfinished or damaged, by the rules of [`super::recover`]. Changes nothing.

use std::{
    collections::{BTreeMap, BTreeSet},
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
    /// The length of the file.
    len: u64,
    /// The length that its `End` record promises of the next file, or 0.
    pub(super) announced: u64,
}

impl LastSegment {
    /// Whether only zeros follow its records, where the next one would be.
    pub(super) fn is_open(&self) -> bool {
        self.invalid.is_some() && self.trailing.blocks.is_empty() && self.end + RECORD_HEADER_LEN <= self.len
    }
}

/// The file with the highest number.
enum Newest {
    Last(Box<LastSegment>),
    /// The segment isn't begun, or its first batch is torn.
    Uncommitted {
        /// The end of the last byte that isn't zero.
        end: Option<u64>,
        /// Whether it has a valid header of the segment or of a record.
        is_begun: bool,
    },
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
    /// Whether synced records after those of `last` may be lost. Only [`OnCorruption::Skip`] accepts that.
    lacks_tail: bool,
    /// The last segment, if it has all its records, but not its length. Only [`OnCorruption::Skip`] accepts that, too.
    pub(super) shortened: Option<u64>,
}

/// What a scan does when it finds corrupt bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum OnCorruption {
    Fail,
    /// It reports them, and continues.
    Salvage,
    /// The same, even if no checkpoint follows them. Such bytes are reported once more at the end, as a gap.
    Report,
    /// The same, and missing or truncated files are gaps, too. Such a journal must not be written to.
    Skip,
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
        let last = match self.newest(newest, &mut verified).await? {
            Newest::Last(last) => Some(*last),
            Newest::Uncommitted { end, is_begun } => {
                verified.tail = end.map(|end| UnfinishedTail::new(newest, 0, end));
                verified.obsolete.push(newest);
                present.remove(&newest);
                self.before(newest, is_begun, &present, &mut verified).await?
            }
        };
        let Some(last) = last else {
            // The first segment ever isn't begun.
            if verified.lacks_tail {
                visit(Scanned::Corrupt(gap_at(newest, 0)));
            }
            return Ok(verified);
        };
        if last.announced > 0 {
            self.check_announced(&last, newest, &mut verified).await?;
        }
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
                // The replay reports the gap in its place.
                (false, false) if self.on_corruption == OnCorruption::Skip => {}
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

    /// Checks the file after a complete last segment that has announced it. It holds nothing, but is not obsolete.
    async fn check_announced(
        &self,
        last: &LastSegment,
        newest: u64,
        verified: &mut Verified,
    ) -> Result<(), JournalError> {
        let id = last.id + 1;
        if newest != id {
            return self.lose_tail(verified, missing(id));
        }
        verified.obsolete.retain(|obsolete| *obsolete != id);
        let len = self.open(id).await?.len().await.context("measure", self.name(id))?;
        truncation(id, last.announced, len).map_or(Ok(()), |damage| self.lose_tail(verified, damage))
    }

    /// Fails with damage at the end of the journal, or records it if it is skipped.
    fn lose_tail(&self, verified: &mut Verified, damage: JournalError) -> Result<(), JournalError> {
        verified.lacks_tail = true;
        match self.on_corruption {
            OnCorruption::Skip => Ok(()),
            _ => Err(damage),
        }
    }

    async fn newest(&self, id: u64, verified: &mut Verified) -> Result<Newest, JournalError> {
        let file = self.open(id).await?;
        let Some(header) = self.header(id, &*file).await? else {
            let seed = format::seed(&self.options.identity, id);
            let trailing = scan_trailing(&*file, seed, 0).await;
            let trailing = trailing.context("read", self.name(id))?;
            if trailing.proof.is_some() && self.on_corruption != OnCorruption::Fail {
                return Ok(Newest::Last(Box::new(self.scan(id, file, None, verified).await?)));
            }
            check_unsynced(id, 0, "invalid segment header", &trailing)?;
            let (end, is_begun) = (trailing.end(), trailing.has_records);
            return Ok(Newest::Uncommitted { end, is_begun });
        };
        let last = self.scan(id, file, Some(&header), verified).await?;
        if last.end < header.checkpoint_end.into() {
            let end = Some(last.trailing.end().unwrap_or(last.end));
            return Ok(Newest::Uncommitted { end, is_begun: true });
        }
        Ok(Newest::Last(Box::new(last)))
    }

    /// The last segment, when nothing in the file after it was acknowledged. `present` are the earlier files.
    async fn before(
        &self,
        newest: u64,
        is_begun: bool,
        present: &BTreeSet<u64>,
        verified: &mut Verified,
    ) -> Result<Option<LastSegment>, JournalError> {
        if present.last().copied().unwrap_or(0) + 1 < newest {
            self.lose_tail(verified, missing(newest - 1))?;
        }
        let Some(&id) = present.last() else { return Ok(None) };
        let file = self.open(id).await?;
        let header = self.header(id, &*file).await?;
        let checkpoint_end = match &header {
            Some(header) => header.checkpoint_end.into(),
            None if self.on_corruption == OnCorruption::Fail => return Err(followed(id, 0, "invalid segment header")),
            // Unknown, but the segment must have a valid record.
            None => SEGMENT_HEADER_LEN + 1,
        };
        let has_bytes = verified.tail.is_some();
        let last = self.scan(id, file, header.as_ref(), verified).await?;
        // Bytes without any header behind an open segment are corruption of a file that holds nothing yet.
        let is_stray = !is_begun && last.is_open() && self.on_corruption != OnCorruption::Fail;
        // The next file is created when the first batch of this segment is synced, and written to when all of it is.
        if let Some(why) = last.invalid
            && (has_bytes && !is_stray || last.end < checkpoint_end)
        {
            self.lose_tail(verified, followed(id, last.end, why))?;
        }
        Ok(Some(last))
    }

    /// Scans a segment to the end of its records, and what follows. Recovery deletes that, so it is read twice: a bit error may
    /// have occurred during the read.
    async fn scan(
        &self,
        id: u64,
        file: Arc<dyn File>,
        header: Option<&SegmentHeader>,
        verified: &mut Verified,
    ) -> Result<LastSegment, JournalError> {
        let mut last = self.scan_once(id, file.clone()).await?;
        if !last.trailing.blocks.is_empty() {
            let second = self.scan_once(id, file).await?;
            if second.end > last.end {
                last = second;
            }
        }
        // A complete segment has lost nothing. Neither has an open one, but its lost length proves a faulty copy or
        // disk.
        if let Some(damage) = header.and_then(|header| truncation(id, header.preallocated.into(), last.len))
            && last.invalid.is_some()
        {
            match last.is_open() && self.on_corruption == OnCorruption::Skip {
                true => verified.shortened = Some(id),
                false => self.lose_tail(verified, damage)?,
            }
        }
        if let Err(damage) = check_unsynced(id, last.end, last.invalid.unwrap_or_default(), &last.trailing) {
            self.lose_tail(verified, damage)?;
        }
        Ok(last)
    }

    async fn scan_once(&self, id: u64, file: Arc<dyn File>) -> Result<LastSegment, JournalError> {
        let name = self.name(id);
        let seed = format::seed(&self.options.identity, id);
        let mut checkpoint = Checkpoint::default();
        let scanner = RecordScanner::new(&*file, &self.options.identity, id).await;
        let mut scanner = scanner.context("read", &name)?;
        let (mut sealed, mut announced) = (false, 0);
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
            match header.kind {
                RecordKind::Released => apply(&mut checkpoint, &record),
                RecordKind::End => announced = header.group.into(),
                _ => {}
            }
        };
        let (start, end, chain, len) = (scanner.start, scanner.offset, scanner.chain, scanner.file_len);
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
            len,
            announced,
        })
    }

    /// Continues a scan after corrupt bytes, if that is wanted and possible.
    async fn salvage(&self, id: u64, scanner: &mut RecordScanner<'_>) -> Result<Option<Salvaged>, JournalError> {
        match self.on_corruption {
            OnCorruption::Fail => Ok(None),
            _ => scanner.salvage(id).await.context("read", self.name(id)),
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
        let skips = self.on_corruption == OnCorruption::Skip;
        let mut next = 1;
        for &id in present {
            if skips && let Some(lost) = (next..id).find(|id| !last.checkpoint.freed.contains(*id)) {
                replay.skipped(lost, 0);
            }
            next = id + 1;
            let name = self.name(id);
            let file = self.open(id).await?;
            let header = self.synced_header(id, &*file, &mut replay).await?;
            if let (Some(header), Some(found @ (before, end, _))) = (&header, previous)
                && before + 1 == id
                && found != (header.previous, header.previous_end.into(), header.previous_chain)
            {
                if !skips {
                    let what = "the end of the segment does not match the header of the next segment";
                    return Err(JournalError::damaged(before, end, what));
                }
                replay.skipped(before, end);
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
                        if skips && salvaged.is_none() {
                            has_gap = true;
                            replay.skipped(id, scanner.offset);
                            break;
                        }
                        let salvaged = salvaged.ok_or_else(|| followed(id, scanner.offset, why))?;
                        has_gap |= matches!(salvaged, Salvaged::Gap(..));
                        replay.salvaged(id, salvaged);
                    }
                }
            }
            // Only zeros are missing here, which is worth a report but no reason to stay down.
            if let Some(damage) = header.and_then(|header| truncation(id, header.preallocated.into(), scanner.file_len))
                && self.on_corruption == OnCorruption::Fail
            {
                return Err(damage);
            }
            previous = (!has_gap).then_some((id, scanner.offset, scanner.chain));
            replay.verified.segments.insert(id, Segment::new(scanner.offset));
        }
        if replay.verified.lacks_tail {
            replay.skipped(last.id, last.end);
        }
        match replay.coverage.uncovered {
            None => {}
            Some(at) if skips || self.on_corruption == OnCorruption::Report => {
                replay.corrupt(gap_at(at.segment, at.offset));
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

    /// Reports that an unknown number of records is missing here.
    fn skipped(&mut self, segment: u64, offset: u64) {
        self.salvaged(segment, Salvaged::Gap(offset, offset + 1));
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

/// The damage of a file of `len` bytes, if it is shorter than it was preallocated.
fn truncation(segment: u64, preallocated: u64, len: u64) -> Option<JournalError> {
    (len < preallocated).then(|| {
        let what = format!("the segment file is truncated, and has {len} of its {preallocated} bytes");
        JournalError::damaged(segment, len, what)
    })
}

pub(super) fn gap_at(segment: u64, offset: u64) -> Corruption {
    Corruption::new(segment, offset, offset + 1, CorruptionKind::Gap)
}

fn followed(segment: u64, offset: u64, why: &str) -> JournalError {
    JournalError::damaged(segment, offset, format!("{why}, and a later segment exists"))
}

fn missing(segment: u64) -> JournalError {
    JournalError::damaged(segment, 0, "the segment file is missing, but was never freed")
}
