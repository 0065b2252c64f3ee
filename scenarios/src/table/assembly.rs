//! Makes a scenario of the rows that a seed has drawn.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::ops::Range;
use std::str::FromStr;
use std::time::Duration;

use jepsen::workload::Workload;
use net::rng::RngStream;
use rand::RngExt;
use rand::seq::{IndexedRandom, SliceRandom};
use sim::cluster::access;
use sim::fault::Fault;
use toml::{Table, Value};

use super::hooks::{self, Hook};
use super::row::Row;
use super::template::expand;
use crate::client_group::{ClientGroup, parse_range};
use crate::nemesis::{inject_and_heal, inject_and_heal_after, millis, sequence};
use crate::parameters::Parameters;
use crate::scenario::Scenario;

type Terms = BTreeMap<String, String>;

/// Procedures begin when there is some data.
const PROCEDURES_FROM_MS: u64 = 2000;

/// Applies the parts in their order, each with its random numbers.
pub(super) fn assemble(
    name: &'static str,
    mut parts: Vec<(&Row, RngStream)>,
    terms: &Terms,
    rng: &mut RngStream,
) -> Scenario {
    let mut terms = terms.clone();
    terms.insert("rules".into(), access::rules());
    let mut scenario = configure(name, &mut parts, &terms);
    let mut ids = Vec::from_iter(1..=scenario.shape.storage_machines());
    terms.insert("machines".into(), ids.len().to_string());
    ids.shuffle(rng);
    for (term, id) in ["first", "second", "third"].into_iter().zip(ids) {
        terms.insert(term.into(), format!("n{id}"));
    }

    let (mut faults, mut procedures) = (Vec::new(), Vec::new());
    for (row, rng) in &mut parts {
        let mut draw = |templates: &[String]| Vec::from_iter(templates.iter().map(|it| expand(it, &terms, rng)));
        scenario
            .clients
            .extend(draw(&row.clients).iter().flat_map(|text| clients(text)));
        add_paced_faults(&mut scenario, &draw(&row.cycles), &draw(&row.repeat), &draw(&row.once));
        procedures.extend(draw(&row.procedures));
        if !row.faults.is_empty() {
            // Twice, so that the targets and strengths also vary within a run.
            faults.push(list(&[draw(&row.faults), draw(&row.faults)].concat().join(",")));
        }
    }
    add_procedures(&mut scenario, procedures, rng);
    if parts.iter().any(|(row, _)| row.hooks.contains(&Hook::OneFaultAtATime)) {
        add_one_at_a_time(&mut scenario, faults, rng);
    } else {
        add_overlapping(&mut scenario, faults, rng);
    }
    for (row, rng) in &mut parts {
        row.hooks.iter().for_each(|hook| hook.apply(&mut scenario, rng));
    }
    hooks::reconcile(&mut scenario);
    scenario
}

/// The scenario with all that the parts `set`.
fn configure(name: &'static str, parts: &mut [(&Row, RngStream)], terms: &Terms) -> Scenario {
    let mut defaults = Parameters::of(&Scenario::new(name));
    defaults.simulation.get_or_insert_default();
    let mut written = Table::try_from(defaults).expect("parameters are a table");
    for (row, rng) in parts {
        for assignment in row.set.iter().map(|template| expand(template, terms, rng)) {
            let (key, value) = split(&assignment, " = ");
            // Text needs no quotes.
            let value = value.parse().unwrap_or_else(|_| Value::from(value));
            let (section, key) = match key.split_once('.') {
                None => {
                    written.insert(key.into(), value);
                    continue;
                }
                Some((section @ ("placement" | "simulation"), key)) => (section, key),
                Some(_) => ("settings", key),
            };
            let section = written.entry(section).or_insert_with(|| Table::new().into());
            section
                .as_table_mut()
                .expect("it is a section")
                .insert(key.into(), value);
        }
    }
    let mut parameters: Parameters = written.try_into().unwrap_or_else(|error| panic!("{name}: {error}"));
    parameters.nodes += parameters.placement.spare + parameters.placement.learners + parameters.placement.edges;
    let scenario = parameters.onto(Scenario::new(name));
    scenario.unwrap_or_else(|error| panic!("{name}: {error}"))
}

fn clients(text: &str) -> impl Iterator<Item = Workload> {
    let (kinds, pace) = text.split_once(" every ").unwrap_or((text, "20..400ms, 1 in 40 long"));
    kinds
        .split(" + ")
        .map(move |kind| parse::<ClientGroup>(&format!("{kind} every {pace}")).0)
}

fn add_paced_faults(scenario: &mut Scenario, cycles: &[String], repeat: &[String], once: &[String]) {
    for (pace, faults) in cycles.iter().map(|cycle| split(cycle, ":")) {
        let pace = Vec::from_iter(pace.split(' '));
        let delay_ms = pace.get(2).map_or(0, |delay| parse(delay));
        let cycle = inject_and_heal_after(delay_ms, list(faults), range(pace[0]), range(pace[1]));
        scenario.nemeses.push(cycle);
    }
    if !repeat.is_empty() {
        let steps = repeat.iter().map(|step| split(step, ":"));
        let steps = steps.map(|(pause, faults)| (range(pause), list(faults)));
        scenario.nemeses.push(sequence(steps.collect()));
    }
    let steps = once
        .iter()
        .flat_map(|steps| steps.split(';'))
        .map(|step| split(step, ":"));
    scenario.add_steps(steps.map(|(pause, fault)| (millis(parse(pause)), parse(fault))));
}

fn add_procedures(scenario: &mut Scenario, mut procedures: Vec<String>, rng: &mut RngStream) {
    procedures.shuffle(rng);
    // They wait for each other, so only the first needs a time. It may be late, since some pause the other faults.
    let first = rng
        .random_range(millis(PROCEDURES_FROM_MS)..=scenario.fault_phase.mul_f64(0.8).max(millis(PROCEDURES_FROM_MS)));
    let pauses = std::iter::once(first).chain(std::iter::repeat(millis(10)));
    scenario.add_steps(pauses.zip(procedures.iter().flat_map(|steps| steps.split(';')).map(parse)));
}

/// Gives the faults of each row a nemesis.
fn add_overlapping(scenario: &mut Scenario, rows: Vec<Vec<Fault>>, rng: &mut RngStream) {
    let count = rows.len() as u64;
    for faults in rows {
        // The more rows, the rarer their faults, or the cluster would never work. The first is still within the fault phase.
        let healthy = (rng.random_range(200..2000) * count).min(scenario.fault_phase.as_millis() as u64);
        let faulty = rng.random_range(200..5000);
        scenario
            .nemeses
            .push(inject_and_heal(faults, healthy / 4..healthy, faulty / 4..faulty));
    }
}

/// Injects one fault of each row, and lets the cluster settle before the next.
fn add_one_at_a_time(scenario: &mut Scenario, mut rows: Vec<Vec<Fault>>, rng: &mut RngStream) {
    rows.shuffle(rng);
    let beyond_failover = scenario.shape.config.raft.election_max * 2 + millis(1500);
    let (mut steps, mut pause) = (Vec::new(), millis(rng.random_range(200..700)));
    for faults in rows {
        let fault = faults.choose(rng).expect("the row has faults");
        let lasts = if rng.random_bool(0.4) {
            beyond_failover
        } else {
            millis(rng.random_range(300..3000))
        };
        steps.push((pause, fault.clone()));
        let pauses = std::iter::once(lasts).chain(std::iter::repeat(Duration::ZERO));
        steps.extend(pauses.zip(fault.healed_by().iter().cloned()));
        pause = millis(rng.random_range(3000..4500));
    }
    scenario.add_steps(steps);
}

fn split<'a>(text: &'a str, separator: &str) -> (&'a str, &'a str) {
    text.split_once(separator)
        .unwrap_or_else(|| panic!("`{text}` lacks `{separator}`"))
}

fn parse<T: FromStr<Err: Display>>(text: &str) -> T {
    text.trim().parse().unwrap_or_else(|error| panic!("`{text}`: {error}"))
}

fn list(faults: &str) -> Vec<Fault> {
    faults.split(',').map(parse).collect()
}

fn range(text: &str) -> Range<u64> {
    parse_range(text).unwrap_or_else(|| panic!("`{text}` is not a range"))
}
