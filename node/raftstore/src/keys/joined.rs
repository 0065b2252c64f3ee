//! Joined chunks: one row for consecutive appends whose bytes are adjacent in the journal.
//!
//! The row keeps the length, commit time and checksum of each *part*, so it can be divided into the original chunks
//! without reading its bytes. Replicas may therefore join differently: they only ever refer to parts.

use std::ops::Range;

use node_model::stream::Offset;
use storage::journal::Position;

use super::{Chunk, CommitTimes, Location};

impl Chunk {
    /// Whether it stands for several chunks of the journal.
    #[must_use]
    pub fn is_joined(&self) -> bool {
        !self.checksums.is_empty()
    }

    /// Whether it can become a part of a joined chunk.
    pub(crate) fn is_joinable(&self) -> bool {
        self.ends && self.cuts.is_empty() && self.location.in_journal().is_some()
    }

    /// Joins consecutive joinable chunks. The result has the location of the first.
    pub(crate) fn join(parts: &[Self]) -> Option<Self> {
        let (first, rest) = parts.split_first()?;
        let mut joined = first.clone();
        if !rest.is_empty() {
            joined.checksums = parts.iter().map(|part| part.crc32c).collect();
            joined.times = parts.iter().map(|part| part.times.first_ms).collect();
        }
        for part in rest {
            joined.cuts.push(joined.len);
            joined.len += part.len;
            joined.crc32c = concatenated_crc(joined.crc32c, part.crc32c, part.len as usize);
        }
        Some(joined)
    }

    /// The original chunks of this one, which ends at `end`, with their ends. A chunk that is not joined is its own
    /// only part.
    #[must_use]
    pub fn parts(self, end: Offset) -> Vec<(Offset, Self)> {
        let Some(at) = self.location.in_journal().filter(|_| self.is_joined()) else {
            return vec![(end, self)];
        };
        let (start, mut from) = (end.0.saturating_sub(self.len.into()), 0);
        let part = |((&to, &crc32c), time_ms): ((&u32, &u32), Option<u64>)| {
            let offset = at.offset + u64::from(from);
            let part = Self {
                location: Location::Journal(Position { offset, ..at }),
                len: to - from,
                crc32c,
                ends: true,
                cuts: Vec::new(),
                times: CommitTimes::single(time_ms),
                checksums: Vec::new(),
            };
            from = to;
            (Offset(start + u64::from(to)), part)
        };
        let ends = self.cuts.iter().chain([&self.len]);
        ends.zip(&self.checksums).zip(self.part_times()).map(part).collect()
    }

    /// The parts that contain bytes of a range of the stream, as one chunk with its end.
    pub(crate) fn narrowed(self, end: Offset, range: Range<Offset>) -> Option<(Offset, Self)> {
        let overlaps =
            |(end, part): &(Offset, Self)| *end > range.start && end.0.saturating_sub(part.len.into()) < range.end.0;
        let (ends, parts): (Vec<_>, Vec<_>) = self.parts(end).into_iter().filter(overlaps).unzip();
        Some((*ends.last()?, Self::join(&parts)?))
    }
}

/// The checksum of two concatenated byte strings. `crc32c_combine` builds matrices on each call, which takes far longer
/// than to advance the register over a short string of zeros.
fn concatenated_crc(first: u32, second: u32, mut second_len: usize) -> u32 {
    const ZEROS: &[u8] = &[0; 1024];
    let mut shifted = !first;
    while second_len > 0 {
        let step = second_len.min(ZEROS.len());
        shifted = crc32c::crc32c_append(shifted, &ZEROS[..step]);
        second_len -= step;
    }
    !shifted ^ second
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::keys::ChunkRef;

    /// Adjacent chunks with these ends, and their bytes. The first has no commit time.
    fn chunks(ends: &[usize]) -> (Vec<Chunk>, Vec<u8>) {
        let bytes: Vec<u8> = (0..*ends.last().unwrap()).map(|at| (at * 7 % 251) as u8).collect();
        let chunk = |(&from, &to): (&usize, &usize)| Chunk {
            location: Location::Journal(Position {
                segment: 1,
                offset: from as u64,
            }),
            len: (to - from) as u32,
            crc32c: crc32c::crc32c(&bytes[from..to]),
            ends: true,
            cuts: Vec::new(),
            times: CommitTimes::single((from > 0).then_some(to as u64)),
            checksums: Vec::new(),
        };
        ([0].iter().chain(ends).zip(ends).map(chunk).collect(), bytes)
    }

    #[test]
    fn a_joined_row_yields_the_original_chunks_and_the_checksum_of_any_range_of_them() {
        let ends = [1, 51, 1075, 4000, 4003];
        let (parts, bytes) = chunks(&ends);
        let row = Chunk::join(&parts).unwrap().encode();
        let joined = Chunk::decode(&row).unwrap();
        assert_eq!(ChunkRef::decode(&row).unwrap(), ChunkRef::from(&joined));
        let expected = ends.map(|end| Offset(end as u64)).into_iter().zip(parts);
        assert_eq!(joined.clone().parts(Offset(4003)), Vec::from_iter(expected));
        for (from, to, covering) in [
            (0, 4003, 0..4003),
            (1, 51, 1..51),
            (50, 1076, 1..4000),
            (4002, 9000, 4000..4003),
        ] {
            let (end, chunk) = joined.clone().narrowed(Offset(4003), Offset(from)..Offset(to)).unwrap();
            let start = chunk.location.in_journal().unwrap().offset;
            assert_eq!(start as usize..end.0 as usize, covering);
            assert_eq!(chunk.crc32c, crc32c::crc32c(&bytes[covering]));
        }
    }

    #[test]
    fn the_row_keeps_its_format_and_an_inconsistent_one_is_rejected() {
        let joined = Chunk {
            crc32c: 9,
            checksums: vec![7, 8],
            ..Chunk::join(&chunks(&[2, 5]).0).unwrap()
        };
        let row = joined.encode();
        assert_eq!(row, [6, 0, 1, 0, 5, 9, 1, 1, 2, 1, 5, 0, 2, 7, 0, 0, 0, 8, 0, 0, 0]);
        assert!((0..row.len()).all(|len| Chunk::decode(&row[..len]).is_err()));
        for cuts in [vec![], vec![5], vec![1, 2]] {
            assert!(Chunk::decode(&Chunk { cuts, ..joined.clone() }.encode()).is_err());
        }
    }
}
