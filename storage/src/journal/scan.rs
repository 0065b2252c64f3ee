//! Scanner for the records of a segment, which verifies each one and reads in bounded chunks.

use std::io;

use bytes::Bytes;

use super::{
    format::{self, RECORD_HEADER_LEN, RecordHeader, SEGMENT_HEADER_LEN, SegmentHeader, link, padded},
    record::RecordKind,
};
use crate::disk::File;

/// Bytes of one read. A larger record is read whole.
const CHUNK: u64 = 256 << 10;

/// A verified record.
pub(super) struct ScannedRecord {
    /// The first byte of its header.
    pub(super) offset: u64,
    pub(super) header: RecordHeader,
    pub(super) payload: Bytes,
}

/// What the scanner finds next in a segment.
pub(super) enum Step {
    Record(ScannedRecord),
    /// The segment ended with the previous record.
    Complete,
    /// There is no valid record, with the reason.
    Invalid(&'static str),
}

/// Scans the records of one segment, and computes its chain.
pub(super) struct RecordScanner<'a> {
    file: &'a dyn File,
    pub(super) file_len: u64,
    pub(super) seed: u32,
    /// The end of the last valid record.
    pub(super) offset: u64,
    /// The batch start of the last record; 0 before the first one.
    pub(super) start: u64,
    pub(super) chain: u32,
    /// The last record ends the segment.
    pub(super) is_complete: bool,
    /// The scan began in the middle of the segment, where the start of the batch is unknown.
    is_partial: bool,
    buffer: Bytes,
    buffer_at: u64,
}

impl<'a> RecordScanner<'a> {
    /// Begins after the segment's header.
    pub(super) async fn new(file: &'a dyn File, identity: &[u8; 16], segment: u64) -> io::Result<RecordScanner<'a>> {
        Ok(RecordScanner {
            file,
            file_len: file.len().await?,
            seed: format::seed(identity, segment),
            offset: SEGMENT_HEADER_LEN,
            start: 0,
            chain: 0,
            is_complete: false,
            is_partial: false,
            buffer: Bytes::new(),
            buffer_at: 0,
        })
    }

    /// Scans only the records from the one at `offset` up to `end`.
    pub(super) fn restrict(&mut self, offset: u64, end: u64) {
        self.offset = offset;
        self.file_len = self.file_len.min(end);
        self.is_partial = true;
    }

    /// Reads the next record. Verifies its header, its payload, and that it continues its batch or begins one.
    pub(super) async fn next(&mut self) -> io::Result<Step> {
        if self.is_complete {
            return Ok(Step::Complete);
        }
        let offset = self.offset;
        if offset + RECORD_HEADER_LEN > self.file_len {
            return Ok(Step::Invalid("end of file without an end-of-segment record"));
        }
        self.fill_buffer(offset, RECORD_HEADER_LEN).await?;
        let bytes = self.buffered(offset, RECORD_HEADER_LEN);
        let Some((header, crc)) = RecordHeader::decode(bytes, self.seed, offset) else {
            let empty = bytes.iter().all(|&byte| byte == 0);
            return Ok(Step::Invalid(if empty {
                "zeros instead of a record"
            } else {
                "invalid record header"
            }));
        };
        if !self.continues_batch(&header) {
            return Ok(Step::Invalid("record from an unexpected batch"));
        }
        if offset + header.size() > self.file_len {
            return Ok(Step::Invalid("truncated record at the end of the file"));
        }
        let len = u64::from(header.payload_len);
        self.fill_buffer(offset + RECORD_HEADER_LEN, padded(len)).await?;
        if crc32c::crc32c(self.buffered(offset + RECORD_HEADER_LEN, padded(len))) != header.payload_crc {
            return Ok(Step::Invalid("record payload checksum mismatch"));
        }
        self.advance(&header, crc);
        let from = (offset + RECORD_HEADER_LEN - self.buffer_at) as usize;
        Ok(Step::Record(ScannedRecord {
            offset,
            header,
            payload: self.buffer.slice(from..from + len as usize),
        }))
    }

    /// Whether the next record, with this header, continues its batch or begins one.
    pub(super) fn continues_batch(&self, header: &RecordHeader) -> bool {
        self.is_partial || [self.offset, self.start].contains(&header.start.into())
    }

    /// Moves past the next record, whose header has this crc.
    pub(super) fn advance(&mut self, header: &RecordHeader, crc: u32) {
        self.offset += header.size();
        self.start = header.start.into();
        self.chain = link(self.chain, crc);
        self.is_complete = header.kind == RecordKind::End;
    }

    /// Unverified bytes. The caller has checked that the file has them.
    pub(super) async fn read(&mut self, offset: u64, len: u64) -> io::Result<Bytes> {
        self.fill_buffer(offset, len).await?;
        Ok(self.buffer.slice_ref(self.buffered(offset, len)))
    }

    /// Makes the next read go to the file.
    pub(super) fn discard_buffer(&mut self) {
        self.buffer = Bytes::new();
    }

    /// Reads these bytes into the buffer, if they aren't there. The caller has checked that the file has them.
    async fn fill_buffer(&mut self, offset: u64, len: u64) -> io::Result<()> {
        if offset >= self.buffer_at && offset + len <= self.buffer_at + self.buffer.len() as u64 {
            return Ok(());
        }
        let ahead = CHUNK.min(self.file_len.saturating_sub(offset));
        self.buffer = self.file.read_at(offset, len.max(ahead) as usize).await?;
        self.buffer_at = offset;
        if (self.buffer.len() as u64) < len {
            let error = "unexpected end of file";
            return Err(io::Error::new(io::ErrorKind::UnexpectedEof, error));
        }
        Ok(())
    }

    /// Bytes of the buffer.
    fn buffered(&self, offset: u64, len: u64) -> &[u8] {
        let from = (offset - self.buffer_at) as usize;
        &self.buffer[from..from + len as usize]
    }
}

/// Reads the header of a segment; `None` if it isn't valid.
pub(super) async fn read_header(file: &dyn File) -> io::Result<Option<SegmentHeader>> {
    // A file without a valid header may be deleted. A bit error during the read must not cause that.
    for _ in 0..2 {
        if let Some(header) = SegmentHeader::decode(&file.read_at(0, SEGMENT_HEADER_LEN as usize).await?) {
            return Ok(Some(header));
        }
    }
    Ok(None)
}

/// What follows the last valid record.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Trailing {
    /// The ranges with other bytes than zeros.
    pub(super) blocks: Vec<(u64, u64)>,
    /// The position of a record whose batch began later: it proves that the bytes before were synced.
    pub(super) proof: Option<u64>,
    /// Whether there is any valid record header.
    pub(super) has_records: bool,
}

impl Trailing {
    /// The end of the last byte that isn't zero.
    pub(super) fn end(&self) -> Option<u64> {
        self.blocks.last().map(|block| block.1)
    }
}

/// Scans from `valid_end`, the end of the valid records, to the end of the file, or to a record whose batch began later.
pub(super) async fn scan_trailing(file: &dyn File, seed: u32, valid_end: u64) -> io::Result<Trailing> {
    const BLOCK: usize = 4096;
    const ZEROS: [u8; BLOCK] = [0; BLOCK];
    let file_len = file.len().await?;
    let mut trailing = Trailing::default();
    let mut at = valid_end;
    while at < file_len {
        // A bit more than a chunk, to include a header that crosses its end.
        let bytes = file.read_at(at, (CHUNK + RECORD_HEADER_LEN) as usize).await?;
        let len = bytes.len().min(CHUNK as usize);
        for block in (0..len).step_by(BLOCK) {
            let end = len.min(block + BLOCK);
            // Most blocks are zeros, which this comparison detects fastest.
            if bytes[block..end] == ZEROS[..end - block] {
                continue;
            }
            let last = bytes[block..end].iter().rposition(|&byte| byte != 0).unwrap_or(0);
            let (from, to) = (at + block as u64, at + (block + last + 1) as u64);
            match trailing.blocks.last_mut() {
                Some(before) if from - before.1 < BLOCK as u64 => before.1 = to,
                _ => trailing.blocks.push((from, to)),
            }
            // Like records, `valid_end` and chunks begin at multiples of 8.
            for slot in (block..end).step_by(8) {
                let offset = at + slot as u64;
                let Some((header, _)) = RecordHeader::decode(&bytes[slot..], seed, offset) else {
                    continue;
                };
                trailing.has_records = true;
                if u64::from(header.start) > valid_end {
                    trailing.proof = Some(offset);
                    return Ok(trailing);
                }
            }
        }
        if len == 0 {
            break;
        }
        at += len as u64;
    }
    Ok(trailing)
}
