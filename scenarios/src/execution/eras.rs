//! Eras: the parts of a run between its rollbacks, which are restores and forced recoveries.
//!
//! The checkers assume that no acknowledged write is lost. So each era has new clients with streams of their own, and
//! the history of the run omits what earlier clients do after their era. Those go on for a while, to use the restored
//! streams.

use std::sync::Arc;
use std::time::Duration;

use jepsen::client::Client;
use jepsen::history::Recorder;
use jepsen::transport::Transport;
use jepsen::workload::{self, RunState, Workload};
use rand::RngExt;
use rand::seq::IndexedRandom;

use super::{DEADLINE, Execution, LOOK, STOPS_WITHIN, lock};

/// How long the clients of an era go on beside those of the next.
const OVERLAP: Duration = Duration::from_secs(3);

/// How many clients always go on in the recovery phase.
const CLIENTS_MIN: usize = 4;

/// The id of the client that reads the streams of earlier eras. No workload has it.
const LATE_READER: u32 = 9999;

impl Execution {
    /// Starts the clients of each era. It never returns.
    pub(super) async fn run_eras(&self, manager: &mut Client, workloads: &[Workload]) {
        self.spawn_clients(0, workloads);
        for era in 1..usize::MAX {
            while self.cluster.rollbacks().len() < era {
                self.cluster.sleep(LOOK).await;
            }
            manager.recorder = manager.recorder.next_era(self.cluster.rollbacks()[era - 1].at_ns);
            lock(&self.record).recorders.push(manager.recorder.clone());
            while !workload::create_streams(manager, &self.state.in_era(era)).await {}
            let earlier = lock(&self.record).states.clone();
            self.spawn_clients(era, workloads);
            self.cluster.sleep(OVERLAP).await;
            earlier.iter().for_each(RunState::stop);
        }
    }

    fn spawn_clients(&self, era: usize, workloads: &[Workload]) {
        let each = workloads.iter().flat_map(|it| (0..it.clients).map(move |_| it));
        let first_id = (era * each.clone().count()) as u32 + 1;
        for (id, workload) in (first_id..).zip(each.cloned()) {
            let state = self.state.in_era(era);
            lock(&self.record).states.push(state.clone());
            let transport = match self.calls {
                0 => self.varied_transport(),
                calls => self.varied_transport().for_calls(calls, &state),
            };
            let client = Client::new(id, self.register(transport), self.recorder(), DEADLINE);
            let rng = Box::new(self.control.rng().stream(&format!("client-{id}")));
            let hosts = self.cluster.clients();
            let run = async move { workload.run(client, state, rng).await };
            let task = self.control.spawn_on(hosts[id as usize % hosts.len()], "client", run);
            lock(&self.record).clients.push(task);
        }
        lock(&self.record).era = era;
    }

    /// Stops half of the clients of a busy run. A healthy cluster serves far more requests than one with faults, and they
    /// reveal less.
    pub(super) fn thin_out_clients(&self) {
        let (record, mut rng) = (lock(&self.record), self.cluster.random_stream("recovery"));
        let running = record.states.iter().filter(|state| !state.is_stopped());
        let further = running.skip(CLIENTS_MIN);
        further.filter(|_| rng.random_bool(0.5)).for_each(RunState::stop);
    }

    /// The recorder of the present era.
    pub(super) fn recorder(&self) -> Recorder {
        lock(&self.record).recorders.last().expect("a run has an era").clone()
    }

    /// Waits until the clients of the last era run.
    pub(super) async fn await_last_era(&self) {
        let pending = |cluster: &sim::cluster::Cluster| {
            (lock(&self.record).era < cluster.rollbacks().len()).then(|| "no stream can be created".to_owned())
        };
        self.completes("restore-completion", pending, STOPS_WITHIN, LOOK).await;
    }

    /// Reads the streams of the last era on every node.
    pub(super) async fn final_reads(&self, manager: &mut Client) {
        let state = self.state.in_era(lock(&self.record).era);
        workload::final_reads(manager, &state).await;
    }

    /// Reads the streams of each earlier era on one node. Whatever they have lost, no request may fail.
    pub(super) async fn read_earlier_eras(&self) {
        let (recorders, mut rng) = (lock(&self.record).recorders.clone(), self.cluster.random_stream("eras"));
        for (era, recorder) in recorders.into_iter().enumerate().rev().skip(1) {
            let state = RunState::new(self.state.nodes, self.state.streams).in_era(era);
            let chosen = self.state.present_nodes().choose(&mut rng).copied();
            let others = (0..state.nodes).filter(|node| Some(*node) != chosen);
            others.for_each(|node| state.remove_node(node));
            let transport: Arc<dyn Transport> = self.transport();
            workload::final_reads(&mut Client::new(LATE_READER, transport, recorder, DEADLINE), &state).await;
        }
    }
}
