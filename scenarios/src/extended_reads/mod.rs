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
//! | `producer-eviction` | a full stream forgets only the producers that it may, and stores no retry twice |

mod attempt_model;
mod attempts;
mod batch_order;
mod client;
mod clocks;
mod creators;
mod ending_model;
mod endings;
mod evictions;
mod follow;
mod followed;
mod fork_start;
mod imports;
mod observations;
mod pages;
mod records;
mod repeats;
mod resumption;
mod state_events;
mod times;
mod violation;
mod writer;

use std::ops::Range;

use async_trait::async_trait;
use futures_util::future::{FutureExt, LocalBoxFuture, try_join, try_join_all};
use sim::actor::{Actor, Violation};

use self::client::Client;
use self::fork_start::Brancher;
use self::records::{PERMANENT, is_json};
use self::violation::{
    BATCH_ORDER, CREATION, CheckError, CheckResult, ENDING, EVICTION, FOLLOW, FORK_START, IMPORT, ONE_ANSWER, PAGES,
    RESUMPTION, SINCE, STATE_OFFSETS, TIMES,
};
use crate::execution::{Context, Feature};
use crate::liveness::Needs;

pub(crate) static FEATURE: Feature = Feature {
    waiters: 50,
    connections: 90,
    forks: true,
    ..Feature::new("extended readers", |context| {
        let observer = Client::new(&context);
        Box::new(ExtendedReaders { context, observer })
    })
};

type Check = fn(&mut Client) -> LocalBoxFuture<'_, CheckResult>;

/// The checks that must be conclusive after the run, with their properties.
const FINAL_CHECKS: [(&str, Check); 11] = [
    (SINCE, |client| client.check_new_time().boxed_local()),
    (RESUMPTION, |client| client.check_every_protection().boxed_local()),
    (FOLLOW, |client| client.follow_conclusively().boxed_local()),
    (CREATION, |client| client.race_to_create().boxed_local()),
    (STATE_OFFSETS, |client| client.check_state_events().boxed_local()),
    (ENDING, |client| client.check_all_end().boxed_local()),
    (IMPORT, |client| client.import_conclusively().boxed_local()),
    (ONE_ANSWER, |client| client.race_attempts().boxed_local()),
    (FORK_START, |client| client.branch_conclusively().boxed_local()),
    (BATCH_ORDER, |client| client.check_batch_order(false).boxed_local()),
    (EVICTION, |client| client.exceed_producer_limit(false).boxed_local()),
];

/// See the [module](self).
struct ExtendedReaders {
    context: Context,
    observer: Client,
}

#[async_trait(?Send)]
impl Actor for ExtendedReaders {
    /// Runs all clients until the run is stopped.
    async fn run(&mut self) -> Result<(), Violation> {
        // The corruption of a record that spans several sectors could look like a torn write.
        let has_long_records = self.context.has_long_records();
        // What clients keep between their turns.
        let (mut reader, mut other_reader, mut subscription, mut responder) = (None, None, None, None);
        let (mut rival, mut imports, mut brancher) = (self.client("rival"), Vec::new(), Brancher::default());
        let clients = [
            self.take_turns(0, 20..300, async |it| it.write(has_long_records).await),
            self.take_turns(1, 20..300, async |it| it.write(has_long_records).await),
            self.take_turns(2, 100..900, Client::read_pages_and_since),
            self.take_turns(3, 20..700, async |it| it.resume_any(&mut reader).await),
            self.take_turns(4, 20..700, async |it| it.resume_any(&mut other_reader).await),
            self.take_turns(5, 0..400, async |it| it.follow_any(&mut subscription).await),
            self.take_turns(6, 500..4000, Client::race_to_create),
            self.take_turns(7, 200..1500, Client::check_state_events),
            self.take_turns(8, 50..500, async |it| it.respond(&mut responder).await),
            self.take_turns(9, 20..400, async |it| it.race_with_repeats(&mut rival).await),
            self.take_turns(10, 100..900, async |it| it.import_any(&mut imports).await),
            self.take_turns(11, 500..3000, Client::race_attempts),
            self.take_turns(12, 500..3000, async |it| it.branch(&mut brancher).await),
            self.take_turns(13, 1000..5000, async |it| it.check_batch_order(true).await),
            self.take_turns(14, 4000..15000, async |it| it.exceed_producer_limit(false).await),
            self.take_turns(15, 4000..15000, async |it| it.exceed_producer_limit(true).await),
        ];
        let outages = self.observer.watch_outages(&self.context.state);
        try_join(try_join_all(clients), outages.map(Ok)).await?;
        Ok(())
    }

    /// Each check must be conclusive.
    async fn finish(&mut self) -> Result<(), Violation> {
        // First, because it creates the streams that the other checks read.
        self.conclude(PAGES, read_all_pages).await?;
        let checks = FINAL_CHECKS.map(|(property, check)| self.conclude(property, check));
        let nodes = self.context.state.present_nodes().into_iter();
        let running = nodes.filter(|node| self.context.cluster.node(*node).is_some());
        let times = running.map(|node| self.conclude(TIMES, async move |client| read_all_times(client, node).await));
        try_join(try_join_all(checks), try_join_all(times)).await?;
        let observations = self.observer.observations();
        observations.check_times(&clocks::Clocks::of(&self.context.cluster))?;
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
        self.observer.companion(&format!("extended reads: {name}"))
    }

    /// A client that does the same in each of its turns, until the run is stopped.
    fn take_turns<'a>(
        &'a self,
        number: usize,
        pause_ms: Range<u64>,
        mut turn: impl AsyncFnMut(&mut Client) -> CheckResult + 'a,
    ) -> LocalBoxFuture<'a, Result<(), Violation>> {
        let mut client = self.client(&number.to_string());
        Box::pin(async move {
            while !self.context.state.is_stopped() {
                // The transport judges whether a request that has interrupted the turn was allowed to fail.
                if let Err(CheckError::Violation(violation)) = turn(&mut client).await {
                    return Err(violation);
                }
                client.pause(pause_ms.clone()).await;
            }
            Ok(())
        })
    }

    async fn conclude(
        &self,
        property: &'static str,
        check: impl AsyncFn(&mut Client) -> CheckResult,
    ) -> Result<(), Violation> {
        let (mut client, mut attempts) = (self.client(property), self.context.attempts());
        loop {
            let reason = match check(&mut client).await {
                Ok(()) => return Ok(()),
                Err(CheckError::Violation(violation)) => return Err(violation),
                Err(CheckError::Interrupted(reason)) => reason,
            };
            let failure = Violation::new(property, format!("on a healthy cluster: {reason}"));
            if !attempts.retry(Needs::SERVICE, failure).await? {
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
