//! A run from within: start, fault phase, recovery phase, and the final checks.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use jepsen::client::Client;
use jepsen::history::Recorder;
use jepsen::subscriptions::FINISHES_WITHIN;
use jepsen::transport::Transport;
use jepsen::workload::{self, Cue, Cues, RunState, Workload};
use net::rt::{self, JoinHandle};
use sim::cluster::{Cluster, Transfers};
use sim::engine::HostId;
use sim::environment::EngineHandle;
use sim::fault::{Fault, Target};

use crate::extended_reads::{self, ExtendedReaders};
use crate::ledger::{self, Ledger};
use crate::nemesis::{Nemesis, rng_of};
use crate::one_history::{self, OneHistory};
use crate::revocations::{self, Revocations};
use crate::scenario::Loss;
use crate::tenants::{self, Tenants};
use crate::transport::{Batches, SimTransport};
use crate::{audit, costs, erasure, subscribers};

mod backup_history;
mod convergence;
mod loss;

use convergence::LOOK;

/// How long a client waits for an answer: a little more than an election and a retry take.
pub(crate) const DEADLINE: Duration = Duration::from_secs(4);

/// After the stop signal a client makes at most one more call; a read may take several requests.
const STOPS_WITHIN: Duration = DEADLINE.saturating_mul(8);

/// How often a node that is stopping is looked at before it is started again.
const STOPPING_LOOKS: u32 = 50;

/// What the run records besides the clients' history, filled in as it goes, so that it survives a run that ends early.
#[derive(Default)]
pub(crate) struct Record {
    /// No stream has data from before this time.
    streams_from_ns: u64,
    pub(crate) faults_from_ns: u64,
    pub(crate) faults_to_ns: u64,
    /// When the first fault was injected.
    pub(crate) first_fault_ns: Option<u64>,
    /// Whether a majority of the disks has been corrupted.
    pub(crate) has_damaged_majority: bool,
    /// Nodes that did not return from damage beyond repair.
    pub(crate) stayed_down: u64,
    /// What nodes served since the first disk was copied, once it is watched.
    pub(crate) one_history: OneHistory,
    history_reader: Option<JoinHandle<()>>,
    /// How long the cluster took to converge after the fault phase.
    pub(crate) converged_after: Option<Duration>,
    /// The transfers of snapshots up to then.
    transfers: Transfers,
    /// How much the extended readers have checked.
    pub(crate) extended_reads: extended_reads::Counts,
    /// What the subscribers have found, once they have finished.
    pub(crate) subscribers: subscribers::Report,
    /// The transport of each client.
    pub(crate) transports: Vec<Arc<SimTransport>>,
    /// What the transports share if they batch their writes.
    batches: Option<Batches>,
    /// Clients that stop after a number of calls have a stop signal of their own.
    pub(crate) states: Vec<RunState>,
    /// The first failure that no call shows.
    pub(crate) failure: Option<ClusterFailure>,
}

impl Record {
    /// Records a failure of the cluster as a whole, if it is the first.
    fn fail(&mut self, property: &'static str, because: String, at_ns: u64) {
        self.failure.get_or_insert(ClusterFailure {
            property,
            because,
            at_ns,
        });
    }
}

/// A failure of the cluster as a whole: the violated property, the reason, and when.
pub(crate) struct ClusterFailure {
    pub(crate) property: &'static str,
    pub(crate) because: String,
    pub(crate) at_ns: u64,
}

pub(crate) type SharedRecord = Arc<Mutex<Record>>;

pub(crate) fn lock(record: &SharedRecord) -> MutexGuard<'_, Record> {
    record.lock().unwrap_or_else(PoisonError::into_inner)
}

/// What the parts of a run share.
pub(crate) struct Execution {
    pub(crate) control: EngineHandle,
    pub(crate) cluster: Cluster,
    pub(crate) state: RunState,
    pub(crate) recorder: Recorder,
    /// After how many calls a client stops; 0: at the end of the run.
    pub(crate) calls: u32,
    /// Kinds of faults that are not injected.
    pub(crate) without: Vec<String>,
    pub(crate) loss: Option<Loss>,
    pub(crate) has_ledger: bool,
    pub(crate) has_tenants: bool,
    pub(crate) has_eraser: bool,
    pub(crate) has_extended_readers: bool,
    pub(crate) has_subscribers: bool,
    pub(crate) checks_attempts: bool,
    /// `None`: clients do not aim at races.
    pub(crate) cues: Option<Cues>,
    pub(crate) varies_requests: bool,
    pub(crate) batches_writes: bool,
    pub(crate) measures_costs: bool,
    pub(crate) record: SharedRecord,
}

impl Execution {
    /// Runs to the end, or until the cluster can't go on.
    pub(crate) async fn run(
        self,
        clients: Vec<Workload>,
        nemeses: Vec<Box<dyn Nemesis>>,
        fault_phase: Duration,
        recovery_phase: Duration,
    ) {
        self.cluster.start();
        let watched = self.cluster.clone();
        let watch = rt::spawn("watch", async move { watched.watch().await });
        if self.batches_writes {
            let batches = Batches::new(self.register(self.varied_transport()), DEADLINE);
            lock(&self.record).batches = Some(batches);
        }
        let mut manager = self.client(0);
        if !self.start(&mut manager).await {
            return;
        }
        if self.measures_costs {
            self.measure_costs().await;
        }
        if let Some(cues) = self.cues.clone() {
            self.cluster.aim(move |id| cues.cue(Cue::after_change(id as usize - 1)));
        }
        let ledger = match self.spawn_ledger().await {
            Ok(ledger) => ledger,
            Err((property, because)) => {
                self.fail(property, because);
                return;
            }
        };
        lock(&self.record).faults_from_ns = self.control.now_ns();
        let has_long_records = clients.iter().any(|workload| workload.long_one_in > 0);
        let mut clients = self.spawn_clients(&clients);
        clients.extend(ledger);
        clients.push(self.spawn_auditor());
        if revocations::are_configured(&self.cluster.shape().config) {
            clients.push(self.spawn_revocations());
        }
        let tenants = self.has_tenants.then(|| self.spawn_tenants());
        let eraser = self.has_eraser.then(|| self.spawn_eraser());
        if self.has_extended_readers {
            clients.push(self.spawn_extended_readers(has_long_records));
        }
        let subscribers = self.has_subscribers.then(|| self.spawn_subscribers());
        if self.inject_faults(nemeses, fault_phase).await
            && self.recover(clients, recovery_phase).await
            && self.finish(tenants, tenants::FINISHES_WITHIN).await
            && self.finish(eraser, erasure::FINISHES_WITHIN).await
            && self.finish(subscribers, FINISHES_WITHIN + STOPS_WITHIN).await
            && self.check_the_end(&mut manager).await
        {
            watch.abort();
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
        if !self.begins_restorable_period().await {
            return false;
        }
        // A group without a complete backup can't be restored.
        self.loss != Some(Loss::AllNodesUnderLoad) || self.leaves_nothing_behind().await
    }

    /// Ages the data, and starts the ledger, if the scenario has one.
    async fn spawn_ledger(&self) -> Result<Option<JoinHandle<()>>, ledger::Failure> {
        if !self.has_ledger {
            return Ok(None);
        }
        let mut ledger = Ledger::new(self.cluster.clone(), self.transport());
        ledger.age_data().await?;
        Ok(Some(self.spawn_checked("ledger", ledger.run(self.state.clone()))))
    }

    async fn measure_costs(&self) {
        let (cluster, clock) = (self.cluster.clone(), self.plain_transport());
        let measuring = self.spawn_checked("costs", async move { costs::measure(&cluster, &clock).await });
        measuring.await.expect("the host of the clients stays up");
    }

    fn spawn_auditor(&self) -> JoinHandle<()> {
        let streams_from_ns = lock(&self.record).streams_from_ns;
        let run = audit::run(
            self.cluster.clone(),
            self.register(self.plain_transport()),
            self.state.clone(),
            streams_from_ns,
        );
        self.control.spawn_on(self.cluster.clients()[0], "auditor", run)
    }

    fn spawn_revocations(&self) -> JoinHandle<()> {
        let transport = self.register(self.plain_transport());
        let revocations = Revocations::new(self.cluster.clone(), transport, self.state.clone());
        self.spawn_checked("revocations", revocations.run())
    }

    fn spawn_tenants(&self) -> JoinHandle<()> {
        // They count their requests and bytes.
        let transport = self.register(self.plain_transport().reporting_errors());
        let tenants = Tenants::new(self.cluster.clone(), transport);
        self.spawn_checked("tenants", tenants.run(self.state.clone()))
    }

    fn spawn_eraser(&self) -> JoinHandle<()> {
        let run = erasure::run(self.cluster.clone(), self.transport(), self.state.clone());
        self.spawn_checked("eraser", run)
    }

    fn spawn_extended_readers(&self, has_long_records: bool) -> JoinHandle<()> {
        let readers = ExtendedReaders::new(self.cluster.clone(), self.transport(), has_long_records);
        let (state, record) = (self.state.clone(), self.record.clone());
        self.spawn_checked("extended readers", async move {
            let counts = readers.run(state).await?;
            lock(&record).extended_reads = counts;
            Ok(())
        })
    }

    fn spawn_subscribers(&self) -> JoinHandle<()> {
        let run = subscribers::run(
            self.cluster.clone(),
            self.transport(),
            self.state.clone(),
            DEADLINE,
            self.checks_attempts,
        );
        let record = self.record.clone();
        self.spawn_checked("subscribers", async move {
            let report = run.await;
            lock(&record).subscribers = report;
            Ok(())
        })
    }

    /// Starts a client that checks its own responses.
    fn spawn_checked(
        &self,
        name: &'static str,
        client: impl Future<Output = Result<(), ledger::Failure>> + Send + 'static,
    ) -> JoinHandle<()> {
        let (control, record) = (self.control.clone(), self.record.clone());
        self.control.spawn_on(self.cluster.clients()[0], name, async move {
            if let Err((property, because)) = client.await {
                lock(&record).fail(property, because, control.now_ns());
            }
        })
    }

    fn plain_transport(&self) -> SimTransport {
        SimTransport::new(&self.control, &self.cluster)
    }

    /// A transport with the variations of the scenario.
    fn varied_transport(&self) -> SimTransport {
        let record = lock(&self.record);
        self.plain_transport()
            .varied(record.transports.len(), self.varies_requests, self.cues.clone())
            .batching(record.batches.clone())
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

    /// The fault phase; whether the cluster could be restored, if the scenario loses it.
    async fn inject_faults(&self, nemeses: Vec<Box<dyn Nemesis>>, lasts: Duration) -> bool {
        let spawn = |(number, nemesis)| self.spawn_nemesis(number, nemesis);
        let nemeses: Vec<JoinHandle<()>> = (0..).zip(nemeses).map(spawn).collect();
        let checks = self.spawn_backup_checks(lasts);
        self.cluster.sleep(lasts).await;
        nemeses.iter().for_each(JoinHandle::abort);
        lock(&self.record).faults_to_ns = self.control.now_ns();
        if let Some((requests, restores)) = checks {
            requests.abort();
            restores.await.expect("the host of the clients stays up");
        }
        match self.loss {
            Some(Loss::AllNodesUnderLoad) => self.lose_and_restore(None).await,
            Some(Loss::WrongTime) => self.restore_to_two_times(lasts).await,
            _ => true,
        }
    }

    /// The recovery phase: heals everything, and lets the clients go on for a while. Whether they ended.
    async fn recover(&self, clients: Vec<JoinHandle<()>>, lasts: Duration) -> bool {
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
        if converged {
            let took = Duration::from_nanos(self.control.now_ns() - healed_ns);
            lock(&self.record).converged_after = Some(took);
        }
        self.reconnect();
        self.recorder.begin_recovery();
        lock(&self.record).transfers = cluster.transfers();
        cluster.sleep(lasts).await;
        state.stop();
        lock(&self.record).states.iter().for_each(RunState::stop);
        self.finish(clients, STOPS_WITHIN).await
    }

    /// Waits for clients that were stopped; whether each ended in time.
    async fn finish(&self, clients: impl IntoIterator<Item = JoinHandle<()>>, within: Duration) -> bool {
        for client in clients {
            if rt::timeout(within, client).await.is_err() {
                return self.fail("client-termination", "a client did not finish after it was stopped");
            }
        }
        true
    }

    /// Reads everything once more, and looks at what is left behind. Whether the cluster is healthy, also after the loss of the scenario.
    async fn check_the_end(&self, manager: &mut Client) -> bool {
        // First, because reads cause repairs, too.
        self.await_scrubbing().await;
        workload::final_reads(manager, &self.state).await;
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
            self.cluster.check_chunks().await;
            // A loss that is still to come must find data in the journals, and stopped nodes may leave no quorum.
            let has_ended = matches!(self.loss, None | Some(Loss::AllNodesUnderLoad | Loss::WrongTime));
            if has_ended && !self.cluster.has_reported_divergence() {
                self.await_maintenance().await;
            }
        }
        // A short run may not have looked before.
        self.cluster.check_durability().await;
        self.check_exits();
        self.check_rights();
        is_healthy
            && match self.loss {
                None | Some(Loss::AllNodesUnderLoad | Loss::WrongTime) => true,
                Some(Loss::MajorityOfDisks) => self.damage_majority(manager).await,
                Some(Loss::AllNodes | Loss::AllNodesAndTwoRestores) => self.lose_all_nodes(manager).await,
            }
    }

    fn client(&self, id: u32) -> Client {
        self.client_with(id, self.varied_transport())
    }

    fn client_with(&self, id: u32, transport: SimTransport) -> Client {
        let transport: Arc<dyn Transport> = self.register(transport);
        Client::new(id, transport, self.recorder.clone(), DEADLINE)
    }

    /// A client and its stop signal, which is its own if it stops after a number of calls.
    fn client_and_state(&self, id: u32) -> (Client, RunState) {
        if self.calls == 0 {
            return (self.client(id), self.state.clone());
        }
        let state = self.state.with_own_stop();
        lock(&self.record).states.push(state.clone());
        let transport = self.varied_transport().for_calls(self.calls, &state);
        (self.client_with(id, transport), state)
    }

    fn spawn_clients(&self, workloads: &[Workload]) -> Vec<JoinHandle<()>> {
        let each = workloads
            .iter()
            .flat_map(|workload| (0..workload.clients).map(move |_| workload));
        let spawn = |(id, workload): (u32, &Workload)| {
            let ((client, state), workload) = (self.client_and_state(id), workload.clone());
            let rng = Box::new(self.control.rng().stream(&format!("client-{id}")));
            let hosts = self.cluster.clients();
            let host = hosts[id as usize % hosts.len()];
            self.control
                .spawn_on(host, "client", async move { workload.run(client, state, rng).await })
        };
        (1..).zip(each).map(spawn).collect()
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
                injection.fault = nemesis.aim(injection.fault, &cluster, &state).await;
                // What was written and not synced shows now; afterwards no node may know what is committed. A crash alone loses nothing
                // on a disk.
                if matches!(injection.fault, Fault::PowerLoss(_) | Fault::LoseZone(_)) {
                    cluster.check_durability().await;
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
        lock(&self.record).fail(property, because.into(), self.control.now_ns());
        false
    }
}
