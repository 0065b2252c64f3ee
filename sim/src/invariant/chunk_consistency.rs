//! However a replica has joined its chunks, they describe each append once, and as the other replicas do.

use std::collections::BTreeMap;

use node::keys::Chunk;
use node::stream::Offset;

use super::{Violation, ensure};

const NAME: &str = "chunk-consistency";

/// The chunks of a node by group, incarnation and end. Joined ones are divided into their parts.
pub type Chunks = [((u32, u64, Offset), Chunk)];

/// Checks the chunks of a node, in the order of its index, and the live bytes that it counts by group.
///
/// # Errors
/// If two chunks overlap, or a counter is wrong.
pub fn chunks_are_counted_once(node: u32, chunks: &Chunks, counted: &BTreeMap<u32, u64>) -> Result<(), Violation> {
    let (mut live, mut previous) = (BTreeMap::new(), None);
    for &((group, incarnation, end), ref chunk) in chunks {
        let start = (group, incarnation, end.0.saturating_sub(chunk.len.into()));
        let because = format_args!("group {group}: on n{node}, chunks of stream {incarnation} overlap before {end:?}");
        ensure(previous <= Some(start), NAME, because)?;
        previous = Some((group, incarnation, end.0));
        if chunk.location.in_journal().is_some() {
            *live.entry(group).or_default() += u64::from(chunk.len);
        }
    }
    let because = format_args!("n{node} has {live:?} live bytes by group, but counts {counted:?}");
    ensure(live == *counted, NAME, because)
}

/// Compares nodes of one history.
///
/// # Errors
/// If their chunks for the same bytes differ in the checksum, the ends of appends or the commit times.
pub fn chunks_agree<'a>(nodes: impl IntoIterator<Item = (u32, &'a Chunks)>) -> Result<(), Violation> {
    let mut known = BTreeMap::new();
    for (node, chunks) in nodes {
        // A tiered chunk lacks the appends that its replica had trimmed already.
        for (id, chunk) in chunks.iter().filter(|(_, chunk)| chunk.location.in_journal().is_some()) {
            let (other, theirs) = *known.entry((id, chunk.len)).or_insert((node, chunk));
            let agrees = (chunk.crc32c, chunk.ends, &chunk.times) == (theirs.crc32c, theirs.ends, &theirs.times);
            let because = format_args!("chunk {id:?} is {chunk:?} on n{node}, but {theirs:?} on n{other}");
            ensure(agrees, NAME, because)?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use node::keys::{CommitTimes, Location};
    use storage::journal::Position;

    use super::*;

    fn chunk(end: u64, time_ms: u64) -> ((u32, u64, Offset), Chunk) {
        let chunk = Chunk {
            location: Location::Journal(Position { segment: 1, offset: 0 }),
            len: 5,
            crc32c: 0,
            ends: true,
            cuts: Vec::new(),
            times: CommitTimes::single(Some(time_ms)),
            checksums: Vec::new(),
        };
        ((0, 7, Offset(end)), chunk)
    }

    #[test]
    fn an_overlap_and_a_wrong_counter_are_caught() {
        for (end, counted, is_valid) in [(10, 10, true), (9, 10, false), (10, 5, false)] {
            let checked = chunks_are_counted_once(1, &[chunk(5, 0), chunk(end, 0)], &[(0, counted)].into());
            assert_eq!(checked.is_ok(), is_valid);
        }
    }

    #[test]
    fn different_commit_times_are_caught() {
        let compare = |time_ms| chunks_agree([(1, &[chunk(5, 3)][..]), (2, &[chunk(5, time_ms)][..])]);
        assert!(compare(3).is_ok() && compare(4).is_err());
    }
}
