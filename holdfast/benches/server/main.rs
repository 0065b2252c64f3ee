//! Benchmarks of the server, with real processes over loopback: `cargo bench -p holdfast`.
//!
//! Load and servers share the machine, so absolute figures mean little. Each run also measures a server that does nothing with
//! the same load, and reports every figure as a ratio to it.
//!
//! - `cargo bench -p holdfast -- append-three hot-three` runs only these.
//! - `PEER=durable-streams-server` in the environment also measures that server, in turns: `compare`, `token-streaming`,
//!   `append-one`, `append-three`, `hot-three`, `fan-out`.
//! - `REDIS_SERVER=redis-server` and `NATS_SERVER=nats-server` add Redis Streams and NATS JetStream to `compare`.
//! - `SERVER=PATH` measures another build of `holdfast`.
//! - `BASELINE=PATH` names a build of `holdfast` that `compare`, `token-streaming`, `append-cost`, `responses`,
//!   `follower-latency`, `subscribed-appends` and `placement-cpu` also measure.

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
mod erasure;
mod follower;
#[path = "../../src/cli/bench/generator.rs"]
mod generator;
mod live;
mod load;
#[expect(dead_code, reason = "tests of storage use all of it")]
#[path = "../../../storage/s3/tests/moto/mod.rs"]
mod moto;
mod null;
mod paired;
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
use harness::{Server, ports};
use http::Request;
use http_body_util::Full;
use live::FanOut;
use load::Load;
use net::serve::Client;
use processes::{Usage, cpu_us};
use serde_json::json;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

const KIB: usize = 1024;

const ALL: &[&str] = &[
    "null",
    "append-one",
    "append-three",
    "hot-three",
    "compare",
    "token-streaming",
    "append-cost",
    "responses",
    "many-responses",
    "tiering-latency",
    "deletion-latency",
    "scrub-latency",
    "job-cost",
    "state-offsets",
    "follower-latency",
    "idle",
    "restart",
    "replace",
    "copy",
    "last-pass",
    "erasure",
    "slow-readers",
    "fan-out",
    "follow",
    "catch-up",
    "long-streams",
    "idle-streams",
    "scaling",
    "placement-disk",
    "placement-cpu",
    "rebalance",
    "edge-fan-out",
    "subscribed-appends",
    "subscribe",
    "idle-subscriptions",
    "wakes",
    "pool",
    "slow-job",
    "claim-cost",
    "flush",
    "flush-three",
    "flush-hot-three",
    "incompressible",
    "cold-catch-up",
    "puts",
    "restore",
];

fn main() {
    let chosen: Vec<String> = std::env::args().skip(1).filter(|a| !a.starts_with('-')).collect();
    let spread = Load::default();
    let hot = Load { streams: 1, ..spread };
    let all = net::rt::block_on(async move {
        for &name in ALL {
            match name {
                _ if !chosen.is_empty() && chosen.iter().all(|chosen| chosen != name) => {}
                "null" => null_server(&spread).await,
                "append-one" => append(name, 1, &spread).await,
                "append-three" => append(name, 3, &spread).await,
                "hot-three" => append(name, 3, &hot).await,
                "compare" => compare::compare().await,
                "token-streaming" => tokens::token_streaming(1000).await,
                "append-cost" => paired::append_cost().await,
                "responses" => responses::cost(name, 100).await,
                "many-responses" => responses::cost(name, 1000).await,
                "tiering-latency" => background::tiering(30_000).await,
                "deletion-latency" => background::deletion(750).await,
                "scrub-latency" => background::scrub(200).await,
                "job-cost" => pools::job_cost().await,
                "state-offsets" => reads::state_offsets(1000, 100).await,
                "follower-latency" => follower::latency().await,
                "idle" => idle().await,
                "restart" => restart::restart(100).await,
                "replace" => replace::replace(1024, &spread).await,
                "copy" => copy::copy(50).await,
                "last-pass" => copy::last_pass(10_000).await,
                "erasure" => erasure::appends_during_erasure(512, &spread).await,
                "slow-readers" => slow_readers(8, 1024).await,
                "fan-out" => fan_out(1000).await,
                "follow" => reads::follow(10, 200).await,
                "long-streams" => reads::long_streams([1_000, 100_000, 1_000_000]).await,
                "catch-up" => catch_up(64).await,
                "idle-streams" => idle_streams(100_000).await,
                "scaling" => scaling::scaling(10_000, 100_000).await,
                "placement-disk" => placement::disk(256).await,
                "placement-cpu" => placement::cpu(&spread).await,
                "rebalance" => placement::rebalance(512, &spread).await,
                "edge-fan-out" => placement::edge_fan_out(1000).await,
                "subscribed-appends" => subscriptions::appends(100).await,
                "subscribe" => subscriptions::creation(1_000, 100_000).await,
                "idle-subscriptions" => subscriptions::idle(10_000).await,
                "wakes" => subscriptions::wakes(256).await,
                "pool" => pools::throughput(1000, 32).await,
                "slow-job" => pools::slow_job().await,
                "claim-cost" => pools::claim_cost(1_000, 100_000).await,
                "flush" => cold::flush(name, 1, &spread).await,
                "flush-three" => cold::flush(name, 3, &spread).await,
                "flush-hot-three" => cold::flush(name, 3, &hot).await,
                "incompressible" => cold::incompressible(128).await,
                "cold-catch-up" => cold::catch_up(256).await,
                "puts" => cold::puts(10_000, 1024).await,
                _ => cold::restore(100_000, 10_737).await,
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

fn median(mut values: Vec<f64>) -> f64 {
    values.sort_by(f64::total_cmp);
    values[values.len() / 2]
}

fn quartiles(mut values: Vec<f64>) -> [f64; 3] {
    values.sort_by(f64::total_cmp);
    [1, 2, 3].map(|quarter| values[values.len() * quarter / 4])
}

fn start_one(folder: &Path) -> Server {
    processes::start(folder, "data", 1, "").remove(0)
}

async fn null_server(load: &Load) {
    let authority = null::serve().await;
    let run = load.append(&[authority]).await;
    report("null", &run.sentence(), run.figures(None));
}

/// Appends to `nodes` nodes. If there is another server, it gets the same load before and after: the speed of a machine changes
/// within minutes, but the ratio hardly does.
async fn append(name: &str, nodes: usize, load: &Load) {
    let peer = async || {
        let folder = tempfile::tempdir().expect("a folder");
        let peer = processes::peer(folder.path())?;
        Some(append_to("append-peer", vec![peer], load).await)
    };
    let before = peer().await;
    let folder = tempfile::tempdir().expect("a folder");
    let cost = append_to(name, processes::start(folder.path(), "data", nodes, ""), load).await;
    if let (Some(before), Some(after)) = (before, peer().await) {
        let times = cost / f64::midpoint(before, after);
        let sentence = format!("{times:.1} times the CPU an append of the other server");
        report(name, &sentence, json!({ "times_the_cpu_of_peer": times }));
    }
}

/// Appends to these servers, then to one that does nothing. Returns the CPU time for an append in µs.
async fn append_to(name: &str, servers: Vec<Server>, load: &Load) -> f64 {
    let authorities = processes::authorities(&servers);
    // Warms up before the measurement.
    Load {
        span: Duration::from_secs(3),
        ..*load
    }
    .append(&authorities)
    .await;
    let before = cpu_us(&servers);
    let run = load.append(&authorities).await;
    let per_append = (cpu_us(&servers) - before) as f64 / run.acknowledged().max(1) as f64;
    let null = null::serve().await;
    let ceiling = Load {
        span: Duration::from_secs(3),
        ..*load
    }
    .append(&[null])
    .await;
    let ratio = run.per_second() / ceiling.per_second();
    report(
        name,
        &format!(
            "{} · {per_append:.0} µs CPU an append · {ratio:.2} of a server that does nothing",
            run.sentence()
        ),
        run.figures(Some(json!({ "cpu_us_per_append": per_append, "ratio_to_null": ratio }))),
    );
    per_append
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

/// Reads a stream of `mib` MiB with clients that take about 1 MiB/s each, for some seconds.
async fn slow_readers(readers: usize, mib: usize) {
    let folder = tempfile::tempdir().expect("a folder");
    let server = start_one(folder.path());
    let authority = server.authority.clone();
    write_large(&authority, "large", mib, 4 * KIB * KIB).await;
    let (written, _) = server.memory_kib();
    let mut tasks = Vec::new();
    for _ in 0..readers {
        let authority = authority.clone();
        tasks.push(net::rt::spawn("slow reader", async move {
            let mut stream = net::rt::TcpStream::connect(&authority).await.expect("a connection");
            let request = format!("GET /v1/stream/large?offset=-1 HTTP/1.1\r\nHost: {authority}\r\n\r\n");
            stream.write_all(request.as_bytes()).await.expect("a request");
            let mut taken = 0_usize;
            let mut buffer = vec![0_u8; 64 * KIB];
            for _ in 0..160 {
                taken += stream.read(&mut buffer).await.expect("bytes");
                net::rt::sleep(Duration::from_millis(60)).await;
            }
            taken
        }));
    }
    let mut highest = 0;
    for _ in 0..90 {
        net::rt::sleep(Duration::from_millis(100)).await;
        highest = highest.max(server.memory_kib().0);
    }
    let mut taken = 0;
    for task in tasks {
        taken += task.await.expect("a reader");
    }
    report(
        "slow-readers",
        &format!(
            "{readers} slow readers of a {mib} MiB stream: {} MiB resident at most ({} MiB after writing it), {} MiB read",
            highest / 1024,
            written / 1024,
            taken / KIB / KIB
        ),
        json!({ "readers": readers, "rss_kib_max": highest, "rss_kib_after_write": written, "read_bytes": taken }),
    );
}

/// Measures a stream with many subscribers and 50 messages of 256 bytes per second.
async fn fan_out(subscribers: usize) {
    // With another server, both are measured three times in turns, because the speed of a shared machine varies.
    let turns = if processes::has_peer() { 3 } else { 1 };
    for _ in 0..turns {
        let folder = tempfile::tempdir().expect("a folder");
        fan_out_of("fan-out", subscribers, &start_one(folder.path())).await;
        if let Some(peer) = processes::peer(folder.path()) {
            fan_out_of("fan-out-peer", subscribers, &peer).await;
        }
    }
}

async fn fan_out_of(name: &str, subscribers: usize, server: &Server) {
    let load = FanOut {
        subscribers,
        body: 256,
        per_second: 50,
        span: Duration::from_secs(10),
    };
    let done = load.run(server).await;
    report(
        name,
        &format!(
            "{} of {} events · {:.1} µs CPU an event · p50 {:.1} ms · p99 {:.1} ms · a subscriber {:.1} KiB waiting, \
             {:.1} KiB at the last message, {:.1} KiB at most",
            done.events,
            done.expected,
            done.cpu_us_per_event,
            done.p50_us as f64 / 1e3,
            done.p99_us as f64 / 1e3,
            done.kib_waiting,
            done.kib_delivered,
            done.kib_highest
        ),
        json!(done),
    );
}

/// Reads a stream of `mib` MiB repeatedly with one client: from a server that has just written it, and from one that was
/// restarted and has empty caches.
async fn catch_up(mib: usize) {
    let folder = tempfile::tempdir().expect("a folder");
    let mut server = start_one(folder.path());
    write_large(&server.authority, "history", mib, 64 * KIB).await;
    read_again_and_again("catch-up", &server, mib).await;
    server.kill();
    server.start_ready().unwrap();
    // Otherwise the first read would wait for an election.
    server.wait_for_path("/v1/stream/history?offset=now").unwrap();
    read_again_and_again("catch-up-disk", &server, mib).await;
}

/// Includes the memory of the first read, which shows whether a server buffers the whole stream.
async fn read_again_and_again(name: &str, server: &Server, mib: usize) {
    let whole = mib * KIB * KIB;
    let (before, rounds) = (server.memory_kib().0, 8);
    let is_anew = server.reset_peak();
    let (cpu, began) = (server.cpu_us(), std::time::Instant::now());
    for _ in 0..rounds {
        answer::read_all(&server.authority, "history", whole).await;
    }
    let seconds = began.elapsed().as_secs_f64();
    let per_second = (rounds * mib) as f64 / 1024.0 / seconds;
    let cpu_ms = (server.cpu_us() - cpu) as f64 / 1e3 / (rounds * mib) as f64;
    let extra_kib = server.memory_kib().1.saturating_sub(before);
    let since = if is_anew { "" } else { " (since the server started)" };
    report(
        name,
        &format!(
            "{mib} MiB, {rounds} times: {per_second:.2} GiB/s · {cpu_ms:.2} ms CPU a MiB · {extra_kib} KiB more memory at \
             most{since}"
        ),
        json!({
            "mib": mib, "gib_per_second": per_second, "cpu_ms_per_mib": cpu_ms, "extra_kib": extra_kib,
            "since_start": !is_anew,
        }),
    );
}

/// Creates a stream of `mib` MiB of random bytes, in appends of `append_bytes`.
async fn write_large(authority: &str, name: &str, mib: usize, append_bytes: usize) {
    let client = Client::default();
    let url = format!("http://{authority}/v1/stream/{name}");
    let octets = "application/octet-stream";
    let call = |request: http::request::Builder, body: Bytes| {
        let request = request.header("content-type", octets).body(Full::new(body));
        let client = client.clone();
        async move {
            let answer = client.call(request.expect("a request"), Duration::from_secs(60)).await;
            assert!(answer.expect("an answer").status().is_success());
        }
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
    load.append(std::slice::from_ref(&server.authority)).await;
    net::rt::sleep(Duration::from_secs(10)).await;
    let (before, _) = server.memory_kib();
    Load { body: 0, ..load }.create(&server.authority, streams).await;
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
