//! Minimises a failure: the fewest faults, clients, settings and calls, and the shortest fault phase, that still violate the same property.
//!
//! Delta debugging (Zeller, Hildebrandt: "Simplifying and isolating failure-inducing input") with one addition: whatever is left out
//! changes the order of everything else, and with it a race. So each candidate is tried with several seeds of the simulation, and
//! recorded with the one that failed.
//!
//! The result doesn't depend on the number of jobs: of all candidates that fail, the first one counts.

use sim::cluster::Placement;

use crate::actor::Actor;
use crate::client_group::ClientGroup;
use crate::corpus::{Failure, TimedFault};
use crate::parameters::Parameters;

mod ddmin;
#[cfg(test)]
mod tests;

use ddmin::{first_failing, minimise};

/// How much may be tried.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// Runs in parallel.
    pub jobs: usize,
    /// Seeds of the simulation that each candidate is tried with.
    pub rng: u64,
    /// Runs in all.
    pub runs: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            jobs: 2,
            rng: 6,
            runs: 1000,
        }
    }
}

/// A step forward.
#[derive(Clone, Copy, Debug)]
pub struct Progress<'a> {
    /// The smallest failure so far.
    pub smallest: &'a Failure,
    /// What was left out last.
    pub without: &'static str,
    /// Runs so far.
    pub runs: usize,
}

/// The result.
#[derive(Clone, Debug)]
pub struct Shrunk {
    /// The smallest failure.
    pub smallest: Failure,
    /// Runs in all.
    pub runs: usize,
    /// Whether nothing more can be left out, as far as these seeds show; else the runs were used up.
    pub is_minimal: bool,
}

/// Whether a candidate, run by its faults and with its seed, violates the property. Called from several threads.
pub type StillFails<'a> = &'a (dyn Fn(&Failure) -> bool + Sync);

/// Minimises a failure. `None`: injecting its faults again fails with none of the seeds.
pub fn shrink(
    failure: &Failure,
    limits: Limits,
    still_fails: StillFails<'_>,
    report: &mut dyn FnMut(Progress<'_>),
) -> Option<Shrunk> {
    let mut search = Search {
        limits,
        still_fails,
        report,
        smallest: failure.clone(),
        runs: 0,
    };
    // Everything depends on the first one: it may take more seeds than the others.
    if !search.try_with_seeds("nothing", limits.rng * 8, vec![failure.clone()]) {
        return None;
    }
    let mut is_minimal = false;
    while !is_minimal && search.runs < limits.runs {
        // What makes runs shorter comes first.
        let passes = [
            Search::shorter_fault_phase,
            Search::fewer_faults,
            Search::fewer_clients,
            Search::smaller_cluster,
            Search::default_settings,
            Search::fewer_calls,
            Search::fewer_turns,
        ];
        // Each is tried, whatever the others found.
        let found = passes.map(|pass| pass(&mut search));
        is_minimal = !found.contains(&true) && search.runs < limits.runs;
    }
    // Idle clients explain nothing, and leaving them out takes a few more runs at most.
    search.limits.runs = search.runs + limits.rng as usize;
    search.no_idle_clients();
    Some(Shrunk {
        smallest: search.smallest,
        runs: search.runs,
        is_minimal,
    })
}

struct Search<'a> {
    limits: Limits,
    still_fails: StillFails<'a>,
    report: &'a mut dyn FnMut(Progress<'_>),
    smallest: Failure,
    runs: usize,
}

impl Search<'_> {
    /// Tries candidates in their order; whether one fails, which is then the smallest so far.
    fn try_each(&mut self, without: &'static str, candidates: Vec<Failure>) -> bool {
        self.try_with_seeds(without, self.limits.rng, candidates)
    }

    fn try_with_seeds(&mut self, without: &'static str, seeds: u64, candidates: Vec<Failure>) -> bool {
        let own = self.smallest.rng;
        let others = (1..seeds).map(Some);
        let rng = std::iter::once(own).chain(others.filter(|rng| *rng != own));
        let mut tries: Vec<Failure> = rng
            .flat_map(|rng| candidates.iter().map(move |failure| Failure { rng, ..failure.clone() }))
            .take(self.limits.runs.saturating_sub(self.runs))
            .collect();
        let Some(at) = first_failing(&tries, self.limits.jobs, self.still_fails) else {
            self.runs += tries.len();
            return false;
        };
        self.runs += at + 1;
        self.smallest = tries.swap_remove(at);
        (self.report)(Progress {
            smallest: &self.smallest,
            without,
            runs: self.runs,
        });
        true
    }

    /// Tries other parameters, if the failure has any.
    fn try_parameters(&mut self, without: &'static str, others: impl FnOnce(&Parameters) -> Vec<Parameters>) -> bool {
        let Some(parameters) = &self.smallest.parameters else {
            return false;
        };
        // Some settings need each other: nodes refuse one without the other, which is no failure.
        let others = others(parameters)
            .into_iter()
            .filter(|other| other != parameters && other.is_possible());
        let candidates = others.map(|parameters| Failure {
            parameters: Some(parameters),
            ..self.smallest.clone()
        });
        let candidates = candidates.collect();
        self.try_each(without, candidates)
    }

    /// Tries the parameters with one change.
    fn try_change(&mut self, without: &'static str, change: impl FnOnce(&mut Parameters)) -> bool {
        self.try_parameters(without, |parameters| vec![changed(parameters, change)])
    }

    /// Leaves out as much as possible of a list in the parameters.
    fn fewer_of<T: Clone>(
        &mut self,
        without: &'static str,
        all: &[T],
        set: impl Fn(&mut Parameters, &[T]),
        get: impl Fn(&Parameters) -> Vec<T>,
    ) -> bool {
        minimise(all, |shorter| {
            let found = self.try_parameters(without, |parameters| {
                let with = |list: &Vec<T>| changed(parameters, |parameters| set(parameters, list));
                shorter.iter().map(with).collect()
            });
            self.smallest.parameters.as_ref().filter(|_| found).map(&get)
        })
    }

    /// It ends earlier, without the faults after that; or it begins later.
    fn shorter_fault_phase(&mut self) -> bool {
        let mut any = false;
        loop {
            let Some(parameters) = self.smallest.parameters.clone() else {
                return any;
            };
            let (length, faults) = (parameters.fault_phase_ms, &self.smallest.faults);
            let first = faults.first().map_or(0, |timed| timed.at_ms);
            let last = faults.last().map_or(0, |timed| timed.at_ms);
            let ends = [length / 8, length / 4, length / 2, length / 4 * 3].into_iter();
            let ends = ends.chain([last + 100, last + 1000]).map(|end| (0, end));
            let begins = [first, first / 2].into_iter().map(|begin| (begin, length));
            let cut = |(from, to): (u64, u64)| {
                let faults = faults.iter().filter(|timed| timed.at_ms < to);
                let faults = faults.map(|timed| TimedFault {
                    at_ms: timed.at_ms - from,
                    fault: timed.fault.clone(),
                });
                Failure {
                    faults: faults.collect(),
                    parameters: Some(changed(&parameters, |it| it.fault_phase_ms = to - from)),
                    ..self.smallest.clone()
                }
            };
            let gain = (length / 16).max(50);
            let shorter = ends.chain(begins).filter(|(from, to)| to - from + gain < length);
            let candidates: Vec<Failure> = shorter.map(cut).collect();
            if candidates.is_empty() || !self.try_each("the rest of the fault phase", candidates) {
                return any;
            }
            any = true;
        }
    }

    fn fewer_faults(&mut self) -> bool {
        let faults = self.smallest.faults.clone();
        minimise(&faults, |shorter| {
            let candidates = shorter.iter().map(|faults| Failure {
                faults: faults.clone(),
                ..self.smallest.clone()
            });
            let candidates = candidates.collect();
            self.try_each("faults", candidates)
                .then(|| self.smallest.faults.clone())
        })
    }

    /// Whole groups of clients first, then fewer clients of each.
    fn fewer_clients(&mut self) -> bool {
        let parameters = self.smallest.parameters.clone();
        // Turns name clients by their position; clients without any are left out with the turns.
        let Some(Parameters { clients, .. }) = parameters.filter(|parameters| parameters.turns.is_empty()) else {
            return false;
        };
        let set = |parameters: &mut Parameters, clients: &[ClientGroup]| parameters.clients = clients.to_vec();
        let mut any = self.fewer_of("clients", &clients, set, |parameters| parameters.clients.clone());
        let groups = self.smallest.parameters.as_ref().map_or(0, |it| it.clients.len());
        for at in 0..groups {
            any |= self.try_parameters("clients", |parameters| {
                let count = parameters.clients[at].0.clients;
                let fewer = [1, count / 2, count.saturating_sub(1)].into_iter();
                let with = |count| changed(parameters, |parameters| parameters.clients[at].0.clients = count);
                fewer.filter(|fewer| (1..count).contains(fewer)).map(with).collect()
            });
        }
        any
    }

    /// One group, one stream, no more nodes than the faults name, and at least three if there were as many.
    fn smaller_cluster(&mut self) -> bool {
        let mut faults = self.smallest.faults.clone();
        let targets = faults.iter_mut().flat_map(|timed| timed.fault.targets_mut());
        let named = targets.map(|target| match target {
            sim::fault::Target::Nodes(ids) => ids.iter().copied().max().unwrap_or_default(),
            _ => u32::MAX,
        });
        let needed = named.max().unwrap_or_default();
        let mut any = self.try_change("the placement", |parameters| {
            parameters.placement = Placement::default()
        });
        any |= self.try_parameters("nodes", |parameters| {
            // Roles and zones depend on the number of machines.
            let fewer = [1, 3, 5]
                .into_iter()
                .filter(|_| parameters.placement == Placement::default());
            let fewer = fewer.filter(|nodes| (needed..parameters.nodes).contains(nodes));
            let with = |nodes| changed(parameters, |parameters| parameters.nodes = nodes);
            fewer.map(with).collect()
        });
        any |= self.try_change("the earlier version", |parameters| parameters.earlier_version = false);
        any |= self.try_change("the mixed settings", |parameters| parameters.mixes_settings = false);
        any |= self.try_change("the start as one node", |parameters| parameters.begins_alone = false);
        any |= self.try_change("the loss", |parameters| parameters.loss = None);
        for actor in Actor::ALL {
            any |= self.try_change(actor.words(), |parameters| parameters.actors.retain(|it| it != actor));
        }
        any |= self.try_change("tiering", |parameters| {
            parameters.tiering = false;
            let is_of_tiering = |key: &str| key.starts_with("cold.") || key.starts_with("s3.");
            parameters.settings.retain(|key, _| !is_of_tiering(key));
        });
        any |= self.try_change("groups", |parameters| parameters.groups = 1);
        any |= self.try_change("streams", |parameters| parameters.streams = 1);
        any
    }

    fn default_settings(&mut self) -> bool {
        let any = self.try_change("simulation settings", |parameters| parameters.simulation = None);
        let Some(parameters) = self.smallest.parameters.clone() else {
            return any;
        };
        let settings: Vec<(String, toml::Value)> = parameters.settings.into_iter().collect();
        let set = |parameters: &mut Parameters, settings: &[(String, toml::Value)]| {
            parameters.settings = settings.iter().cloned().collect();
        };
        let get = |parameters: &Parameters| parameters.settings.clone().into_iter().collect();
        self.fewer_of("settings", &settings, set, get) || any
    }

    fn fewer_calls(&mut self) -> bool {
        self.try_parameters("calls", |parameters| {
            let max = match parameters.calls {
                _ if !parameters.turns.is_empty() => 0,
                0 => u32::MAX,
                calls => calls,
            };
            let fewer = [1, 2, 3, 5, 8, 12, 20, 40, 80].into_iter();
            let with = |calls| changed(parameters, |parameters| parameters.calls = calls);
            fewer.filter(|calls| *calls < max).map(with).collect()
        })
    }

    /// Single turns of clients, once each stops after some calls; then the clients without turns.
    fn fewer_turns(&mut self) -> bool {
        let Some(parameters) = self.smallest.parameters.clone() else {
            return false;
        };
        let clients = parameters.clients.iter().map(|group| group.0.clients).sum();
        let turns = if parameters.turns.is_empty() {
            let each = |client| (1..=parameters.calls).map(move |turn| (client, turn));
            (1..=clients).flat_map(each).collect()
        } else {
            parameters.turns
        };
        let set = |parameters: &mut Parameters, turns: &[(u32, u32)]| {
            // None at all would mean all of them.
            if !turns.is_empty() {
                parameters.calls = 0;
                parameters.turns = turns.to_vec();
            }
        };
        let any = self.fewer_of("turns", &turns, set, |parameters| parameters.turns.clone());
        self.no_idle_clients() || any
    }

    fn no_idle_clients(&mut self) -> bool {
        self.try_parameters("idle clients", |parameters| vec![without_idle_clients(parameters)])
    }
}

fn changed(parameters: &Parameters, change: impl FnOnce(&mut Parameters)) -> Parameters {
    let mut changed = parameters.clone();
    change(&mut changed);
    changed
}

/// The same without clients that take no turn. The others move up, as a client is named by its position.
fn without_idle_clients(parameters: &Parameters) -> Parameters {
    let mut fewer = parameters.clone();
    if parameters.turns.is_empty() {
        return fewer;
    }
    let (mut id, mut position) = (0, 0);
    fewer.turns.clear();
    for group in &mut fewer.clients {
        for _ in 0..std::mem::take(&mut group.0.clients) {
            id += 1;
            let turns = parameters.turns.iter().filter(|(client, _)| *client == id);
            let turns: Vec<_> = turns.map(|(_, turn)| (position + 1, *turn)).collect();
            if !turns.is_empty() {
                position += 1;
                group.0.clients += 1;
                fewer.turns.extend(turns);
            }
        }
    }
    fewer.clients.retain(|group| group.0.clients > 0);
    fewer
}
