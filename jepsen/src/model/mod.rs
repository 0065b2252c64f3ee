//! Sequential specification of one stream, of constant size whatever the stream contains.
//!
//! The content is a hash ([`Content`]). The tail is calculated where offsets are bytes, and learned from answers where they are opaque. A
//! refusal is valid if the reason it gives is true; which of several true reasons a server gives is left to conformance tests. A write of
//! unknown outcome may take effect at any time, or never.

use std::sync::Arc;

use crate::history::{Refusal, Stored};
use crate::record::{Content, Tag, mix};

mod translation;

pub use translation::Calls;

/// The state of a stream. Equal states behave alike for ever.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StreamState {
    exists: bool,
    pub(crate) content: Content,
    /// `None` while offsets are opaque and no answer has contained it.
    tail: Option<u64>,
    /// The entity tag of this state, if an answer has contained it.
    etag: Option<u32>,
    closed: bool,
    closed_by: Option<ProducerSeq>,
    content_type: u32,
    /// The TTL and expiry time that it was created with, as a number.
    lifetime: u32,
    /// The last `Stream-Seq`, as its rank among all in the history.
    seq: Option<u32>,
    /// The last append of each producer, sorted. Shared, because most steps don't change it.
    producers: Arc<Vec<ProducerSeq>>,
}

/// A producer, as a number, with the epoch and sequence number of an append.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct ProducerSeq {
    id: u32,
    epoch: u64,
    seq: u64,
}

/// The effect of a valid call on the state.
#[derive(Debug, PartialEq, Eq)]
pub enum Effect {
    /// Nothing changes.
    Same,
    /// This is the new state.
    To(StreamState),
}

/// One call and its answer, with a number for each text.
#[derive(Clone, Debug)]
pub struct Call {
    /// The id of its event.
    pub event: u32,
    /// The position of its beginning.
    pub invoked: u64,
    /// The position of its end; `u64::MAX` if the outcome is unknown, because it may take effect at any later time.
    pub returned: u64,
    request: Request,
    reply: Reply,
}

#[derive(Clone, Debug)]
enum Request {
    /// With the state of the new stream, but for its tail, and the length of the body.
    Create(StreamState, u64),
    Append(Append),
    Delete,
    Head,
    /// With the offset from which on it reads; `None`: the beginning.
    Read(Option<u64>),
}

/// An append, a close or both.
#[derive(Clone, Debug)]
struct Append {
    tag: Option<Tag>,
    len: u64,
    content_type: u32,
    close: bool,
    producer: Option<ProducerSeq>,
    seq: Option<u32>,
    condition: Option<Condition>,
}

/// `If-Match`, with what the history shows about the entity tag.
#[derive(Clone, Copy, Debug)]
struct Condition {
    etag: u32,
    /// Tail and closed state in the answer with this tag.
    stands_for: Option<(u64, bool)>,
}

/// Offset and entity tag of the tail in an answer.
#[derive(Clone, Copy, Debug, Default)]
struct Tail {
    next: Option<u64>,
    etag: Option<u32>,
}

/// What the answer to a HEAD or a read shows.
#[derive(Clone, Debug, Default)]
struct Shown {
    /// The tail if it is up to date, else the end of what was read.
    tail: Tail,
    up_to_date: bool,
    closed: bool,
    content_type: Option<u32>,
    /// Everything up to the tail, if it is known.
    content: Option<Content>,
    /// Whether it has bytes that no workload wrote, or ends inside a record.
    is_damaged: bool,
}

#[derive(Clone, Debug)]
enum Reply {
    Created(Tail),
    Existed(Tail),
    Stored(Stored, Tail),
    Deleted,
    Shown(Shown),
    /// With the tail, if the refusal contains it.
    Refused(Refusal, Option<u64>),
    /// There was none.
    Nothing,
}

impl Call {
    /// Whether its outcome is unknown.
    #[must_use]
    pub fn unknown(&self) -> bool {
        matches!(self.reply, Reply::Nothing)
    }

    /// Whether it closes the stream, if it takes effect.
    #[must_use]
    pub fn closes(&self) -> bool {
        self.append().is_some_and(|append| append.close)
    }

    /// The record that it appends to an existing stream, if it takes effect.
    #[must_use]
    pub fn appends(&self) -> Option<Tag> {
        match self.reply {
            Reply::Nothing | Reply::Stored(Stored::Now, _) => self.append()?.tag,
            _ => None,
        }
    }

    /// Bytes that it appends, if it takes effect.
    pub(crate) fn grows_by(&self) -> Option<u64> {
        self.append().map(|append| append.len)
    }

    fn append(&self) -> Option<&Append> {
        match &self.request {
            Request::Append(append) => Some(append),
            _ => None,
        }
    }
}

impl Calls {
    /// The effect of a call in this state; `None` if its answer is invalid there, or if it has no answer and would do nothing.
    #[must_use]
    pub fn step(&self, state: &StreamState, call: &Call) -> Option<Effect> {
        match (&call.request, &call.reply) {
            (_, Reply::Refused(Refusal::NotFound, _)) if self.expires && state.exists => {
                Some(Effect::To(StreamState::default()))
            }
            (_, Reply::Refused(Refusal::NotFound, _)) => same_if(!state.exists),
            (Request::Create(..), Reply::Created(_) | Reply::Nothing) if self.expires && state.exists => {
                self.step(&StreamState::default(), call)
            }
            (Request::Create(created, len), reply) => self.create(state, created, *len, reply),
            (Request::Delete, Reply::Deleted | Reply::Nothing) => {
                state.exists.then(|| Effect::To(StreamState::default()))
            }
            _ if !state.exists => None,
            (Request::Append(append), reply) => self.append(state, append, reply),
            (Request::Read(from), Reply::Refused(Refusal::BeyondTail, _)) => {
                same_if(state.tail.zip(*from).is_none_or(|(tail, from)| from > tail))
            }
            // The server decides how much one answer contains; the properties of contents check the records in it.
            (_, Reply::Shown(shown)) if !shown.up_to_date => {
                same_if(!shown.closed && state.tail.is_none_or(|tail| shown.tail.next <= Some(tail)))
            }
            (_, Reply::Shown(shown)) => {
                let is_valid = !shown.is_damaged
                    && shown.closed == state.closed
                    && shown.content_type.is_none_or(|shown| shown == state.content_type)
                    && shown.content.is_none_or(|content| content == state.content);
                is_valid.then(|| learn(state, shown.tail)).flatten()
            }
            _ => None,
        }
    }

    /// How many bytes the stream must have had before this call, if the answer shows it.
    pub(crate) fn tail_before(&self, call: &Call) -> Option<u64> {
        let (next, less) = match &call.reply {
            Reply::Stored(Stored::Now, tail) => (tail.next, call.grows_by()?),
            Reply::Existed(tail) => (tail.next, 0),
            Reply::Shown(shown) if shown.up_to_date => (shown.tail.next, 0),
            Reply::Refused(Refusal::Closed { .. }, next) => (*next, 0),
            _ => return None,
        };
        next?.checked_sub(less).filter(|_| self.bytes && !self.expires)
    }

    /// The lengths that the stream may have before other writes extend it: its present one and, if it doesn't exist or can be deleted,
    /// that of each create. `None` if the present length is unknown.
    pub(crate) fn tails_begun_with<'a>(
        &self,
        state: &StreamState,
        between: impl Iterator<Item = &'a Call> + Clone,
    ) -> Option<impl Iterator<Item = u64> + Clone> {
        if state.exists && state.tail.is_none() {
            return None;
        }
        let anew = !state.exists || between.clone().any(|call| matches!(call.request, Request::Delete));
        let created = between.filter_map(|call| match call.request {
            Request::Create(_, len) => Some(len),
            _ => None,
        });
        let now = state.tail.filter(|_| state.exists);
        Some(now.into_iter().chain(created.filter(move |_| anew)))
    }

    /// `created` is the state of the new stream, without what the answer shows.
    fn create(&self, state: &StreamState, created: &StreamState, len: u64, reply: &Reply) -> Option<Effect> {
        let kind = |state: &StreamState| (state.content_type, state.lifetime, state.closed);
        let is_alike = kind(state) == kind(created);
        let tail = match reply {
            Reply::Existed(tail) if state.exists && is_alike => return learn(state, *tail),
            Reply::Refused(Refusal::Conflict, _) => return same_if(state.exists && !is_alike),
            Reply::Created(tail) if !state.exists => *tail,
            Reply::Nothing if !state.exists => Tail::default(),
            _ => return None,
        };
        let calculated = self.bytes.then_some(len);
        if disagree(calculated, tail.next) {
            return None;
        }
        Some(Effect::To(StreamState {
            tail: calculated.or(tail.next),
            etag: tail.etag,
            ..created.clone()
        }))
    }

    fn append(&self, state: &StreamState, append: &Append, reply: &Reply) -> Option<Effect> {
        let order = append.producer.map(|producer| state.order(producer));
        let closes_again = state.closed && append.close && append.tag.is_none() && append.producer.is_none();
        let repeat = |highest: Option<u64>| match order {
            // On a closed stream only the append that closed it may be repeated.
            Some(Order::Repeat { .. }) if state.closed && state.closed_by != append.producer => None,
            Some(Order::Repeat { last }) => same_if(highest.is_none_or(|highest| highest == last)),
            _ => None,
        };
        match reply {
            Reply::Refused(refusal, next) => same_if(match refusal {
                Refusal::Closed { .. } => state.closed && !disagree(*next, state.tail),
                Refusal::ContentType => append.content_type != state.content_type,
                Refusal::StreamSeq => append.seq.is_some() && append.seq <= state.seq,
                Refusal::Fenced { epoch } => order == Some(Order::Fenced { now: *epoch }),
                Refusal::Gap { expected, .. } => order == Some(Order::Gap { next: *expected }),
                // Some servers say this also of an unknown producer.
                Refusal::MustStartAtZero => matches!(order, Some(Order::MustStartAtZero | Order::Gap { next: 0 })),
                Refusal::IfMatch => append
                    .condition
                    .is_some_and(|condition| !self.certainly_met(state, condition)),
                _ => false,
            }),
            Reply::Stored(Stored::Before(highest), _) => repeat(Some(*highest)),
            Reply::Stored(_, tail) if closes_again => learn(state, Tail { etag: None, ..*tail }),
            Reply::Stored(Stored::NowOrBefore, _) if matches!(order, Some(Order::Repeat { .. })) => repeat(None),
            Reply::Stored(_, tail) => self.accept(state, append, *tail),
            Reply::Nothing if !closes_again => self.accept(state, append, Tail::default()),
            _ => None,
        }
    }

    /// The effect of an append that is new; `None` if it must be refused.
    fn accept(&self, state: &StreamState, append: &Append, Tail { next, etag }: Tail) -> Option<Effect> {
        let Append { tag, producer, .. } = *append;
        let may = !state.closed
            && (tag.is_none() || append.content_type == state.content_type)
            && producer.is_none_or(|producer| state.order(producer) == Order::Next)
            && append.seq.is_none_or(|seq| Some(seq) > state.seq)
            && append
                .condition
                .is_none_or(|condition| self.possibly_met(state, condition));
        if !may {
            return None;
        }
        let calculated = state.tail.filter(|_| self.bytes).map(|tail| tail + append.len);
        // An opaque offset must at least grow.
        let grows = self.bytes || tag.is_none() || next.zip(state.tail).is_none_or(|(next, tail)| next > tail);
        if disagree(calculated, next) || !grows {
            return None;
        }
        let mut to = StreamState {
            content: tag.map_or(state.content, |tag| state.content.then(tag)),
            tail: next.or(calculated).or(state.tail.filter(|_| tag.is_none())),
            etag,
            closed: append.close,
            closed_by: producer.filter(|_| append.close),
            seq: append.seq.or(state.seq),
            ..state.clone()
        };
        if let Some(producer) = producer {
            let producers = Arc::make_mut(&mut to.producers);
            match producers.binary_search_by_key(&producer.id, |known| known.id) {
                Ok(at) => producers[at] = producer,
                Err(at) => producers.insert(at, producer),
            }
        }
        Some(Effect::To(to))
    }

    fn possibly_met(&self, state: &StreamState, condition: Condition) -> bool {
        let Some((tail, closed)) = condition.stands_for else {
            return state.etag.is_none_or(|etag| etag == condition.etag);
        };
        let here = state.closed == closed && state.tail.is_none_or(|now| now == tail);
        here && (self.lives_once || state.etag.is_none_or(|etag| etag == condition.etag))
    }

    fn certainly_met(&self, state: &StreamState, condition: Condition) -> bool {
        if state.etag == Some(condition.etag) {
            return true;
        }
        self.lives_once
            && condition
                .stands_for
                .is_some_and(|(tail, closed)| state.closed == closed && state.tail == Some(tail))
    }
}

/// Where an append stands among those of its producer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Order {
    Next,
    Repeat { last: u64 },
    Fenced { now: u64 },
    Gap { next: u64 },
    MustStartAtZero,
}

impl StreamState {
    /// Validates epoch and sequence number (protocol, section 5.2.1).
    fn order(&self, append: ProducerSeq) -> Order {
        let known = self.producers.binary_search_by_key(&append.id, |known| known.id);
        let last = known.ok().map(|at| self.producers[at]);
        match last {
            _ if append.seq == 0 && last.is_none_or(|last| append.epoch > last.epoch) => Order::Next,
            None => Order::Gap { next: 0 },
            Some(last) if append.epoch < last.epoch => Order::Fenced { now: last.epoch },
            Some(last) if append.epoch > last.epoch => Order::MustStartAtZero,
            Some(last) if append.seq <= last.seq => Order::Repeat { last: last.seq },
            Some(last) if append.seq == last.seq + 1 => Order::Next,
            Some(last) => Order::Gap { next: last.seq + 1 },
        }
    }

    /// Bytes that it uses on the heap, or shares.
    #[must_use]
    pub fn heap_bytes(&self) -> usize {
        self.producers.len() * size_of::<ProducerSeq>()
    }

    /// A hash wide enough that two different states of one search never have the same.
    #[must_use]
    pub fn fingerprint(&self) -> u128 {
        let mut hash = (1, 2);
        let mut add = |number: u64| {
            hash = (mix(hash.0 ^ number), mix(hash.1 ^ number.rotate_left(32)));
        };
        let some = |value: Option<u64>| value.map_or(0, |value| mix(value) | 1);
        add(u64::from(self.exists) | u64::from(self.closed) << 1 | u64::from(self.content_type) << 2);
        add(self.content.chain);
        add(self.content.count);
        add(u64::from(self.lifetime));
        add(some(self.tail));
        add(some(self.etag.map(u64::from)));
        add(some(self.seq.map(u64::from)));
        for append in self.closed_by.iter().chain(self.producers.iter()) {
            add(u64::from(append.id));
            add(append.epoch);
            add(append.seq);
        }
        u128::from(hash.0) << 64 | u128::from(hash.1)
    }

    /// A description for people.
    #[must_use]
    pub fn describe(&self) -> String {
        if !self.exists {
            return "no stream".into();
        }
        let tail = self
            .tail
            .map_or("an unknown offset".into(), |tail| format!("offset {tail}"));
        let closed = if self.closed { ", closed" } else { "" };
        format!("{} records, ending at {tail}{closed}", self.content.count)
    }
}

fn same_if(is_valid: bool) -> Option<Effect> {
    is_valid.then_some(Effect::Same)
}

fn disagree(one: Option<u64>, other: Option<u64>) -> bool {
    one.zip(other).is_some_and(|(one, other)| one != other)
}

/// The effect of an answer that contains the present tail and entity tag.
fn learn(state: &StreamState, Tail { next, etag }: Tail) -> Option<Effect> {
    if disagree(state.tail, next) || state.etag.zip(etag).is_some_and(|(known, seen)| known != seen) {
        return None;
    }
    let learnt = StreamState {
        tail: state.tail.or(next),
        etag: state.etag.or(etag),
        ..state.clone()
    };
    Some(if learnt == *state {
        Effect::Same
    } else {
        Effect::To(learnt)
    })
}
