//! Workloads: how many clients of which kind, how fast, and with how long records. The caller provides the random numbers.
//!
//! There is one async function for each kind. The names of streams say how they are used:
//!
//! | prefix | streams |
//! |---|---|
//! | `log-` | exist for the whole run |
//! | `closing-` | are closed one after the other |
//! | `ephemeral-` | are deleted and created again |
//! | `mortal-`, `fleeting-` | expire: without use, or at a fixed time |
//! | `snapped-`, `reborn-` | are read through snapshots; the latter are also deleted and created again |
//! | `tree-` | are forked |
//! | `kept-`, and the bucket `keeping` | have a retention policy |
//! | `own-` | have any options, and one user each |
//!
//! The number at the end of a name selects the [`Format`](crate::record::Format). A client ends at most one deadline after
//! [`RunState::stop`].

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use futures_util::future::{BoxFuture, Either, select};
use rand::{Rng, RngExt};
use serde::{Deserialize, Serialize};

use crate::client::Client;
use crate::history::{Append, Create, Ending, Producer};
use crate::record::LEN_MIN;

mod appenders;
mod bucket_churn;
mod closers;
mod conditional;
mod cues;
mod expiring_streams;
mod forkers;
mod kind;
mod model_clients;
mod phases;
mod pipelined;
mod producers;
mod readers;
mod recreators;
mod retention;
mod sequenced;
mod snapshotters;
mod tailers;

pub use cues::{Cue, Cues};
pub use kind::*;
pub use phases::{create_streams, final_reads};

/// A number of clients of one kind.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Workload {
    /// What they do.
    pub kind: WorkloadKind,
    /// The number of clients.
    pub clients: u32,
    /// The pause between two calls of a client.
    pub think: Range<Duration>,
    /// The length of a record, in bytes.
    pub len: Range<u32>,
    /// One record in so many has [`LONG`] bytes; 0: none.
    pub long_one_in: u32,
}

/// The length of a long record, in bytes.
pub const LONG: u32 = 64 * 1024;

impl Workload {
    /// A workload with the usual pace and lengths.
    #[must_use]
    pub fn new(kind: WorkloadKind, clients: u32) -> Self {
        let think = Duration::from_millis(20)..Duration::from_millis(400);
        Self {
            kind,
            clients,
            think,
            len: LEN_MIN..400,
            long_one_in: 40,
        }
    }

    /// The same workload with another pause between calls.
    #[must_use]
    pub fn thinking(self, think: Range<Duration>) -> Self {
        Self { think, ..self }
    }

    /// Runs one of its clients until the run is stopped.
    pub fn run(&self, client: Client, state: RunState, rng: Box<dyn Rng + Send>) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let mut task = ClientTask {
                client,
                state,
                rng,
                workload: self.clone(),
                node: 0,
                turn: 0,
                cued_stream: None,
                owed_ns: 0,
            };
            task.node = task.random_node();
            match self.kind {
                WorkloadKind::Appenders => appenders::run(task).await,
                WorkloadKind::Producers => producers::run(task, false).await,
                WorkloadKind::FencedProducers => producers::run(task, true).await,
                WorkloadKind::Readers => readers::run(task, false).await,
                WorkloadKind::LocalReaders => readers::run(task, true).await,
                WorkloadKind::Heads => readers::heads(task).await,
                WorkloadKind::Closers => closers::run(task).await,
                WorkloadKind::Conditional => conditional::run(task).await,
                WorkloadKind::Sequenced => sequenced::run(task).await,
                WorkloadKind::Recreators => recreators::run(task).await,
                WorkloadKind::Tailers => tailers::run(task).await,
                WorkloadKind::ExpiringStreams => expiring_streams::run(task).await,
                WorkloadKind::BucketChurn => bucket_churn::run(task).await,
                WorkloadKind::Snapshotters => snapshotters::run(task, false).await,
                WorkloadKind::RecreatingSnapshotters => snapshotters::run(task, true).await,
                WorkloadKind::Forkers => forkers::run(task).await,
                WorkloadKind::Retention => retention::run(task).await,
                WorkloadKind::PipelinedProducers => pipelined::run(task).await,
                WorkloadKind::ModelClients => model_clients::run(task).await,
                WorkloadKind::DeadlineClients => model_clients::deadlines::run(task).await,
            }
        })
    }
}

/// State that all clients of a run share. Clones are one.
#[derive(Clone, Debug)]
pub struct RunState {
    /// The number of nodes.
    pub nodes: usize,
    /// The number of `log-…` streams, and of each other family.
    pub streams: u32,
    era: usize,
    stopped: Arc<AtomicBool>,
    removed: Arc<Mutex<BTreeSet<usize>>>,
    /// The wall-clock time that each deadline client waits for.
    deadlines: Arc<Mutex<BTreeMap<u32, u64>>>,
    /// The turns that are taken, by client and number; `None`: all.
    turns: Option<Arc<BTreeSet<(u32, u32)>>>,
    /// `None`: clients do not aim.
    cues: Option<Cues>,
}

impl RunState {
    /// A run with nodes from 0 to `nodes - 1`.
    #[must_use]
    pub fn new(nodes: usize, streams: u32) -> Self {
        Self {
            nodes,
            streams,
            era: 0,
            stopped: Arc::default(),
            removed: Arc::default(),
            deadlines: Arc::default(),
            turns: None,
            cues: None,
        }
    }

    /// The same run, in which some turns of the clients begin at these cues.
    #[must_use]
    pub fn with_cues(self, cues: Cues) -> Self {
        Self {
            cues: Some(cues),
            ..self
        }
    }

    /// The same run, in which clients take only these turns (client and number, both from 1) and skip the others. A client ends after its
    /// last one. This shrinks a failure to the calls that it needs.
    #[must_use]
    pub fn with_turns(self, turns: impl IntoIterator<Item = (u32, u32)>) -> Self {
        Self {
            turns: Some(Arc::new(turns.into_iter().collect())),
            ..self
        }
    }

    /// The next turn that a client takes, from this one on.
    fn next_turn(&self, client: u32, turn: u32) -> Option<u32> {
        let Some(turns) = &self.turns else { return Some(turn) };
        let mut later = turns.range((client, turn)..=(client, u32::MAX));
        later.next().map(|(_, turn)| *turn)
    }

    /// The same run, with a stop signal of its own.
    #[must_use]
    pub fn with_own_stop(&self) -> Self {
        Self {
            stopped: Arc::default(),
            ..self.clone()
        }
    }

    /// The same run after so many rollbacks: with a stop signal of its own, and other shared streams and buckets. Its
    /// clients need ids that no earlier era has used. See [`Recorder::next_era`](crate::history::Recorder::next_era).
    #[must_use]
    pub fn in_era(&self, era: usize) -> Self {
        Self {
            era,
            ..self.with_own_stop()
        }
    }

    /// The prefix of a family of shared names in this era.
    fn family(&self, prefix: &str) -> String {
        match self.era {
            0 => prefix.to_owned(),
            era => format!("{prefix}e{era}n"),
        }
    }

    /// Removes a node for good: no client calls it any more.
    pub fn remove_node(&self, node: usize) {
        let mut removed = self.removed_nodes();
        // If a defect has stopped all nodes, requests to the last one fail, and the checkers report the cause.
        if removed.len() + 1 < self.nodes {
            removed.insert(node);
        }
    }

    /// The nodes that were not removed.
    #[must_use]
    pub fn present_nodes(&self) -> Vec<usize> {
        let removed = self.removed_nodes();
        (0..self.nodes).filter(|node| !removed.contains(node)).collect()
    }

    fn removed_nodes(&self) -> MutexGuard<'_, BTreeSet<usize>> {
        self.removed.lock().expect("no client panics while it holds the lock")
    }

    /// The earliest time that a deadline client waits for, as a [`wall_clock_ms`](crate::transport::Transport::wall_clock_ms).
    #[must_use]
    pub fn next_deadline_ms(&self) -> Option<u64> {
        self.deadlines().values().copied().min()
    }

    fn deadlines(&self) -> MutexGuard<'_, BTreeMap<u32, u64>> {
        self.deadlines.lock().expect("no client panics while it holds the lock")
    }

    /// Signals all clients to end.
    pub fn stop(&self) {
        self.stopped.store(true, Ordering::SeqCst);
    }

    /// Whether the clients were signalled to end.
    #[must_use]
    pub fn is_stopped(&self) -> bool {
        self.stopped.load(Ordering::SeqCst)
    }

    /// The names of the logs.
    pub fn logs(&self) -> impl Iterator<Item = Arc<str>> {
        (0..self.streams).map(|number| format!("{}{number}", self.family("log-")).into())
    }
}

/// Prefixes of streams that are read through snapshots. A plain read from the beginning may find it deleted.
const SNAPSHOTS: &str = "snapped-";
const RECREATED_SNAPSHOTS: &str = "reborn-";

/// A running client.
struct ClientTask {
    client: Client,
    state: RunState,
    rng: Box<dyn Rng + Send>,
    workload: Workload,
    /// The preferred node.
    node: usize,
    /// Number of turns taken or skipped.
    turn: u32,
    /// The stream of the cue that began this turn.
    cued_stream: Option<Arc<str>>,
    /// By how much cues have shortened its pauses. It makes up for that, to keep its pace.
    owed_ns: u64,
}

impl ClientTask {
    /// Waits for the next turn that the client takes; `false` at the end.
    async fn next_turn(&mut self) -> bool {
        while let Some(next) = self.state.next_turn(self.client.id, self.turn + 1) {
            self.turn += 1;
            let continues = self.pause().await;
            if !continues || self.turn == next {
                return continues;
            }
        }
        false
    }

    /// Pauses between two calls; `false` if the run was stopped.
    async fn pause(&mut self) -> bool {
        let Range { start, end } = self.workload.think;
        let ns = if start < end {
            self.rng.random_range(start.as_nanos() as u64..end.as_nanos() as u64)
        } else {
            0
        };
        let cue = self.sleep_or_take_cue(ns).await;
        // Clients prefer one node, and change it now and then.
        let keeps_node = cue.is_some() || !self.one_in(4);
        self.node = cue.as_ref().map_or(self.node, |cue| cue.node);
        if !keeps_node || !self.state.present_nodes().contains(&self.node) {
            self.node = self.random_node();
        }
        self.cued_stream = cue.and_then(|cue| cue.stream);
        !self.state.is_stopped()
    }

    /// If clients aim, half of the pauses end at a change in the cluster, and half of those also at a write.
    async fn sleep_or_take_cue(&mut self, ns: u64) -> Option<Cue> {
        let (transport, ns) = (self.client.transport.clone(), ns + std::mem::take(&mut self.owed_ns));
        let (began_ns, sleep) = (transport.now_ns(), transport.sleep(Duration::from_nanos(ns)));
        let Some(cues) = self.state.cues.clone().filter(|_| self.one_in(2)) else {
            sleep.await;
            return None;
        };
        match select(sleep, pin!(cues.next(self.one_in(2), began_ns))).await {
            Either::Left(_) => None,
            Either::Right((cue, _)) => {
                self.owed_ns = (began_ns + ns).saturating_sub(transport.now_ns());
                Some(cue)
            }
        }
    }

    fn random_node(&mut self) -> usize {
        let nodes = self.state.present_nodes();
        nodes[self.rng.random_range(0..nodes.len())]
    }

    fn one_in(&mut self, count: u32) -> bool {
        count > 0 && self.rng.random_range(0..count) == 0
    }

    fn random_log(&mut self) -> Arc<str> {
        self.random_stream("log-")
    }

    /// A name with the number of any stream of a family, or that of the cue.
    fn random_stream(&mut self, family: &str) -> Arc<str> {
        let family = &self.state.family(family);
        let is_of_family = |stream: &mut Arc<str>| {
            let number = stream.strip_prefix(family).and_then(|number| number.parse().ok());
            number.is_some_and(|number: u32| number < self.state.streams)
        };
        if let Some(stream) = self.cued_stream.take_if(is_of_family) {
            return stream;
        }
        format!("{family}{}", self.rng.random_range(0..self.state.streams.max(1))).into()
    }

    fn len(&mut self) -> u32 {
        if self.one_in(self.workload.long_one_in) {
            LONG
        } else {
            self.rng.random_range(self.workload.len.clone())
        }
    }

    async fn append(&mut self, stream: &Arc<str>, append: Append) -> Ending {
        self.client.append(self.node, stream, append).await
    }

    /// Appends a new record.
    async fn append_new(&mut self, stream: &Arc<str>) -> Ending {
        let append = self.new_append(stream);
        self.append(stream, append).await
    }

    /// Creates a stream with a new record.
    async fn create_new(&mut self, stream: &Arc<str>) -> Ending {
        let create = self.new_create(stream);
        self.client.create(self.node, stream, create).await
    }

    /// One read from the beginning. The stream may be created again before the next.
    async fn read_once(&mut self, stream: &Arc<str>, local: bool) -> Ending {
        let mut cursor = self.client.from_the_beginning();
        self.client.read(self.node, stream, &mut cursor, local).await
    }

    /// An append of a new record.
    fn new_append(&mut self, stream: &str) -> Append {
        let len = self.len();
        self.client.new_append(stream, len)
    }

    /// An append of a new record by an idempotent producer.
    fn new_producer_append(&mut self, stream: &str, id: String, epoch: u64, seq: u64) -> Append {
        Append {
            producer: Some(Producer { id, epoch, seq }),
            ..self.new_append(stream)
        }
    }

    /// A create with a new record.
    fn new_create(&mut self, stream: &str) -> Create {
        let len = self.len();
        self.client.new_create(stream, len)
    }
}
