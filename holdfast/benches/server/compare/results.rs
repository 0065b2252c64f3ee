//! The results of the comparison, as a Markdown table and as JSON. Every figure is a median over the rounds.

use std::fmt::Write as _;

use serde::Serialize;
use serde_json::{Value, json};

use super::rows::Row;
use super::system::System;
use crate::median;

/// The result of one round.
#[derive(Clone, Copy, Serialize)]
pub(super) struct Sample {
    /// CPU time or memory, in the unit of the workload.
    pub(super) cost: f64,
    pub(super) rate: Option<Rate>,
    pub(super) p99_us: Option<u64>,
}

/// An amount per second.
#[derive(Clone, Copy, Serialize)]
#[serde(untagged)]
pub(super) enum Rate {
    Messages(f64),
    Gib(f64),
}

impl Rate {
    pub(super) fn per_second(self) -> f64 {
        let (Self::Messages(amount) | Self::Gib(amount)) = self;
        amount
    }

    fn text(self) -> String {
        match self {
            Self::Messages(count) if count >= 1e6 => format!("{}M/s", rounded(count / 1e6)),
            Self::Messages(count) => format!("{}k/s", rounded(count / 1e3)),
            Self::Gib(gib) => format!("{} GiB/s", rounded(gib)),
        }
    }
}

/// The samples of one system.
pub(super) struct Rounds {
    pub(super) system: System,
    pub(super) samples: Vec<Sample>,
}

impl Rounds {
    fn is_baseline(&self) -> bool {
        matches!(self.system, System::Baseline)
    }

    fn ratio(&self, other: &Self) -> f64 {
        let pairs = self.samples.iter().zip(&other.samples);
        median(pairs.map(|(own, other)| own.cost / other.cost).collect())
    }

    /// The cost, followed by the rate and the latency if the workload has them.
    fn text(&self, unit: &str) -> String {
        let samples = || self.samples.iter();
        let cost = median(samples().map(|sample| sample.cost).collect());
        let mut text = format!("{} {unit}", rounded(cost));
        let mut rates: Vec<Rate> = samples().filter_map(|sample| sample.rate).collect();
        rates.sort_by(|a, b| a.per_second().total_cmp(&b.per_second()));
        if let Some(rate) = rates.get(rates.len() / 2) {
            let _ = write!(text, ", {}", rate.text());
        }
        if let Some(p99s_ms) = samples().map(|sample| Some(sample.p99_us? as f64 / 1e3)).collect() {
            let _ = write!(text, ", p99 {} ms", rounded(median(p99s_ms)));
        }
        text
    }
}

/// The result of one row.
pub(super) struct Comparison {
    pub(super) row: &'static Row,
    pub(super) own: Rounds,
    pub(super) others: Vec<Rounds>,
}

impl Comparison {
    /// Holdfast's cost relative to another system's in the same round.
    pub(super) fn ratio(&self, other: &Rounds) -> f64 {
        self.own.ratio(other)
    }

    fn baseline(&self) -> Option<&Rounds> {
        self.others.iter().find(|other| other.is_baseline())
    }

    /// The systems other than Holdfast.
    pub(super) fn peers(&self) -> impl Iterator<Item = &Rounds> {
        self.others.iter().filter(|other| !other.is_baseline())
    }

    /// One line for people.
    pub(super) fn summary(&self) -> String {
        let mut line = format!("{}: {}", self.row.name, self.own.text(self.row.workload.unit()));
        for other in &self.others {
            let _ = write!(line, " · {} of {}", rounded(self.ratio(other)), other.system);
        }
        line
    }

    /// All samples, for tools.
    pub(super) fn figures(&self) -> Value {
        let other = |other: &Rounds| json!({ "system": other.system.to_string(), "ratio": self.ratio(other), "samples": other.samples });
        let others: Vec<Value> = self.others.iter().map(other).collect();
        json!({ "row": self.row.name, "unit": self.row.workload.unit(), "own": self.own.samples, "others": others })
    }
}

/// A table with one line for each row and peer. A baseline has columns of its own.
pub(super) fn table(comparisons: &[Comparison]) -> String {
    let mut head = vec!["Workload", "Holdfast", "Compared with", "Its result", "Ratio"];
    if System::Baseline.is_available() {
        head.insert(2, "Baseline");
        head.push("Ratio of the baseline");
    }
    let mut table = format!("| {} |\n{}|\n", head.join(" | "), "|---".repeat(head.len()));
    let mut add_line = |mut cells: Vec<String>| {
        cells.resize(head.len(), String::new());
        let _ = writeln!(table, "| {} |", cells.join(" | "));
    };
    for comparison in comparisons {
        let unit = comparison.row.workload.unit();
        let builds = || [&comparison.own].into_iter().chain(comparison.baseline());
        let mut start = vec![comparison.row.title.to_owned()];
        start.extend(builds().map(|build| build.text(unit)));
        if comparison.peers().next().is_none() {
            add_line(start.clone());
        }
        for peer in comparison.peers() {
            let mut cells: Vec<String> = start.iter_mut().map(std::mem::take).collect();
            cells.extend([peer.system.to_string(), peer.text(unit)]);
            cells.extend(builds().map(|build| rounded(build.ratio(peer))));
            add_line(cells);
        }
    }
    table
}

/// Two or three significant digits, or all digits of a large number.
pub(super) fn rounded(value: f64) -> String {
    let decimals = match value {
        100.0.. => 0,
        10.0.. => 1,
        0.1.. => 2,
        _ => 3,
    };
    format!("{value:.decimals$}")
}
