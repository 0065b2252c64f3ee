//! Decides what happens to a stream that the destination has already. Nothing here writes, so plans and dry runs make
//! the same decisions as the transfer.

use node_dataplane::copy_api::{CopyStatus, ProducerInfo};

use crate::{
    Failure, SourceStream, StreamInfo, conflict, lineage,
    relation::{self, Relation},
    server_stream::ServerStream,
};

/// How existing streams are treated.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Mode {
    /// They must not have anything that the source lacks.
    Copy,
    /// They are trimmed or replaced to match the source.
    Mirror,
    /// The source is a past state, so they may have continued.
    Import,
}

pub(crate) enum Action {
    Create,
    Extend(Extension),
    /// Delete and create it. The reason continues "the destination".
    Replace(String),
}

/// What an existing stream lacks. The default is nothing.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Extension {
    pub(crate) retention: bool,
    /// The source's retention would delete data that only a mirror may delete. Other modes keep the existing one.
    pub(crate) has_stricter_retention: bool,
    /// Data, or the close.
    pub(crate) data: bool,
    /// Producers, `Stream-Seq` or the idle timeout.
    pub(crate) writers: bool,
    pub(crate) snapshot: bool,
    pub(crate) trim: bool,
    /// The record by which the next run can skip it. Writing that also restarts its TTL and idle timeout.
    pub(crate) origin: bool,
    /// A comparison of the snapshots, which have the same offset.
    pub(crate) snapshot_check: bool,
}

impl Extension {
    pub(crate) fn is_change(&self) -> bool {
        self.retention || self.data || self.writers || self.snapshot || self.trim
    }
}

/// An opened source, and the opened stream with its name at the destination.
pub(crate) struct Comparison<'a, 'r> {
    pub(crate) source: &'a mut dyn SourceStream,
    pub(crate) info: &'a StreamInfo,
    pub(crate) existing: &'a mut ServerStream<'r>,
    pub(crate) mode: Mode,
    /// Whether it is an import from a backup.
    pub(crate) is_undo: bool,
    /// Whether a mirror may also replace what has not come from its source.
    pub(crate) moves_back: bool,
    pub(crate) verify: bool,
    pub(crate) has_history: bool,
}

impl Comparison<'_, '_> {
    /// # Errors
    /// A conflict, if the mode does not permit what would be necessary.
    pub(crate) async fn decide(mut self) -> Result<Action, Failure> {
        if let Some(reason) = self.obsolescence() {
            if self.mode == Mode::Mirror {
                return self.replace(reason);
            }
            if !self.has_unique_data().await? {
                return Ok(Action::Replace(reason.to_owned()));
            }
            let remedy = match self.mode {
                Mode::Import => "choose another name with --as, or delete it",
                _ => "choose another name, or replace it with --mirror",
            };
            return Err(conflict(format!(
                "the destination {reason}, and the source cannot restore its data: {remedy}"
            )));
        }
        let (theirs, is_copy) = (self.existing.info.clone(), self.is_copy());
        let relation = relation::relate(
            (&mut *self.source, self.info),
            (&mut *self.existing, &theirs),
            is_copy,
            self.verify,
        )
        .await?;
        let lacks_data = relation == Relation::Prefix && self.lacks_data().await?;
        if !matches!(relation, Relation::Differs(_)) && self.is_in_use(lacks_data) {
            let remedy = match self.mode {
                Mode::Import => "choose another name with --as",
                _ => "choose another name",
            };
            return Err(conflict(format!(
                "the destination is in use by another writer: {remedy}, or delete it"
            )));
        }
        match (relation, self.mode) {
            (Relation::Prefix, _) => self.extension(lacks_data).await.map(Action::Extend),
            (Relation::Ahead, Mode::Import) => Ok(Action::Extend(Extension::default())),
            // Also with `--mirror`: clients have probably moved there already, or the direction is wrong.
            (Relation::Ahead, _) => Err(conflict(
                "the destination has later writes than the source: to discard them, delete it",
            )),
            (Relation::Differs(reason), Mode::Mirror) => self.replace(&reason),
            (Relation::Differs(reason), Mode::Copy) if self.is_replaceable() => Err(conflict(format!(
                "the destination {reason}: choose another name, or replace it with --mirror"
            ))),
            (Relation::Differs(reason), Mode::Copy) => Err(conflict(format!(
                "the destination {reason}: choose another name, or delete it"
            ))),
            (Relation::Differs(reason), Mode::Import) => Err(conflict(format!(
                "the destination {reason}: choose another name with --as, or delete it"
            ))),
        }
    }

    /// Whether all that a replacement would delete has come from the source's cluster.
    fn is_replaceable(&self) -> bool {
        let is_empty = self.is_blank() && self.existing.info.snapshot_offset.is_none();
        self.moves_back || is_empty || lineage::is_unmodified_copy_from(self.existing.origin, self.info.cluster)
    }

    fn replace(&self, reason: &str) -> Result<Action, Failure> {
        match self.is_replaceable() {
            true => Ok(Action::Replace(reason.to_owned())),
            false => Err(conflict(format!(
                "the destination {reason}, and has data that is not from the source: choose another name, or delete it"
            ))),
        }
    }

    /// Whether a stream that agrees with the source as far as both go nevertheless belongs to another writer. That
    /// writer would find the source's data before its own, and the source's producers would make its appends
    /// duplicates.
    fn is_in_use(&self, lacks_data: bool) -> bool {
        let (ours, theirs, origin) = (self.info, &self.existing.info, self.existing.origin);
        let writers = ours.writer.as_ref().zip(theirs.writer.as_ref());
        let has_no_client = lineage::sole_source(self.existing.version().and_then(|it| it.origin)).is_some();
        if lacks_data && writers.is_some() && !has_no_client && theirs.stream_seq() > ours.stream_seq() {
            return true;
        }
        // An interruption leaves a blank stream, or a copy.
        if self.mode != Mode::Import || self.is_blank() || self.is_copy() {
            return false;
        }
        let is_descendant = origin.is_some_and(|origin| Some(origin.source.incarnation) == ours.token());
        // A restore and a copy with history change the incarnation, but not the time of creation.
        let has_same_creation = writers.is_some_and(|(ours, theirs)| ours.created_at_ms == theirs.created_at_ms);
        if !lacks_data {
            // Nothing is written, but an undo must not pass another stream off as the deleted one.
            let is_related = is_descendant || has_same_creation || ours.token() == theirs.token();
            return self.is_undo && writers.is_some() && !is_related;
        }
        if lineage::sole_source(origin).is_some() {
            return self.is_undo && !has_same_creation;
        }
        if !self.is_undo && (ours.token().is_none() || theirs.writer.is_none()) {
            // With another server or an earlier version, this may be the result of an interrupted run.
            return theirs.stream_seq().is_some();
        }
        // Only the stream itself is continued, after a restore to an earlier state that nobody has written to since.
        let is_older = writers.is_some_and(|(ours, theirs)| theirs.last_write_at_ms < ours.last_write_at_ms);
        is_descendant || !has_same_creation || !is_older
    }

    /// Whether a prefix of the source lacks data, or the close.
    async fn lacks_data(&mut self) -> Result<bool, Failure> {
        let (ours, theirs) = (self.info, &self.existing.info);
        let has_more = match ours.tail_offset {
            Some(tail) => tail > theirs.tail(),
            None => !self.source.read(theirs.tail()).await?.is_empty(),
        };
        Ok(has_more || ours.closed != theirs.closed)
    }

    /// Whether all its data has come from this incarnation of the source.
    fn is_copy(&self) -> bool {
        lineage::sole_source(self.existing.origin).is_some_and(|source| Some(source) == self.info.token())
    }

    /// Whether neither a client nor a copy has written to it. A producer without data has a claim, and so a
    /// `Stream-Seq`.
    fn is_blank(&self) -> bool {
        let theirs = &self.existing.info;
        theirs.is_empty() && !theirs.closed && theirs.stream_seq().is_none() && self.status().is_none()
    }

    fn status(&self) -> Option<CopyStatus> {
        Some(self.existing.origin?.status)
    }

    /// Whether replacing a copy would delete data or a snapshot that the source does not have.
    async fn has_unique_data(&mut self) -> Result<bool, Failure> {
        let (ours, theirs) = (self.info, &self.existing.info);
        let starts_earlier = !theirs.is_empty() && theirs.earliest_offset < ours.earliest_offset;
        if starts_earlier || theirs.snapshot_offset > ours.snapshot_offset {
            return Ok(true);
        }
        if theirs.snapshot_offset.is_none() || theirs.snapshot_offset < ours.snapshot_offset {
            return Ok(false);
        }
        // A client that publishes a snapshot leaves the status of the copy unchanged.
        let (wanted, present) = (self.source.snapshot().await?, self.existing.snapshot().await?);
        Ok(wanted.map(|(_, blob)| blob) != present.map(|(_, blob)| blob))
    }

    /// Why a copy that no client has written to cannot be continued.
    fn obsolescence(&self) -> Option<&'static str> {
        let (ours, theirs) = (self.info, &self.existing.info);
        // A run that is interrupted before its first write leaves no origin.
        let is_blank = self.is_blank() && theirs.snapshot_offset.is_none();
        let has_same_settings = theirs.content_type == ours.content_type
            && theirs.retention == ours.retention
            && (theirs.ttl_seconds, &theirs.expires_at) == (ours.ttl_seconds, &ours.expires_at);
        if self.mode == Mode::Copy && is_blank && has_same_settings && theirs.tail() < ours.earliest_offset {
            return Some("is empty, and starts before the source");
        }
        lineage::sole_source(self.existing.origin)?;
        if !self.is_copy() {
            // Equal data may have another history. A restore changes the incarnation, but not the time of creation.
            let created = |info: &StreamInfo| Some(info.writer.as_ref()?.created_at_ms);
            let is_recreated = self.has_history && created(ours) != created(theirs);
            return (is_recreated && self.mode == Mode::Mirror).then_some("is a copy of another stream");
        }
        // Only a snapshot permits a trim, so without one the gap is due to retention.
        let is_retention =
            !ours.retention.is_none() && ours.retention == theirs.retention && ours.snapshot_offset.is_none();
        if theirs.tail() < ours.earliest_offset && is_retention {
            return Some("ends before the data that the source has retained");
        }
        let has_continued = ours.tail() > theirs.tail()
            || match ours.closed {
                true => ours.close_reason != theirs.close_reason,
                // A past state does not show that the writer is still alive.
                false => self.mode != Mode::Import,
            };
        (self.status() == Some(CopyStatus::Abandoned) && has_continued && ours.tail() >= theirs.tail())
            .then_some("was closed by its idle timeout")
    }

    /// What a prefix of the source lacks.
    async fn extension(&mut self, data: bool) -> Result<Extension, Failure> {
        let (ours, theirs) = (self.info, self.existing.info.clone());
        let source_origin = self.source.version().and_then(|version| version.origin);
        let is_original = ours.incarnation == theirs.incarnation
            || source_origin.is_some_and(|origin| Some(origin.source.incarnation) == theirs.token());
        // An interruption leaves an empty stream. One that others have written keeps its settings.
        let is_blank = self.is_blank() && !is_original;
        let is_own = self.is_copy() || is_blank || self.mode == Mode::Mirror;
        // A past state says nothing about how long its data is wanted now.
        let has_more_to_lose = self.mode == Mode::Import || theirs.earliest_offset < ours.earliest_offset;
        let is_stricter = ours.retention.is_stricter_than(theirs.retention) && !theirs.is_empty() && has_more_to_lose;
        let mut extension = Extension {
            retention: is_own && ours.retention != theirs.retention && (!is_stricter || self.mode == Mode::Mirror),
            has_stricter_retention: is_own && is_stricter,
            data,
            snapshot: ours.snapshot_offset > theirs.snapshot_offset,
            snapshot_check: (self.verify || !self.is_copy())
                && ours.snapshot_offset.is_some()
                && ours.snapshot_offset == theirs.snapshot_offset,
            // Without a snapshot, the source was trimmed by retention, which the copy has too.
            trim: self.mode == Mode::Mirror
                && theirs.earliest_offset < ours.earliest_offset
                && ours.snapshot_offset.max(theirs.snapshot_offset) >= Some(ours.earliest_offset),
            ..Extension::default()
        };
        if self.has_history && is_own && !data {
            let (wanted, present) = (self.source.producers("").await?, self.existing.producers("").await?);
            let is_present = |wanted: &ProducerInfo| {
                let mut present = present.producers.iter();
                present.any(|one| one.id == wanted.id && (one.epoch, one.seq) >= (wanted.epoch, wanted.seq))
            };
            let settings = |info: &StreamInfo| {
                let idle_timeout = info.writer.as_ref().map(|writer| writer.idle_timeout_seconds);
                (info.stream_seq().map(str::to_owned), idle_timeout)
            };
            extension.writers = settings(ours) != settings(&theirs) || !wanted.producers.iter().all(is_present);
            extension.origin = match (self.source.version(), self.existing.version()) {
                (Some(source), Some(existing)) => !existing.is_current_copy_of(source),
                _ => self.status() != Some(CopyStatus::Complete) || wanted.next.is_some(),
            };
        }
        Ok(extension)
    }
}
