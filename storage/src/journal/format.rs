//! Format of a segment, version 1.
//!
//! ```text
//! segment          header (64 bytes), then records, each at a multiple of 8, then zeros to the end of the file
//! segment header   magic 8 | version u16 | 0 u16 | checkpoint end u32 | journal identity 16 | segment id u64
//!                  | previous id u64 | previous end u32 | previous chain u32 | preallocated length u32 | crc u32
//! record           header (40 bytes), payload, zeros up to a multiple of 8
//! record header    crc u32 | payload crc u32 | payload length u32 | kind u8 | flags u8 | 0 u16 | group u32
//!                  | batch start u32 | index u64 | term u64
//! ```
//!
//! Numbers are little-endian; every crc is crc32c.
//!
//! - The crc of a record header also covers the identity of the journal, the segment and the offset. So bytes at a wrong place, or
//!   from an earlier use of the space, aren't valid.
//! - The crc of a payload covers its padding.
//! - The chain of a segment is the crc of the crcs of its record headers, in order. So each segment verifies all records of the
//!   previous one.
//! - The batch start is where the write of the batch began that contains the record. It distinguishes an unfinished tail from
//!   damage, see [`super::recover`].
//! - The preallocated length is 0 if the disk was full. Versions up to 0.5.0 write 0 there, and ignore it.
//! - The group of an `End` record is the preallocated length of the next segment if that was created in advance, and
//!   else 0.
//!
//! The segment header has this layout in all versions, so that an older program can distinguish a newer file from a torn one.

use std::fmt;

use bytes::Bytes;

use super::record::{MAX_PAYLOAD, Record, RecordKind};

/// The version that is written, and the only one that is read.
pub(super) const VERSION: u16 = 1;
pub(super) const SEGMENT_HEADER_LEN: u64 = 64;
pub(super) const RECORD_HEADER_LEN: u64 = 40;
const _: () = assert!(
    SEGMENT_HEADER_LEN.is_multiple_of(8) && RECORD_HEADER_LEN.is_multiple_of(8),
    "records begin at multiples of 8"
);
/// The flag of a record that belongs to the checkpoint at the beginning of a segment.
pub(super) const REPEATED: u8 = 1;

const MAGIC: [u8; 8] = *b"HOLDJRNL";

/// The file name of a segment. It is formatted only when it is needed, for example for an error.
#[derive(Clone, Copy)]
pub(super) struct FileName<'a> {
    pub(super) folder: &'a str,
    pub(super) segment: u64,
}

impl fmt::Display for FileName<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.folder.is_empty() {
            write!(f, "{}/", self.folder)?;
        }
        write!(f, "{:016x}.seg", self.segment)
    }
}

/// The file name of a segment.
pub(super) fn file_name(folder: &str, segment: u64) -> String {
    FileName { folder, segment }.to_string()
}

/// The segment of a file name.
#[must_use]
pub fn segment_of(name: &str) -> Option<u64> {
    let segment = u64::from_str_radix(name.strip_suffix(".seg")?, 16).ok()?;
    // Other spellings of the number aren't valid.
    (file_name("", segment) == name).then_some(segment)
}

/// The length of a payload with its padding.
pub(super) fn padded(payload_len: u64) -> u64 {
    payload_len.next_multiple_of(8)
}

/// The zeros that follow a payload.
pub(super) fn padding(payload_len: u64) -> &'static [u8] {
    &[0; 8][..(padded(payload_len) - payload_len) as usize]
}

/// The crc of a payload and its padding.
pub(super) fn payload_crc(pieces: &[Bytes]) -> u32 {
    let (mut crc, mut len) = (0, 0);
    for piece in pieces {
        crc = crc32c::crc32c_append(crc, piece);
        len += piece.len() as u64;
    }
    crc32c::crc32c_append(crc, padding(len))
}

/// The initial value for the crc of each record header: it identifies the journal and the segment.
pub(super) fn seed(identity: &[u8; 16], segment: u64) -> u32 {
    crc32c::crc32c_append(crc32c::crc32c(identity), &segment.to_le_bytes())
}

/// The chain of a segment after one more record.
pub(super) fn link(chain: u32, header_crc: u32) -> u32 {
    crc32c::crc32c_append(chain, &header_crc.to_le_bytes())
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct SegmentHeader {
    pub(super) version: u16,
    /// The end of the checkpoint's records. A segment without all of them was never acknowledged.
    pub(super) checkpoint_end: u32,
    pub(super) identity: [u8; 16],
    pub(super) segment: u64,
    /// The previous segment, 0 for the first.
    pub(super) previous: u64,
    pub(super) previous_end: u32,
    pub(super) previous_chain: u32,
    /// A length of the file that was durable before this header was written. No crash can leave a shorter file.
    pub(super) preallocated: u32,
}

impl SegmentHeader {
    pub(super) fn encode(&self) -> [u8; SEGMENT_HEADER_LEN as usize] {
        let mut out = [0; SEGMENT_HEADER_LEN as usize];
        out[..8].copy_from_slice(&MAGIC);
        out[8..10].copy_from_slice(&self.version.to_le_bytes());
        out[12..16].copy_from_slice(&self.checkpoint_end.to_le_bytes());
        out[16..32].copy_from_slice(&self.identity);
        out[32..40].copy_from_slice(&self.segment.to_le_bytes());
        out[40..48].copy_from_slice(&self.previous.to_le_bytes());
        out[48..52].copy_from_slice(&self.previous_end.to_le_bytes());
        out[52..56].copy_from_slice(&self.previous_chain.to_le_bytes());
        out[56..60].copy_from_slice(&self.preallocated.to_le_bytes());
        let crc = crc32c::crc32c(&out[..60]);
        out[60..].copy_from_slice(&crc.to_le_bytes());
        out
    }

    /// `None` if the header isn't valid.
    pub(super) fn decode(bytes: &[u8]) -> Option<SegmentHeader> {
        let bytes: &[u8; SEGMENT_HEADER_LEN as usize] = bytes.first_chunk()?;
        if bytes[..8] != MAGIC || u32_at(bytes, 60) != crc32c::crc32c(&bytes[..60]) {
            return None;
        }
        Some(SegmentHeader {
            version: u16::from_le_bytes([bytes[8], bytes[9]]),
            checkpoint_end: u32_at(bytes, 12),
            identity: bytes[16..32].try_into().expect("16 bytes"),
            segment: u64_at(bytes, 32),
            previous: u64_at(bytes, 40),
            previous_end: u32_at(bytes, 48),
            previous_chain: u32_at(bytes, 52),
            preallocated: u32_at(bytes, 56),
        })
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct RecordHeader {
    pub(super) kind: RecordKind,
    pub(super) flags: u8,
    pub(super) group: u32,
    pub(super) index: u64,
    pub(super) term: u64,
    pub(super) payload_len: u32,
    pub(super) payload_crc: u32,
    /// The start of the batch that contains the record.
    pub(super) start: u32,
}

impl RecordHeader {
    /// The header of a record with at most [`MAX_PAYLOAD`] bytes. Its batch start is added when the batch is written.
    pub(super) fn new(record: &Record) -> RecordHeader {
        RecordHeader {
            kind: record.kind,
            flags: 0,
            group: record.group,
            index: record.index,
            term: record.term,
            payload_len: record.payload_len() as u32,
            payload_crc: payload_crc(&record.payload),
            start: 0,
        }
    }

    /// The length of the whole record.
    pub(super) fn size(&self) -> u64 {
        RECORD_HEADER_LEN + padded(self.payload_len.into())
    }

    pub(super) fn encode(&self, seed: u32, offset: u64) -> [u8; RECORD_HEADER_LEN as usize] {
        let mut out = [0; RECORD_HEADER_LEN as usize];
        out[4..8].copy_from_slice(&self.payload_crc.to_le_bytes());
        out[8..12].copy_from_slice(&self.payload_len.to_le_bytes());
        out[12] = self.kind as u8;
        out[13] = self.flags;
        out[16..20].copy_from_slice(&self.group.to_le_bytes());
        out[20..24].copy_from_slice(&self.start.to_le_bytes());
        out[24..32].copy_from_slice(&self.index.to_le_bytes());
        out[32..40].copy_from_slice(&self.term.to_le_bytes());
        let crc = header_crc(&out, seed, offset);
        out[..4].copy_from_slice(&crc.to_le_bytes());
        out
    }

    /// The header and its crc; `None` if there is no valid header for this offset.
    pub(super) fn decode(bytes: &[u8], seed: u32, offset: u64) -> Option<(RecordHeader, u32)> {
        let bytes: &[u8; RECORD_HEADER_LEN as usize] = bytes.first_chunk()?;
        // Cheap checks first, because a scan calls this for every eighth byte.
        let header = RecordHeader {
            kind: RecordKind::from_byte(bytes[12])?,
            flags: bytes[13],
            group: u32_at(bytes, 16),
            index: u64_at(bytes, 24),
            term: u64_at(bytes, 32),
            payload_len: u32_at(bytes, 8),
            payload_crc: u32_at(bytes, 4),
            start: u32_at(bytes, 20),
        };
        let is_plausible = header.flags & !REPEATED == 0
            && bytes[14..16] == [0, 0]
            && u64::from(header.payload_len) <= MAX_PAYLOAD
            && u64::from(header.start) <= offset
            && header.start.is_multiple_of(8);
        let crc = u32_at(bytes, 0);
        (is_plausible && crc == header_crc(bytes, seed, offset)).then_some((header, crc))
    }
}

fn header_crc(header: &[u8; RECORD_HEADER_LEN as usize], seed: u32, offset: u64) -> u32 {
    // One call for both parts: for so few bytes, the call costs more than the computation.
    let mut bytes = [0; 4 + RECORD_HEADER_LEN as usize];
    bytes[..8].copy_from_slice(&offset.to_le_bytes());
    bytes[8..].copy_from_slice(&header[4..]);
    crc32c::crc32c_append(seed, &bytes)
}

fn u32_at(bytes: &[u8], at: usize) -> u32 {
    u32::from_le_bytes(bytes[at..at + 4].try_into().expect("four bytes"))
}

fn u64_at(bytes: &[u8], at: usize) -> u64 {
    u64::from_le_bytes(bytes[at..at + 8].try_into().expect("eight bytes"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn header() -> RecordHeader {
        let payload = vec![Bytes::from_static(b"hello")];
        RecordHeader::new(&Record::internal(RecordKind::Entry, 3, 7, payload))
    }

    #[test]
    fn a_record_header_is_valid_only_where_it_was_written() {
        let bytes = header().encode(seed(&[1; 16], 1), 72);
        assert_eq!(
            RecordHeader::decode(&bytes, seed(&[1; 16], 1), 72).map(|found| found.0),
            Some(header())
        );
        assert_eq!(
            RecordHeader::decode(&bytes, seed(&[1; 16], 1), 80),
            None,
            "another offset"
        );
        assert_eq!(
            RecordHeader::decode(&bytes, seed(&[1; 16], 2), 72),
            None,
            "another segment"
        );
        assert_eq!(
            RecordHeader::decode(&bytes, seed(&[2; 16], 1), 72),
            None,
            "another journal"
        );
    }

    #[test]
    fn every_flipped_bit_of_a_header_is_detected() {
        let seed = seed(&[1; 16], 1);
        let good = header().encode(seed, 72);
        for bit in 0..good.len() * 8 {
            let mut bad = good;
            bad[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(RecordHeader::decode(&bad, seed, 72), None, "bit {bit}");
        }
        let head = SegmentHeader {
            version: VERSION,
            checkpoint_end: 64,
            identity: [1; 16],
            segment: 1,
            previous: 0,
            previous_end: 0,
            previous_chain: 0,
            preallocated: 4096,
        };
        let good = head.encode();
        assert_eq!(SegmentHeader::decode(&good), Some(head));
        for bit in 0..good.len() * 8 {
            let mut bad = good;
            bad[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(SegmentHeader::decode(&bad), None, "bit {bit}");
        }
    }

    #[test]
    fn file_names_of_segments_are_parsed() {
        assert_eq!(file_name("journal", 255), "journal/00000000000000ff.seg");
        assert_eq!(segment_of("00000000000000ff.seg"), Some(255));
        assert_eq!(segment_of("00000000000000FF.seg"), None);
        assert_eq!(segment_of("LOCK"), None);
    }
}
