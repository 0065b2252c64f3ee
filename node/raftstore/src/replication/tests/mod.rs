//! Groups on one node, and on three, in one process, with a transport that can be partitioned and an index that can lose unflushed batches.

mod batches;
mod commit_times;
mod compaction;
mod contradictions;
mod corruption;
mod data_loss;
mod expiry;
mod invalid_messages;
mod joining;
pub(super) mod one_node;
mod openraft_contract;
mod openraft_suite;
mod placement;
mod recall;
mod restoration;
mod salvage;
mod snapshot_resume;
mod stopped;
pub(super) mod subscriptions;
mod three_nodes;
mod tiering;
mod votes;

use std::collections::BTreeMap;
use std::future::{Future, ready};
use std::io;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use net::clock::Clock;
use net::rt::{self, Instant};
use node_membership::cluster::GroupBootstrap;
use node_membership::peer::{Message, NotExecuted, PeerError, PeerErrorKind};
use node_model::ids::{GroupId, MemberId};
use node_model::stream::{
    Append, Command, Create, Delete, LOG_FORMAT, Lifetime, Offset, Op, Outcome, ProducerTuple, Retention, SnapshotOp,
    StreamName, StreamRow, Trim,
};
use node_policy::config;
use storage::disk::{Disk, File, Fut};
use storage::index::{Batch, Index, Page, View};
use storage::memory::{self, MemoryDisk, MemoryIndex};

use super::adapter::types;
use super::state_machine::rows::LocatedChunk;
use super::transport::wire;
use super::*;
use crate::objects::Store;

/// An index that can lose unflushed batches.
pub(super) struct LossyIndex {
    pub(super) inner: Mutex<(MemoryIndex, MemoryIndex, Vec<Batch>)>,
    /// Replaces the result of the next scan.
    next_scan: Mutex<Option<io::Result<Page>>>,
    pub(super) flushes: Mutex<u64>,
    /// While it is set, flushes find no space.
    pub(super) is_full: Mutex<bool>,
}

impl LossyIndex {
    pub(super) fn new() -> Arc<Self> {
        let inner = Mutex::new((MemoryIndex::new(), MemoryIndex::new(), Vec::new()));
        Arc::new(Self {
            inner,
            next_scan: Mutex::default(),
            flushes: Mutex::new(0),
            is_full: Mutex::new(false),
        })
    }

    /// Loses everything, as when the folder is lost.
    pub(super) fn empty(&self) {
        *self.inner.lock().unwrap() = (MemoryIndex::new(), MemoryIndex::new(), Vec::new());
    }

    /// Loses what was not flushed, as after a crash.
    pub(super) fn crash(&self) {
        let mut inner = self.inner.lock().unwrap();
        let flushed = MemoryIndex::new();
        let all = inner.1.scan(&[], &[0xff; 64], usize::MAX).unwrap();
        let mut batch = Batch::default();
        for (key, value) in all {
            batch.put(key, value);
        }
        flushed.write(batch).unwrap();
        inner.0 = flushed;
        inner.2.clear();
    }
}

impl Index for LossyIndex {
    fn write(&self, batch: Batch) -> io::Result<()> {
        let mut inner = self.inner.lock().unwrap();
        inner.2.push(batch.clone());
        inner.0.write(batch)
    }
    fn get(&self, key: &[u8]) -> io::Result<Option<Bytes>> {
        self.inner.lock().unwrap().0.get(key)
    }
    fn scan(&self, from: &[u8], to: &[u8], limit: usize) -> io::Result<Vec<(Bytes, Bytes)>> {
        let replaced = self.next_scan.lock().unwrap().take();
        replaced.unwrap_or_else(|| self.inner.lock().unwrap().0.scan(from, to, limit))
    }
    fn view(&self) -> io::Result<Box<dyn View>> {
        let rows = self.inner.lock().unwrap().0.scan(&[], &[0xff; 64], usize::MAX)?;
        Ok(Box::new(memory::CopiedRows(rows.into_iter().collect())))
    }
    fn last(&self, from: &[u8], to: &[u8]) -> io::Result<Option<(Bytes, Bytes)>> {
        self.inner.lock().unwrap().0.last(from, to)
    }
    fn flush(&self) -> io::Result<()> {
        if *self.is_full.lock().unwrap() {
            return Err(io::ErrorKind::StorageFull.into());
        }
        let mut inner = self.inner.lock().unwrap();
        for batch in std::mem::take(&mut inner.2) {
            inner.1.write(batch)?;
        }
        *self.flushes.lock().unwrap() += 1;
        Ok(())
    }
    fn approximate_bytes(&self) -> u64 {
        0
    }
}

/// A disk that fails to open and to rename files with this error, and supports nothing else.
pub(crate) struct BrokenDisk(pub(crate) io::ErrorKind);

fn fail<T: Send + 'static>(kind: io::ErrorKind) -> Fut<'static, io::Result<T>> {
    Box::pin(ready(Err(kind.into())))
}

impl Disk for BrokenDisk {
    fn open(&self, _: &str) -> Fut<'_, io::Result<Arc<dyn File>>> {
        fail(self.0)
    }
    fn rename(&self, _: &str, _: &str) -> Fut<'_, io::Result<()>> {
        fail(self.0)
    }
    fn create(&self, _: &str) -> Fut<'_, io::Result<Arc<dyn File>>> {
        fail(io::ErrorKind::Unsupported)
    }
    fn list(&self, _: &str) -> Fut<'_, io::Result<Vec<String>>> {
        fail(io::ErrorKind::Unsupported)
    }
    fn remove(&self, _: &str) -> Fut<'_, io::Result<()>> {
        fail(io::ErrorKind::Unsupported)
    }
    fn sync_dir(&self, _: &str) -> Fut<'_, io::Result<()>> {
        fail(io::ErrorKind::Unsupported)
    }
}

/// Notes the streams that have changed.
#[derive(Default)]
pub(super) struct RecordingObserver(Mutex<Vec<StreamName>>);
impl Observer for RecordingObserver {
    fn changed(&self, _: GroupId, stream: &StreamName, _: Option<&StreamRow>) {
        self.0.lock().unwrap().push(stream.clone());
    }
    fn replaced(&self, _: GroupId) {}
}

/// The clock and the cluster of all nodes. They change only when a test says so.
#[derive(Default)]
pub(super) struct TestWorld {
    pub(super) elapsed_ms: AtomicU64,
    pub(super) restores: AtomicU64,
}

impl Clock for TestWorld {
    fn now_ms(&self) -> u64 {
        1_000 + self.elapsed_ms.load(Ordering::Relaxed)
    }
}

impl ClusterInfo for TestWorld {
    fn restores(&self) -> u64 {
        self.restores.load(Ordering::Relaxed)
    }
}

/// A network between nodes. Calls go directly to the groups of the other node.
#[derive(Default)]
pub(super) struct TestNetwork {
    pub(super) world: Arc<TestWorld>,
    nodes: Mutex<BTreeMap<MemberId, Groups>>,
    cut: Mutex<Vec<MemberId>>,
    slow_snapshots: AtomicBool,
    /// Bytes of snapshots that still get through, if limited. Later ones get no answer.
    snapshot_room: Mutex<Option<usize>>,
    /// For each transfer, a token that its pieces hold while they are in flight, and the most that have held it at once.
    windows: Mutex<BTreeMap<u64, (Arc<()>, usize)>>,
    /// Whether nodes reject offers.
    no_offers: AtomicBool,
    /// Bytes a second; 0: unlimited.
    pace: AtomicU64,
    /// The node that stores entries slowly; 0: none.
    slow: AtomicU64,
    /// The response to every request of a kind, instead of that of a node.
    responses: Mutex<BTreeMap<u8, Bytes>>,
}

impl TestNetwork {
    fn respond_with(&self, message: Message, response: &impl serde::Serialize) {
        let response = wire::encode_answer(response).concat().into();
        self.responses.lock().unwrap().insert(message.kind(), response);
    }

    /// Counts a piece of a snapshot as in flight until the result is dropped.
    fn track_piece(&self, payload: &Bytes) -> Option<Arc<()>> {
        let (piece, _) = wire::decode::<wire::Piece>("piece", payload).ok()?;
        let mut windows = self.windows.lock().unwrap();
        let (token, most) = windows.entry(piece.id).or_default();
        *most = Arc::strong_count(token).max(*most);
        Some(token.clone())
    }

    /// The most pieces of one transfer that have been in flight at once.
    fn widest_window(&self) -> usize {
        self.windows
            .lock()
            .unwrap()
            .values()
            .map(|(_, most)| *most)
            .max()
            .unwrap_or(0)
    }

    fn has_room(&self, len: usize) -> bool {
        let mut room = self.snapshot_room.lock().unwrap();
        match *room {
            Some(left) if left < len => false,
            _ => {
                *room = room.map(|left| left - len);
                true
            }
        }
    }
}

struct TestTransport {
    member_id: MemberId,
    network: Arc<TestNetwork>,
}

impl Transport for TestTransport {
    fn peers(&self) -> Vec<MemberId> {
        let nodes = self.network.nodes.lock().unwrap();
        nodes.keys().copied().filter(|node| *node != self.member_id).collect()
    }

    fn call(
        &self,
        to: MemberId,
        kind: u8,
        group: GroupId,
        parts: Vec<Bytes>,
        deadline: Duration,
    ) -> BoxFuture<'_, Result<Bytes, PeerError>> {
        let lost = |sent| PeerError {
            sent,
            kind: PeerErrorKind::NotConnected("cut".into()),
        };
        let kind = Message::try_from(kind).expect("a known kind");
        Box::pin(async move {
            if let Some(response) = self.network.responses.lock().unwrap().get(&kind.kind()) {
                return Ok(response.clone());
            }
            let cut = {
                self.network
                    .cut
                    .lock()
                    .unwrap()
                    .iter()
                    .any(|node| *node == to || *node == self.member_id)
            };
            if cut {
                return Err(lost(false));
            }
            let Some(node) = self.network.nodes.lock().unwrap().get(&to).cloned() else {
                return Err(lost(false));
            };
            if kind == Message::SnapshotPiece && self.network.slow_snapshots.load(Ordering::Relaxed) {
                rt::sleep(Duration::from_millis(100)).await;
            }
            if kind == Message::AppendEntries && self.network.slow.load(Ordering::Relaxed) == to.0 {
                rt::sleep(Duration::from_millis(300)).await;
            }
            if kind == Message::SnapshotOffer && self.network.no_offers.load(Ordering::Relaxed) {
                return Err(PeerError {
                    sent: false,
                    kind: PeerErrorKind::NotExecuted("offers are rejected".into()),
                });
            }
            let payload = Bytes::from(parts.concat());
            let _in_flight = (kind == Message::SnapshotPiece).then(|| self.network.track_piece(&payload));
            if kind == Message::SnapshotPiece && !self.network.has_room(payload.len()) {
                rt::sleep(deadline).await;
                return Err(PeerError {
                    sent: true,
                    kind: PeerErrorKind::Deadline,
                });
            }
            let travel = match self.network.pace.load(Ordering::Relaxed) {
                0 => Duration::ZERO,
                pace => Duration::from_secs_f64(payload.len() as f64 / pace as f64),
            };
            let arriving = async {
                rt::sleep(travel).await;
                match kind {
                    Message::Repair => repair::exchange::respond(&node.view(group).machine, &payload).await,
                    _ => node.respond(kind, group, payload).await,
                }
            };
            match rt::timeout(deadline, arriving).await {
                Ok(Ok(answer)) => Ok(answer.concat().into()),
                Ok(Err(NotExecuted(why))) => Err(PeerError {
                    sent: false,
                    kind: PeerErrorKind::NotExecuted(why),
                }),
                Err(rt::Elapsed) => Err(PeerError {
                    sent: true,
                    kind: PeerErrorKind::Deadline,
                }),
            }
        })
    }
}

/// What remains of a node when it is stopped.
pub(super) struct Node {
    id: MemberId,
    disk: MemoryDisk,
    pub(super) index: Arc<LossyIndex>,
    pub(super) observer: Arc<RecordingObserver>,
    /// The cold store, if old bytes move there.
    pub(super) cold: Option<Arc<Store>>,
    /// The one that it had before.
    former_cold: Option<Arc<Store>>,
    network: Arc<TestNetwork>,
    settings: Settings,
}

impl Node {
    pub(super) fn new(id: u64, network: &Arc<TestNetwork>) -> Self {
        let raft = config::Raft {
            heartbeat: Duration::from_millis(30),
            election_min: Duration::from_millis(120),
            election_max: Duration::from_millis(240),
            lease: Duration::from_millis(50),
            rpc_deadline: Duration::from_millis(1000),
            batch_entries: 64,
            appends_in_flight: 4,
            snapshot_entries: 1_000_000,
            keep_entries: 10,
            keep_bytes: 16 << 20,
            hold_bytes: 256 << 10,
            snapshot_chunk: 4 << 10,
            log_format: u64::from(LOG_FORMAT),
        };
        let settings = Settings {
            member_id: MemberId(id),
            groups: 2,
            identity: [7; 16],
            raft,
            journal: config::Journal {
                segment: 64 << 10,
                join_after: Duration::from_secs(3600),
                ..config::Journal::default()
            },
            index: config::Index {
                flush_interval: Duration::from_secs(3600),
                ..config::Index::default()
            },
            cache: config::Cache {
                tail: 1 << 20,
                ..config::Cache::default()
            },
            hot_max: u64::MAX,
            bodies_max: 64 << 20,
            was_member: false,
        };
        Self {
            id: MemberId(id),
            disk: MemoryDisk::new(),
            index: LossyIndex::new(),
            observer: Arc::default(),
            cold: None,
            former_cold: None,
            network: network.clone(),
            settings,
        }
    }

    pub(super) async fn try_start(&self) -> Result<Groups, StartError> {
        let disk: Arc<dyn Disk> = Arc::new(self.disk.clone());
        let index: Arc<dyn Index> = self.index.clone();
        let transport = Arc::new(TestTransport {
            member_id: self.id,
            network: self.network.clone(),
        });
        let dependencies = Dependencies {
            cold: self.cold.clone(),
            former_cold: self.former_cold.clone(),
            disk,
            index,
            clock: self.network.world.clone(),
            cluster: self.network.world.clone(),
            transport,
            observer: self.observer.clone(),
        };
        let groups = Groups::start(self.settings.clone(), dependencies).await?;
        self.network.nodes.lock().unwrap().insert(self.id, groups.clone());
        Ok(groups)
    }

    pub(super) async fn start(&self) -> Groups {
        self.try_start().await.expect("the node starts")
    }

    /// Starts a single node again, and waits until it leads group 0 and has applied its log.
    pub(super) async fn start_caught_up(&self) -> Groups {
        let groups = self.start().await;
        until("it leads again", || groups.leader(GroupId(0)) == Leader::ThisNode).await;
        let index = groups.read_index(GroupId(0), soon()).await.unwrap();
        groups.wait_applied(GroupId(0), index).await.unwrap();
        groups
    }

    /// Stops the node. `crash`: its index loses what was not flushed.
    pub(super) async fn stop(&self, groups: Groups, crash: bool) {
        self.network.nodes.lock().unwrap().remove(&self.id);
        if crash {
            self.index.crash();
        }
        groups.shutdown().await;
        if crash {
            // The shutdown has flushed again, which a crash would not do.
            self.index.crash();
        }
    }
}

pub(super) fn run<T>(test: impl Future<Output = T>) -> T {
    net_testkit::run(async { rt::timeout(Duration::from_secs(60), test).await.expect("the test ends") })
}

/// Asserts that there is an error with this text.
#[track_caller]
pub(super) fn assert_fails<T>(result: Result<T, impl ToString>, expected: &str) {
    let error = result.err().expect(expected).to_string();
    assert!(error.contains(expected), "{expected}: {error}");
}

pub(super) fn name(text: &str) -> StreamName {
    StreamName::flat(text).unwrap()
}

fn command(stream: &str, op: Op, body: &[u8]) -> Command {
    Command::new(name(stream), op, Bytes::copy_from_slice(body))
}

pub(super) fn create(stream: &str, body: &[u8]) -> Command {
    create_for(stream, Lifetime::Forever, body)
}

pub(super) fn create_for(stream: &str, lifetime: Lifetime, body: &[u8]) -> Command {
    let op = Op::Create(Create {
        content_type: "text/plain".into(),
        closed: false,
        if_match: None,
        lifetime,
        retention: Retention::default(),
        retention_default: Retention::default(),
        registry_index: 0,
    });
    command(stream, op, body)
}

pub(super) fn append(stream: &str, body: &[u8]) -> Command {
    append_by(stream, body, None)
}

pub(super) fn append_by(stream: &str, body: &[u8], producer: Option<(&str, u64, u64)>) -> Command {
    let producer = producer.map(|(id, epoch, seq)| ProducerTuple {
        id: id.into(),
        epoch,
        seq,
    });
    let content_type = Some("text/plain".into());
    command(
        stream,
        Op::Append(Append {
            content_type,
            close: false,
            producer,
            seq: None,
            if_match: None,
        }),
        body,
    )
}

pub(super) fn delete(stream: &str) -> Command {
    command(stream, Op::Delete(Delete { if_match: None }), b"")
}

pub(super) fn trim(stream: &str, incarnation: u64, below: Offset) -> Command {
    command(stream, Op::Trim(Trim { incarnation, below }), b"")
}

pub(super) fn snapshot(stream: &str, op: SnapshotOp, body: &[u8]) -> Command {
    command(stream, Op::Snapshot(op), body)
}

pub(super) fn soon() -> Instant {
    Instant::now() + Duration::from_secs(5)
}

/// Everything a stream holds, as this node has it.
pub(super) async fn content(groups: &Groups, group: GroupId, stream: &str) -> Option<Vec<u8>> {
    let view = groups.view(group);
    let row = view.row(&name(stream)).unwrap()?;
    let (mut bytes, mut at) = (Vec::new(), row.earliest);
    while at < row.tail {
        for piece in view.read(row.incarnation, at, row.tail).await.unwrap() {
            at = Offset(at.0 + piece.len() as u64);
            bytes.extend_from_slice(&piece);
        }
    }
    Some(bytes)
}

/// The chunk with this number of a stream in group 0.
fn located_chunk(groups: &Groups, stream: &str, number: usize) -> LocatedChunk {
    let view = groups.view(GroupId(0));
    let incarnation = view.row(&name(stream)).unwrap().expect("a stream").incarnation;
    let rows = view.machine.current_rows();
    let mut chunks = rows.chunks(rows.chunks_from(incarnation, Offset(0)), 64);
    let (end, chunk) = chunks.nth(number).expect("a chunk").unwrap();
    LocatedChunk {
        incarnation,
        end,
        chunk,
    }
}

pub(super) async fn until(what: &str, mut is: impl FnMut() -> bool) {
    let deadline = Instant::now() + Duration::from_secs(20);
    while !is() {
        assert!(Instant::now() < deadline, "timed out: {what}");
        rt::sleep(Duration::from_millis(5)).await;
    }
}

pub(super) fn is_stored(outcome: &Result<Outcome, ProposeError>) -> bool {
    matches!(outcome, Ok(Outcome::Created { .. } | Outcome::Appended { .. }))
}

/// Proposes a create or an append, and asserts that it is stored.
async fn must_store(groups: &Groups, group: GroupId, command: Command) {
    let stream = command.stream.clone();
    let outcome = groups.propose(group, command, soon()).await;
    assert!(is_stored(&outcome), "{stream}: {outcome:?}");
}

/// Writes as a client does.
async fn write_to(groups: &Groups, group: GroupId, command: Command) -> Outcome {
    let deadline = soon();
    loop {
        let attempt = async { groups.submit(group, &command, deadline).await?.outcome().await };
        match attempt.await {
            // A new leader accepts no writes before a quorum has acknowledged it.
            Err(ProposeError::NotLeader) if Instant::now() < deadline => rt::sleep(Duration::from_millis(10)).await,
            result => return result.unwrap(),
        }
    }
}

pub(super) async fn bootstrap(groups: &Groups, members: &[u64]) {
    for group in groups.ids() {
        assert!(!groups.is_initialised(group).await.unwrap());
        let members = members
            .iter()
            .map(|id| (MemberId(*id), format!("node-{id}:1")))
            .collect();
        groups.initialise(group, members).await.unwrap();
        assert!(groups.is_initialised(group).await.unwrap());
    }
}
