//! One stream of an archive.

use std::io;

use async_trait::async_trait;
use bytes::Bytes;
use node_dataplane::copy_api::{AppendInfo, PAGE_APPENDS_MAX, PAGE_PRODUCERS_MAX, ProducerInfo, ProducerPage};

use super::{
    damage::corrupt,
    extent::Extent,
    index::Index,
    member::{ItemId, Part},
    record::{Lines, StreamRecord},
};
use crate::{
    Failure, PIECE_BYTES, SnapshotInfo, SourceStream, StreamInfo, messages,
    turn::{LARGE, Turn},
};

/// A stream as an [`Archive`](super::Archive) provides it.
pub struct ArchivedStream {
    item: ItemId,
    pub(super) record: StreamRecord,
    pub(super) data: Extent,
    appends: Extent,
    pub(super) producers: Extent,
    pub(super) snapshot: Option<(SnapshotInfo, Extent)>,
    /// The end of the last page of appends. The next page is searched from there, so all pages take linear time.
    cursor: Option<AppendCursor>,
    turn: Turn,
}

#[derive(Clone, Copy)]
struct AppendCursor {
    /// In the stream.
    offset: u64,
    /// In the member.
    position: u64,
}

impl ArchivedStream {
    pub(super) fn new(index: &Index, item: ItemId, record: StreamRecord, turn: Turn) -> io::Result<Self> {
        let optional = |part| match index.get(item.member(part)) {
            Some(member) => index.content(member.id),
            None => Ok(Extent::of_bytes("")),
        };
        let blob = item.member(Part::Snapshot);
        let snapshot = match (record.info.snapshot_offset, record.snapshot_content_type.clone()) {
            (None, None) if index.get(blob).is_none() => None,
            (Some(offset), Some(content_type)) => Some((SnapshotInfo { offset, content_type }, index.content(blob)?)),
            _ => return Err(mismatch(item, Part::Snapshot)),
        };
        Ok(Self {
            item,
            record,
            data: index.content(item.member(Part::Data))?,
            appends: optional(Part::Appends)?,
            producers: optional(Part::Producers)?,
            snapshot,
            cursor: None,
            turn,
        })
    }

    /// Checks that the members agree with the record. Valid checksums do not imply that: anybody can compute them.
    pub(super) fn validate(&self) -> io::Result<()> {
        let info = &self.record.info;
        let require = |holds: bool, part| if holds { Ok(()) } else { Err(mismatch(self.item, part)) };
        let len = info.tail_offset.and_then(|tail| tail.checked_sub(info.earliest_offset));
        require(len == Some(self.data.len) && self.is_boundary(info.tail())?, Part::Data)?;
        require(
            self.is_boundary(info.snapshot_offset.unwrap_or(info.earliest_offset))?,
            Part::Snapshot,
        )?;

        let mut appends = Lines::new(self.item.member(Part::Appends), &self.appends, 0);
        let mut uncovered = if info.writer.is_some() { self.data.len } else { 0 };
        while let Some(append) = appends.read::<AppendInfo>()? {
            require((1..=uncovered).contains(&append.len), Part::Appends)?;
            uncovered -= append.len;
        }
        require(uncovered == 0, Part::Appends)?;

        let mut producers = Lines::new(self.item.member(Part::Producers), &self.producers, 0);
        while producers.read::<ProducerInfo>()?.is_some() {}
        Ok(())
    }

    /// Whether a read can start at this offset.
    fn is_boundary(&self, offset: u64) -> io::Result<bool> {
        Ok(match offset.checked_sub(self.record.info.earliest_offset) {
            Some(len @ 1..) if self.record.info.is_json() => self.data.slice(len - 1, 1).to_vec()? == [messages::END],
            len => len.is_some_and(|len| len <= self.data.len),
        })
    }

    /// The next page of appends, the first of which is cut at `from`.
    pub(super) fn appends_from(&mut self, from: u64) -> io::Result<Vec<AppendInfo>> {
        let first = AppendCursor {
            offset: self.record.info.earliest_offset,
            position: 0,
        };
        let mut cursor = self.cursor.filter(|cursor| cursor.offset <= from).unwrap_or(first);
        let mut lines = Lines::new(self.item.member(Part::Appends), &self.appends, cursor.position);
        let mut page = Vec::new();
        while page.len() < PAGE_APPENDS_MAX
            && let Some(append) = lines.read::<AppendInfo>()?
        {
            let end = cursor.offset.saturating_add(append.len);
            if end > from {
                page.push(AppendInfo {
                    len: append.len.min(end - from),
                    ..append
                });
            }
            cursor = AppendCursor {
                offset: end,
                position: lines.position,
            };
        }
        self.cursor = Some(cursor);
        Ok(page)
    }

    fn unreadable(&self, part: Part) -> impl Fn(io::Error) -> Failure + use<> {
        let id = self.item.member(part);
        move |error| Failure::local(error).about(&format!("cannot read {id}"))
    }
}

fn mismatch(item: ItemId, part: Part) -> io::Error {
    corrupt(format_args!(
        "{} does not match {}",
        item.member(part),
        item.member(Part::Stream)
    ))
}

#[async_trait(?Send)]
impl SourceStream for ArchivedStream {
    async fn open(&mut self) -> Result<Option<StreamInfo>, Failure> {
        Ok(Some(self.record.info.clone()))
    }

    async fn read(&mut self, offset: u64) -> Result<Bytes, Failure> {
        let piece = self
            .data
            .slice(offset - self.record.info.earliest_offset, PIECE_BYTES as u64);
        piece.to_vec().map(Bytes::from).map_err(self.unreadable(Part::Data))
    }

    async fn appends(&mut self, offset: u64) -> Result<Vec<AppendInfo>, Failure> {
        self.appends_from(offset).map_err(self.unreadable(Part::Appends))
    }

    /// The cursor is a position in the member.
    async fn producers(&mut self, after: &str) -> Result<ProducerPage, Failure> {
        let mut lines = Lines::new(
            self.item.member(Part::Producers),
            &self.producers,
            after.parse().unwrap_or(0),
        );
        let page = std::iter::from_fn(|| lines.read().transpose()).take(PAGE_PRODUCERS_MAX);
        let producers: io::Result<Vec<ProducerInfo>> = page.collect();
        Ok(ProducerPage {
            producers: producers.map_err(self.unreadable(Part::Producers))?,
            next: (lines.position < self.producers.len).then(|| lines.position.to_string()),
        })
    }

    async fn snapshot(&mut self) -> Result<Option<(SnapshotInfo, Bytes)>, Failure> {
        let Some((info, content)) = &self.snapshot else {
            return Ok(None);
        };
        if content.len > LARGE.get_u64() {
            self.turn.take().await;
        }
        let blob = content.to_vec().map_err(self.unreadable(Part::Snapshot))?;
        Ok(Some((info.clone(), blob.into())))
    }
}
