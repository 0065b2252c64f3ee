//! Clients of a run: which workloads there are, and their life from the first stream to the final reads.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{join_all, try_join};
use jepsen::client::Client;
use jepsen::history::{History, Recorder};
use jepsen::subscriptions::{self, Subscribers};
use jepsen::transport::Transport;
use jepsen::workload::{
    self, RunState, Workload, appenders, bucket_churn, closers, conditional, expiring_streams, fenced_producers,
    forkers, heads, local_readers, model_clients, pipelined_producers, producers, readers, recreating_snapshotters,
    recreators, retention, sequenced, snapshotters, tailers,
};
use rand::SeedableRng;
use rand_chacha::ChaCha8Rng;

/// Streams of each family. More would share the calls: fewer races on each, and faster checks.
const STREAMS: u32 = 6;

/// Clients of longer runs pause longer, so that the number of calls stays the same.
const FULL_PACE: Duration = Duration::from_secs(10 * 60);

/// What every server of the protocol supports.
pub(super) fn of_the_protocol() -> Vec<Workload> {
    vec![
        appenders(4),
        producers(3),
        fenced_producers(3),
        readers(4),
        tailers(3),
        heads(2),
        closers(3),
        sequenced(2),
        recreators(3),
        pipelined_producers(2),
    ]
}

/// The same, and what Holdfast offers beyond it.
pub(super) fn of_holdfast() -> Vec<Workload> {
    let extensions = [
        local_readers(2),
        conditional(2),
        expiring_streams(3),
        forkers(3),
        retention(3),
        snapshotters(2),
        recreating_snapshotters(2),
        bucket_churn(2),
        model_clients(3),
    ];
    of_the_protocol().into_iter().chain(extensions).collect()
}

/// The clients of a run.
pub(super) struct Clients {
    pub(super) transport: Arc<dyn Transport>,
    pub(super) recorder: Recorder,
    pub(super) state: RunState,
    pub(super) workloads: Vec<Workload>,
    /// How long a client waits for an answer.
    pub(super) deadline: Duration,
    /// See [`Client::numbers_anew`].
    pub(super) numbers_anew: bool,
    pub(super) seed: u64,
}

impl Clients {
    /// Clients of a cluster with this number of nodes.
    pub(super) fn new(transport: Arc<dyn Transport>, nodes: usize, workloads: Vec<Workload>, seed: u64) -> Self {
        Self {
            transport,
            recorder: Recorder::new(true),
            state: RunState::new(nodes, STREAMS),
            workloads,
            deadline: Duration::from_secs(5),
            numbers_anew: false,
            seed,
        }
    }

    /// Makes clients of a long run slower.
    pub(super) fn pace(&mut self, lasts: Duration) {
        let factor = lasts.as_secs_f64() / FULL_PACE.as_secs_f64();
        for workload in self.workloads.iter_mut().filter(|_| factor > 1.0) {
            workload.think = workload.think.start.mul_f64(factor)..workload.think.end.mul_f64(factor);
        }
    }

    /// The subscription workload for a run of this length. It has its own history, and shares the stop signal.
    pub(super) fn subscribers(&self, webhook_url: &str, lasts: Duration) -> Subscribers {
        let options = subscriptions::Options {
            webhook_url: Some(webhook_url.to_owned()),
            deadline: self.deadline,
            pace: lasts.div_duration_f64(FULL_PACE).ceil() as u32,
        };
        // The other clients have the streams from 1 on.
        let rng = Box::new(ChaCha8Rng::seed_from_u64(self.seed));
        Subscribers::new(Arc::clone(&self.transport), self.state.clone(), rng, options)
    }

    fn client(&self, id: u32) -> Client {
        let mut client = Client::new(id, Arc::clone(&self.transport), self.recorder.clone(), self.deadline);
        client.numbers_anew = self.numbers_anew;
        client
    }

    /// The workload of each client, in the order of their numbers from 1 on.
    pub(super) fn each(&self) -> impl Iterator<Item = &Workload> {
        let each = |workload| std::iter::repeat_n(workload, Workload::clone(workload).clients as usize);
        self.workloads.iter().flat_map(each)
    }

    /// Creates the streams, lets all clients call during the phases, and reads everything at the end. The phases begin the recovery and stop
    /// the clients.
    ///
    /// # Errors
    /// If no stream can be created, or that of the phases.
    pub(super) async fn run(&self, phases: impl Future<Output = io::Result<()>>) -> io::Result<History> {
        let mut first_and_last = self.client(0);
        if !workload::create_streams(&mut first_and_last, &self.state).await {
            return Err(io::Error::other(
                "cannot create the test streams; check that the server is reachable and requires no token",
            ));
        }
        let clients = (1..).zip(self.each()).map(|(id, workload)| {
            let mut rng = ChaCha8Rng::seed_from_u64(self.seed);
            rng.set_stream(id.into());
            workload.run(self.client(id), self.state.clone(), Box::new(rng))
        });
        let clients = async {
            join_all(clients).await;
            Ok(())
        };
        try_join(phases, clients).await?;
        workload::final_reads(&mut first_and_last, &self.state).await;
        Ok(self.recorder.history())
    }
}
