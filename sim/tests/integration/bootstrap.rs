//! Bootstrap of a cluster under faults: nodes are killed, lose power and are partitioned. The nodes have an identity
//! and peers, but no streams. Once the faults end, all three belong to one cluster, and none ever belonged to another.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex},
    time::Duration,
};

use bytes::Bytes;
use futures_util::{FutureExt, future::BoxFuture};
use net::{
    rng::RngSource,
    rt::{self, TcpListener},
    serve::{Sniffed, sniff},
};
use node::ids::{GroupId, MemberId, NodeId};
use node::{
    cluster::{BootstrapError, ClusterMembership, GroupBootstrap, GroupError, MembershipSettings},
    identity::UniqueId,
    peer::{Handler, NotExecuted, PeerOptions, PeerState, Peers, Reply},
};
use rand::RngExt;
use sim::{
    disk::{PowerLoss, SimulatedDisk},
    engine::{Control, Down, Engine, HostId, Options},
    events::EventSink,
    net::{Net, NetOptions},
};

const GROUPS: u32 = 3;

/// A machine that outlives its node, and what its incarnations have observed.
#[derive(Clone)]
struct Machine {
    control: Control,
    host: HostId,
    settings: MembershipSettings,
    disk: SimulatedDisk,
    groups: Groups,
    seen: Arc<Mutex<Seen>>,
}

#[derive(Default)]
struct Seen {
    /// Every cluster that an incarnation of this node belonged to.
    clusters: BTreeSet<UniqueId>,
    /// Whether the present incarnation has joined, and to how many peers it is connected.
    entered: bool,
    connected: usize,
    refused: Option<String>,
}

/// Groups that know their first members. They are durable at once, as an append is.
#[derive(Clone, Default)]
struct Groups(Arc<Mutex<BTreeMap<GroupId, BTreeMap<MemberId, String>>>>);

impl GroupBootstrap for Groups {
    fn is_initialised(&self, group: GroupId) -> BoxFuture<'_, Result<bool, GroupError>> {
        async move { Ok(self.0.lock().unwrap().contains_key(&GroupId(group.0))) }.boxed()
    }

    fn initialise(&self, group: GroupId, members: BTreeMap<MemberId, String>) -> BoxFuture<'_, Result<(), GroupError>> {
        async move {
            rt::sleep(Duration::from_millis(3)).await;
            let before = self.0.lock().unwrap().insert(group, members);
            assert_eq!(before, None, "group {group} is initialised twice");
            Ok(())
        }
        .boxed()
    }
}

struct Mute;

impl Handler for Mute {
    fn handle(&self, _: MemberId, _: u8, _: GroupId, _: Bytes) -> Reply {
        async { Err(NotExecuted("nothing is served here".into())) }.boxed()
    }
}

impl Machine {
    fn start(&self) {
        let mut seen = self.seen.lock().unwrap();
        (seen.entered, seen.connected, seen.refused) = (false, 0, None);
        drop(self.control.spawn_on(self.host, "node", self.clone().run_node()));
    }

    async fn run_node(self) {
        // An incarnation that fails to start is followed by another.
        let Ok(membership) = ClusterMembership::open(self.disk.mount(), self.settings.clone()).await else {
            return;
        };
        let rng = RngSource::from_seed(self.settings.node_id.0);
        let peers = Peers::start(Arc::new(membership.clone()), PeerOptions::default(), &rng);
        let listener = TcpListener::bind("0.0.0.0:4437").await.expect("the port is free");
        let accepting = peers.clone();
        drop(rt::spawn("door", async move {
            while let Ok((io, _)) = listener.accept().await {
                let peers = accepting.clone();
                drop(rt::spawn("connection", async move {
                    if let Ok(Sniffed::Peer(io)) = sniff(io, Duration::from_secs(5)).await {
                        peers.serve(io, Arc::new(Mute)).await;
                    }
                }));
            }
        }));
        let watch = watch(membership.clone(), peers.clone(), self.seen.clone());
        drop(rt::spawn("watch", watch));
        match membership.join_cluster(&peers, &self.groups).await {
            Ok(_) => self.seen.lock().unwrap().entered = true,
            Err(BootstrapError::Rejected(why)) => self.seen.lock().unwrap().refused = Some(why.to_string()),
            // The disk failed because of a power loss.
            Err(_) => {}
        }
    }

    fn kill(&self, how: Down) {
        self.control.kill(self.host, how);
        match how {
            Down::Crash => self.disk.process_crash(),
            Down::PowerLoss => drop(self.disk.power_loss(PowerLoss::Any)),
        }
    }
}

async fn watch(membership: ClusterMembership, peers: Peers, seen: Arc<Mutex<Seen>>) {
    loop {
        {
            let (mut seen, peers) = (seen.lock().unwrap(), peers.status());
            seen.clusters.extend(membership.bootstrap_record().map(|it| it.cluster));
            seen.connected = peers.iter().filter(|peer| peer.state == PeerState::Connected).count();
        }
        rt::sleep(Duration::from_millis(5)).await;
    }
}

fn machines(engine: &Engine) -> Vec<Machine> {
    let hosts: Vec<HostId> = (1..=3).map(|id| engine.host(format!("n{id}"))).collect();
    let addresses: Vec<String> = hosts.iter().map(|host| Net::addr(*host, 4437).to_string()).collect();
    let machine = |(at, host): (usize, &HostId)| Machine {
        control: engine.control(),
        host: *host,
        settings: MembershipSettings {
            groups: Some(GROUPS),
            cluster_name: "prod".into(),
            bootstrap_node_id: NodeId(1),
            routes: addresses.clone(),
            ..MembershipSettings::alone(NodeId(at as u64 + 1), &addresses[at])
        },
        disk: SimulatedDisk::new(
            &engine.rng().fork(&format!("n{at}")),
            EventSink::for_host(&engine.control(), *host),
        ),
        groups: Groups::default(),
        seen: Arc::default(),
    };
    hosts.iter().enumerate().map(machine).collect()
}

/// Lets a random time pass, of a short or a long range.
fn pause(engine: &mut Engine, rng: &mut impl RngExt, short_us: u64, long_us: u64) {
    let max_us = if rng.random() { short_us } else { long_us };
    let time = Duration::from_micros(rng.random_range(0..max_us));
    engine.run_for(time).unwrap();
}

/// Runs faults, then recovery, then the checks; returns the hash of all events.
fn run(seed: u64) -> u64 {
    let mut engine = Engine::new(seed, Options::default());
    let net = Net::new(&engine, NetOptions::default());
    let machines = machines(&engine);
    let mut rng = engine.rng().stream("founding");
    machines.iter().for_each(Machine::start);
    for _ in 0..rng.random_range(0..25) {
        let it = &machines[rng.random_range(0..3)];
        let other = &machines[rng.random_range(0..3)];
        match rng.random_range(0..6) {
            0 if it.host != other.host => net.cut(it.host, other.host),
            1 if it.host != other.host => net.cut_one_way(it.host, other.host),
            2 => net.heal_all(),
            3 => engine.freeze(it.host),
            4 => engine.thaw(it.host),
            _ => {
                it.kill(if rng.random() { Down::Crash } else { Down::PowerLoss });
                // Between any two steps of the bootstrap, and also much later.
                pause(&mut engine, &mut rng, 30_000, 1_000_000);
                engine.boot(it.host);
                it.start();
            }
        }
        pause(&mut engine, &mut rng, 20_000, 2_000_000);
    }

    net.heal_all();
    machines.iter().for_each(|machine| engine.thaw(machine.host));
    for _ in 0..60 {
        engine.run_for(Duration::from_millis(500)).unwrap();
        let well = |machine: &Machine| {
            let seen = machine.seen.lock().unwrap();
            assert_eq!(seen.refused, None, "seed {seed}: node {}", machine.settings.node_id);
            seen.entered && seen.connected == 2
        };
        if machines.iter().all(well) {
            break;
        }
    }
    let (mut clusters, mut members) = (BTreeSet::<UniqueId>::new(), BTreeMap::new());
    for machine in &machines {
        let seen = machine.seen.lock().unwrap();
        let (id, entered, connected) = (machine.settings.node_id, seen.entered, seen.connected);
        assert_eq!((entered, connected), (true, 2), "seed {seed}: node {id} after 30 s");
        clusters.extend(&seen.clusters);
        members.insert(id.initial_member(), machine.settings.advertise.clone());
    }
    assert_eq!(clusters.len(), 1, "seed {seed}: {clusters:?}");
    let expected: BTreeMap<GroupId, _> = GroupId::all(GROUPS).map(|group| (group, members.clone())).collect();
    assert_eq!(*machines[0].groups.0.lock().unwrap(), expected, "seed {seed}");
    engine.hash()
}

#[test]
fn bootstrap_under_faults_ends_in_one_cluster() {
    for seed in 0..1000 {
        run(seed);
    }
}

#[test]
fn the_same_seed_gives_the_same_bootstrap() {
    for seed in 0..10 {
        assert_eq!(run(seed), run(seed), "seed {seed}");
    }
}
