//! A run from within: start, fault phase, recovery phase, and the final checks.

use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::{self, Either};
use jepsen::client::Client;
use jepsen::history::{History, Recorder};
use jepsen::verdict::CheckResult;
use jepsen::workload::{self, Cue, Cues, RunState, Workload};
use net::rt::{self, JoinHandle};
use sim::actor::Violation;
use sim::cluster::checks::chunks::check_chunks;
use sim::cluster::checks::durability::check_durability;
use sim::cluster::checks::watch;
use sim::cluster::{Cluster, Exemption, Transfers};
use sim::engine::HostId;
use sim::environment::EngineHandle;
use sim::fault::{Fault, Target};

use crate::actor::Actor;
use crate::counts::Coverage;
use crate::liveness::{Timing, Transitions};
use crate::lock;
use crate::nemesis::{Nemesis, rng_of};
use crate::one_history::{self, OneHistory};
use crate::scenario::Loss;
use crate::transport::{Batches, SimTransport};

mod actors;
mod backup_history;
mod convergence;
mod eras;
mod loss;
mod progress;

pub(crate) use crate::transport::DEADLINE;
pub(crate) use actors::{Begins, Context, Feature};
use convergence::LOOK;
use progress::SETTLES_WITHIN;

/// After the stop signal a client makes at most one more call; a read may take several requests.
pub(crate) const STOPS_WITHIN: Duration = DEADLINE.saturating_mul(8);

/// How often a node that is stopping is looked at before it is started again.
const STOPPING_LOOKS: u32 = 50;

/// By how much unfinished procedures may extend the fault phase. The rest is carried out without faults.
const EXTENSION_MAX: Duration = Duration::from_secs(90);

/// What the run records besides the clients' history, filled in as it goes, so that it survives a run that ends early.
#[derive(Default)]
pub(crate) struct Record {
    /// No stream has data from before this time.
    streams_from_ns: u64,
    pub(crate) faults_from_ns: u64,
    pub(crate) faults_to_ns: u64,
    /// When the first fault was injected.
    pub(crate) first_fault_ns: Option<u64>,
    /// By how much procedures have extended the fault phase.
    pub(crate) extension: Duration,
    /// When the clients were told to stop.
    stopped_ns: Option<u64>,
    pub(crate) transitions: Transitions,
    /// The recorder of each era. Each continues the history of the earlier ones.
    pub(crate) recorders: Vec<Recorder>,
    /// The last era whose clients were started.
    era: usize,
    /// The time of the loss at the end of the run, and the history up to it.
    pub(crate) before_loss: Option<(u64, History)>,
    /// Nodes that did not return from damage beyond repair.
    pub(crate) stayed_down: u64,
    /// What nodes served since the first disk was copied, once it is watched.
    pub(crate) one_history: OneHistory,
    history_reader: Option<JoinHandle<()>>,
    /// How long the cluster took to converge after the fault phase.
    pub(crate) converged_after: Option<Duration>,
    /// The transfers of snapshots up to then.
    transfers: Transfers,
    /// How much the actors have checked.
    pub(crate) coverage: Coverage,
    pub(crate) rare_events: BTreeMap<&'static str, u64>,
    /// What the checkers of the actors' own histories have found.
    pub(crate) results: Vec<CheckResult>,
    /// The transport of each client.
    pub(crate) transports: Vec<Arc<SimTransport>>,
    /// What the transports share if they batch their writes.
    batches: Option<Batches>,
    /// The stop signal and the task of each client of a workload.
    states: Vec<RunState>,
    clients: Vec<JoinHandle<()>>,
    /// The first violation that no call shows, with its time.
    pub(crate) failure: Option<(u64, Violation)>,
}

impl Record {
    /// Records a violation, if it is the first.
    fn fail(&mut self, violation: Violation, at_ns: u64) {
        self.failure.get_or_insert((at_ns, violation));
    }
}

/// The name and task of a client or an actor, and how long it may continue after the stop signal.
type Task = (&'static str, JoinHandle<()>, Duration);

pub(crate) type SharedRecord = Arc<Mutex<Record>>;

/// What the parts of a run share.
#[derive(Clone)]
pub(crate) struct Execution {
    pub(crate) control: EngineHandle,
    pub(crate) timing: Timing,
    pub(crate) cluster: Cluster,
    pub(crate) state: RunState,
    pub(crate) workloads: Vec<Workload>,
    /// After how many calls a client stops; 0: at the end of the run.
    pub(crate) calls: u32,
    /// Kinds of faults that are not injected.
    pub(crate) without: Vec<String>,
    pub(crate) loss: Option<Loss>,
    pub(crate) actors: BTreeSet<Actor>,
    pub(crate) features: Vec<&'static Feature>,
    /// `None`: clients do not aim at races.
    pub(crate) cues: Option<Cues>,
    pub(crate) record: SharedRecord,
}

impl Execution {
    /// Runs to the end, or until the cluster can't go on.
    pub(crate) async fn run(self, nemeses: Vec<Box<dyn Nemesis>>, fault_phase: Duration, recovery_phase: Duration) {
        self.cluster.start();
        let watched = self.cluster.clone();
        let watch = rt::spawn("watch", async move { watch::watch(&watched).await });
        let transitions = rt::spawn("transitions", self.clone().observe_transitions());
        if self.has(Actor::Batches) {
            let batches = Batches::new(self.register(self.varied_transport()), DEADLINE);
            lock(&self.record).batches = Some(batches);
        }
        let mut manager = Client::new(0, self.register(self.varied_transport()), self.recorder(), DEADLINE);
        if !self.start(&mut manager).await {
            return;
        }
        let mut tasks = match self.start_actors().await {
            Ok(tasks) => tasks,
            Err(violation) => return lock(&self.record).fail(violation, self.control.now_ns()),
        };
        let phases = async {
            self.inject_faults(nemeses, fault_phase).await;
            let is_back = self.lose_under_load().await;
            if is_back {
                self.recover(recovery_phase).await;
            }
            is_back
        };
        let has_recovered = matches!(
            future::select(pin!(self.run_eras(&mut manager, &self.workloads)), pin!(phases)).await,
            Either::Right((true, _))
        );
        let clients = std::mem::take(&mut lock(&self.record).clients);
        tasks.extend(clients.into_iter().map(|client| ("a client", client, STOPS_WITHIN)));
        if has_recovered && self.finish(tasks).await && self.check_the_end(&mut manager).await {
            watch.abort();
            transitions.abort();
        }
    }

    /// Waits for the cluster and creates the streams; whether that succeeded.
    async fn start(&self, manager: &mut Client) -> bool {
        if !self.converges("cluster-startup").await || !self.reaches_placement().await {
            return false;
        }
        lock(&self.record).streams_from_ns = self.control.now_ns();
        if !workload::create_streams(manager, &self.state).await {
            return self.fail("cluster-startup", "the streams could not be created");
        }
        self.begins_restorable_period().await
    }

    /// Starts the actors.
    async fn start_actors(&self) -> Result<Vec<Task>, Violation> {
        for (_, task, _) in self.spawn_actors(Begins::Alone).await? {
            task.await.expect("the host of the clients stays up");
        }
        if let Some(cues) = self.cues.clone() {
            self.cluster.aim(move |id| cues.cue(Cue::after_change(id as usize - 1)));
        }
        let mut tasks = self.spawn_actors(Begins::First).await?;
        lock(&self.record).faults_from_ns = self.control.now_ns();
        tasks.extend(self.spawn_restores());
        tasks.extend(self.spawn_actors(Begins::WithClients).await?);
        Ok(tasks)
    }

    fn has(&self, actor: Actor) -> bool {
        self.actors.contains(&actor)
    }

    fn plain_transport(&self) -> SimTransport {
        SimTransport::new(&self.control, &self.cluster)
    }

    /// A transport with the variations of the scenario.
    fn varied_transport(&self) -> SimTransport {
        let record = lock(&self.record);
        let (number, varies) = (record.transports.len(), self.has(Actor::RequestForms));
        let transport = self.plain_transport();
        transport.varied(number, varies, self.cues.clone(), record.batches.clone())
    }

    /// The transport of a client that checks its own responses.
    fn transport(&self) -> Arc<SimTransport> {
        self.register(self.varied_transport().reporting_errors())
    }

    /// From now on a transport reconnects with those of all other clients, and its findings count.
    fn register(&self, transport: SimTransport) -> Arc<SimTransport> {
        let transport = Arc::new(transport);
        lock(&self.record).transports.push(transport.clone());
        transport
    }

    /// The fault phase. It lasts until the procedures of finite nemeses have ended.
    async fn inject_faults(&self, nemeses: Vec<Box<dyn Nemesis>>, lasts: Duration) {
        let may_extend = nemeses.iter().any(|nemesis| nemesis.is_finite());
        let spawn = |(number, nemesis)| self.spawn_nemesis(number, nemesis);
        let mut tasks: Vec<JoinHandle<()>> = (0..).zip(nemeses).map(spawn).collect();
        tasks.extend(self.spawn_backup_requests());
        self.cluster.sleep(lasts).await;
        while may_extend
            && self.cluster.operator().unfinished_procedure().is_some()
            && lock(&self.record).extension < EXTENSION_MAX
        {
            lock(&self.record).extension += LOOK;
            self.cluster.sleep(LOOK).await;
        }
        let is_cut_short = lock(&self.record).extension >= EXTENSION_MAX;
        self.cluster.exempt_if(is_cut_short, Exemption::LongProcedures);
        tasks.iter().for_each(JoinHandle::abort);
        lock(&self.record).faults_to_ns = self.control.now_ns();
    }

    /// Ends all faults. Returns how long the cluster took to converge, if it did.
    async fn heal(&self) -> Option<Duration> {
        let (cluster, state) = (&self.cluster, &self.state);
        let damaged = cluster.remove_damaged_nodes();
        damaged.into_iter().for_each(|node| state.remove_node(node));
        cluster.inject(Fault::Mend);
        // A node that was stopped just before ends first.
        cluster.sleep(cluster.shape().config.server.drain).await;
        for _ in 0..STOPPING_LOOKS {
            if !cluster.is_stopping() {
                break;
            }
            cluster.sleep(LOOK).await;
        }
        cluster.inject(Fault::Restart(Target::Everyone));
        let healed_ns = self.control.now_ns();
        let converged = self.converges("convergence").await;
        let stopped = cluster.permanently_stopped();
        lock(&self.record).stayed_down = stopped.len() as u64;
        stopped.into_iter().for_each(|id| state.remove_node(id as usize - 1));
        converged.then(|| Duration::from_nanos(self.control.now_ns() - healed_ns))
    }

    /// The recovery phase: heals everything, lets the clients go on for a while, and stops them.
    async fn recover(&self, lasts: Duration) {
        if let Some(took) = self.heal().await {
            lock(&self.record).converged_after = Some(took);
            self.await_last_era().await;
        }
        self.reconnect();
        self.recorder().begin_recovery();
        lock(&self.record).transfers = self.cluster.transfers();
        self.thin_out_clients();
        self.cluster.sleep(lasts).await;
        self.state.stop();
        lock(&self.record).stopped_ns = Some(self.control.now_ns());
        lock(&self.record).states.iter().for_each(RunState::stop);
    }

    /// Waits for clients that were stopped; whether each ended in time.
    async fn finish(&self, tasks: Vec<Task>) -> bool {
        for (name, task, within) in tasks {
            if rt::timeout(within, task).await.is_err() {
                return self.fail(
                    "client-termination",
                    format!("{name} did not finish after it was stopped"),
                );
            }
        }
        true
    }

    /// Reads everything once more, and looks at what is left behind. Whether the cluster is healthy, also after the loss of the scenario.
    async fn check_the_end(&self, manager: &mut Client) -> bool {
        // First, because reads cause repairs, too.
        self.await_scrubbing().await;
        self.final_reads(manager).await;
        self.read_earlier_eras().await;
        let (converged, transfers) = {
            let mut record = lock(&self.record);
            (record.converged_after.is_some(), std::mem::take(&mut record.transfers))
        };
        self.reconnect();
        let is_healthy = converged
            && self.reaches_placement().await
            && self.converges("final-convergence").await
            && self.check_transfers(&transfers)
            && self.leaves_nothing_behind().await
            && self.frees_reservations().await;
        if is_healthy {
            check_chunks(&self.cluster).await;
            // A loss that is still to come must find data in the journals, and stopped nodes may leave no quorum.
            let has_ended = matches!(self.loss, None | Some(Loss::AllNodesUnderLoad | Loss::WrongTime));
            if has_ended && !self.cluster.has_reported_divergence() {
                self.await_maintenance().await;
            }
        }
        // A short run may not have looked before.
        check_durability(&self.cluster).await;
        self.check_exits();
        self.check_rights();
        is_healthy && self.lose_at_rest(manager).await
    }

    fn spawn_nemesis(&self, number: u32, mut nemesis: Box<dyn Nemesis>) -> JoinHandle<()> {
        let (cluster, without) = (self.cluster.clone(), self.without.clone());
        let (control, state, record) = (self.control.clone(), self.state.clone(), self.record.clone());
        let mut rng = rng_of(&self.control.rng(), number);
        self.control.spawn_on(HostId::WORLD, "nemesis", async move {
            while let Some(mut injection) = nemesis.next(&mut rng) {
                cluster.sleep(injection.after).await;
                // Its random numbers have been drawn, so all other faults stay as they are.
                if without.contains(&injection.fault.kind()) {
                    continue;
                }
                if nemesis.may_defer() {
                    cluster.defer(&injection.fault).await;
                }
                injection.fault = nemesis.aim(injection.fault, &cluster, &state).await;
                // What was written and not synced shows now; afterwards no node may know what is committed. A crash alone loses nothing
                // on a disk.
                if matches!(injection.fault, Fault::PowerLoss(_) | Fault::LoseZone(_)) {
                    check_durability(&cluster).await;
                }
                // From here on a node may lose what it has acknowledged.
                if matches!(injection.fault, Fault::CopyDisk(_)) && lock(&record).history_reader.is_none() {
                    let shared = record.clone();
                    let add = move |stream: &_, node, read| lock(&shared).one_history.add(stream, node, read);
                    let watch = one_history::watch(control.clone(), cluster.clone(), state.clone(), add);
                    let reader = control.spawn_on(cluster.clients()[0], "histories", watch);
                    lock(&record).history_reader = Some(reader);
                }
                lock(&record).first_fault_ns.get_or_insert(control.now_ns());
                cluster.inject(injection.fault);
            }
        })
    }

    /// Clients drop the connections that were idle during the faults.
    fn reconnect(&self) {
        let record = lock(&self.record);
        record.transports.iter().for_each(|transport| transport.reconnect());
    }

    /// Records a failure of the cluster as a whole, if it is the first. Always `false`.
    fn fail(&self, property: &'static str, because: impl Into<String>) -> bool {
        lock(&self.record).fail(Violation::new(property, because.into()), self.control.now_ns());
        false
    }
}
