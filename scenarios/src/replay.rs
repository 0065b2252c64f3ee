//! Replays of failures as the source of a test: all parameters are written out, so that they don't depend on what a seed means.
//!
//! A replay uses the same runner as a scenario. Once the failure is understood, a [`DirectedTest`](crate::directed::DirectedTest) may
//! show it better, step by step.

use jepsen::checker::minimum_activity;
use jepsen::verdict::Verdict;
use sim::cluster::Placement;
use toml::Value;

use crate::actor::Actor;
use crate::corpus::{Failure, TimedFault};
use crate::exploratory::by_name;
use crate::page;
use crate::parameters::{Parameters, SimulationSettings};
use crate::runner::run;
use crate::scenario::Loss;

/// A failure to replay. It begins without clients, faults and a fault phase.
#[derive(Clone, Debug, PartialEq)]
pub struct Replay {
    failure: Failure,
    parameters: Parameters,
}

impl Replay {
    /// With the properties of this scenario and this seed of the simulation; so many nodes, groups and streams.
    ///
    /// # Panics
    /// When there is no such scenario.
    #[must_use]
    pub fn like(scenario: &str, rng: u64, [nodes, groups, streams]: [u32; 3]) -> Self {
        let like = by_name(scenario, rng).unwrap_or_else(|| panic!("unknown scenario `{scenario}`"));
        let failure = Failure {
            scenario: scenario.into(),
            seed: rng,
            ..Failure::default()
        };
        let parameters = Parameters {
            nodes,
            groups,
            streams,
            tiering: false,
            earlier_version: false,
            mixes_settings: false,
            placement: Placement::default(),
            fault_phase_ms: 0,
            calls: 0,
            turns: Vec::new(),
            clients: Vec::new(),
            actors: [].into(),
            loss: None,
            begins_alone: like.shape.begins_alone && !like.is_swarm(),
            simulation: None,
            settings: [].into(),
            ..Parameters::of(&like)
        };
        Self { failure, parameters }
    }

    /// Old data moves to the object store.
    #[must_use]
    pub fn with_tiering(mut self) -> Self {
        self.parameters.tiering = true;
        self
    }

    /// All nodes begin as an earlier version, each until the fault `upgrade`.
    #[must_use]
    pub fn from_earlier_version(mut self) -> Self {
        self.parameters.earlier_version = true;
        self
    }

    /// Zones, roles and the number of voters.
    #[must_use]
    pub fn placed(mut self, placement: Placement) -> Self {
        self.parameters.placement = placement;
        self
    }

    /// A setting of the nodes, as in a configuration file: `raft.keep_entries = 57`.
    ///
    /// # Panics
    /// When it is malformed.
    #[must_use]
    pub fn set(mut self, setting: &str) -> Self {
        let (key, value) = setting
            .split_once(" = ")
            .expect("a setting is written `raft.lease = \"1s\"`");
        let value: toml::Table = format!("value = {value}")
            .parse()
            .expect("the value is written as in a file");
        self.parameters.settings.insert(key.into(), value["value"].clone());
        self
    }

    /// The simulation: least latency and jitter of packets in microseconds; the shares of partial socket reads and writes and of deferred
    /// tasks, and by how many microseconds these are deferred at most.
    #[must_use]
    pub fn simulation(
        mut self,
        [latency_us, jitter_us]: [u64; 2],
        partial: f64,
        defer: f64,
        defer_max_us: u64,
    ) -> Self {
        self.parameters.simulation = Some(SimulationSettings {
            latency_us,
            jitter_us,
            partial,
            defer,
            defer_max_us,
            tick_us: 0,
            suspend: 0.0,
            stall_max_us: 0,
            hold_max_us: 0,
            small_quanta: 0.0,
            small_windows: 0.0,
        });
        self
    }

    /// The resolution of timers, in microseconds.
    #[must_use]
    pub fn tick(mut self, tick_us: u64) -> Self {
        self.parameters.simulation.get_or_insert_default().tick_us = tick_us;
        self
    }

    /// How likely a task is suspended where it takes a lock.
    #[must_use]
    pub fn suspending(mut self, chance: f64) -> Self {
        self.parameters.simulation.get_or_insert_default().suspend = chance;
        self
    }

    /// The longest stall of a task that takes a lock again, in microseconds.
    #[must_use]
    pub fn stalling(mut self, max_us: u64) -> Self {
        self.parameters.simulation.get_or_insert_default().stall_max_us = max_us;
        self
    }

    /// The longest hold of a task at a lock site, in microseconds.
    #[must_use]
    pub fn holding(mut self, max_us: u64) -> Self {
        self.parameters.simulation.get_or_insert_default().hold_max_us = max_us;
        self
    }

    /// The share of page, batch and piece sizes that are small.
    #[must_use]
    pub fn with_small_quanta(mut self, share: f64) -> Self {
        self.parameters.simulation.get_or_insert_default().small_quanta = share;
        self
    }

    /// The share of socket writes that fill the window.
    #[must_use]
    pub fn with_small_windows(mut self, share: f64) -> Self {
        self.parameters.simulation.get_or_insert_default().small_windows = share;
        self
    }

    /// Clients, see [`ClientGroup`](crate::client_group::ClientGroup).
    ///
    /// # Panics
    /// When they are malformed.
    #[must_use]
    pub fn clients(mut self, words: &str) -> Self {
        let group = words.parse().unwrap_or_else(|why| panic!("{why}"));
        self.parameters.clients.push(group);
        self
    }

    /// An actor runs, too.
    #[must_use]
    pub fn with(mut self, actor: Actor) -> Self {
        self.parameters.actors.insert(actor);
        self
    }

    /// The cluster begins as a single node.
    #[must_use]
    pub fn beginning_alone(mut self) -> Self {
        self.parameters.begins_alone = true;
        self
    }

    /// Settings differ between nodes.
    #[must_use]
    pub fn mixing_settings(mut self) -> Self {
        self.parameters.mixes_settings = true;
        self
    }

    /// More is lost than a majority can repair.
    #[must_use]
    pub fn losing(mut self, loss: Loss) -> Self {
        self.parameters.loss = Some(loss);
        self
    }

    /// Each client stops after so many calls.
    #[must_use]
    pub fn calls(mut self, calls: u32) -> Self {
        self.parameters.calls = calls;
        self
    }

    /// Clients take only these turns: client and number, both from 1.
    #[must_use]
    pub fn turns(mut self, turns: &[(u32, u32)]) -> Self {
        self.parameters.turns = turns.to_vec();
        self
    }

    /// A fault, so many milliseconds after the fault phase began.
    ///
    /// # Panics
    /// When there is no such fault.
    #[must_use]
    pub fn fault(mut self, at_ms: u64, fault: &str) -> Self {
        let fault = fault.parse().unwrap_or_else(|why| panic!("{why}"));
        self.failure.faults.push(TimedFault { at_ms, fault });
        self
    }

    /// The length of the fault phase, in milliseconds.
    #[must_use]
    pub fn fault_phase(mut self, ms: u64) -> Self {
        self.parameters.fault_phase_ms = ms;
        self
    }

    /// Runs it: no property may be violated. That little happens in so small a run doesn't matter.
    ///
    /// # Panics
    /// When one is.
    pub fn holds(self) {
        let failure = Failure {
            parameters: Some(self.parameters),
            ..self.failure
        };
        let mut scenario = failure.by_faults().expect("it is like one that exists");
        scenario
            .properties
            .retain(|property| property.name != minimum_activity::PROPERTY.name);
        let mut run = run(scenario, failure.rng(), None);
        run.replay = Some("this test".into());
        let mut verdicts = run.results.iter().map(|result| &result.verdict);
        let violated = verdicts.any(|verdict| matches!(verdict, Verdict::Violated { .. }));
        assert!(!violated, "{}", page::report(&run));
    }
}

/// The source of a test that replays a failure. `None` without parameters.
#[must_use]
pub fn source(failure: &Failure) -> Option<String> {
    let parameters = failure.parameters.as_ref()?;
    let (scenario, seed, violated) = (&failure.scenario, failure.seed, &failure.violated);
    let (rng, size) = (failure.rng(), [parameters.nodes, parameters.groups, parameters.streams]);
    let mut calls = vec![format!("Replay::like(\"{scenario}\", {rng}, {size:?})")];
    let mut call_if = |applies: bool, call: &str| calls.extend(applies.then(|| call.to_owned()));
    call_if(parameters.tiering, "with_tiering()");
    call_if(parameters.earlier_version, "from_earlier_version()");
    let placed = format!("placed(sim::cluster::{:?})", parameters.placement);
    call_if(parameters.placement != Placement::default(), &placed);
    call_if(parameters.begins_alone, "beginning_alone()");
    call_if(parameters.mixes_settings, "mixing_settings()");
    if let Some(loss) = parameters.loss {
        calls.push(format!("losing(scenarios::scenario::Loss::{loss:?})"));
    }
    for actor in &parameters.actors {
        calls.push(format!("with(scenarios::actor::Actor::{actor:?})"));
    }
    calls.extend(parameters.settings.iter().map(|(key, value)| match value {
        Value::String(_) => format!("set(r#\"{key} = {value}\"#)"),
        _ => format!("set(\"{key} = {value}\")"),
    }));
    if let Some(it) = &parameters.simulation {
        let required = ([it.latency_us, it.jitter_us], it.partial, it.defer, it.defer_max_us);
        calls.push(format!("simulation{required:?}"));
        calls.extend(unless_zero("tick", it.tick_us));
        calls.extend(unless_zero("suspending", it.suspend));
        calls.extend(unless_zero("stalling", it.stall_max_us));
        calls.extend(unless_zero("holding", it.hold_max_us));
        calls.extend(unless_zero("with_small_windows", it.small_windows));
        calls.extend(unless_zero("with_small_quanta", it.small_quanta));
    }
    calls.extend(parameters.clients.iter().map(|group| format!("clients(\"{group}\")")));
    calls.extend(unless_zero("calls", parameters.calls));
    if !parameters.turns.is_empty() {
        calls.push(format!("turns(&{:?})", parameters.turns));
    }
    for TimedFault { at_ms, fault } in &failure.faults {
        calls.push(format!("fault({at_ms}, \"{fault}\")"));
    }
    calls.extend([format!("fault_phase({})", parameters.fault_phase_ms), "holds()".into()]);
    let name = format!("{scenario}_{seed}_satisfies_{violated}").replace('-', "_");
    let comment = format!("/// Minimised from `{scenario}` {seed}, which violated {violated}.");
    let body = calls.join("\n        .");
    Some(format!("{comment}\n#[test]\nfn {name}() {{\n    {body};\n}}\n"))
}

/// The call of a method with a number.
fn unless_zero<T: Default + PartialEq + std::fmt::Debug>(method: &str, number: T) -> Option<String> {
    (number != T::default()).then(|| format!("{method}({number:?})"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate as scenarios;

    /// Some source, as it is written and what it evaluates to.
    macro_rules! both {
        ($($source:tt)*) => {
            (stringify!($($source)*), $($source)*)
        };
    }

    #[test]
    fn the_source_of_a_test_evaluates_to_its_failure() {
        let (written, replay) = both! {
            Replay::like("swarm", 5, [3, 2, 1])
                .with_tiering()
                .from_earlier_version()
                .with(scenarios::actor::Actor::ExtendedReaders)
                .set(r#"raft.heartbeat = "90ms""#)
                .set("raft.keep_entries = 57")
                .simulation([50, 1000], 0.25, 0.0, 20)
                .clients("2 appenders every 20..400ms, 1 in 40 long")
                .calls(3)
                .turns(&[(1, 2), (2, 1)])
                .fault(626, "freeze n1")
                .fault(700, "thaw n1")
                .fault_phase(900)
        };
        let failure = Failure {
            seed: 61050,
            rng: Some(5),
            violated: "log-order".into(),
            parameters: Some(replay.parameters.clone()),
            ..replay.failure.clone()
        };
        let source = source(&failure).expect("it has parameters");
        let bare = |text: &str| text.split_whitespace().collect::<String>();
        assert!(bare(&source).contains(&bare(written)), "{source}");
        assert!(source.contains("fn swarm_61050_satisfies_log_order() {"), "{source}");
    }

    #[test]
    fn a_small_run_holds() {
        Replay::like("no-faults", 1, [1, 1, 1])
            .clients("1 appenders every 20..40ms")
            .clients("1 readers every 20..40ms")
            .calls(3)
            .fault(50, "crash n1")
            .fault_phase(100)
            .holds();
    }

    #[test]
    #[should_panic(expected = "commit-durability")]
    fn a_run_with_a_lying_disk_does_not_hold() {
        Replay::like("no-faults", 1, [1, 1, 1])
            .clients("2 appenders every 10..50ms")
            .fault(10, "lying-sync n1")
            .fault_phase(6000)
            .holds();
    }
}
