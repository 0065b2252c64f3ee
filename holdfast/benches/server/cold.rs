//! Cost of moving data to a bucket, and of reading it there. By default the bucket is served by moto, a Python process on the
//! same cores, so requests to it are slower than to a real store.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use harness::Server;
use http::Request;
use http_body_util::Full;
use net::serve::Client;
use serde_json::{Value, json};

use crate::cpu_timer::CpuTimer;
use crate::load::Load;
use crate::moto::Moto;
use crate::paired::{cost_ratio, report_ratio};
use crate::processes::{Usage, cpu_us, cpu_us_of, start};
use crate::{KIB, answer, report, sink, write_large};

/// Data moves soon after it was appended.
const SOON: &str = "hot_age = \"1s\"\nevery = \"500ms\"\nrecord_every = \"2s\"\n";

/// A bucket, and nodes that use it.
struct Bucket {
    moto: Arc<Moto>,
    folder: tempfile::TempDir,
}

impl Bucket {
    fn new() -> Self {
        Self {
            moto: Moto::shared(),
            folder: tempfile::tempdir().expect("a folder"),
        }
    }

    fn folder(&self) -> &Path {
        self.folder.path()
    }

    /// Starts a node with these settings.
    fn start(&self, name: &str, settings: &str) -> Server {
        start(self.folder(), name, 1, settings).remove(0)
    }

    /// The settings for the bucket.
    fn sections(&self, prefix: &str, cold: &str) -> String {
        let endpoint = self.moto.options("").endpoint.expect("it has one");
        sections(&endpoint, prefix, cold)
    }
}

/// The settings for a bucket of this server.
pub(crate) fn sections(endpoint: &str, prefix: &str, cold: &str) -> String {
    format!(
        "[cold]\nbackend = \"s3\"\n{cold}[s3]\nbucket = \"bucket\"\nprefix = {prefix:?}\nendpoint = {endpoint:?}\n\
         addressing = \"path\"\naccess_key_id = \"key\"\nsecret_access_key = \"$BENCH_SECRET\"\n"
    )
}

pub(crate) async fn stats(server: &Server) -> Value {
    let url = format!("http://{}/cluster/hot-cold-stats", server.authority);
    let request = Request::get(url).body(Full::new(Bytes::new())).expect("a request");
    let answer = Client::default().call(request, Duration::from_secs(10)).await;
    serde_json::from_slice(answer.expect("an answer").body()).expect("JSON")
}

/// Waits until almost all data has moved and is backed up.
async fn moved(server: &Server) {
    let began = Instant::now();
    loop {
        let now = stats(server).await;
        let behind = now["groups"].as_array().into_iter().flatten().any(|group| {
            let recorded = group["sweep"]["recorded_entries"].as_u64().unwrap_or(0);
            recorded == 0
        });
        if now["total"]["hot_bytes"].as_u64() == Some(0) && !behind {
            // Another round, which backs up the last moves.
            return net::rt::sleep(Duration::from_secs(4)).await;
        }
        assert!(
            began.elapsed() < Duration::from_secs(300),
            "the data does not move: {now}"
        );
        net::rt::sleep(Duration::from_millis(200)).await;
    }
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
        let authorities: Vec<String> = self.servers.iter().map(|server| server.authority.clone()).collect();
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
    let figures: Vec<(&str, f64, f64, f64, f64)> = candidates
        .iter()
        .map(|(name, candidate)| {
            let (rate, alone) = (candidate.per_second, candidate.per_second_alone(still));
            let of_still = |rate: f64| rate / still.per_second;
            (
                *name,
                rate,
                of_still(rate),
                of_still(alone),
                candidate.cpu_us_per_append(),
            )
        })
        .collect();
    let summaries: Vec<String> = figures
        .iter()
        .map(|(name, rate, ratio, alone, cpu_us)| {
            format!("{name} {rate:.0} appends/s, {ratio:.2} ({alone:.2} without the store's work), {cpu_us:.1} µs CPU an append")
        })
        .collect();
    let figures = figures.iter().map(|(name, rate, ratio, alone, cpu_us)| {
        json!({
            "moves_to": name, "per_second": rate, "ratio": ratio, "ratio_without_store": alone, "cpu_us_per_append": cpu_us,
        })
    });
    report(bench, &summaries.join(" · "), figures.collect());
}

/// The CPU time to append, tier and back up `mib` MiB of random bytes, relative to a log format without compression.
pub(crate) async fn incompressible(mib: usize) {
    let folder = tempfile::tempdir().expect("a directory");
    let endpoint = format!("http://{}", sink::serve().await);
    let [compressing, plain] = [("compressing", ""), ("plain", "[raft]\nlog_format = 10\n")]
        .map(|(name, raft)| start(folder.path(), name, 1, &(sections(&endpoint, name, SOON) + raft)));
    let cost = async |servers: &Vec<Server>| {
        let timer = CpuTimer::start(servers);
        write_large(&servers[0].authority, "random", mib, 64 * KIB).await;
        moved(&servers[0]).await;
        timer.elapsed_us() as f64
    };
    let ratio = cost_ratio(9, &compressing, &plain, cost).await;
    report_ratio("incompressible", "CPU relative to log format 10", ratio);
}

async fn traffic(server: &Server) -> Value {
    stats(server).await["traffic"].clone()
}

/// Reads a stream of `mib` MiB from the bucket, with empty caches.
pub(crate) async fn catch_up(mib: usize) {
    let bucket = Bucket::new();
    let mut server = bucket.start("history", &bucket.sections("history", SOON));
    write_large(&server.authority, "history", mib, 64 * KIB).await;
    moved(&server).await;
    server.kill();
    server.start_ready().unwrap();
    let (began, cpu) = (Instant::now(), server.cpu_us());
    answer::read_all(&server.authority, "history", mib * KIB * KIB).await;
    let seconds = began.elapsed().as_secs_f64();
    let cpu_ms = (server.cpu_us() - cpu) as f64 / 1e3 / mib as f64;
    let gets = traffic(&server).await["gets"].as_u64().unwrap_or(0);
    report(
        "cold-catch-up",
        &format!(
            "{mib} MiB from the bucket: {:.0} MiB/s · {cpu_ms:.2} ms CPU a MiB · {gets} gets",
            mib as f64 / seconds
        ),
        json!({ "mib": mib, "mib_per_second": mib as f64 / seconds, "cpu_ms_per_mib": cpu_ms, "gets": gets }),
    );
}

/// Counts the requests to the bucket for appends to many streams.
pub(crate) async fn puts(streams: usize, mib: usize) {
    let bucket = Bucket::new();
    let rarely = "hot_age = \"10s\"\n";
    let server = bucket.start("puts", &bucket.sections("puts", rarely));
    let load = Load {
        streams,
        span: Duration::from_secs(240),
        ..Load::default()
    };
    let run = load
        .append_count(std::slice::from_ref(&server.authority), mib * KIB)
        .await;
    moved(&server).await;
    let traffic = traffic(&server).await;
    let puts = traffic["puts"].as_u64().unwrap_or(0);
    let gib = run.acknowledged() as f64 / KIB as f64 / KIB as f64;
    report(
        "puts",
        &format!(
            "{gib:.2} GiB in appends of 1 KiB to {streams} streams: {puts} puts, {:.0} a GiB",
            puts as f64 / gib
        ),
        json!({ "streams": streams, "gib": gib, "puts": puts, "puts_per_gib": puts as f64 / gib, "traffic": traffic }),
    );
}

/// Restores a node that lost its disk from the bucket.
pub(crate) async fn restore(streams: usize, body: usize) {
    let bucket = Bucket::new();
    let sections = bucket.sections("restore", SOON);
    let mut server = bucket.start("lost", &sections);
    let load = Load {
        body,
        ..Load::default()
    };
    load.create(&server.authority, streams).await;
    moved(&server).await;
    server.kill();
    fs::remove_dir_all(server.data_dir()).expect("its data");

    let config = server.write_config().unwrap();
    let began = Instant::now();
    let prepared = Command::new(env!("CARGO_BIN_EXE_holdfast"))
        .args(["restore", "--yes", "--config"])
        .arg(&config)
        .env("BENCH_SECRET", "secret")
        .output()
        .expect("the program");
    assert!(
        prepared.status.success(),
        "{}",
        String::from_utf8_lossy(&prepared.stderr)
    );
    let preparing = began.elapsed().as_secs_f64();
    server.start_ready().unwrap();
    let restored = began.elapsed().as_secs_f64();
    let there = stats(&server).await;
    let gib = (streams * body) as f64 / f64::from(1 << 30);
    let cold = there["total"]["cold_bytes"].as_u64().unwrap_or(0) + there["total"]["hot_bytes"].as_u64().unwrap_or(0);
    assert_eq!(cold, (streams * body) as u64, "all data was restored");
    report(
        "restore",
        &format!(
            "{gib:.2} GiB in {streams} streams: serving {restored:.1} s after it began ({preparing:.1} s of them waiting for heartbeats)"
        ),
        json!({ "streams": streams, "gib": gib, "restored_after_s": restored, "preparing_s": preparing }),
    );
}
