//! The eraser: a client that writes, trims, forks and deletes marked streams in random order, requests an erasure, and
//! searches all disks and objects as soon as it is complete.
//!
//! | property | meaning |
//! |---|---|
//! | `erasure-completeness` | no deleted marker is stored, except where the report says so, and in a backup only for its retention |
//! | `erasure-completion` | a requested erasure completes, and with `erasure.every` one does without a request |
//! | `erasure-safety` | the live bytes are unchanged |

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use http::{Request, Response, StatusCode};
use jepsen::transport::Transport;
use jepsen::workload::RunState;
use net::rng::RngStream;
use net::rt;
use node::admin_api::Erasure;
use node::config::OnSnapshot;
use node::ids::NodeId;
use node::stream::LOG_FORMAT_STORAGE;
use rand::RngExt;
use rand::seq::IndexedRandom;
use sim::cluster::{Cluster, Exemption};
use sim::invariant::erasure_completeness::{self, Found, NAME as COMPLETENESS};

use crate::ledger::Failure;
use crate::transport::SimTransport;

const SAFETY: &str = "erasure-safety";

/// How long the last round may take after the faults have ended.
pub(crate) const FINISHES_WITHIN: Duration = Duration::from_secs(180);

const DEADLINE: Duration = Duration::from_secs(4);
const PAUSE: Duration = Duration::from_millis(200);
const STREAMS_PER_ROUND: usize = 10;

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
    /// Whether a write of this round had an unknown outcome, and so may still be in flight.
    is_in_doubt: bool,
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

/// Runs rounds until the run is stopped, and one is conclusive.
pub(crate) async fn run(cluster: Cluster, transport: Arc<SimTransport>, state: RunState) -> Result<(), Failure> {
    cluster.keep_deleted_rows();
    rt::race(run_rounds(&cluster, &transport, &state), give_up(&cluster, &state))
        .await
        .into_inner()
}

/// Returns once the run is stopped and no erasure can complete, or the last one is overdue.
async fn give_up(cluster: &Cluster, state: &RunState) -> Result<(), Failure> {
    while !state.is_stopped() {
        cluster.sleep(PAUSE).await;
    }
    let has_dead_member = state.present_nodes().len() < cluster.shape().nodes as usize;
    if cluster.exempt_if(has_dead_member, Exemption::ErasureWithDeadMember)
        || cluster.exempt_if(cluster.log_format() < LOG_FORMAT_STORAGE, Exemption::ActorDuringUpgrade)
    {
        return Ok(());
    }
    cluster.sleep(FINISHES_WITHIN.saturating_sub(DEADLINE * 2)).await;
    let status = rt::timeout(DEADLINE, cluster.erasure_status()).await.ok();
    Err(("erasure-completion", format!("the eraser still waits, at {status:?}")))
}

async fn run_rounds(cluster: &Cluster, transport: &Arc<SimTransport>, state: &RunState) -> Result<(), Failure> {
    let (mut rng, every) = (cluster.random_stream("eraser"), cluster.shape().config.erasure.every);
    let (mut subjects, mut era) = (Vec::<Subject>::new(), 0);
    loop {
        let (earlier, previous_era) = (subjects.len(), std::mem::replace(&mut era, cluster.rollbacks().len()));
        join_all(subjects.iter_mut().map(|subject| subject.age(era != previous_era))).await;
        subjects.extend((earlier..earlier + STREAMS_PER_ROUND).map(|id| Subject::new(cluster, transport, id)));
        join_all(subjects[earlier..].iter_mut().map(Subject::create)).await;

        let is_periodic = !every.is_zero() && every <= PERIOD_MAX && rng.random_bool(0.7);
        let Some(report) = erase(cluster, era, is_periodic).await? else {
            continue;
        };
        // At once, because other background work may remove what the erasure has missed.
        let searched = search(cluster, &report, &subjects).await;
        let verified = join_all(subjects.iter_mut().map(Subject::verify)).await;
        if is_rolled_back(cluster, era) {
            continue;
        }
        verified.into_iter().collect::<Result<(), _>>()?;
        if searched? && state.is_stopped() {
            return outlast_backups(cluster, report, &subjects).await;
        }
    }
}

/// `era` is an earlier number of rollbacks.
fn is_rolled_back(cluster: &Cluster, era: usize) -> bool {
    cluster.exempt_if(cluster.rollbacks().len() != era, Exemption::ErasureAcrossRollback)
}

/// The report of the next erasure, which all members must confirm. `None` after a rollback, which may lose the request.
async fn erase(cluster: &Cluster, era: usize, is_periodic: bool) -> Result<Option<Erasure>, Failure> {
    let mut members = cluster.deployed();
    let watch = async {
        while !is_rolled_back(cluster, era) {
            // A machine may be deployed while its node is no member.
            if cluster.unfinished_operation().is_some() {
                members.clear();
            }
            cluster.sleep(PAUSE).await;
        }
        None
    };
    let erasure = async {
        Some(if is_periodic {
            cluster.await_periodic_erasure().await
        } else {
            cluster.erase().await
        })
    };
    match rt::race(watch, erasure).await.into_inner() {
        Some(report)
            if members
                .iter()
                .any(|id| !report.confirmed.contains(&NodeId((*id).into()))) =>
        {
            Err((COMPLETENESS, format!("not all nodes have confirmed {report:?}")))
        }
        report => Ok(report),
    }
}

/// Searches all storage. Returns whether the result is conclusive.
async fn search(cluster: &Cluster, report: &Erasure, subjects: &[Subject]) -> Result<bool, Failure> {
    let (covered, others) = cluster.files_after(report).await;
    let covered = erasure_completeness::find_markers(&covered);
    let mut anywhere = erasure_completeness::find_markers(&others);
    anywhere.extend(&covered);
    let mut is_conclusive = true;
    for subject in subjects {
        match subject.check(report, &covered, &anywhere) {
            Ok(()) => {}
            Err(_) if cluster.exempt_if(subject.is_in_doubt, Exemption::ErasureBeforeLateWrite) => {
                is_conclusive = false
            }
            Err(because) => {
                return Err((
                    COMPLETENESS,
                    format!("{} after {:?}: {because}", subject.name, subject.steps),
                ));
            }
        }
    }
    Ok(is_conclusive)
}

/// What an erasure has left in backups must disappear after their retention, without another erasure.
async fn outlast_backups(cluster: &Cluster, mut report: Erasure, subjects: &[Subject]) -> Result<(), Failure> {
    let retention = cluster.shape().config.cold.backup_retention.unwrap_or_default();
    if report.remains.backup_until_ms.take().is_none() || retention > PERIOD_MAX || !cluster.has_right_clocks() {
        return Ok(());
    }
    cluster.sleep(retention).await;
    let began = rt::Instant::now();
    loop {
        match search(cluster, &report, subjects).await {
            Err(_) if began.elapsed() < SWEPT_WITHIN => cluster.sleep(DEADLINE).await,
            Err((property, because)) => return Err((property, format!("after the backup retention, {because}"))),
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
            is_in_doubt: false,
            name: erasure_completeness::marker(rng.random()),
            rng,
            live: Vec::new(),
            deleted: Vec::new(),
            trimmed: 0,
            snapshot: (0, Vec::new()),
            fork: None,
        }
    }

    fn check(&self, report: &Erasure, covered: &Found<'_>, anywhere: &Found<'_>) -> Result<(), String> {
        // A fork keeps all data of its source.
        let is_retained = self.fork.is_some() && (!self.exists || self.trimmed > 0);
        let deleted = if is_retained { &[][..] } else { &self.deleted };
        let checked = erasure_completeness::check(covered, deleted, &[]);
        checked
            .and(erasure_completeness::check(anywhere, &[], &self.live))
            .map_err(|found| found.because)?;
        if report.remains.fork_sources.names.contains(&self.name) != is_retained {
            return Err(format!("retained by a fork: {is_retained}, but {report:?}"));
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
            let ttl_s: u64 = self.rng.random_range(1..=3);
            self.send(
                "PUT",
                &stream,
                &[("Stream-TTL", &ttl_s.to_string())],
                self.live.concat(),
            )
            .await;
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
        // A late request may have created it or its fork again.
        let was_in_doubt = std::mem::take(&mut self.is_in_doubt);
        let drops_fork = if self.fork.is_some() {
            self.rng.random_bool(0.7)
        } else {
            was_in_doubt
        };
        if is_rolled_back || drops_fork {
            self.send("DELETE", &self.fork_stream(), &[], String::new()).await;
            self.fork = None;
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
                Step::Delete => self.delete().await,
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
            let may_take_effect = match self.transport.call(node, request, DEADLINE).await {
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
