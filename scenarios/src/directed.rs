//! Directed tests: one bug or guarantee each, step by step, so that they don't depend on what a seed means.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use http::{Request, Response};
use jepsen::client::Client;
use jepsen::format::Format;
use jepsen::history::{Answer, Append, Create, Ending, Producer, Recorder};
use jepsen::record::{LEN_MIN, Tag};
use jepsen::transport::Transport;
use net::rt::{self, TcpStream};
use node::decision_row::DecisionRow;
use node::replication::{GroupStatus, IntegrityStatus};
use sim::cluster::checks::cold::cold_store_problem;
use sim::cluster::checks::convergence::pending;
use sim::cluster::checks::watch;
use sim::cluster::operator::restore::{finish_restore, lose_all, prepare_restore, restart_restored};
use sim::cluster::{Cluster, Exemption, Shape, WebhookEndpoint};
use sim::disk::SimulatedDisk;
use sim::engine::{Control, Engine, Options};
use sim::fault::{Fault, Target};
use sim::net::NetOptions;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::transport::{DEADLINE, SimTransport};

/// The most runs of [`DirectedTest::reach`].
pub const SEEDS_MAX: u64 = 200;

/// A directed test that is about to run.
pub struct DirectedTest {
    seed: u64,
    shape: Shape,
}

impl DirectedTest {
    /// With this seed, three nodes and one group.
    #[must_use]
    pub fn seed(seed: u64) -> Self {
        let mut shape = Shape::of(3, 1);
        // Tests find records and rows where the appends have put them.
        shape.config.journal.join_after = Duration::from_secs(3600);
        Self { seed, shape }
    }

    /// With this shape instead.
    #[must_use]
    pub fn shaped(self, shape: Shape) -> Self {
        Self { shape, ..self }
    }

    /// With other settings.
    #[must_use]
    pub fn set(mut self, change: impl FnOnce(&mut Shape)) -> Self {
        change(&mut self.shape);
        self
    }

    /// Runs it on a cluster that has converged, and returns its result.
    ///
    /// # Panics
    /// When a step of the test, or an invariant, does not hold.
    pub fn run<F: Future<Output: Send> + Send + 'static>(self, test: impl FnOnce(TestCluster) -> F) -> F::Output {
        let mut engine = Engine::new(self.seed, Options::default());
        let control = engine.control();
        let cluster = Cluster::new(&control, self.shape, NetOptions::default());
        let transport = Arc::new(SimTransport::new(&control, &cluster));
        let under_test = TestCluster {
            control: control.clone(),
            cluster: cluster.clone(),
            tags: Arc::new(Mutex::new(client(1, &transport))),
            transport,
        };
        // On a host of its own, so that faults of clients reach it.
        let host = cluster.clients()[0];
        let starting = under_test.clone();
        let test = test(under_test);
        let ended = engine.run_until(async {
            cluster.start();
            let watched = cluster.clone();
            let watch = rt::spawn("watch", async move { watch::watch(&watched).await });
            starting.converge().await;
            let done = control.spawn_on(host, "story", test).await;
            watch.abort();
            done.expect("a test is not aborted")
        });
        let result = ended.unwrap_or_else(|halt| panic!("{halt}; node exits: {:?}", cluster.exit_reasons()));
        assert_eq!(cluster.broken(), None, "an invariant is violated");
        result
    }

    /// Runs it with successive seeds until each of these rows of the decision tables has applied. Procedures take random variants.
    ///
    /// # Panics
    /// When a run fails, or [`SEEDS_MAX`] of them do not reach a row.
    pub fn reach<F: Future<Output = ()> + Send + 'static>(self, rows: &[DecisionRow], test: impl Fn(TestCluster) -> F) {
        let mut unreached = rows.to_vec();
        for seed in self.seed..self.seed + SEEDS_MAX {
            let shape = self.shape.clone();
            let notes = Self { seed, shape }.run(|t| test(t.clone()).map(move |()| t.control.notes()));
            unreached.retain(|row| !notes.contains(&row.name()));
            if unreached.is_empty() {
                return;
            }
        }
        panic!("these rows were not reached: {unreached:?}");
    }
}

fn client(id: u32, transport: &Arc<SimTransport>) -> Client {
    let transport: Arc<dyn Transport> = transport.clone();
    Client::new(id, transport, Recorder::new(true), DEADLINE)
}

/// What a directed test can do and see. Clones are the same cluster. Nodes are named by their position, from 0.
#[derive(Clone)]
pub struct TestCluster {
    control: Control,
    cluster: Cluster,
    transport: Arc<SimTransport>,
    /// Numbers the records.
    tags: Arc<Mutex<Client>>,
}

impl TestCluster {
    /// Injects a fault.
    pub fn inject(&self, fault: Fault) {
        self.cluster.inject(fault);
    }

    /// Injects a fault in its written form.
    ///
    /// # Panics
    /// When there is no such fault.
    pub fn inject_written(&self, fault: &str) {
        self.inject(fault.parse().expect("it is a fault"));
    }

    /// From now on faults may damage the disks of any number of nodes.
    pub fn allow_majority_damage(&self) {
        self.cluster.allow_majority_damage();
    }

    /// Heals everything, and waits until the cluster has converged.
    pub async fn heal(&self) {
        self.cluster.inject(Fault::Mend);
        self.pass_ms(500).await;
        self.converge().await;
        self.transport.reconnect();
    }

    /// Lets time pass.
    pub async fn pass_ms(&self, ms: u64) {
        self.cluster.sleep(Duration::from_millis(ms)).await;
    }

    /// Waits until the cluster has converged.
    ///
    /// # Panics
    /// When it does not within forty seconds.
    pub async fn converge(&self) {
        self.until_none(40, pending).await;
    }

    /// Waits until the object store holds exactly the objects that are referred to.
    ///
    /// # Panics
    /// When it does not within thirty seconds.
    pub async fn object_store_in_order(&self) {
        self.until_none(30, cold_store_problem).await;
    }

    async fn until_none(&self, seconds: u32, pending: fn(&Cluster) -> Option<String>) {
        let mut last = None;
        for _ in 0..seconds * 10 {
            last = pending(&self.cluster);
            if last.is_none() {
                return;
            }
            self.pass_ms(100).await;
        }
        let reasons = self.exit_reasons();
        panic!("after {seconds} s: {last:?}; node exits: {reasons:?}");
    }

    /// The simulated S3, if the nodes use the AWS SDK.
    ///
    /// # Panics
    /// When they don't.
    #[cfg(feature = "sdk")]
    #[must_use]
    pub fn s3(&self) -> &sim::s3::SimulatedS3 {
        self.cluster.s3().expect("the shape says that there is one")
    }

    /// Has the operator carry out a procedure, and waits until the cluster has converged.
    ///
    /// # Panics
    /// When the procedure does not apply to the cluster, or does not end.
    pub async fn carry_out(&self, procedure: &str) {
        let completed = || self.cluster.operator().completed_procedures().values().sum::<u64>();
        let before = completed();
        self.inject_written(procedure);
        self.converge().await;
        assert_eq!(completed(), before + 1, "`{procedure}` was skipped");
        self.transport.reconnect();
    }

    /// Whether a row of a decision table has applied on any node.
    #[must_use]
    pub fn has_reached(&self, row: DecisionRow) -> bool {
        self.control.notes().contains(&row.name())
    }

    /// Whether a check was skipped for this reason.
    #[must_use]
    pub fn was_exempt(&self, exemption: Exemption) -> bool {
        self.cluster.exemptions().contains_key(&exemption)
    }

    /// How many corrupt records were injected.
    #[must_use]
    pub fn corrupted_records(&self) -> usize {
        self.cluster.corrupted_records()
    }

    /// How many objects were uploaded.
    #[must_use]
    pub fn uploads(&self) -> u64 {
        self.cluster.cold_traffic().0
    }

    /// How many bytes were read from all disks and from the object store.
    #[must_use]
    pub fn bytes_read(&self) -> u64 {
        self.cluster.bytes_read()
    }

    /// How many objects with stream data there are.
    #[must_use]
    pub fn data_objects(&self) -> usize {
        let names = self.cluster.cold_names();
        let is_data = |name: &&String| name.split('/').nth(1).is_some_and(|part| part.starts_with("group-"));
        names.iter().filter(is_data).count()
    }

    /// How many full backups of groups there are.
    #[must_use]
    pub fn full_backups(&self) -> usize {
        let names = self.cluster.cold_names();
        let backups = names.iter().filter(|name| name.contains("/record/"));
        backups.map(|name| name.matches(".last").count()).sum()
    }

    /// The leader of group 0.
    ///
    /// # Panics
    /// When there is none.
    #[must_use]
    pub fn leader(&self) -> usize {
        self.cluster.leaders()[0].expect("there is a leader") as usize - 1
    }

    /// How many groups each node leads.
    #[must_use]
    pub fn led(&self) -> Vec<usize> {
        let leaders = self.cluster.leaders();
        let led = |at| leaders.iter().filter(|leader| **leader == Some(at + 1)).count();
        (0..self.cluster.shape().nodes).map(led).collect()
    }

    /// How many snapshots a node has installed since it was started.
    #[must_use]
    pub fn snapshots(&self, node: usize) -> u64 {
        self.groups(node).iter().map(|group| group.snapshots).sum()
    }

    /// How many bytes of streams a node has received in snapshots since it was started.
    #[must_use]
    pub fn snapshot_bytes(&self, node: usize) -> u64 {
        self.groups(node).iter().map(|group| group.snapshot_bytes).sum()
    }

    fn groups(&self, node: usize) -> Vec<GroupStatus> {
        self.node(node).map_or(Vec::new(), |node| node.groups().status())
    }

    /// The corruption that a node has found and repaired.
    ///
    /// # Panics
    /// When it does not run.
    #[must_use]
    pub fn integrity(&self, node: usize) -> IntegrityStatus {
        self.node(node).expect("it runs").groups().integrity()
    }

    /// How many nodes there are.
    #[must_use]
    pub fn nodes(&self) -> usize {
        self.cluster.shape().nodes as usize
    }

    /// A node, if it runs.
    #[must_use]
    pub fn node(&self, node: usize) -> Option<node::Node> {
        self.cluster.node(node)
    }

    /// The disk of a node's machine.
    #[must_use]
    pub fn disk(&self, node: usize) -> SimulatedDisk {
        self.cluster.disk(node)
    }

    /// The index of a node's machine.
    #[must_use]
    pub fn index(&self, node: usize) -> sim::index::SimulatedIndex {
        self.cluster.index(node)
    }

    /// `host:port` of a node.
    #[must_use]
    pub fn authority(&self, node: usize) -> String {
        self.cluster.authority(node)
    }

    /// Where the test may receive webhooks.
    ///
    /// # Panics
    /// When the cluster has no client host.
    #[must_use]
    pub fn webhook_endpoint(&self) -> WebhookEndpoint {
        self.cluster.webhook_endpoint().expect("the test runs on a client host")
    }

    /// Whether a node runs.
    #[must_use]
    pub fn runs(&self, node: usize) -> bool {
        self.cluster.node(node).is_some()
    }

    /// What a node that has no cluster yet waits for.
    #[must_use]
    pub fn waits_for(&self, node: usize) -> Vec<String> {
        self.node(node)
            .map_or(Vec::new(), |node| node.status().membership.waiting_for)
    }

    /// The nodes whose replicas a node has found to differ from its own.
    #[must_use]
    pub fn differing(&self, node: usize) -> Vec<usize> {
        let diverged = self
            .node(node)
            .into_iter()
            .flat_map(|it| it.groups().diverged_replicas());
        diverged.map(|replica| replica.node.node().0 as usize - 1).collect()
    }

    /// Why nodes ended by themselves or refused to start.
    #[must_use]
    pub fn exit_reasons(&self) -> Vec<String> {
        self.cluster.exit_reasons()
    }

    /// A node as the target of a fault.
    #[must_use]
    pub fn at(&self, node: usize) -> Target {
        Target::node(node as u32 + 1)
    }

    /// Sends any request to a node.
    ///
    /// # Panics
    /// When it does not succeed.
    pub async fn succeed(&self, node: usize, request: Request<Bytes>) -> Response<Bytes> {
        match self.transport.call(node, request, DEADLINE).await {
            Ok(response) if response.status().is_success() => response,
            failure => panic!("{failure:?}"),
        }
    }

    /// The status of the response to any request; `None` without a response.
    pub async fn status(&self, node: usize, request: Request<Bytes>) -> Option<u16> {
        self.status_slowly(node, request, Duration::ZERO).await
    }

    /// The same, with a pause in the middle of the body.
    pub async fn status_slowly(&self, node: usize, request: Request<Bytes>, pause: Duration) -> Option<u16> {
        let response = self.transport.call_slowly(node, request, pause, DEADLINE).await;
        response.ok().map(|response| response.status().as_u16())
    }

    /// Sends a `GET` on a connection of its own, and reads no more of the response than its status.
    ///
    /// # Panics
    /// When that is not 200.
    pub async fn begin_read(&self, node: usize, target: &str) -> TcpStream {
        let mut client = TcpStream::connect(&self.authority(node)).await.expect("it listens");
        let request = format!("GET {target} HTTP/1.1\r\nHost: sim\r\n\r\n");
        client.write_all(request.as_bytes()).await.expect("it is open");
        let mut status = [0; 12];
        client.read_exact(&mut status).await.expect("the response begins");
        assert_eq!(&status, b"HTTP/1.1 200");
        client
    }

    /// Waits until everything is backed up, loses all nodes, and restores the cluster.
    ///
    /// # Panics
    /// When one of these steps fails.
    pub async fn lose_all_and_restore(&self) {
        // The backup is checked only once the invariants have observed the cluster.
        self.pass_ms(3000).await;
        self.until_none(60, |cluster| cluster.backup_gap(&cluster.highest_applied()))
            .await;
        self.pass_ms(sim::cluster::operator::restore::WATERMARK_DELAY.as_millis() as u64)
            .await;
        self.lose_all_at_once_and_restore().await;
    }

    /// The same, whatever the backup has now.
    ///
    /// # Panics
    /// When one of these steps fails.
    pub async fn lose_all_at_once_and_restore(&self) {
        let cluster = &self.cluster;
        lose_all(cluster);
        prepare_restore(cluster).await.expect("the backup is complete");
        restart_restored(cluster).await;
        self.inject(Fault::Restart(Target::Everyone));
        self.heal().await;
        finish_restore(cluster);
    }

    /// Creates a stream.
    ///
    /// # Panics
    /// When that does not succeed.
    pub async fn create(&self, name: &str) -> Arc<str> {
        let stream: Arc<str> = name.into();
        let create = Create {
            content_type: Format::of(name).content_type().into(),
            ..Create::default()
        };
        let ending = self.client().create(self.leader(), &stream, create).await;
        assert!(matches!(ending, Ending::Done(_)), "{ending:?}");
        stream
    }

    /// An append of a new record.
    #[must_use]
    pub fn record(&self) -> Append {
        let tag = Some(self.tags.lock().expect("no step panics in here").tag());
        Append {
            tag,
            len: LEN_MIN,
            content_type: Format::Bytes.content_type().into(),
            ..Append::default()
        }
    }

    /// An append of a new record by a producer.
    #[must_use]
    pub fn produced(&self, id: &str, epoch: u64, seq: u64) -> Append {
        let (mut append, id) = (self.record(), id.into());
        append.producer = Some(Producer { id, epoch, seq });
        append
    }

    /// Appends through a node.
    pub async fn append(&self, node: usize, stream: &Arc<str>, append: &Append) -> Ending {
        self.client().append(node, stream, append.clone()).await
    }

    /// Appends a new record through a node.
    ///
    /// # Panics
    /// When that does not succeed.
    pub async fn stores(&self, node: usize, stream: &Arc<str>) -> Tag {
        self.stores_long(node, stream, LEN_MIN).await
    }

    /// The same for a record of this length.
    pub async fn stores_long(&self, node: usize, stream: &Arc<str>, len: u32) -> Tag {
        let append = Append { len, ..self.record() };
        let ending = self.append(node, stream, &append).await;
        assert!(matches!(ending, Ending::Done(_)), "{ending:?}");
        append.tag.expect("it is a record")
    }

    /// The same for so many short records, one after the other.
    pub async fn stores_many(&self, node: usize, stream: &Arc<str>, count: usize) -> Vec<Tag> {
        let mut acked = Vec::new();
        for _ in 0..count {
            acked.push(self.stores(node, stream).await);
        }
        acked
    }

    /// Asserts that every node serves exactly these records.
    pub async fn assert_all_read(&self, stream: &Arc<str>, acked: &[Tag]) {
        for node in 0..self.nodes() {
            assert_eq!(self.read(node, stream).await.as_deref(), Ok(acked), "on n{}", node + 1);
        }
    }

    /// The whole stream, by linearizable reads on a node.
    ///
    /// # Errors
    /// How the read ended instead.
    pub async fn read(&self, node: usize, stream: &Arc<str>) -> Result<Vec<Tag>, Ending> {
        self.read_all(node, stream, false).await
    }

    /// The whole stream as the node itself has it.
    ///
    /// # Errors
    /// How the read ended instead.
    pub async fn read_locally(&self, node: usize, stream: &Arc<str>) -> Result<Vec<Tag>, Ending> {
        self.read_all(node, stream, true).await
    }

    /// Whether a local read on a node claims to be up to date.
    ///
    /// # Panics
    /// When the read fails.
    pub async fn claims_up_to_date(&self, node: usize, stream: &Arc<str>) -> bool {
        let mut client = self.client();
        let mut cursor = client.from_the_beginning();
        match client.read_to_tail(node, stream, &mut cursor, true).await {
            Ending::Done(Answer::Read(seen)) => seen.up_to_date,
            ending => panic!("{ending:?}"),
        }
    }

    /// Does what an operator does to start a node again that has ended for good.
    ///
    /// # Panics
    /// When it has not.
    pub async fn allow_restart(&self, node: usize) {
        let allowed = self.cluster.allow_restart(node as u32 + 1).await;
        allowed.expect("the node has stopped permanently");
    }

    async fn read_all(&self, node: usize, stream: &Arc<str>, local: bool) -> Result<Vec<Tag>, Ending> {
        let mut client = self.client();
        let mut cursor = client.from_the_beginning();
        let mut tags = Vec::new();
        loop {
            match client.read(node, stream, &mut cursor, local).await {
                Ending::Done(Answer::Read(seen)) => {
                    assert_eq!(seen.garbage, None);
                    tags.extend(&seen.tags);
                    // A stale replica does not say that it is up to date.
                    if seen.up_to_date || local && seen.bytes == 0 {
                        return Ok(tags);
                    }
                }
                ending => return Err(ending),
            }
        }
    }

    /// A client for one step, so that steps may overlap.
    fn client(&self) -> Client {
        client(2, &self.transport)
    }
}
