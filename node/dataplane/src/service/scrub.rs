//! Scrubs that an operator requests: every node verifies its whole journal at once, in the background, and keeps the result.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::future::join_all;
use net::{
    rt::{self, Mutex, MutexGuard},
    serve::Shutdown,
};
use node_membership::peer::{Message, NotExecuted, Peers};
use node_model::ids::{GroupId, MemberId};
use node_raftstore::replication::{Groups, ScrubReport};

use crate::admin_api::{NodeScrub, ScrubState};

const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Default)]
struct Progress {
    state: ScrubState,
    /// A request came during the pass, which may have passed what that request is about.
    repeat: bool,
}

/// Starts scrubs on all nodes, and collects their states.
pub struct Scrubs {
    groups: Groups,
    peers: Peers,
    shutdown: Shutdown,
    progress: Mutex<Progress>,
}

impl Scrubs {
    pub(super) fn new(groups: Groups, peers: Peers, shutdown: Shutdown) -> Self {
        Self {
            groups,
            peers,
            shutdown,
            progress: Mutex::default(),
        }
    }

    #[track_caller]
    fn progress(&self) -> MutexGuard<'_, Progress> {
        self.progress.acquire()
    }

    /// The states of all nodes, after starting a scrub on each if `start` is set.
    pub async fn of_cluster(self: &Arc<Self>, start: bool) -> Vec<NodeScrub> {
        let own = (self.groups.member_id(), self.of_this_node(start));
        let peers = self.peers.known().into_keys();
        let mut states = join_all(peers.map(async |member| (member, self.of_peer(member, start).await))).await;
        states.push(own);
        states.sort_by_key(|(member, _)| member.node());
        let node_scrub = |(member, state): (MemberId, _)| NodeScrub {
            node: member.node(),
            state,
        };
        states.into_iter().map(node_scrub).collect()
    }

    /// Handles [`Message::Scrub`]. A payload of 1 starts a scrub first; the response is a [`ScrubState`] as JSON.
    pub fn answer(self: &Arc<Self>, payload: &[u8]) -> Result<Vec<Bytes>, NotExecuted> {
        let state = self.of_this_node(payload.first() == Some(&1));
        let state = serde_json::to_vec(&state).map_err(|error| NotExecuted(error.to_string()))?;
        Ok(vec![state.into()])
    }

    async fn of_peer(&self, member: MemberId, start: bool) -> ScrubState {
        let payload = vec![Bytes::copy_from_slice(&[u8::from(start)])];
        match self
            .peers
            .request(member, Message::Scrub, GroupId(0), payload, RESPONSE_TIMEOUT)
            .await
        {
            Ok(state) => serde_json::from_slice(&state).unwrap_or_else(|error| ScrubState::Failed {
                error: format!("malformed response: {error}"),
            }),
            Err(error) if error.is_unknown_kind() => ScrubState::Unsupported,
            Err(error) => ScrubState::Unreachable {
                error: error.to_string(),
            },
        }
    }

    fn of_this_node(self: &Arc<Self>, start: bool) -> ScrubState {
        let mut progress = self.progress();
        if !start {
            return progress.state.clone();
        }
        progress.repeat = std::mem::replace(&mut progress.state, ScrubState::Running) == ScrubState::Running;
        let is_running = progress.repeat;
        drop(progress);
        if !is_running {
            let scrubs = self.clone();
            drop(rt::spawn("requested scrub", async move {
                rt::race(scrubs.shutdown.begun(), scrubs.run()).await;
            }));
        }
        ScrubState::Running
    }

    async fn run(&self) {
        let (mut found, mut repaired) = (0, 0);
        loop {
            let state = match self.groups.scrub().await {
                Ok(pass) => {
                    found += pass.found;
                    repaired += pass.repaired;
                    ScrubState::Finished(ScrubReport {
                        found,
                        repaired,
                        ..pass
                    })
                }
                Err(error) => ScrubState::Failed {
                    error: error.to_string(),
                },
            };
            let mut progress = self.progress();
            if !std::mem::take(&mut progress.repeat) {
                progress.state = state;
                return;
            }
        }
    }
}
