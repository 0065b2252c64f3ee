//! The single-client model: predicts every response for streams that only one client uses, with any combination of options.
//!
//! | file | content |
//! |---|---|
//! | `stream` | the data, retention and expiry of one stream |
//! | `clocks` | what the servers' clocks may have shown |
//! | `idleness` | when a TTL must have elapsed |
//! | `validation` | requests that are rejected whatever the state |
//! | `answers` | the effect of each request, and its response |
//! | `reads`, `snapshots` | the same for HEAD and GET, and for snapshots, bootstrap and trimming |
//! | `window` | where a read with `tail` or `since` starts |
//! | `times` | commit times, and the envelopes that report them |
//! | `identity` | incarnation tokens and qualified offsets |
//! | `headers` | the remaining headers of a response, and the absence of others |
//! | `knowledge` | the opaque values that the server has revealed |
//! | `expected`, `mismatch` | a predicted response, and how the actual one differs |
//! | `contents` | generated request bodies |
//!
//! An indeterminate write may take effect at any later time, or never. The model therefore tracks a set of candidate states ([`World`]),
//! and each response eliminates those that contradict it. A server may expire a stream or delete data only once one of its clocks has
//! reached the deadline, and must not serve a stream that has expired by all of them.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::exemption::Exemption;
use crate::history::{Action, Answer, Ending, Event, History, NewStream, OwnCall, OwnReply, Refusal};

mod answers;
mod clocks;
mod contents;
mod expected;
mod headers;
mod identity;
mod idleness;
mod knowledge;
mod mismatch;
mod reads;
mod snapshots;
mod stream;
#[cfg(test)]
pub(crate) mod tests;
mod times;
mod validation;
mod window;

pub(crate) use clocks::Span;
pub(crate) use contents::{Kind, has_json_suffix};
use idleness::LastUse;
pub(crate) use idleness::max_idle_ms;
use knowledge::Knowledge;
pub(crate) use mismatch::Mismatch;
pub(crate) use stream::{Stream, max_age_ms};
pub(crate) use validation::TAIL_MAX;

/// The prefix of the names of such streams. The number of their user follows.
pub(crate) const PREFIX: &str = "own-";

/// The maximum number of candidate states. Beyond it, the check of a client's later requests is inconclusive.
pub(crate) const WORLDS_MAX: usize = 2000;

/// Beyond this number of candidate states, a client switches to new streams. The margin to [`WORLDS_MAX`] covers the growth from one
/// more request and from the final reads.
const WORLDS_CROWDED: usize = 40;

/// How long a cluster takes to settle after a fault or a leader change, and to delete data that is due, in nanoseconds.
pub(crate) const STABLE_NS: u64 = 3_000_000_000;

/// A call, with the time that it took.
pub(crate) struct Moment<'a> {
    /// The id of its event.
    pub(crate) event: u32,
    pub(crate) span: Span,
    pub(crate) clocks: &'a History,
    /// Whether the cluster had no fault and no leader change from [`STABLE_NS`] before the request to its end.
    pub(crate) is_stable: bool,
}

impl<'a> Moment<'a> {
    pub(crate) fn of(event: &Event, history: &'a History) -> Self {
        let began_ns = event.invoked.ns;
        Self {
            event: event.id,
            span: Span {
                began_ns,
                ended_ns: event.returned.map_or(began_ns, |returned| returned.ns),
            },
            clocks: history,
            is_stable: false,
        }
    }
}

/// A request that the model executes.
#[derive(Clone, Copy)]
struct Exchange<'a> {
    name: &'a Arc<str>,
    call: &'a OwnCall,
    /// `None` for an indeterminate write.
    reply: Option<&'a OwnReply>,
    known: &'a Knowledge,
    moment: &'a Moment<'a>,
}

/// The commit times that envelopes have shown, in Unix milliseconds, by the event of the append.
pub(crate) type Times = Arc<BTreeMap<u32, u64>>;

/// The client that a stream belongs to, if it is a model client.
pub(crate) fn owner(stream: &str) -> Option<&str> {
    stream.strip_prefix(PREFIX)?.split('-').next()
}

/// Whether data of a model client's stream may have been deleted during one of its requests. `true` if the model cannot tell, in which
/// case `api-conformance` does not hold.
pub(crate) fn may_lose_data(request: &Event, history: &History) -> bool {
    let mut worlds = Worlds::new();
    let earlier = history.events.iter().take_while(|event| event.id < request.id);
    for event in earlier.filter(|event| owner(&event.stream) == owner(&request.stream)) {
        let Some(call) = event.of_sole_user() else { continue };
        let observed = worlds.observe(&event.stream, call, &event.ending, &Moment::of(event, history));
        if observed.is_err() || worlds.is_inconclusive() {
            return true;
        }
    }
    let until_ns = Moment::of(request, history).span.ended_ns;
    worlds.possible.iter().any(|world| {
        let stream = world.streams.get(&request.stream);
        let deletes = |write: &Arc<Pending>| match write.call.action {
            _ if write.name != request.stream => false,
            Action::Append(_) => stream.is_some_and(|stream| stream.keeps.bytes.is_some()),
            _ => true,
        };
        world.pending.iter().any(deletes) || stream.is_some_and(|stream| stream.may_be_due(until_ns, history))
    })
}

/// A write that may take effect yet.
#[derive(Debug)]
struct Pending {
    name: Arc<str>,
    call: OwnCall,
    event: u32,
    began_ns: u64,
}

/// A possible state of all streams of one user.
#[derive(Clone, Debug, Default)]
pub(crate) struct World {
    pub(crate) streams: BTreeMap<Arc<str>, Stream>,
    pub(crate) times: Times,
    pending: Vec<Arc<Pending>>,
}

impl World {
    /// Whether every future of the other state is also a future of this one. A pending write need not take effect, so additional
    /// ones only add futures.
    fn subsumes(&self, other: &Self) -> bool {
        let is_pending = |write: &Arc<Pending>| self.pending.iter().any(|own| Arc::ptr_eq(own, write));
        let mut streams = self.streams.values().zip(other.streams.values());
        other.pending.iter().all(is_pending)
            && self.streams.keys().eq(other.streams.keys())
            && streams.all(|(own, theirs)| own.subsumes(theirs))
            && self.times == other.times
    }

    /// The state after the idle timeout has closed a stream, if it may have.
    fn abandoned(&self, name: &str, moment: &Moment<'_>) -> Option<Self> {
        let stream = self.streams.get(name)?;
        let mut after = stream
            .may_be_abandoned(moment.span.ended_ns, moment.clocks)
            .then(|| self.clone())?;
        let stream = after.streams.get_mut(name)?;
        (stream.closed, stream.close_reason) = (true, Some("abandoned".into()));
        Some(after)
    }

    /// Whether a pending write can affect the response to a request.
    fn affects(&self, pending: &Pending, name: &str, call: &OwnCall) -> bool {
        let stream = self.streams.get(&pending.name);
        let frees_its_source =
            matches!(pending.call.action, Action::Delete) && stream.is_some_and(|stream| stream.base.is_some());
        // A late fork inherits late appends to its source.
        let is_inherited = self
            .pending
            .iter()
            .any(|fork| source(&fork.call) == Some(&pending.name) && concerns(&fork.name, &fork.call, name, call));
        frees_its_source || is_inherited || concerns(&pending.name, &pending.call, name, call)
    }
}

/// The candidate states of one client's streams.
#[derive(Debug)]
pub(crate) struct Worlds {
    possible: Vec<World>,
    known: Knowledge,
    uses: BTreeMap<Arc<str>, LastUse>,
    is_crowded: bool,
    is_inconclusive: bool,
}

impl Worlds {
    pub(crate) fn new() -> Self {
        Self {
            possible: vec![World::default()],
            known: Knowledge::default(),
            uses: BTreeMap::new(),
            is_crowded: false,
            is_inconclusive: false,
        }
    }

    /// The most likely one.
    pub(crate) fn likely(&self) -> &World {
        &self.possible[0]
    }

    /// Whether indeterminate writes have left so many candidate states that the client should abandon these streams.
    pub(crate) fn is_crowded(&self) -> bool {
        self.is_crowded
    }

    /// Whether the number of candidate states has exceeded [`WORLDS_MAX`]. No response is checked from then on.
    pub(crate) fn is_inconclusive(&self) -> bool {
        self.is_inconclusive
    }

    /// Whether it can be predicted how a condition with this tag turns out.
    pub(crate) fn knows(&self, name: &str, etag: &str) -> bool {
        self.known.tagged(name, etag).len() == 1
    }

    /// The incarnation tokens seen so far with their streams, oldest first.
    pub(crate) fn tokens(&self) -> &[(Arc<str>, u64)] {
        &self.known.tokens
    }

    /// Processes the client's next request. Returns the exemption that its response needs, if any.
    ///
    /// # Errors
    /// If the response contradicts every candidate state.
    pub(crate) fn observe(
        &mut self,
        name: &Arc<str>,
        call: &OwnCall,
        ending: &Ending,
        moment: &Moment<'_>,
    ) -> Result<Option<Exemption>, Mismatch> {
        if !matches!(ending, Ending::Done(_)) || call.options.incarnation.is_some() {
            self.may_have_forked(call);
        }
        let used = self.note_use(name, call, ending, moment);
        match ending {
            _ if self.is_inconclusive => Ok(None),
            Ending::Done(Answer::Own(reply)) => {
                let exemption = self.answered(name, call, reply, moment)?;
                self.check_expiry(name, call, reply, used, moment)?;
                Ok(exemption)
            }
            Ending::Unknown(_) | Ending::Open if call.writes() => {
                self.may_take_effect(name, implied_create(call).into_iter().chain([call.clone()]), moment);
                Ok(None)
            }
            // The append may have failed after it created the stream.
            Ending::Refused(refusal) if *refusal != Refusal::NotSent => {
                self.may_take_effect(name, implied_create(call), moment);
                Ok(None)
            }
            _ => Ok(None),
        }
    }

    /// Records indeterminate writes.
    fn may_take_effect(&mut self, name: &Arc<str>, calls: impl IntoIterator<Item = OwnCall>, moment: &Moment<'_>) {
        for call in calls {
            let pending = Arc::new(Pending {
                name: name.clone(),
                call,
                event: moment.event,
                began_ns: moment.span.began_ns,
            });
            self.possible
                .iter_mut()
                .for_each(|world| world.pending.push(pending.clone()));
            let expanded = self.expand(self.possible.clone(), name, &pending.call, moment, WORLDS_CROWDED);
            self.is_crowded |= expanded.is_none();
        }
    }

    /// Records a request as a use of its stream, and returns the use before it.
    fn note_use(&mut self, name: &Arc<str>, call: &OwnCall, ending: &Ending, moment: &Moment<'_>) -> LastUse {
        let used = self.uses.entry(name.clone()).or_default();
        std::mem::replace(used, used.after(call, ending, moment))
    }

    /// A successful response shows that the stream has not expired, unless the request has created it. A new fork shows the same of its source.
    fn check_expiry(
        &self,
        name: &str,
        call: &OwnCall,
        reply: &OwnReply,
        used: LastUse,
        moment: &Moment<'_>,
    ) -> Result<(), Mismatch> {
        let (name, used) = match source(call) {
            // An indeterminate attempt at the same fork may have referenced the source in time.
            Some(source) if reply.status == 201 && !matches!(used, LastUse::Indeterminate) => {
                (&**source, self.uses.get(source).copied().unwrap_or_default())
            }
            _ => (name, used),
        };
        let is_overdue = |world: &World| {
            let stream = world.streams.get(name).filter(|stream| stream.id != moment.event);
            stream.is_some_and(|stream| stream.must_have_expired(used, moment.span, moment.clocks))
        };
        if reply.status < 400 && self.possible.iter().all(is_overdue) {
            return Err(Mismatch::NotExpired);
        }
        Ok(())
    }

    /// A fork that failed may have kept its source for a while.
    fn may_have_forked(&mut self, call: &OwnCall) {
        if let Some(source) = source(call) {
            for world in &mut self.possible {
                if let Some(stream) = world.streams.get_mut(source) {
                    stream.was_source = true;
                }
            }
        }
    }

    /// Adds the states in which pending writes and the idle timeout have taken effect before a request, in any order.
    /// `None` if there are more than `limit`.
    fn expand(
        &self,
        mut worlds: Vec<World>,
        name: &str,
        call: &OwnCall,
        moment: &Moment<'_>,
        limit: usize,
    ) -> Option<Vec<World>> {
        let mut next = 0;
        while next < worlds.len() {
            let abandoned = worlds[next].abandoned(name, moment);
            worlds.extend(abandoned.filter(|after| !worlds.iter().any(|world| world.subsumes(after))));
            for place in 0..worlds[next].pending.len() {
                if !worlds[next].affects(&worlds[next].pending[place], name, call) {
                    continue;
                }
                let mut after = worlds[next].clone();
                let pending = after.pending.remove(place);
                let late = Moment {
                    event: pending.event,
                    span: Span {
                        began_ns: pending.began_ns,
                        ended_ns: moment.span.ended_ns,
                    },
                    ..*moment
                };
                after.respond(Exchange {
                    name: &pending.name,
                    call: &pending.call,
                    reply: None,
                    known: &self.known,
                    moment: &late,
                });
                if !worlds.iter().any(|world| world.subsumes(&after)) {
                    worlds.push(after);
                }
            }
            next += 1;
            if worlds.len() > limit {
                return None;
            }
        }
        Some(worlds)
    }

    /// The states in which a request may be executed. `None` if there are too many.
    fn candidates(&self, worlds: Vec<World>, exchange: Exchange<'_>) -> Option<Vec<World>> {
        let Exchange { name, call, moment, .. } = exchange;
        let worlds = self.expand(worlds, name, call, moment, WORLDS_MAX)?;
        let Some(create) = implied_create(call) else {
            return Some(worlds);
        };
        let found_none = exchange.reply.is_some_and(|reply| reply.status == 404);
        let mut after = Vec::new();
        for world in worlds {
            // The PUT replaces a stream that may have expired, but the stream may also still exist.
            let mut created = world.clone();
            created.respond(Exchange {
                call: &create,
                reply: None,
                ..exchange
            });
            if world.streams.contains_key(name) && !found_none && !created.subsumes(&world) {
                after.push(world);
            }
            after.push(created);
        }
        // Pending writes can take effect between the two steps.
        self.expand(after, name, call, moment, WORLDS_MAX)
    }

    fn answered(
        &mut self,
        name: &Arc<str>,
        call: &OwnCall,
        reply: &OwnReply,
        moment: &Moment<'_>,
    ) -> Result<Option<Exemption>, Mismatch> {
        let before = std::mem::take(&mut self.possible);
        let exchange = Exchange {
            name,
            call,
            reply: Some(reply),
            known: &self.known,
            moment,
        };
        let Some(before) = self.candidates(before, exchange) else {
            self.is_crowded = true;
            self.is_inconclusive = true;
            self.possible = vec![World::default()];
            return Ok(None);
        };
        self.is_crowded |= before.len() > WORLDS_CROWDED;
        let mut objection = None;
        let mut needs_retry = true;
        for mut world in before {
            let expected = world.respond(exchange);
            match expected.check(reply) {
                Ok(()) => {
                    needs_retry &= Some(reply.status) == expected.status_after_retry;
                    keep(&mut self.possible, world);
                }
                Err(why) => drop(objection.get_or_insert(why)),
            }
        }
        if let Some(mismatch) = objection.filter(|_| self.possible.is_empty()) {
            return Err(mismatch);
        }
        let streams: Vec<&Stream> = self
            .possible
            .iter()
            .filter_map(|world| world.streams.get(name))
            .collect();
        self.known.learn(name, call, reply, &streams)?;
        Ok(needs_retry.then_some(Exemption::RetriedAppend))
    }
}

/// Adds a candidate state, and drops those that it subsumes.
fn keep(worlds: &mut Vec<World>, world: World) {
    if !worlds.iter().any(|known| known.subsumes(&world)) {
        worlds.retain(|known| !world.subsumes(known));
        worlds.push(world);
    }
}

/// The PUT that a valid append may run first.
fn implied_create(call: &OwnCall) -> Option<OwnCall> {
    call.implied_create().filter(|_| validation::rejection(call).is_none())
}

/// The name of the stream that a call forks.
fn source(call: &OwnCall) -> Option<&Arc<str>> {
    match &call.action {
        Action::Create(NewStream {
            source: Some(source), ..
        }) => Some(&source.stream),
        _ => None,
    }
}

/// Whether a write that may take effect late can change the answer to another call.
fn concerns(written: &str, write: &OwnCall, name: &str, call: &OwnCall) -> bool {
    let is = |source: Option<&Arc<str>>, name: &str| source.is_some_and(|source| **source == *name);
    let share_their_source = source(call).is_some() && source(call) == source(write);
    written == name || is(source(write), name) || is(source(call), written) || share_their_source
}
