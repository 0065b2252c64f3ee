//! Scenario parameters: all of a scenario that the seed decides, but the faults, in written form.
//!
//! What a seed means changes with the code that samples from it; parameters don't. They are recorded with a failure, printed with it, and
//! minimised by [`shrink`](crate::shrink). Recorded faults stand beside them.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use node::config::{ColdBackend, Config, Overrides};
use serde::{Deserialize, Serialize};
use sim::cluster::{Placement, Shape};
use sim::engine;
use sim::net::{Link, NetOptions};
use toml::{Table, Value};

use crate::actor::Actor;
use crate::client_group::ClientGroup;
use crate::count_of;
use crate::scenario::{Loss, Scenario};

/// The parts of a scenario that can be written down.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Parameters {
    /// How many nodes.
    pub nodes: u32,
    /// How many Raft groups.
    pub groups: u32,
    /// How many streams the clients share.
    pub streams: u32,
    /// Whether old data moves to the object store, see [`Shape::with_cold`].
    #[serde(default, skip_serializing_if = "is_default")]
    pub tiering: bool,
    /// Whether all nodes begin as an earlier version, see [`Shape::begins_old`].
    #[serde(default, skip_serializing_if = "is_default")]
    pub earlier_version: bool,
    /// Whether the cluster begins as a single node, see [`Shape::begins_alone`].
    #[serde(default, skip_serializing_if = "is_default")]
    pub begins_alone: bool,
    /// Whether settings differ between nodes, see [`Shape::mixes_settings`].
    #[serde(default, skip_serializing_if = "is_default")]
    pub mixes_settings: bool,
    /// How long faults are injected, in milliseconds.
    pub fault_phase_ms: u64,
    /// How long clients go on after the cluster has converged, in milliseconds.
    pub recovery_phase_ms: u64,
    /// After how many calls a client stops; 0: at the end of the run.
    #[serde(default, skip_serializing_if = "is_default")]
    pub calls: u32,
    /// The turns that clients take, by client and number, both from 1; they skip all others. Empty: all.
    #[serde(default, skip_serializing_if = "is_default")]
    pub turns: Vec<(u32, u32)>,
    /// The clients.
    pub clients: Vec<ClientGroup>,
    /// What runs beside them. It gets all keys that no other field has, and so rejects unknown ones.
    #[serde(flatten, with = "crate::actor")]
    pub actors: BTreeSet<Actor>,
    /// What is lost beyond what a majority can repair.
    #[serde(default, skip_serializing_if = "is_default")]
    pub loss: Option<Loss>,
    /// Zones, roles and the number of voters, where they are not the defaults.
    #[serde(default, skip_serializing_if = "is_default")]
    pub placement: Placement,
    /// Settings of the network and the executor, where they are not the defaults.
    #[serde(default, skip_serializing_if = "is_default")]
    pub simulation: Option<SimulationSettings>,
    /// Settings of the nodes that are not the defaults of such a cluster: `section.name`, and the value in a configuration file.
    #[serde(default, skip_serializing_if = "is_default")]
    pub settings: BTreeMap<String, Value>,
}

/// Settings of the network and the executor.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SimulationSettings {
    /// The least latency of a packet, in microseconds.
    pub latency_us: u64,
    /// Random latency on top, in microseconds.
    pub jitter_us: u64,
    /// The share of socket reads and writes that take only a part.
    pub partial: f64,
    /// The share of ready tasks that are deferred.
    pub defer: f64,
    /// By how much at most, in microseconds.
    pub defer_max_us: u64,
    /// The resolution of timers, in microseconds; 0: exact.
    #[serde(default, skip_serializing_if = "is_default")]
    pub tick_us: u64,
    /// How likely a task is suspended where it takes a lock.
    #[serde(default, skip_serializing_if = "is_default")]
    pub suspend: f64,
    /// The longest stall of a task that takes a lock again, in microseconds.
    #[serde(default, skip_serializing_if = "is_default")]
    pub stall_max_us: u64,
    /// The longest hold of a task at a lock site, in microseconds.
    #[serde(default, skip_serializing_if = "is_default")]
    pub hold_max_us: u64,
    /// The share of page, batch and piece sizes that are small.
    #[serde(default, skip_serializing_if = "is_default")]
    pub small_quanta: f64,
    /// The share of socket writes that fill the window, so that the next one blocks.
    #[serde(default, skip_serializing_if = "is_default")]
    pub small_windows: f64,
}

/// Settings that no node can start with.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SettingsError {
    /// A key is not of the form `section.name`.
    #[error("unknown setting `{0}`")]
    Unknown(String),
    /// The validation of the configuration reports these problems.
    #[error("invalid settings: {}", .0.join("; "))]
    Rejected(Vec<String>),
}

fn is_default<T: PartialEq + Default>(value: &T) -> bool {
    *value == T::default()
}

fn us(time: Duration) -> u64 {
    u64::try_from(time.as_micros()).unwrap_or(u64::MAX)
}

impl SimulationSettings {
    fn of(net: &NetOptions, engine: &engine::Options) -> Self {
        Self {
            latency_us: us(net.link.latency),
            jitter_us: us(net.link.jitter),
            partial: net.partial,
            defer: engine.defer,
            defer_max_us: us(engine.defer_max),
            tick_us: us(engine.tick),
            suspend: engine.suspend,
            stall_max_us: us(engine.stall_max),
            hold_max_us: us(engine.hold_max),
            small_quanta: engine.small_quanta,
            small_windows: net.small_windows,
        }
    }
}

impl Default for SimulationSettings {
    fn default() -> Self {
        Self::of(&NetOptions::default(), &engine::Options::default())
    }
}

impl Parameters {
    /// The parameters of a scenario.
    #[must_use]
    pub fn of(scenario: &Scenario) -> Self {
        let Scenario { shape, net, engine, .. } = scenario;
        let tiering = shape.config.cold.backend != ColdBackend::None;
        let defaults = settings_of(&default_shape(shape.nodes, shape.groups, tiering).config);
        let mut settings = settings_of(&shape.config);
        settings.retain(|key, value| defaults.get(key) != Some(value));
        Self {
            nodes: shape.nodes,
            groups: shape.groups,
            streams: scenario.streams,
            tiering,
            earlier_version: shape.begins_old,
            begins_alone: shape.begins_alone,
            mixes_settings: shape.mixes_settings,
            placement: shape.placement,
            fault_phase_ms: us(scenario.fault_phase) / 1000,
            recovery_phase_ms: us(scenario.recovery_phase) / 1000,
            calls: scenario.calls,
            turns: scenario.turns.clone(),
            clients: scenario.clients.iter().cloned().map(ClientGroup).collect(),
            actors: scenario.actors.clone(),
            loss: scenario.loss,
            simulation: Some(SimulationSettings::of(net, engine)).filter(|settings| !is_default(settings)),
            settings,
        }
    }

    /// Whether nodes accept the settings.
    #[must_use]
    pub fn is_possible(&self) -> bool {
        let Placement {
            spare, learners, edges, ..
        } = self.placement;
        self.nodes > spare + learners + edges && self.config().is_ok()
    }

    /// These parameters with the properties and the nemeses of a scenario.
    ///
    /// # Errors
    /// When nodes refuse the settings.
    pub fn onto(&self, scenario: Scenario) -> Result<Scenario, SettingsError> {
        let simulation = self.simulation.clone().unwrap_or_default();
        let config = self.config()?;
        Ok(Scenario {
            rows: Vec::new(),
            actors: self.actors.clone(),
            loss: self.loss,
            shape: Shape {
                config,
                cold: scenario.shape.cold,
                index: scenario.shape.index,
                begins_old: self.earlier_version,
                begins_alone: self.begins_alone,
                mixes_settings: self.mixes_settings,
                placement: self.placement,
                ..self.default_shape()
            },
            streams: self.streams,
            clients: self.clients.iter().map(|group| group.0.clone()).collect(),
            fault_phase: Duration::from_millis(self.fault_phase_ms),
            recovery_phase: Duration::from_millis(self.recovery_phase_ms),
            calls: self.calls,
            turns: self.turns.clone(),
            net: NetOptions {
                link: Link {
                    latency: Duration::from_micros(simulation.latency_us),
                    jitter: Duration::from_micros(simulation.jitter_us),
                    ..scenario.net.link
                },
                partial: simulation.partial,
                small_windows: simulation.small_windows,
                ..scenario.net
            },
            engine: engine::Options {
                defer: simulation.defer,
                defer_max: Duration::from_micros(simulation.defer_max_us),
                tick: Duration::from_micros(simulation.tick_us),
                suspend: simulation.suspend,
                stall_max: Duration::from_micros(simulation.stall_max_us),
                hold_max: Duration::from_micros(simulation.hold_max_us),
                small_quanta: simulation.small_quanta,
                ..scenario.engine
            },
            ..scenario
        })
    }

    fn default_shape(&self) -> Shape {
        default_shape(self.nodes, self.groups, self.tiering)
    }

    /// The configuration of the nodes.
    fn config(&self) -> Result<Config, SettingsError> {
        let defaults = self.default_shape().config.to_toml();
        let mut table: Table = defaults.parse().expect("a configuration is printed as TOML");
        for (key, value) in &self.settings {
            let no_setting = || SettingsError::Unknown(key.clone());
            let (section, name) = key.split_once('.').ok_or_else(no_setting)?;
            let section = table.entry(section).or_insert_with(|| Table::new().into());
            let section = section.as_table_mut().ok_or_else(no_setting)?;
            section.insert(name.into(), value.clone());
        }
        Config::check(&table.to_string(), [], &Overrides::default())
            .map_err(|problems| SettingsError::Rejected(problems.iter().map(ToString::to_string).collect()))
    }
}

fn default_shape(nodes: u32, groups: u32, tiering: bool) -> Shape {
    let shape = Shape::of(nodes, groups);
    if tiering { shape.with_cold() } else { shape }
}

/// Every setting of a configuration, as in its file.
fn settings_of(config: &Config) -> BTreeMap<String, Value> {
    let table: Table = config.to_toml().parse().unwrap_or_default();
    let mut settings = BTreeMap::new();
    for (section, fields) in &table {
        for (name, value) in fields.as_table().into_iter().flatten() {
            settings.insert(format!("{section}.{name}"), value.clone());
        }
    }
    settings
}

/// Lines under a title, for a report.
pub(crate) fn titled(title: &str, lines: impl IntoIterator<Item = String>) -> String {
    let titles = std::iter::once(title).chain(std::iter::repeat(""));
    let lines = titles.zip(lines);
    lines.map(|(title, line)| format!("\n  {title:<10} {line}")).collect()
}

impl fmt::Display for Parameters {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (nodes, groups) = (count_of(self.nodes, "node"), count_of(self.groups, "group"));
        let streams = count_of(self.streams, "stream");
        let phase_ms = self.fault_phase_ms;
        write!(f, "  cluster    {nodes}, {groups}, {streams}, {phase_ms} ms of faults")?;
        if self.calls > 0 {
            write!(f, ", {} per client", count_of(self.calls, "request"))?;
        }
        for (applies, words) in [
            (self.tiering, ", tiering"),
            (self.earlier_version, ", starts as an earlier version"),
            (self.begins_alone, ", starts as a single node"),
            (self.mixes_settings, ", settings differ between nodes"),
        ] {
            f.write_str(if applies { words } else { "" })?;
        }
        let placement = Some(self.placement).filter(|placement| !is_default(placement));
        f.write_str(&titled("placement", placement.iter().map(ToString::to_string)))?;
        f.write_str(&titled("loss", self.loss.map(|loss| format!("{loss:?}"))))?;
        let options = self.actors.iter().map(|actor| actor.words().to_owned());
        let clients = self.clients.iter().map(ToString::to_string);
        f.write_str(&titled("clients", clients.chain(options)))?;
        let turns = self.turns.chunk_by(|one, next| one.0 == next.0);
        let turns = turns.map(|turns| format!("client {}: {}", turns[0].0, describe_turns(turns)));
        f.write_str(&titled("turns", turns))?;
        let settings = self.settings.iter().map(|(key, value)| format!("{key} = {value}"));
        f.write_str(&titled("settings", settings))?;
        f.write_str(&titled("simulation", self.simulation.iter().map(ToString::to_string)))
    }
}

impl fmt::Display for SimulationSettings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (latency_us, jitter_us, defer_max_us) = (self.latency_us, self.jitter_us, self.defer_max_us);
        let shares = [
            self.partial,
            self.defer,
            self.suspend,
            self.small_quanta,
            self.small_windows,
        ];
        let [partial, deferred, suspend, quanta, windows] = shares.map(|share| share * 100.0);
        write!(f, "latency {latency_us} us, jitter {jitter_us} us, ")?;
        write!(f, "{partial:.1} % of socket reads and writes are partial, ")?;
        write!(f, "{deferred:.1} % of tasks are deferred by up to {defer_max_us} us")?;
        if self.suspend > 0.0 {
            write!(f, ", {suspend:.1} % of lock acquisitions suspend the task")?;
            if self.stall_max_us > 0 {
                write!(f, " and some stall it for up to {} us", self.stall_max_us)?;
            }
            if self.hold_max_us > 0 {
                write!(f, ", tasks are held until an event for up to {} us", self.hold_max_us)?;
            }
        }
        if self.small_quanta > 0.0 {
            write!(f, ", {quanta:.0} % of quanta are small")?;
        }
        if self.small_windows > 0.0 {
            write!(f, ", {windows:.0} % of socket writes fill the window")?;
        }
        match self.tick_us {
            0 => Ok(()),
            tick_us => write!(f, ", timer resolution {tick_us} us"),
        }
    }
}

/// The turns of one client, with ranges: `1-3 7 9-12`.
fn describe_turns(turns: &[(u32, u32)]) -> String {
    let ranges = turns.chunk_by(|(_, one), (_, next)| one + 1 == *next);
    let words = ranges.map(|range| match range {
        [(_, alone)] => alone.to_string(),
        range => format!("{}-{}", range[0].1, range[range.len() - 1].1),
    });
    words.collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::exploratory::{ALL, by_name};
    use crate::runner::run;

    #[test]
    fn parameters_hold_all_that_the_seed_decided() {
        let swarm = (0..40).map(|seed| ("swarm", seed));
        for (name, seed) in ALL.iter().map(|entry| (entry.name, 1)).chain(swarm) {
            let [scenario, other] = [seed, seed + 1].map(|seed| by_name(name, seed).expect("it is in the list"));
            let parameters = Parameters::of(&scenario);
            // Onto the scenario of another seed.
            let again = parameters.onto(other);
            let again = again.unwrap_or_else(|why| panic!("{name} {seed}: {why}"));
            assert_eq!(again.shape.config, scenario.shape.config, "{name} {seed}");
            assert_eq!(again.shape.begins_old, scenario.shape.begins_old, "{name} {seed}");
            assert_eq!(again.clients, scenario.clients, "{name} {seed}");
            assert_eq!(Parameters::of(&again), parameters, "{name} {seed}");
            let written = toml::to_string(&parameters).expect("it can be written as TOML");
            assert_eq!(toml::from_str(&written), Ok(parameters), "{written}");
        }
    }

    #[test]
    fn clients_take_only_the_turns_that_are_listed() {
        let scenario = || by_name("no-faults", 1).expect("it is in the list");
        let group = |words: &str| words.parse().expect("they are clients");
        let parameters = Parameters {
            nodes: 1,
            groups: 1,
            fault_phase_ms: 500,
            clients: vec![
                group("2 appenders every 10..20ms"),
                group("1 head-readers every 10..20ms"),
            ],
            turns: vec![(1, 3), (1, 9), (3, 1)],
            ..Parameters::of(&scenario())
        };
        let turns = "turns      client 1: 3 9\n             client 3: 1";
        assert!(parameters.to_string().contains(turns), "{parameters}");
        let run = run(parameters.onto(scenario()).expect("nodes accept it"), 1, None);
        let calls = |client| run.history.events.iter().filter(|event| event.client == client).count();
        assert_eq!([1, 2, 3].map(calls), [2, 0, 1]);
    }

    #[test]
    fn consecutive_turns_are_shown_as_a_range() {
        let turns = [(1, 1), (1, 2), (1, 3), (1, 7), (1, 9), (1, 10)];
        assert_eq!(describe_turns(&turns), "1-3 7 9-10");
    }

    #[test]
    fn a_setting_that_nodes_refuse_is_refused_with_the_reason() {
        let scenario = || by_name("no-faults", 1).expect("it is in the list");
        let mut parameters = Parameters::of(&scenario());
        parameters.settings.insert("raft.lease".into(), "1h".into());
        let why = parameters.onto(scenario()).err().expect("no lease is so long");
        assert!(why.to_string().contains("raft.lease"), "{why}");
    }
}
