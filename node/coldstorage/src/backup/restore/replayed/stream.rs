//! A stream of a replayed backup, including what it inherits as a fork.

use std::sync::Arc;
use std::{fmt, io};

use bytes::Bytes;
use node_model::stream::copy::{AppendInfo, ProducerPage};
use node_model::stream::{IncarnationToken, Offset, StreamName, StreamRow};
use node_raftstore::replication::{ReadError, RetentionGuard};

use super::{History, Part};
use crate::backup::restore::RestoreError;

/// A state that a stream once had.
#[derive(Clone)]
pub struct PastStream {
    pub name: StreamName,
    pub row: Arc<StreamRow>,
    pub(super) part: Part,
    held: Option<Arc<Held>>,
}

/// What a deletion would remove.
struct Held {
    /// Each page with its cursor.
    producers: Vec<(String, ProducerPage)>,
    _bytes: Vec<RetentionGuard>,
}

impl fmt::Debug for PastStream {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} (incarnation {})", self.name, self.row.incarnation)
    }
}

impl PastStream {
    /// A stream that is readable until the replay changes it.
    pub(in crate::backup::restore) fn new(part: &Part, name: &StreamName, row: Arc<StreamRow>) -> Self {
        Self {
            name: name.clone(),
            row,
            part: part.clone(),
            held: None,
        }
    }

    /// The present state of a stream or tombstone, which stays readable whatever is replayed next.
    pub(super) fn hold(part: &Part, name: &StreamName) -> io::Result<Option<Self>> {
        let Some((row, _bytes)) = part.view.hold(name)? else {
            return Ok(None);
        };
        let mut stream = Self::new(part, name, row);
        let (mut producers, mut next) = (Vec::new(), Some(String::new()));
        while let Some(cursor) = next {
            let page = stream.producers(&cursor)?;
            next = page.next.clone();
            producers.push((cursor, page));
        }
        stream.held = Some(Arc::new(Held { producers, _bytes }));
        Ok(Some(stream))
    }

    /// Whether a row of its name is of the same incarnation. After a rollback, the log index alone can repeat.
    #[must_use]
    pub fn is_incarnation(&self, row: &StreamRow) -> bool {
        (row.incarnation, row.created_ms) == (self.row.incarnation, self.row.created_ms)
    }

    /// Whether it is the result of an undo of that stream.
    #[must_use]
    pub fn is_copy_of(&self, original: &Self) -> bool {
        let token = || u64::from(IncarnationToken::of(&original.name, &original.row, original.restores()));
        self.name == original.name
            && self
                .row
                .origin
                .as_ref()
                .is_some_and(|origin| origin.source.incarnation == token())
    }

    /// The number of the cluster's last restore, as in the incarnation token that it had.
    #[must_use]
    pub fn restores(&self) -> u64 {
        self.part.view.history().map_or(0, |history| history.restores)
    }

    /// A page of its producers. The first cursor is empty.
    ///
    /// # Errors
    /// If the scratch index fails.
    pub fn producers(&self, cursor: &str) -> io::Result<ProducerPage> {
        let page = match &self.held {
            Some(held) => held
                .producers
                .iter()
                .find(|(at, _)| at == cursor)
                .map(|(_, page)| page.clone()),
            None => self.part.view.producers(&self.name, cursor)?.map(|(_, page)| page),
        };
        Ok(page.unwrap_or_default())
    }

    /// The data of its snapshot; empty without one.
    ///
    /// # Errors
    /// If it is missing or corrupt.
    pub async fn snapshot(&self) -> Result<Bytes, RestoreError> {
        let mut data = Vec::new();
        while let Some(snapshot) = self
            .row
            .snapshot
            .as_ref()
            .filter(|snapshot| (data.len() as u64) < snapshot.len)
        {
            let (from, to) = (Offset(data.len() as u64), Offset(snapshot.len));
            data.extend(self.part.view.read(snapshot.blob, from, to).await?.concat());
        }
        Ok(data.into())
    }
}

impl History {
    /// Up to about a MiB of a stream. Empty at its tail.
    ///
    /// # Errors
    /// If the data is missing or corrupt.
    pub async fn read(&self, stream: &PastStream, from: Offset) -> Result<Bytes, RestoreError> {
        if from >= stream.row.tail {
            return Ok(Bytes::new());
        }
        let (PastStream { row, part, .. }, to) = self.owner(stream, from)?;
        Ok(part.view.read(row.incarnation, from, to).await?.concat().into())
    }

    /// The next appends of a stream. Empty at its tail.
    ///
    /// # Errors
    /// If the data is missing.
    pub fn appends(&self, stream: &PastStream, from: Offset) -> Result<Vec<AppendInfo>, RestoreError> {
        if from >= stream.row.tail {
            return Ok(Vec::new());
        }
        let (PastStream { row, part, .. }, to) = self.owner(stream, from)?;
        Ok(part.view.appends(row.incarnation, from, to, row.written_ms)?)
    }

    /// The stream that stores the byte at an offset, and the end of what it contributes.
    fn owner(&self, stream: &PastStream, at: Offset) -> Result<(PastStream, Offset), RestoreError> {
        let (mut owner, mut to) = (stream.clone(), stream.row.tail);
        while let Some(base) = owner.row.base.clone().filter(|base| at < base.offset) {
            let mut candidates = Vec::new();
            for part in self.parts_of(self.group_of(&base.source)) {
                let row = part.view.row(&base.source).map_err(RestoreError::Index)?;
                candidates.extend(row.map(|row| PastStream::new(part, &base.source, row)));
            }
            let held = self.sources.get(&(base.source.clone(), base.incarnation));
            // A source that has outlived the fork may have lost the byte since, so those that are held come first.
            let source = held
                .into_iter()
                .flatten()
                .chain(&candidates)
                .find(|PastStream { row, part, .. }| {
                    (part.generation, row.incarnation) == (stream.part.generation, base.incarnation)
                        && (at < row.inherited() || part.view.time_at(row.incarnation, at).is_ok())
                });
            (owner, to) = (source.ok_or(ReadError::Gone)?.clone(), to.min(base.offset));
        }
        Ok((owner, to))
    }
}
