//! The comparison with another server (`PEER`): the table and the chart of `docs/performance.md`.
//!
//! All servers of a row run at the same time, and get the load in turns, because the speed of a shared machine varies. A ratio is the
//! median over the rounds. `ROWS` in the environment selects rows by their names, separated by commas; `CHART` names the SVG file.

use std::time::{Duration, Instant};

use harness::Server;
use serde_json::json;

use crate::chart::{self, Bar};
use crate::live::FanOut;
use crate::load::Load;
use crate::processes::{authorities, cpu_us, has_peer, kill, peer, start, start_baseline};
use crate::{KIB, answer, median, report, write_large};

/// Measured rounds, after one to warm up.
const ROUNDS: usize = 7;
const ROUND: Duration = Duration::from_secs(1);

const CATCH_UP_MIB: usize = 256;

struct Row {
    name: &'static str,
    title: &'static str,
    nodes: usize,
    /// Of a cluster. A single node has the default number.
    groups: u32,
    workload: Workload,
    /// The ratio that the project aims for.
    target: f64,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Workload {
    /// CPU per append of 1 KiB to 100 streams, over so many connections.
    Appends(usize),
    /// Throughput of one reader of a stream of [`CATCH_UP_MIB`].
    CatchUp,
    /// CPU per event for 1,000 SSE readers of one stream.
    FanOut,
}

#[rustfmt::skip]
const ROWS: [Row; 8] = {
    use Workload::{Appends, CatchUp, FanOut};
    const fn row(name: &'static str, title: &'static str, nodes: usize, groups: u32, workload: Workload, target: f64) -> Row {
        Row { name, title, nodes, groups, workload, target }
    }
    [
        row("one", "CPU per append, one node", 1, 4, Appends(32), 0.9),
        row("three", "three nodes, 4 groups", 3, 4, Appends(32), 2.6),
        row("three-16", "three nodes, 16 groups", 3, 16, Appends(32), 3.2),
        row("three-64", "three nodes, 64 groups", 3, 64, Appends(32), 4.5),
        row("serial-one", "one connection, one node", 1, 4, Appends(1), 1.0),
        row("serial-three", "one connection, three nodes", 3, 4, Appends(1), 3.5),
        row("fan-out", "CPU per SSE event, 1,000 readers", 1, 4, FanOut, 0.8),
        row("catch-up", "catch-up throughput (higher is better)", 1, 4, CatchUp, 0.9),
    ]
};

/// The figures of one server in each round.
struct Rounds(Vec<f64>);

impl Rounds {
    fn median(&self) -> f64 {
        median(self.0.clone())
    }

    fn ratio_to(&self, other: &Self) -> f64 {
        median(self.0.iter().zip(&other.0).map(|(own, other)| own / other).collect())
    }
}

/// Prints the table, and draws the chart.
pub(crate) async fn compare() {
    if !has_peer() {
        return report("compare", "skipped: PEER names no other server", json!(null));
    }
    let chosen = std::env::var("ROWS").ok();
    let is_chosen = |row: &&Row| {
        chosen
            .as_ref()
            .is_none_or(|chosen| chosen.split(',').any(|name| name == row.name))
    };
    let (mut lines, mut bars) = (Vec::new(), Vec::new());
    for row in ROWS.iter().filter(is_chosen) {
        let (other, own, baseline) = row.measure().await;
        let (ratio, unit) = (own.ratio_to(&other), row.workload.unit());
        let mut line = format!(
            "| {} | {:.1} {unit} | {:.1} {unit} | {ratio:.2} | {:.1} |",
            row.title,
            own.median(),
            other.median(),
            row.target
        );
        if let Some(baseline) = &baseline {
            line += &format!(" {:.2} | {:.2} |", baseline.ratio_to(&other), own.ratio_to(baseline));
        }
        let baseline = baseline.map(|baseline| baseline.0);
        let figures = json!({ "row": row.name, "own": own.0, "other": other.0, "baseline": baseline, "ratio": ratio });
        report("compare", &line, figures);
        lines.push(line);
        bars.push(Bar {
            title: row.title,
            ratio,
            target: row.target,
        });
    }
    assert!(!lines.is_empty(), "ROWS names none of {:?}", ROWS.map(|row| row.name));
    let columns = [
        "workload",
        "Holdfast",
        "Electric",
        "ratio",
        "target",
        "ratio of the baseline",
        "Holdfast to baseline",
    ];
    let columns = &columns[..lines[0].matches('|').count() - 1];
    println!(
        "\n| {} |\n|{}\n{}\n",
        columns.join(" | "),
        "---|".repeat(columns.len()),
        lines.join("\n")
    );
    if let Some(path) = std::env::var_os("CHART") {
        std::fs::write(path, chart::svg(&bars)).expect("CHART is writable");
    }
}

impl Row {
    /// The figures of the other server, of this build, and of the baseline if there is one.
    async fn measure(&self) -> (Rounds, Rounds, Option<Rounds>) {
        let folder = tempfile::tempdir().expect("a folder");
        let folder = folder.path();
        let settings = match self.nodes {
            1 => String::new(),
            _ => format!("cluster.groups = {}", self.groups),
        };
        let mut clusters = vec![
            Vec::from_iter(peer(folder)),
            start(folder, "data", self.nodes, &settings),
        ];
        clusters.extend(start_baseline(folder, self.nodes, &settings));
        let mut figures = vec![Vec::new(); clusters.len()];
        for round in 0..=ROUNDS {
            for (servers, figures) in clusters.iter().zip(&mut figures) {
                if round == 0 && self.workload == Workload::CatchUp {
                    write_large(&servers[0].authority, "history", CATCH_UP_MIB, 64 * KIB).await;
                }
                let figure = self.workload.run(servers).await;
                figures.extend((round > 0).then_some(figure));
            }
        }
        clusters.into_iter().for_each(kill);
        let mut figures = figures.into_iter().map(Rounds);
        let mut next = || figures.next();
        (next().expect("the other server"), next().expect("this build"), next())
    }
}

impl Workload {
    fn unit(self) -> &'static str {
        match self {
            Self::Appends(_) | Self::FanOut => "µs",
            Self::CatchUp => "GiB/s",
        }
    }

    /// One round.
    async fn run(self, servers: &[Server]) -> f64 {
        match self {
            Self::Appends(connections) => {
                let load = Load {
                    connections,
                    span: ROUND,
                    ..Load::default()
                };
                let authorities = authorities(servers);
                load.create_streams(&authorities).await;
                let before = cpu_us(servers);
                let run = load.append_to_existing(&authorities).await;
                assert_eq!(run.failures(), 0, "{}", run.sentence());
                (cpu_us(servers) - before) as f64 / run.acknowledged() as f64
            }
            Self::CatchUp => {
                let (began, mut mib) = (Instant::now(), 0);
                while began.elapsed() < ROUND / 2 {
                    answer::read_all(&servers[0].authority, "history", CATCH_UP_MIB * KIB * KIB).await;
                    mib += CATCH_UP_MIB;
                }
                mib as f64 / 1024.0 / began.elapsed().as_secs_f64()
            }
            Self::FanOut => {
                let load = FanOut {
                    subscribers: 1000,
                    body: 256,
                    per_second: 50,
                    span: ROUND,
                };
                let delivered = load.run(&servers[0]).await;
                assert_eq!(delivered.events, delivered.expected, "every reader gets every message");
                delivered.cpu_us_per_event
            }
        }
    }
}
