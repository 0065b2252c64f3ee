//! Clients of the read extensions, which check their own responses while writers append, trim, fork, delete and recreate their streams.
//!
//! All of them report to one set of [`observations`], in which no two responses may contradict each other. That holds whatever the
//! outcome of a write was, so the checks go on across restores and forced recoveries.
//!
//! | property | meaning |
//! |---|---|
//! | `resumption-safety` | a protected reader never receives data of two incarnations, and gets 412 only after a deletion or a rollback |
//! | `pagination-completeness` | backward pages have the requested size, and concatenate to the forward read |
//! | `commit-time-stability` | a message has the same commit time in every response, and times do not decrease within a stream |
//! | `since-completeness` | `since` starts at the first record that is recent enough |
//! | `follow-exactly-once` | `/v1/follow` delivers every matching stream without gaps or duplicates, across reconnections |
//! | `state-offsets` | every kind of read gives a State Protocol event the end of its append, below every root |
//! | `create-on-append-idempotence` | the appends of producers that race to create a stream are stored exactly once |
//! | `stream-ending` | a stream with an idle timeout always ends, with the right reason, and is never abandoned early |
//! | `create-close-at-most-once` | a repeat by the server neither revives a deleted stream nor closes or deletes a recreated one |
//! | `import-fidelity` | a stream that is created at an offset behaves as a trimmed one |
//! | `one-answer-per-response` | a rank has one owner, a fenced attempt neither begins nor closes, a closed or forked stream is never discarded, and an answer is that of one attempt |
//! | `fork-start` | with `fork_start`, wakes list all of a fork's own data, and none that it inherits |
//! | `fence-monotonicity` | the fences of a subscription increase, also across its recreation and a restore |
//! | `batch-order` | the items of one stream in `POST /v1/append` run in order, and each has one result whatever `wait_ms` is |

mod attempt_model;
mod attempts;
mod batch_order;
mod client;
mod clocks;
mod creators;
mod ending_model;
mod endings;
mod follow;
mod fork_start;
mod imports;
mod observations;
mod pages;
mod records;
mod repeats;
mod resumption;
mod state_events;
mod subscription;
mod times;
mod violation;
mod writer;

use std::ops::Range;
use std::sync::Arc;

use async_trait::async_trait;
use futures_util::future::{BoxFuture, FutureExt, try_join, try_join_all};
use jepsen::workload::RunState;
use node::stream::LOG_FORMAT;
use sim::actor::{Actor, Violation};
use sim::cluster::Cluster;

use self::client::{Client, SharedObservations};
use self::records::{PERMANENT, is_json};
use self::violation::{
    BATCH_ORDER, CREATION, CheckError, CheckResult, ENDING, FOLLOW, FORK_START, IMPORT, ONE_ANSWER, PAGES, RESUMPTION,
    SINCE, STATE_OFFSETS, TIMES,
};
use crate::execution::{Context, Feature};
use crate::liveness::Needs;
use crate::transport::SimTransport;

pub(crate) static FEATURE: Feature = Feature {
    waiters: 50,
    connections: 90,
    forks: true,
    ..Feature::new("extended readers", |context| {
        Box::new(ExtendedReaders {
            cluster: context.cluster.clone(),
            transport: context.transport(),
            observations: SharedObservations::default(),
            context,
        })
    })
};

/// What a client does in each of its turns.
enum Role {
    Writer,
    Pager,
    Resumer(Option<resumption::Reader>),
    Follower(Option<subscription::Subscription>),
    Creators,
    StateEvents,
    Responder(Option<endings::Responder>),
    Importer(Vec<imports::Import>),
    Attempts,
    Brancher(fork_start::Brancher),
    Batcher,
    /// With its rival.
    Repeater(Box<Client>),
}

type Check = fn(&mut Client) -> BoxFuture<'_, CheckResult>;

/// The checks that must be conclusive after the run, with their properties.
const FINAL_CHECKS: [(&str, Check); 10] = [
    (SINCE, |client| client.check_new_time().boxed()),
    (RESUMPTION, |client| client.check_every_protection().boxed()),
    (FOLLOW, |client| client.follow_conclusively().boxed()),
    (CREATION, |client| client.race_to_create().boxed()),
    (STATE_OFFSETS, |client| client.check_state_events().boxed()),
    (ENDING, |client| client.check_all_end().boxed()),
    (IMPORT, |client| client.import_conclusively().boxed()),
    (ONE_ANSWER, |client| client.race_attempts().boxed()),
    (FORK_START, |client| client.branch_conclusively().boxed()),
    (BATCH_ORDER, |client| client.check_batch_order(false).boxed()),
];

/// See the [module](self).
struct ExtendedReaders {
    context: Context,
    cluster: Cluster,
    transport: Arc<SimTransport>,
    observations: SharedObservations,
}

#[async_trait(?Send)]
impl Actor for ExtendedReaders {
    /// Runs all clients until the run is stopped.
    async fn run(&mut self) -> Result<(), Violation> {
        let state = &self.context.state;
        let roles = [
            (Role::Writer, 20..300),
            (Role::Writer, 20..300),
            (Role::Pager, 100..900),
            (Role::Resumer(None), 20..700),
            (Role::Resumer(None), 20..700),
            (Role::Follower(None), 0..400),
            (Role::Creators, 500..4000),
            (Role::StateEvents, 200..1500),
            (Role::Responder(None), 50..500),
            (Role::Repeater(Box::new(self.client("rival"))), 20..400),
            (Role::Importer(Vec::new()), 100..900),
            (Role::Attempts, 500..3000),
            (Role::Brancher(fork_start::Brancher::default()), 500..3000),
            (Role::Batcher, 1000..5000),
        ];
        let clients = roles.into_iter().enumerate();
        let turns = clients.map(|(number, (role, pause_ms))| self.take_turns(number, role, pause_ms, state));
        let observer = self.client("observer");
        try_join(try_join_all(turns), observer.watch_outages(state).map(Ok)).await?;
        Ok(())
    }

    /// Each check must be conclusive.
    async fn finish(&mut self) -> Result<(), Violation> {
        // First, because it creates the streams that the other checks read.
        self.conclude(PAGES, |client| read_all_pages(client).boxed()).await?;
        let checks = FINAL_CHECKS.map(|(property, check)| self.conclude(property, check));
        let nodes = self.context.state.present_nodes().into_iter();
        let running = nodes.filter(|node| self.cluster.node(*node).is_some());
        let times = running.map(|node| self.conclude(TIMES, move |client| read_all_times(client, node).boxed()));
        try_join(try_join_all(checks), try_join_all(times)).await?;
        let observations = self.observations.lock();
        observations.check_times(&clocks::Clocks::of(&self.cluster))?;
        self.context.cover(|coverage| {
            coverage.rejected_resumptions = observations.counts.rejected_resumptions;
            coverage.pages = observations.counts.pages;
            coverage.timed_records = observations.counts.timed_records;
            coverage.followed_records = observations.counts.followed_records;
        });
        Ok(())
    }
}

impl ExtendedReaders {
    fn client(&self, name: &str) -> Client {
        let rng = self.cluster.random_stream(&format!("extended reads: {name}"));
        Client::new(
            self.cluster.clone(),
            self.transport.clone(),
            self.observations.clone(),
            rng,
        )
    }

    async fn take_turns(
        &self,
        number: usize,
        mut role: Role,
        pause_ms: Range<u64>,
        state: &RunState,
    ) -> Result<(), Violation> {
        let mut client = self.client(&number.to_string());
        while !state.is_stopped() {
            let turn: BoxFuture<'_, CheckResult> = match &mut role {
                // The corruption of a record that spans several sectors could look like a torn write.
                Role::Writer => client.write(self.context.has_long_records()).boxed(),
                Role::Pager => client.read_pages_and_since().boxed(),
                Role::Resumer(reader) => client.resume_any(reader).boxed(),
                Role::Follower(subscription) => client.follow_any(subscription).boxed(),
                Role::Creators => client.race_to_create().boxed(),
                Role::StateEvents => client.check_state_events().boxed(),
                Role::Responder(responder) => client.respond(responder).boxed(),
                Role::Importer(imports) => client.import_any(imports).boxed(),
                Role::Attempts => client.race_attempts().boxed(),
                Role::Brancher(brancher) => client.branch(brancher).boxed(),
                Role::Batcher => client.check_batch_order(true).boxed(),
                Role::Repeater(rival) => client.race_with_repeats(rival).boxed(),
            };
            // The transport judges whether a request that has interrupted the turn was allowed to fail.
            if let Err(CheckError::Violation(violation)) = turn.await {
                return Err(violation);
            }
            client.pause(pause_ms.clone()).await;
        }
        Ok(())
    }

    async fn conclude(
        &self,
        property: &'static str,
        check: impl Fn(&mut Client) -> BoxFuture<'_, CheckResult>,
    ) -> Result<(), Violation> {
        let (mut client, mut attempts) = (self.client(property), self.context.attempts());
        loop {
            let (reason, needs) = match check(&mut client).await {
                Ok(()) => return Ok(()),
                Err(CheckError::Violation(violation)) => return Err(violation),
                Err(CheckError::Interrupted(reason)) => (reason, Needs::SERVICE),
                Err(CheckError::UpgradeUnfinished(reason)) => (reason, Needs::SERVICE.with_log_format(LOG_FORMAT)),
            };
            let failure = Violation::new(property, format!("on a healthy cluster: {reason}"));
            if !attempts.retry(needs, failure).await? {
                return Ok(());
            }
        }
    }
}

async fn read_all_times(client: &mut Client, node: usize) -> CheckResult {
    for stream in PERMANENT.into_iter().filter(|stream| is_json(stream)) {
        client.read_forward(node, stream, 0, None).await?;
    }
    Ok(())
}

async fn read_all_pages(client: &mut Client) -> CheckResult {
    for stream in PERMANENT {
        client.append_conclusively(stream).await?;
        client.read_pages(stream).await?;
    }
    Ok(())
}
