//! Linearizability: some order of the requests, consistent with real time, explains every response.
//!
//! The search is that of Wing and Gong with Lowe's cache of visited states, for one stream at a time, because streams are independent
//! (P-compositionality). These make it fast, and change no verdict:
//!
//! - A call that is valid and changes nothing is taken at once.
//! - A record that was read is only tried at its position ([`read_evidence`]).
//! - Writes without an answer are only tried where no answered call can come next, and where some answer can still become valid
//!   ([`reachable_lengths`]).
//!
//! A stream that is still hard mostly has an early call in the wrong place, and dozens of writes of unknown outcome are tried in every order
//! to make up for it. So hard streams are searched with few such writes first, and then with more.
//!
//! A search can take exponential time. It has a [`Budget`] of steps and memory, and ends as [`Verdict::Unknown`] when that is spent.

use crate::history::{History, StreamHistory};
use crate::model::Calls;
use crate::verdict::{Property, Verdict};

mod pending;
mod reachable_lengths;
mod read_evidence;
mod search;
#[cfg(test)]
mod tests;

use read_evidence::ReadEvidence;
use search::{Found, Search};

/// See the [module](self).
pub const PROPERTY: Property = Property::new("linearizability", linearizable);

/// Limits of the search of one stream.
#[derive(Clone, Copy, Debug)]
pub struct Budget {
    /// Steps tried. A step takes about 100 ns.
    pub steps: u64,
    /// Memory in bytes, for the visited states and the path to the present one.
    pub bytes: usize,
}

impl Default for Budget {
    fn default() -> Self {
        Self {
            steps: 5_000_000,
            bytes: 64 << 20,
        }
    }
}

/// Steps of the first search of each stream: far more than an easy stream takes.
const FIRST_STEPS: u64 = 100_000;

/// Steps for all hard streams of a history: some seconds.
const TOTAL_STEPS: u64 = 50_000_000;

/// Numbers of unconfirmed writes ([`Search::is_unconfirmed`]) that may have taken effect: a hard stream is searched with each of these in
/// turn, and then without a limit.
const UNCONFIRMED_MAX: [u32; 3] = [1, 4, 16];

/// The share of the steps for each limited search. Only the last search can show that there is no order, so it gets the most.
const LIMITED_SHARE: u64 = 16;

/// Checks every stream of the history: first all with few steps, then the hard ones, which share the total.
#[must_use]
pub fn linearizable(history: &History) -> Verdict {
    let mut streams = history.by_stream();
    // With retention a reader may not know what came before. `retention_enforced` checks these by the positions of records.
    streams.retain(|stream| stream.policy.is_none());
    let most = Budget::default();
    let mut undecided = Verdict::Holds;
    for round in [0, 1] {
        let steps = match round {
            0 => FIRST_STEPS,
            _ => most.steps.min(TOTAL_STEPS / streams.len().max(1) as u64),
        };
        let mut hard = Vec::new();
        for stream in streams {
            match check_history(&stream, history.offsets_are_bytes, Budget { steps, ..most }) {
                Verdict::Holds => {}
                broken @ Verdict::Violated { .. } => return broken,
                Verdict::Unknown { .. } if round == 0 => hard.push(stream),
                unknown @ Verdict::Unknown { .. } => undecided = unknown,
            }
        }
        streams = hard;
    }
    undecided
}

/// Checks one stream.
#[must_use]
pub fn check_stream(history: &History, stream: &str, budget: Budget) -> Verdict {
    check_history(&history.stream(stream), history.offsets_are_bytes, budget)
}

/// An order of the calls to one stream.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Explanation {
    /// The stream.
    pub stream: String,
    /// The ids of the calls in a valid order: all of them, or the longest valid prefix that was found.
    pub order: Vec<u32>,
    /// If it is not all of them: the calls of which one would have to come next, while none can.
    pub stuck: Vec<u32>,
}

/// The order found for each stream that can be checked.
#[must_use]
pub fn explanations(history: &History) -> Vec<Explanation> {
    let streams = history.by_stream().into_iter().filter(|stream| stream.policy.is_none());
    streams
        .map(|stream| {
            let (calls, evidence) = prepare(&stream, history.offsets_are_bytes);
            let (search, found) = search(&calls, &evidence, Budget::default(), usize::MAX);
            let ids = |places: &[u32]| places.iter().map(|call| calls.calls[*call as usize].event).collect();
            let mut order: Vec<u32> = ids(&search.deepest.last);
            order.reverse();
            Explanation {
                stream: stream.stream.to_string(),
                order,
                stuck: match found {
                    Found::NoOrder => ids(&search.deepest.stuck),
                    Found::Order | Found::OutOfBudget(_) => Vec::new(),
                },
            }
        })
        .collect()
}

fn prepare(stream: &StreamHistory<'_>, offsets_are_bytes: bool) -> (Calls, ReadEvidence) {
    let mut calls = Calls::of(stream, offsets_are_bytes);
    let evidence = ReadEvidence::of(stream);
    evidence.narrow(&mut calls);
    (calls, evidence)
}

fn check_history(stream: &StreamHistory<'_>, offsets_are_bytes: bool, budget: Budget) -> Verdict {
    let (calls, evidence) = prepare(stream, offsets_are_bytes);
    let (search, found) = search(&calls, &evidence, budget, 5);
    let stream = stream.stream;
    match found {
        Found::Order => Verdict::Holds,
        Found::NoOrder => search.explain(stream),
        Found::OutOfBudget(what) => {
            let (steps, states, calls) = (search.steps, search.visited.len(), calls.calls.len());
            Verdict::unknown(format!(
                "{stream}: the search reached its {what} limit after {steps} steps and {states} states, \
                 with {} of {calls} requests linearized",
                search.most_taken
            ))
        }
    }
}

/// Searches without a limit of unconfirmed writes if that is quick, else with increasing limits. The last `kept` calls of the deepest path
/// are returned.
fn search<'a>(calls: &'a Calls, evidence: &'a ReadEvidence, budget: Budget, kept: usize) -> (Search<'a>, Found) {
    let attempt = |steps: u64, unconfirmed_max: u32| {
        let steps = steps.min(budget.steps);
        let mut search = Search::new(calls, evidence, Budget { steps, ..budget }, kept, unconfirmed_max);
        let found = search.run();
        (search, found)
    };
    let is_decided = |(_, found): &(Search<'_>, Found)| !matches!(found, Found::OutOfBudget(_));
    let first = attempt(FIRST_STEPS, u32::MAX);
    if budget.steps <= FIRST_STEPS || is_decided(&first) {
        return first;
    }
    let mut limited = UNCONFIRMED_MAX
        .iter()
        .map(|max| attempt(budget.steps / LIMITED_SHARE, *max));
    limited
        .find(is_decided)
        .unwrap_or_else(|| attempt(budget.steps, u32::MAX))
}
