//! The chunks of one stream or snapshot of a damaged replica, and which of its bytes they lack.

use std::io;
use std::ops::Range;

use net::rt::{self, Quantum};
use node_model::stream::{Offset, RangeSet, StreamRow};

use crate::replication::{
    copies::Copies,
    read::chunks::verify,
    state_machine::{
        StateMachine,
        rows::{LocatedChunk, PAGE, Rows},
    },
};

/// The bytes of the chunks that are read at once, and up to one chunk more.
const STEP_BYTES: Quantum = Quantum::new(256..=4 << 20);

/// The bytes that a stream stores itself, and that it or one of its forks can read.
pub(super) fn needed(rows: Rows<'_>, row: &StreamRow) -> io::Result<RangeSet> {
    Ok(rows.kept(row)?.intersection(&(row.inherited()..row.tail).into()))
}

/// Iterates over the chunks with some of the wanted bytes. Joined chunks are divided into their parts.
pub(super) struct Chunks<'a> {
    rows: Rows<'a>,
    incarnation: u64,
    wanted: RangeSet,
    /// What has not been read yet.
    rest: Range<Offset>,
}

impl<'a> Chunks<'a> {
    pub(super) fn new(rows: Rows<'a>, incarnation: u64, wanted: RangeSet) -> Self {
        let rest = wanted.hull().ranges().first().cloned().unwrap_or(Offset(0)..Offset(0));
        Self {
            rows,
            incarnation,
            wanted,
            rest,
        }
    }

    /// The next ones, until there are no more.
    pub(super) fn next_step(&mut self) -> io::Result<Option<Vec<LocatedChunk>>> {
        let (incarnation, mut found, mut bytes) = (self.incarnation, Vec::new(), 0);
        let mut stored = (self.rows).chunks(self.rows.chunks_from(incarnation, self.rest.start), PAGE.get());
        while !self.rest.is_empty()
            && bytes < STEP_BYTES.get()
            && let Some((end, chunk)) = stored.next().transpose()?
        {
            self.rest.start = end;
            for (end, chunk) in chunk.parts(end) {
                if self.wanted.overlaps(&chunk.range(end)) {
                    bytes += chunk.len as usize;
                    found.push(LocatedChunk {
                        incarnation,
                        end,
                        chunk,
                    });
                }
            }
        }
        Ok((!found.is_empty()).then_some(found))
    }
}

/// The smallest range of whole appends that has all bytes of `range` that are missing, or corrupt without a copy. No
/// chunk may end after `tail`. Objects are not read: a rewrite leaves them as they are.
pub(super) async fn unreadable(
    (machine, copies): (&StateMachine, &Copies),
    incarnation: u64,
    range: Range<Offset>,
    tail: Offset,
) -> io::Result<Option<Range<Offset>>> {
    let mut chunks = Chunks::new(machine.current_rows(), incarnation, range.clone().into());
    let (mut lost, mut is_in_lost_append) = (None::<Range<Offset>>, false);
    let (mut next, mut append_start) = (range.start, range.start);
    while let Some(step) = chunks.next_step()? {
        let is_hot = |located: &&LocatedChunk| located.chunk.location.in_journal().is_some();
        let hot: Vec<_> = step.iter().filter(is_hot).map(LocatedChunk::to_ref).collect();
        let journal = machine.journal.clone();
        let verifying = rt::offload(async move { verify(&journal, &hot).await });
        let mut verdicts = verifying.await.map_err(io::Error::other)?.into_iter();
        for located in &step {
            let is_valid = !is_hot(&located)
                || verdicts.next() == Some(true)
                || copies.chunk(machine.group, located).await.is_some();
            let Range { start, end } = located.chunk.range(located.end);
            // Only the first chunk may have bytes before the range.
            let continues = start == next || start < next && next == range.start;
            if !is_valid || !continues || end > tail {
                lost.get_or_insert(append_start..range.end).end = range.end;
                is_in_lost_append = true;
            }
            next = end;
            if located.chunk.ends {
                append_start = end;
                if let Some(lost) = lost.as_mut().filter(|_| is_in_lost_append) {
                    lost.end = end.min(range.end);
                }
                is_in_lost_append = false;
            }
        }
    }
    if next < range.end {
        lost.get_or_insert(append_start..range.end).end = range.end;
    }
    Ok(lost)
}
