//! Simulated cluster: real nodes, started by `Node::start`, each on a simulated machine.
//!
//! A [`Cluster`] has machines, faults and observations. The [`operator`], the [`checks`] and the clients in `load`
//! are separate from it, and have their own state. Its faults and nodes start them.
//!
//! | file | holds |
//! |---|---|
//! | `mod.rs` | size, settings and state of a cluster |
//! | `machine.rs`, `upgrade.rs` | start, stop and restart of nodes; nodes of an earlier version |
//! | `deployment.rs`, `placement.rs`, `mixed_settings.rs` | the machines in use, and their settings and roles |
//! | `cold.rs`, `store_access.rs`, `webhooks.rs` | the object store, credentials for it, and webhook receivers |
//! | `inject.rs`, `aim.rs` | fault injection; where and when races are likely |
//! | `damage.rs`, `chunks.rs`, `truncation.rs` | damaged disks, corrupt records, and journals that lost their end |
//! | `observation.rs`, `replicas.rs` | members, leaders, replicas and counters |
//! | `levels.rs`, `spans.rs`, `health.rs`, `downtime.rs` | progress, incarnations, leaderships, node states and downtimes |
//! | `rare.rs`, `work.rs`, `exemptions.rs` | counters of rare events, of messages and syncs, and of skipped checks |

pub mod access;
mod aim;
pub mod checks;
pub(crate) mod chunks;
mod cold;
mod damage;
pub(crate) mod deployment;
mod downtime;
mod exemptions;
pub mod fault;
pub(crate) mod health;
mod inject;
mod levels;
pub mod links;
mod load;
pub(crate) mod machine;
mod mixed_settings;
pub(crate) mod observation;
pub mod operator;
mod placement;
mod rare;
pub(crate) mod replicas;
mod spans;
pub(crate) mod store_access;
mod truncation;
mod upgrade;
mod webhooks;
mod work;

use std::cell::RefMut;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use net::rng::{RngSource, RngStream};
use node::Node;
use node::config::{ColdBackend, Config, GROUPS_DEFAULT};

use crate::cold::SimulatedColdStore;
use crate::disk::SimulatedDisk;
use crate::engine::{Control, HostId};
use crate::environment::EngineHandle;
use crate::events::EventSink;
use crate::invariant::{AtMostOneCluster, Violation};
use crate::net::{Net, NetOptions};
use crate::thread_bound::ThreadBound;
pub use cold::ColdLevel;
use deployment::Deployment;
pub use downtime::{Downtime, Exit};
pub use exemptions::Exemption;
use fault::Fault;
pub use health::{Condition, Health, NodeState, Term};
pub use levels::Level;
use links::Links;
use load::Load;
use machine::Machine;
pub use observation::{Rollback, Transfers};
use operator::Operator;
pub use placement::Placement;
pub use rare::Rare;
use spans::Spans;
pub use spans::{Span, SpanKind};
pub use webhooks::WebhookEndpoint;
pub use work::Work;

/// Size and settings of a cluster.
#[derive(Clone, Debug)]
pub struct Shape {
    /// How many nodes.
    pub nodes: u32,
    /// How many Raft groups.
    pub groups: u32,
    /// How many hosts clients use.
    pub clients: u32,
    /// The configuration of all nodes; names and addresses are filled in.
    pub config: Config,
    /// How nodes access the cold store, if they are configured to use it.
    pub cold: ColdLevel,
    /// What the nodes' indexes are compared with.
    pub index: IndexLevel,
    /// Whether all nodes start as the previous release, each until [`Fault::Upgrade`].
    pub begins_old: bool,
    /// Whether only the first node starts, without a `[cluster]` section, and so with the default number of groups. The
    /// other machines are spare until [`Fault::Grow`].
    pub begins_alone: bool,
    /// Whether each node draws its own values of the settings in which nodes may differ.
    pub mixes_settings: bool,
    /// Where the replicas of the groups are.
    pub placement: Placement,
}

/// What the simulated index of each node is compared with.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum IndexLevel {
    /// Nothing.
    #[default]
    Alone,
    /// RocksDB: it gets the same batches, must return the same results, and decides what a crash leaves.
    #[cfg(feature = "rocks")]
    ComparedWithRocksDb,
}

impl Shape {
    /// The same with a cold store: data moves there soon, in small objects, and garbage is collected often.
    #[must_use]
    pub fn with_cold(mut self) -> Self {
        let config = &mut self.config;
        // Small bodies allow small segments, which are freed.
        config.http.max_body = 128 << 10;
        // Clients wait for a whole response only for so long, and the cold store is slow.
        config.http.max_read = 4 << 20;
        config.journal.segment = 256 << 10;
        config.journal.queue = 512 << 10;
        // Small, so that readers use the cold store.
        config.cache.tail = 8 << 10;
        config.s3.bucket = Some("sim".into());
        // Timeouts shorter than the time in which a cluster must converge.
        config.s3.connect_timeout = Duration::from_millis(500);
        config.s3.attempt_timeout = Duration::from_secs(2);
        config.s3.operation_timeout = Duration::from_secs(6);
        let cold = &mut config.cold;
        cold.backend = ColdBackend::S3;
        cold.hot_age = Duration::from_millis(1500);
        cold.hot_stream = 64 << 10;
        cold.hot_group = 256 << 10;
        cold.hot_max = 4 << 20;
        cold.every = Duration::from_millis(100);
        cold.object = 64 << 10;
        cold.sweep_every = Duration::from_millis(700);
        cold.grace = Duration::from_secs(4);
        cold.record_every = Duration::from_millis(900);
        cold.cache = 256 << 10;
        cold.block = 32 << 10;
        cold.patience = Duration::from_secs(3);
        cold.hedge_after = Duration::from_millis(200);
        self
    }

    /// A cluster with settings for short runs: small segments, frequent flushes, quick elections.
    #[must_use]
    pub fn of(nodes: u32, groups: u32) -> Self {
        let mut config = Config::default();
        config.raft.heartbeat = Duration::from_millis(250);
        config.raft.election_min = Duration::from_millis(1000);
        config.raft.election_max = Duration::from_millis(2000);
        config.raft.lease = Duration::from_millis(500);
        config.raft.rpc_deadline = Duration::from_secs(1);
        config.raft.snapshot_entries = 200;
        config.raft.keep_entries = 50;
        config.raft.snapshot_chunk = 16 << 10;
        config.http.max_body = 1 << 20;
        config.http.max_inflight = 16 << 20;
        config.http.request_deadline = Duration::from_secs(5);
        config.http.long_poll_timeout = Duration::from_millis(2500);
        config.http.sse_lifetime = Duration::from_secs(6);
        config.http.sse_heartbeat = Duration::from_millis(900);
        config.journal.segment = 2 << 20;
        config.journal.queue = 4 << 20;
        config.index.flush_interval = Duration::from_millis(700);
        config.cache.tail = 256 << 10;
        config.cache.streams = 16;
        config.server.drain = Duration::from_secs(2);
        Self {
            nodes,
            groups,
            clients: 4,
            config,
            cold: ColdLevel::default(),
            index: IndexLevel::default(),
            begins_old: false,
            begins_alone: false,
            mixes_settings: false,
            placement: Placement::default(),
        }
    }
}

/// A simulated cluster. Clones are the same cluster.
#[derive(Clone)]
pub struct Cluster(Arc<Inner>);

struct Inner {
    control: EngineHandle,
    net: Arc<dyn Links>,
    shape: Shape,
    machines: Vec<Machine>,
    /// A machine outside of the cluster, for nodes that are started by mistake.
    outsider: Machine,
    deployment: ThreadBound<Deployment>,
    /// The cold store of all nodes, used if they are configured so.
    cold: SimulatedColdStore,
    #[cfg(feature = "sdk")]
    s3: Option<crate::s3::SimulatedS3>,
    clients: Vec<HostId>,
    /// For fault targets and restores.
    rng: ThreadBound<RngStream>,
    state: ThreadBound<State>,
    /// The states of the actors, which faults and nodes start. Only their own modules can read them.
    operator: Arc<operator::State>,
    checks: ThreadBound<checks::State>,
    load: Load,
}

/// What faults and procedures have done to the cluster, and what was observed of it.
#[derive(Default)]
pub(crate) struct State {
    /// The first violated invariant, and when, in simulated nanoseconds.
    pub(crate) violation: Option<(u64, Violation)>,
    /// Faults as injected, with the time in simulated nanoseconds.
    pub(crate) injected_faults: Vec<(u64, Fault)>,
    planned_faults: u64,
    /// Faults that the engine doesn't support: why, and how many were skipped.
    skipped_faults: BTreeMap<&'static str, u64>,
    /// The last known leader of each group.
    pub(crate) last_leaders: Vec<Option<u32>>,
    /// Whether all nodes were lost and the cluster is being restored: what it knows to be committed then comes from the
    /// backup, and not from a majority.
    pub(crate) restoring: bool,
    /// Snapshots that each replica has installed, by node, incarnation and group.
    pub(crate) snapshots: BTreeMap<(u32, u64, u32), u64>,
    /// The leader of each group and its term, and how often another one followed.
    pub(crate) leader_terms: BTreeMap<u32, (u64, u32)>,
    pub(crate) leader_changes: u64,
    pub(crate) spans: Spans,
    pub(crate) health: Health,
    pub(crate) levels: Vec<Level>,
    pub(crate) seen: rare::Seen,
    /// Nodes with damaged copies of acknowledged data.
    pub(crate) damaged: BTreeSet<u32>,
    /// Nodes that come back with an empty disk, and are to become members again.
    pub(crate) rejoining: BTreeSet<u32>,
    /// Those of them whose data is intact. They count as damaged only so that no other node is damaged meanwhile.
    pub(crate) leaving: BTreeSet<u32>,
    /// Those of them that are only drained, and keep serving.
    pub(crate) draining: BTreeSet<u32>,
    /// Nodes that lost their disks, and were not replaced.
    pub(crate) lost_disks: BTreeSet<u32>,
    /// How many nodes were upgraded.
    upgraded: u64,
    /// Nodes with a damaged journal that are to be rebuilt from their peers.
    pub(crate) rebuilding: BTreeSet<u32>,
    /// Nodes whose present journal was cut short.
    truncated: BTreeSet<u32>,
    /// Machines with a new, empty disk, and what was applied of each group when they got it.
    pub(crate) replaced_disks: BTreeMap<u32, BTreeMap<u32, u64>>,
    /// The first node that exited although its disk had not failed.
    unexpected_exit: Option<u32>,
    /// How often each exemption has applied.
    exemptions: BTreeMap<Exemption, u64>,
    /// Whether any number of nodes may be damaged.
    may_damage_all: bool,
    /// Whether a node came back with an older copy of its disk: committed entries may be forgotten, and histories
    /// diverge.
    pub(crate) has_forgotten: bool,
    pub(crate) clusters: AtMostOneCluster,
    /// The highest entry of each group that was seen applied, since the last restore or forced recovery.
    pub(crate) applied_marks: BTreeMap<u32, u64>,
    /// The voters of each group, as of that entry.
    pub(crate) voters: BTreeMap<u32, Vec<u64>>,
    /// The term of each entry that was seen as the last applied one, by group and index.
    pub(crate) applied_terms: BTreeMap<(u32, u64), u64>,
    /// Whether an erasure was requested, or erasures are periodic.
    pub(crate) has_erasures: bool,
    pub(crate) corruption: chunks::Corruption,
    pub(crate) lifecycle: Lifecycle,
    pub(crate) aim: Option<aim::Listener>,
}

/// What procedures have declared, so that faults and checks allow for it.
#[derive(Default)]
pub(crate) struct Lifecycle {
    /// Whether any procedure was queued. From then on the voters may differ from those of the bootstrap.
    pub(crate) has_begun: bool,
    /// Whether a procedure has the cluster to itself, so that no other operator takes a disk away.
    pub(crate) is_running: bool,
    /// The nodes that it gives a reason to exit.
    pub(crate) may_exit: BTreeSet<u32>,
    /// While a check needs to know every fault, others are deferred, and their repairs wait here.
    pub(crate) deferred_repairs: Option<Vec<Fault>>,
    /// Whether the survivor of a forced recovery has yet to serve.
    pub(crate) is_recovering: bool,
    pub(crate) rollbacks: Vec<Rollback>,
    /// The objects that the procedure has deleted, and no node.
    pub(crate) vanished: BTreeSet<String>,
}

impl Cluster {
    /// Creates machines and network in a simulation of the default engine; nothing runs yet.
    #[must_use]
    pub fn new(control: &Control, shape: Shape, net: NetOptions) -> Self {
        let net = Net::new(control, net);
        let inner = Inner::new(control.into(), Arc::new(net.clone()), shape);
        #[cfg(feature = "sdk")]
        let inner = inner.with_s3(control, &net);
        Self(Arc::new(inner))
    }

    /// Creates machines in a simulation of any engine, with its links; nothing runs yet.
    #[must_use]
    pub fn within(engine: EngineHandle, links: Arc<dyn Links>, shape: Shape) -> Self {
        Self(Arc::new(Inner::new(engine, links, shape)))
    }

    /// Its size and settings.
    #[must_use]
    pub fn shape(&self) -> &Shape {
        &self.0.shape
    }

    /// The configuration that all nodes share.
    pub(crate) fn settings(&self) -> &Config {
        &self.0.shape.config
    }

    /// The hosts that clients run on.
    #[must_use]
    pub fn clients(&self) -> &[HostId] {
        &self.0.clients
    }

    /// `host:port` of a node, by its index from 0. For a spare machine it is that of another node, as behind a load balancer.
    #[must_use]
    pub fn authority(&self, at: usize) -> String {
        let id = self.or_deployed(at as u32 + 1);
        self.record_stand_in(at as u32 + 1, id);
        self.machine(id).authority()
    }

    /// The node with this index from 0, if it runs.
    #[must_use]
    pub fn node(&self, at: usize) -> Option<Node> {
        self.0.machines[at].node()
    }

    /// How often the node with this id was started.
    #[must_use]
    pub fn incarnation(&self, id: u32) -> u64 {
        self.machine(id).incarnation()
    }

    /// The disk of the machine with this index from 0.
    #[must_use]
    pub fn disk(&self, at: usize) -> SimulatedDisk {
        self.0.machines[at].disk.clone()
    }

    /// Faults as injected, with their simulated time in nanoseconds.
    #[must_use]
    pub fn injected_faults(&self) -> Vec<(u64, Fault)> {
        self.state().injected_faults.clone()
    }

    /// Why faults were skipped that the engine doesn't support, and how many.
    #[must_use]
    pub fn left_out(&self) -> Vec<(&'static str, u64)> {
        self.state().skipped_faults.clone().into_iter().collect()
    }

    /// Why nodes stopped by themselves or refused to start, in order of nodes.
    #[must_use]
    pub fn exit_reasons(&self) -> Vec<String> {
        self.0.machines.iter().flat_map(Machine::exit_reasons).collect()
    }

    /// Its operator.
    #[must_use]
    pub fn operator(&self) -> Operator {
        Operator::new(self.clone(), self.0.operator.clone())
    }

    pub(crate) fn checks(&self) -> RefMut<'_, checks::State> {
        self.0.checks.borrow_mut()
    }

    pub(crate) fn load(&self) -> &Load {
        &self.0.load
    }

    pub(crate) fn machines(&self) -> &[Machine] {
        &self.0.machines
    }

    pub(crate) fn outsider(&self) -> &Machine {
        &self.0.outsider
    }

    pub(crate) fn cold(&self) -> &SimulatedColdStore {
        &self.0.cold
    }

    pub(crate) fn state(&self) -> RefMut<'_, State> {
        self.0.state.borrow_mut()
    }

    pub(crate) fn rng(&self) -> RefMut<'_, RngStream> {
        self.0.rng.borrow_mut()
    }
}

impl Inner {
    fn new(control: EngineHandle, net: Arc<dyn Links>, mut shape: Shape) -> Self {
        if shape.begins_alone {
            shape.groups = GROUPS_DEFAULT;
        }
        let rng: RngSource = control.rng().fork("cluster");
        let machines: Vec<_> = (1..=shape.nodes).map(|id| Machine::new(&control, &rng, id)).collect();
        for machine in &machines {
            let mut state = machine.state();
            state.runs_old_version = shape.begins_old;
            state.is_spare = shape.begins_spare(machine.id);
        }
        #[cfg(feature = "rocks")]
        if shape.index == IndexLevel::ComparedWithRocksDb {
            machines.iter().for_each(|machine| machine.index.compare_with_rocksdb());
        }
        let clients = (1..=shape.clients).map(|id| control.host(format!("c{id}"))).collect();
        let state = State {
            last_leaders: vec![None; shape.groups as usize],
            has_erasures: !shape.config.erasure.every.is_zero(),
            ..State::default()
        };
        let cold = SimulatedColdStore::new(&rng, EventSink::for_host(&control, HostId::WORLD));
        Self {
            outsider: Machine::new(&control, &rng, shape.nodes + 1),
            deployment: ThreadBound::new(Deployment::of(&shape)),
            operator: Arc::default(),
            checks: ThreadBound::default(),
            load: Load::default(),
            cold,
            #[cfg(feature = "sdk")]
            s3: None,
            control,
            net,
            shape,
            machines,
            clients,
            rng: ThreadBound::new(rng.stream("strike")),
            state: ThreadBound::new(state),
        }
    }

    /// Adds a simulated S3 to the network, if nodes use one.
    #[cfg(feature = "sdk")]
    fn with_s3(mut self, control: &Control, net: &Net) -> Self {
        let rng = control.rng().fork("cluster");
        self.s3 =
            (self.shape.cold == ColdLevel::Sdk).then(|| crate::s3::SimulatedS3::new(control, net, &self.cold, &rng));
        self
    }
}
