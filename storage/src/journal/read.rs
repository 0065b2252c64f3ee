//! Reads of records: from the queue while they aren't durable, then from the file.

use std::{io, sync::Arc};

use bytes::Bytes;

use super::{
    Journal, Shared,
    error::{JournalError, WithContext},
    format::{self, RECORD_HEADER_LEN, RecordHeader, SEGMENT_HEADER_LEN, padded},
    record::{Position, RecordLocation, RecoveredRecord},
    scan::{RecordScanner, Step},
    verify::recovered,
};
use crate::disk::File;

/// The largest gap between records that are read together, in bytes. Reading such a gap takes less time than another disk
/// operation.
const GAP: u64 = 16 << 10;

/// The most bytes that are read together for several records.
const SPAN: u64 = 1 << 20;

impl Journal {
    /// Reads `len` bytes of a payload, `skip` bytes after `position`, which may be any byte of the payload.
    ///
    /// The bytes aren't verified: the caller has a checksum of its own, or uses [`Journal::read_record`]. Records that aren't
    /// durable yet are read from memory. Others call the disk, so this must not run on a thread of an async runtime.
    ///
    /// # Errors
    /// [`JournalError::Freed`], [`JournalError::Nowhere`], or those of the disk.
    pub async fn read(&self, position: Position, skip: u64, len: usize) -> Result<Bytes, JournalError> {
        let offset = position.offset.checked_add(skip);
        let offset = offset.ok_or(JournalError::Nowhere { position })?;
        let from = Position { offset, ..position };
        match self.shared().queued(from, len as u64)? {
            Some(bytes) => Ok(bytes),
            None => self.shared().read_file(from, len).await,
        }
    }

    /// As [`Journal::read`], if the bytes are in memory or in the page cache, so it may run on any thread. `None` after
    /// any error.
    #[must_use]
    pub fn read_cached(&self, position: Position, len: usize) -> Option<Bytes> {
        if let Some(bytes) = self.shared().queued(position, len as u64).ok()? {
            return Some(bytes);
        }
        let file = self.shared().open_files().get(&position.segment)?.clone();
        file.read_cached(position.offset, len)
    }

    /// Reads a whole payload and verifies it.
    ///
    /// # Errors
    /// Those of [`Journal::read`], and [`JournalError::Damaged`] if the payload has changed.
    pub async fn read_record(&self, location: RecordLocation) -> Result<Bytes, JournalError> {
        let RecordLocation { position, payload_len } = location;
        if let Some(bytes) = self.shared().queued(position, payload_len.into())? {
            return Ok(bytes);
        }
        let (at, end) = extent(location)?;
        let from = Position::new(position.segment, at);
        let record = self.shared().read_file(from, (end - at) as usize).await?;
        self.shared().verified(location, &record)
    }

    /// Reads whole payloads, in this order, and verifies them. Those that are near each other are read with one disk operation.
    ///
    /// # Errors
    /// Those of [`Journal::read_record`], for the first payload that can't be read.
    pub async fn read_records(&self, locations: &[RecordLocation]) -> Result<Vec<Bytes>, JournalError> {
        let mut payloads = Vec::with_capacity(locations.len());
        let mut rest = locations;
        while let [first, ..] = rest {
            let (near, others) = rest.split_at(self.shared().count_near(rest)?);
            rest = others;
            let [_, .., last] = near else {
                payloads.push(self.read_record_twice(*first).await?);
                continue;
            };
            let (from, to) = (extent(*first)?.0, extent(*last)?.1);
            let position = Position::new(first.position.segment, from);
            // An error may concern only the bytes between the records.
            let span = self.shared().read_file(position, (to - from) as usize).await;
            let span = span.unwrap_or_default();
            for &location in near {
                let (at, end) = extent(location)?;
                let range = (at - from) as usize..(end - from) as usize;
                let record = (range.end <= span.len()).then(|| span.slice(range));
                let payload = record.and_then(|record| self.shared().verified(location, &record).ok());
                payloads.push(match payload {
                    // Copied, so that it doesn't keep the whole span in memory.
                    Some(payload) => Bytes::copy_from_slice(&payload),
                    None => self.read_record_twice(location).await?,
                });
            }
        }
        Ok(payloads)
    }

    /// Passes the callers' records of a sealed segment to `visit`, up to the first corrupt one. Calls the disk, so it must not run on a
    /// thread of an async runtime.
    ///
    /// # Errors
    /// [`JournalError::Freed`], or those of the disk.
    pub async fn read_segment(
        &self,
        segment: u64,
        visit: &mut (dyn FnMut(RecoveredRecord) + Send),
    ) -> Result<(), JournalError> {
        self.read_whole_segment(segment, visit).await.map(drop)
    }

    /// As [`Journal::read_segment`]. Returns whether all records were intact.
    ///
    /// # Errors
    /// Those of [`Journal::read_segment`].
    pub async fn read_whole_segment(
        &self,
        segment: u64,
        visit: &mut (dyn FnMut(RecoveredRecord) + Send),
    ) -> Result<bool, JournalError> {
        let shared = self.shared();
        let name = shared.segment_name(segment);
        let file = shared.file(Position::new(segment, 0)).await?;
        let scanner = RecordScanner::new(&*file, &shared.options.identity, segment).await;
        let mut scanner = scanner.context("read", name)?;
        while let Step::Record(record) = scanner.next().await.context("read", name)? {
            if record.header.kind.is_callers() {
                visit(recovered(segment, record));
            }
        }
        Ok(scanner.is_complete)
    }

    /// Reads a record, and again if it seems damaged: a bit error may have occurred during the read.
    async fn read_record_twice(&self, location: RecordLocation) -> Result<Bytes, JournalError> {
        match self.read_record(location).await {
            Err(JournalError::Damaged { .. }) => self.read_record(location).await,
            read => read,
        }
    }
}

impl Shared {
    /// How many of these records, from the first on, to read together. At least one.
    fn count_near(&self, locations: &[RecordLocation]) -> Result<usize, JournalError> {
        let durable = self.state().durable;
        let (mut near, mut from, mut end) = (0, 0, 0);
        for location in locations {
            let segment = location.position.segment;
            let (at, its_end) = extent(*location)?;
            if near == 0 {
                (from, end) = (at, at);
            }
            let is_near = segment == locations[0].position.segment && (end..=end + GAP).contains(&at);
            if !is_near || its_end - from > SPAN || Position::new(segment, its_end) > durable {
                break;
            }
            (near, end) = (near + 1, its_end);
        }
        Ok(near.max(1))
    }

    /// The payload of a record, if its bytes are valid.
    fn verified(&self, location: RecordLocation, bytes: &Bytes) -> Result<Bytes, JournalError> {
        let RecordLocation { position, payload_len } = location;
        let at = position.offset - RECORD_HEADER_LEN;
        let seed = format::seed(&self.options.identity, position.segment);
        let damaged = |what| JournalError::damaged(position.segment, at, what);
        let (header, _) = RecordHeader::decode(bytes, seed, at).ok_or_else(|| damaged("invalid record header"))?;
        if header.payload_len != payload_len {
            return Err(JournalError::Nowhere { position });
        }
        if crc32c::crc32c(&bytes[RECORD_HEADER_LEN as usize..]) != header.payload_crc {
            return Err(damaged("record payload checksum mismatch"));
        }
        Ok(bytes.slice(RECORD_HEADER_LEN as usize..(RECORD_HEADER_LEN + u64::from(payload_len)) as usize))
    }

    /// The bytes if they are in the queue; `None` if they are in a file.
    fn queued(&self, position: Position, len: u64) -> Result<Option<Bytes>, JournalError> {
        let state = self.state();
        if let Some(bytes) = state.read_queued(position, len) {
            return Ok(Some(bytes));
        }
        let Position { segment, offset } = position;
        let is_within = |end| offset >= SEGMENT_HEADER_LEN && offset.checked_add(len).is_some_and(|to| to <= end);
        match state.end_of(segment) {
            Some(end) if is_within(end) => Ok(None),
            None if (1..=state.tail.at.segment).contains(&segment) => Err(JournalError::Freed { position }),
            _ => Err(JournalError::Nowhere { position }),
        }
    }

    async fn read_file(&self, from: Position, len: usize) -> Result<Bytes, JournalError> {
        let read = self.file(from).await?.read_at(from.offset, len).await;
        let bytes = read.context("read", self.segment_name(from.segment))?;
        if bytes.len() < len {
            let end = from.offset + bytes.len() as u64;
            let what = "the segment file is truncated";
            return Err(JournalError::damaged(from.segment, end, what));
        }
        Ok(bytes)
    }

    pub(super) async fn file(&self, position: Position) -> Result<Arc<dyn File>, JournalError> {
        let segment = position.segment;
        if let Some(file) = self.open_files().get(&segment) {
            return Ok(file.clone());
        }
        let name = format::file_name(&self.folder, segment);
        let file = self.disk.open(&name).await.map_err(|error| {
            // The segment may have been freed meanwhile.
            match self.state().end_of(segment) {
                None => JournalError::Freed { position },
                Some(_) if error.kind() == io::ErrorKind::NotFound => {
                    JournalError::damaged(segment, 0, "the segment file is missing, but was never freed")
                }
                Some(_) => JournalError::io("open", name, error),
            }
        })?;
        // If the segment was freed meanwhile, a cached handle would keep its disk space allocated.
        let state = self.state();
        if state.segments.contains_key(&segment) {
            self.open_files().put(segment, file.clone());
        }
        Ok(file)
    }
}

/// The first byte of a record in its segment, and the first one after it.
fn extent(RecordLocation { position, payload_len }: RecordLocation) -> Result<(u64, u64), JournalError> {
    let at = position.offset.checked_sub(RECORD_HEADER_LEN);
    let at = at.filter(|&at| at >= SEGMENT_HEADER_LEN && at % 8 == 0);
    let at = at.ok_or(JournalError::Nowhere { position })?;
    Ok((at, position.offset + padded(payload_len.into())))
}
