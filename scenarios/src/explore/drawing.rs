//! New runs: seeds of the swarm in written form, and the choice of those whose options have rarely been together.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use net::rng::RngStream;
use rand::Rng;

use super::SCENARIO;
use crate::corpus::{Failure, TimedFault};
use crate::parameters::Parameters;

/// Of how many seeds one is chosen. Looking at a seed takes a hundredth of the time of a run.
const CANDIDATES: usize = 12;

/// The usual time of the procedures of a run. A list of faults does not extend the fault phase until they have ended.
const PROCEDURES: Duration = Duration::from_secs(10);

/// A seed of the swarm, with the faults of its nemeses as a list. They name roles, so they keep their aim in a run that goes another way.
pub(super) fn draw(rng: &mut RngStream) -> Failure {
    // Small enough to be typed.
    let seed = rng.next_u64() >> 32;
    let mut scenario = crate::exploratory::by_name(SCENARIO, seed).expect("there is a swarm");
    if scenario.nemeses.iter().any(|nemesis| nemesis.is_finite()) {
        scenario.fault_phase += PROCEDURES;
    }
    let parameters = Some(Parameters::of(&scenario));
    let faults = scenario.planned_faults(seed).into_iter().map(TimedFault::from);
    Failure {
        scenario: SCENARIO.into(),
        seed,
        parameters,
        faults: faults.collect(),
        ..Failure::default()
    }
}

/// How often each two options were in one run. A bug that needs two options of which each is in a tenth of the seeds is then tried far more
/// often than in one run of a hundred.
#[derive(Default)]
pub(super) struct OptionPairs {
    numbers: BTreeMap<String, usize>,
    runs: BTreeMap<(usize, usize), u32>,
}

impl OptionPairs {
    /// Draws several seeds, and takes the one that adds most.
    pub(super) fn draw_least_tried(&mut self, rng: &mut RngStream) -> Failure {
        let candidates = (0..CANDIDATES).map(|_| {
            let run = draw(rng);
            let pairs = self.pairs_of(&run);
            let tried = pairs.iter().map(|pair| self.runs.get(pair).copied().unwrap_or(0));
            let gain: f64 = tried.map(|runs| 1.0 / f64::from(runs + 1).sqrt()).sum();
            // Larger clusters take longer.
            let nodes = run.parameters.as_ref().map_or(0, |parameters| parameters.nodes);
            (gain / f64::from(nodes.max(3)), run, pairs)
        });
        let best = candidates.max_by(|one, other| one.0.total_cmp(&other.0));
        let (_, run, pairs) = best.expect("there are candidates");
        for pair in pairs {
            *self.runs.entry(pair).or_default() += 1;
        }
        run
    }

    fn pairs_of(&mut self, run: &Failure) -> Vec<(usize, usize)> {
        let number = |option| {
            let next = self.numbers.len();
            *self.numbers.entry(option).or_insert(next)
        };
        let options: Vec<usize> = options(run).into_iter().map(number).collect();
        let with_later = |at: usize| std::iter::repeat(options[at]).zip(options[at..].iter().copied());
        (0..options.len()).flat_map(with_later).collect()
    }
}

/// What a run has and others lack: kinds of clients and faults, and settings.
fn options(run: &Failure) -> BTreeSet<String> {
    let faults = run.faults.iter().filter(|timed| !timed.fault.is_repair());
    let mut options: BTreeSet<String> = faults.map(|timed| timed.fault.kind()).collect();
    let Some(parameters) = &run.parameters else {
        return options;
    };
    options.extend(parameters.clients.iter().map(|group| format!("{:?}", group.0.kind)));
    options.extend(parameters.actors.iter().map(|actor| actor.words().to_owned()));
    options.extend(parameters.loss.map(|loss| format!("{loss:?}")));
    // Settings that are drawn together count once.
    let settings = parameters.settings.keys().filter(|key| !key.starts_with("cold."));
    options.extend(settings.cloned());
    let simulation = parameters.simulation.clone().unwrap_or_default();
    options.extend((parameters.nodes > 1).then(|| "several nodes".into()));
    options.extend(parameters.tiering.then(|| "tiering".into()));
    options.extend((simulation.suspend > 0.0).then(|| "suspensions".into()));
    options.extend((simulation.tick_us > 0).then(|| "coarse timers".into()));
    options
}

#[cfg(test)]
mod tests {
    use super::*;
    use net::rng::RngSource;

    #[test]
    fn chosen_runs_have_more_pairs_of_options_than_drawn_ones() {
        let mut rng = RngSource::from_seed(1).stream("test");
        let (mut chosen, mut drawn) = (OptionPairs::default(), OptionPairs::default());
        let mut of_drawn = BTreeSet::new();
        for _ in 0..20 {
            chosen.draw_least_tried(&mut rng);
            of_drawn.extend(drawn.pairs_of(&draw(&mut rng)));
        }
        let (chosen, drawn) = (chosen.runs.len(), of_drawn.len());
        // A drawn run already has many options, so the gain is small.
        assert!(chosen > drawn * 21 / 20, "{chosen} and {drawn}");
    }
}
