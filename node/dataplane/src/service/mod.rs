//! What one request does, on this node or through the leader of its group.
//!
//! | file | holds |
//! |---|---|
//! | `leaders`, `reachability` | read indexes and barriers; groups that this node can't reach |
//! | `peer_reach`, `quorum_loss` | whether peers reach those groups; whether this node or the cluster has the outage |
//! | `catch_up`, `free_space` | whether this node is behind its groups; which groups can store appends |
//! | `outages`, `peer_reports`, `replica_states` | the state that those keep |
//! | `view` | reads of a group, on this node's replica or on a remote one |
//! | `write` | carries a command to the leader, with retries |
//! | `log_format` | waits until all members can read a command |
//! | `early_appends`, `upload_ahead` | appends that overtook their predecessor; large bodies that bypass the log |
//! | `claim_order` | imports that must not follow a client's claim |
//! | `reader`, `read`, `fork_chain` | plans reads, and fetches their bytes |
//! | `expected`, `inheritance` | the incarnation that a request expects; the offsets that forks and copies inherit |
//! | `window` | `tail`, `before` and `since`: which records a read covers |
//! | `copy` | reads a stream with its appends and producers, without any effect |
//! | `follow` | one reader of many streams |
//! | `keep_alive`, `renewals` | reads that prolong a stream's lifetime; those that are in flight |
//! | `buckets`, `listing` | requests on whole buckets |
//! | `forks`, `snapshots` | forks and snapshots of streams |
//! | `retention` | changes the retention policy of a stream |
//! | `leftovers` | what crashed requests left behind, and since when |
//! | `quotas` | room for new streams and bytes where those are limited |
//! | `register` | versioned values in reserved streams |
//! | `revocations` | static access tokens that are revoked in the whole cluster |
//! | `reservations` | what requests hold |
//! | `fitness` | whether other voters could lead better than this node |
//! | `reset_time` | sets the time of groups back that is ahead of the clocks |
//! | `store_check` | whether this node, and those that ask to join, use the cluster's object store |
//! | `tasks` | the background tasks of all parts |
//! | `waiters` | readers that wait for a stream to change |
//! | `wake_names` | whether a wake stream names a deleted stream |
//! | `mirror` | live reads of streams whose group has no replica here |
//!
//! Each part has the parts that it needs; [`Service`] puts them together. Nothing here knows HTTP.
//!
//! As in [`replication`](node_raftstore::replication), `debug_assert!` checks assumptions about order, durability and retention, and never waits
//! for a lock.

pub mod buckets;
pub mod catch_up;
pub mod claim_order;
pub mod copy;
pub(crate) mod early_appends;
pub mod error;
mod expected;
pub mod fitness;
pub mod follow;
mod fork_chain;
pub mod forks;
mod free_space;
mod inheritance;
mod keep_alive;
pub mod leaders;
pub mod leftovers;
pub mod listing;
pub mod log_format;
pub mod mirror;
mod outages;
mod peer_reach;
pub mod peer_reports;
pub mod quorum_loss;
pub mod quotas;
pub mod reachability;
pub mod read;
pub mod reader;
pub mod register;
mod renewals;
mod replica_states;
mod reservations;
pub mod reset_time;
pub mod retention;
pub mod revocations;
pub(crate) mod snapshots;
pub mod store_check;
pub mod tasks;
mod upload_ahead;
pub mod view;
pub mod waiters;
mod wake_names;
mod window;
pub mod write;

use std::sync::Arc;

use net::{clock::Clock, encryption::Encryption, entropy::Entropy, rt::Instant, serve::Shutdown};
use node_membership::cluster::{ClusterMembership, MembershipStatus};
use node_membership::peer::{PeerStatus, Peers};
use node_model::stream::{Append, Command, Op, Outcome, group_of};
use node_policy::access::Access;
use node_policy::config::{Config, WriteRouting};
use node_raftstore::objects;
use node_raftstore::replication::{GroupStatus, Groups};

pub use crate::expect_outcome;
pub use error::{Bound, ReadError, ReadFailure, WriteError};
pub use expected::Expected;
pub use reader::{Query, Window};

use buckets::{Buckets, Missing};
use fitness::FitnessMonitor;
use forks::Forks;
use leaders::Leaders;
use mirror::Mirrors;
use quotas::Quotas;
use reader::Reader;
use revocations::Revocations;
use store_check::StoreCheck;
use upload_ahead::Uploads;
use view::Views;
use waiters::Waiters;
use write::Writer;

/// The parts of a node that serve requests.
pub struct Service {
    pub config: Arc<Config>,
    pub access: Arc<Access>,
    pub encryption: Option<Arc<dyn Encryption>>,
    pub membership: ClusterMembership,
    pub groups: Groups,
    pub peers: Peers,
    pub waiters: Arc<Waiters>,
    /// The object store, if cold data moves there.
    pub cold: Option<Arc<objects::Store>>,
    /// What its objects are called.
    pub names: objects::Names,
    /// Begins when the node shuts down.
    pub shutdown: Shutdown,
    pub leaders: Arc<Leaders>,
    pub views: Arc<Views>,
    pub mirrors: Arc<Mirrors>,
    pub writer: Arc<Writer>,
    pub buckets: Arc<Buckets>,
    pub reader: Arc<Reader>,
    pub forks: Arc<Forks>,
    pub quotas: Arc<Quotas>,
    pub revocations: Arc<Revocations>,
    pub store_check: Arc<StoreCheck>,
    pub fitness: Arc<FitnessMonitor>,
}

/// What a [`Service`] is built on.
pub struct Resources {
    pub config: Config,
    pub access: Arc<Access>,
    pub encryption: Option<Arc<dyn Encryption>>,
    pub membership: ClusterMembership,
    pub groups: Groups,
    pub peers: Peers,
    pub waiters: Arc<Waiters>,
    pub cold: Option<Arc<objects::Store>>,
    pub names: objects::Names,
    pub shutdown: Shutdown,
    pub clock: Arc<dyn Clock>,
    pub entropy: Arc<dyn Entropy>,
    /// The queries of the layers above, which this node answers for other nodes too.
    pub queries: &'static [view::Handler],
}

/// A node as an operator sees it.
#[derive(Debug, Clone, serde::Serialize)]
pub struct NodeStatus {
    /// Its place in its cluster.
    #[serde(flatten)]
    pub membership: MembershipStatus,
    /// The other nodes.
    pub peers: Vec<PeerStatus>,
    /// Its groups.
    pub groups: Vec<GroupStatus>,
}

impl Service {
    pub fn new(base: Resources) -> Self {
        let config = Arc::new(base.config);
        let leaders = Arc::new(Leaders::new(config.clone(), base.groups.clone(), base.peers.clone()));
        let queries = [
            copy::QUERIES,
            forks::QUERIES,
            listing::QUERIES,
            quotas::QUERIES,
            retention::QUERIES,
            base.queries,
            window::QUERIES,
        ];
        let views = Arc::new(Views::new(&leaders, &base.membership, &queries, base.clock.now_ms()));
        let mirrors = Arc::new(Mirrors::new(leaders.clone(), views.clone(), base.waiters.clone()));
        let store_check = StoreCheck::new(leaders.clone(), base.membership.clone(), base.cold.clone());
        let store_check = Arc::new(store_check);
        let fitness = Arc::new(FitnessMonitor::new(leaders.clone(), store_check.clone()));
        let uploads = Uploads::new(&config, base.cold.clone(), base.names.clone(), base.membership.clone());
        let writer = Arc::new(Writer::new(
            leaders.clone(),
            base.membership.clone(),
            uploads,
            base.entropy,
        ));
        let buckets = Arc::new(Buckets::new(leaders.clone(), views.clone(), writer.clone()));
        let reader = Arc::new(Reader::new(leaders.clone(), views.clone(), writer.clone()));
        let forks = Arc::new(Forks::new(reader.clone(), buckets.clone()));
        let quotas = Arc::new(Quotas::new(leaders.clone(), reader.clone()));
        let revocations = Arc::new(Revocations::new(
            base.access.clone(),
            base.membership.clone(),
            reader.clone(),
            writer.clone(),
            buckets.clone(),
        ));
        Self {
            config,
            access: base.access,
            encryption: base.encryption,
            membership: base.membership,
            groups: base.groups,
            peers: base.peers,
            waiters: base.waiters,
            cold: base.cold,
            names: base.names,
            shutdown: base.shutdown,
            leaders,
            views,
            mirrors,
            writer,
            buckets,
            reader,
            forks,
            quotas,
            revocations,
            store_check,
            fitness,
        }
    }

    /// Carries a client's command to the leader of its stream's group. `missing` says what a create does without its bucket.
    ///
    /// # Errors
    /// When there is no outcome; see [`WriteError`].
    pub async fn write(
        &self,
        mut command: Command,
        missing: Missing,
        deadline: Instant,
    ) -> Result<Outcome, WriteError> {
        self.write_routed(&mut command, missing, self.config.http.write_routing, deadline)
            .await
    }

    /// The same with a routing other than the configured one. It may change the command.
    ///
    /// # Errors
    /// When there is no outcome; see [`WriteError`].
    pub async fn write_routed(
        &self,
        command: &mut Command,
        missing: Missing,
        routing: WriteRouting,
        deadline: Instant,
    ) -> Result<Outcome, WriteError> {
        if matches!(
            command.op,
            Op::Create(_)
                | Op::SequencedCreate(_)
                | Op::Delete(_)
                | Op::Discard
                | Op::Append(Append { close: true, .. })
        ) {
            self.writer
                .assign_request_id(group_of(&command.stream, self.groups.count()), command);
        }
        // Boxed: they are rare, and every append would carry the room for them.
        match &command.op {
            Op::Create(_) | Op::SequencedCreate(_) => {
                Box::pin(self.buckets.create(command.clone(), missing, routing, deadline)).await
            }
            Op::Append(Append {
                producer: Some(tuple), ..
            }) if tuple.seq == 0 => Box::pin(self.writer.write_of_new_producer(command, routing, deadline)).await,
            Op::KeepAlive | Op::Import(_) => Box::pin(self.writer.repeat(command.clone(), deadline)).await.0,
            _ => self.writer.write_routed(command, routing, deadline).await,
        }
    }

    pub fn status(&self) -> NodeStatus {
        NodeStatus {
            membership: self.membership.status(),
            peers: self.peers.status(),
            groups: self.groups.status(),
        }
    }
}
