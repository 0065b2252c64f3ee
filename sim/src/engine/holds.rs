//! Holds: a task is suspended at a lock site until another task of its host has caused an event, or until a time limit.
//!
//! A random suspension rarely covers the one event that exposes a race, and rarely hits a site that few tasks reach. Here every site
//! is held about equally often, however often it is reached, and takes the events in turn. Sites are only compared for equality, so
//! moving code does not change a run.

use std::collections::BTreeMap;
use std::panic::Location;

use net::rng::RngStream;
use net::rt::engine::Acquisition;
use node::lock_labels;
use rand::RngExt;

use super::HostId;
use super::hold_coverage::HoldCoverage;
use super::slots::Key;

/// Tasks of a host are held for at most one in so many parts of the time.
const TIME_PARTS: u64 = 4;

/// The mean interval between attempts to hold a site, in nanoseconds.
const INTERVAL_NS: f64 = 8e9;

/// The same if the task has already locked this type in its poll, and may rely on what it saw then.
const REPEATED_INTERVAL_NS: f64 = 1e9;

/// A site is rare during its first visits. It may then be held even though the host's share of time is used up by one hold.
const RARE_VISITS: u64 = 3;

/// How likely a rare site is held, and a rare repeated one. Below 1, or the first site of a rare procedure would displace the others.
const RARE_CHANCE: f64 = 0.3;
const RARE_REPEATED_CHANCE: f64 = 0.7;

/// What ends a hold. Each is recognized by the label of a lock that its code takes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Event {
    /// Another task takes the same mutex.
    Conflict,
    Apply,
    Notification,
    Installation,
    GarbageCollection,
}

/// The order in which a site takes the events. A hold whose event does not occur covers all others until its limit.
const TURNS: [Event; 8] = [
    Event::Apply,
    Event::Conflict,
    Event::Notification,
    Event::Installation,
    Event::Apply,
    Event::Conflict,
    Event::Notification,
    Event::GarbageCollection,
];

impl Event {
    fn name(self) -> &'static str {
        match self {
            Self::Conflict => "conflicting acquisition",
            Self::Apply => "apply",
            Self::Notification => "notification of live readers",
            Self::Installation => "Raft snapshot installation",
            Self::GarbageCollection => "garbage collection",
        }
    }

    /// The event that an acquisition is part of, other than a conflict.
    fn of(lock: Acquisition, poll: &PollLocks) -> Option<Self> {
        match lock.label? {
            lock_labels::APPLY => Some(Self::Apply),
            lock_labels::GARBAGE_COLLECTION => Some(Self::GarbageCollection),
            // The state has been replaced by then.
            lock_labels::TOPIC_LOOKUP if poll.is_installing => Some(Self::Installation),
            lock_labels::TOPIC_CHANGE if poll.has_changed_state => Some(Self::Notification),
            _ => None,
        }
    }
}

/// A lock site: line, column and file. In this order, because numbers compare faster.
type Source = (u32, u32, &'static str);

fn source(site: &'static Location<'static>) -> Source {
    (site.line(), site.column(), site.file())
}

/// What a task has locked in its present poll.
#[derive(Default)]
pub(super) struct PollLocks {
    /// The last site for each type.
    last: Vec<(&'static str, Source)>,
    /// It has applied entries or installed a snapshot.
    has_changed_state: bool,
    /// It has begun to install a Raft snapshot.
    is_installing: bool,
}

impl PollLocks {
    pub(super) fn clear(&mut self) {
        self.last.clear();
        (self.has_changed_state, self.is_installing) = (false, false);
    }

    /// Records an acquisition, and returns the site of the previous one of the same type.
    fn replace(&mut self, lock: Acquisition) -> Option<Source> {
        let Some((_, last)) = self.last.iter_mut().find(|(name, _)| *name == lock.type_name) else {
            self.last.push((lock.type_name, source(lock.site)));
            return None;
        };
        Some(std::mem::replace(last, source(lock.site)))
    }
}

struct Site {
    visits: u64,
    visited_ns: u64,
    holds: u64,
    /// The index in [`TURNS`] of its next event.
    turn: usize,
}

/// A task that is held.
struct Hold {
    task: Key,
    host: HostId,
    lock: Acquisition,
    event: Event,
    limit_ns: u64,
}

/// The sites and holds of a run.
pub(super) struct Holds {
    rng: RngStream,
    /// By site and the previous one of the poll: the same code may race in one caller only.
    sites: BTreeMap<(Source, Option<Source>), Site>,
    /// From when each host may have its next hold.
    next_ns: BTreeMap<HostId, u64>,
    held: Vec<Hold>,
    /// How many holds each event has ended.
    ended: BTreeMap<&'static str, u64>,
}

impl Holds {
    pub(super) fn new(rng: RngStream) -> Self {
        Self {
            rng,
            sites: BTreeMap::new(),
            next_ns: BTreeMap::new(),
            held: Vec::new(),
            ended: BTreeMap::new(),
        }
    }

    /// A task that holds no lock is about to take one. If it is held, returns until when at most, and the name of the event.
    pub(super) fn visit(
        &mut self,
        (task, host): (Key, HostId),
        poll: &mut PollLocks,
        lock: Acquisition,
        now_ns: u64,
        longest_ns: u64,
    ) -> Option<(u64, &'static str)> {
        let previous = poll.replace(lock);
        let site = self.sites.entry((source(lock.site), previous)).or_insert_with(|| Site {
            visits: 0,
            visited_ns: now_ns,
            holds: 0,
            turn: self.rng.random_range(0..TURNS.len()),
        });
        site.visits += 1;
        let idle_ns = (now_ns - std::mem::replace(&mut site.visited_ns, now_ns)) as f64;
        let is_rare = site.visits <= RARE_VISITS;
        let next_ns = self.next_ns.entry(host).or_default();
        let advance_ns = if is_rare { longest_ns * TIME_PARTS } else { 0 };
        if *next_ns > now_ns + advance_ns {
            return None;
        }
        let chance = match (is_rare, previous.is_some()) {
            (true, false) => RARE_CHANCE,
            (true, true) => RARE_REPEATED_CHANCE,
            (false, false) => idle_ns / INTERVAL_NS,
            (false, true) => idle_ns / REPEATED_INTERVAL_NS,
        };
        if !self.rng.random_bool(chance.min(RARE_REPEATED_CHANCE)) {
            return None;
        }
        let halvings = if is_rare { 0 } else { self.rng.random_range(0..3) };
        let duration_ns = longest_ns >> halvings;
        *next_ns = now_ns.max(*next_ns) + duration_ns * TIME_PARTS;
        let (event, limit_ns) = (TURNS[site.turn], now_ns + duration_ns);
        site.turn = (site.turn + 1) % TURNS.len();
        site.holds += 1;
        self.held.push(Hold {
            task,
            host,
            lock,
            event,
            limit_ns,
        });
        Some((limit_ns, event.name()))
    }

    /// A task of this host takes a lock. Ends the holds that wait for this, and passes their tasks to `resume`.
    pub(super) fn observe(
        &mut self,
        host: HostId,
        poll: &mut PollLocks,
        lock: Acquisition,
        now_ns: u64,
        mut resume: impl FnMut(Key),
    ) {
        let event = Event::of(lock, poll);
        poll.has_changed_state |= matches!(event, Some(Event::Apply | Event::Installation));
        poll.is_installing |= lock.label == Some(lock_labels::INSTALLATION);
        let is_over = |hold: &mut Hold| {
            let is_same_mutex = hold.lock.mutex == lock.mutex;
            // Where the lock of the event has the type of the one that is held, another group or stream does not count.
            let is_related = is_same_mutex || hold.lock.type_name != lock.type_name;
            let has_occurred = match hold.event {
                Event::Conflict => is_same_mutex,
                awaited => event == Some(awaited) && is_related,
            };
            hold.host == host && has_occurred
        };
        for hold in self.held.extract_if(.., is_over) {
            *self.ended.entry(hold.event.name()).or_default() += 1;
            *self.next_ns.entry(host).or_default() -= hold.limit_ns.saturating_sub(now_ns) * TIME_PARTS;
            resume(hold.task);
        }
    }

    /// Whether a task is held now.
    pub(super) fn is_held(&self, task: Key) -> bool {
        self.held.iter().any(|hold| hold.task == task)
    }

    /// Ends the hold of a task if it has reached its limit; whether it did.
    pub(super) fn expire(&mut self, task: Key, now_ns: u64) -> bool {
        let is_due = |hold: &mut Hold| hold.task == task && hold.limit_ns <= now_ns;
        self.held.extract_if(.., is_due).count() > 0
    }

    /// Forgets the hold of a task that is removed: the address of its mutex may be reused.
    pub(super) fn forget(&mut self, task: Key) {
        self.held.retain(|hold| hold.task != task);
    }

    pub(super) fn coverage(&self) -> HoldCoverage {
        let mut coverage = HoldCoverage::default();
        for (((line, column, file), _), site) in &self.sites {
            *coverage.sites.entry(format!("{file}:{line}:{column}")).or_default() += site.holds;
        }
        if !self.sites.is_empty() {
            let ended = |name| self.ended.get(name).copied().unwrap_or(0);
            let events = TURNS.iter().map(|event| (event.name().to_owned(), ended(event.name())));
            coverage.events.extend(events);
        }
        coverage
    }
}
