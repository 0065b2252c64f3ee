//! The eraser: a client that writes marked streams, deletes some of them, requests an erasure, and searches all disks
//! and objects as soon as it is complete.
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

/// What happens to a stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fate {
    Kept,
    Deleted,
    Expired,
    /// At a random marker, which may be within an append.
    Trimmed,
    /// Deleted after it was forked. The fork is deleted in the next round.
    Forked,
}

/// A stream, with the client that writes it.
struct Subject {
    cluster: Cluster,
    transport: Arc<SimTransport>,
    rng: RngStream,
    fate: Fate,
    /// A marker, which is also part of the producer id and of the fork's name.
    name: String,
    /// The markers that are its data.
    live: Vec<String>,
    deleted: Vec<String>,
}

/// Runs rounds until the run is stopped.
pub(crate) async fn run(cluster: Cluster, transport: Arc<SimTransport>, state: RunState) -> Result<(), Failure> {
    cluster.keep_deleted_rows();
    let mut subjects: Vec<Subject> = Vec::new();
    while subjects.is_empty() || !state.is_stopped() {
        let earlier = subjects.len();
        join_all(subjects.iter_mut().map(Subject::age)).await;
        subjects.extend((earlier..earlier + STREAMS_PER_ROUND).map(|id| Subject::new(&cluster, &transport, id)));
        join_all(subjects[earlier..].iter_mut().map(Subject::write_and_delete)).await;
        let report = cluster.erase().await;

        let files = cluster.stored_files().await;
        join_all(subjects.iter_mut().map(Subject::verify))
            .await
            .into_iter()
            .collect::<Result<(), _>>()?;
        let found = erasure_completeness::find_markers(&files);
        for subject in &subjects {
            erasure_completeness::check(&found, &subject.deleted, &subject.live).map_err(|violation| {
                (
                    COMPLETENESS,
                    format!("{:?} stream: {}", subject.fate, violation.because),
                )
            })?;
            let is_reported = report.remains.fork_sources.names.contains(&subject.name);
            if is_reported != (subject.fate == Fate::Forked) {
                return Err((
                    COMPLETENESS,
                    format!("{} is {:?}, but {report:?}", subject.name, subject.fate),
                ));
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
        let fates = [
            Fate::Kept,
            Fate::Deleted,
            Fate::Expired,
            Fate::Trimmed,
            Fate::Trimmed,
            Fate::Forked,
        ];
        Self {
            cluster: cluster.clone(),
            transport: transport.clone(),
            fate: *fates.choose(&mut rng).expect("not empty"),
            name: erasure_completeness::marker(rng.random()),
            rng,
            live: Vec::new(),
            deleted: Vec::new(),
        }
    }

    fn markers(&mut self) -> Vec<String> {
        let count = if self.rng.random_bool(0.2) { 60 } else { 3 };
        (0..count)
            .map(|_| erasure_completeness::marker(self.rng.random()))
            .collect()
    }

    async fn write_and_delete(&mut self) {
        let name = self.name.clone();
        let stream = format!("stream/{name}");
        if self.fate == Fate::Trimmed || self.rng.random_bool(0.5) {
            self.live = self.markers();
        }
        if self.fate == Fate::Expired {
            self.send("PUT", &stream, &[("Stream-TTL", "3")], self.live.concat())
                .await;
            while self.send("HEAD", &stream, &[], String::new()).await.status() != StatusCode::NOT_FOUND {
                self.cluster.sleep(PAUSE).await;
            }
            return self.forget();
        }
        self.send("PUT", &stream, &[], self.live.concat()).await;
        for seq in 0..self.rng.random_range(0..5) {
            let (markers, seq) = (self.markers(), seq.to_string());
            let producer = [
                ("Producer-Id", &*name),
                ("Producer-Epoch", "0"),
                ("Producer-Seq", &*seq),
            ];
            self.send("POST", &stream, &producer, markers.concat()).await;
            self.live.extend(markers);
        }
        // Some streams are tiered meanwhile.
        let age = Duration::from_millis(self.rng.random_range(0..4000));
        self.cluster.sleep(age).await;
        match self.fate {
            Fate::Kept | Fate::Expired => {}
            Fate::Deleted => self.delete(&stream).await,
            Fate::Trimmed => self.trim().await,
            Fate::Forked => {
                let source = format!("/v1/{stream}");
                self.send(
                    "PUT",
                    &self.readable(),
                    &[("Stream-Forked-From", &source)],
                    String::new(),
                )
                .await;
                self.send("DELETE", &stream, &[], String::new()).await;
            }
        }
    }

    /// Trims up to a snapshot, and replaces the snapshot.
    async fn trim(&mut self) {
        let (count, replaced) = (self.rng.random_range(1..self.live.len()), self.markers());
        let target = |offset: usize| format!("{}?offset={offset:020}", self.name);
        let [cut, tail] = [count, self.live.len()].map(|count| target(self.live[..count].concat().len()));
        self.send("PUT", &format!("snapshot/{cut}"), &[], replaced.concat())
            .await;
        self.send("PUT", &format!("retention/{cut}"), &[], String::new()).await;
        self.send("PUT", &format!("snapshot/{tail}"), &[], "state".into()).await;
        self.deleted.extend(self.live.drain(..count).chain(replaced));
    }

    /// Deletes data that has survived an erasure.
    async fn age(&mut self) {
        if self.fate == Fate::Forked || self.exists() && self.rng.random_bool(0.3) {
            self.delete(&self.readable()).await;
            self.fate = Fate::Deleted;
        }
    }

    async fn delete(&mut self, stream: &str) {
        self.send("DELETE", stream, &[], String::new()).await;
        self.forget();
    }

    fn forget(&mut self) {
        self.deleted.append(&mut self.live);
        self.deleted.push(self.name.clone());
    }

    fn exists(&self) -> bool {
        !matches!(self.fate, Fate::Deleted | Fate::Expired)
    }

    /// The stream that serves the live data.
    fn readable(&self) -> String {
        format!(
            "stream/{}{}",
            self.name,
            if self.fate == Fate::Forked { "-fork" } else { "" }
        )
    }

    async fn verify(&mut self) -> Result<(), Failure> {
        if !self.exists() {
            return Ok(());
        }
        let (expected, mut read, mut offset) = (self.live.concat(), Vec::new(), "-1".to_owned());
        loop {
            let response = self
                .send(
                    "GET",
                    &format!("{}?offset={offset}", self.readable()),
                    &[],
                    String::new(),
                )
                .await;
            read.extend_from_slice(response.body());
            let header = |name| response.headers().get(name).and_then(|value| value.to_str().ok());
            match (header("Stream-Next-Offset"), header("Stream-Up-To-Date")) {
                (Some(next), None) if response.status().is_success() => offset = next.to_owned(),
                _ if read == expected.as_bytes() => return Ok(()),
                _ => {
                    return Err((
                        SAFETY,
                        format!("{} is {:?}, not {expected:?}", self.name, Bytes::from(read)),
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
