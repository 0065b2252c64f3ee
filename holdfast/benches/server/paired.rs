//! Comparison of two servers that get their load at the same time.
//!
//! From one second to the next, the speed of a shared machine changes by more than the small differences that this resolves.

use std::time::Duration;

use futures_util::future::join;
use harness::Server;
use serde_json::json;

use crate::cpu_timer::CpuTimer;
use crate::load::Load;
use crate::{processes, quartiles, report};

/// The quartiles of the cost of `measured` relative to that of `reference`, over so many rounds.
pub(crate) async fn cost_ratio<T>(
    rounds: usize,
    measured: &T,
    reference: &T,
    cost: impl AsyncFn(&T) -> f64,
) -> [f64; 3] {
    let mut ratios = Vec::new();
    for _ in 0..rounds {
        let (measured, reference) = join(cost(measured), cost(reference)).await;
        ratios.push(measured / reference);
    }
    quartiles(ratios)
}

pub(crate) fn report_ratio(name: &str, what: &str, [low, ratio, high]: [f64; 3]) {
    let sentence = format!("{what}: {ratio:.3} (quartiles {low:.3} and {high:.3})");
    report(name, &sentence, json!({ "ratio": ratio, "quartiles": [low, high] }));
}

/// Runs the load, and returns the CPU time per append in µs.
pub(crate) async fn append_cpu_us(servers: &[Server], load: &Load) -> f64 {
    let timer = CpuTimer::start(servers);
    let run = load.append(&processes::authorities(servers)).await;
    assert_eq!(run.failures(), 0, "every append succeeds");
    timer.elapsed_us() as f64 / run.acknowledged() as f64
}

/// The CPU time per append relative to that of the baseline, on one node and on three.
pub(crate) async fn append_cost() {
    let load = Load {
        span: Duration::from_secs(1),
        ..Load::default()
    };
    for nodes in [1, 3] {
        let folder = tempfile::tempdir().expect("a directory");
        let Some(baseline) = processes::start_baseline(folder.path(), nodes, "") else {
            return report("append-cost", "skipped: BASELINE is not set", json!(null));
        };
        let own = processes::start(folder.path(), "data", nodes, "");
        let ratio = cost_ratio(21, &own, &baseline, async |servers| append_cpu_us(servers, &load).await).await;
        report_ratio(
            "append-cost",
            &format!("CPU relative to the baseline, nodes = {nodes}"),
            ratio,
        );
        [own, baseline].into_iter().for_each(processes::kill);
    }
}
