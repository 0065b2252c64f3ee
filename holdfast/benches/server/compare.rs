//! The comparison with other servers and with another build: the table and the chart of
//! `docs/reference/performance.md`.
//!
//! All systems of a row run at the same time, and get the load in turns, because the speed of a shared machine varies.
//!
//! In the environment, `PEER` (Electric's server), `REDIS_SERVER`, `NATS_SERVER` and `BASELINE` name the other programs. `ROWS` selects
//! rows by their names, separated by commas. `CHART` names the SVG file.

mod chart;
mod client;
mod jetstream;
mod jobs;
mod redis;
mod results;
mod rows;
mod system;
mod waiting;
mod wire;
mod workload;

use std::env;
use std::time::Duration;

use net::rt;
use rustix::process::{Resource, getrlimit, setrlimit};
use serde_json::json;

use crate::report;
use results::{Comparison, Rounds};
use rows::Row;
use system::{Deployment, System};

/// The clients have no timeouts of their own.
const ROW_TIMEOUT: Duration = Duration::from_secs(600);

/// Prints the table, and draws the chart.
pub(crate) async fn compare() {
    let names = env::var("ROWS").ok().filter(|names| !names.is_empty());
    let rows = rows::select(names.as_deref());
    let has_peer = |row: &&Row| row.peers.iter().any(|peer| peer.is_available());
    if names.is_none() && !System::Baseline.is_available() && !rows.iter().any(has_peer) {
        return report("compare", "skipped: no other server; run ci/compare", json!(null));
    }
    raise_open_file_limit();
    let mut comparisons = Vec::new();
    for row in rows {
        let comparison = rt::timeout(ROW_TIMEOUT, measure(row)).await;
        let comparison = comparison.unwrap_or_else(|_| panic!("row {} timed out after {ROW_TIMEOUT:?}", row.name));
        report("compare", &comparison.summary(), comparison.figures());
        comparisons.push(comparison);
    }
    println!("\n{}", results::table(&comparisons));
    if let Some(path) = env::var_os("CHART") {
        std::fs::write(path, chart::svg(&comparisons)).expect("CHART is writable");
    }
}

async fn measure(row: &'static Row) -> Comparison {
    let directory = tempfile::tempdir().expect("a directory");
    let (peers, missing): (Vec<System>, Vec<System>) = row.peers.iter().partition(|peer| peer.is_available());
    for peer in missing {
        eprintln!("{}: {peer} is not measured: {} is not set", row.name, peer.variable());
    }
    let baseline = Some(System::Baseline).filter(|baseline| baseline.is_available());
    let mut deployments = Vec::new();
    for system in [System::Holdfast].into_iter().chain(baseline).chain(peers) {
        deployments.push(Deployment::start(system, row.topology, directory.path()));
    }
    let samples = row.workload.measure(&deployments).await;
    let rounds = |(deployment, samples): (&Deployment, _)| Rounds {
        system: deployment.system,
        samples,
    };
    let mut others: Vec<Rounds> = deployments.iter().zip(samples).map(rounds).collect();
    let own = others.remove(0);
    Comparison { row, own, others }
}

/// The servers inherit the limit.
fn raise_open_file_limit() {
    let mut limit = getrlimit(Resource::Nofile);
    limit.current = limit.maximum;
    setrlimit(Resource::Nofile, limit).expect("the soft limit can be raised to the hard limit");
}
