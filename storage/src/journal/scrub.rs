//! Scrub: verifies the durable records of an open journal, in steps of a bounded size.

use std::io;

use super::{
    Journal,
    corruption::{Corruption, CorruptionKind},
    error::{JournalError, WithContext},
    format::SEGMENT_HEADER_LEN,
    record::Position,
    salvage::{Correction, Salvaged, correct_segment_header},
    scan::{RecordScanner, Step, read_header},
};

/// The result of one step of a scrub.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Scrubbed {
    /// How many bytes were verified.
    pub bytes: u64,
    /// The offset at which the next step begins; `None` at the end of the segment's durable records.
    pub next: Option<u64>,
    /// What was found.
    pub corruptions: Vec<Corruption>,
}

impl Journal {
    /// Verifies about `bytes` of a segment, at least one record, and rewrites what it can correct. `from` is the beginning of the
    /// segment or of a record. A freed segment has nothing to verify. Calls the disk, so it must not run on a thread of an async
    /// runtime.
    ///
    /// # Errors
    /// Those of the disk, and of [`Journal::rewrite`]. Corruption isn't an error, but part of the result.
    pub async fn scrub(&self, from: Position, bytes: u64) -> Result<Scrubbed, JournalError> {
        let (shared, segment) = (self.shared(), from.segment);
        let Some(end) = shared.state().durable_end_of(segment) else {
            return Ok(Scrubbed::default());
        };
        let mut corrections = Vec::new();
        let scrubbed = self.scan_step(from, end, bytes, &mut corrections).await;
        if shared.state().end_of(segment).is_none() {
            return Ok(Scrubbed::default());
        }
        let mut scrubbed = scrubbed?;
        if !corrections.is_empty() {
            let pieces = corrections.iter().map(|correction| (correction.at, correction.bytes()));
            self.rewrite(pieces.collect()).await?;
            let corrected = corrections.into_iter().map(Correction::corruption);
            scrubbed.corruptions.extend(corrected);
        }
        Ok(scrubbed)
    }

    /// Fails if the next start would find the file of a segment missing or truncated. Its open handle shows neither.
    async fn check_file(&self, segment: u64, end: u64) -> Result<(), JournalError> {
        let (shared, name) = (self.shared(), self.shared().segment_name(segment));
        let file = match shared.disk.open(&name.to_string()).await {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                return Err(JournalError::damaged(segment, 0, "the segment file is missing"));
            }
            file => file.context("open", name)?,
        };
        let is_last = shared.state().durable.segment == segment;
        let header = read_header(&*file).await.context("read", name)?;
        let len = file.len().await.context("measure", name)?;
        // Lost records are found by the scan instead, and may be repaired in place.
        match header.is_some_and(|header| is_last && (end..header.preallocated.into()).contains(&len)) {
            true => Err(JournalError::damaged(segment, len, "the segment file is truncated")),
            false => Ok(()),
        }
    }

    async fn scan_step(
        &self,
        from: Position,
        end: u64,
        bytes: u64,
        corrections: &mut Vec<Correction>,
    ) -> Result<Scrubbed, JournalError> {
        let (shared, segment) = (self.shared(), from.segment);
        let (identity, name) = (&shared.options.identity, shared.segment_name(segment));
        let file = shared.file(from).await?;
        let mut corruptions = Vec::new();
        if from.offset == 0 {
            self.check_file(segment, end).await?;
        }
        if from.offset == 0 && read_header(&*file).await.context("read", name)?.is_none() {
            let corrected = correct_segment_header(&*file, identity, segment).await;
            match corrected.context("read", name)? {
                Some((_, correction)) => corrections.push(correction),
                None => {
                    let kind = CorruptionKind::SegmentHeader;
                    corruptions.push(Corruption::new(segment, 0, SEGMENT_HEADER_LEN, kind));
                }
            }
        }
        let scanner = RecordScanner::new(&*file, identity, segment).await;
        let mut scanner = scanner.context("read", name)?;
        scanner.restrict(from.offset.max(SEGMENT_HEADER_LEN), end);
        let stop = scanner.offset.saturating_add(bytes.max(1));
        while scanner.offset < end.min(stop) {
            let offset = scanner.offset;
            let salvaged = match scanner.next().await.context("read", name)? {
                Step::Record(_) => continue,
                // Of the segment's records, the file has lost the last ones.
                Step::Complete => None,
                Step::Invalid(_) => scanner.salvage(segment).await.context("read", name)?,
            };
            match salvaged {
                Some(Salvaged::Record(_, correction)) => corrections.extend(correction),
                Some(Salvaged::Payload(at, header)) => corruptions.push(Corruption::of_payload(segment, at, &header)),
                Some(Salvaged::Gap(at, to)) => corruptions.push(Corruption::new(segment, at, to, CorruptionKind::Gap)),
                None => {
                    corruptions.push(Corruption::new(segment, offset, end, CorruptionKind::Gap));
                    scanner.offset = end;
                }
            }
        }
        Ok(Scrubbed {
            bytes: scanner.offset - from.offset,
            next: (scanner.offset < end).then_some(scanner.offset),
            corruptions,
        })
    }
}
