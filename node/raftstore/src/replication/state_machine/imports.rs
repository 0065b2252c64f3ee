//! The chunks of an import, whose body holds many appends.
//!
//! They are adjacent in the journal, so short ones are stored as joined chunks at once, and never rewritten.

use node_model::stream::{PIECE_BYTES, copy::AppendInfo};
use storage::journal::Position;

use super::short_appends::{PART_BYTES_MAX, RUN_BYTES, RUN_PARTS};
use crate::keys::{Chunk, CommitTimes, Location};

/// The consecutive chunks of a body that is at this position of the journal.
pub(super) fn chunks(mut at: Position, mut body: &[u8], appends: &[AppendInfo]) -> Vec<Chunk> {
    let (mut chunks, mut run, mut run_bytes) = (Vec::new(), Vec::new(), 0);
    for append in appends {
        let is_short = append.len <= PART_BYTES_MAX.into();
        if !is_short || run.len() >= RUN_PARTS.get() || run_bytes + append.len > RUN_BYTES.get_u64() {
            chunks.extend(Chunk::join(&std::mem::take(&mut run)));
            run_bytes = 0;
        }
        let bytes;
        (bytes, body) = body.split_at(append.len as usize);
        let end = at.offset + append.len;
        for piece in bytes.chunks(PIECE_BYTES) {
            let location = Location::Journal(at);
            at.offset += piece.len() as u64;
            let chunk = Chunk {
                location,
                len: piece.len() as u32,
                crc32c: crc32c::crc32c(piece),
                ends: at.offset == end,
                cuts: Vec::new(),
                times: CommitTimes::single(Some(append.time_ms)),
                checksums: Vec::new(),
            };
            if is_short {
                run_bytes += append.len;
                run.push(chunk);
            } else {
                chunks.push(chunk);
            }
        }
    }
    debug_assert!(body.is_empty(), "the appends of an import do not cover its body");
    chunks.extend(Chunk::join(&run));
    chunks
}

#[cfg(test)]
mod tests {
    use super::*;
    use node_model::stream::Offset;

    #[test]
    fn short_appends_share_rows_and_all_keep_their_ends_and_times() {
        let lens = [vec![3; 1500], vec![PIECE_BYTES as u64 + 1, 1001], vec![1000; 66]].concat();
        let appends: Vec<_> = lens.into_iter().zip(1..).map(AppendInfo::from).collect();
        let body: Vec<u8> = (0..AppendInfo::total_len(&appends))
            .map(|at| (at % 251) as u8)
            .collect();
        let rows = chunks(Position { segment: 1, offset: 0 }, &body, &appends);
        let parts: Vec<_> = rows.iter().map(|chunk| chunk.cuts.len() + 1).collect();
        assert_eq!(parts, [1024, 476, 1, 1, 1, 65, 1]);

        let (mut found, mut end, mut previous) = (Vec::new(), 0, 0);
        for row in rows {
            let chunk = Chunk::decode(&row.encode()).unwrap();
            assert_eq!(chunk.location.in_journal().unwrap().offset, end);
            assert_eq!(
                chunk.crc32c,
                crc32c::crc32c(&body[end as usize..][..chunk.len as usize])
            );
            end += u64::from(chunk.len);
            for (next, time_ms) in chunk.append_ends(Offset(end)).zip(chunk.part_times()) {
                found.push(AppendInfo::from((next.0 - previous, time_ms.unwrap())));
                previous = next.0;
            }
        }
        assert_eq!(found, appends);
    }
}
