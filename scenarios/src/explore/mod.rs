//! Coverage-guided search for failures: runs of the swarm that reached something new are kept, varied and combined.
//!
//! | file | does |
//! |---|---|
//! | `features` | what a run has reached: events, and the faults that they met |
//! | `drawing` | new runs, with options that have rarely been together |
//! | `variation` | runs that are made of kept ones |
//!
//! Every run is a record of parameters and faults, so it can be repeated up to any moment. The search depends only on its seed, the runs that it
//! begins with, and the code: runs come in batches of a fixed size, whatever the number of threads.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::sync::Arc;

use jepsen::checker::minimum_activity;
use jepsen::verdict::CheckResult;
use net::rng::{RngSource, RngStream};
use rand::RngExt;
use rand::seq::IndexedRandom;

use crate::corpus::Failure;
use crate::run::Run;

mod drawing;
mod features;
mod variation;

use drawing::OptionPairs;
pub use features::{Feature, Reached};

/// The scenario that new runs are drawn from.
pub const SCENARIO: &str = "swarm";

/// How many runs are planned before the outcome of the first is known.
pub const BATCH: usize = 8;

/// The largest share of runs that are variations. New runs find frequent bugs sooner, so a search begins with those.
const VARIED: f64 = 0.6;

/// After so many runs it is half of that.
const HALFWAY: f64 = 300.0;

/// The share of variations that get a fault aimed at an event.
const AIMED: f64 = 0.5;

/// Of how many faults the one is aimed that has met the event least often.
const FAULTS: usize = 3;

/// How many runs are kept for each event.
const KEPT_MAX: usize = 8;

/// The first property that a run violates. Faults may leave a varied run nothing to do, which is no failure.
#[must_use]
pub fn failure_of(run: &Run) -> Option<&CheckResult> {
    let mut results = run.results.iter();
    results.find(|result| result.law != minimum_activity::PROPERTY.name && run.violates(&result.law))
}

/// A run that is kept for one of its events.
struct Kept {
    record: Arc<Failure>,
    moments: Vec<Range<u64>>,
    steps: u64,
}

/// See the [module](self).
pub struct Explorer {
    rng: RngStream,
    /// By event, the newest last.
    kept: BTreeMap<String, VecDeque<Kept>>,
    reached: BTreeMap<Feature, u64>,
    options: OptionPairs,
    planned: f64,
    /// Draws each run anew, for comparison.
    blind: bool,
}

impl Explorer {
    /// A search that has reached nothing.
    #[must_use]
    pub fn new(seed: u64, blind: bool) -> Self {
        Self {
            rng: RngSource::from_seed(seed).stream("explore"),
            kept: BTreeMap::new(),
            reached: BTreeMap::new(),
            options: OptionPairs::default(),
            planned: 0.0,
            blind,
        }
    }

    /// The next runs.
    pub fn plan(&mut self) -> Vec<Failure> {
        (0..BATCH).map(|_| self.next()).collect()
    }

    fn next(&mut self) -> Failure {
        if self.blind {
            return drawing::draw(&mut self.rng);
        }
        self.planned += 1.0;
        let share = VARIED * self.planned / (self.planned + HALFWAY);
        let varied = self.rng.random_bool(share).then(|| self.varied()).flatten();
        varied.unwrap_or_else(|| self.options.draw_least_tried(&mut self.rng))
    }

    /// A variation of a run with a rare event; `None` while no run is kept.
    fn varied(&mut self) -> Option<Failure> {
        let (rng, reached) = (&mut self.rng, &self.reached);
        let runs_with = |feature: &Feature| reached.get(feature).copied().unwrap_or(0);
        let events: Vec<_> = self.kept.iter().collect();
        let choose = |rng: &mut RngStream| {
            let rarity = |(event, _): &(&String, _)| 1.0 / (runs_with(&Feature::alone(event)) as f64).sqrt();
            let (event, kept) = *events.choose_weighted(rng, rarity).ok()?;
            let two = [(); 2].map(|()| &kept[rng.random_range(0..kept.len())]);
            Some((event, two.into_iter().min_by_key(|kept| kept.steps)?))
        };
        let (event, kept) = choose(rng)?;
        let Some(moment) = kept.moments.choose(rng).filter(|_| rng.random_bool(AIMED)) else {
            let (_, other) = choose(rng)?;
            return Some(variation::vary(&kept.record, &other.record, rng));
        };
        let faults = [(); FAULTS].map(|()| variation::fault_for(&kept.record, rng));
        let (fault, _) = faults.into_iter().min_by_key(|(fault, role)| {
            runs_with(&Feature {
                event: event.clone(),
                during: Some((fault.kind(), *role)),
            })
        })?;
        Some(variation::aim(&kept.record, moment, fault, rng))
    }

    /// Takes what a run without a failure has reached. Whether some of it is new, and the run was kept.
    pub fn note(&mut self, record: &Failure, mut reached: Reached) -> bool {
        let mut with_news = Vec::new();
        for feature in reached.features {
            if !self.reached.contains_key(&feature) {
                with_news.push(feature.event.clone());
            }
            *self.reached.entry(feature).or_default() += 1;
        }
        with_news.dedup();
        let (is_new, record) = (!with_news.is_empty(), Arc::new(record.clone()));
        for event in with_news {
            let moments = reached.moments.remove(&event).unwrap_or_default();
            let kept = self.kept.entry(event).or_default();
            if kept.len() == KEPT_MAX {
                kept.pop_front();
            }
            kept.push_back(Kept {
                record: record.clone(),
                moments,
                steps: reached.steps,
            });
        }
        is_new
    }

    /// What was reached so far, and by how many runs.
    #[must_use]
    pub fn reached(&self) -> &BTreeMap<Feature, u64> {
        &self.reached
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reached(events: &[&str]) -> Reached {
        let moments = events
            .iter()
            .map(|event| ((*event).to_owned(), vec![1000..1001, 1000..1001]));
        Reached {
            features: events.iter().map(|event| Feature::alone(event)).collect(),
            moments: moments.collect(),
            steps: 1,
        }
    }

    #[test]
    fn the_same_seed_and_outcomes_give_the_same_plans() {
        let search = || {
            let mut explorer = Explorer::new(5, false);
            explorer.planned = HALFWAY;
            let mut plans = Vec::new();
            for _ in 0..4 {
                for plan in explorer.plan() {
                    explorer.note(&plan, reached(&[&plans.len().to_string()]));
                    plans.push(plan);
                }
            }
            plans
        };
        let plans = search();
        assert_eq!(plans, search());
        assert!(plans.iter().any(|plan| plan.rng.is_some()), "some are varied");
    }

    #[test]
    fn a_fault_is_aimed_at_an_event_of_a_kept_run() {
        let mut explorer = Explorer::new(5, false);
        let kept = Failure {
            faults: Vec::new(),
            ..explorer.next()
        };
        explorer.note(&kept, reached(&["a"]));
        let varied = std::iter::repeat_with(|| explorer.varied().expect("a run is kept"));
        let aimed = varied.take(20).find(|run| run.rng == kept.rng).expect("one is aimed");
        assert_eq!((aimed.faults[0].at_ms, aimed.parameters), (1000, kept.parameters));
    }

    #[test]
    fn only_what_is_new_is_kept() {
        let mut explorer = Explorer::new(5, false);
        assert!(explorer.note(&Failure::default(), reached(&["a"])));
        assert!(!explorer.note(&Failure::default(), reached(&["a"])));
        assert!(explorer.note(&Failure::default(), reached(&["a", "b"])));
        assert_eq!(
            (explorer.reached()[&Feature::alone("a")], explorer.kept["a"].len()),
            (3, 1)
        );
    }
}
