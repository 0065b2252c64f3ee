//! The process of a node: its connections, and the metrics and warnings that only the binary can supply.

use std::sync::Arc;

use net::rt::Mutex;

use super::{
    connections::ConnectionCounts,
    exposition::{self, Metric, metric_table},
};

/// What the system says of the process, with the names and units of Prometheus' client libraries.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct ProcessFigures {
    /// CPU time, in user and system mode.
    pub cpu_seconds: f64,
    /// Open file descriptors.
    pub open_fds: u64,
    /// How many there may be.
    pub max_fds: u64,
    /// Memory in use, in bytes.
    pub resident_memory_bytes: u64,
    /// Address space, in bytes.
    pub virtual_memory_bytes: u64,
    /// When the process started, in Unix seconds.
    pub start_time_seconds: f64,
    /// Log lines that were dropped because the reader of the log was too slow.
    pub log_lines_dropped: u64,
}

const METRICS: &[Metric<ProcessFigures>] = metric_table! {
    Counter "process_cpu_seconds_total" "Total user and system CPU time, in seconds." |process| process.cpu_seconds;
    Gauge "process_start_time_seconds" "Start time of the process, in Unix seconds." |process| process.start_time_seconds;
    Gauge "process_open_fds" "Number of open file descriptors." |process| process.open_fds;
    Gauge "process_max_fds" "Maximum number of open file descriptors." |process| process.max_fds;
    Gauge "process_resident_memory_bytes" "Resident memory size, in bytes." |process| process.resident_memory_bytes;
    Gauge "process_virtual_memory_bytes" "Virtual memory size, in bytes." |process| process.virtual_memory_bytes;
    Counter "holdfast_log_lines_dropped_total" "Log lines dropped because the log consumer was too slow."
        |process| process.log_lines_dropped;
};

/// What is known of the process. There are no figures until they are [set](ProcessSource::set).
pub struct ProcessSource {
    connections: Arc<ConnectionCounts>,
    figures: Mutex<Option<Arc<Figures>>>,
    warnings: Mutex<Vec<String>>,
}

type Figures = dyn Fn() -> Option<ProcessFigures> + Send + Sync;

impl ProcessSource {
    pub fn new(connections: Arc<ConnectionCounts>) -> Self {
        Self {
            connections,
            figures: Mutex::default(),
            warnings: Mutex::default(),
        }
    }

    pub fn set(&self, figures: Arc<Figures>) {
        *self.figures.acquire() = Some(figures);
    }

    pub fn set_warnings(&self, warnings: Vec<String>) {
        *self.warnings.acquire() = warnings;
    }

    pub(super) fn warnings(&self) -> Vec<String> {
        self.warnings.acquire().clone()
    }

    /// Adds the metrics of the process to a page.
    pub fn write_metrics(&self, page: &mut String) {
        self.connections.write_metrics(page);
        let source = self.figures.acquire().clone();
        if let Some(now) = source.and_then(|figures| figures()) {
            exposition::write(page, METRICS, &now);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn metrics_are_documented() {
        exposition::assert_documented(METRICS, include_str!("../../../../docs/reference/metrics.md"));
    }
}
