//! The latency of 2,000 live tokens per second during background work, relative to the latency before it.
//!
//! The p99 is measured in windows of two seconds. The ratio is that of the worst window to the median one before.

use std::time::Duration;

use futures_util::future::join;
use harness::Server;
use http::Request;
use serde_json::json;

use crate::load::Load;
use crate::subscriber::TOKEN_BYTES;
use crate::tokens::{self, Writer};
use crate::{cold, median, processes, report, responses, sink};

const LIVE_STREAMS: usize = 100;
const WINDOW: Duration = Duration::from_secs(2);
const TOKENS_PER_WINDOW: u64 = 40;
const WINDOWS_MAX: usize = 150;

/// A node with live streams.
struct Live {
    servers: Vec<Server>,
    writers: Vec<Writer>,
}

impl Live {
    async fn new(servers: Vec<Server>) -> Self {
        let writers = tokens::create_writers(&servers, LIVE_STREAMS).await;
        Self { servers, writers }
    }

    async fn p99s_ms(&self, windows: usize) -> Vec<f64> {
        let mut p99s = Vec::new();
        for _ in 0..windows {
            let step = tokens::run(&self.servers, &self.writers, TOKENS_PER_WINDOW, WINDOW).await;
            p99s.push(step.p99_us as f64 / 1e3);
        }
        p99s
    }

    /// Sends `count` requests to other streams in turn.
    async fn send(&self, load: Load, method: &'static str, count: usize) {
        let request = move |authority: &str, at| {
            let url = format!("http://{authority}/v1/stream/finished/{}", at % load.streams);
            Request::builder().method(method).uri(url)
        };
        load.each(&processes::authorities(&self.servers), count, request).await;
    }

    async fn cold_bytes(&self) -> u64 {
        let stats = cold::stats(&self.servers[0]).await;
        stats["total"]["cold_bytes"].as_u64().expect("a size")
    }
}

/// While so many streams of 1 KiB are tiered to S3.
pub(crate) async fn tiering(streams: usize) {
    let folder = tempfile::tempdir().expect("a directory");
    let settings = cold::sections(
        &format!("http://{}", sink::serve().await),
        "tiering",
        "hot_age = '20s'\nevery = '1s'\n",
    );
    let live = Live::new(processes::start(folder.path(), "data", 1, &settings)).await;
    let load = Load {
        streams,
        ..Load::default()
    };
    live.send(load, "PUT", streams).await;
    let before = live.p99s_ms(5).await;
    assert_eq!(
        live.cold_bytes().await,
        0,
        "tiering began too early; use an idle machine"
    );
    let mut during = Vec::new();
    while live.cold_bytes().await < (streams * load.body) as u64 {
        assert!(during.len() < WINDOWS_MAX, "the streams are not tiered");
        during.extend(live.p99s_ms(1).await);
    }
    during.extend(live.p99s_ms(3).await);
    report_windows("tiering-latency", before, &during);
}

/// While one client deletes so many responses, and the node removes their rows.
pub(crate) async fn deletion(streams: usize) {
    let folder = tempfile::tempdir().expect("a directory");
    let live = Live::new(processes::start(folder.path(), "data", 1, "")).await;
    let before = live.p99s_ms(5).await;
    let load = |connections, body| Load {
        streams,
        connections,
        body,
        ..Load::default()
    };
    live.send(load(100, 0), "PUT", streams).await;
    live.send(load(100, TOKEN_BYTES), "POST", streams * responses::TOKENS as usize)
        .await;
    let (during, ()) = join(live.p99s_ms(10), live.send(load(1, 0), "DELETE", streams)).await;
    report_windows("deletion-latency", before, &during);
}

/// While requested scrubs follow each other, on a node with so many streams of 5 MiB in its local object store.
pub(crate) async fn scrub(streams: usize) {
    let folder = tempfile::tempdir().expect("a directory");
    // The background scrubber would already run during the first windows. It takes the same steps, with longer pauses.
    let settings = "[cold]\nbackend = 'local'\n[journal]\nscrub_rate = '0B'\n";
    let live = Live::new(processes::start(folder.path(), "data", 1, settings)).await;
    let load = |connections, body| Load {
        streams,
        connections,
        body,
        ..Load::default()
    };
    live.send(load(2, 0), "PUT", streams).await;
    live.send(load(2, 5 << 20), "POST", streams).await;
    let (before, mut during) = (live.p99s_ms(5).await, Vec::new());
    let start = |authority: &str, _| Request::post(format!("http://{authority}/cluster/scrub"));
    for _ in 0..10 {
        // A request during a pass starts another one after it.
        load(1, 0).each(&processes::authorities(&live.servers), 1, start).await;
        during.extend(live.p99s_ms(1).await);
    }
    report_windows("scrub-latency", before, &during);
}

fn report_windows(name: &str, before: Vec<f64>, during: &[f64]) {
    let (before, worst) = (median(before), during.iter().copied().fold(0.0, f64::max));
    report(
        name,
        &format!(
            "p99 {before:.1} ms before, at most {worst:.1} ms during · ratio {:.1}",
            worst / before
        ),
        json!({ "p99_ms_before": before, "p99s_ms_during": during, "ratio": worst / before }),
    );
}
