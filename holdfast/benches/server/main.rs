//! Benchmarks of the server, with real processes over loopback: `cargo bench -p holdfast`.
//!
//! Load and servers share the machine, so absolute figures mean little: compare ratios within one run.
//!
//! - `cargo bench -p holdfast -- idle copy` runs only these.
//! - `PEER=durable-streams-server`, `REDIS_SERVER=redis-server` and `NATS_SERVER=nats-server` in the environment add
//!   these servers to `compare`.
//! - `SERVER=PATH` measures another build of `holdfast`.
//! - `BASELINE=PATH` names a build of `holdfast` that `compare` and `placement-cpu` also measure.

// A benchmark belongs to no node: it uses the clock, files and processes of the machine.
#![expect(
    clippy::disallowed_methods,
    reason = "a benchmark measures the machine's own time and files"
)]

mod answer;
mod background;
mod cold;
mod compare;
mod copy;
mod cpu_timer;
#[path = "../../src/cli/bench/generator.rs"]
mod generator;
mod http_server;
mod live;
mod load;
mod placement;
mod pools;
mod processes;
mod reads;
mod replace;
mod responses;
mod restart;
mod scaling;
mod sink;
mod subscriber;
mod subscriptions;
mod tokens;

use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::io::Write as _;
use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use harness::Server;
use http::Request;
use load::Load;
use processes::Usage;
use serde_json::json;

const KIB: usize = 1024;

const ALL: &[&str] = &[
    "compare",
    "tiering-latency",
    "deletion-latency",
    "scrub-latency",
    "idle",
    "restart",
    "replace",
    "copy",
    "last-pass",
    "long-streams",
    "idle-streams",
    "scaling",
    "placement-cpu",
    "rebalance",
    "edge-fan-out",
    "wakes",
    "pool",
    "flush",
    "flush-three",
];

fn main() {
    let chosen: Vec<String> = std::env::args().skip(1).filter(|a| !a.starts_with('-')).collect();
    let spread = Load::default();
    let all = net::rt::block_on(async move {
        for &name in ALL {
            match name {
                _ if !chosen.is_empty() && chosen.iter().all(|chosen| chosen != name) => {}
                "compare" => compare::compare().await,
                "tiering-latency" => background::tiering(30_000).await,
                "deletion-latency" => background::deletion(750).await,
                "scrub-latency" => background::scrub(200).await,
                "idle" => idle().await,
                "restart" => restart::restart(100).await,
                "replace" => replace::replace(1024, &spread).await,
                "copy" => copy::copy(50).await,
                "last-pass" => copy::last_pass(10_000).await,
                "long-streams" => reads::long_streams([1_000, 100_000, 1_000_000]).await,
                "idle-streams" => idle_streams(100_000).await,
                "scaling" => scaling::scaling(10_000, 100_000).await,
                "placement-cpu" => placement::cpu(&spread).await,
                "rebalance" => placement::rebalance(512, &spread).await,
                "edge-fan-out" => placement::edge_fan_out(1000).await,
                "wakes" => subscriptions::wakes(256).await,
                "pool" => pools::throughput(1000, 32).await,
                "flush" => cold::flush(name, 1, &spread).await,
                "flush-three" => cold::flush(name, 3, &spread).await,
                _ => unreachable!("{name} is not implemented"),
            }
        }
    });
    all.expect("a runtime");
}

/// Prints a line for people, and one for tools.
fn report(name: &str, sentence: &str, figures: serde_json::Value) {
    println!("{name:13} {sentence}");
    println!("{}", json!({ "bench": name, "figures": figures }));
    let _ = std::io::stdout().flush();
}

fn median(values: Vec<f64>) -> f64 {
    quartiles(values)[1]
}

fn quartiles(mut values: Vec<f64>) -> [f64; 3] {
    values.sort_by(f64::total_cmp);
    [1, 2, 3].map(|quarter| values[values.len() * quarter / 4])
}

fn start_one(folder: &Path) -> Server {
    processes::start(folder, "data", 1, "").remove(0)
}

async fn idle() {
    let folder = tempfile::tempdir().expect("a folder");
    let server = start_one(folder.path());
    net::rt::sleep(Duration::from_secs(3)).await;
    let before = server.cpu_us();
    net::rt::sleep(Duration::from_secs(5)).await;
    let cpu_us = server.cpu_us() - before;
    let (now, peak) = server.memory_kib();
    report(
        "idle",
        &format!(
            "{} MiB resident (highest {} MiB), {:.1} ms CPU a second",
            now / 1024,
            peak / 1024,
            cpu_us as f64 / 5e3
        ),
        json!({ "rss_kib": now, "peak_kib": peak, "cpu_ms_per_s": cpu_us as f64 / 5e3 }),
    );
}

/// Creates a stream of `mib` MiB of random bytes, in appends of `append_bytes`.
async fn write_large(authority: &str, name: &str, mib: usize, append_bytes: usize) {
    let client = load::connection();
    let url = format!("http://{authority}/v1/stream/{name}");
    let call = async |request: http::request::Builder, body: Bytes| {
        let request = request.header("content-type", "application/octet-stream");
        load::send(&client, request, body).await.expect("the write succeeds");
    };
    call(Request::put(&url), Bytes::new()).await;
    // At least as long as a zstd frame, so that no frame has a repetition.
    let word = |number: usize| {
        BuildHasherDefault::<DefaultHasher>::new()
            .hash_one(number)
            .to_le_bytes()
    };
    let random: Bytes = (0..append_bytes.max(KIB * KIB) / 8).flat_map(word).collect();
    for piece in random
        .chunks_exact(append_bytes)
        .cycle()
        .take(mib * KIB * KIB / append_bytes)
    {
        call(Request::post(&url), random.slice_ref(piece)).await;
    }
}

/// Measures the memory of idle streams.
async fn idle_streams(streams: usize) {
    let folder = tempfile::tempdir().expect("a folder");
    let server = start_one(folder.path());
    let load = Load {
        streams: 1,
        body: 100,
        span: Duration::from_secs(2),
        ..Load::default()
    };
    // Warms up, so that one-time allocations don't count.
    let authorities = std::slice::from_ref(&server.authority);
    load.append(authorities).await;
    net::rt::sleep(Duration::from_secs(10)).await;
    let (before, _) = server.memory_kib();
    let put = |authority: &str, at| Request::put(format!("http://{authority}/v1/stream/idle-{at}"));
    Load { body: 0, ..load }.each(authorities, streams, put).await;
    // Waits until the index has written its rows and unused memory has been returned to the system.
    net::rt::sleep(Duration::from_secs(60)).await;
    let (after, peak) = server.memory_kib();
    let each = (after.saturating_sub(before) * 1024) as f64 / streams as f64;
    report(
        "idle-streams",
        &format!(
            "{streams} streams: {each:.0} bytes resident each ({} MiB in all, highest {} MiB)",
            after / 1024,
            peak / 1024
        ),
        json!({ "streams": streams, "bytes_each": each, "rss_kib": after, "peak_kib": peak }),
    );
}
