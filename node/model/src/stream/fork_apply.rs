//! The steps of creating and deleting forks, and the deletion of streams, which stay as tombstones while they have
//! forks.

use super::apply::{Evaluation, RowChange, Transition, check_if_match, check_registry_index};
use super::command::{Delete, LifecycleOptions, SequenceHeaders};
use super::content_type::same_content_type;
use super::fork::{
    AddReference, CommitFork, ForkBase, ForkChange, ForkIntent, ForkOp, ForkOutcome, ForkRefusal, ForkRequest, Narrow,
    PendingRelease, PrepareFork, Reference, Token,
};
use super::lifetime::Lifetime;
use super::limits::{FORK_DEPTH_MAX, FORKS_MAX};
use super::name::StreamName;
use super::offset::Offset;
use super::outcome::{Outcome, Refusal};
use super::range_set::{RangeSet, UNBOUNDED};
use super::retention::Retention;
use super::row::{Closing, Cohorts, StreamRow};

impl Evaluation<'_> {
    pub(super) fn fork(self, op: &ForkOp) -> Result<Transition, Refusal> {
        match *op {
            ForkOp::Prepare(ref prepare) => self.prepare_fork(prepare),
            ForkOp::AddReference(ref add) => self.add_reference(add),
            ForkOp::Commit(ref commit) => self.commit_fork(commit, &SequenceHeaders::default()),
            ForkOp::Abort { token } => Ok(self.abort_fork(token)),
            ForkOp::Release { token, incarnation } => Ok(self.release_reference(token, incarnation)),
            ForkOp::Confirm {
                token,
                incarnation,
                reference_index,
            } => Ok(self.confirm_reference(token, incarnation, reference_index)),
            ForkOp::Finish { token } => Ok(self.finish_release(token)),
            ForkOp::Detach { token } => Ok(self.detach(token)),
            ForkOp::Narrow(ref narrow) => Ok(self.narrow_reference(narrow)),
        }
    }

    fn prepare_fork(self, prepare: &PrepareFork) -> Result<Transition, Refusal> {
        if let Some(existing) = self.existing(&prepare.request)? {
            return Ok(existing);
        }
        let intent = ForkIntent {
            fork: self.stream.clone(),
            source: prepare.request.source.clone(),
            incarnation: prepare.incarnation,
            release_pending: false,
        };
        let outcome = ForkOutcome::Prepared { token: self.index };
        Ok(self.with_fork_change(outcome, ForkChange::ForkIntent(self.index, Some(intent))))
    }

    fn add_reference(self, add: &AddReference) -> Result<Transition, Refusal> {
        let added = |reference: &Reference| ForkOutcome::ReferenceAdded {
            reference_index: reference.reference_index,
            earliest: reference.earliest,
        };
        if let Some(reference) = self.state.reference {
            return Ok(self.unchanged(Outcome::Fork(added(reference))));
        }
        let row = self.state.row.ok_or(ForkRefusal::NoSource)?;
        if row.incarnation != add.incarnation {
            return Err(ForkRefusal::IncarnationChanged.into());
        }
        row.check_fork_offset(add.offset)?;
        let reference = Reference {
            source: self.stream.clone(),
            fork: add.fork.clone(),
            reference_index: self.index,
            earliest: row.earliest,
            confirmed: false,
            ranges: None,
        };
        let outcome = added(&reference);
        let change = ForkChange::Reference(add.incarnation, add.token, Some(reference));
        Ok(Transition {
            row: RowChange::Put(StreamRow {
                refs: row.refs + 1,
                ..row.clone()
            }),
            ..self.with_fork_change(outcome, change)
        })
    }

    /// Creates the fork, with the body as its first own bytes.
    pub(super) fn commit_fork(self, commit: &CommitFork, sequence: &SequenceHeaders) -> Result<Transition, Refusal> {
        let CommitFork { request, base, .. } = commit;
        if let Some(row) = self.state.row.filter(|row| row.is_based_on(base.token)) {
            let position = row.position();
            return Ok(self.unchanged(Outcome::Created { position }));
        }
        if let Some(existing) = self.existing(request)? {
            return Ok(existing);
        }
        check_registry_index(self.state.sealed, commit.registry_index)?;
        if self.state.intent != Some(&base.intent(self.stream, false)) {
            return Err(ForkRefusal::IntentGone.into());
        }
        sequence.may_begin()?;
        let tail = Offset(base.offset.0.checked_add(self.body_len).ok_or(Refusal::Full)?);
        let mut row = StreamRow {
            tail: base.offset,
            earliest: commit.earliest,
            closed: request.closed.then(|| sequence.closing()),
            lifetime: commit.lifetime,
            retention: request.retention.or(request.retention_default),
            base: Some(Box::new(base.clone())),
            ..StreamRow::new(self.index, commit.content_type.clone(), self.now_ms)
        };
        if row.tail > row.earliest {
            // For retention, the inherited bytes are one append that arrived just now.
            row.add_mark(self.now_ms);
        }
        row.tail = tail;
        Ok(Transition {
            forks: vec![ForkChange::ForkIntent(base.token, None)],
            ..self.created(row, base.offset, sequence)
        })
    }

    fn abort_fork(self, token: u64) -> Transition {
        let Some(intent) = self.state.intent else {
            return self.unchanged(Outcome::Fork(ForkOutcome::Aborted { pending_release: None }));
        };
        let release = PendingRelease {
            token,
            intent: ForkIntent {
                release_pending: true,
                ..intent.clone()
            },
        };
        let change = release.change();
        let outcome = ForkOutcome::Aborted {
            pending_release: Some(Box::new(release)),
        };
        if intent.release_pending {
            return self.unchanged(Outcome::Fork(outcome));
        }
        self.with_fork_change(outcome, change)
    }

    fn release_reference(self, token: Token, incarnation: u64) -> Transition {
        let released = |pending_release| Outcome::Fork(ForkOutcome::Released { pending_release });
        if self.state.reference.is_none() {
            return self.unchanged(released(None));
        }
        let mut transition = match self.state.row.filter(|row| row.incarnation == incarnation) {
            None => self.unchanged(released(None)),
            Some(row) if row.refs > 1 || !row.is_tombstone => {
                let refs = row.refs.saturating_sub(1);
                self.put(StreamRow { refs, ..row.clone() }, released(None))
            }
            Some(row) => self.delete_row(row, released),
        };
        let change = ForkChange::Reference(incarnation, token, None);
        transition.forks.insert(0, change);
        transition
    }

    /// A reference with another `reference_index` was stored again by a late step; the fork was found under the earlier one.
    fn confirm_reference(self, token: Token, incarnation: u64, reference_index: u64) -> Transition {
        match self.state.reference {
            Some(reference) if reference.reference_index == reference_index && !reference.confirmed => {
                let reference = Reference {
                    confirmed: true,
                    ..reference.clone()
                };
                let change = ForkChange::Reference(incarnation, token, Some(reference));
                self.with_fork_change(ForkOutcome::Confirmed, change)
            }
            _ => self.unchanged(Outcome::Fork(ForkOutcome::Confirmed)),
        }
    }

    fn narrow_reference(self, narrow: &Narrow) -> Transition {
        let is_meant = |reference: &&Reference| reference.reference_index == narrow.reference_index;
        let Some(reference) = self.state.reference.filter(is_meant) else {
            return self.unchanged(Outcome::Fork(ForkOutcome::Confirmed));
        };
        let reference = Reference {
            confirmed: true,
            ranges: Some(reference.narrowed(&narrow.needed)),
            ..reference.clone()
        };
        let change = ForkChange::Reference(narrow.incarnation, narrow.token, Some(reference));
        let mut transition = self.with_fork_change(ForkOutcome::Confirmed, change);
        // Not with the deletion itself, which replicas of earlier versions must apply alike.
        if let Some(row) = self.state.row.filter(|row| row.is_tombstone_with_producers()) {
            let mut row = row.clone();
            (row.producers, row.lifecycle.cohorts) = (0, Cohorts::default());
            row.closed = row.closed.map(|_| Closing { by: None });
            transition.row = RowChange::Put(row);
        }
        transition
    }

    fn finish_release(self, token: u64) -> Transition {
        if self.state.intent.is_some_and(|intent| intent.release_pending) {
            return self.with_fork_change(ForkOutcome::Finished, ForkChange::ForkIntent(token, None));
        }
        self.unchanged(Outcome::Fork(ForkOutcome::Finished))
    }

    fn detach(self, token: u64) -> Transition {
        let outcome = Outcome::Fork(ForkOutcome::Detached);
        let Some(row) = self.state.row.filter(|row| row.is_based_on(token)) else {
            return self.unchanged(outcome);
        };
        let mut row = row.clone();
        if let Some(base) = row.base.take() {
            row.trim(base.offset);
        }
        self.put(row, outcome)
    }

    /// `DELETE`. A stream with forks stays as a tombstone.
    pub(super) fn delete(self, delete: &Delete) -> Result<Transition, Refusal> {
        let row = self.state.row.ok_or(Refusal::NotFound)?;
        check_if_match(delete.if_match.as_ref(), row.position())?;
        if row.refs > 0 {
            return Ok(self.put(row.to_tombstone(), Outcome::Deleted));
        }
        Ok(self.delete_row(row, |pending_release| match pending_release {
            Some(pending_release) => Outcome::Fork(ForkOutcome::Deleted { pending_release }),
            None => Outcome::Deleted,
        }))
    }

    /// Deletes the partial output of a writer, so that another one can create the stream again.
    pub(super) fn discard(self) -> Result<Transition, Refusal> {
        let row = self.state.row.ok_or(Refusal::NotFound)?;
        // An ending is final, also that of a stop which has overtaken this command.
        if row.closed.is_some() {
            let position = row.position();
            return Err(Refusal::Closed { position });
        }
        // A tombstone would keep the name, and readers would wait for a stream that cannot be created.
        if row.refs > 0 {
            return Err(Refusal::HasForks);
        }
        self.delete(&Delete { if_match: None })
    }

    /// Deletes the stream's row. If it is a fork, its source has to release a reference, which `outcome` tells.
    fn delete_row(self, row: &StreamRow, outcome: impl FnOnce(Option<Box<PendingRelease>>) -> Outcome) -> Transition {
        let release = row.pending_release(self.stream);
        Transition {
            row: RowChange::Delete,
            dropped: Some(row.incarnation),
            forks: release.iter().map(|release| release.change()).collect(),
            ..self.unchanged(outcome(release))
        }
    }

    /// The answer to a request for a fork where the stream exists; `None` where it does not.
    fn existing(self, request: &ForkRequest) -> Result<Option<Transition>, Refusal> {
        match self.state.row {
            Some(row) => Ok(Some(
                self.unchanged(row.match_fork_request(request, &self.options.lifecycle)?),
            )),
            None if request.if_match.is_some() => Err(Refusal::IfMatch { position: None }),
            None => Ok(None),
        }
    }

    /// An answer, and the change of an intent or a reference.
    fn with_fork_change(self, outcome: ForkOutcome, change: ForkChange) -> Transition {
        Transition {
            forks: vec![change],
            ..self.unchanged(Outcome::Fork(outcome))
        }
    }
}

impl StreamRow {
    /// The answer to a `PUT` of a fork where this stream exists.
    ///
    /// # Errors
    /// The refusal, if the stream is not the fork that is asked for.
    pub fn match_fork_request(&self, request: &ForkRequest, options: &LifecycleOptions) -> Result<Outcome, Refusal> {
        if self.is_tombstone {
            return Err(Refusal::Gone);
        }
        let position = self.position();
        let content_type = self.content_type.clone();
        let same_type = |requested: &String| same_content_type(requested, &content_type);
        let same = self
            .base
            .as_ref()
            .is_some_and(|base| base.matches(request, self.lifetime))
            && request.content_type.as_ref().is_none_or(same_type)
            && position.closed == request.closed
            && self.lifecycle.matches(options)
            && request.retention.or(self.retention) == self.retention;
        if !same {
            return Err(Refusal::Conflict { position, content_type });
        }
        check_if_match(request.if_match.as_ref(), position)?;
        Ok(Outcome::Exists { position, content_type })
    }

    /// Checks that a fork may begin with the bytes below this offset.
    ///
    /// # Errors
    /// The refusal, if it may not.
    pub fn check_fork_offset(&self, offset: Offset) -> Result<(), ForkRefusal> {
        let Self { tail, earliest, .. } = *self;
        match offset {
            _ if self.is_tombstone => Err(ForkRefusal::SourceGone),
            offset if offset > tail => Err(ForkRefusal::BeyondTail { tail }),
            offset if offset < earliest => Err(ForkRefusal::Trimmed { earliest }),
            _ if self.refs >= FORKS_MAX || self.depth() >= FORK_DEPTH_MAX => Err(ForkRefusal::TooMany),
            _ => Ok(()),
        }
    }

    /// How many streams it is based on.
    #[must_use]
    pub fn depth(&self) -> u32 {
        self.base.as_ref().map_or(0, |base| base.depth)
    }

    /// Whether it is the fork of this token.
    #[must_use]
    pub fn is_based_on(&self, token: u64) -> bool {
        self.base.as_ref().is_some_and(|base| base.token == token)
    }

    /// The bytes that its own readers and future forks can read, including later appends.
    #[must_use]
    pub fn readable(&self) -> RangeSet {
        match self.is_tombstone {
            true => RangeSet::default(),
            false => (self.earliest..UNBOUNDED).into(),
        }
    }

    /// Whether it is a source that may have bytes which only forks can read.
    #[must_use]
    pub fn is_retained_by_forks(&self) -> bool {
        self.refs > 0 && (self.is_tombstone || self.earliest > Offset(0))
    }

    /// Whether it is deleted, but still has the ids of producers, which no fork inherits. A [`Narrow`] removes them.
    #[must_use]
    pub fn is_tombstone_with_producers(&self) -> bool {
        let has_closer = self.closed.as_ref().is_some_and(|closing| closing.by.is_some());
        self.is_tombstone && (self.producers > 0 || self.lifecycle.cohorts != Cohorts::default() || has_closer)
    }

    /// The row that is kept for the forks of a deleted or expired stream. It never expires.
    pub(super) fn to_tombstone(&self) -> Self {
        Self {
            is_tombstone: true,
            lifetime: Lifetime::Forever,
            deadline_key_ms: None,
            retention: Retention::default(),
            marks: Vec::new(),
            last_seq: None,
            ..self.clone()
        }
    }

    /// For a fork of this name: the reference that is to be released when it is deleted.
    pub(super) fn pending_release(&self, stream: &StreamName) -> Option<Box<PendingRelease>> {
        let base = self.base.as_ref()?;
        Some(Box::new(PendingRelease {
            token: base.token,
            intent: base.intent(stream, true),
        }))
    }
}

impl ForkBase {
    /// Whether a fork with this base and lifetime is the one that is asked for.
    fn matches(&self, request: &ForkRequest, lifetime: Lifetime) -> bool {
        let same_lifetime = match request.lifetime {
            Some(requested) => requested == lifetime,
            None => !self.has_own_lifetime,
        };
        self.source == request.source
            && request.offset.is_none_or(|offset| offset == self.fork_offset)
            && self.sub == request.sub
            && same_lifetime
    }

    /// The intent of the fork with this base.
    fn intent(&self, fork: &StreamName, release_pending: bool) -> ForkIntent {
        ForkIntent {
            fork: fork.clone(),
            source: self.source.clone(),
            incarnation: self.incarnation,
            release_pending,
        }
    }
}

impl PendingRelease {
    /// Stores its intent.
    pub(super) fn change(&self) -> ForkChange {
        ForkChange::ForkIntent(self.token, Some(self.intent.clone()))
    }
}
