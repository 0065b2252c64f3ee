//! Queue of records that aren't durable yet, and the positions of new ones: the state behind the journal's one lock.
//!
//! A record gets its position at once, by arithmetic alone; nothing here calls the disk. Records stay in the queue, readable,
//! until they are durable.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;

use super::{
    Options, SegmentInfo, Totals,
    checkpoint::Checkpoint,
    corruption::ENDS_CHECKPOINT,
    error::JournalError,
    format::{RECORD_HEADER_LEN, REPEATED, RecordHeader, SEGMENT_HEADER_LEN},
    record::{Position, Record, RecordKind, RecordLocation},
    sync_stats::SyncStats,
};

/// Called when records are durable, or never will be.
pub(super) type Callback = Box<dyn FnOnce(Result<(), JournalError>) + Send>;

/// A segment header or record that has a position and isn't durable yet.
pub(super) struct QueuedItem {
    /// The first byte; for a record that of its header.
    pub(super) at: Position,
    pub(super) content: Content,
}

pub(super) enum Content {
    /// The chain of the previous segment is added when that segment has been written.
    SegmentHeader {
        checkpoint_end: u32,
        previous: Position,
        capacity: u64,
    },
    /// The start of the batch is added when the batch is written.
    Record { header: RecordHeader, payload: Vec<Bytes> },
}

impl QueuedItem {
    /// Bytes in the file.
    pub(super) fn size(&self) -> u64 {
        match &self.content {
            Content::SegmentHeader { .. } => SEGMENT_HEADER_LEN,
            Content::Record { header, .. } => header.size(),
        }
    }

    /// The end of the item before this one. For a segment header, that is the end of the previous segment.
    pub(super) fn follows(&self) -> Position {
        match &self.content {
            Content::SegmentHeader { previous, .. } => *previous,
            Content::Record { .. } => self.at,
        }
    }

    /// `len` bytes from `offset` of the file on, if they are part of the payload.
    fn payload_range(&self, offset: u64, len: u64) -> Option<Bytes> {
        let Content::Record { header, payload } = &self.content else {
            return None;
        };
        let from = offset.checked_sub(self.at.offset + RECORD_HEADER_LEN)?;
        let to = from.checked_add(len)?;
        if to > header.payload_len.into() {
            return None;
        }
        let mut end = 0;
        let parts = payload.iter().filter_map(|piece| {
            let start = end;
            end += piece.len() as u64;
            let (from, to) = (from.max(start), to.min(end));
            (from < to).then(|| piece.slice((from - start) as usize..(to - start) as usize))
        });
        let parts: Vec<Bytes> = parts.collect();
        Some(match &parts[..] {
            [whole] => whole.clone(),
            parts => parts.concat().into(),
        })
    }
}

/// Whether the journal accepts records.
#[derive(Debug, Clone)]
pub(super) enum Status {
    Open,
    /// No more records are accepted; those in the queue are still written.
    Closing,
    Closed,
    /// With the text of the first error.
    Poisoned(Arc<str>),
}

/// The position of the next record.
#[derive(Debug, Clone, Copy)]
pub(super) struct Tail {
    pub(super) at: Position,
    /// The length of the file.
    pub(super) capacity: u64,
    /// Whether the last record is a [`RecordKind::Seal`] that began its batch: it proves that everything before was synced.
    pub(super) sealed: bool,
}

/// So many appends are plugged after one that found another waiting for its sync.
const PLUGGED_APPENDS: u8 = 16;

/// Whether appends have overlapped recently.
#[derive(Default)]
pub(super) struct Overlap {
    appends_left: u8,
}

impl Overlap {
    /// Records an append, and whether another one was waiting for its sync.
    pub(super) fn record(&mut self, has_sibling: bool) {
        self.appends_left = match has_sibling {
            true => PLUGGED_APPENDS,
            false => self.appends_left.saturating_sub(1),
        };
    }

    pub(super) fn is_recent(&self) -> bool {
        self.appends_left > 0
    }
}

/// Bytes that wait for the commit loop to write them in place.
pub(super) struct Rewrite {
    pub(super) pieces: Vec<(Position, Bytes)>,
    pub(super) done: Callback,
}

/// The state behind the lock.
pub(super) struct JournalState {
    pub(super) tail: Tail,
    /// Everything that isn't durable, in order.
    pub(super) queue: VecDeque<Arc<QueuedItem>>,
    /// How many items have left the queue since the start.
    completed: u64,
    /// Callers that wait for a sync, in order.
    waiters: VecDeque<Waiter>,
    pub(super) overlap: Overlap,
    pub(super) queued_bytes: u64,
    pub(super) durable: Position,
    pub(super) checkpoint: Checkpoint,
    /// Whether records were appended since the checkpoint was last written.
    is_checkpoint_behind: bool,
    /// Repairs that wait for the commit loop.
    pub(super) rewrites: VecDeque<Rewrite>,
    /// The segments. The last one ends at [`Tail::at`].
    pub(super) segments: BTreeMap<u64, Segment>,
    pub(super) status: Status,
    pub(super) totals: Totals,
    pub(super) sync_stats: SyncStats,
}

struct Waiter {
    /// Waits until so many items have been completed since the start.
    upto: u64,
    since: Duration,
    done: Callback,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Segment {
    pub(super) end: u64,
    /// A call to free it is in progress.
    pub(super) freeing: bool,
}

impl Segment {
    pub(super) fn new(end: u64) -> Segment {
        Segment { end, freeing: false }
    }
}

/// A record with its header, which is computed outside of the lock.
pub(super) struct PreparedRecord {
    pub(super) header: RecordHeader,
    payload: Vec<Bytes>,
}

impl PreparedRecord {
    pub(super) fn new(record: Record) -> PreparedRecord {
        PreparedRecord {
            header: RecordHeader::new(&record),
            payload: record.payload,
        }
    }
}

impl JournalState {
    pub(super) fn new(tail: Tail, segments: BTreeMap<u64, Segment>, checkpoint: Checkpoint) -> JournalState {
        JournalState {
            tail,
            queue: VecDeque::new(),
            completed: 0,
            waiters: VecDeque::new(),
            overlap: Overlap::default(),
            queued_bytes: 0,
            durable: tail.at,
            checkpoint,
            is_checkpoint_behind: false,
            rewrites: VecDeque::new(),
            segments,
            status: Status::Open,
            totals: Totals::default(),
            sync_stats: SyncStats::default(),
        }
    }

    /// Adds a record to the queue, in a new segment if it doesn't fit into the last one.
    pub(super) fn place(&mut self, options: &Options, record: PreparedRecord) -> RecordLocation {
        let size = record.header.size();
        // Space for the End record is always left.
        if self.tail.at.offset + size + RECORD_HEADER_LEN > self.tail.capacity {
            self.roll(options, size);
        }
        self.is_checkpoint_behind = true;
        self.push(record, 0)
    }

    /// Writes the checkpoint again, unless nothing was appended since the last time. Returns whether it did.
    pub(super) fn repeat_checkpoint(&mut self, options: &Options) -> bool {
        if !std::mem::take(&mut self.is_checkpoint_behind) {
            return false;
        }
        let repeated = self.checkpoint.records().into_iter().map(PreparedRecord::new);
        let repeated: Vec<PreparedRecord> = repeated.collect();
        let size: u64 = repeated.iter().map(|record| record.header.size()).sum();
        // With space for its Seal, and for the End record.
        if self.tail.at.offset + size + 2 * RECORD_HEADER_LEN > self.tail.capacity {
            self.roll(options, 0);
            return true;
        }
        for record in repeated {
            self.push(record, REPEATED);
        }
        self.push_internal(RecordKind::Seal, ENDS_CHECKPOINT);
        true
    }

    /// Ends the segment and begins the next one, with space for a record of `size`.
    pub(super) fn roll(&mut self, options: &Options, size: u64) {
        self.push_internal(RecordKind::End, self.tail.at.segment + 1);
        self.begin_segment(options, size);
    }

    /// Begins the segment after the last one, which has its End record.
    pub(super) fn begin_segment(&mut self, options: &Options, size: u64) {
        let previous = self.tail.at;
        self.is_checkpoint_behind = false;
        if let Some(segment) = self.segments.get_mut(&previous.segment) {
            segment.end = previous.offset;
        }
        let repeated = self.checkpoint.records().into_iter().map(PreparedRecord::new);
        let repeated: Vec<PreparedRecord> = repeated.collect();
        let checkpoint_end = SEGMENT_HEADER_LEN + repeated.iter().map(|record| record.header.size()).sum::<u64>();
        let capacity = options.segment_bytes.max(checkpoint_end + size + RECORD_HEADER_LEN);
        let segment = previous.segment + 1;
        self.tail = Tail {
            at: Position::new(segment, 0),
            capacity,
            sealed: false,
        };
        self.segments.insert(segment, Segment::new(SEGMENT_HEADER_LEN));
        self.enqueue(Content::SegmentHeader {
            checkpoint_end: checkpoint_end as u32,
            previous,
            capacity,
        });
        for record in repeated {
            self.push(record, REPEATED);
        }
        debug_assert_eq!(
            self.tail.at.offset, checkpoint_end,
            "the segment header misstates the end of the checkpoint"
        );
    }

    /// Adds a record at the start of a batch of its own, which proves that everything before is synced: a `Seal`, or the `End` of
    /// the segment if a `Seal` doesn't fit. Returns `false` if the journal is sealed, or the queue isn't empty.
    pub(super) fn seal(&mut self, options: &Options) -> bool {
        if self.tail.sealed || !self.queue.is_empty() {
            return false;
        }
        if self.tail.at.offset + 2 * RECORD_HEADER_LEN > self.tail.capacity {
            self.roll(options, 0);
        } else {
            self.push_internal(RecordKind::Seal, 0);
            self.tail.sealed = true;
        }
        true
    }

    fn push_internal(&mut self, kind: RecordKind, index: u64) {
        self.push(PreparedRecord::new(Record::internal(kind, 0, index, Vec::new())), 0);
    }

    fn push(&mut self, record: PreparedRecord, flags: u8) -> RecordLocation {
        let PreparedRecord { mut header, payload } = record;
        self.checkpoint.apply(&header, || payload.clone());
        header.flags = flags;
        let Position { segment, offset } = self.tail.at;
        self.enqueue(Content::Record { header, payload });
        let reserved = if header.kind == RecordKind::End {
            0
        } else {
            RECORD_HEADER_LEN
        };
        debug_assert!(
            self.tail.at.offset + reserved <= self.tail.capacity,
            "segment {segment} has no space left for its End record"
        );
        self.tail.sealed = false;
        RecordLocation {
            position: Position::new(segment, offset + RECORD_HEADER_LEN),
            payload_len: header.payload_len,
        }
    }

    fn enqueue(&mut self, content: Content) {
        debug_assert!(
            matches!(self.status, Status::Open | Status::Closing),
            "an item was queued after the commit loop stopped"
        );
        let at = self.tail.at;
        let item = QueuedItem { at, content };
        debug_assert!(
            at.offset.is_multiple_of(8) && u32::try_from(at.offset + item.size()).is_ok(),
            "the format cannot store an item at {at:?}"
        );
        self.tail.at.offset += item.size();
        self.queued_bytes += item.size();
        self.queue.push_back(Arc::new(item));
    }

    /// Calls `done` when everything in the queue is durable.
    pub(super) fn add_waiter(&mut self, done: Callback, since: Duration) {
        let upto = self.completed + self.queue.len() as u64;
        debug_assert!(
            self.waiters.back().is_none_or(|last| last.upto <= upto),
            "waiters must complete in the order of their appends"
        );
        self.overlap.record(!self.waiters.is_empty());
        self.waiters.push_back(Waiter { upto, since, done });
    }

    /// Since when the oldest waiter has been waiting.
    pub(super) fn oldest_wait(&self) -> Option<Duration> {
        self.waiters.front().map(|waiter| waiter.since)
    }

    /// Whether a batch should be written now.
    ///
    /// Records without a waiter are written along with others. Alone they are written only if there are many, or if they begin a
    /// segment: the last batch of the previous segment isn't proven to be synced until something follows it.
    pub(super) fn is_due(&self, options: &Options) -> bool {
        let first = self.queue.front();
        !self.waiters.is_empty()
            || first.is_some_and(|item| matches!(item.content, Content::SegmentHeader { .. }))
            || self.queued_bytes > options.queue_bytes / 2
    }

    /// The items of the next batch: all in the queue that belong to one segment, up to `batch_bytes`, but at least one.
    pub(super) fn next_batch(&self, options: &Options) -> Vec<Arc<QueuedItem>> {
        let Some(first) = self.queue.front() else {
            return Vec::new();
        };
        let mut bytes = 0;
        let fits = |item: &&Arc<QueuedItem>| {
            bytes += item.size();
            item.at.segment == first.at.segment && (bytes <= options.batch_bytes || item.at == first.at)
        };
        self.queue.iter().take_while(fits).cloned().collect()
    }

    /// Removes the first `count` items, which are durable. Returns the callbacks that waited for them.
    pub(super) fn complete_batch(&mut self, count: usize) -> Vec<Callback> {
        for item in self.queue.drain(..count) {
            debug_assert_eq!(
                item.follows(),
                self.durable,
                "the durable part of the journal has a gap"
            );
            self.queued_bytes -= item.size();
            self.totals.bytes += item.size();
            self.durable = Position::new(item.at.segment, item.at.offset + item.size());
        }
        debug_assert!(
            !self.queue.is_empty() || (self.durable == self.tail.at && self.queued_bytes == 0),
            "the queue is empty, but not everything is durable"
        );
        self.completed += count as u64;
        self.totals.records += count as u64;
        self.totals.syncs += u64::from(count > 0);
        let done = self.waiters.partition_point(|waiter| waiter.upto <= self.completed);
        self.waiters.drain(..done).map(|waiter| waiter.done).collect()
    }

    /// The callbacks of all waiters, when nothing more will be written.
    pub(super) fn take_callbacks(&mut self) -> Vec<Callback> {
        let rewrites = self.rewrites.drain(..).map(|rewrite| rewrite.done);
        self.waiters
            .drain(..)
            .map(|waiter| waiter.done)
            .chain(rewrites)
            .collect()
    }

    /// The error that poisoned the journal.
    pub(super) fn poisoned(&self) -> Option<String> {
        match &self.status {
            Status::Poisoned(reason) => Some(reason.to_string()),
            _ => None,
        }
    }

    /// Why the journal accepts no records, if it doesn't.
    pub(super) fn refusal(&self) -> Option<JournalError> {
        match &self.status {
            Status::Open => None,
            Status::Closing | Status::Closed => Some(JournalError::Closed),
            Status::Poisoned(reason) => Some(JournalError::Poisoned { reason: reason.clone() }),
        }
    }

    /// `len` bytes from `at` on, if they are part of a payload in the queue.
    pub(super) fn read_queued(&self, at: Position, len: u64) -> Option<Bytes> {
        let after = self.queue.partition_point(|item| item.at <= at);
        self.queue.get(after.checked_sub(1)?)?.payload_range(at.offset, len)
    }

    /// The end of a segment that can be read.
    pub(super) fn end_of(&self, segment: u64) -> Option<u64> {
        if segment == self.tail.at.segment {
            return Some(self.tail.at.offset);
        }
        self.segments.get(&segment).map(|known| known.end)
    }

    /// The end of the durable records of a segment, if it has any.
    pub(super) fn durable_end_of(&self, segment: u64) -> Option<u64> {
        if segment == self.durable.segment {
            return Some(self.durable.offset);
        }
        self.end_of(segment).filter(|_| segment < self.durable.segment)
    }

    pub(super) fn segment_infos(&self) -> Vec<SegmentInfo> {
        let info = |&id| SegmentInfo {
            id,
            bytes: self.end_of(id).unwrap_or(0),
            sealed: id < self.durable.segment,
        };
        self.segments.keys().map(info).collect()
    }
}
