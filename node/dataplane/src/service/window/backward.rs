//! `tail`: finds the last records before an offset, with a backward scan whose cost does not depend on the length of the stream.
//!
//! The scan takes steps that double in size and stay within one link of the fork chain. The appends of a step are counted in the
//! index. Messages are counted in the bytes, and the oldest of those are kept for the response.

use std::collections::VecDeque;

use bytes::{Buf as _, Bytes};
use net::rt::{self, Quantum};
use node_model::stream::Offset;
use node_raftstore::replication::Layout;

use crate::service::{
    error::{ReadError, ReadFailure},
    fork_chain::{ForkChain, Link},
    read::MESSAGE_END,
    reader::{Query, Reader},
};

/// The size of the first step.
const STEP_BYTES_MIN: Quantum = Quantum::new(16..=4 * 1024);

/// The size of the largest step, which a cold chunk may extend to its beginning.
const STEP_BYTES_MAX: u64 = 256 * 1024;

/// The last records before an offset.
pub(super) struct Page {
    pub(super) start: Offset,
    /// The bytes from `start` on that the scan has fetched and kept.
    pub(super) first_bytes: Vec<Bytes>,
    /// The byte before the end, if the scan has fetched it.
    pub(super) last_byte: Option<u8>,
}

/// Selects the start of a page among record boundaries, which it is given in descending order.
#[derive(Debug)]
pub(super) struct Selection {
    /// The earliest possible start, which is a boundary.
    floor: Offset,
    end: Offset,
    /// A page that starts before this offset exceeds the byte limit.
    limit: Offset,
    /// The start of the records selected so far.
    start: Offset,
    /// How many more records are wanted.
    missing: u64,
}

impl Selection {
    /// Selects the last `count` records of `floor..end`: as many as fit into `max_bytes`, and at least one.
    pub(super) fn new(floor: Offset, end: Offset, count: u64, max_bytes: u64) -> Self {
        Self {
            floor,
            end,
            limit: Offset(end.0.saturating_sub(max_bytes)),
            start: end,
            missing: count,
        }
    }

    /// Takes the record that begins at a boundary, if it is wanted and fits. A boundary may be repeated.
    fn offer(&mut self, boundary: Offset) {
        if self.missing == 0 || boundary >= self.start {
            return;
        }
        if boundary < self.limit && self.start < self.end {
            self.missing = 0;
        } else {
            self.start = boundary;
            self.missing -= 1;
        }
    }

    /// Offers the ends of the messages in a piece that ends at `end`.
    fn offer_messages(&mut self, piece: &[u8], end: Offset) {
        let mut rest = piece;
        while self.missing > 0
            && let Some(at) = rest.iter().rposition(|byte| *byte == MESSAGE_END)
        {
            self.offer(Offset(end.0 - (piece.len() - at - 1) as u64));
            rest = &rest[..at];
        }
    }

    /// The first byte that can still affect the result. A boundary at the limit shows in the byte before it.
    fn first_relevant(&self) -> Offset {
        if self.start == self.end {
            self.floor
        } else {
            self.floor.max(Offset(self.limit.0.saturating_sub(1)))
        }
    }
}

/// A backward scan.
struct Scan {
    selection: Selection,
    /// Everything from here on is scanned.
    at: Offset,
    /// How many cold chunks were fetched.
    cold_chunks: usize,
    kept: Kept,
    last_byte: Option<u8>,
}

impl Reader {
    /// Finds the records of a selection, and extends the chain to the first of them.
    ///
    /// # Errors
    /// When the stream or a source of it cannot be read.
    pub(super) async fn last_records(
        &self,
        query: &Query,
        chain: &mut ForkChain,
        selection: Selection,
        is_json: bool,
    ) -> Result<Page, ReadError> {
        let mut scan = Scan {
            at: selection.end,
            cold_chunks: 0,
            kept: Kept::new(selection.end, self.leaders.config.cache.read_piece),
            last_byte: None,
            selection,
        };
        let mut step_bytes = STEP_BYTES_MIN.get_u64();
        while scan.selection.missing > 0 && scan.at > scan.selection.first_relevant() {
            if step_bytes == STEP_BYTES_MAX {
                rt::yield_now().await;
            }
            let last = Offset(scan.at.0 - 1);
            chain
                .extend(&self.leaders, &self.views, &query.stream, last, query.deadline)
                .await?;
            let link = chain.of(last);
            let floor = scan.selection.floor.max(link.start());
            let from = Offset(scan.at.0.saturating_sub(step_bytes));
            let from = from.max(floor).max(scan.selection.first_relevant());
            if is_json {
                scan.count_messages(link, from, floor).await?;
            } else {
                scan.count_appends(link, from).await?;
            }
            // The start of a fork ends a record, also inside an append of its source.
            if scan.at == floor {
                scan.selection.offer(floor);
            }
            step_bytes = STEP_BYTES_MAX.min(step_bytes * 2);
        }
        let start = scan.selection.start;
        Ok(Page {
            start,
            first_bytes: scan.kept.into_bytes_from(start),
            last_byte: scan.last_byte,
        })
    }
}

impl Scan {
    /// Scans the appends back to `from`.
    async fn count_appends(&mut self, link: &Link, from: Offset) -> Result<(), ReadFailure> {
        for end in layout(link, from, self.at).await?.append_ends.into_iter().rev() {
            self.selection.offer(end);
        }
        self.at = from;
        Ok(())
    }

    /// Scans the messages back to about `from`, and not past `floor`.
    async fn count_messages(&mut self, link: &Link, from: Offset, floor: Offset) -> Result<(), ReadFailure> {
        if let Some(pieces) = link.view.recent(link.incarnation, from, self.at) {
            self.count_in(pieces);
            return Ok(());
        }
        let mut layout = layout(link, from, self.at).await?;
        // Every append ends with a message, so the index shows some boundaries without a read.
        if let Some(end) = layout.append_ends.pop_if(|end| *end == self.at) {
            self.selection.offer(end);
        }
        if self.selection.missing == 0 {
            return Ok(());
        }
        let missing = usize::try_from(self.selection.missing).unwrap_or(usize::MAX);
        let enough = layout.append_ends.iter().rev().nth(missing - 1).copied();
        // A cold chunk is fetched whole. Their number doubles, so that few are fetched in vain, and many are fetched in parallel.
        let (cold, allowed) = (&layout.cold_chunks, self.cold_chunks.max(1));
        let from = match cold.len().checked_sub(allowed) {
            Some(excess @ 1..) => cold[excess],
            _ => cold.first().map_or(from, |first| from.min(*first)),
        };
        let from = from.max(floor).max(enough.unwrap_or_default());
        self.cold_chunks += cold.len().min(allowed);
        self.count_in(read(link, from, self.at).await?);
        if enough == Some(from) {
            self.selection.offer(from);
        }
        Ok(())
    }

    /// Counts the messages in the bytes that end at `at`.
    fn count_in(&mut self, pieces: Vec<Bytes>) {
        for piece in pieces.into_iter().rev() {
            if self.selection.missing == 0 {
                break;
            }
            if self.at == self.selection.end {
                self.last_byte = piece.last().copied();
            }
            self.selection.offer_messages(&piece, self.at);
            self.at = Offset(self.at.0 - piece.len() as u64);
            self.kept.prepend(piece, self.selection.start);
        }
    }
}

/// The layout of the bytes `from..to` of a link.
async fn layout(link: &Link, from: Offset, to: Offset) -> Result<Layout, ReadFailure> {
    /// Lookups between two yields.
    const LOOKUPS: u32 = 16;

    let (mut layout, mut known, mut lookups) = (Layout::default(), from, 0);
    while known < to {
        let (part, end) = link.view.layout(link.incarnation, known, to).await?;
        layout.append_ends.extend(part.append_ends);
        layout.cold_chunks.extend(part.cold_chunks);
        known = end;
        lookups += 1;
        if lookups % LOOKUPS == 0 {
            rt::yield_now().await;
        }
    }
    Ok(layout)
}

/// The bytes `from..to` of a link. A backward scan has no use for the blocks after them.
async fn read(link: &Link, from: Offset, to: Offset) -> Result<Vec<Bytes>, ReadFailure> {
    let (mut pieces, mut at) = (Vec::new(), from);
    while at < to {
        for piece in link.view.read_without_read_ahead(link.incarnation, at, to).await? {
            at = Offset(at.0 + piece.len() as u64);
            pieces.push(piece);
        }
    }
    Ok(pieces)
}

/// The oldest bytes that a scan has fetched. A response begins with them, and need not fetch them again.
struct Kept {
    pieces: VecDeque<Bytes>,
    /// Where they begin and end.
    start: Offset,
    end: Offset,
    bytes_max: u64,
}

impl Kept {
    fn new(end: Offset, bytes_max: u64) -> Self {
        Self {
            pieces: VecDeque::new(),
            start: end,
            end,
            bytes_max,
        }
    }

    /// Adds the piece before the others. `selected` is the start of the page so far: the bytes before it may not be needed.
    fn prepend(&mut self, piece: Bytes, selected: Offset) {
        self.start = Offset(self.start.0 - piece.len() as u64);
        self.pieces.push_front(piece);
        let first = selected.min(Offset(self.start.0 + STEP_BYTES_MAX));
        self.truncate(Offset(first.0 + self.bytes_max));
    }

    /// Drops the bytes from `end` on.
    fn truncate(&mut self, end: Offset) {
        while self.end > end
            && let Some(mut last) = self.pieces.pop_back()
        {
            let excess = (self.end.0 - end.0).min(last.len() as u64);
            self.end = Offset(self.end.0 - excess);
            last.truncate(last.len() - excess as usize);
            if !last.is_empty() {
                self.pieces.push_back(last);
            }
        }
    }

    /// The bytes from `start` on, at most `bytes_max`.
    fn into_bytes_from(mut self, start: Offset) -> Vec<Bytes> {
        if start < self.start {
            return Vec::new();
        }
        self.truncate(Offset(start.0 + self.bytes_max));
        let mut skip = (start.0 - self.start.0) as usize;
        self.pieces.retain_mut(|piece| {
            let skipped = skip.min(piece.len());
            piece.advance(skipped);
            skip -= skipped;
            !piece.is_empty()
        });
        self.pieces.into()
    }
}

#[cfg(test)]
mod tests {
    use proptest::{collection::vec, prelude::*};

    use super::*;

    /// Messages of these lengths, line feeds included, and where each begins.
    fn stream(lens: &[usize]) -> (Bytes, Vec<u64>) {
        let (mut bytes, mut starts) = (Vec::new(), Vec::new());
        for (letter, len) in (b'a'..=b'z').cycle().zip(lens) {
            starts.push(bytes.len() as u64);
            bytes.resize(bytes.len() + len - 1, letter);
            bytes.push(MESSAGE_END);
        }
        (bytes.into(), starts)
    }

    proptest! {
        #[test]
        fn a_scan_in_any_steps_selects_the_newest_messages_that_fit(
            lens in vec(2..20_usize, 1..40),
            steps in vec(1..50_u64, 1..5),
            (trimmed, count, max_bytes, kept_max) in (0..40_usize, 1..50_u64, 1..400_u64, 1..400_u64),
        ) {
            let (bytes, starts) = stream(&lens);
            let starts = &starts[trimmed % starts.len()..];
            let (floor, end) = (Offset(starts[0]), Offset(bytes.len() as u64));
            let mut scan = Scan {
                selection: Selection::new(floor, end, count, max_bytes),
                at: end,
                cold_chunks: 0,
                kept: Kept::new(end, kept_max),
                last_byte: None,
            };
            for step in steps.iter().cycle() {
                let first = scan.selection.first_relevant();
                if scan.selection.missing == 0 || scan.at <= first {
                    break;
                }
                let from = scan.at.0.saturating_sub(*step).max(first.0);
                scan.count_in(vec![bytes.slice(from as usize..scan.at.0 as usize)]);
                if scan.at == floor {
                    scan.selection.offer(floor);
                }
            }

            let newest = starts.iter().rev().take(count as usize);
            let expected = newest.filter(|start| end.0 - **start <= max_bytes).min().or(starts.last());
            let start = scan.selection.start;
            prop_assert_eq!(Some(&start.0), expected);
            prop_assert_eq!(scan.last_byte, Some(MESSAGE_END));
            let first_bytes = bytes.slice(start.0 as usize..end.0.min(start.0 + kept_max) as usize);
            prop_assert_eq!(scan.kept.into_bytes_from(start).concat(), first_bytes);
        }
    }

    #[test]
    fn a_scan_through_a_huge_message_keeps_a_bounded_part_of_it() {
        const PIECE: u64 = 100_000;
        let (piece, end) = (Bytes::from(vec![b'x'; PIECE as usize]), Offset(1000 * PIECE));
        let mut kept = Kept::new(end, PIECE);
        for _ in 0..1000 {
            kept.prepend(piece.clone(), end);
            assert!(kept.pieces.iter().map(Bytes::len).sum::<usize>() as u64 <= STEP_BYTES_MAX + PIECE);
        }
        assert_eq!(kept.into_bytes_from(Offset(7)).concat().len() as u64, PIECE);
    }
}
