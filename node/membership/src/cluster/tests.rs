//! Bootstrap of clusters whose nodes have an identity and peers, but no streams: in any order, with crashes and lost
//! disks.

use std::{
    collections::BTreeMap,
    io,
    sync::{
        Arc, Mutex,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use futures_util::{FutureExt, future::BoxFuture};
use net::{
    rng::RngSource,
    rt::{self, TcpListener},
};
use node_model::ids::{GroupId, MemberId, NodeId};
use node_model::stream::LOG_FORMAT;
use storage::{
    disk::{Disk, File, Fut},
    memory::MemoryDisk,
};
use tokio::io::AsyncReadExt;

use super::roster::{AdminRequest, OperationState, Roster};
use super::{BootstrapError, ClusterMembership, GroupBootstrap, IdentityError, Joined, MembershipSettings};
use crate::identity::{Exclusion, RestorePlan, RestoredCluster, UniqueId};
use crate::peer::{Handler, HandshakePolicy, NotExecuted, PeerOptions, PeerState, Peers, Reply};

type Change = fn(&mut MembershipSettings);

const GROUPS: u32 = 3;

/// Groups that store their first members only. Like a disk, they survive a restart of the node.
#[derive(Clone, Default)]
struct Groups(Arc<Mutex<BTreeMap<GroupId, BTreeMap<MemberId, String>>>>);

impl GroupBootstrap for Groups {
    fn is_initialised(&self, group: GroupId) -> BoxFuture<'_, Result<bool, super::GroupError>> {
        async move { Ok(self.0.lock().unwrap().contains_key(&group)) }.boxed()
    }

    fn initialise(
        &self,
        group: GroupId,
        members: BTreeMap<MemberId, String>,
    ) -> BoxFuture<'_, Result<(), super::GroupError>> {
        async move {
            let before = self.0.lock().unwrap().insert(group, members);
            assert_eq!(before, None, "group {group} is initialised twice");
            Ok(())
        }
        .boxed()
    }
}

/// A disk that fails permanently after some operations.
struct FailingDisk {
    disk: MemoryDisk,
    left: Arc<AtomicUsize>,
    /// A file that it never opens.
    forbidden: Option<&'static str>,
}

struct FailingFile {
    file: Arc<dyn File>,
    left: Arc<AtomicUsize>,
}

fn count_operation(left: &AtomicUsize) -> io::Result<()> {
    match left.try_update(Ordering::SeqCst, Ordering::SeqCst, |left| left.checked_sub(1)) {
        Ok(_) => Ok(()),
        Err(_) => Err(io::Error::other("the disk has failed")),
    }
}

impl Disk for FailingDisk {
    fn create(&self, path: &str) -> Fut<'_, io::Result<Arc<dyn File>>> {
        let path = path.to_owned();
        Box::pin(async move {
            count_operation(&self.left)?;
            let file = self.disk.create(&path).await?;
            Ok(Arc::new(FailingFile {
                file,
                left: self.left.clone(),
            }) as Arc<dyn File>)
        })
    }

    fn open(&self, path: &str) -> Fut<'_, io::Result<Arc<dyn File>>> {
        if self.forbidden == Some(path) {
            return Box::pin(async { Err(io::ErrorKind::PermissionDenied.into()) });
        }
        self.disk.open(path)
    }

    fn list(&self, folder: &str) -> Fut<'_, io::Result<Vec<String>>> {
        self.disk.list(folder)
    }

    fn rename(&self, from: &str, to: &str) -> Fut<'_, io::Result<()>> {
        let (from, to) = (from.to_owned(), to.to_owned());
        Box::pin(async move {
            count_operation(&self.left)?;
            self.disk.rename(&from, &to).await
        })
    }

    fn remove(&self, path: &str) -> Fut<'_, io::Result<()>> {
        let path = path.to_owned();
        Box::pin(async move {
            count_operation(&self.left)?;
            self.disk.remove(&path).await
        })
    }

    fn sync_dir(&self, folder: &str) -> Fut<'_, io::Result<()>> {
        let folder = folder.to_owned();
        Box::pin(async move {
            count_operation(&self.left)?;
            self.disk.sync_dir(&folder).await
        })
    }
}

impl File for FailingFile {
    fn write_at(&self, offset: u64, pieces: Vec<Bytes>) -> Fut<'_, io::Result<()>> {
        Box::pin(async move {
            count_operation(&self.left)?;
            self.file.write_at(offset, pieces).await
        })
    }

    fn read_at(&self, offset: u64, len: usize) -> Fut<'_, io::Result<Bytes>> {
        self.file.read_at(offset, len)
    }

    fn sync(&self) -> Fut<'_, io::Result<()>> {
        Box::pin(async move {
            count_operation(&self.left)?;
            self.file.sync().await
        })
    }

    fn len(&self) -> Fut<'_, io::Result<u64>> {
        self.file.len()
    }

    fn set_len(&self, len: u64) -> Fut<'_, io::Result<()>> {
        self.file.set_len(len)
    }
}

struct NoHandler;

impl Handler for NoHandler {
    fn handle(&self, _: MemberId, _: u8, _: GroupId, _: Bytes) -> Reply {
        async { Err(NotExecuted("nothing is served here".into())) }.boxed()
    }
}

/// What survives a restart of a node: its settings, disk and groups.
#[derive(Clone)]
struct Host {
    settings: MembershipSettings,
    /// If not, it behaves like a clone that cannot reach its original.
    checks_for_original: bool,
    disk: MemoryDisk,
    groups: Groups,
}

/// A running node. Dropping it is a crash.
struct Node {
    membership: ClusterMembership,
    peers: Peers,
    disk_operations_left: Arc<AtomicUsize>,
    accepting: rt::JoinHandle<()>,
    joining: Option<rt::JoinHandle<Result<Joined, BootstrapError>>>,
}

impl Node {
    /// Waits until it has joined its cluster.
    async fn joined(&mut self) -> Result<Joined, BootstrapError> {
        match self.joining.take() {
            Some(joining) => joining.await.unwrap(),
            None => Ok(Joined::Serving),
        }
    }

    fn cluster(&self) -> Option<UniqueId> {
        self.membership.status().cluster
    }

    fn connected(&self) -> usize {
        self.peers
            .status()
            .iter()
            .filter(|peer| peer.state == PeerState::Connected)
            .count()
    }

    /// Cuts it off from the network and the disk. An aborted task runs until it next yields, which may be after the node's next start.
    fn disconnect(&self) {
        self.peers.shutdown();
        self.disk_operations_left.store(0, Ordering::SeqCst);
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        self.disconnect();
        self.accepting.abort();
        if let Some(joining) = &self.joining {
            joining.abort();
        }
    }
}

impl Host {
    fn new(settings: MembershipSettings) -> Host {
        Host {
            settings,
            checks_for_original: true,
            disk: MemoryDisk::new(),
            groups: Groups::default(),
        }
    }

    /// Opens its directory without starting the node.
    async fn open(&self) -> Result<ClusterMembership, IdentityError> {
        ClusterMembership::open(Arc::new(self.disk.clone()), self.settings.clone()).await
    }

    /// Starts the node with a disk that fails after some operations.
    async fn start_with_failing_disk(&self, operations: usize) -> Result<Node, IdentityError> {
        let disk_operations_left = Arc::new(AtomicUsize::new(operations));
        let disk = FailingDisk {
            disk: self.disk.clone(),
            left: disk_operations_left.clone(),
            forbidden: None,
        };
        let membership = ClusterMembership::open(Arc::new(disk), self.settings.clone()).await?;
        let ms = Duration::from_millis;
        let options = PeerOptions {
            handshake: ms(1000),
            ping_every: ms(100),
            backoff_min: ms(5),
            backoff_max: ms(50),
            ..PeerOptions::default()
        };
        let peers = membership.start_peers(options, &RngSource::from_seed(self.settings.node_id.0));
        if self.checks_for_original {
            membership.check_before_opening().await?;
        }
        membership.persist().await?;
        let listener = bind(&self.settings.advertise).await;
        let serving = peers.clone();
        let accepting = rt::spawn("accept", async move {
            loop {
                let (mut io, _) = listener.accept().await.unwrap();
                let serving = serving.clone();
                drop(rt::spawn("serve", async move {
                    if io.read_exact(&mut [0; 16]).await.is_ok() && !serving.is_closed() {
                        serving.serve(io, Arc::new(NoHandler)).await;
                    }
                }));
            }
        });
        let (joins, others, groups) = (membership.clone(), peers.clone(), self.groups.clone());
        let joining = Some(rt::spawn(
            "enter",
            async move { joins.join_cluster(&others, &groups).await },
        ));
        Ok(Node {
            membership,
            peers,
            disk_operations_left,
            accepting,
            joining,
        })
    }

    async fn start(&self) -> Node {
        self.start_with_failing_disk(usize::MAX).await.unwrap()
    }

    /// The same node with an empty disk.
    fn with_empty_disk(&self) -> Host {
        Host::new(self.settings.clone())
    }
}

/// Binds a port that a stopped node may still hold for a moment.
async fn bind(address: &str) -> TcpListener {
    for _ in 0..200 {
        if let Ok(listener) = TcpListener::bind(address).await {
            return listener;
        }
        rt::sleep(Duration::from_millis(5)).await;
    }
    panic!("{address} stays in use");
}

/// Three hosts that have routes to each other; node 1 is the bootstrap node.
async fn hosts() -> [Host; 3] {
    let mut addresses = Vec::new();
    let mut held = Vec::new();
    for _ in 0..3 {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        addresses.push(listener.local_addr().unwrap().to_string());
        held.push(listener);
    }
    drop(held);
    [1, 2, 3].map(|node_id: u64| {
        Host::new(MembershipSettings {
            node_id: NodeId(node_id),
            advertise: addresses[node_id as usize - 1].clone(),
            groups: Some(GROUPS),
            cluster_name: "prod".into(),
            bootstrap_node_id: NodeId(1),
            // Some have a route to themselves, too.
            routes: addresses.iter().skip(usize::from(node_id == 1)).cloned().collect(),
            discovery: None,
            log_format: LOG_FORMAT,
            has_bucket: false,
            access: node_policy::config::AccessMode::Local,
            is_adding_secret: false,
            shared: Default::default(),
        })
    })
}

fn run(test: impl Future<Output = ()>) {
    net_testkit::run(async {
        rt::timeout(Duration::from_secs(60), test)
            .await
            .expect("a test in time")
    });
}

async fn until(what: &str, condition: impl Fn() -> bool) {
    for _ in 0..2000 {
        if condition() {
            return;
        }
        rt::sleep(Duration::from_millis(5)).await;
    }
    panic!("never: {what}");
}

/// Asserts that all have joined the same cluster of three, its groups are initialised, and all nodes are connected.
async fn assert_bootstrapped(hosts: &[Host; 3], nodes: &mut [Node]) {
    for node in nodes.iter_mut() {
        node.joined().await.unwrap();
    }
    let cluster = nodes[0].cluster();
    assert!(cluster.is_some());
    for node in &*nodes {
        let status = node.membership.status();
        assert_eq!(
            (status.cluster, status.members, status.bootstrapped),
            (cluster, [1, 2, 3].map(NodeId).to_vec(), true)
        );
    }
    let groups = hosts[0].groups.0.lock().unwrap().clone();
    let members: BTreeMap<MemberId, String> = hosts
        .iter()
        .map(|host| (host.settings.node_id.initial_member(), host.settings.advertise.clone()))
        .collect();
    assert_eq!(
        groups,
        GroupId::all(GROUPS).map(|group| (group, members.clone())).collect()
    );
    assert!(
        hosts[1..].iter().all(|host| host.groups.0.lock().unwrap().is_empty()),
        "only the bootstrap node initialises groups"
    );
    until("all are connected", || nodes.iter().all(|node| node.connected() == 2)).await;
}

#[test]
fn three_nodes_bootstrap_one_cluster_in_any_start_order() {
    for order in [[0, 1, 2], [2, 1, 0], [1, 2, 0], [2, 0, 1]] {
        run(async {
            let hosts = hosts().await;
            let mut nodes = Vec::new();
            for at in order {
                nodes.push(hosts[at].start().await);
                rt::sleep(Duration::from_millis(30)).await;
            }
            assert_bootstrapped(&hosts, &mut nodes).await;
        });
    }
}

#[test]
fn restarted_nodes_are_in_the_same_cluster() {
    run(async {
        let hosts = hosts().await;
        let mut before = None;
        for _ in 0..3 {
            let nodes = bootstrapped(&hosts).await;
            assert!(before.is_none() || before == nodes[0].cluster());
            before = nodes[0].cluster();
        }
    });
}

#[test]
fn the_bootstrap_survives_a_crash_of_any_node_at_any_write() {
    for victim in 0..3 {
        for operations in 0..16 {
            run(async {
                let hosts = hosts().await;
                let mut nodes = Vec::new();
                for (at, host) in hosts.iter().enumerate() {
                    if at != victim {
                        nodes.push(host.start().await);
                    }
                }
                // With few operations, it cannot even store its identity.
                if let Ok(mut node) = hosts[victim].start_with_failing_disk(operations).await {
                    let _ended = rt::timeout(Duration::from_millis(400), node.joined()).await;
                }
                nodes.insert(0, hosts[victim].start().await);
                assert_bootstrapped(&hosts, &mut nodes).await;
            });
        }
    }
}

/// The other tests rely on this when they restart a node.
#[test]
fn a_crashed_node_whose_tasks_still_run_is_not_taken_for_a_running_one() {
    run(async {
        let hosts = hosts().await;
        let nodes = bootstrapped(&hosts).await;
        let restarted = hosts[0].open().await.unwrap();
        let error = restarted.check_before_opening().await.unwrap_err();
        assert!(error.to_string().contains("already running"), "{error}");
        nodes[0].disconnect();
        restarted.check_before_opening().await.unwrap();
    });
}

#[test]
fn the_bootstrap_node_reports_which_nodes_it_waits_for() {
    run(async {
        let hosts = hosts().await;
        let one = hosts[0].start().await;
        let _two = hosts[1].start().await;
        until("it reports something", || {
            !one.membership.status().waiting_for.is_empty()
        })
        .await;
        let waiting_for = one.membership.status().waiting_for;
        assert!(
            waiting_for
                .iter()
                .any(|what| what.contains(&hosts[2].settings.advertise)),
            "{waiting_for:?}"
        );
        assert_eq!(one.cluster(), None);
    });
}

#[test]
fn a_member_that_lost_its_disk_waits_and_is_refused() {
    for lost in 0..3 {
        run(async {
            let hosts = hosts().await;
            let mut nodes = bootstrapped(&hosts).await;
            drop(nodes.remove(lost));

            let empty = hosts[lost].with_empty_disk();
            let replacement = empty.start().await;
            let reason = format!("node {} is already a member of cluster", lost + 1);
            until("it says what it waits for", || {
                let waiting_for = replacement.membership.status().waiting_for;
                waiting_for
                    .iter()
                    .any(|what| what.contains(&reason) && what.contains("Start the node with its previous directory"))
            })
            .await;
            assert!(
                empty.groups.0.lock().unwrap().is_empty(),
                "it must not initialise groups"
            );
            let refused = || {
                nodes.iter().all(|node| {
                    node.peers
                        .status()
                        .iter()
                        .any(|peer| peer.reason.as_ref().is_some_and(|text| text.contains(&reason)))
                })
            };
            until("the others report the reason", refused).await;
            drop(replacement);

            // With its old directory, it is accepted.
            nodes.insert(0, hosts[lost].start().await);
            assert_bootstrapped(&hosts, &mut nodes).await;
        });
    }
}

/// The hosts of a stopped cluster, whose settings have other addresses than its record.
async fn moved_hosts() -> [Host; 3] {
    let mut hosts = hosts().await;
    drop(bootstrapped(&hosts).await);
    for (host, moved) in hosts.iter_mut().zip(self::hosts().await) {
        host.settings.routes = moved.settings.routes;
        host.settings.advertise = moved.settings.advertise;
    }
    hosts
}

#[test]
fn nodes_that_have_all_moved_find_each_other_through_their_routes() {
    run(async {
        let mut nodes = Vec::new();
        for host in &moved_hosts().await {
            nodes.push(host.start().await);
        }
        until("all are connected", || nodes.iter().all(|node| node.connected() == 2)).await;
    });
}

#[test]
fn a_node_with_corrupt_data_finds_members_that_have_moved() {
    run(async {
        let [first, second, corrupt] = moved_hosts().await;
        let _members = [first.start().await, second.start().await];
        let membership = corrupt.open().await.unwrap();
        let peers = membership.start_peers(PeerOptions::default(), &RngSource::from_seed(3));
        let found = until("both are connected", || {
            let status = peers.status();
            status.iter().filter(|peer| peer.state == PeerState::Connected).count() == 2
        });
        // The members of this test confirm nothing.
        if let rt::Either::Left(ended) = rt::race(membership.order_quarantine(&peers), found).await {
            panic!("{ended:?}");
        }
    });
}

#[test]
fn a_single_node_keeps_its_cluster_across_restarts() {
    run(async {
        let settings = MembershipSettings::alone(NodeId(1), hosts().await[0].settings.advertise.clone());
        let host = Host::new(settings);
        let mut clusters = Vec::new();
        for _ in 0..2 {
            let mut node = host.start().await;
            node.joined().await.unwrap();
            clusters.push(node.cluster().unwrap());
            assert_eq!(
                host.groups.0.lock().unwrap().len(),
                node_policy::config::GROUPS_DEFAULT as usize
            );
        }
        assert_eq!(clusters[0], clusters[1]);
    });
}

#[test]
fn a_directory_of_another_node_cluster_or_size_is_refused() {
    run(async {
        let hosts = hosts().await;
        let _nodes = bootstrapped(&hosts).await;
        let table: [(Change, &str); 3] = [
            (
                |it| it.node_id = NodeId(2),
                "belongs to node 1, but the configuration specifies node 2",
            ),
            (|it| it.cluster_name = "test".into(), "belongs to cluster `prod`"),
            (|it| it.groups = Some(8), "was created with 3 groups"),
        ];
        for (change, expected) in table {
            let mut host = hosts[0].clone();
            change(&mut host.settings);
            let error = host.open().await.err().unwrap().to_string();
            assert!(error.contains(expected), "{error}");
        }
    });
}

#[test]
fn members_with_different_settings_are_reported() {
    run(async {
        let mut hosts = hosts().await;
        let mut nodes = Vec::new();
        for (host, heartbeat) in hosts.iter_mut().zip(["500ms", "500ms", "250ms"]) {
            host.settings.shared.0 = [("raft.heartbeat".to_owned(), heartbeat.to_owned())].into();
            nodes.push(host.start().await);
        }
        assert_bootstrapped(&hosts, &mut nodes).await;
        until("each node has reported the other", || {
            let has = |node: &Node, other| node.membership.warnings().contains_key(&other);
            has(&nodes[0], NodeId(3))
                && has(&nodes[1], NodeId(3))
                && has(&nodes[2], NodeId(1))
                && has(&nodes[2], NodeId(2))
        })
        .await;
        assert_eq!(
            nodes[0].membership.warnings(),
            [(NodeId(3), "raft.heartbeat is 500ms here and 250ms there".to_owned())].into()
        );
    });
}

#[test]
fn a_node_that_the_cluster_does_not_know_asks_to_join_and_becomes_a_member() {
    run(async {
        let [mut first, second, third] = hosts().await;
        first.settings.routes = vec![second.settings.advertise.clone()];
        let mut third_node = third.start().await;
        let mut members = [first.start().await, second.start().await];
        for node in &mut members {
            assert_eq!(node.joined().await.unwrap(), Joined::Serving);
        }
        until("it asks", || {
            members[0].membership.joining_nodes().contains_key(&NodeId(3))
        })
        .await;

        let mut roster = Roster::of_bootstrap(&members[0].membership.bootstrap_record().unwrap());
        let joining_node = members[0].membership.joining_nodes().remove(&NodeId(3));
        roster
            .order(AdminRequest::Add { node: NodeId(3) }, joining_node, 0)
            .unwrap();
        for node in &members {
            node.membership.follow_roster(&roster, &node.peers).await.unwrap();
        }
        assert_eq!(third_node.joined().await.unwrap(), Joined::StartAgain);
        drop(third_node);
        let mut third_node = third.start().await;
        assert_eq!(third_node.joined().await.unwrap(), Joined::Serving);
        assert_eq!(third_node.membership.status().members, [1, 2, 3].map(NodeId));
        until("all are connected", || {
            third_node.connected() == 2 && members.iter().all(|node| node.connected() == 2)
        })
        .await;

        // It leaves, and hears of it.
        roster.set_state(1, OperationState::Cancelled, 0).unwrap();
        for node in &members {
            node.membership.follow_roster(&roster, &node.peers).await.unwrap();
        }
        let why = third_node.membership.wait_for_exclusion().await.to_string();
        assert!(why.contains("no longer belongs to cluster"), "{why}");
        let error = third_node
            .membership
            .order_quarantine(&third_node.peers)
            .await
            .unwrap_err();
        assert_eq!(error.to_string(), why, "a removed node is not rebuilt");
    });
}

/// Starts all hosts, and waits until they are one cluster.
async fn bootstrapped(hosts: &[Host; 3]) -> Vec<Node> {
    let mut nodes = Vec::new();
    for host in hosts {
        nodes.push(host.start().await);
    }
    assert_bootstrapped(hosts, &mut nodes).await;
    nodes
}

/// The files of a directory with their content.
async fn files(disk: &MemoryDisk) -> BTreeMap<String, Bytes> {
    let mut files = BTreeMap::new();
    for name in disk.list("").await.unwrap() {
        let file = disk.open(&name).await.unwrap();
        let len = file.len().await.unwrap() as usize;
        files.insert(name, file.read_at(0, len).await.unwrap());
    }
    files
}

#[test]
fn a_clone_of_a_running_node_is_rejected_by_itself_or_by_its_peers() {
    run(async {
        let hosts = hosts().await;
        let mut nodes = bootstrapped(&hosts).await;
        let mut clone = hosts[2].with_empty_disk();
        clone.settings.advertise = self::hosts().await[0].settings.advertise.clone();
        let copied = files(&hosts[2].disk).await;
        for (name, bytes) in &copied {
            let file = clone.disk.create(name).await.unwrap();
            file.write_at(0, vec![bytes.clone()]).await.unwrap();
        }

        let error = clone.start_with_failing_disk(usize::MAX).await.err().unwrap();
        assert!(error.to_string().contains("node 3 is already running at"), "{error}");
        assert_eq!(files(&clone.disk).await, copied);

        clone.checks_for_original = false;
        let running = clone.start().await;
        let why = running.membership.wait_for_exclusion().await.to_string();
        assert!(why.contains("another process uses a copy"), "{why}");
        // A peer recognises a clone only while the original responds, so the original must run until both have met it.
        let data = running.membership.identity().data;
        let start = running.membership.0.starts.lock().await.own;
        for (host, node) in hosts.iter().zip(&nodes).take(2) {
            let member = host.settings.node_id.initial_member();
            running.peers.set_address(member, &host.settings.advertise);
            while node.membership.0.starts.lock().await.check(data, &start) != super::starts::StartCheck::Older {
                rt::sleep(Duration::from_millis(5)).await;
            }
        }
        drop(running);
        assert_eq!(nodes[0].peers.known()[&MemberId(3)], hosts[2].settings.advertise);
        // The original still restarts.
        drop(nodes.pop());
        nodes.push(hosts[2].start().await);
        assert_bootstrapped(&hosts, &mut nodes).await;
    });
}

#[test]
fn a_wiped_bootstrap_node_without_routes_hears_its_members_and_waits() {
    run(async {
        let hosts = hosts().await;
        let mut nodes = bootstrapped(&hosts).await;
        drop(nodes.remove(0));
        let mut wiped = hosts[0].with_empty_disk();
        wiped.settings.routes.clear();
        let node = wiped.start().await;
        until(
            "only the members are in its way",
            || matches!(&node.membership.status().waiting_for[..], [why] if why.contains("cluster replace 1")),
        )
        .await;
        assert_eq!(node.cluster(), None);
        assert!(nodes[0].membership.joining_nodes().contains_key(&NodeId(1)));
    });
}

#[test]
fn a_bootstrap_node_without_routes_admits_no_other_node() {
    run(async {
        let [mut first, mut second, _] = hosts().await;
        first.settings.routes.clear();
        second.settings.routes = vec![first.settings.advertise.clone()];
        let mut member = first.start().await;
        member.joined().await.unwrap();
        let other = second.start().await;
        until("it is told why", || {
            let waiting_for = other.membership.status().waiting_for;
            waiting_for.iter().any(|why| why.contains("has no `cluster.routes`"))
        })
        .await;
        assert!(member.membership.joining_nodes().is_empty());
    });
}

#[test]
fn a_directory_without_a_valid_identity_is_not_taken_for_an_empty_one() {
    let too_large = " ".repeat(super::text_file::LENGTH_MAX as usize + 1);
    let table = [
        ("identity", too_large.as_str(), "file too large"),
        ("identity", "holdfast identity 0\ncrc32c 0\n", "invalid format version"),
        ("journal/0000000000000001.seg", "", &IdentityError::Missing.to_string()),
    ];
    for (name, text, expected) in table {
        let read = net_testkit::run(async {
            let disk = MemoryDisk::new();
            super::text_file::write_new(&disk, name, text.to_owned()).await.unwrap();
            super::identity_file::Identity::read(&disk).await
        });
        let error = read.expect_err(expected).to_string();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn a_corrupt_record_of_starts_is_not_taken_for_an_empty_one() {
    run(async {
        let [host, ..] = hosts().await;
        super::text_file::write_new(&host.disk, super::starts::NAME, "corrupt")
            .await
            .unwrap();
        let error = host.start_with_failing_disk(usize::MAX).await.err().unwrap();
        assert!(
            error.to_string().contains("`starts` in the data directory is corrupt"),
            "{error}"
        );
    });
}

#[test]
fn a_peer_is_rejected_before_the_start_before_the_bootstrap_and_after_its_own_restart() {
    run(async {
        let hosts = hosts().await;
        let one = hosts[0].with_empty_disk().open().await.unwrap();
        let two = hosts[1].with_empty_disk().open().await.unwrap();
        let refusal = async |by: &ClusterMembership, of: &ClusterMembership| {
            by.admit(&of.hello(), &of.extension(None)).await.unwrap_err().reason
        };
        assert_eq!(refusal(&one, &two).await, "this node is still starting");
        one.persist().await.unwrap();
        assert_eq!(refusal(&one, &two).await, "the cluster is not bootstrapped yet");

        let mut nodes = bootstrapped(&hosts).await;
        let earlier = nodes.pop().unwrap().membership.clone();
        let restarted = hosts[2].start().await.membership.clone();
        nodes[0]
            .membership
            .admit(&restarted.hello(), &restarted.extension(None))
            .await
            .unwrap();
        assert!(
            refusal(&nodes[0].membership, &earlier)
                .await
                .contains("from an earlier run")
        );
    });
}

#[test]
fn a_restore_is_rejected_in_the_directory_of_a_member_and_beside_a_running_cluster() {
    run(async {
        let hosts = hosts().await;
        let mut nodes = bootstrapped(&hosts).await;
        let cluster = nodes[0].cluster().unwrap();
        let restored = RestoredCluster { cluster, generation: 1 };
        let in_use = nodes
            .remove(0)
            .membership
            .restore(restored, RestorePlan::default())
            .await;
        assert!(matches!(in_use, Err(BootstrapError::InUse { cluster: of }) if of == cluster));

        let empty = hosts[0].with_empty_disk();
        let prepared = empty.open().await.unwrap();
        prepared.restore(restored, RestorePlan::default()).await.unwrap();
        drop(prepared);
        let error = empty.start().await.joined().await.unwrap_err();
        assert!(
            matches!(error, BootstrapError::Identity(IdentityError::Rejected(_))),
            "{error}"
        );
        assert!(empty.groups.0.lock().unwrap().is_empty());
    });
}

#[test]
fn a_file_that_cannot_be_opened_is_not_taken_for_a_missing_one() {
    for name in ["identity", "identity.stopped", super::starts::NAME] {
        run(async {
            let [host, ..] = hosts().await;
            let disk = FailingDisk {
                disk: host.disk,
                left: Arc::new(usize::MAX.into()),
                forbidden: Some(name),
            };
            let starting = async {
                ClusterMembership::open(Arc::new(disk), host.settings)
                    .await?
                    .persist()
                    .await
            };
            let error = starting.await.expect_err(name).to_string();
            assert!(error.contains("permission denied"), "{name}: {error}");
        });
    }
}

#[test]
fn an_exclusion_disables_the_directory_unless_the_node_was_removed() {
    let table = [
        (Exclusion::HasLeft, false),
        (Exclusion::IsOlderCopy, true),
        (Exclusion::IsSuperseded, true),
    ];
    for (exclusion, is_disabled) in table {
        for is_joining in [false, true] {
            run(async {
                let [host, ..] = hosts().await;
                let membership = host.open().await.unwrap();
                membership.persist().await.unwrap();
                membership.exclude(exclusion);
                if is_joining {
                    let peers = membership.start_peers(PeerOptions::default(), &RngSource::from_seed(1));
                    let joined = membership.join_cluster(&peers, &host.groups).await;
                    assert!(matches!(joined, Err(BootstrapError::Rejected(_))), "{joined:?}");
                } else {
                    membership.wait_for_exclusion().await;
                }
                let is_stopped = matches!(host.open().await, Err(IdentityError::Stopped(_)));
                assert_eq!(is_stopped, is_disabled, "{exclusion:?}, joining: {is_joining}");
            });
        }
    }
}
