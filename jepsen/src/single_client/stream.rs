//! The model of one stream: its data, retention and expiry.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::{Kind, LastUse, Moment, STABLE_NS, Span};
use crate::history::{History, NewStream, Policy, Producer, Source, Write};

/// The age beyond which data must be deleted: a stream can exceed its age limit by an eighth.
pub(crate) fn max_age_ms(age_s: u32) -> u64 {
    u64::from(age_s) * 1125
}

/// The bytes of one append, or what a fork began with.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Piece {
    pub(crate) start: u64,
    pub(crate) bytes: Vec<u8>,
    at: Span,
}

impl Piece {
    pub(crate) fn end(&self) -> u64 {
        self.start + self.bytes.len() as u64
    }
}

/// An append. A fork inherits those of its source, cut at the fork offset.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Appended {
    pub(crate) end: u64,
    /// The event that stored it.
    pub(crate) event: u32,
    /// The stream that it was sent to.
    pub(super) name: Arc<str>,
    pub(super) at: Span,
}

/// A stream, or what is left of a deleted one that has forks.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Stream {
    /// The event that created it.
    pub(crate) id: u32,
    /// Its incarnation token, once a response has shown it.
    pub(crate) token: Option<u64>,
    /// It is deleted or expired, and may be kept for its forks.
    pub(crate) is_deleted: bool,
    /// Whether a fork was ever asked for.
    pub(super) was_source: bool,
    pub(crate) content_type: String,
    /// Whether it has a `+json` type and holds messages.
    pub(crate) json_mode: bool,
    pub(crate) closed: bool,
    pub(super) closed_by: Option<Producer>,
    /// `None` if it is open or complete.
    pub(super) close_reason: Option<String>,
    pub(super) idle_s: Option<u32>,
    /// The latest request that has restarted its idle timeout.
    active: Span,
    pub(crate) ttl_s: Option<u32>,
    pub(super) expires_ms: Option<u64>,
    pub(super) keeps: Policy,
    /// For a fork: what it was made of, and the stream by its event.
    pub(super) base: Option<(Source, u32)>,
    /// Where the data of its source ends.
    pub(super) inherited: u64,
    /// Whether a fork was given a lifetime of its own.
    pub(super) has_own_lifetime: bool,
    /// It begins here, or later if it may have forgotten more.
    pub(crate) earliest: u64,
    /// Where it may begin because of the retention of its source, or because of an earlier policy.
    pub(super) may_begin_at: Vec<u64>,
    /// An append has deleted the data before this offset, because of its age.
    overdue: u64,
    pub(crate) pieces: Vec<Arc<Piece>>,
    pub(crate) appends: Vec<Appended>,
    pub(crate) tail: u64,
    pub(crate) seq: Option<String>,
    pub(crate) producers: BTreeMap<String, (u64, u64)>,
    /// The tails after the appends of each transient producer.
    pub(super) tails_after: BTreeMap<String, Vec<u64>>,
    /// The newest snapshot.
    pub(crate) snapshot: Option<(u64, Arc<Vec<u8>>)>,
    pub(super) snapshot_type: String,
    /// Whether the server has certainly recorded that it had a snapshot.
    pub(super) records_snapshot: bool,
    /// Whether a snapshot was ever published.
    pub(crate) had_snapshot: bool,
    /// Snapshots allow to delete what lies before this.
    pub(super) covered: u64,
    /// The latest request that has certainly renewed its TTL.
    used: Span,
}

impl Stream {
    /// A new stream without bytes.
    pub(crate) fn new(id: u32, options: &NewStream, at: Span) -> Self {
        Self {
            id,
            content_type: options.write.content_type.clone(),
            ttl_s: options.ttl_s,
            expires_ms: options.expires_ms,
            keeps: options.keeps,
            has_own_lifetime: options.ttl_s.is_some() || options.expires_ms.is_some(),
            used: at,
            ..Self::default()
        }
    }

    /// Whether it equals the other, except that its writes may have taken effect later. It then permits all that the other does.
    ///
    /// An indeterminate write is tried again before each request. Without this, each try would be a state of its own.
    pub(super) fn subsumes(&self, other: &Self) -> bool {
        let covers = |(own, theirs): (Span, Span)| own.began_ns == theirs.began_ns && own.ended_ns >= theirs.ended_ns;
        self.spans().zip(other.spans()).all(covers)
            && (self == other || !self.spans().eq(other.spans()) && self.without_spans() == other.without_spans())
    }

    fn spans(&self) -> impl Iterator<Item = Span> {
        let pieces = self.pieces.iter().map(|piece| piece.at);
        pieces
            .chain(self.appends.iter().map(|append| append.at))
            .chain([self.used, self.active])
    }

    fn without_spans(&self) -> Self {
        let mut stream = self.clone();
        let pieces = stream.pieces.iter_mut().map(|piece| &mut Arc::make_mut(piece).at);
        let appends = stream.appends.iter_mut().map(|append| &mut append.at);
        for span in pieces.chain(appends).chain([&mut stream.used, &mut stream.active]) {
            *span = Span::default();
        }
        stream
    }

    /// The options with which it would be found again.
    pub(crate) fn as_created(&self) -> NewStream {
        let is_own = self.has_own_lifetime || self.base.is_none();
        NewStream {
            ttl_s: self.ttl_s.filter(|_| is_own),
            expires_ms: self.expires_ms.filter(|_| is_own),
            keeps: self.keeps,
            source: self.base.as_ref().map(|(source, _)| source.clone()),
            write: Write {
                content_type: self.content_type.clone(),
                close: self.closed,
                ..Write::default()
            },
        }
    }

    pub(crate) fn kind(&self) -> Kind {
        if self.json_mode {
            Kind::Json
        } else {
            Kind::of(&self.content_type)
        }
    }

    /// Renews the TTL. A write that takes effect late never shortens it.
    pub(super) fn renew(&mut self, request: Span) {
        if self.ttl_s.is_some() && request.began_ns >= self.used.began_ns {
            self.used = request;
        }
    }

    /// Renews the TTL, and restarts the idle timeout.
    pub(super) fn keep_alive(&mut self, request: Span) {
        self.renew(request);
        if self.idle_s.is_some() && request.began_ns >= self.active.began_ns {
            self.active = request;
        }
    }

    /// Whether its idle timeout may have closed it.
    pub(super) fn may_be_abandoned(&self, until_ns: u64, clocks: &History) -> bool {
        let has_passed = |idle_s| clocks.may_have_passed(self.active, until_ns, u64::from(idle_s) * 1000);
        !self.closed && !self.is_deleted && self.idle_s.is_some_and(has_passed)
    }

    pub(super) fn push(&mut self, bytes: Vec<u8>, at: Span) {
        if !bytes.is_empty() {
            let start = self.tail;
            self.tail += bytes.len() as u64;
            self.pieces.push(Arc::new(Piece { start, bytes, at }));
        }
    }

    /// The bytes between two offsets.
    pub(crate) fn slice(&self, from: u64, to: u64) -> Vec<u8> {
        let mut out = Vec::new();
        for piece in self
            .pieces
            .iter()
            .filter(|piece| piece.end() > from && piece.start < to)
        {
            let (begin, end) = (from.max(piece.start), to.min(piece.end()));
            out.extend_from_slice(&piece.bytes[(begin - piece.start) as usize..(end - piece.start) as usize]);
        }
        out
    }

    /// Whether an offset lies inside a message of a JSON stream.
    pub(super) fn splits_a_message(&self, at: u64) -> bool {
        self.kind() == Kind::Json && self.earliest < at && at < self.tail && self.slice(at - 1, at) != b"\n"
    }

    /// Whether it may have expired.
    pub(super) fn may_have_expired(&self, until_ns: u64, clocks: &History) -> bool {
        let by_ttl = |ttl_s| clocks.may_have_passed(self.used, until_ns, u64::from(ttl_s) * 1000);
        self.ttl_s.is_some_and(by_ttl) || self.expires_ms.is_some_and(|ms| clocks.may_have_shown(until_ns, ms))
    }

    /// Whether time alone may have deleted any of the data that it is known to have.
    pub(super) fn may_be_due(&self, until_ns: u64, clocks: &History) -> bool {
        let mut retained = self.pieces.iter().filter(|piece| piece.end() > self.earliest);
        let by_age = |age_s| retained.any(|piece| clocks.may_have_passed(piece.at, until_ns, u64::from(age_s) * 1000));
        self.keeps.age_s.is_some_and(by_age) || self.may_have_expired(until_ns, clocks)
    }

    /// Whether it must have expired before a call.
    pub(super) fn must_have_expired(&self, used: LastUse, call: Span, clocks: &History) -> bool {
        // The close by an idle timeout renews the TTL once more. The third lifetime covers the slack of the second.
        let lifetimes = if self.idle_s.is_some() { 3 } else { 1 };
        let by_ttl = |ttl_s: u32| used.has_elapsed(ttl_s.saturating_mul(lifetimes), call, clocks);
        self.ttl_s.is_some_and(by_ttl) || self.expires_ms.is_some_and(|ms| clocks.must_show(call, ms))
    }

    /// Changes the retention.
    pub(super) fn set_retention(&mut self, keeps: Policy, change: &Moment<'_>) {
        self.may_begin_at = self.possible_beginnings(change.span.ended_ns, change.clocks);
        self.keeps = keeps;
        self.delete_overdue(change.span, change.clocks);
    }

    /// Applies retention by age, as every append does.
    pub(super) fn delete_overdue(&mut self, append: Span, clocks: &History) {
        self.overdue = self.overdue_during(append, clocks);
    }

    /// The end of the data that exceeds the age limit by more than an eighth, on all clocks throughout a period.
    fn overdue_during(&self, period: Span, clocks: &History) -> u64 {
        let Some(age_s) = self.keeps.age_s else { return 0 };
        let limit_ms = max_age_ms(age_s);
        let retained = self.pieces.iter().filter(|piece| piece.end() > self.overdue);
        let overdue = retained.take_while(|piece| clocks.must_have_passed(piece.at.ended_ns, period, limit_ms));
        overdue.last().map_or(self.overdue, |piece| piece.end())
    }

    /// Whether the data at `start` must have been deleted by age before a read: by an append, or in the background on a stable cluster.
    pub(super) fn is_too_old(&self, start: u64, read: &Moment<'_>) -> bool {
        let before = Span {
            began_ns: read.span.began_ns.saturating_sub(STABLE_NS),
            ended_ns: read.span.began_ns,
        };
        start < self.overdue || (read.is_stable && start < self.overdue_during(before, read.clocks))
    }

    /// Whether the data from `start` on exceeds the size limit by more than an eighth and one append.
    pub(super) fn is_too_large(&self, start: u64) -> bool {
        let oldest = self.pieces.iter().find(|piece| piece.end() > start);
        let exceeds = |(bytes, oldest): (u64, &Arc<Piece>)| self.tail - oldest.end() >= bytes + bytes / 8;
        self.keeps.bytes.zip(oldest).is_some_and(exceeds)
    }

    /// Whether everything before an offset may be gone.
    pub(super) fn may_forget(&self, upto: u64, until_ns: u64, clocks: &History) -> bool {
        let Policy { age_s, bytes } = self.keeps;
        let is_forgotten = |piece: &Arc<Piece>| {
            piece.end() == upto
                && (bytes.is_some_and(|bytes| self.tail - upto >= bytes)
                    || age_s.is_some_and(|age_s| clocks.may_have_passed(piece.at, until_ns, u64::from(age_s) * 1000)))
        };
        upto <= self.earliest.max(self.covered)
            || self.may_begin_at.contains(&upto)
            || self.pieces.iter().any(is_forgotten)
    }

    /// Takes note that it begins at an offset.
    pub(super) fn forget(&mut self, upto: u64) {
        self.earliest = self.earliest.max(upto);
        if self.snapshot.as_ref().is_some_and(|(at, _)| *at < self.earliest) {
            self.snapshot = None;
        }
    }

    /// Takes note of the earliest offset that a response shows, if the data before it may be gone.
    pub(super) fn may_have_forgotten(&mut self, earliest: Option<u64>, moment: &Moment<'_>) {
        if let Some(earliest) = earliest.filter(|at| self.may_forget(*at, moment.span.ended_ns, moment.clocks)) {
            self.forget(earliest);
        }
    }

    /// The appends that a fork at this offset inherits.
    pub(super) fn appends_before(&self, at: u64) -> Vec<Appended> {
        let (mut start, mut inherited) = (0, Vec::new());
        for append in &self.appends {
            if start < at {
                let end = append.end.min(at);
                inherited.push(Appended { end, ..append.clone() });
            }
            start = append.end;
        }
        inherited
    }

    /// Where it may begin by now.
    pub(super) fn possible_beginnings(&self, until_ns: u64, clocks: &History) -> Vec<u64> {
        let ends = self.pieces.iter().map(|piece| piece.end());
        let all = ends
            .chain(self.may_begin_at.iter().copied())
            .chain([self.earliest, self.covered]);
        let possible = all.filter(|upto| *upto >= self.earliest && self.may_forget(*upto, until_ns, clocks));
        possible.collect::<BTreeSet<u64>>().into_iter().collect()
    }
}
