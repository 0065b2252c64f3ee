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
use sim::cluster::{Cluster, Exemption};

use self::client::{Client, SharedObservations};
use self::records::{PERMANENT, is_json};
use self::violation::{
    BATCH_ORDER, CREATION, CheckError, CheckResult, ENDING, FOLLOW, FORK_START, IMPORT, ONE_ANSWER, PAGES, RESUMPTION,
    SINCE, STATE_OFFSETS, TIMES,
};
use crate::actor::Feature;
use crate::execution::Context;
use crate::transport::SimTransport;

/// How often a check is tried on a cluster without faults: a connection may have died during the faults.
const ATTEMPTS: usize = 3;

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

/// The checks after the run.
#[derive(Clone, Copy)]
enum FinalCheck {
    Times(usize),
    Pages,
    Since,
    Resumption,
    Follow,
    Creation,
    StateOffsets,
    Endings,
    Import,
    Attempts,
    ForkStart,
    BatchOrder,
}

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
        // Otherwise the cluster has not converged, which is reported.
        if self.cluster.unfinished_operation().is_none() {
            self.check_at_end(&self.context.state).await?;
        }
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
            match turn.await {
                Ok(()) => {}
                Err(CheckError::Violation(failure)) => return Err(failure),
                Err(_) => self.cluster.exempt(Exemption::ReadCheckInterrupted),
            }
            client.pause(pause_ms.clone()).await;
        }
        Ok(())
    }

    async fn check_at_end(&self, state: &RunState) -> Result<(), Violation> {
        let running = state.present_nodes().into_iter();
        let running = running.filter(|node| self.cluster.node(*node).is_some());
        // First, because it creates the streams that the other checks read.
        self.conclude(FinalCheck::Pages).await?;
        let checks = [
            FinalCheck::Since,
            FinalCheck::Resumption,
            FinalCheck::Follow,
            FinalCheck::Creation,
            FinalCheck::StateOffsets,
            FinalCheck::Endings,
            FinalCheck::Import,
            FinalCheck::Attempts,
            FinalCheck::ForkStart,
            FinalCheck::BatchOrder,
        ];
        let checks = checks.into_iter().chain(running.map(FinalCheck::Times));
        try_join_all(checks.map(|check| self.conclude(check))).await.map(drop)
    }

    async fn conclude(&self, check: FinalCheck) -> Result<(), Violation> {
        let property = match check {
            FinalCheck::Times(_) => TIMES,
            FinalCheck::Pages => PAGES,
            FinalCheck::Since => SINCE,
            FinalCheck::Resumption => RESUMPTION,
            FinalCheck::Follow => FOLLOW,
            FinalCheck::Creation => CREATION,
            FinalCheck::StateOffsets => STATE_OFFSETS,
            FinalCheck::Endings => ENDING,
            FinalCheck::Import => IMPORT,
            FinalCheck::Attempts => ONE_ANSWER,
            FinalCheck::ForkStart => FORK_START,
            FinalCheck::BatchOrder => BATCH_ORDER,
        };
        let mut client = self.client(property);
        let mut attempt = 1;
        loop {
            match final_check(&mut client, check).await {
                Ok(()) => return Ok(()),
                Err(CheckError::Violation(failure)) => return Err(failure),
                Err(CheckError::UpgradeUnfinished(_)) if self.cluster.log_format() < LOG_FORMAT => {
                    self.cluster.exempt(Exemption::ReadCheckDuringUpgrade);
                    return Ok(());
                }
                Err(_) if attempt < ATTEMPTS => attempt += 1,
                Err(CheckError::Interrupted(reason) | CheckError::UpgradeUnfinished(reason)) => {
                    return Err(Violation::new(property, format!("on a healthy cluster: {reason}")));
                }
            }
        }
    }
}

async fn final_check(client: &mut Client, check: FinalCheck) -> CheckResult {
    match check {
        FinalCheck::Times(node) => {
            for stream in PERMANENT.into_iter().filter(|stream| is_json(stream)) {
                client.read_forward(node, stream, 0, None).await?;
            }
            Ok(())
        }
        FinalCheck::Pages => {
            for stream in PERMANENT {
                client.append_conclusively(stream).await?;
                client.read_pages(stream).await?;
            }
            Ok(())
        }
        FinalCheck::Since => client.check_new_time().await,
        FinalCheck::Resumption => client.check_every_protection().await,
        FinalCheck::Follow => client.follow_conclusively().await,
        FinalCheck::Creation => client.race_to_create().await,
        FinalCheck::StateOffsets => client.check_state_events().await,
        FinalCheck::Endings => client.check_all_end().await,
        FinalCheck::Import => client.import_conclusively().await,
        FinalCheck::Attempts => client.race_attempts().await,
        FinalCheck::ForkStart => client.branch_conclusively().await,
        FinalCheck::BatchOrder => client.check_batch_order(false).await,
    }
}
