//! The table of actors, faults and settings. Every row combines with every other, unless one excludes the other with a reason.
//!
//! `rows.toml` has the rows, and `scenarios.toml` what each named scenario pins. A seed first draws a *plan*, which is a set of rows, and
//! then their values. Each row is in a minority of the runs, because a run with every fault hides what two of them alone would show
//! (Groce et al., "Swarm testing").
#![expect(
    clippy::disallowed_types,
    reason = "the table is constant, and is read before a simulation begins"
)]

use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;

use net::rng::{RngSource, RngStream};
use rand::RngExt;
use rand::seq::IndexedRandom;
use serde::Deserialize;
use toml::Spanned;

use crate::scenario::Scenario;

mod assembly;
mod hooks;
mod row;
mod template;
#[cfg(test)]
mod tests;

use row::Row;

/// The contents of `rows.toml`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RowsFile {
    terms: BTreeMap<String, String>,
    row: BTreeMap<Spanned<String>, Row>,
}

struct Table {
    /// What `{name}` stands for in a value.
    terms: BTreeMap<String, String>,
    /// In the order of the file, in which they are drawn and applied.
    rows: Vec<(String, Row)>,
    scenarios: BTreeMap<String, Row>,
}

static TABLE: LazyLock<Table> = LazyLock::new(|| {
    let file: RowsFile = toml::from_str(include_str!("rows.toml")).unwrap_or_else(|error| panic!("rows.toml: {error}"));
    let mut rows = Vec::from_iter(file.row);
    rows.sort_by_key(|(name, _)| name.span().start);
    Table {
        terms: file.terms,
        rows: rows.into_iter().map(|(name, row)| (name.into_inner(), row)).collect(),
        scenarios: toml::from_str(include_str!("scenarios.toml"))
            .unwrap_or_else(|error| panic!("scenarios.toml: {error}")),
    }
});

/// The name and the description of each row.
pub fn rows() -> impl Iterator<Item = (&'static str, &'static str)> {
    TABLE.rows.iter().map(|(name, row)| (name.as_str(), row.about.as_str()))
}

/// The rows of a run.
#[derive(Default)]
struct Plan {
    rows: BTreeSet<&'static str>,
    /// What these rows and the scenario exclude.
    excluded: BTreeSet<&'static str>,
}

impl Plan {
    /// The rows that these parts of a scenario pin, and those that the seed adds.
    fn draw(pins: &[&'static Row], source: &RngSource) -> Self {
        let mut plan = Self::default();
        pins.iter().for_each(|part| plan.add_conditions_of(part));
        let draws_all = pins.iter().any(|part| part.draws_all);
        for (name, row) in TABLE.rows.iter().filter(|(_, row)| draws_all || row.is_variation) {
            // Each row has random numbers of its own, so that a new row leaves the others in their seeds.
            if source.stream(name).random_range(0..100) < row.share && plan.permits(name, row) {
                plan.rows.insert(name);
                plan.add_conditions_of(row);
            }
        }
        plan
    }

    /// Adds what a row excludes, and the rows that it needs.
    fn add_conditions_of(&mut self, row: &'static Row) {
        self.excluded
            .extend(row.excludes.keys().flat_map(|names| names.split(", ")));
        for name in &row.needs {
            if self.rows.insert(name) {
                let needed = TABLE.rows.iter().find(|(other, _)| other == name);
                self.add_conditions_of(&needed.unwrap_or_else(|| panic!("there is no row `{name}`")).1);
            }
        }
    }

    fn permits(&self, name: &str, row: &Row) -> bool {
        let mut excluded = row.excludes.keys().flat_map(|names| names.split(", "));
        !self.excluded.contains(name)
            && row.needs.iter().all(|needed| self.rows.contains(needed.as_str()))
            && !excluded.any(|other| self.rows.contains(other))
    }
}

/// A row or a scenario, after the scenario that it extends, and before those of its optional parts that are drawn.
fn parts(row: &'static Row, rng: &mut RngStream) -> Vec<&'static Row> {
    let mut all = row
        .extends
        .as_ref()
        .map_or(Vec::new(), |name| parts(&TABLE.scenarios[name], rng));
    all.push(row);
    let mut drawn = Vec::from_iter(row.one_of.choose(rng));
    drawn.extend(row.maybe.iter().filter(|part| rng.random_range(0..100) < part.share));
    all.extend(drawn.into_iter().flat_map(|part| parts(part, rng)));
    all
}

/// The scenario of this name, with the random numbers of a seed.
///
/// # Panics
/// If the table has no such scenario, or an invalid value. Tests build every row and every scenario.
pub(crate) fn build(name: &'static str, source: &RngSource) -> Scenario {
    let pins = parts(&TABLE.scenarios[name], &mut source.stream("pins"));
    let plan = Plan::draw(&pins, source);
    let rows = TABLE.rows.iter().filter(|(name, _)| plan.rows.contains(name.as_str()));
    let rows = rows.map(|(name, row)| (name.as_str(), parts(row, &mut source.fork(name).stream("parts"))));
    // The scenario comes last, so that its values override those of the rows.
    let all = rows.chain([("pins", pins)]).flat_map(|(name, parts)| {
        let with_rng = move |(nth, part)| (part, source.fork(name).stream(&format!("values {nth}")));
        parts.into_iter().enumerate().map(with_rng)
    });
    let mut scenario = assembly::assemble(name, all.collect(), &TABLE.terms, &mut source.stream("assembly"));
    scenario.rows = plan.rows.into_iter().collect();
    scenario
}
