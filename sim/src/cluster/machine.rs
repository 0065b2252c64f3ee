//! A machine: disk, index and clock, which outlive a node, and the node that runs now. A node that stops by itself is
//! started again after a while, as by an init system; one that a fault took down stays down until it is restarted.

use std::cell::RefMut;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use net::rng::RngSource;
use node::backup::restore::Scratch;
use node::config::{ColdBackend, Config};
use node::ids::GroupId;
use node::keys::Key;
use node::replication::applied_index;
use node::{Ending, Node};
use storage::journal::Options;

use super::damage::DiskFault;
use super::store_access::StoreAccess;
use super::truncation::check_not_truncated;
use super::{Cluster, Exit};
use crate::clock::SimulatedClock;
use crate::cluster::checks::compaction::Layout;
use crate::cluster::checks::members::holders_beside;
use crate::cluster::checks::watch::follow;
use crate::cluster::operator::operations::{note_refill, refused, set_damage_aside};
use crate::cluster::operator::procedures::inspection::check_seal;
use crate::cold::SimulatedColdStore;
use crate::disk::{DiskCopy, PowerLoss, SimulatedDisk};
use crate::engine::{Down, HostId};
use crate::environment::EngineHandle;
use crate::events::EventSink;
use crate::index::{IndexCopy, Keep, SimulatedIndex};
use crate::net::Net;
use crate::thread_bound::ThreadBound;

/// The port that every node serves on at first.
const PORT: u16 = 4437;

/// How long the init system waits before it restarts a node.
const INIT_PAUSE: Duration = Duration::from_secs(1);

/// The file that a node makes of its identity when it must not be started again.
pub(super) const STOPPED: &str = "identity.stopped";

/// The most exit reasons kept of one machine.
const EXIT_REASONS_MAX: usize = 16;

pub(crate) struct Machine {
    pub(crate) id: u32,
    pub(crate) host: HostId,
    pub(crate) disk: SimulatedDisk,
    pub(crate) index: SimulatedIndex,
    pub(crate) clock: SimulatedClock,
    pub(crate) store_access: StoreAccess,
    pub(crate) rng: RngSource,
    state: Arc<ThreadBound<State>>,
}

#[derive(Default)]
pub(crate) struct State {
    /// Counts starts.
    pub(crate) incarnation: u64,
    pub(crate) node: Option<Node>,
    /// Whether it is meant to run.
    pub(crate) should_run: bool,
    /// How often it was booted. Only the supervisor of the last boot starts a node.
    boots: u64,
    /// Whether it was told to stop, and still runs.
    pub(crate) is_stopping: bool,
    /// The incarnation that is frozen, if one is.
    pub(crate) frozen: Option<u64>,
    /// How often it got another address.
    pub(crate) moves: u16,
    /// Whether the cluster took it for none of its members since it got its disk.
    pub(crate) is_rejected: bool,
    /// Whether it never runs again.
    pub(crate) removed: bool,
    /// Whether it is not part of the deployment.
    pub(crate) is_spare: bool,
    /// Whether the operator keeps its node stopped.
    pub(crate) is_held: bool,
    /// The `cold.backend` that its node was last started with.
    pub(crate) backend: Option<ColdBackend>,
    /// The object store in its data directory, once it is used.
    local_store: Option<SimulatedColdStore>,
    /// The object store that it is configured with by mistake, instead of the cluster's.
    pub(crate) other_store: Option<SimulatedColdStore>,
    /// Whether it is configured with longer Raft timeouts than those of the [`Shape`](super::Shape).
    pub(crate) has_long_timeouts: bool,
    /// Whether it runs an earlier version.
    pub(crate) runs_old_version: bool,
    pub(super) exit_reasons: Vec<String>,
    /// The identity of the journal on the disk, once a node has reported it.
    pub(crate) identity: Option<[u8; 16]>,
    /// The member that the node was at its last start.
    pub(crate) member: Option<u64>,
    /// The highest applied entry of each group when the node was last started.
    pub(crate) applied_at_start: BTreeMap<u32, u64>,
    /// The last fault of its disk that may stop its node without damaging data.
    pub(crate) disk_fault: Option<DiskFault>,
    /// The journal of the running node, as last observed.
    pub(crate) layout: Layout,
    /// The last copy of the disk.
    pub(crate) copy: Option<(DiskCopy, IndexCopy)>,
}

impl Machine {
    pub(crate) fn new(control: &EngineHandle, rng: &RngSource, id: u32) -> Self {
        let host = control.host(format!("n{id}"));
        Self::on_host(control, rng.fork(&format!("n{id}")), id, host)
    }

    /// A machine with an empty disk that takes the place of this one on the network, while this one is down.
    pub(crate) fn substitute(&self, control: &EngineHandle) -> Self {
        let rng = self.rng.fork(&format!("substitute {}", self.incarnation()));
        Self::on_host(control, rng, self.id, self.host)
    }

    fn on_host(control: &EngineHandle, rng: RngSource, id: u32, host: HostId) -> Self {
        let events = EventSink::for_host(control, host);
        let truth = control.clone();
        Self {
            id,
            host,
            disk: SimulatedDisk::new(&rng, events.clone()),
            index: SimulatedIndex::new(&rng, events.clone()),
            clock: SimulatedClock::new(move || truth.now_ns(), events),
            store_access: StoreAccess::default(),
            rng,
            state: Arc::default(),
        }
    }

    pub(crate) fn freeze(&self, engine: &EngineHandle) {
        let incarnation = self.incarnation();
        self.state().frozen = Some(incarnation);
        engine.freeze(self.host);
    }

    pub(crate) fn thaw(&self, engine: &EngineHandle) {
        self.state().frozen = None;
        engine.thaw(self.host);
    }

    pub(crate) fn node(&self) -> Option<Node> {
        self.state().node.clone()
    }

    /// `host:port` of the node.
    pub(crate) fn authority(&self) -> String {
        Net::addr(self.host, PORT + self.state().moves).to_string()
    }

    pub(crate) fn give_address(&self, config: &mut Config) {
        (config.server.listen, config.server.advertise) = (self.authority(), Some(self.authority()));
    }

    pub(crate) fn incarnation(&self) -> u64 {
        self.state().incarnation
    }

    /// The last entry of a group that every crash leaves applied in its index.
    pub(crate) fn durably_applied(&self, group: GroupId) -> Option<u64> {
        applied_index(&self.index.durable_row(&Key::Applied { group }.encode())?).ok()
    }

    pub(super) fn exit_reasons(&self) -> Vec<String> {
        self.state().exit_reasons.clone()
    }

    /// The object store in its data directory, which no other node can read.
    pub(crate) fn local_store(&self) -> SimulatedColdStore {
        let latency = Duration::from_micros(50)..Duration::from_millis(2);
        let new = || SimulatedColdStore::new(&self.rng, EventSink::none()).with_latency(latency);
        self.state().local_store.get_or_insert_with(new).clone()
    }

    /// What a power loss would certainly leave on its disk, without the corruption that faults have added.
    pub(crate) fn written_disk(&self) -> SimulatedDisk {
        let disk = self.disk.durable_snapshot(&self.rng);
        disk.undo_rot();
        disk
    }

    /// Copies the present content of the disk.
    pub(crate) fn copy_disk(&self) {
        self.state().copy = Some((self.disk.copy(), self.index.copy()));
    }

    /// Restores the last copy of the disk; `false` if there is none.
    pub(crate) fn restore_copy(&self) -> bool {
        let Some((disk, index)) = self.state().copy.clone() else {
            return false;
        };
        self.disk.restore_copy(&disk);
        self.index.restore_copy(&index);
        true
    }

    /// Whether its node has stopped for good, which a file in its data directory records.
    pub(crate) fn is_permanently_stopped(&self) -> bool {
        self.disk.has(STOPPED)
    }

    /// Replaces the machine by one with an empty disk.
    pub(crate) fn replace(&self) {
        self.disk.replace();
        self.index.wipe();
        let mut state = self.state();
        (state.identity, state.member, state.is_rejected) = (None, None, false);
        (state.local_store, state.copy) = (None, None);
    }

    pub(crate) fn state(&self) -> RefMut<'_, State> {
        self.state.borrow_mut()
    }
}

impl Cluster {
    /// Starts every node that doesn't run.
    pub fn start(&self) {
        for id in 1..=self.0.shape.nodes {
            self.boot(id);
        }
    }

    /// Starts a node, unless it runs.
    pub(crate) fn boot(&self, id: u32) {
        let machine = self.machine(id);
        let boot = {
            let mut state = machine.state();
            if state.should_run || state.removed || state.is_spare || state.is_held {
                return;
            }
            state.should_run = true;
            state.boots += 1;
            state.boots
        };
        self.0.control.boot(machine.host);
        let cluster = self.clone();
        let init = async move { cluster.supervise(id, boot).await };
        drop(self.0.control.spawn_on(HostId::WORLD, "init", init));
    }

    /// Starts a node again and again, as long as it is meant to run and its machine is up.
    async fn supervise(&self, id: u32, boot: u64) {
        let machine = self.machine(id);
        let control = &self.0.control;
        loop {
            let incarnation = {
                let mut state = machine.state();
                if !state.should_run || state.boots != boot {
                    return;
                }
                state.layout = Layout::default();
                state.incarnation += 1;
                state.incarnation
            };
            self.record_start(id);
            let applied = self.state().applied_marks.clone();
            machine.state().applied_at_start = applied;
            control.boot(machine.host);
            control.tell(
                machine.host,
                incarnation,
                format_args!("starts, incarnation {incarnation}"),
            );
            if self.state().rebuilding.contains(&id) {
                let cluster = self.clone();
                let setting_aside = async move { drop(set_damage_aside(&cluster, id).await) };
                let task = control.spawn_on(machine.host, "set aside", setting_aside);
                let Ok(()) = task.await else { return };
            }
            let config = self.config(id);
            let environment = self.environment(machine, &config);
            machine.state().backend = Some(config.cold.backend);
            let (state, cluster) = (machine.state.clone(), self.clone());
            let (drain, host) = (config.server.drain, machine.host);
            let run = control.spawn_on(machine.host, "node", async move {
                let holders = holders_beside(&cluster, id);
                match Node::start(config, environment).await {
                    Ok(node) => {
                        {
                            let mut state = state.borrow_mut();
                            state.identity = Some(node.status().membership.data.0.to_be_bytes());
                            state.member = Some(node.member_id().0);
                            state.node = Some(node.clone());
                        }
                        check_not_truncated(&cluster, id);
                        note_refill(&cluster, id, &node);
                        let engine = cluster.engine().clone();
                        let follow = follow(cluster.clone(), id, incarnation, node.clone());
                        drop(engine.spawn_on(host, "watched", follow));
                        let ending = node.fatal().await;
                        if matches!(ending, Ending::StartAgain(_)) {
                            cluster.begin_downtime(id, Exit::Shutdown);
                            node.shutdown(drain).await;
                            cluster.record_end_of_shutdown(id);
                        }
                        ending
                    }
                    Err(error) => refused(&cluster, id, error, holders).await,
                }
            });
            // An error: a fault took the machine down, and decides what happens next.
            let Ok(ending) = run.await else { return };
            // The machine may have been killed just after the node had exited.
            if machine.incarnation() != incarnation || !machine.state().should_run {
                return;
            }
            self.kill(id, Down::Crash);
            control.tell(machine.host, 0xe17, format_args!("exits: {ending}"));
            // A node that was removed ends.
            let is_rejoining = self.is_rejoining(id);
            if matches!(ending, Ending::Failed(_)) && !self.may_end(id, &ending) {
                self.state().unexpected_exit.get_or_insert(id);
            }
            {
                let mut state = machine.state();
                state.should_run = true;
                state.is_rejected |= ending.has_left_cluster();
                if let Ending::Failed(reason) = ending
                    && !is_rejoining
                    && state.exit_reasons.len() < EXIT_REASONS_MAX
                {
                    let reason = format!("n{id} incarnation {incarnation}: {reason}");
                    state.exit_reasons.push(reason);
                }
            }
            control.sleep(INIT_PAUSE).await;
            if machine.incarnation() != incarnation {
                return;
            }
        }
    }

    /// Runs a task with a node, on its machine. `None`: the node does not run, or went down meanwhile.
    pub(crate) async fn on_node<F>(
        &self,
        id: u32,
        name: &'static str,
        task: impl FnOnce(Node) -> F,
    ) -> Option<F::Output>
    where
        F: Future<Output: Send + 'static> + Send + 'static,
    {
        let (host, node) = (self.machine(id).host, self.machine(id).node()?);
        self.engine().spawn_on(host, name, task(node)).await.ok()
    }

    /// Takes a node down at once; it stays down until [`Cluster::boot`].
    pub(crate) fn kill(&self, id: u32, how: Down) {
        self.kill_machine(self.machine(id), how);
    }

    pub(crate) fn kill_machine(&self, machine: &Machine, how: Down) {
        self.record_kill(machine.id, how);
        let node = {
            let mut state = machine.state();
            (state.should_run, state.is_stopping) = (false, false);
            state.node.take()
        };
        // First: a killed process cleans nothing up.
        match how {
            Down::Crash => machine.disk.process_crash(),
            Down::PowerLoss => drop(machine.disk.power_loss(PowerLoss::Any)),
        }
        machine.index.crash(Keep::Any);
        self.0.control.kill(machine.host, how);
        drop(node);
    }

    /// Stops a node as SIGTERM does; it stays down.
    pub(crate) fn stop(&self, id: u32) {
        let machine = self.machine(id);
        let Some(node) = machine.node() else { return };
        let is_first_signal = !std::mem::replace(&mut machine.state().is_stopping, true);
        self.begin_downtime(id, Exit::Shutdown);
        let (cluster, drain, incarnation) = (self.clone(), self.0.shape.config.server.drain, machine.incarnation());
        let shutdown = async move { node.shutdown(drain).await };
        let shutdown = self.engine().spawn_on(machine.host, "sigterm", shutdown);
        let end = async move {
            // It fails if the node is killed meanwhile.
            let has_completed = shutdown.await.is_ok();
            let machine = cluster.machine(id);
            if machine.incarnation() == incarnation && machine.state().should_run {
                cluster.record_end_of_shutdown(id);
                if is_first_signal && has_completed {
                    check_seal(&cluster, machine);
                }
                cluster.kill(id, Down::Crash);
            }
        };
        drop(self.0.control.spawn_on(HostId::WORLD, "sigterm", end));
    }

    /// An empty disk and index, outside of the cluster.
    #[must_use]
    pub fn scratch(&self) -> Scratch {
        let rng = self.engine().rng().fork("scratch");
        let events = EventSink::for_host(self.engine(), HostId::WORLD);
        Scratch {
            disk: SimulatedDisk::new(&rng, events.clone()).mount(),
            index: SimulatedIndex::new(&rng, events).mount(),
            clock: self.0.outsider.clock.mount(),
        }
    }

    /// The machine gets an empty disk.
    pub(crate) fn renew(&self, machine: &Machine) {
        machine.replace();
        self.note_renewed(machine.id);
    }

    pub(crate) fn note_renewed(&self, id: u32) {
        let applied = self.highest_applied();
        self.machine(id).state().member = None;
        self.state().replaced_disks.insert(id, applied);
        self.state().corruption.machines.remove(&id);
        self.state().truncated.remove(&id);
    }

    /// The member whose log is on the disk of this machine, if there is one.
    pub(crate) fn member_on(&self, machine: &Machine) -> Option<u64> {
        if machine.state().is_spare {
            return None;
        }
        let first = u64::from(machine.id);
        let member = machine.state().member;
        if self.state().replaced_disks.contains_key(&machine.id) {
            // Until it is added, a new node has the number that the lost one may have had as a member.
            return member.filter(|member| *member != first);
        }
        Some(member.unwrap_or(first))
    }

    /// Whether the node is another member than the one that had its place before.
    pub(super) fn is_new_member(&self, machine: &Machine) -> bool {
        let is_renewed = self.state().replaced_disks.contains_key(&machine.id);
        is_renewed && self.member_on(machine).is_some()
    }

    /// From now on, indexes keep deleted and replaced rows until they are compacted, as RocksDB does.
    pub fn keep_deleted_rows(&self) {
        self.machines().iter().for_each(|it| it.index.keep_deleted_rows());
    }

    pub(crate) fn journal_options(&self, machine: &Machine) -> Option<Options> {
        Some(Options {
            identity: machine.state().identity?,
            segment_bytes: self.0.shape.config.journal.segment,
            ..Options::default()
        })
    }
}
