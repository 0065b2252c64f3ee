//! Bootstrapping or joining a cluster: takes the steps of `startup`, and then follows members that have moved.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    time::Duration,
};

use futures_util::future::{BoxFuture, join_all};
use net::rt::{self, Backoff, Instant};
use node_model::ids::{GroupId, MemberId, NodeId};
use node_policy::decision_row::DecisionRow;

use super::{
    ClusterMembership,
    handshake_result::{HandshakeResult, evaluate},
    identity_file::{Identity, IdentityError},
    rejection::Excluded,
    startup::{Data, Peer, Responses, Step},
};
use crate::identity::{BootstrapRecord, Member, Restore, RestorePlan, RestoredCluster, UniqueId};
use crate::peer::{HandshakePolicy, Peers};

/// The pause between two rounds of questions.
const ROUND: Duration = Duration::from_millis(250);

/// The longest pause between two questions to a route that does not answer, once the node serves.
const ROUTE_PAUSE_MAX: Duration = Duration::from_secs(10);

/// The pause between two searches of the S3 bucket for a backup.
const BACKUP_CHECK_PAUSE: Duration = Duration::from_secs(5);

/// For how many of the longest pauses between two connection attempts a node listens.
const LISTEN_ATTEMPTS: u32 = 3;

const LISTENING: &str = "this node is listening for members of an existing cluster before it bootstraps a new one";

/// Why a group cannot be initialised. Each implementation of [`GroupBootstrap`] has its own errors.
pub type GroupError = Box<dyn std::error::Error + Send + Sync>;

/// The Raft groups, as the bootstrap sees them.
pub trait GroupBootstrap: Send + Sync {
    /// Whether a group has ever had members.
    ///
    /// # Errors
    /// What failed; the node cannot go on.
    fn is_initialised(&self, group: GroupId) -> BoxFuture<'_, Result<bool, GroupError>>;

    /// Gives a group its first members, by node id and address. Never called for one that is initialised.
    ///
    /// # Errors
    /// What failed; the node cannot go on.
    fn initialise(&self, group: GroupId, members: BTreeMap<MemberId, String>) -> BoxFuture<'_, Result<(), GroupError>>;

    /// Checks that a new cluster would hide no backup. It may prepare the restore of one instead.
    ///
    /// # Errors
    /// Why the node must wait. The check is then repeated.
    fn check_backup(&self) -> BoxFuture<'_, Result<(), GroupError>> {
        Box::pin(std::future::ready(Ok(())))
    }
}

/// How a node has joined its cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Joined {
    /// It serves.
    Serving,
    /// It was added to a cluster that exists, and has to start again under its new id.
    StartAgain,
}

/// Why a node cannot join its cluster.
#[derive(Debug, thiserror::Error)]
pub enum BootstrapError {
    /// The cluster exists, and this data directory can never be a member of it.
    #[error(transparent)]
    Rejected(Excluded),
    /// A restore needs an unused data directory.
    #[error(
        "this data directory belongs to cluster {cluster}; set `server.data_dir` to an empty directory, and keep this one until you \
         have verified that no data is missing"
    )]
    InUse {
        /// The cluster that it belongs to.
        cluster: UniqueId,
    },
    /// The data directory cannot be used.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// The identity could not be written.
    #[error("failed to write the file `identity` in the data directory: {0}")]
    Io(#[from] io::Error),
    /// A group could not be initialised.
    #[error("failed to initialize group {group}: {reason}")]
    Group {
        /// The group.
        group: GroupId,
        /// What failed.
        reason: GroupError,
    },
}

impl ClusterMembership {
    /// Checks that no running node forbids the use of this directory. Writes nothing, and must precede listening: it asks this node's own
    /// address.
    ///
    /// # Errors
    /// When the directory is the copy of a running node's, would become a second cluster of its name, or
    /// a running member is too old.
    pub async fn check_before_opening(&self) -> Result<(), IdentityError> {
        let mut responses = Responses::default();
        loop {
            match self.next_step(Data::Unopened, &responses) {
                Step::Open => return self.check_running_members().await.map_err(IdentityError::TooOld),
                Step::Ask(addresses) => responses.asked = Some(self.probe_all(addresses).await),
                step => return Err(refusal(step)),
            }
        }
    }

    pub(super) async fn probe_all(&self, addresses: BTreeSet<String>) -> BTreeMap<String, Result<Peer, String>> {
        let responses = join_all(addresses.iter().map(|address| self.probe(address))).await;
        addresses.into_iter().zip(responses).collect()
    }

    /// Bootstraps the cluster, or waits until this node can join it, for as long as that takes. Returns when the node
    /// is a member and connects to its peers. The node must accept connections meanwhile.
    ///
    /// # Errors
    /// When the node can never join as it is, or its disk or a group fails.
    pub async fn join_cluster(&self, peers: &Peers, groups: &dyn GroupBootstrap) -> Result<Joined, BootstrapError> {
        self.persist().await?;
        let mut listening_since: Option<Instant> = None;
        let mut next_backup_check = Instant::now();
        let mut responses = Responses {
            may_have_backup: self.0.settings.has_bucket,
            ..Responses::default()
        };
        loop {
            if let Some(excluded) = self.excluded() {
                self.disable_directory(&excluded).await;
                return Err(BootstrapError::Rejected(excluded));
            }
            responses.witnesses = self.observed().witnesses.addresses();
            responses.has_listened = listening_since.is_some_and(|since| since.elapsed() >= self.listen_for());
            match self.next_step(Data::Open, &responses) {
                Step::Serve => break,
                Step::Create(members) => {
                    self.create_cluster(members, &responses).await?;
                    // The members have just told their formats. So the first write to a new cluster can use the newest one.
                    for (_, peer) in responses.peers() {
                        self.agreement().note(peer.hello.member_id, peer.hello.formats);
                    }
                    self.update_log_format();
                }
                Step::Initialise(record) => {
                    self.connect(peers, &record);
                    // The survivor of a forced recovery no longer depends on the formats of the former members.
                    self.update_log_format();
                    self.initialise(groups, &record).await?;
                    self.replace(|identity| Identity {
                        bootstrapped: true,
                        recovery: None,
                        ..identity
                    })
                    .await?;
                }
                Step::Join(route) => {
                    if let Some(Ok(peer)) = responses.asked.take().and_then(|mut asked| asked.remove(&route)) {
                        self.join(&peer).await?;
                    }
                }
                Step::Ask(routes) => responses.asked = Some(self.ask_and_discover(routes).await),
                Step::Wait(obstacles) => {
                    listening_since = None;
                    self.wait_for(obstacles).await;
                    responses.asked = None;
                }
                Step::CheckBackup => {
                    if Instant::now() >= next_backup_check {
                        let obstacle = groups.check_backup().await.err().map(|error| error.to_string());
                        next_backup_check = Instant::now() + BACKUP_CHECK_PAUSE;
                        responses.may_have_backup = obstacle.is_some();
                        self.set_backup_obstacle(obstacle);
                    }
                    if let Some(obstacle) = self.backup_obstacle() {
                        DecisionRow::StartupAwaitRestore.record();
                        self.wait_for(vec![obstacle]).await;
                    }
                    responses.asked = None;
                }
                Step::Listen => {
                    listening_since.get_or_insert_with(Instant::now);
                    self.wait_for(vec![LISTENING.into()]).await;
                    responses.asked = None;
                }
                step => return Err(refusal(step).into()),
            }
        }
        self.observed().waiting_for.clear();
        if self.must_start_again() {
            return Ok(Joined::StartAgain);
        }
        if let Some(record) = self.bootstrap_record() {
            self.connect(peers, &record);
        }
        self.update_log_format();
        drop(rt::spawn("routes", self.clone().follow_routes(peers.clone())));
        Ok(Joined::Serving)
    }

    /// Why the S3 bucket keeps this node from bootstrapping the cluster, if it does.
    #[must_use]
    pub fn backup_obstacle(&self) -> Option<String> {
        self.observed().backup_obstacle.clone()
    }

    /// Tells operators and peers why the S3 bucket keeps this node from bootstrapping the cluster.
    pub fn set_backup_obstacle(&self, obstacle: Option<String>) {
        let mut observed = self.observed();
        if observed.backup_obstacle != obstacle
            && let Some(obstacle) = &obstacle
        {
            tracing::warn!(event = "bootstrap_blocked", "{obstacle}");
        }
        observed.waiting_for = Vec::from_iter(obstacle.clone());
        observed.backup_obstacle = obstacle;
    }

    /// Stores the record of a new cluster.
    async fn create_cluster(&self, members: BTreeMap<MemberId, Member>, responses: &Responses) -> io::Result<()> {
        let record = BootstrapRecord {
            cluster: self
                .restored()
                .map_or_else(UniqueId::generate, |restored| restored.cluster),
            members,
        };
        tracing::info!(cluster = %record.cluster, members = ?record.addresses(), "bootstrapping a new cluster");
        let layout = self.layout_for(&record, responses);
        self.replace(|identity| Identity {
            bootstrap: Some(record),
            layout,
            ..identity
        })
        .await
    }

    /// Asks all routes at once who is there.
    pub(super) async fn ask(&self, routes: BTreeSet<String>) -> BTreeMap<String, Result<Peer, String>> {
        let responses = join_all(routes.iter().map(|route| self.identify(route))).await;
        routes.into_iter().zip(responses).collect()
    }

    /// Pauses until the next round of questions.
    async fn wait_for(&self, obstacles: Vec<String>) {
        self.note_obstacles(obstacles);
        let _either = rt::timeout(ROUND, self.0.changed.notified()).await;
    }

    /// Notes what the bootstrap waits for, and logs it when it changes.
    fn note_obstacles(&self, obstacles: Vec<String>) {
        let mut observed = self.observed();
        if observed.waiting_for != obstacles {
            tracing::info!(waiting_for = ?obstacles, "waiting to bootstrap or join the cluster");
            observed.waiting_for = obstacles;
        }
    }

    /// Connects to all members.
    pub(super) fn connect(&self, peers: &Peers, record: &BootstrapRecord) {
        for (id, address) in record.addresses() {
            // A member that has connected to this node has told its present address.
            if !peers.known().contains_key(&id) {
                peers.set_address(id, &address);
            }
        }
    }

    async fn initialise(&self, groups: &dyn GroupBootstrap, record: &BootstrapRecord) -> Result<(), BootstrapError> {
        for (group, members) in self.first_members(record) {
            let failed = |reason| BootstrapError::Group { group, reason };
            if !groups.is_initialised(group).await.map_err(failed)? {
                groups.initialise(group, members).await.map_err(failed)?;
            }
        }
        Ok(())
    }

    /// Looks for members that have moved, until every route has responded.
    async fn follow_routes(self, peers: Peers) {
        // Without a deadline: times saturate.
        let mut backoff = Backoff::new(ROUND, ROUTE_PAUSE_MAX, Instant::now() + Duration::MAX);
        let mut routes = self.0.settings.other_routes();
        while !routes.is_empty() && !peers.is_closed() {
            routes = self.find_moved(&peers, routes).await;
            backoff.wait().await;
        }
    }

    /// Finds members that have moved, through routes that lead to none of the known addresses. Returns those that do not respond.
    pub(super) async fn find_moved(&self, peers: &Peers, routes: BTreeSet<String>) -> BTreeSet<String> {
        let mut unanswered = BTreeSet::new();
        for route in routes {
            if peers.known().values().any(|address| *address == route) {
                continue;
            }
            match peers.fetch_hello(&route).await {
                Ok(them) if matches!(evaluate(&self.hello(), &them), HandshakeResult::Accepted) => {
                    peers.set_address(them.member_id, &them.advertise);
                }
                Ok(_) => {} // another cluster's node, or this one: connections to it log why they are refused
                Err(_) => unanswered.extend([route]),
            }
        }
        unanswered
    }

    /// How long a node must listen for every running member to connect.
    pub(super) fn listen_for(&self) -> Duration {
        self.options().backoff_max * LISTEN_ATTEMPTS
    }

    /// The addresses of running members of this cluster, by node number. `addresses` are asked besides those that this
    /// directory and its configuration name. The caller must accept peer connections meanwhile.
    pub async fn running_members(&self, mut addresses: BTreeSet<String>) -> BTreeMap<NodeId, String> {
        let Some(record) = self.bootstrap_record() else {
            return BTreeMap::new();
        };
        addresses.extend(self.0.settings.other_routes());
        addresses.extend(record.addresses().into_values());
        let own = self.identity().data;
        let running = || self.observed().witnesses.members_of(record.cluster, own);
        // Every response is recorded as a witness if it is one.
        let responses = self.ask(addresses.clone()).await;
        if !running().is_empty() || self.0.settings.cluster_name.is_empty() {
            return running();
        }
        let reported = responses.into_values().flatten();
        let reported = reported.flat_map(|peer| peer.extension.witnesses.into_values());
        addresses.extend(reported);
        rt::sleep(self.listen_for()).await;
        self.ask(addresses).await;
        running()
    }

    /// Checks that this data directory may be used to restore a cluster.
    ///
    /// # Errors
    /// When it belongs to a cluster already.
    pub fn may_restore(&self) -> Result<(), BootstrapError> {
        match self.bootstrap_record() {
            None => Ok(()),
            Some(record) => Err(BootstrapError::InUse {
                cluster: record.cluster,
            }),
        }
    }

    /// Stores in an unused data directory that its node restores a cluster.
    ///
    /// # Errors
    /// When the directory belongs to a cluster already, or the disk fails.
    pub async fn restore(&self, restored: RestoredCluster, plan: RestorePlan) -> Result<(), BootstrapError> {
        self.may_restore()?;
        let restore = |identity: Identity| Identity {
            restored: Some(restored),
            restore_plan: (plan != RestorePlan::default()).then_some(plan),
            restore: Some(Restore {
                count: restored.generation,
                origin: identity.data,
            }),
            refill: None,
            ..identity
        };
        Ok(self.replace(restore).await?)
    }
}

/// The error for a step that ends the startup.
pub(super) fn refusal(step: Step) -> IdentityError {
    match step {
        Step::Mismatch(mismatch) => mismatch.into(),
        Step::Refuse(why) => IdentityError::Rejected(why),
        other => IdentityError::UnexpectedStep(format!("{other:?}")),
    }
}
