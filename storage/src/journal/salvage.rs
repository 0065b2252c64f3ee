//! Salvage: continues a scan after corrupt bytes, and corrects single bytes from their checksum.
//!
//! A correction tries every value of every byte. Of `n` bytes with wider corruption, one candidate matches by chance with a
//! probability of `255 n / 2^32`. So it is used only for headers and for short records that no other node has.

use std::io;

use bytes::Bytes;

use super::{
    corruption::{Corruption, CorruptionKind},
    format::{RECORD_HEADER_LEN, RecordHeader, SEGMENT_HEADER_LEN, SegmentHeader, VERSION, padded},
    record::{Position, RecordKind},
    scan::{RecordScanner, ScannedRecord, Step},
};
use crate::disk::File;

/// The longest payload that is corrected from its checksum.
const CORRECTED_BYTES_MAX: u32 = 64;

/// The right value of one corrupt byte. A write of one byte cannot be torn.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Correction {
    pub(super) at: Position,
    pub(super) byte: u8,
}

impl Correction {
    pub(super) fn bytes(self) -> Bytes {
        Bytes::from(vec![self.byte])
    }

    pub(super) fn corruption(self) -> Corruption {
        let Position { segment, offset } = self.at;
        Corruption::new(segment, offset, offset + 1, CorruptionKind::Corrected)
    }
}

/// What is found in the place of an invalid record.
pub(super) enum Salvaged {
    /// The record: after a correction, or because only the first read was corrupt.
    Record(ScannedRecord, Option<Correction>),
    /// A valid header, at this offset, with a corrupt payload.
    Payload(u64, RecordHeader),
    /// No valid header from the first offset to the second.
    Gap(u64, u64),
}

impl RecordScanner<'_> {
    /// Passes over bytes that [`RecordScanner::next`] found invalid, and that are known to have been synced. `None`: the scan
    /// cannot continue, because the file is truncated or has a record of another batch.
    pub(super) async fn salvage(&mut self, segment: u64) -> io::Result<Option<Salvaged>> {
        self.discard_buffer();
        if let Step::Record(record) = self.next().await? {
            return Ok(Some(Salvaged::Record(record, None)));
        }
        let (offset, seed) = (self.offset, self.seed);
        if offset + RECORD_HEADER_LEN > self.file_len {
            return Ok(None);
        }
        let correction = |from: u64, (at, byte): (usize, u8)| Correction {
            at: Position::new(segment, from + at as u64),
            byte,
        };
        let mut bytes = self.read(offset, RECORD_HEADER_LEN).await?.to_vec();
        let decode = |bytes: &[u8]| RecordHeader::decode(bytes, seed, offset);
        let mut corrected = None;
        if decode(&bytes).is_none() {
            corrected = correct(&mut bytes, |bytes| decode(bytes).is_some()).map(|found| correction(offset, found));
        }
        let Some((header, crc)) = decode(&bytes) else {
            return self.skip_gap().await.map(Some);
        };
        if !self.continues_batch(&header) || offset + header.size() > self.file_len {
            return Ok(None);
        }
        let payload_at = offset + RECORD_HEADER_LEN;
        let mut payload = self.read(payload_at, padded(header.payload_len.into())).await?;
        let is_valid = |payload: &[u8]| crc32c::crc32c(payload) == header.payload_crc;
        if !is_valid(&payload) {
            if corrected.is_some() {
                // Only the payload could confirm the correction.
                return self.skip_gap().await.map(Some);
            }
            if matches!(header.kind, RecordKind::Vote | RecordKind::Released)
                && header.payload_len <= CORRECTED_BYTES_MAX
            {
                let mut bytes = payload.to_vec();
                corrected = correct(&mut bytes, is_valid).map(|found| correction(payload_at, found));
                payload = bytes.into();
            }
            if corrected.is_none() {
                self.advance(&header, crc);
                return Ok(Some(Salvaged::Payload(offset, header)));
            }
        }
        self.advance(&header, crc);
        payload.truncate(header.payload_len as usize);
        let record = ScannedRecord {
            offset,
            header,
            payload,
        };
        Ok(Some(Salvaged::Record(record, corrected)))
    }

    /// Moves to the next valid header, or to the end of the file.
    async fn skip_gap(&mut self) -> io::Result<Salvaged> {
        let (from, seed) = (self.offset, self.seed);
        let mut at = from + 8;
        while at + RECORD_HEADER_LEN <= self.file_len {
            let bytes = self.read(at, (self.file_len - at).min(64 << 10)).await?;
            let slots = (0..=bytes.len() - RECORD_HEADER_LEN as usize).step_by(8);
            for slot in slots {
                if let Some((header, _)) = RecordHeader::decode(&bytes[slot..], seed, at) {
                    self.offset = at;
                    self.start = header.start.into();
                    return Ok(Salvaged::Gap(from, at));
                }
                at += 8;
            }
        }
        self.offset = self.file_len;
        self.is_complete = true;
        Ok(Salvaged::Gap(from, self.file_len))
    }
}

/// Corrects the invalid header of a segment, if one byte of it is corrupt.
pub(super) async fn correct_segment_header(
    file: &dyn File,
    identity: &[u8; 16],
    segment: u64,
) -> io::Result<Option<(SegmentHeader, Correction)>> {
    let mut bytes = file.read_at(0, SEGMENT_HEADER_LEN as usize).await?.to_vec();
    let decode = |bytes: &[u8]| {
        let header = SegmentHeader::decode(bytes)?;
        (header.version == VERSION && header.identity == *identity && header.segment == segment).then_some(header)
    };
    let Some((at, byte)) = correct(&mut bytes, |bytes| decode(bytes).is_some()) else {
        return Ok(None);
    };
    let at = Position::new(segment, at as u64);
    Ok(decode(&bytes).map(|header| (header, Correction { at, byte })))
}

/// Changes the one byte that makes `bytes` valid, and returns its index and new value. `None`, and nothing is changed, unless there
/// is exactly one such change.
fn correct(bytes: &mut [u8], is_valid: impl Fn(&[u8]) -> bool) -> Option<(usize, u8)> {
    let mut found = Vec::new();
    for at in 0..bytes.len() {
        let stored = bytes[at];
        for byte in (0..=u8::MAX).filter(|byte| *byte != stored) {
            bytes[at] = byte;
            if is_valid(bytes) {
                found.push((at, byte));
            }
        }
        bytes[at] = stored;
    }
    let [(at, byte)] = found[..] else { return None };
    bytes[at] = byte;
    Some((at, byte))
}
