//! A bucket with all its streams is linearizable: some order of the requests, consistent with real time, explains every response.
//!
//! The state is whether the bucket exists, and which streams it has. A bucket is created by a request, or by a create on the flat route.
//! It can only be deleted while it is empty. A create on the bucket route needs it. A create on the flat route makes the bucket before
//! the stream, and the bucket may be deleted in between; so while such a call is open, or for ever if it failed, the bucket may appear at
//! any time.
//!
//! The search processes beginnings and ends in order, and keeps every configuration that explains the answers so far (just-in-time
//! linearization). Calls of unknown outcome with the same effect are interchangeable, so only their number counts. A configuration that
//! used no more of them than another one, and is equal otherwise, replaces it.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use crate::history::{Answer, BucketOp, Ending, Event, History, Op, Refusal};
use crate::verdict::{Property, Verdict};

/// See the [module](self).
pub const PROPERTY: Property = Property::new("bucket-linearizability", check);

/// With more configurations at once the check gives up.
const CONFIGURATIONS_MAX: usize = 100_000;

/// The effect of a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Effect {
    Make,
    Drop,
    Look,
    /// A stream, by number, and whether the bucket must exist.
    Create(u8, bool),
    Delete(u8),
}

/// The answer to a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Reply {
    Done,
    /// To a create: the stream existed.
    Existed,
    /// 404.
    Nothing,
    /// 409. To a make: the bucket existed; to a drop: it had streams; to a create: another stream existed.
    Conflict,
}

/// The state of a bucket.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
struct BucketState {
    exists: bool,
    /// A bit for each stream.
    streams: u32,
}

/// One explanation of the answers so far.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Configuration {
    state: BucketState,
    /// Open calls that have taken effect.
    done: BTreeSet<u32>,
    /// Number of calls of unknown outcome that have taken effect.
    used: Used,
}

/// Number of calls by effect.
type Used = BTreeMap<Effect, u32>;

/// The next state, if the reply is valid in this one.
fn step(state: BucketState, effect: Effect, reply: Reply) -> Option<BucketState> {
    let BucketState { exists, streams } = state;
    let bit = |stream: u8| 1_u32 << stream;
    let (is_valid, next) = match (effect, reply) {
        (Effect::Make, Reply::Done) => (!exists, BucketState { exists: true, ..state }),
        (Effect::Make, Reply::Conflict) | (Effect::Look, Reply::Done) => (exists, state),
        (Effect::Drop, Reply::Done) => (exists && streams == 0, BucketState { exists: false, ..state }),
        (Effect::Drop, Reply::Conflict) => (streams != 0, state),
        (Effect::Drop | Effect::Look, Reply::Nothing) => (!exists, state),
        (Effect::Create(stream, needs), Reply::Done) => {
            let streams_after = streams | bit(stream);
            let next = BucketState {
                exists: true,
                streams: streams_after,
            };
            (streams != streams_after && (exists || !needs), next)
        }
        (Effect::Create(stream, _), Reply::Existed | Reply::Conflict) => (streams & bit(stream) != 0, state),
        (Effect::Create(_, needs), Reply::Nothing) => (needs && !exists, state),
        (Effect::Delete(stream), Reply::Done) => {
            let next = BucketState {
                streams: streams & !bit(stream),
                ..state
            };
            (next != state, next)
        }
        (Effect::Delete(stream), Reply::Nothing) => (streams & bit(stream) == 0, state),
        _ => return None,
    };
    is_valid.then_some(next)
}

/// One call to the bucket or a stream in it.
#[derive(Clone, Copy, Debug)]
struct BucketCall<'a> {
    event: &'a Event,
    effect: Effect,
    /// `None`: unknown, or refused for lack of a leader.
    reply: Option<Reply>,
}

impl BucketCall<'_> {
    /// Whether it is a create on the flat route.
    fn makes_bucket(&self) -> bool {
        matches!(self.effect, Effect::Create(_, false))
    }
}

fn check(history: &History) -> Verdict {
    let requests = history
        .events
        .iter()
        .filter(|event| matches!(event.op, Op::Bucket(_)) && event.of_sole_user().is_none());
    let buckets: BTreeSet<&str> = requests.map(|event| &*event.stream).collect();
    Verdict::first_failure(buckets.into_iter().map(|bucket| check_bucket(history, bucket)))
}

fn check_bucket(history: &History, bucket: &str) -> Verdict {
    let mut streams: Vec<&str> = Vec::new();
    let mut calls = Vec::new();
    for event in &history.events {
        calls.extend(call(event, bucket, &mut streams));
        if streams.len() > 32 {
            return Verdict::unknown(format!("{bucket}: the checker supports at most 32 streams per bucket"));
        }
    }
    let mut timestamps: Vec<(u64, usize, bool)> = Vec::new();
    for (number, call) in calls.iter().enumerate() {
        timestamps.push((call.event.invoked.order, number, true));
        if call.reply.is_some() {
            timestamps.push((call.event.returned_order(), number, false));
        }
    }
    timestamps.sort_unstable();
    let mut search = Search {
        calls: &calls,
        open: BTreeSet::new(),
        unknown: BTreeMap::new(),
        appears_for_ever: false,
    };
    let mut all = BTreeSet::from([Configuration::default()]);
    for (_, number, begins) in timestamps {
        if begins {
            search.begin(number);
            continue;
        }
        let Some(after) = search.end(number, &all) else {
            return Verdict::unknown(format!("{bucket}: the search exceeded {CONFIGURATIONS_MAX} states"));
        };
        if after.is_empty() {
            return search.explain(bucket, number, &all, &streams);
        }
        all = after;
    }
    Verdict::Holds
}

/// The call, if it concerns the bucket.
fn call<'a>(event: &'a Event, bucket: &str, streams: &mut Vec<&'a str>) -> Option<BucketCall<'a>> {
    let rest = event.stream.strip_prefix(bucket);
    let name = rest.and_then(|rest| rest.strip_prefix('/'));
    let mut number = |name: &'a str| {
        let known = streams.iter().position(|known| *known == name);
        known.unwrap_or_else(|| {
            streams.push(name);
            streams.len() - 1
        }) as u8
    };
    let effect = match (&event.op, name) {
        (Op::Bucket(op), None) if &*event.stream == bucket => match op {
            BucketOp::Make | BucketOp::MakeKeeping(_) => Effect::Make,
            BucketOp::Drop => Effect::Drop,
            BucketOp::Count | BucketOp::List { .. } => Effect::Look,
            BucketOp::OfSoleUser(_) => return None,
        },
        (Op::Create(create), Some(name)) => Effect::Create(number(name), create.in_bucket),
        (Op::Delete, Some(name)) => Effect::Delete(number(name)),
        _ => return None,
    };
    let call = |reply| Some(BucketCall { event, effect, reply });
    match &event.ending {
        Ending::Open | Ending::Unknown(_) if effect != Effect::Look => call(None),
        Ending::Done(Answer::Created { new: false, .. }) => call(Some(Reply::Existed)),
        Ending::Done(Answer::Bucket(_) | Answer::Created { .. } | Answer::Deleted) => call(Some(Reply::Done)),
        Ending::Refused(Refusal::NotFound) => call(Some(Reply::Nothing)),
        Ending::Refused(Refusal::Conflict) => call(Some(Reply::Conflict)),
        Ending::Refused(Refusal::Unavailable { .. }) => call(None).filter(BucketCall::makes_bucket),
        _ => None,
    }
}

struct Search<'a> {
    calls: &'a [BucketCall<'a>],
    /// Answered calls that are open.
    open: BTreeSet<u32>,
    /// Number of calls of unknown outcome begun so far.
    unknown: Used,
    /// Whether a create on the flat route has failed: the bucket that it may have made can appear at any time.
    appears_for_ever: bool,
}

impl Search<'_> {
    fn begin(&mut self, number: usize) {
        let call = &self.calls[number];
        if call.reply.is_some() {
            self.open.insert(number as u32);
            return;
        }
        self.appears_for_ever |= call.makes_bucket();
        if call.event.uncertain() {
            *self.unknown.entry(call.effect).or_default() += 1;
        }
    }

    /// The configurations in which the call has taken effect by its end; `None` if there are too many to keep all.
    fn end(&mut self, number: usize, all: &BTreeSet<Configuration>) -> Option<BTreeSet<Configuration>> {
        let call = number as u32;
        let (mut seen, mut ended) = (Minimal::default(), Minimal::default());
        // Breadth first: configurations with fewer steps have used fewer calls, and replace others.
        let mut todo = VecDeque::new();
        for here in all {
            seen.add(here);
            todo.push_back(here.clone());
        }
        while let Some(mut here) = todo.pop_front() {
            if here.done.remove(&call) {
                ended.add(&here);
                continue;
            }
            todo.extend(self.next(&here).into_iter().filter(|next| seen.add(next)));
            if seen.added > CONFIGURATIONS_MAX {
                return None;
            }
        }
        self.open.remove(&call);
        Some(ended.by_rest.into_values().flatten().collect())
    }

    /// The configurations that can follow before the next call ends.
    fn next(&self, here: &Configuration) -> Vec<Configuration> {
        let mut found = Vec::new();
        let with = |state| Configuration { state, ..here.clone() };
        for open in self.open.iter().filter(|open| !here.done.contains(open)) {
            let BucketCall { effect, reply, .. } = self.calls[*open as usize];
            if let Some(state) = reply.and_then(|reply| step(here.state, effect, reply)) {
                let mut next = with(state);
                next.done.insert(*open);
                found.push(next);
            }
        }
        for (effect, begun) in &self.unknown {
            let used = here.used.get(effect).copied().unwrap_or_default();
            if let Some(state) = step(here.state, *effect, Reply::Done).filter(|_| used < *begun) {
                let mut next = with(state);
                next.used.insert(*effect, used + 1);
                found.push(next);
            }
        }
        let makes_bucket = |open: &u32| self.calls[*open as usize].makes_bucket();
        if !here.state.exists && (self.appears_for_ever || self.open.iter().any(makes_bucket)) {
            let exists = true;
            found.push(with(BucketState { exists, ..here.state }));
        }
        found
    }

    /// The violation of a call that no configuration explains.
    fn explain(&self, bucket: &str, number: usize, before: &BTreeSet<Configuration>, streams: &[&str]) -> Verdict {
        let describe = |state: BucketState| {
            let held = (0..streams.len()).filter(|stream| state.streams & (1 << stream) != 0);
            let held: Vec<&str> = held.map(|stream| streams[stream]).collect();
            let presence = if state.exists { "present" } else { "absent" };
            format!("{presence} with streams {held:?}")
        };
        let states: BTreeSet<BucketState> = before.iter().map(|configuration| configuration.state).collect();
        let states: Vec<String> = states.into_iter().take(6).map(describe).collect();
        let event = self.calls[number].event;
        let because = format!(
            "{bucket}: the response to request {event} is not linearizable; before it, the bucket was {}",
            states.join(", or ")
        );
        let open = self.open.iter().map(|open| self.calls[*open as usize].event.id);
        let operations: BTreeSet<u32> = open.chain([event.id]).collect();
        PROPERTY.violated(because, Vec::from_iter(operations))
    }
}

/// Configurations without those that another one replaces.
#[derive(Default)]
struct Minimal {
    /// By everything but the calls of unknown outcome.
    by_rest: BTreeMap<(BucketState, BTreeSet<u32>), Vec<Configuration>>,
    /// How many were ever added.
    added: usize,
}

impl Minimal {
    /// Adds a configuration, unless one is known that replaces it.
    fn add(&mut self, new: &Configuration) -> bool {
        let replaces = |one: &Configuration, other: &Configuration| {
            let mut used = one.used.iter();
            used.all(|(effect, used)| other.used.get(effect).is_some_and(|more| used <= more))
        };
        let kept = self.by_rest.entry((new.state, new.done.clone())).or_default();
        if kept.iter().any(|known| replaces(known, new)) {
            return false;
        }
        kept.retain(|known| !replaces(new, known));
        kept.push(new.clone());
        self.added += 1;
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checker::bucket_history_builder::{DROPPED, MADE, bucket_with, counted};
    use crate::checker::history_builder::{CONFLICT, DELETED, HistoryBuilder, MISSING, created, unavailable, unknown};

    fn new() -> Ending {
        created(true, None)
    }

    #[test]
    fn a_bucket_is_created_and_deleted_in_turn() {
        let mut run = HistoryBuilder::new();
        run.look(MISSING).make(MADE).make(CONFLICT);
        run.create_in("a", true, new()).drop(CONFLICT).delete_in("a", DELETED);
        run.drop(DROPPED).drop(MISSING).create_in("a", true, MISSING);
        run.create_in("a", false, new()).make(CONFLICT).satisfies(check);
    }

    #[test]
    fn a_bucket_that_is_deleted_with_a_stream_or_absent_after_its_creation_is_found() {
        bucket_with(&["a"]).drop(DROPPED).violates(check);
        bucket_with(&[]).create_in("a", true, MISSING).violates(check);
    }

    #[test]
    fn a_create_that_races_the_deletion_wins_or_loses() {
        for (created, dropped, look, is_valid) in [
            (new(), DROPPED, MISSING, false),
            (new(), CONFLICT, counted(0), true),
            (MISSING, DROPPED, MISSING, true),
            (MISSING, CONFLICT, counted(0), false),
        ] {
            let mut run = bucket_with(&[]);
            let (create, drop) = (run.begin_create_in("a", true), run.begin_bucket(BucketOp::Drop));
            run.end(create, created).end(drop, dropped);
            run.look(look).satisfies_if(check, is_valid);
        }
    }

    #[test]
    fn a_flat_create_may_make_the_bucket_twice_and_a_bucketed_one_never() {
        for needs_bucket in [false, true] {
            let mut run = HistoryBuilder::new();
            let create = run.begin_create_in("a", needs_bucket);
            run.drop(DROPPED).drop(DROPPED).end(create, new()).drop(CONFLICT);
            run.satisfies_if(check, !needs_bucket);
        }
    }

    #[test]
    fn a_bucket_does_not_appear_once_the_create_that_may_make_it_is_over() {
        let mut run = HistoryBuilder::new();
        run.create_in("a", false, new()).delete_in("a", DELETED);
        run.drop(DROPPED).look(counted(0)).violates(check);
        let mut run = HistoryBuilder::new();
        run.create_in("a", false, unavailable("no_leader")).look(MISSING);
        run.look(counted(0)).create_in("a", true, new()).satisfies(check);
    }

    #[test]
    fn an_unknown_deletion_happens_at_most_once_and_only_when_it_may() {
        let mut run = bucket_with(&[]);
        run.drop(unknown()).look(counted(0)).look(MISSING).make(MADE);
        run.satisfies(check).look(MISSING).violates(check);
        bucket_with(&["a"]).drop(unknown()).look(MISSING).violates(check);
    }

    /// Most of these calls can be done and undone any number of times. When they were tried one by one, the search exceeded its limit.
    #[test]
    fn many_calls_of_unknown_outcome_cause_no_false_violation() {
        let mut run = HistoryBuilder::new();
        for stream in ["a", "b", "c", "d", "e"].repeat(5) {
            run.create_in(stream, false, unknown()).delete_in(stream, unknown());
        }
        run.create_in("a", false, new()).delete_in("a", DELETED).drop(DROPPED);
        run.delete_in("b", MISSING).drop(MISSING).satisfies(check);
        run.create_in("a", true, new()).drop(MISSING).violates(check);
    }
}
