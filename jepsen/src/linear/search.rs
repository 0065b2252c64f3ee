//! Depth-first search for a valid order of one stream's calls.

use std::collections::BTreeSet;

use rustc_hash::FxHashSet;

use super::pending::Pending;
use super::reachable_lengths::ReachableLengths;
use super::read_evidence::ReadEvidence;
use super::{Budget, PROPERTY};
use crate::model::{Call, Calls, Effect, StreamState};
use crate::record::{Tag, mix};
use crate::verdict::Verdict;

/// Words of memory that are written in the time of a step.
const WORDS_PER_STEP: usize = 256;

pub(super) enum Found {
    Order,
    NoOrder,
    /// This part of the budget is spent.
    OutOfBudget(&'static str),
}

/// The calls that can come next, each with the new state if it changes.
type Options = Vec<(u32, Option<StreamState>)>;

/// A node of the search tree.
struct Node {
    state: StreamState,
    /// The set of calls taken, as a hash.
    taken: u128,
    /// Number of unconfirmed writes taken.
    unconfirmed: u32,
    /// First the answered calls; when all have been tried, the writes without an answer.
    options: Options,
    tried: usize,
    /// Whether there are no further options.
    last: bool,
    /// The call that led here.
    by: Option<u32>,
}

impl Node {
    /// Its approximate size in bytes.
    fn bytes(&self) -> usize {
        size_of::<Self>() + self.options.len() * (size_of::<(u32, Option<StreamState>)>() + self.state.heap_bytes())
    }
}

/// The node at which the most answered calls had been taken.
#[derive(Default)]
pub(super) struct Deepest {
    taken: usize,
    state: StreamState,
    /// The last calls of the path to it, the last one first.
    pub(super) last: Vec<u32>,
    /// The answered calls that would have to come next.
    pub(super) stuck: Vec<u32>,
}

pub(super) struct Search<'a> {
    calls: &'a Calls,
    evidence: &'a ReadEvidence,
    budget: Budget,
    pub(super) steps: u64,
    /// Hashes of the calls taken and the state.
    pub(super) visited: FxHashSet<u128>,
    /// Bytes of the nodes on the path to the present one.
    path_bytes: usize,
    pub(super) most_taken: usize,
    pending: Pending,
    unknown: Vec<u32>,
    taken: Vec<bool>,
    pub(super) deepest: Deepest,
    /// How many of the last calls are kept in `deepest`.
    kept: usize,
    unconfirmed_max: u32,
    /// Whether an option was skipped because of `unconfirmed_max`.
    skipped: bool,
    lengths: ReachableLengths,
}

impl<'a> Search<'a> {
    pub(super) fn new(
        calls: &'a Calls,
        evidence: &'a ReadEvidence,
        budget: Budget,
        kept: usize,
        unconfirmed_max: u32,
    ) -> Self {
        let all = 0..calls.calls.len() as u32;
        Self {
            calls,
            evidence,
            budget,
            steps: 0,
            visited: FxHashSet::default(),
            path_bytes: 0,
            most_taken: 0,
            pending: Pending::new(calls),
            unknown: all.filter(|call| calls.calls[*call as usize].unknown()).collect(),
            taken: vec![false; calls.calls.len()],
            deepest: Deepest::default(),
            kept,
            unconfirmed_max,
            skipped: false,
            lengths: ReachableLengths::default(),
        }
    }

    fn call(&self, call: u32) -> &'a Call {
        &self.calls.calls[call as usize]
    }

    /// The last calls of a path, the last one first.
    fn last_of(&self, path: &[Node]) -> Vec<u32> {
        path.iter().rev().filter_map(|node| node.by).take(self.kept).collect()
    }

    pub(super) fn run(&mut self) -> Found {
        let answered = self.pending.left;
        let mut path = Vec::new();
        self.enter(&mut path, StreamState::default(), 0, 0, None);
        while let Some(here) = path.last_mut() {
            if self.pending.left == 0 {
                self.deepest.last = self.last_of(&path);
                return Found::Order;
            }
            let Some((call, to)) = here.options.get_mut(here.tried) else {
                if here.last {
                    self.leave(&mut path);
                    continue;
                }
                let had_options = !here.options.is_empty();
                self.path_bytes -= here.bytes();
                (here.options, here.tried, here.last) = (self.unanswered(&here.state, here.unconfirmed), 0, true);
                self.path_bytes += here.bytes();
                let taken = answered - self.pending.left;
                if !had_options && here.options.is_empty() && taken >= self.deepest.taken {
                    self.deepest = Deepest {
                        taken,
                        state: here.state.clone(),
                        last: self.last_of(&path),
                        stuck: self.pending.open().collect(),
                    };
                }
                continue;
            };
            here.tried += 1;
            let (call, to) = (*call, to.take());
            let taken = here.taken ^ hash(call);
            let unconfirmed = here.unconfirmed + u32::from(self.is_unconfirmed(call));
            let state = to.unwrap_or_else(|| here.state.clone());
            if let Some(what) = self.spent() {
                return Found::OutOfBudget(what);
            }
            if !self.visited.insert(taken ^ state.fingerprint()) {
                continue;
            }
            self.enter(&mut path, state, taken, unconfirmed, Some(call));
            self.most_taken = self.most_taken.max(answered - self.pending.left);
        }
        if self.skipped {
            Found::OutOfBudget("unconfirmed-write")
        } else {
            Found::NoOrder
        }
    }

    /// The part of the budget that is spent, if any, before another state is remembered.
    fn spent(&self) -> Option<&'static str> {
        // An entry takes 17 bytes, and an eighth of the table is empty. A full table is copied into one of twice the size.
        let room = self.visited.capacity() * 20;
        let is_full = self.visited.len() == self.visited.capacity();
        let held = self.path_bytes + if is_full { room * 3 } else { room };
        if self.steps > self.budget.steps {
            Some("step")
        } else if held > self.budget.bytes {
            Some("memory")
        } else {
            None
        }
    }

    /// Whether this is a write without an answer that was never read.
    pub(super) fn is_unconfirmed(&self, call: u32) -> bool {
        let call = self.call(call);
        call.unknown() && !self.evidence.was_read(call)
    }

    /// Takes a call, and goes on to the state after it.
    fn enter(&mut self, path: &mut Vec<Node>, state: StreamState, taken: u128, unconfirmed: u32, by: Option<u32>) {
        if let Some(call) = by {
            self.taken[call as usize] = true;
            if !self.call(call).unknown() {
                self.pending.remove(call);
            }
        }
        let (options, last) = self.answered(&state);
        let node = Node {
            state,
            taken,
            unconfirmed,
            options,
            tried: 0,
            last,
            by,
        };
        self.path_bytes += node.bytes();
        path.push(node);
    }

    /// Goes back to the state before, and puts back the call that was taken there.
    fn leave(&mut self, path: &mut Vec<Node>) {
        let node = path.pop().expect("the search is at a node");
        self.path_bytes -= node.bytes();
        if let Some(call) = node.by {
            self.taken[call as usize] = false;
            if !self.call(call).unknown() {
                self.pending.restore(call);
            }
        }
    }

    /// The answered calls that can come next in this state, and whether no other need be tried.
    fn answered(&mut self, state: &StreamState) -> (Options, bool) {
        let mut options = Vec::new();
        for call in self.pending.open() {
            self.steps += 1;
            let what = self.call(call);
            if !self.evidence.allows(state, what) {
                continue;
            }
            match self.calls.step(state, what) {
                Some(Effect::Same) => return (vec![(call, None)], true),
                Some(Effect::To(to)) => options.push((call, Some(to))),
                None => {}
            }
        }
        // The call that ended first most likely took effect first.
        options.sort_by_key(|(call, _)| self.call(*call).returned);
        (options, false)
    }

    /// The writes without an answer that can come next in this state.
    fn unanswered(&mut self, state: &StreamState, unconfirmed: u32) -> Options {
        let due = self.pending.due().filter(|due| self.can_become_valid(state, *due));
        let Some(due) = due else { return Vec::new() };
        let first_end = self.call(due).returned;
        let mut options = Vec::new();
        let mut repeats: Vec<Tag> = Vec::new();
        for call in &self.unknown {
            let what = self.call(*call);
            if what.invoked > first_end {
                break;
            }
            if self.taken[*call as usize] {
                continue;
            }
            if unconfirmed >= self.unconfirmed_max && self.is_unconfirmed(*call) {
                self.skipped = true;
                continue;
            }
            self.steps += 1;
            // Attempts of one append are interchangeable; only the earliest is tried.
            if !self.evidence.allows(state, what) || what.appends().is_some_and(|tag| repeats.contains(&tag)) {
                continue;
            }
            if let Some(Effect::To(to)) = self.calls.step(state, what) {
                repeats.extend(what.appends());
                options.push((*call, Some(to)));
            }
        }
        // A write that was read later has certainly taken effect.
        options.sort_by_key(|(call, _)| !self.evidence.was_read(self.call(*call)));
        if self.unconfirmed_max < u32::MAX {
            // Then those after which some answered call is valid.
            options.sort_by_cached_key(|(_, to)| !to.as_ref().is_some_and(|to| self.leads_on(to)));
        }
        options
    }

    /// Whether the answered call that must come before any later one can still become valid.
    fn can_become_valid(&mut self, state: &StreamState, due: u32) -> bool {
        let calls = self.calls;
        let at = |call: u32| &calls.calls[call as usize];
        let unknown = self.unknown.iter().copied().filter(|call| !self.taken[*call as usize]);
        let others = self.pending.open().filter(|call| *call != due);
        let between = unknown
            .take_while(|call| at(*call).invoked <= at(due).returned)
            .chain(others)
            .map(at);
        let (may, written) = self.lengths.may_reach(calls, state, at(due), between);
        self.steps += (written / WORDS_PER_STEP) as u64;
        may
    }

    /// Whether an answered call can come next in this state.
    fn leads_on(&mut self, state: &StreamState) -> bool {
        self.steps += self.pending.open().count() as u64;
        self.pending.open().any(|call| {
            let what = self.call(call);
            self.evidence.allows(state, what) && self.calls.step(state, what).is_some()
        })
    }

    pub(super) fn explain(&self, stream: &str) -> Verdict {
        let Deepest { state, last, stuck, .. } = &self.deepest;
        let event = |call: &u32| self.call(*call).event;
        let stuck: Vec<u32> = if stuck.is_empty() {
            self.pending.open().map(|call| event(&call)).collect()
        } else {
            stuck.iter().map(event).collect()
        };
        let because = format!(
            "{stream}: the history is not linearizable: the longest valid prefix leads to the state ({}), \
             which none of the requests {stuck:?} can follow",
            state.describe(),
        );
        let operations: BTreeSet<u32> = last.iter().map(event).chain(stuck).collect();
        PROPERTY.violated(because, Vec::from_iter(operations))
    }
}

/// A wide hash of a call. The hash of a set is the exclusive or of its calls.
fn hash(call: u32) -> u128 {
    let call = u64::from(call);
    u128::from(mix(call ^ 0x5EED_0000_0000_0000)) << 64 | u128::from(mix(!call))
}
