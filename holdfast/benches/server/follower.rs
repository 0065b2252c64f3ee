//! The latency from an append to its SSE event on a follower, in a cluster without other load.
//!
//! This build and the baseline get messages in turns. Each round starts new processes, because two clusters of one build differ by
//! some percent. A ratio is the median over the rounds.

use std::convert::Infallible;
use std::time::{Duration, Instant};

use bytes::Bytes;
use harness::Server;
use http::Request;
use net::rt::{self, JoinHandle};
use net::serve::Client;
use serde_json::json;

use crate::generator::Measurements;
use crate::load::{connection, send};
use crate::processes::{kill, leader, start, start_baseline};
use crate::subscriber::{Subscriber, message};
use crate::{median, report};

const ONE_GROUP: &str = "cluster.groups = 1";
const ROUNDS: usize = 9;
const MESSAGES: u64 = 300;
const MESSAGE_BYTES: usize = 50;

/// The pause after each message, in which the cluster becomes idle again.
const PAUSE: Duration = Duration::from_millis(3);

const PERCENTILES: [f64; 3] = [50.0, 90.0, 99.0];

/// Measures this build, and compares it with the baseline if there is one.
pub(crate) async fn latency() {
    let mut rounds = Vec::new();
    for _ in 0..ROUNDS {
        rounds.push(round().await);
    }
    for (at, percentile) in PERCENTILES.into_iter().enumerate() {
        let own: Vec<f64> = rounds.iter().map(|round| round[0][at]).collect();
        let baseline: Vec<f64> = rounds.iter().filter_map(|round| Some(round.get(1)?[at])).collect();
        let mut sentence = format!("p{percentile} {:.0} µs", median(own.clone()));
        if !baseline.is_empty() {
            let ratio = median(own.iter().zip(&baseline).map(|(own, other)| own / other).collect());
            sentence += &format!(" · {ratio:.2} of the baseline");
        }
        let figures = json!({ "percentile": percentile, "own_us": own, "baseline_us": baseline });
        report("follower-latency", &sentence, figures);
    }
}

/// The percentiles in µs of this build, and then of the baseline.
async fn round() -> Vec<[f64; 3]> {
    let folder = tempfile::tempdir().expect("a folder");
    let mut clusters = vec![start(folder.path(), "data", 3, ONE_GROUP)];
    clusters.extend(start_baseline(folder.path(), 3, ONE_GROUP));
    let clock = Instant::now();
    let mut streams = Vec::new();
    for servers in &clusters {
        streams.push(Followed::create(servers, clock).await);
    }
    for _ in 0..MESSAGES {
        for stream in &streams {
            let body = message(clock.elapsed(), MESSAGE_BYTES);
            write(&stream.client, Request::post(&stream.url), body).await;
            rt::sleep(PAUSE).await;
        }
    }
    let mut percentiles = Vec::new();
    for stream in streams {
        percentiles.push(stream.percentiles().await);
    }
    clusters.into_iter().for_each(kill);
    percentiles
}

/// A stream with a writer on the leader, and a reader on a follower.
struct Followed {
    client: Client,
    url: String,
    reader: JoinHandle<(Vec<Duration>, Subscriber)>,
}

impl Followed {
    async fn create(servers: &[Server], clock: Instant) -> Self {
        let leader = leader(&servers[0]).await;
        let (client, url) = (connection(), format!("{}/v1/stream/followed", servers[leader].url()));
        write(&client, Request::put(&url), String::new()).await;
        let follower = &servers[(leader + 1) % servers.len()];
        let subscriber = Subscriber::connect(&follower.authority, "followed").await;
        let reader = rt::spawn("subscriber", subscriber.receive(clock, MESSAGES));
        Self { client, url, reader }
    }

    async fn percentiles(self) -> [f64; 3] {
        let received = rt::timeout(Duration::from_secs(10), self.reader).await;
        let (latencies, _subscriber) = received.expect("every message is delivered").expect("no reader panics");
        assert_eq!(latencies.len() as u64, MESSAGES, "the response ended early");
        let mut measured = Measurements::<Infallible>::new();
        latencies.into_iter().for_each(|latency| measured.record(latency, 0));
        PERCENTILES.map(|percentile| measured.latency_us(percentile) as f64)
    }
}

async fn write(client: &Client, request: http::request::Builder, body: String) {
    let sent = send(client, request.header("content-type", "text/plain"), Bytes::from(body)).await;
    sent.expect("every write succeeds");
}
