//! Packed cold runs: the form in which Raft snapshots and backups describe cold data from log format 12 on.
//!
//! For a stream of short appends, nearly all of that description is the length and the commit time of each append.
//! Interleaved with other fields they hardly compress, because zstd has one code table for all bytes of a block. So
//! each is a column of small numbers, which is compressed on its own.

use node_model::stream::versioned::explain;
use node_model::stream::{BadFormat, FrameLen};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::runs::ColdRun;
use crate::objects::frame::{self, Encoder};
use crate::replication::log::codec::damaged;

const WHAT: &str = "packed cold runs";

/// Cold runs, with the details of their appends in columns.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PackedRuns {
    heads: Vec<Head>,
    /// The distance of each cut from the previous one of its run.
    lens: Column,
    /// The time from each append to the next one of its run.
    deltas: Column,
}

/// A run without its cuts and times, and how many numbers it has in each column.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Head {
    run: ColdRun,
    frame_len: FrameLen,
    first_ms: Option<u64>,
    lens: usize,
    deltas: usize,
}

/// A list of numbers in postcard.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
enum Column {
    Plain(Vec<u8>),
    /// The length and the checksum are those of the uncompressed bytes.
    Compressed {
        len: u32,
        crc32c: u32,
        frame: Vec<u8>,
    },
}

impl Column {
    fn encode(numbers: &[impl Serialize], encoder: &mut Encoder) -> Self {
        let plain = postcard::to_vec(numbers).expect("plain data in memory always serialises");
        match encoder.compress(&plain) {
            Some(frame) => Self::Compressed {
                len: plain.len() as u32,
                crc32c: crc32c::crc32c(&plain),
                frame: frame.into(),
            },
            None => Self::Plain(plain),
        }
    }

    fn decode<T: DeserializeOwned>(self) -> Result<Vec<T>, BadFormat> {
        let plain = match self {
            Self::Plain(plain) => plain.into(),
            Self::Compressed { len, crc32c, frame } => {
                let plain = frame::decompress(&frame, len as usize).map_err(|error| damaged(WHAT, error))?;
                if crc32c::crc32c(&plain) != crc32c {
                    return Err(damaged(WHAT, "column checksum mismatch"));
                }
                plain
            }
        };
        postcard::from_bytes(&plain).map_err(|error| damaged(WHAT, explain(error)))
    }
}

impl PackedRuns {
    /// CPU-bound.
    pub(crate) fn pack(runs: Vec<ColdRun>) -> Self {
        let (mut heads, mut lens, mut deltas) = (Vec::with_capacity(runs.len()), Vec::new(), Vec::new());
        for mut run in runs {
            let (cuts, times) = (std::mem::take(&mut run.cuts), std::mem::take(&mut run.times));
            let previous = std::iter::once(&0).chain(&cuts);
            lens.extend(cuts.iter().zip(previous).map(|(cut, previous)| cut - previous));
            deltas.extend_from_slice(&times.deltas);
            heads.push(Head {
                frame_len: run.location.frame_len.take(),
                first_ms: times.first_ms,
                lens: cuts.len(),
                deltas: times.deltas.len(),
                run,
            });
        }
        let mut encoder = Encoder::for_numbers();
        Self {
            heads,
            lens: Column::encode(&lens, &mut encoder),
            deltas: Column::encode(&deltas, &mut encoder),
        }
    }

    /// The runs that were packed.
    ///
    /// # Errors
    /// If a column is corrupt, or does not match the runs.
    pub(crate) fn unpack(self) -> Result<Vec<ColdRun>, BadFormat> {
        let (lens, deltas) = (self.lens.decode::<u32>()?, self.deltas.decode::<u64>()?);
        let (mut lens, mut deltas, mut runs) = (&lens[..], &deltas[..], Vec::with_capacity(self.heads.len()));
        let mismatch = || damaged(WHAT, "the columns do not match the runs");
        for head in self.heads {
            let (mut run, mut cut) = (head.run, 0_u32);
            for len in lens.split_off(..head.lens).ok_or_else(mismatch)? {
                cut = cut.checked_add(*len).ok_or_else(mismatch)?;
                run.cuts.push(cut);
            }
            run.times.first_ms = head.first_ms;
            run.times.deltas = deltas.split_off(..head.deltas).ok_or_else(mismatch)?.to_vec();
            run.location.frame_len = head.frame_len;
            runs.push(run);
        }
        if !lens.is_empty() || !deltas.is_empty() {
            return Err(mismatch());
        }
        Ok(runs)
    }
}

#[cfg(test)]
mod tests {
    use net::rng::RngSource;
    use node_model::stream::{ObjectId, Offset};
    use rand::RngExt;

    use super::*;
    use crate::keys::{Chunk, Location, ObjectLocation};
    use crate::replication::state_machine::rows::LocatedChunk;
    use crate::replication::transport::wire::{self, PieceContent};

    /// A run of appends, each with its length and commit time.
    fn run(incarnation: u64, appends: &[(u32, Option<u64>)], frame_len: u32) -> ColdRun {
        let mut len = 0;
        let mut cuts = Vec::new();
        for (append, _) in appends {
            len += append;
            cuts.push(len);
        }
        cuts.pop();
        let location = Location::Cold(ObjectLocation {
            object: ObjectId { term: 1, sequence: 2 },
            offset: 3,
            frame_len: frame_len.try_into().ok(),
        });
        let chunk = Chunk {
            location,
            len,
            crc32c: 9,
            ends: true,
            cuts,
            times: appends.iter().map(|(_, time_ms)| *time_ms).collect(),
            checksums: Vec::new(),
        };
        let end = Offset(len.into());
        let located = LocatedChunk {
            incarnation,
            end,
            chunk,
        };
        ColdRun::of(&located).unwrap()
    }

    fn encode(runs: Vec<ColdRun>) -> Vec<u8> {
        let runs = PackedRuns::pack(runs);
        wire::encode(&PieceContent::PackedCold { runs }, Vec::new()).concat()
    }

    fn decode(piece: &[u8]) -> Result<Vec<ColdRun>, BadFormat> {
        match wire::decode("piece", &piece.to_vec().into())? {
            (PieceContent::PackedCold { runs }, _) => runs.unpack(),
            (other, _) => panic!("{other:?}"),
        }
    }

    /// Golden: these bytes are in backups. Those of a compressed column are only read, since zstd may change them.
    #[test]
    fn packed_runs_keep_their_format() {
        let runs = vec![run(7, &[(2, Some(300)), (3, Some(304))], 4)];
        let head = [7, 5, 1, 2, 3, 5, 9, 1, 0, 1, 4, 1, 0xac, 2, 1, 1];
        let plain = [&[1, 26, 9, 1][..], &head, &[0, 2, 1, 2, 0, 2, 1, 4]].concat();
        assert_eq!(encode(runs.clone()), plain);
        assert_eq!(decode(&plain), Ok(runs));

        let compressed = [
            1, 43, 9, 1, 7, 100, 1, 2, 3, 100, 9, 1, 0, 0, 0, 99, 0, 1, 100, 215, 157, 147, 237, 12, 17, 40, 181, 47,
            253, 32, 100, 69, 0, 0, 16, 99, 1, 1, 0, 63, 1, 44, 0, 1, 0,
        ];
        assert_eq!(decode(&compressed), Ok(vec![run(7, &[(1, None); 100], 0)]));
    }

    #[test]
    fn packing_loses_nothing() {
        let runs = vec![
            run(1, &[(5, None)], 0),
            run(2, &[(1, None), (70_000, None), (2, Some(7)), (1, Some(7))], 30),
            // An import brings its own times.
            run(3, &[(1, Some(u64::MAX)), (1, Some(0)), (1, Some(1 << 40))], 0),
            run(4, &[(3, Some(9)); 300], 11),
        ];
        assert_eq!(decode(&encode(runs.clone())), Ok(runs));
        // A column that is too long for a frame.
        let alternating = |at: u64| (1, Some((at % 2) << 60));
        let runs = vec![run(1, &Vec::from_iter((0..120_000).map(alternating)), 0)];
        assert!(decode(&encode(runs.clone())) == Ok(runs));
    }

    #[test]
    fn a_token_of_a_response_takes_less_than_six_bits() {
        let mut rng = RngSource::from_seed(1).stream("tokens");
        let mut response = |incarnation| {
            // Three bits for the length, and about two for the time.
            let token = |at: u64| (rng.random_range(1..=8), Some(at * 25 + rng.random_range(0..2)));
            run(incarnation, &Vec::from_iter((0..500).map(token)), 1000)
        };
        let runs: Vec<_> = (0..20).map(&mut response).collect();
        let piece = encode(runs.clone());
        assert!(piece.len() * 8 < 20 * 500 * 6, "{} bytes", piece.len());
        assert!(decode(&piece) == Ok(runs));
    }

    #[test]
    fn columns_that_do_not_match_their_runs_are_rejected() {
        let valid = PackedRuns::pack(vec![run(4, &[(3, Some(9)); 300], 11)]);
        let changes: [fn(&mut PackedRuns); 6] = [
            |packed| packed.heads[0].lens = usize::MAX,
            |packed| packed.heads[0].deltas -= 1,
            |packed| packed.lens = Column::Plain(vec![200]),
            |packed| packed.lens = Column::encode(&[u32::MAX; 299], &mut Encoder::default()),
            |packed| match &mut packed.deltas {
                Column::Compressed { crc32c, .. } => *crc32c ^= 1,
                Column::Plain(_) => panic!("not compressed"),
            },
            |packed| match &mut packed.deltas {
                Column::Compressed { len, .. } => *len = u32::MAX,
                Column::Plain(_) => panic!("not compressed"),
            },
        ];
        for change in changes {
            let mut packed = valid.clone();
            change(&mut packed);
            assert!(matches!(packed.unpack(), Err(BadFormat::Damaged { .. })));
        }
    }
}
