//! Tiering worker: the leader of a group packs old bytes into objects, and commits where they are.
//!
//! One group after the other, one object after the other, so that appends lose little. Bytes are verified as for any
//! reader before they move, so damage is found before it spreads.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use net::rng::RngStream;
use net::rt::{self, Instant, Quantum};
use rand::RngExt;

use super::error::TieringError;
use super::garbage_collector::GarbageCollector;
use super::local_space::has_space_to_tier;
use crate::ids::GroupId;
use crate::objects::{ObjectBuilder, Put, Store, key_of, next_run, upload_timeout};
use crate::replication::{GroupView, Leader, ProposeError, TieringLimits};
use crate::service::{Service, expect_outcome};
use crate::stream::{Command, LOG_FORMAT_STORAGE, Op, Outcome, Tiered};

/// Streams that are looked up at once.
const STREAMS: Quantum = Quantum::new(2..=4096);

/// For how many rounds at least bytes that don't fill an object wait for more.
const ROUNDS_MIN: u32 = 12;

/// How long a command may take.
const DEADLINE: Duration = Duration::from_secs(10);

/// How long one group is worked on before the next has its turn.
pub(super) const TURN: Duration = Duration::from_secs(10);

/// Moves old bytes, compacts objects and collects garbage, until it is dropped.
pub(crate) async fn run_worker(service: Arc<Service>, store: Arc<Store>, mut rng: RngStream) {
    let every = service.config.cold.every;
    let mut led: BTreeMap<GroupId, (u64, GarbageCollector)> = BTreeMap::new();
    let mut more = false;
    loop {
        if !std::mem::take(&mut more) {
            rt::sleep(every.mul_f64(rng.random_range(0.8..1.2))).await;
        }
        for group in service.groups.ids() {
            let Some(term) = service.groups.leading_term(group).filter(|_| store.is_verified()) else {
                led.remove(&group);
                store.remove_report(group);
                continue;
            };
            let (led_in, collector) = led.entry(group).or_default();
            if *led_in != term {
                (*led_in, *collector) = (term, GarbageCollector::default());
            }
            let round = GroupRound {
                service: &service,
                store: &store,
                group,
                term,
            };
            // Compaction is due as often as garbage collection.
            let rewrites = collector.is_due(&service);
            let moved = async {
                let _turn = store.tiering_turn.lock().await;
                more |= round.run().await?;
                if rewrites {
                    round.compact().await?;
                }
                round.resolve_doubtful().await
            };
            if let Err(because) = moved.await {
                tracing::warn!(
                    group = group.0,
                    because = because.to_string(),
                    "tiering failed; will retry"
                );
            }
            collector.collect(&service, &store, group, term, TURN).await;
        }
    }
}

/// One round on one group.
pub struct GroupRound<'a> {
    pub service: &'a Arc<Service>,
    pub store: &'a Arc<Store>,
    pub group: GroupId,
    /// The term in which this node leads the group.
    pub term: u64,
}

impl GroupRound<'_> {
    /// Moves what exceeds a limit, as long as this node leads. Returns whether there is more.
    pub async fn run(&self) -> Result<bool, TieringError> {
        self.catch_up().await?;
        let began = Instant::now();
        let view = self.service.groups.view(self.group);
        let cold = &self.service.config.cold;
        let ms = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
        let local_groups = self
            .service
            .groups
            .ids()
            .filter(|group| self.service.groups.is_local(*group));
        let bounds = TieringLimits {
            age_ms: ms(cold.hot_age),
            stream_bytes: cold.hot_stream,
            group_bytes: cold.hot_group,
            journal_bytes: cold.hot_group.saturating_mul(local_groups.count() as u64),
            object_bytes: cold.object,
            max_wait_ms: ms((cold.hot_age / 2).max(cold.every.saturating_mul(ROUNDS_MIN))),
        };
        loop {
            let now_ms = self.service.groups.now_ms(self.group);
            let due = view.streams_to_tier(now_ms, bounds, STREAMS.get())?;
            if due.is_empty() || !has_space_to_tier(self.service).await {
                return Ok(false);
            }
            if began.elapsed() >= TURN {
                return Ok(true);
            }
            let builder = build(&view, due, cold.object).await?;
            // If nothing could move, it is damaged here or being deleted: the next round is soon enough.
            if builder.is_empty() {
                return Ok(false);
            }
            self.upload(builder).await?;
            if self.service.groups.leader(self.group) != Leader::ThisNode {
                return Ok(false);
            }
        }
    }

    /// Waits until all earlier commands about objects have been applied here, from this leader or another. Bytes looked
    /// up sooner may be in an object already, and would be packed a second time in other runs.
    pub(super) async fn catch_up(&self) -> Result<(), TieringError> {
        self.resolve_doubtful().await?;
        let leaders = &self.service.leaders;
        leaders.barrier(self.group, Instant::now() + DEADLINE).await?;
        Ok(())
    }

    /// Uploads an object, and commits where its runs are.
    pub async fn upload(&self, mut builder: ObjectBuilder) -> Result<(), TieringError> {
        if builder.is_empty() {
            return Ok(());
        }
        let Some(cluster) = self.store.cluster() else {
            return Err(TieringError::NoCluster);
        };
        let (reachable, has_objects) = (self.service.leaders.reachable(), self.service.groups.has_objects());
        if let Some(node) = self.service.membership.member_without_store(&reachable, has_objects) {
            return Err(TieringError::MemberWithoutStore(node));
        }
        if self.service.membership.log_format() >= LOG_FORMAT_STORAGE {
            builder = rt::blocking(move || builder.compressed()).await?;
        }
        let bytes = builder.bytes();
        let until = Instant::now() + upload_timeout(bytes);
        let (name, run_lists) = loop {
            let name = self.service.names.open(self.group, self.term);
            let name = name.ok_or(TieringError::LeadershipLost)?;
            let (packed, run_lists) = builder.packed(cluster, self.group, name.object, name.nonce);
            let key = key_of(cluster, self.group, name.object);
            match self.store.put(&key, &packed, until).await {
                Ok(Put::Stored) => break (name, run_lists),
                Ok(Put::Taken) => {
                    tracing::warn!(key, "object key already exists; retrying with the next key");
                    name.close();
                }
                Err(because) => {
                    name.close();
                    return Err(because.into());
                }
            }
        };
        // The rest would count as garbage, which compaction and erasure would rewrite for ever.
        debug_assert_eq!(
            run_lists.iter().flatten().map(|run| u64::from(run.len)).sum::<u64>(),
            bytes,
            "the runs of an object must cover its bytes"
        );
        for runs in run_lists {
            let moved = Tiered {
                object: name.object,
                bytes,
                runs,
            };
            match self.commit(moved).await {
                Ok(true) => {}
                Ok(false) => {
                    name.close();
                    return Err(TieringError::LeadershipLost);
                }
                // The name is doubtful from now on.
                Err(because) => return Err(because),
            }
        }
        name.close();
        Ok(())
    }

    /// Commits runs of an object; the answer resolves all names that were doubtful before. Returns whether the command
    /// counted.
    async fn commit(&self, moved: Tiered) -> Result<bool, TieringError> {
        let doubtful = self.service.names.doubtful(self.group, self.term);
        let command = Command::new(Tiered::placeholder_stream(), Op::Tiered(moved), Bytes::new());
        let deadline = Instant::now() + DEADLINE;
        match self.service.groups.propose(self.group, command, deadline).await {
            Ok(outcome) => {
                let is_valid = expect_outcome!(outcome, Outcome::Tiered { is_valid } => is_valid)?;
                self.service.names.resolve(self.group, &doubtful);
                Ok(is_valid)
            }
            Err(error @ ProposeError::Unknown(_)) => Err(TieringError::CommitUnknown(error)),
            Err(error) => {
                tracing::debug!(group = self.group.0, %error, "failed to commit an uploaded object");
                Ok(false)
            }
        }
    }

    /// Resolves doubtful names with an empty command behind them.
    async fn resolve_doubtful(&self) -> Result<(), TieringError> {
        let Some(object) = self.service.names.doubtful(self.group, self.term).first().copied() else {
            return Ok(());
        };
        let nothing = Tiered {
            object,
            bytes: 0,
            runs: Vec::new(),
        };
        if self.commit(nothing).await? {
            return Ok(());
        }
        Err(TieringError::LeadershipLost)
    }
}

/// Fills an object with the bytes that these streams have in the journal, as far as there is room.
async fn build(view: &GroupView, due: Vec<u64>, object_bytes: u64) -> Result<ObjectBuilder, TieringError> {
    let mut builder = ObjectBuilder::default();
    for incarnation in due {
        let room = object_bytes.saturating_sub(builder.bytes());
        if room == 0 {
            break;
        }
        // Thousands of rows: too long for a thread that serves requests.
        let looking = view.clone();
        let chunks = rt::blocking(move || looking.hot_chunks(incarnation, room)).await??;
        if chunks.is_empty() {
            view.refresh_hot_stream(incarnation)?;
        }
        let mut rest = &chunks[..];
        while let Some((run, left)) = next_run(rest) {
            rest = left;
            match view.run_bytes(incarnation, run).await {
                Ok(bytes) => builder.add(incarnation, run, bytes),
                // A stream that was deleted meanwhile, or is damaged here, stays; others go on.
                Err(error) => {
                    tracing::debug!(incarnation, %error, "skipping a stream whose data cannot be read for tiering");
                    break;
                }
            }
        }
    }
    Ok(builder)
}
