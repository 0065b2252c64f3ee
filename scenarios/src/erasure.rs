//! The eraser: a client that writes, trims, forks and deletes marked streams in random order, requests an erasure, and
//! searches all disks and objects as soon as it is complete.
//!
//! | property | meaning |
//! |---|---|
//! | `erasure-completeness` | no deleted marker is stored unless a fork inherits it or the report says so, and in a backup only for its retention |
//! | `erasure-completion` | a requested erasure completes, and with `erasure.every` one does without a request |
//! | `erasure-safety` | the live bytes are unchanged, also those that forks inherit |

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::future::join_all;
use http::{Response, StatusCode};
use jepsen::transport::Transport;
use net::rng::RngStream;
use net::rt;
use node::admin_api::Erasure;
use node::config::OnSnapshot;
use node::ids::NodeId;
use rand::RngExt;
use rand::seq::IndexedRandom;
use sim::actor::{Actor, Violation};
use sim::cluster::operator::erasure::{self, await_periodic_erasure, erasure_status, files_after};
use sim::cluster::{Cluster, Exemption};
use sim::invariant::erasure_completeness::{self, Found, NAME as COMPLETENESS};

use crate::actor::{header, request};
use crate::execution::{Context, DEADLINE, Feature};
use crate::liveness::Needs;
use crate::transport::SimTransport;

const SAFETY: &str = "erasure-safety";

/// How long the last round may take after the faults have ended.
const FINISHES_WITHIN: Duration = Duration::from_secs(170);

pub(crate) static FEATURE: Feature = Feature {
    finishes_within: FINISHES_WITHIN,
    connections: 25,
    forks: true,
    ..Feature::new("eraser", |context| Box::new(Eraser(context.transport(), context)))
};

const PAUSE: Duration = Duration::from_millis(200);
const STREAMS_PER_ROUND: usize = 10;
const FORKS_PER_STREAM: usize = 3;

/// The longest `erasure.every` and `cold.backup_retention` that the eraser waits for.
const PERIOD_MAX: Duration = Duration::from_secs(20);

/// How long after its retention a backup may still exist: a few sweeps, and the grace period.
const SWEPT_WITHIN: Duration = Duration::from_secs(40);

/// What may happen to a stream that exists.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Step {
    Append,
    Snapshot,
    /// At a random marker, which may be within an append.
    Trim,
    /// Of the stream or of one of its forks, at a random marker.
    Fork,
    /// Only of a fork that has a fork, so that it stays as a source.
    DeleteFork,
    Delete,
    /// Some streams are tiered meanwhile.
    Wait,
}

/// The steps with their weights.
const STEPS: [(Step, u32); 7] = [
    (Step::Append, 5),
    (Step::Snapshot, 1),
    (Step::Trim, 3),
    (Step::Fork, 3),
    (Step::DeleteFork, 1),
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
    has_producer: bool,
    /// Whether a write of this round had an unknown outcome, and so may still be in flight.
    is_in_doubt: bool,
    /// A marker, which is also part of its `Stream-Seq`, of the producer id and of the names of its forks.
    name: String,
    /// The markers that are its data.
    live: Vec<String>,
    deleted: Vec<String>,
    /// How many markers were trimmed.
    trimmed: usize,
    /// How many markers precede its snapshot, and the markers in that.
    snapshot: (usize, Vec<String>),
    /// Its descendants, including deleted ones.
    forks: Vec<Fork>,
}

/// A fork without data of its own.
struct Fork {
    /// The number of the fork that is its source; `None` for the subject itself.
    source: Option<usize>,
    exists: bool,
    /// How many markers precede its first one.
    start: usize,
    inherited: Vec<String>,
}

struct Eraser(Arc<SimTransport>, Context);

#[async_trait(?Send)]
impl Actor for Eraser {
    /// Runs rounds until the run is stopped, and one is conclusive.
    async fn run(&mut self) -> Result<(), Violation> {
        let Self(transport, context) = &*self;
        context.cluster.keep_deleted_rows();
        let overdue = async || {
            let status = rt::timeout(DEADLINE, erasure_status(&context.cluster)).await.ok();
            Violation::new("erasure-completion", format!("the eraser still waits, at {status:?}"))
        };
        let needs = Needs::EVERY_NODE;
        let rounds = run_rounds(context, transport);
        context.complete(needs, FINISHES_WITHIN, rounds, overdue).await
    }
}

async fn run_rounds(context: &Context, transport: &Arc<SimTransport>) -> Result<(), Violation> {
    let cluster = &context.cluster;
    let (mut rng, every) = (cluster.random_stream("eraser"), cluster.shape().config.erasure.every);
    let (mut subjects, mut era) = (Vec::<Subject>::new(), 0);
    loop {
        let (earlier, previous_era) = (subjects.len(), std::mem::replace(&mut era, context.era()));
        join_all(subjects.iter_mut().map(|subject| subject.age(era != previous_era))).await;
        subjects.extend((earlier..earlier + STREAMS_PER_ROUND).map(|id| Subject::new(cluster, transport, id)));
        join_all(subjects[earlier..].iter_mut().map(Subject::create)).await;

        let is_periodic = !every.is_zero() && every <= PERIOD_MAX && rng.random_bool(0.7);
        let check = async {
            let report = erase(cluster, is_periodic).await?;
            // At once, because other background work may remove what the erasure has missed.
            let searched = search(cluster, &report, &subjects).await;
            // A result that the loss of nodes has distorted is dropped meanwhile.
            let verified = join_all(subjects.iter_mut().map(Subject::verify)).await;
            verified.into_iter().collect::<Result<(), _>>()?;
            Ok::<_, Violation>(searched?.then_some(report))
        };
        let report = context.within_era(era, check).await.transpose()?.flatten();
        if let Some(report) = report.filter(|_| context.state.is_stopped()) {
            return outlast_backups(cluster, report, &subjects).await;
        }
    }
}

fn incomplete(because: String) -> Violation {
    Violation::new(COMPLETENESS, because)
}

/// The report of the next erasure, which all members must confirm.
async fn erase(cluster: &Cluster, is_periodic: bool) -> Result<Erasure, Violation> {
    let mut members = cluster.deployed();
    let watch = async {
        while cluster.operator().unfinished_operation().is_none() {
            cluster.sleep(PAUSE).await;
        }
        // A machine may be deployed while its node is no member.
        members.clear();
        std::future::pending::<Erasure>().await
    };
    let erasure = async {
        match is_periodic {
            true => await_periodic_erasure(cluster).await,
            false => erasure::erase(cluster).await,
        }
    };
    let report: Erasure = rt::race(watch, erasure).await.into_inner();
    let has_confirmed = |id: &u32| report.confirmed.contains(&NodeId((*id).into()));
    match members.iter().all(has_confirmed) {
        true => Ok(report),
        false => Err(incomplete(format!("not all nodes have confirmed {report:?}"))),
    }
}

/// Searches all storage. Returns whether the result is conclusive.
async fn search(cluster: &Cluster, report: &Erasure, subjects: &[Subject]) -> Result<bool, Violation> {
    let (covered, others) = files_after(cluster, report).await;
    let covered = erasure_completeness::find_markers(&covered);
    let mut anywhere = erasure_completeness::find_markers(&others);
    anywhere.extend(&covered);
    let mut is_conclusive = true;
    for subject in subjects {
        let violation = |because: String| incomplete(format!("{} after {:?}: {because}", subject.name, subject.steps));
        // A late write can only add data.
        let live = [subject.live.clone(), subject.inherited()].concat();
        erasure_completeness::check(&anywhere, &[], &live).map_err(|found| violation(found.because))?;
        if let Err(because) = subject.check(report, &covered) {
            if !cluster.exempt_if(subject.is_in_doubt, Exemption::ErasureBeforeLateWrite) {
                return Err(violation(because));
            }
            is_conclusive = false;
        }
    }
    Ok(is_conclusive)
}

/// What an erasure has left in backups must disappear after their retention, without another erasure.
async fn outlast_backups(cluster: &Cluster, mut report: Erasure, subjects: &[Subject]) -> Result<(), Violation> {
    let retention = cluster.shape().config.cold.backup_retention.unwrap_or_default();
    if report.remains.backup_until_ms.take().is_none() || retention > PERIOD_MAX || !cluster.has_right_clocks() {
        return Ok(());
    }
    cluster.sleep(retention).await;
    let began = rt::Instant::now();
    loop {
        match search(cluster, &report, subjects).await {
            Err(_) if began.elapsed() < SWEPT_WITHIN => cluster.sleep(DEADLINE).await,
            Err(found) => return Err(incomplete(format!("after the backup retention, {}", found.because))),
            Ok(_) => return Ok(()),
        }
    }
}

impl Subject {
    fn new(cluster: &Cluster, transport: &Arc<SimTransport>, id: usize) -> Self {
        let mut rng = cluster.random_stream(&format!("eraser-{id}"));
        Self {
            cluster: cluster.clone(),
            transport: transport.clone(),
            steps: Vec::new(),
            exists: true,
            has_producer: rng.random_bool(0.7),
            is_in_doubt: false,
            name: erasure_completeness::marker(rng.random()),
            rng,
            live: Vec::new(),
            deleted: Vec::new(),
            trimmed: 0,
            snapshot: (0, Vec::new()),
            forks: Vec::new(),
        }
    }

    /// The markers that its forks retain.
    fn inherited(&self) -> Vec<String> {
        let forks = self.forks.iter().filter(|fork| fork.exists);
        forks.flat_map(|fork| fork.inherited.clone()).collect()
    }

    fn check(&self, report: &Erasure, covered: &Found<'_>) -> Result<(), String> {
        let forks = || self.forks.iter().enumerate().filter(|(_, fork)| fork.exists);
        let inherited = self.inherited();
        let has_forks = forks().next().is_some();
        let is_kept = |marker: &String| inherited.contains(marker) || has_forks && *marker == self.name;
        let (kept, erased): (Vec<_>, Vec<_>) = self.deleted.iter().cloned().partition(is_kept);
        erasure_completeness::check(covered, &erased, &[]).map_err(|found| found.because)?;

        // A long list is cut off.
        let (sources, named) = (&report.remains.fork_sources, &report.remains.forks);
        if named.count > named.names.len() {
            return Ok(());
        }
        if sources.names.contains(&self.name) == kept.is_empty() {
            return Err(format!("forks retain {kept:?}, but {report:?}"));
        }
        for (number, fork) in forks() {
            let source_exists = fork.source.map_or(self.exists, |source| self.forks[source].exists);
            let is_retaining =
                !source_exists || fork.source.is_none() && fork.inherited.iter().any(|it| kept.contains(it));
            if is_retaining && !named.names.iter().any(|named| named.fork == self.fork_name(number)) {
                return Err(format!("fork {number} is missing from {report:?}"));
            }
        }
        Ok(())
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

    fn fork_name(&self, number: usize) -> String {
        format!("{}-fork{number}", self.name)
    }

    fn fork_stream(&self, number: usize) -> String {
        format!("stream/{}", self.fork_name(number))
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
            let ttl_s: u64 = self.rng.random_range(1..=3);
            let ttl = [("Stream-TTL", &*ttl_s.to_string())];
            self.send("PUT", &stream, &ttl, self.live.concat()).await;
            self.cluster.sleep(Duration::from_secs(ttl_s)).await;
            // After a clock was ahead, nothing expires until that time has come.
            while self.cluster.has_right_clocks() {
                if self.send("HEAD", &stream, &[], String::new()).await.status() == StatusCode::NOT_FOUND {
                    return self.forget();
                }
                self.cluster.sleep(PAUSE).await;
            }
            return self.delete().await;
        }
        self.send("PUT", &stream, &[], self.live.concat()).await;
        self.take_steps(8).await;
    }

    /// Changes a stream that has survived an erasure. After a rollback its state is unknown, so it is deleted.
    async fn age(&mut self, is_rolled_back: bool) {
        // A late request may have created it or a fork again.
        let was_in_doubt = std::mem::take(&mut self.is_in_doubt);
        for number in 0..self.forks.len() {
            let is_dropped = match self.forks[number].exists {
                true => self.rng.random_bool(0.5),
                false => was_in_doubt,
            };
            if is_rolled_back || is_dropped {
                self.delete_fork(number).await;
            }
        }
        if is_rolled_back || was_in_doubt && !self.exists {
            self.delete().await;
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
                Step::Fork if earlier >= FORKS_PER_STREAM => continue,
                Step::Fork => self.fork().await,
                Step::DeleteFork => match self.forks.iter().rev().find_map(|fork| fork.source) {
                    Some(source) => self.delete_fork(source).await,
                    None => continue,
                },
                Step::Delete => self.delete().await,
                Step::Wait => {
                    let time = Duration::from_millis(self.rng.random_range(0..3000));
                    self.cluster.sleep(time).await;
                }
            }
            self.steps.push(step);
        }
    }

    async fn fork(&mut self) {
        let may_nest = self.rng.random_bool(0.6);
        let source = self.forks.iter().rposition(|fork| may_nest && fork.exists);
        let path = source.map_or(self.stream(), |number| self.fork_stream(number));
        let (start, markers) = match source {
            Some(number) => (self.forks[number].start, &self.forks[number].inherited),
            None => (self.trimmed, &self.live),
        };
        let inherited = markers[..self.rng.random_range(0..=markers.len())].to_vec();
        let offset = format!("{:020}", (start + inherited.len()) * self.name.len());
        let path = format!("/v1/{path}");
        let headers = [("Stream-Forked-From", &*path), ("Stream-Fork-Offset", &*offset)];
        self.send("PUT", &self.fork_stream(self.forks.len()), &headers, String::new())
            .await;
        self.forks.push(Fork {
            source,
            exists: true,
            start,
            inherited,
        });
    }

    async fn delete_fork(&mut self, number: usize) {
        self.send("DELETE", &self.fork_stream(number), &[], String::new()).await;
        self.forks[number].exists = false;
    }

    async fn append(&mut self, seq: usize) {
        let (markers, name, seq) = (self.markers(), self.name.clone(), seq.to_string());
        let producer = [
            ("Producer-Id", &*name),
            ("Producer-Epoch", "0"),
            ("Producer-Seq", &*seq),
        ];
        // Either makes a retry harmless. `Stream-Seq` is compared as text, and is stored with the stream like the id.
        let stream_seq = format!("{name}{seq:0>4}");
        let ordered = [("Stream-Seq", &*stream_seq)];
        let headers = match (self.has_producer, self.rng.random()) {
            (true, true) => [&producer[..], &ordered].concat(),
            (true, false) => producer.to_vec(),
            (false, _) => ordered.to_vec(),
        };
        self.send("POST", &self.stream(), &headers, markers.concat()).await;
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
            if self.cluster.shape().config.http.on_snapshot == OnSnapshot::Trim {
                self.forget_before(end);
            }
        }
    }

    /// Trims at most up to the snapshot.
    async fn trim(&mut self) {
        self.replace_snapshot().await;
        if self.trimmed < self.snapshot.0 {
            let end = self.rng.random_range(self.trimmed + 1..=self.snapshot.0);
            self.send("PUT", &self.at("retention", end), &[], String::new()).await;
            self.forget_before(end);
        }
    }

    async fn delete(&mut self) {
        self.send("DELETE", &self.stream(), &[], String::new()).await;
        self.forget();
    }

    fn forget_before(&mut self, end: usize) {
        self.deleted.extend(self.live.drain(..end - self.trimmed));
        self.trimmed = end;
    }

    fn forget(&mut self) {
        self.exists = false;
        self.deleted.append(&mut self.live);
        self.deleted.append(&mut self.snapshot.1);
        self.deleted.push(self.name.clone());
    }

    async fn verify(&mut self) -> Result<(), Violation> {
        if self.exists {
            self.expect_data(self.stream(), self.live.concat()).await?;
        }
        for number in 0..self.forks.len() {
            if self.forks[number].exists {
                let expected = self.forks[number].inherited.concat();
                self.expect_data(self.fork_stream(number), expected).await?;
            }
        }
        Ok(())
    }

    async fn expect_data(&mut self, stream: String, expected: String) -> Result<(), Violation> {
        let (mut read, mut offset) = (Vec::new(), "-1".to_owned());
        loop {
            let target = format!("{stream}?offset={offset}");
            let response = self.send("GET", &target, &[], String::new()).await;
            read.extend_from_slice(response.body());
            let header = |name| header(response.headers(), name);
            match (header("Stream-Next-Offset"), header("Stream-Up-To-Date")) {
                (Some(next), None) if response.status().is_success() => offset = next.to_owned(),
                // A snapshot has replaced the beginning.
                _ if let Some(earliest) = header("Stream-Earliest-Offset")
                    && response.status() == 410
                    && offset == "-1" =>
                {
                    (read, offset) = (Vec::new(), earliest.to_owned());
                }
                _ if read == expected.as_bytes() => return Ok(()),
                _ => {
                    let (steps, read) = (&self.steps, Bytes::from(read));
                    let because = format!("{stream} after {steps:?} is {read:?}, not {expected:?}");
                    return Err(Violation::new(SAFETY, because));
                }
            }
        }
    }

    /// Repeats an idempotent request at random nodes until it has a definite outcome.
    async fn send(&mut self, method: &str, target: &str, headers: &[(&str, &str)], body: String) -> Response<Bytes> {
        let headers = [headers, &[("Content-Type", "text/plain")]].concat();
        let request = request(&format!("{method} /v1/{target}"), &headers, body);
        loop {
            let node = self.rng.random_range(0..self.cluster.shape().nodes) as usize;
            let may_take_effect = match self.transport.call(node, request.clone(), DEADLINE).await {
                Ok(response) => match response.status().as_u16() {
                    408 | 503 | 507 => false,
                    500.. => true,
                    _ => return response,
                },
                Err(error) => error.sent,
            };
            self.is_in_doubt |= may_take_effect && !["GET", "HEAD"].contains(&method);
            self.cluster.sleep(self.rng.random_range(PAUSE..PAUSE * 5)).await;
        }
    }
}
