//! The output of a benchmark: rate, throughput and latency percentiles.

use std::fmt;

use serde_json::{Value, json};

use super::generator::Measurements;
use crate::cli::failure::Failure;

const PERCENTILES: [(&str, f64); 5] = [
    ("p50", 50.0),
    ("p90", 90.0),
    ("p99", 99.0),
    ("p99.9", 99.9),
    ("max", 100.0),
];

/// The result of a benchmark.
pub(super) struct Report {
    /// The measured operation, in the plural.
    what: &'static str,
    measured: Measurements<Failure>,
}

impl Report {
    /// Fails with the first error if no request succeeded.
    pub(super) fn new(what: &'static str, measured: Measurements<Failure>) -> Result<Self, Failure> {
        let is_empty = measured.count() == 0;
        match measured.first_failure {
            Some(failure) if is_empty => Err(failure),
            _ => Ok(Self { what, measured }),
        }
    }

    fn latencies_ms(&self) -> [(&'static str, f64); 5] {
        PERCENTILES.map(|(name, percentile)| (name, self.measured.latency_us(percentile) as f64 / 1000.0))
    }

    pub(super) fn to_json(&self) -> Value {
        let measured = &self.measured;
        let latencies = self.latencies_ms().map(|(name, ms)| (name.to_owned(), json!(ms)));
        json!({
            "measured": self.what,
            "seconds": measured.elapsed.as_secs_f64(),
            "count": measured.count(),
            "per_second": measured.per_second(measured.count()),
            "bytes_per_second": measured.per_second(measured.bytes),
            "latency_ms": serde_json::Map::from_iter(latencies),
            "failures": measured.failures,
        })
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let measured = &self.measured;
        let rate = measured.per_second(measured.count());
        let mib = measured.per_second(measured.bytes) / f64::from(1 << 20);
        writeln!(f, "{rate:.0} {} per second, {mib:.1} MiB/s", self.what)?;
        write!(f, "latency in ms:")?;
        for (name, ms) in self.latencies_ms() {
            write!(f, "  {name} {ms:.2}")?;
        }
        if let Some(failure) = &measured.first_failure {
            write!(f, "\n{} requests failed; first error: {failure}", measured.failures)?;
        }
        Ok(())
    }
}
