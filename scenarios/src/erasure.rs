//! The eraser: a client that writes, trims, forks and deletes marked streams in random order, requests an erasure, and
//! searches all disks and objects as soon as it is complete.
//!
//! | property | meaning |
//! |---|---|
//! | `erasure-completeness` | no deleted marker is stored, unless a fork uses it and the report says so |
//! | `erasure-safety` | the live bytes are unchanged |

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use http::{Request, Response, StatusCode};
use jepsen::transport::Transport;
use jepsen::workload::RunState;
use net::rng::RngStream;
use rand::RngExt;
use rand::seq::IndexedRandom;
use sim::cluster::Cluster;
use sim::invariant::erasure_completeness::{self, NAME as COMPLETENESS};

use crate::ledger::Failure;
use crate::transport::SimTransport;

const SAFETY: &str = "erasure-safety";

/// How long the last round may take after the faults have ended.
pub(crate) const FINISHES_WITHIN: Duration = Duration::from_secs(180);

const DEADLINE: Duration = Duration::from_secs(4);
const PAUSE: Duration = Duration::from_millis(200);
const STREAMS_PER_ROUND: usize = 10;

/// What may happen to a stream that exists.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Step {
    Append,
    Snapshot,
    /// At a random marker, which may be within an append.
    Trim,
    Fork,
    Delete,
    /// Some streams are tiered meanwhile.
    Wait,
}

/// The steps with their weights.
const STEPS: [(Step, u32); 6] = [
    (Step::Append, 5),
    (Step::Snapshot, 1),
    (Step::Trim, 3),
    (Step::Fork, 1),
    (Step::Delete, 1),
    (Step::Wait, 2),
];

/// A stream, with the client that writes it.
struct Subject {
    cluster: Cluster,
    transport: Arc<SimTransport>,
    rng: RngStream,
    steps: Vec<Step>,
    exists: bool,
    /// A marker, which is also part of the producer id and of the fork's name.
    name: String,
    /// The markers that are its data.
    live: Vec<String>,
    deleted: Vec<String>,
    /// How many markers were trimmed.
    trimmed: usize,
    /// How many markers precede its snapshot, and the markers in that.
    snapshot: (usize, Vec<String>),
    /// The data of its fork.
    fork: Option<Vec<String>>,
}

/// Runs rounds until the run is stopped.
pub(crate) async fn run(cluster: Cluster, transport: Arc<SimTransport>, state: RunState) -> Result<(), Failure> {
    cluster.keep_deleted_rows();
    let mut subjects: Vec<Subject> = Vec::new();
    while subjects.is_empty() || !state.is_stopped() {
        let earlier = subjects.len();
        join_all(subjects.iter_mut().map(Subject::age)).await;
        subjects.extend((earlier..earlier + STREAMS_PER_ROUND).map(|id| Subject::new(&cluster, &transport, id)));
        join_all(subjects[earlier..].iter_mut().map(Subject::create)).await;
        let report = cluster.erase().await;

        let files = cluster.stored_files().await;
        join_all(subjects.iter_mut().map(Subject::verify))
            .await
            .into_iter()
            .collect::<Result<(), _>>()?;
        let found = erasure_completeness::find_markers(&files);
        for subject in &subjects {
            let violation = |because| {
                (
                    COMPLETENESS,
                    format!("{} after {:?}: {because}", subject.name, subject.steps),
                )
            };
            // A fork keeps all data of its source.
            let is_retained = subject.fork.is_some() && (!subject.exists || subject.trimmed > 0);
            let deleted = if is_retained { &[][..] } else { &subject.deleted };
            erasure_completeness::check(&found, deleted, &subject.live).map_err(|found| violation(found.because))?;
            if report.remains.fork_sources.names.contains(&subject.name) != is_retained {
                return Err(violation(format!("retained by a fork: {is_retained}, but {report:?}")));
            }
        }
        if !cluster
            .deployed()
            .iter()
            .all(|id| report.confirmed.iter().any(|node| u64::from(*node) == u64::from(*id)))
        {
            return Err((COMPLETENESS, format!("not all nodes have confirmed {report:?}")));
        }
    }
    Ok(())
}

impl Subject {
    fn new(cluster: &Cluster, transport: &Arc<SimTransport>, id: usize) -> Self {
        let mut rng = cluster.random_stream(&format!("eraser-{id}"));
        Self {
            cluster: cluster.clone(),
            transport: transport.clone(),
            steps: Vec::new(),
            exists: true,
            name: erasure_completeness::marker(rng.random()),
            rng,
            live: Vec::new(),
            deleted: Vec::new(),
            trimmed: 0,
            snapshot: (0, Vec::new()),
            fork: None,
        }
    }

    fn markers(&mut self) -> Vec<String> {
        let count = if self.rng.random_bool(0.2) { 60 } else { 3 };
        (0..count)
            .map(|_| erasure_completeness::marker(self.rng.random()))
            .collect()
    }

    fn stream(&self) -> String {
        format!("stream/{}", self.name)
    }

    fn fork_stream(&self) -> String {
        self.stream() + "-fork"
    }

    /// The target of a route at the offset behind so many markers.
    fn at(&self, route: &str, markers: usize) -> String {
        format!("{route}/{}?offset={:020}", self.name, markers * self.name.len())
    }

    async fn create(&mut self) {
        let stream = self.stream();
        if self.rng.random_bool(0.7) {
            self.live = self.markers();
        }
        if self.rng.random_bool(0.15) {
            self.send("PUT", &stream, &[("Stream-TTL", "3")], self.live.concat())
                .await;
            while self.send("HEAD", &stream, &[], String::new()).await.status() != StatusCode::NOT_FOUND {
                self.cluster.sleep(PAUSE).await;
            }
            return self.forget();
        }
        self.send("PUT", &stream, &[], self.live.concat()).await;
        self.take_steps(8).await;
    }

    /// Changes a stream that has survived an erasure.
    async fn age(&mut self) {
        if self.fork.is_some() && self.rng.random_bool(0.7) {
            self.send("DELETE", &self.fork_stream(), &[], String::new()).await;
            self.fork = None;
        }
        self.take_steps(3).await;
    }

    async fn take_steps(&mut self, most: usize) {
        for _ in 0..self.rng.random_range(0..=most) {
            let (step, _) = *STEPS
                .choose_weighted(&mut self.rng, |(_, weight)| *weight)
                .expect("valid weights");
            let earlier = self.steps.iter().filter(|taken| **taken == step).count();
            match step {
                _ if !self.exists => return,
                Step::Append => self.append(earlier).await,
                Step::Snapshot => self.replace_snapshot().await,
                Step::Trim if self.live.is_empty() => continue,
                Step::Trim => self.trim().await,
                Step::Fork if earlier > 0 => continue,
                Step::Fork => {
                    let source = format!("/v1/{}", self.stream());
                    self.send(
                        "PUT",
                        &self.fork_stream(),
                        &[("Stream-Forked-From", &source)],
                        String::new(),
                    )
                    .await;
                    self.fork = Some(self.live.clone());
                }
                Step::Delete => {
                    self.send("DELETE", &self.stream(), &[], String::new()).await;
                    self.forget();
                }
                Step::Wait => {
                    let time = Duration::from_millis(self.rng.random_range(0..3000));
                    self.cluster.sleep(time).await;
                }
            }
            self.steps.push(step);
        }
    }

    async fn append(&mut self, seq: usize) {
        let (markers, name, seq) = (self.markers(), self.name.clone(), seq.to_string());
        let producer = [
            ("Producer-Id", &*name),
            ("Producer-Epoch", "0"),
            ("Producer-Seq", &*seq),
        ];
        self.send("POST", &self.stream(), &producer, markers.concat()).await;
        self.live.extend(markers);
    }

    /// Publishes a snapshot at a later offset, if there is one.
    async fn replace_snapshot(&mut self) {
        let later = self.snapshot.0 + 1..=self.trimmed + self.live.len();
        if !later.is_empty() {
            let (end, markers) = (self.rng.random_range(later), self.markers());
            self.send("PUT", &self.at("snapshot", end), &[], markers.concat()).await;
            let (_, replaced) = std::mem::replace(&mut self.snapshot, (end, markers));
            self.deleted.extend(replaced);
        }
    }

    /// Trims at most up to the snapshot.
    async fn trim(&mut self) {
        self.replace_snapshot().await;
        let count = self.rng.random_range(1..=self.snapshot.0 - self.trimmed);
        self.trimmed += count;
        self.send("PUT", &self.at("retention", self.trimmed), &[], String::new())
            .await;
        self.deleted.extend(self.live.drain(..count));
    }

    fn forget(&mut self) {
        self.exists = false;
        self.deleted.append(&mut self.live);
        self.deleted.append(&mut self.snapshot.1);
        self.deleted.push(self.name.clone());
    }

    async fn verify(&mut self) -> Result<(), Failure> {
        if self.exists {
            self.expect_data(self.stream(), self.live.concat()).await?;
        }
        if let Some(markers) = &self.fork {
            self.expect_data(self.fork_stream(), markers.concat()).await?;
        }
        Ok(())
    }

    async fn expect_data(&mut self, stream: String, expected: String) -> Result<(), Failure> {
        let (mut read, mut offset) = (Vec::new(), "-1".to_owned());
        loop {
            let response = self
                .send("GET", &format!("{stream}?offset={offset}"), &[], String::new())
                .await;
            read.extend_from_slice(response.body());
            let header = |name| response.headers().get(name).and_then(|value| value.to_str().ok());
            match (header("Stream-Next-Offset"), header("Stream-Up-To-Date")) {
                (Some(next), None) if response.status().is_success() => offset = next.to_owned(),
                _ if read == expected.as_bytes() => return Ok(()),
                _ => {
                    return Err((
                        SAFETY,
                        format!(
                            "{stream} after {:?} is {:?}, not {expected:?}",
                            self.steps,
                            Bytes::from(read)
                        ),
                    ));
                }
            }
        }
    }

    /// Repeats an idempotent request at random nodes until it has a definite outcome.
    async fn send(&mut self, method: &str, target: &str, headers: &[(&str, &str)], body: String) -> Response<Bytes> {
        loop {
            let mut request = Request::builder().method(method).uri(format!("/v1/{target}"));
            for (name, value) in headers.iter().chain(&[("Content-Type", "text/plain")]) {
                request = request.header(*name, *value);
            }
            let request = request.body(Bytes::from(body.clone())).expect("a valid request");
            let node = self.rng.random_range(0..self.cluster.shape().nodes) as usize;
            let began = net::rt::Instant::now();
            match self.transport.call(node, request, DEADLINE).await {
                Ok(response) if !response.status().is_server_error() => return response,
                // A slow attempt may still be in flight, and must not write the name again after its deletion.
                _ => self.cluster.sleep(PAUSE + began.elapsed()).await,
            }
        }
    }
}
