//! Verification of the object store: a node changes objects only after it has proved that it uses the store of its cluster.
//!
//! Settings cannot prove that: one store can have several names, and one name can mean several stores. So each start of a node puts a
//! [`Mark`] into its store, and asks the members whether they find it in theirs. A copy of the store lacks the mark, too. `decision` has
//! the rules. A copy of the node's directory uses the right store, so `custody` has further ones.

mod custody;
mod decision;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{join, join_all};
use net::rt::{self, Instant, Mutex, MutexGuard};
use node_membership::cluster::{ClusterMembership, JoinRequest, roster::quorum::has_quorum};
use node_membership::identity::Mark;
use node_membership::peer::{Message, NotExecuted};
use node_model::ids::{GroupId, MemberId, NodeId};
use node_policy::config::{ColdBackend, NodeRole};
use node_raftstore::objects::{Store, StoreError};

use super::leaders::Leaders;
pub use custody::{Custody, CustodyError};
use decision::{Poll, Response, Search, Standing};
pub use decision::{StoreState, Unfit, named};

/// The first pause after a round that has not verified the store, and the longest.
const PAUSE_MIN: Duration = Duration::from_millis(20);
const PAUSE_MAX: Duration = Duration::from_secs(5);

/// The pause between the rounds of a verified node. They call the store only while members disagree.
const PAUSE_VERIFIED: Duration = Duration::from_secs(10);

/// How long the first use of a store waits for an unreachable member that may lack it. Longer than a restart takes.
const ABSENCE_MAX: Duration = Duration::from_secs(10);

/// The longest pause between two claims of a node whose replicas change.
const RENEW_EVERY_MAX: Duration = Duration::from_secs(30);

/// Most marks to remember as found.
const FOUND_MAX: usize = 1000;

/// Verifies this node's object store, and those of nodes that ask to join.
pub struct StoreCheck {
    leaders: Arc<Leaders>,
    membership: ClusterMembership,
    /// The S3 bucket.
    store: Option<Arc<Store>>,
    custody: Option<tokio::sync::Mutex<Custody>>,
    known: Mutex<Known>,
    /// Signalled when the state is set to [`StoreState::Copy`].
    is_copy: tokio::sync::Notify,
}

struct Known {
    state: StoreState,
    /// Whether the store has objects of the cluster. `None`: it was not listed yet.
    holds_cluster: Option<bool>,
    found: BTreeSet<Mark>,
    /// How many entries this node had applied at its last claim. `None`: it holds none.
    claimed_at: Option<u64>,
}

/// What one round passes to the next.
#[derive(Default)]
struct Progress {
    /// Whether the mark is in the store, and no member has missed it since.
    is_marked: bool,
    /// Since when each member has not responded.
    absent_since: BTreeMap<MemberId, Instant>,
}

impl Progress {
    /// The lowest of the `needed` members that has not responded, and has been absent for less than [`ABSENCE_MAX`].
    fn awaited(
        &mut self,
        needed: impl Iterator<Item = MemberId>,
        has_responded: impl Fn(&MemberId) -> bool,
        now: Instant,
    ) -> Option<NodeId> {
        self.absent_since.retain(|member, _| !has_responded(member));
        let awaited = needed.filter(|member| !has_responded(member)).filter_map(|member| {
            let since = *self.absent_since.entry(member).or_insert(now);
            (now.saturating_duration_since(since) < ABSENCE_MAX).then_some(member.node())
        });
        awaited.min()
    }
}

impl StoreCheck {
    pub(super) fn new(leaders: Arc<Leaders>, membership: ClusterMembership, cold: Option<Arc<Store>>) -> Self {
        let store = cold.filter(|_| leaders.config.cold.backend == ColdBackend::S3);
        let state = match &store {
            Some(store) => {
                store.set_verified(false);
                StoreState::Pending("the node has just started".into())
            }
            None => StoreState::None,
        };
        let known = Known {
            state,
            holds_cluster: None,
            found: BTreeSet::new(),
            claimed_at: None,
        };
        let custody = store
            .clone()
            .map(|store| Custody::new(membership.clone(), store).into());
        Self {
            leaders,
            custody,
            membership,
            store,
            known: Mutex::new(known),
            is_copy: tokio::sync::Notify::new(),
        }
    }

    #[track_caller]
    fn known(&self) -> MutexGuard<'_, Known> {
        self.known.acquire()
    }

    /// Whether this node may change the objects of its cluster, and why not.
    pub fn state(&self) -> StoreState {
        self.known().state.clone()
    }

    /// Waits until a check finds that this node's directory is a copy, and returns the explanation.
    pub async fn found_copy(&self) -> String {
        loop {
            self.is_copy.notified().await;
            if let StoreState::Copy(reason) = self.state() {
                return reason;
            }
        }
    }

    /// Why this node cannot read cold data that other members can.
    pub fn lacks_cold_data(&self) -> Option<String> {
        let state = self.state();
        let lacks = matches!(state, StoreState::Wrong(_)) && self.leaders.groups.has_objects();
        state
            .fault()
            .filter(|_| lacks)
            .map(|fault| format!("this node {fault}"))
    }

    /// How many requests to the S3 bucket have failed since the start.
    pub(super) fn failed_requests(&self) -> u64 {
        self.store.as_ref().map_or(0, |store| store.traffic().now().failures)
    }

    /// Tests the access to the S3 bucket, if there is one.
    pub(super) async fn probe(&self) -> Result<(), StoreError> {
        let Some(store) = &self.store else { return Ok(()) };
        store.probe_with_mark(self.membership.mark()).await
    }

    /// Verifies the store again and again, until it is dropped.
    pub(crate) async fn run(self: Arc<Self>) {
        let Some(store) = &self.store else { return };
        join(self.verify(store), self.renew_claims(store)).await;
    }

    /// Makes a claim, and notes the result.
    async fn claim(&self, is_vouched: bool) -> Result<(), CustodyError> {
        let Some(custody) = &self.custody else { return Ok(()) };
        let mut custody = custody.lock().await;
        let applied = self.applied();
        let claimed = custody.claim(is_vouched).await;
        if claimed.is_ok() || !custody.is_held() {
            self.known().claimed_at = custody.is_held().then_some(applied);
        }
        claimed
    }

    fn applied(&self) -> u64 {
        let groups = &self.leaders.groups;
        groups
            .ids()
            .filter_map(|group| Some(groups.applied(group)?.index))
            .sum()
    }

    /// Whether a copy that is as recent as the last claim would lack entries.
    fn is_claim_outdated(&self) -> bool {
        let claimed_at = self.known().claimed_at;
        claimed_at.is_some_and(|applied| applied != self.applied())
    }

    async fn renew_claims(&self, store: &Store) {
        let every = Some(self.leaders.config.cold.record_every).filter(|every| !every.is_zero());
        loop {
            rt::sleep(every.unwrap_or(RENEW_EVERY_MAX).min(RENEW_EVERY_MAX)).await;
            if self.is_claim_outdated()
                && let Err(error) = self.claim(false).await
                && error.is_copy()
            {
                self.set_state(store, StoreState::Copy(error.to_string()));
            }
        }
    }

    /// Verifies the store at once, if that is pending on a single node. A member would need its peers.
    pub async fn conclude(&self) {
        if let (Some(store), StoreState::Pending(_)) = (&self.store, self.state())
            && self.membership.is_alone()
            && let Ok(state) = self.round(store, &mut Progress::default()).await
        {
            self.set_state(store, state);
        }
    }

    /// Ends the use of the store by a node that stops. Its copies from before then are rejected if the store responds in time.
    pub async fn release(&self, timeout: Duration) {
        let Some(store) = self.store.as_ref().filter(|_| self.known().claimed_at.is_some()) else {
            return;
        };
        store.set_verified(false);
        if self.is_claim_outdated() {
            let _claimed = rt::timeout(timeout, self.claim(false)).await;
        }
        if let Err(error) = self.membership.record_release().await {
            tracing::warn!(%error, "failed to write the file `location`");
        }
    }

    async fn verify(&self, store: &Store) {
        let mut progress = Progress::default();
        let mut pause = PAUSE_MIN;
        loop {
            let (before, had_claim) = (self.members(), self.known().claimed_at.is_some());
            match self.round(store, &mut progress).await {
                Ok(state) => self.set_state(store, state),
                // An outage refutes nothing.
                Err(_) if !matches!(self.state(), StoreState::Pending(_)) => {}
                Err(error) => self.set_state(store, StoreState::Pending(error.to_string())),
            }
            if had_claim != self.known().claimed_at.is_some() {
                // The other members are claiming, too.
                pause = PAUSE_MIN;
            }
            let until = Instant::now() + if store.is_verified() { PAUSE_VERIFIED } else { pause };
            pause = (pause * 2).min(PAUSE_MAX);
            let heartbeat = self.leaders.config.raft.heartbeat;
            while Instant::now() < until && self.members() == before {
                if Instant::now() + heartbeat < until {
                    self.leaders.groups.ticks().wait(heartbeat).await;
                } else {
                    rt::sleep_until(until).await;
                }
            }
            if self.members() != before {
                pause = PAUSE_MIN;
            }
        }
    }

    /// The members that this node reaches; `None` until it is one.
    fn members(&self) -> Option<BTreeSet<MemberId>> {
        self.membership.is_member().then(|| self.leaders.reachable())
    }

    fn set_state(&self, store: &Store, state: StoreState) {
        let mut known = self.known();
        store.set_verified(state == StoreState::Verified && known.claimed_at.is_some());
        if matches!(state, StoreState::Copy(_)) {
            self.is_copy.notify_one();
        }
        if known.state == state {
            return;
        }
        match (&state, state.fault()) {
            (_, Some(fault)) => tracing::error!(
                event = "object_store_differs",
                "this node {fault}. Until then it does not tier, back up or delete objects"
            ),
            (StoreState::Verified, _) => tracing::info!(event = "object_store_verified", "object store verified"),
            _ => tracing::debug!(?state, "the object store is not verified yet"),
        }
        known.state = state;
    }

    async fn round(&self, store: &Store, progress: &mut Progress) -> Result<StoreState, CustodyError> {
        let (cluster, mark) = (self.membership.status().cluster, self.membership.mark());
        let others = self.membership.store_users();
        let may_join = cluster.is_none() && self.leaders.config.cluster.is_some();
        // A joining node cannot tell whether members have missed its mark.
        if may_join || !others.is_empty() && !progress.is_marked {
            store.put_mark(mark).await?;
            self.membership.set_marked();
            progress.is_marked = true;
        }
        let Some(cluster) = cluster.map(|cluster| cluster.0) else {
            return Ok(StoreState::Pending("the node has not joined a cluster".into()));
        };
        store.set_cluster(cluster);
        if self.known().holds_cluster != Some(true) {
            let holds_cluster = store.holds_cluster(cluster).await?;
            self.known().holds_cluster = Some(holds_cluster);
        }
        let mut responses = self.ask_others(Some(mark)).await;
        responses.insert(self.membership.member_id(), self.response(Search::Found));
        // The mark may have been deleted.
        progress.is_marked &= responses.values().all(|it| it.search != Search::Missing);

        let needed = others.iter().filter(|(_, store)| !store.is_bucket());
        let has_responded = |member: &MemberId| responses.contains_key(member);
        let awaited = progress.awaited(needed.map(|(member, _)| *member), has_responded, Instant::now());
        let can_tell = responses.iter().filter(|(_, it)| it.can_tell());
        let can_tell = can_tell.map(|(member, _)| *member).collect();
        let (groups, own) = (&self.leaders.groups, self.membership.member_id());
        let is_quorum = |members| {
            let mut ids = groups.ids();
            others.is_empty() || ids.any(|group| has_quorum(&groups.voter_sets(group), members))
        };
        let has_store = |it: &Response| it.search == Search::Found && it.standing == Standing::Verified;
        let is_vouched = responses.iter().any(|(member, it)| *member != own && has_store(it));
        let claimants = claimants(&responses, own);

        let poll = poll_of(responses);
        let state = poll.own_state(is_quorum(&can_tell), awaited);
        if state != StoreState::Verified || store.is_verified() {
            return Ok(state);
        }
        if poll.standing() == Standing::Empty {
            store.claim_ownership(Instant::now() + store.options.patience).await?;
            self.known().holds_cluster = Some(true);
        }
        let was_verified = self.state() == StoreState::Verified;
        let is_claimed = self.known().claimed_at.is_some();
        if !is_claimed && !is_vouched && self.state().fault().is_none() {
            let waiting = "checking that no copy of the data directory uses the S3 bucket";
            self.set_state(store, StoreState::Pending(waiting.into()));
        }
        // A verified node gets here if the store has shown it a later claim.
        if was_verified || !is_claimed {
            match self.claim(is_vouched).await {
                Err(error) if error.is_copy() => return Ok(StoreState::Copy(error.to_string())),
                claimed => claimed?,
            }
        }
        Ok(match was_verified || is_vouched || is_quorum(&claimants) {
            true => StoreState::Verified,
            false => StoreState::Pending("too few members have claimed the S3 bucket".into()),
        })
    }

    /// The responses of the other members that may hold replicas and are running.
    async fn ask_others(&self, mark: Option<Mark>) -> BTreeMap<MemberId, Response> {
        let (config, peers) = (&self.leaders.config, &self.leaders.peers);
        let request = Bytes::from(serde_json::to_vec(&mark).unwrap_or_default());
        let deadline = config.cold.patience + config.raft.rpc_deadline;
        let mut others = self.membership.store_users();
        others.retain(|(member, _)| peers.is_connected(*member));
        let responses = others.into_iter().map(|(member, _)| {
            let asking = peers.request(member, Message::FindMark, GroupId(0), vec![request.clone()], deadline);
            async move {
                let response = match asking.await {
                    Ok(response) => serde_json::from_slice(&response).unwrap_or_default(),
                    Err(_) => Response::default(),
                };
                (member, response)
            }
        });
        join_all(responses).await.into_iter().collect()
    }

    fn response(&self, search: Search) -> Response {
        let has_objects = self.leaders.groups.has_objects();
        let known = self.known();
        let standing = match known.holds_cluster {
            _ if known.state == StoreState::Verified => Standing::Verified,
            Some(true) => Standing::HoldsCluster,
            Some(false) | None => Standing::Empty,
        };
        Response {
            search,
            standing,
            has_objects,
            lacks_claim: known.claimed_at.is_none(),
        }
    }

    /// Searches this node's store for a mark.
    async fn search(&self, mark: Option<Mark>) -> Response {
        let Some(store) = &self.store else {
            return self.response(Search::NoStore);
        };
        // Without its standing, the result would count for too little.
        let Some(mark) = mark.filter(|_| self.known().holds_cluster.is_some()) else {
            return self.response(Search::Unknown);
        };
        let is_known = self.known().found.contains(&mark);
        let search = match if is_known { Ok(true) } else { store.has_mark(mark).await } {
            Ok(true) => Search::Found,
            Ok(false) => Search::Missing,
            Err(_) => Search::Unknown,
        };
        if search == Search::Found && !is_known {
            let found = &mut self.known().found;
            if found.len() >= FOUND_MAX {
                found.clear();
            }
            found.insert(mark);
        }
        self.response(search)
    }

    /// Responds to [`Message::FindMark`].
    ///
    /// # Errors
    /// If the request is malformed.
    pub async fn answer(&self, payload: &[u8]) -> Result<Vec<Bytes>, NotExecuted> {
        let malformed = |error: serde_json::Error| NotExecuted(format!("malformed request for a mark: {error}"));
        let response = self.search(serde_json::from_slice(payload).map_err(malformed)?).await;
        Ok(vec![serde_json::to_vec(&response).map_err(malformed)?.into()])
    }

    /// Checks that a node which asks to join has the settings and the object store of the cluster.
    ///
    /// # Errors
    /// If it has not, or that is not known yet.
    pub async fn screen(&self, request: &JoinRequest) -> Result<(), Unfit> {
        if let Some(conflict) = &request.conflict {
            return Err(Unfit::Rejected(conflict.clone()));
        }
        let is_any_bucket = || self.membership.store_users().iter().any(|(_, store)| store.is_bucket());
        if request.joining_node.profile.role == NodeRole::Edge || self.store.is_none() && !is_any_bucket() {
            return Ok(());
        }
        let mark = request.mark.and_then(|(mark, is_put)| is_put.then_some(mark));
        let (own, mut responses) = join(self.search(mark), self.ask_others(mark)).await;
        if self.leaders.config.server.role != NodeRole::Edge {
            responses.insert(self.membership.member_id(), own);
        }
        poll_of(responses).admits(request)
    }
}

fn poll_of(responses: BTreeMap<MemberId, Response>) -> Poll {
    Poll(responses.into_iter().map(|(member, it)| (member.node(), it)).collect())
}

/// The members of a poll that have claimed the store, with this one. Two copies of a cluster cannot both have a quorum of them.
fn claimants<'a>(
    responses: impl IntoIterator<Item = (&'a MemberId, &'a Response)>,
    own: MemberId,
) -> BTreeSet<MemberId> {
    let claimed = responses.into_iter().filter(|(_, it)| it.can_tell() && !it.lacks_claim);
    claimed.map(|(member, _)| *member).chain([own]).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_absence_of_a_member_is_awaited_for_a_limited_time() {
        // The second of a round, which of members 2 and 3 respond, and the one that is awaited.
        let table: [(u64, &[u64], Option<u64>); 6] = [
            (0, &[3], Some(2)),
            (9, &[], Some(2)),
            (10, &[], Some(3)),
            (19, &[], None),
            (20, &[2], None),
            (21, &[3], Some(2)),
        ];
        let mut progress = Progress::default();
        for (second, responding, expected) in table {
            let (needed, now) = (
                [2, 3].map(MemberId),
                Instant::from_nanos(0) + Duration::from_secs(second),
            );
            let awaited = progress.awaited(needed.into_iter(), |member| responding.contains(&member.0), now);
            assert_eq!(awaited, expected.map(NodeId), "second {second}");
        }
    }
}
