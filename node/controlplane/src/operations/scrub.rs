//! Scrubs that an operator requests. Every node verifies its data directory at once, in the background, and keeps the
//! result. In the S3 bucket, each verifies the cold data and the backup of the groups that it leads.

use std::{sync::Arc, time::Duration};

use crate::admin_api::{NodeScrub, ScrubState};
use bytes::Bytes;
use futures_util::future::join_all;
use net::rt::{self, Mutex, MutexGuard};
use node_coldstorage::backup::{BackupScrub, scrub_backup};
use node_dataplane::service::Service;
use node_membership::peer::{Message, NotExecuted};
use node_model::ids::{GroupId, MemberId};
use node_policy::config::ColdBackend;
use node_raftstore::replication::{Losses, ScrubReport};

const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);

/// What a scrub verifies.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ScrubScope {
    /// The data directories, with a local object store.
    Directories,
    /// Also the S3 bucket, if there is one.
    Everything,
}

#[derive(Default)]
struct Progress {
    state: ScrubState,
    /// A request came during the pass, which may have passed what that request is about.
    repeat: bool,
    /// The groups that the next pass verifies in the S3 bucket, if it includes that.
    led: Option<Vec<GroupId>>,
}

/// The result of a pass over the S3 bucket. Damaged cold data is among the losses of the node instead.
#[derive(Clone, Default)]
struct BucketScrub {
    cold_bytes: u64,
    backup: BackupScrub,
    skipped_groups: Option<Vec<GroupId>>,
}

/// Starts scrubs on all nodes, and collects their states.
pub struct Scrubs {
    service: Arc<Service>,
    progress: Mutex<Progress>,
}

impl Scrubs {
    pub(super) fn new(service: Arc<Service>) -> Self {
        let progress = Mutex::default();
        Self { service, progress }
    }

    #[track_caller]
    fn progress(&self) -> MutexGuard<'_, Progress> {
        self.progress.acquire()
    }

    /// The states of all nodes, after starting a scrub on each if `start` has its scope.
    pub async fn of_cluster(self: &Arc<Self>, start: Option<ScrubScope>) -> Vec<NodeScrub> {
        let own = (self.service.groups.member_id(), self.of_this_node(start));
        let peers = self.service.peers.known().into_keys();
        let mut states = join_all(peers.map(async |member| (member, self.of_peer(member, start).await))).await;
        states.push(own);
        states.sort_by_key(|(member, _)| member.node());
        let node_scrub = |(member, state): (MemberId, _)| NodeScrub {
            node: member.node(),
            state,
        };
        states.into_iter().map(node_scrub).collect()
    }

    /// Handles [`Message::Scrub`]. The response is a [`ScrubState`] as JSON.
    pub fn answer(self: &Arc<Self>, payload: &[u8]) -> Result<Vec<Bytes>, NotExecuted> {
        let state = self.of_this_node(match payload {
            [1, 1, ..] => Some(ScrubScope::Everything),
            [1, ..] => Some(ScrubScope::Directories),
            _ => None,
        });
        let state = serde_json::to_vec(&state).map_err(|error| NotExecuted(error.to_string()))?;
        Ok(vec![state.into()])
    }

    async fn of_peer(&self, member: MemberId, start: Option<ScrubScope>) -> ScrubState {
        let flags = [start.is_some(), start == Some(ScrubScope::Everything)];
        let payload = vec![Bytes::copy_from_slice(&flags.map(u8::from))];
        match self
            .service
            .peers
            .request(member, Message::Scrub, GroupId(0), payload, RESPONSE_TIMEOUT)
            .await
        {
            Ok(state) => serde_json::from_slice(&state).unwrap_or_else(|error| ScrubState::Failed {
                error: format!("malformed response: {error}"),
            }),
            Err(error) => ScrubState::Unreachable {
                error: error.to_string(),
            },
        }
    }

    fn of_this_node(self: &Arc<Self>, start: Option<ScrubScope>) -> ScrubState {
        let Some(scope) = start else {
            return self.progress().state.clone();
        };
        let groups = &self.service.groups;
        let includes_s3 = scope == ScrubScope::Everything && self.service.config.cold.backend == ColdBackend::S3;
        // All nodes decide this at about the same time, so that each group has one of them.
        let led = groups.ids().filter(|group| groups.leading_term(*group).is_some());
        let led = includes_s3.then(|| led.collect());
        let mut progress = self.progress();
        progress.led = led.or(progress.led.take());
        progress.repeat = std::mem::replace(&mut progress.state, ScrubState::Running) == ScrubState::Running;
        let is_running = progress.repeat;
        drop(progress);
        if !is_running {
            self.clone().spawn();
        }
        ScrubState::Running
    }

    fn spawn(self: Arc<Self>) {
        drop(rt::spawn("requested scrub", async move {
            // Boxed to keep the future small.
            rt::race(self.service.shutdown.begun(), Box::pin(self.run())).await;
        }));
    }

    async fn run(&self) {
        let groups = &self.service.groups;
        let known_objects = groups.losses().objects;
        // The clients of all passes get the same result, so it keeps what the earlier ones have found.
        let (mut found, mut repaired, mut bucket) = (0, 0, Ok(BucketScrub::default()));
        loop {
            let led = self.progress().led.take();
            let directory = groups.scrub().await.map_err(|error| error.to_string());
            if let Ok(pass) = &directory {
                found += pass.found;
                repaired += pass.repaired;
            }
            if let Some(led) = led {
                bucket = self.scrub_bucket(&led).await;
            }
            let losses = groups.review_losses().await;
            let state = match (directory, bucket.clone()) {
                (Ok(pass), Ok(bucket)) => {
                    let found = found + losses.objects.saturating_sub(known_objects);
                    ScrubState::Finished(finish(
                        ScrubReport {
                            found,
                            repaired,
                            ..pass
                        },
                        losses,
                        bucket,
                    ))
                }
                (Err(error), _) | (_, Err(error)) => ScrubState::Failed { error },
            };
            let mut progress = self.progress();
            if !std::mem::take(&mut progress.repeat) {
                progress.state = state;
                return;
            }
        }
    }

    async fn scrub_bucket(&self, led: &[GroupId]) -> Result<BucketScrub, String> {
        let groups = &self.service.groups;
        // First, because it is short, and only a node that still leads can replace a corrupt file.
        let backup = scrub_backup(&self.service, led).await;
        let cold_bytes = groups.scrub_cold_data(led).await;
        Ok(BucketScrub {
            cold_bytes: cold_bytes.map_err(|error| error.to_string())?,
            backup: backup.map_err(|error| format!("the backup was not verified: {error}"))?,
            skipped_groups: Some(groups.ids().filter(|group| !led.contains(group)).collect()),
        })
    }
}

/// Adds the objects to the report on the index and the journal, and logs it. An object counts as one record.
fn finish(mut report: ScrubReport, losses: Losses, bucket: BucketScrub) -> ScrubReport {
    let backup = bucket.backup;
    report.bytes += bucket.cold_bytes + backup.bytes;
    report.found += backup.found;
    report.repaired += backup.found.saturating_sub(backup.corrupt);
    report.corrupt += losses.objects + backup.corrupt;
    // No replica has a copy of an object.
    report.without_copy += losses.objects + backup.corrupt;
    report.damage = [losses.descriptions, backup.damage].concat();
    report.skipped_groups = bucket.skipped_groups;
    tracing::info!(
        event = "scrub_finished",
        bytes = report.bytes,
        found = report.found,
        repaired = report.repaired,
        corrupt = report.corrupt,
        "scrub finished"
    );
    report
}
