//! The single-client model: predicts every response for streams that only one client uses, with any combination of options.
//!
//! | file | content |
//! |---|---|
//! | `stream` | the data, retention and expiry of one stream |
//! | `idleness` | when a TTL must have elapsed |
//! | `answers` | the effect of each request, and its response |
//! | `reads` | the same for HEAD and GET |
//! | `expected`, `mismatch` | a predicted response, and how the actual one differs |
//! | `contents` | generated request bodies |
//!
//! An indeterminate write may take effect at any later time, or never. The model therefore tracks a set of candidate states ([`World`]),
//! and each response eliminates those that contradict it. A server may expire a stream or delete data only once one of its clocks has
//! reached the deadline, and must not serve a stream that has expired by all of them.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::exemption::Exemption;
use crate::history::{Action, Answer, Ending, Event, History, NewStream, OwnCall, OwnReply};

mod answers;
mod contents;
mod expected;
mod idleness;
mod mismatch;
mod reads;
mod stream;
#[cfg(test)]
pub(crate) mod tests;

pub(crate) use contents::Kind;
use idleness::LastUse;
pub(crate) use idleness::max_idle_ms;
pub(crate) use mismatch::Mismatch;
pub(crate) use stream::{Span, Stream, max_age_ms};

/// The prefix of the names of such streams. The number of their user follows.
pub(crate) const PREFIX: &str = "own-";

/// The maximum number of candidate states. Beyond it, the check of a client's later requests is inconclusive.
pub(crate) const WORLDS_MAX: usize = 2000;

/// Beyond this number of candidate states, a client switches to new streams. The margin to [`WORLDS_MAX`] covers the growth from one
/// more request and from the final reads.
const WORLDS_CROWDED: usize = 40;

/// How long a cluster takes to settle after a fault or a leader change, and to delete data that is due, in nanoseconds.
pub(crate) const STABLE_NS: u64 = 3_000_000_000;

/// What servers' clocks may have shown.
pub(crate) trait Clocks {
    /// Whether a time may have passed for a server since something that happened within a span.
    fn may_have_passed(&self, since: Span, until_ns: u64, ms: u64) -> bool;

    /// Whether a server's clock may have shown a time of the run.
    fn may_have_shown(&self, until_ns: u64, ms: u64) -> bool;

    /// Whether a time has passed for all servers during a call, since something that happened before `since_ns`.
    fn must_have_passed(&self, since_ns: u64, call: Span, ms: u64) -> bool;

    /// Whether the clocks of all servers were beyond a time of the run during a call.
    fn must_show(&self, call: Span, ms: u64) -> bool;
}

/// A client knows nothing of the servers' clocks.
pub(crate) struct Unknown;

impl Clocks for Unknown {
    fn may_have_passed(&self, _: Span, _: u64, _: u64) -> bool {
        true
    }

    fn may_have_shown(&self, _: u64, _: u64) -> bool {
        true
    }

    fn must_have_passed(&self, _: u64, _: Span, _: u64) -> bool {
        false
    }

    fn must_show(&self, _: Span, _: u64) -> bool {
        false
    }
}

/// Clock readings are rounded to the millisecond.
const ROUNDED_MS: i64 = 2;

impl Clocks for History {
    fn may_have_passed(&self, since: Span, until_ns: u64, ms: u64) -> bool {
        if let Some(error_ms) = self.clock_error_ms {
            return until_ns / 1_000_000 + 2 * error_ms + 2 >= since.began_ns / 1_000_000 + ms;
        }
        let earliest = self.shown_ms(since.began_ns..=since.ended_ns.max(since.began_ns));
        let latest = self.shown_ms(0..=until_ns);
        let passed = earliest.zip(latest).map(|((from, _), (_, to))| to - from);
        passed.is_none_or(|passed| passed + ROUNDED_MS >= i64::try_from(ms).unwrap_or(i64::MAX))
    }

    fn may_have_shown(&self, until_ns: u64, ms: u64) -> bool {
        if let Some(error_ms) = self.clock_error_ms {
            return until_ns / 1_000_000 + error_ms + 2 >= ms;
        }
        let latest = self.shown_ms(0..=until_ns);
        latest.is_none_or(|(_, to)| to + ROUNDED_MS >= i64::try_from(ms).unwrap_or(i64::MAX))
    }

    fn must_have_passed(&self, since_ns: u64, call: Span, ms: u64) -> bool {
        let latest_ms = match self.clock_error_ms {
            Some(error_ms) => Some(since_ns / 1_000_000 + error_ms),
            None => self.shown_ms(0..=since_ns).and_then(|(_, to)| to.try_into().ok()),
        };
        latest_ms.is_some_and(|latest_ms| self.must_show(call, latest_ms + ms))
    }

    fn must_show(&self, call: Span, ms: u64) -> bool {
        let earliest_ms = match self.clock_error_ms {
            Some(error_ms) => (call.began_ns / 1_000_000).checked_sub(error_ms),
            None => {
                let shown = self.shown_ms(call.began_ns..=call.ended_ns);
                shown.and_then(|(from, _)| from.try_into().ok())
            }
        };
        earliest_ms.is_some_and(|earliest_ms| earliest_ms > ms + ROUNDED_MS.unsigned_abs())
    }
}

/// What an entity tag stands for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Tagged {
    /// The stream, by the call that created it.
    stream: u32,
    end: u64,
    closed: bool,
    /// Whether the answer reached the tail.
    is_tail: bool,
}

/// What each stream's entity tags stand for.
pub(crate) type Tags = BTreeMap<Arc<str>, BTreeMap<String, Tagged>>;

/// A call, with the time that it took.
pub(crate) struct Moment<'a> {
    /// The id of its event.
    pub(crate) event: u32,
    pub(crate) span: Span,
    pub(crate) clocks: &'a dyn Clocks,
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
    pending: Vec<Arc<Pending>>,
}

impl World {
    /// Whether every future of the other state is also a future of this one. A pending write need not take effect, so additional
    /// ones only add futures.
    fn subsumes(&self, other: &Self) -> bool {
        let is_pending = |write: &Arc<Pending>| self.pending.iter().any(|own| own.event == write.event);
        other.pending.iter().all(is_pending) && self.streams == other.streams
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
    tags: Tags,
    uses: BTreeMap<Arc<str>, LastUse>,
    is_crowded: bool,
    is_inconclusive: bool,
}

impl Worlds {
    pub(crate) fn new() -> Self {
        Self {
            possible: vec![World::default()],
            tags: BTreeMap::new(),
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
        self.tags.get(name).is_some_and(|tags| tags.contains_key(etag))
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
        if !matches!(ending, Ending::Done(_)) {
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
                let pending = Arc::new(Pending {
                    name: name.clone(),
                    call: call.clone(),
                    event: moment.event,
                    began_ns: moment.span.began_ns,
                });
                self.possible
                    .iter_mut()
                    .for_each(|world| world.pending.push(pending.clone()));
                let expanded = self.expand(self.possible.clone(), name, call, moment, WORLDS_CROWDED);
                self.is_crowded |= expanded.is_none();
                Ok(None)
            }
            _ => Ok(None),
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

    /// Adds the states in which pending writes have taken effect before a request, in any order. `None` if there are more than `limit`.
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
                after.respond(&pending.name, &pending.call, None, &self.tags, &late);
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

    /// Adds a candidate state, and drops those that it subsumes.
    fn keep(&mut self, world: World) {
        if !self.possible.iter().any(|known| known.subsumes(&world)) {
            self.possible.retain(|known| !world.subsumes(known));
            self.possible.push(world);
        }
    }

    fn answered(
        &mut self,
        name: &Arc<str>,
        call: &OwnCall,
        reply: &OwnReply,
        moment: &Moment<'_>,
    ) -> Result<Option<Exemption>, Mismatch> {
        let before = std::mem::take(&mut self.possible);
        let Some(before) = self.expand(before, name, call, moment, WORLDS_MAX) else {
            self.is_crowded = true;
            self.is_inconclusive = true;
            self.possible = vec![World::default()];
            return Ok(None);
        };
        self.is_crowded |= before.len() > WORLDS_CROWDED;
        let mut objection = None;
        let mut needs_retry = true;
        for mut world in before {
            let expected = world.respond(name, call, Some(reply), &self.tags, moment);
            match expected.check(reply) {
                Ok(()) => {
                    needs_retry &= reply.status != expected.status;
                    self.keep(world);
                }
                Err(why) => drop(objection.get_or_insert(why)),
            }
        }
        if let Some(mismatch) = objection.filter(|_| self.possible.is_empty()) {
            return Err(mismatch);
        }
        let mut etags = call.if_match.iter().chain(&call.if_none_match);
        let has_unknown_etag = etags.any(|etag| etag != "*" && !self.knows(name, etag));
        self.learn_tag(name, call, reply)?;
        let retried = needs_retry.then_some(Exemption::RetriedAppend);
        Ok(retried.or(has_unknown_etag.then_some(Exemption::UnknownEtag)))
    }

    /// Remembers what the entity tag of an answer stands for.
    fn learn_tag(&mut self, name: &Arc<str>, call: &OwnCall, reply: &OwnReply) -> Result<(), Mismatch> {
        let streams: Vec<u32> = self
            .possible
            .iter()
            .filter_map(|world| Some(world.streams.get(name)?.id))
            .collect();
        let (Some(etag), Some(end), [stream, others @ ..]) = (&reply.etag, reply.next, &streams[..]) else {
            return Ok(());
        };
        let is_read = matches!(call.action, Action::Read { .. });
        if others.iter().any(|other| other != stream) || matches!(call.action, Action::Fetch { .. }) {
            return Ok(());
        }
        let tagged = Tagged {
            stream: *stream,
            end,
            closed: reply.closed,
            is_tail: !is_read || reply.up_to_date || reply.closed,
        };
        match self.tags.entry(name.clone()).or_default().insert(etag.clone(), tagged) {
            Some(before) if before != tagged => Err(Mismatch::ReusedEtag(etag.clone())),
            _ => Ok(()),
        }
    }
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
