//! Cost of moving data to a bucket.

use std::path::Path;
use std::time::Duration;

use harness::Server;
use serde_json::{Value, json};

use crate::load::{Load, get_json};
use crate::processes::{authorities, cpu_us, cpu_us_of, start};
use crate::{report, sink};

/// The settings for a bucket of this server.
pub(crate) fn sections(endpoint: &str, prefix: &str, cold: &str) -> String {
    format!(
        "[cold]\nbackend = \"s3\"\n{cold}[s3]\nbucket = \"bucket\"\nprefix = {prefix:?}\nendpoint = {endpoint:?}\n\
         addressing = \"path\"\naccess_key_id = \"key\"\nsecret_access_key = \"$BENCH_SECRET\"\n"
    )
}

pub(crate) async fn stats(server: &Server) -> Value {
    get_json(server, "/cluster/hot-cold-stats").await
}

/// Data moves at the next check, and trimmed data is compacted and deleted within seconds. Other settings have their defaults.
const CONTINUOUS: &str = "hot_age = \"100ms\"\nrecord_every = \"5s\"\nsweep_every = \"1s\"\ngrace = \"1s\"\n";

/// The retention of each stream: everything older becomes garbage in the objects.
const RETAINED: u64 = 128 << 10;

/// The longest time until a node has checked again and backed up new data.
const ROUND: Duration = Duration::from_secs(7);

/// Turns of each server: interference from other processes then affects all of them.
const TURNS: u32 = 2;

/// One or three nodes, with the cost of their appends.
struct Candidate {
    servers: Vec<Server>,
    moves: bool,
    per_second: f64,
    appends: u64,
    cpu_us: u64,
    /// The CPU that an append takes in this process: the load, and the bucket's server if there is one.
    outside_us: f64,
}

impl Candidate {
    fn start(folder: &Path, name: &str, nodes: usize, sections: &str) -> Self {
        let servers = start(folder, name, nodes, sections);
        Self {
            servers,
            moves: !sections.is_empty(),
            per_second: 0.0,
            appends: 0,
            cpu_us: 0,
            outside_us: 0.0,
        }
    }

    /// Measures one turn. The rate is that of nodes that already move data; the CPU includes all work until it is done.
    async fn measure(&mut self, load: &Load) {
        let authorities = authorities(&self.servers);
        let before = cpu_us(&self.servers);
        let first = Load { span: ROUND, ..*load }.append(&authorities).await;
        let outside = cpu_us_of("self");
        let run = load.append(&authorities).await;
        self.outside_us += (cpu_us_of("self") - outside) as f64 / run.acknowledged().max(1) as f64 / f64::from(TURNS);
        if self.moves {
            for server in &self.servers {
                while stats(server).await["total"]["hot_bytes"].as_u64() != Some(0) {
                    net::rt::sleep(Duration::from_millis(200)).await;
                }
            }
        }
        net::rt::sleep(ROUND).await;
        self.cpu_us += cpu_us(&self.servers) - before;
        self.appends += first.acknowledged() + run.acknowledged();
        self.per_second += run.per_second() / f64::from(TURNS);
    }

    fn cpu_us_per_append(&self) -> f64 {
        self.cpu_us as f64 / self.appends.max(1) as f64
    }

    /// The rate if the bucket's server had its own cores. Its cost is what this process takes more than for nodes without a
    /// bucket.
    fn per_second_alone(&self, still: &Candidate) -> f64 {
        let cores = std::thread::available_parallelism().map_or(1, usize::from) as f64;
        let store_us = (self.outside_us - still.outside_us).max(0.0);
        1e6 / (1e6 / self.per_second - store_us / cores)
    }
}

/// Compares appends, in turns, to nodes without cold storage, to one with a local folder (a cluster can't have one), and to nodes
/// with a bucket and backups. The bucket's server does as little as possible; its share of the CPU is reported separately.
pub(crate) async fn flush(bench: &str, nodes: usize, load: &Load) {
    let folder = tempfile::tempdir().expect("a folder");
    let endpoint = format!("http://{}", sink::serve().await);
    let local = format!("[cold]\nbackend = \"local\"\n{CONTINUOUS}");
    let mut candidates = Vec::new();
    for (name, sections) in [
        ("still", String::new()),
        ("folder", local),
        ("bucket", sections(&endpoint, "flush", CONTINUOUS)),
    ] {
        if nodes == 1 || name != "folder" {
            candidates.push((name, Candidate::start(folder.path(), name, nodes, &sections)));
        }
    }
    let keeps = Some(RETAINED);
    for _ in 0..TURNS {
        for (_, candidate) in &mut candidates {
            candidate.measure(&Load { keeps, ..*load }).await;
        }
    }
    let still = &candidates[0].1;
    let (mut summaries, mut figures) = (Vec::new(), Vec::new());
    for (name, candidate) in &candidates {
        let (rate, cpu_us) = (candidate.per_second, candidate.cpu_us_per_append());
        let ratio = rate / still.per_second;
        let alone = candidate.per_second_alone(still) / still.per_second;
        summaries.push(format!(
            "{name} {rate:.0} appends/s, {ratio:.2} ({alone:.2} without the store's work), {cpu_us:.1} µs CPU an append"
        ));
        figures.push(json!({
            "moves_to": name, "per_second": rate, "ratio": ratio, "ratio_without_store": alone, "cpu_us_per_append": cpu_us,
        }));
    }
    report(bench, &summaries.join(" · "), Value::Array(figures));
}
