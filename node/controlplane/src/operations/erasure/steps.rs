//! What a leader or a member does in each phase of an erasure. A step that fails is repeated from its beginning.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use crate::admin_api::{ErasurePhase, Remains, RetainingFork};
use bytes::Bytes;
use net::rt::{self, Instant, Quantum};
use node_coldstorage::backup::file_prefix;
use node_coldstorage::tiering::{GroupRound, TieringError};
use node_dataplane::service::{ReadError, Service, forks::CleanupError};
use node_membership::cluster::quarantine::REPLACED_INDEX;
use node_model::ids::GroupId;
use node_model::stream::{Command, Op, StreamName, Tiered};
use node_policy::config::ColdBackend;
use node_raftstore::objects::{Purge, Purged, StoreError};
use node_raftstore::replication::{
    ErasureWait, ErasureWaiter, GroupView, JournalEdits, ProposeError, SegmentSummaries,
};
use serde::{Deserialize, Serialize};
use tokio::sync::Mutex;

/// Replaces a longer `cold.grace`. No replica lags by then, so it only covers reads in flight.
const GRACE: Duration = Duration::from_secs(5);

const DEADLINE: Duration = Duration::from_secs(10);

/// Chunks that one command clips or carves.
const CLIPS: Quantum = Quantum::new(1..=128);

/// The payload of [`Message::Erase`](node_membership::peer::Message::Erase).
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Step {
    /// The number of the erasure.
    pub(super) number: u64,
    pub(super) phase: ErasurePhase,
    /// The group that the receiver leads, if the phase [is per group](is_per_group).
    pub(super) group: Option<GroupId>,
    pub(super) cuts: Vec<u64>,
}

/// The result of a step.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct Confirmation {
    /// The new cut of the group.
    pub(super) cut: Option<u64>,
    pub(super) remains: Remains,
}

#[derive(Debug, thiserror::Error)]
pub(super) enum StepError {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error(transparent)]
    Barrier(#[from] ReadError),
    #[error("cannot determine what forks inherit: {0}")]
    Forks(#[from] CleanupError),
    #[error(transparent)]
    Propose(#[from] ProposeError),
    #[error(transparent)]
    Tiering(#[from] TieringError),
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error("the leader has changed")]
    NotLeader,
    #[error("this version does not support the phase; upgrade the node")]
    Unsupported,
}

/// Whether the leader of each group performs a phase, instead of each member.
pub(super) fn is_per_group(phase: ErasurePhase) -> bool {
    !matches!(
        phase,
        ErasurePhase::Replicas | ErasurePhase::CatchUp | ErasurePhase::Disks
    )
}

pub(super) fn next_phase(phase: ErasurePhase) -> Option<ErasurePhase> {
    use ErasurePhase::{CatchUp, Disks, Garbage, Objects, References, Replicas};
    [References, Replicas, Objects, CatchUp, Garbage, Disks]
        .into_iter()
        .find(|next| *next > phase)
}

pub(super) struct Steps {
    pub(super) service: Arc<Service>,
    summaries: Mutex<SegmentSummaries>,
    /// Held during the bulk work of a group, so that its pauses are not filled by other groups.
    bulk: Mutex<()>,
}

impl Steps {
    pub(super) fn new(service: Arc<Service>) -> Self {
        Self {
            service,
            summaries: Mutex::default(),
            bulk: Mutex::default(),
        }
    }

    pub(super) async fn perform(
        &self,
        step: &Step,
        report: &(dyn Fn(String) + Sync),
    ) -> Result<Confirmation, StepError> {
        let groups = &self.service.groups;
        let report = |wait: ErasureWait| {
            // A log is not purged ahead of its backup.
            if let (ErasureWait::LogPurge(_), Some(store)) = (wait, &self.service.cold) {
                store.request_backup();
            }
            report(self.with_causes(wait, step.group));
        };
        let waiter = &mut ErasureWaiter::new(&report);
        let Some(group) = step.group else {
            return self.as_member(step, waiter).await;
        };
        let term = groups.leading_term(group).ok_or(StepError::NotLeader)?;
        let deposed = async {
            while groups.leading_term(group) == Some(term) {
                groups.ticks().wait(self.service.config.raft.heartbeat).await;
            }
            Err(StepError::NotLeader)
        };
        let confirmation = rt::race(deposed, self.as_leader(step, group, term, waiter))
            .await
            .into_inner()?;
        // A former leader may have released its replica, in which it would have found nothing.
        (groups.leading_term(group) == Some(term))
            .then_some(confirmation)
            .ok_or(StepError::NotLeader)
    }

    /// A reason for waiting, with what blocks the duties that the step waits for.
    fn with_causes(&self, wait: ErasureWait, group: Option<GroupId>) -> String {
        let group = match wait {
            ErasureWait::LogPurge(group) => Some(group),
            ErasureWait::Backup | ErasureWait::Objects(_) => group,
            _ => return wait.to_string(),
        };
        let mut reason = wait.to_string();
        let duties = self.service.groups.duties().states(Instant::now());
        for state in duties.into_iter().filter(|state| state.group == group) {
            for cause in state.blocker.map(|(cause, _)| cause).into_iter().chain(state.defects) {
                reason += &format!(" ({}: {cause})", state.duty);
            }
        }
        reason
    }

    async fn as_leader(
        &self,
        step: &Step,
        group: GroupId,
        term: u64,
        waiter: &mut ErasureWaiter<'_>,
    ) -> Result<Confirmation, StepError> {
        let (service, groups) = (&self.service, &self.service.groups);
        service.leaders.barrier(group, Instant::now() + DEADLINE).await?;
        if step.phase == ErasurePhase::Garbage {
            let remains = self.delete_objects(group, &step.cuts, waiter).await?;
            return Ok(Confirmation { cut: None, remains });
        }
        let _turn = self.bulk.lock().await;
        let (view, mut remains) = (groups.view(group), Remains::default());
        match (step.phase, &service.cold) {
            (ErasurePhase::Deletions, _) => view.finish_deletions(groups.now_ms(group), waiter).await?,
            (ErasurePhase::References, _) => {
                waiter.report(ErasureWait::Forks);
                service.forks.narrow_all(group).await?;
                // Deletions in other groups may have released streams of this one.
                view.finish_deletions(0, waiter).await?;
                waiter.report(ErasureWait::Scan);
                remains = self.remains_in(&view).await?;
                let JournalEdits { clips, carves } = view.journal_edits().await?;
                let clips = clips.chunks(CLIPS.get()).map(|clips| Op::Clip(clips.to_vec()));
                let carves = carves.chunks(CLIPS.get()).map(|carves| Op::Carve(carves.to_vec()));
                for op in clips.chain(carves).collect::<Vec<_>>() {
                    let command = Command::new(Tiered::placeholder_stream(), op, Bytes::new());
                    groups.propose(group, command, Instant::now() + DEADLINE).await?;
                }
            }
            (ErasurePhase::Objects, Some(store)) => {
                GroupRound {
                    service,
                    store,
                    group,
                    term,
                }
                .erase(waiter)
                .await?
            }
            (ErasurePhase::Objects, None) => {}
            _ => return Err(StepError::Unsupported),
        }
        Ok(Confirmation {
            cut: Some(view.applied_next().saturating_sub(1)),
            remains,
        })
    }

    /// What the forks and subscriptions of a group retain.
    async fn remains_in(&self, view: &GroupView) -> Result<Remains, StepError> {
        let (forks, subscriptions) = (view.retained_by_forks().await?, view.retaining_subscriptions().await?);
        let mut wake_streams = Vec::new();
        for stream in view.wake_streams().await? {
            match self.service.reader.names_deleted_stream(&stream).await {
                Ok(false) => {}
                // An unreadable wake stream may have such names, and must not block the erasure of everything else.
                Ok(true) | Err(ReadError::Failed(_)) => wake_streams.push(stream.path()),
                Err(error) => return Err(error.into()),
            }
        }
        let retaining = |(source, fork): &(StreamName, StreamName)| RetainingFork {
            source: source.path(),
            fork: fork.path(),
        };
        Ok(Remains {
            fork_sources: forks.iter().map(|(source, _)| source.path()).collect(),
            forks: forks.iter().map(retaining).collect(),
            subscriptions: subscriptions.iter().map(ToString::to_string).collect(),
            wake_streams: wake_streams.into_iter().collect(),
            ..Remains::default()
        })
    }

    /// Renews the backup of a group, and deletes the files and objects that are then obsolete.
    async fn delete_objects(
        &self,
        group: GroupId,
        cuts: &[u64],
        waiter: &mut ErasureWaiter<'_>,
    ) -> Result<Remains, StepError> {
        let (cold, mut remains) = (&self.service.config.cold, Remains::default());
        let Some(store) = &self.service.cold else {
            return Ok(remains);
        };
        remains.object_versions = cold.backend == ColdBackend::S3;
        if !cold.has_backup() {
            let prefix = file_prefix(store.cluster().ok_or(TieringError::NoCluster)?);
            remains.disabled_backup = !store.page(&prefix, None, 1).await?.is_empty();
        }
        let purge = Purge {
            indexes: cuts.to_vec(),
            grace: GRACE,
        };
        loop {
            match store.purge(&purge, group) {
                Purged::Pending => waiter.pause(ErasureWait::Backup).await,
                Purged::Retained { until_ms } => {
                    return Ok(Remains {
                        backup_until_ms: Some(until_ms),
                        ..remains
                    });
                }
                Purged::Done => return Ok(remains),
            }
        }
    }

    async fn as_member(&self, step: &Step, waiter: &mut ErasureWaiter<'_>) -> Result<Confirmation, StepError> {
        let (service, groups) = (&self.service, &self.service.groups);
        let mut confirmation = Confirmation::default();
        // In each phase, because the cuts advance, and this node may have received a replica.
        groups.erase_from_rows(&step.cuts, waiter).await?;
        match step.phase {
            ErasurePhase::Replicas => {
                groups.erase_from_logs(&step.cuts, waiter).await?;
                if let Some(store) = &service.cold {
                    // A former leader may still be uploading what it read before the cut.
                    drop(store.tiering_turn.lock().await);
                    drop(store.rewrite_turn.lock().await);
                    drop(store.backup_turn.lock().await);
                }
            }
            ErasurePhase::CatchUp => {}
            ErasurePhase::Disks => {
                groups
                    .erase_from_journal(&mut *self.summaries.lock().await, waiter)
                    .await?;
                groups.erase_from_index(waiter).await?;
                if let Some(store) = &service.cold {
                    store.clear_caches().await?;
                }
                let cluster = service.membership.status().cluster.ok_or(TieringError::NoCluster)?;
                let unused = groups
                    .unused_directories(cluster.0, service.config.cold.backend)
                    .await?;
                let node = service.membership.member_id().node();
                // The node itself has put the replaced index aside, so the operator need not find out what it is.
                let files = groups.unknown_files().await?.into_iter();
                let (replaced, unknown): (Vec<_>, Vec<_>) = files.partition(|path| path == REPLACED_INDEX);
                let unused = unused.into_iter().chain(replaced);
                confirmation.remains.directories = unused.map(|name| (node, name)).collect();
                confirmation.remains.unknown_files = unknown.into_iter().map(|path| (node, path)).collect();
            }
            _ => return Err(StepError::Unsupported),
        }
        Ok(confirmation)
    }
}
