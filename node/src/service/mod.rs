//! What one request does, on this node or through the leader of its group.
//!
//! | file | holds |
//! |---|---|
//! | `leaders`, `reachability` | read indexes and barriers; groups that this node can't reach |
//! | `peer_reach`, `quorum_loss` | whether peers reach those groups; whether this node or the cluster has the outage |
//! | `catch_up`, `free_space` | whether this node is behind its groups; which groups can store appends |
//! | `view`, `coalesce` | reads of a group, on this node's replica or on a remote one; identical calls that share a response |
//! | `write` | carries a command to the leader, with retries |
//! | `log_format` | waits until all members can read a command |
//! | `early_appends`, `upload_ahead` | appends that overtook their predecessor; large bodies that bypass the log |
//! | `reader`, `read`, `fork_chain` | plans reads, and fetches their bytes |
//! | `window` | `tail`, `before` and `since`: which records a read covers |
//! | `follow` | one reader of many streams |
//! | `keep_alive` | reads that prolong a stream's lifetime |
//! | `buckets`, `listing` | requests on whole buckets |
//! | `forks`, `snapshots` | forks and snapshots of streams |
//! | `retention` | changes the retention policy of a stream |
//! | `leftovers` | what crashed requests left behind, and since when |
//! | `quotas` | room for new streams and bytes where those are limited |
//! | `reservations` | what requests hold |
//! | `scrub` | scrubs that an operator requests |
//! | `store_check` | whether this node, and those that ask to join, use the cluster's object store |
//! | `subscriptions` | subscriptions, and the tasks that wake their workers |
//! | `tasks` | the background tasks of all parts |
//! | `waiters` | readers that wait for a stream to change |
//! | `mirror` | live reads of streams whose group has no replica here |
//!
//! Each part has the parts that it needs; [`Service`] puts them together. Nothing here knows HTTP.
//!
//! As in [`replication`](crate::replication), `debug_assert!` checks assumptions about order, durability and retention, and never waits
//! for a lock.

pub(crate) mod buckets;
pub(crate) mod catch_up;
mod coalesce;
pub(crate) mod early_appends;
pub(crate) mod error;
pub(crate) mod follow;
mod fork_chain;
pub(crate) mod forks;
mod free_space;
mod keep_alive;
pub(crate) mod leaders;
mod leftovers;
pub(crate) mod listing;
pub(crate) mod log_format;
pub(crate) mod mirror;
pub(crate) mod peer_reach;
pub(crate) mod quorum_loss;
pub(crate) mod quotas;
pub(crate) mod reachability;
pub mod read;
pub(crate) mod reader;
mod reservations;
pub(crate) mod retention;
pub(crate) mod scrub;
pub(crate) mod snapshots;
pub(crate) mod store_check;
pub(crate) mod subscriptions;
pub(crate) mod tasks;
mod upload_ahead;
pub(crate) mod view;
pub(crate) mod waiters;
mod window;
pub(crate) mod write;

use std::sync::Arc;

use net::{clock::Clock, encryption::Encryption, entropy::Entropy, rt::Instant, serve::Shutdown};

pub use error::{Bound, Broken, ReadError, WriteError};
pub use reader::{Query, Window};

use crate::{
    access::Access,
    cluster::{ClusterMembership, MembershipStatus},
    config::{Config, WriteRouting},
    objects,
    peer::{PeerStatus, Peers},
    replication::{GroupStatus, Groups},
    stream::{Append, Command, LOG_FORMAT_SEQUENCED, Op, Outcome, SequenceHeaders},
    webhook::{Sender, Webhooks},
};
use buckets::{Buckets, Missing};
use forks::Forks;
use leaders::Leaders;
use log_format::UpgradeUnfinished;
use mirror::Mirrors;
use quotas::Quotas;
use reader::Reader;
use scrub::Scrubs;
use store_check::StoreCheck;
use subscriptions::{Subscriptions, keys::Keys};
use upload_ahead::Uploads;
use view::Views;
use waiters::Waiters;
use write::Writer;

/// The parts of a node that serve requests.
pub(crate) struct Service {
    pub(crate) config: Arc<Config>,
    pub(crate) access: Arc<Access>,
    pub(crate) encryption: Option<Arc<dyn Encryption>>,
    pub(crate) membership: ClusterMembership,
    pub(crate) groups: Groups,
    pub(crate) peers: Peers,
    pub(crate) tails: Arc<Waiters>,
    /// The object store, if cold data moves there.
    pub(crate) cold: Option<Arc<objects::Store>>,
    /// What its objects are called.
    pub(crate) names: objects::Names,
    /// Begins when the node shuts down.
    pub(crate) shutdown: Shutdown,
    pub(crate) leaders: Arc<Leaders>,
    pub(crate) views: Arc<Views>,
    pub(crate) mirrors: Arc<Mirrors>,
    pub(crate) writer: Arc<Writer>,
    pub(crate) buckets: Arc<Buckets>,
    pub(crate) reader: Arc<Reader>,
    pub(crate) forks: Arc<Forks>,
    pub(crate) quotas: Arc<Quotas>,
    pub(crate) scrubs: Arc<Scrubs>,
    pub(crate) store_check: Arc<StoreCheck>,
    pub(crate) subscriptions: Arc<Subscriptions>,
}

/// What a [`Service`] is built on.
pub(crate) struct Resources {
    pub(crate) config: Config,
    pub(crate) access: Arc<Access>,
    pub(crate) encryption: Option<Arc<dyn Encryption>>,
    pub(crate) membership: ClusterMembership,
    pub(crate) groups: Groups,
    pub(crate) peers: Peers,
    pub(crate) tails: Arc<Waiters>,
    pub(crate) cold: Option<Arc<objects::Store>>,
    pub(crate) names: objects::Names,
    pub(crate) shutdown: Shutdown,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) entropy: Arc<dyn Entropy>,
    pub(crate) webhooks: Arc<dyn Webhooks>,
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
    pub(crate) fn new(base: Resources) -> Self {
        let config = Arc::new(base.config);
        let leaders = Arc::new(Leaders::new(config.clone(), base.groups.clone(), base.peers.clone()));
        let queries = [
            forks::QUERIES,
            listing::QUERIES,
            quotas::QUERIES,
            retention::QUERIES,
            subscriptions::QUERIES,
            window::QUERIES,
        ];
        let views = Arc::new(Views::new(&leaders, &base.membership, &queries, base.clock.now_ms()));
        let mirrors = Arc::new(Mirrors::new(leaders.clone(), views.clone(), base.tails.clone()));
        let store_check = StoreCheck::new(leaders.clone(), base.membership.clone(), base.cold.clone());
        let uploads = Uploads::new(&config, base.cold.clone(), base.names.clone(), base.membership.clone());
        let writer = Arc::new(Writer::new(leaders.clone(), base.membership.clone(), uploads));
        let buckets = Arc::new(Buckets::new(leaders.clone(), views.clone(), writer.clone()));
        let reader = Arc::new(Reader::new(leaders.clone(), views.clone(), writer.clone()));
        let forks = Arc::new(Forks::new(reader.clone(), buckets.clone()));
        let quotas = Arc::new(Quotas::new(leaders.clone(), reader.clone()));
        let scrubs = Arc::new(Scrubs::new(
            base.groups.clone(),
            base.peers.clone(),
            base.shutdown.clone(),
        ));
        let subscriptions = Arc::new(Subscriptions::new(
            leaders.clone(),
            views.clone(),
            writer.clone(),
            base.membership.clone(),
            Keys::new(reader.clone(), writer.clone(), base.clock, base.entropy.clone()),
            Sender::new(config.subscriptions.address_policy(), base.webhooks),
            base.entropy,
        ));
        Self {
            config,
            access: base.access,
            encryption: base.encryption,
            membership: base.membership,
            groups: base.groups,
            peers: base.peers,
            tails: base.tails,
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
            store_check: Arc::new(store_check),
            scrubs,
            subscriptions,
        }
    }

    /// Carries a client's command to the leader of its stream's group. `missing` says what a create does without its bucket.
    ///
    /// # Errors
    /// When there is no outcome; see [`WriteError`].
    pub(crate) async fn write(
        &self,
        command: Command,
        missing: Missing,
        deadline: Instant,
    ) -> Result<Outcome, WriteError> {
        self.write_routed(command, missing, self.config.http.write_routing, deadline)
            .await
    }

    /// The same with a routing other than the configured one.
    ///
    /// # Errors
    /// When there is no outcome; see [`WriteError`].
    pub(crate) async fn write_routed(
        &self,
        command: Command,
        missing: Missing,
        routing: WriteRouting,
        deadline: Instant,
    ) -> Result<Outcome, WriteError> {
        // Boxed: they are rare, and every append would carry the room for them.
        match &command.op {
            Op::Create(_) | Op::SequencedCreate(_) => {
                Box::pin(self.buckets.create(command, missing, routing, deadline)).await
            }
            Op::Append(Append {
                producer: Some(tuple), ..
            }) if tuple.seq == 0 => Box::pin(self.writer.write_of_new_producer(command, routing, deadline)).await,
            _ => self.writer.write_routed(command, routing, deadline).await,
        }
    }

    /// The sequence headers that apply to a create. They are ignored unless it `appends` data or closes the stream, because the
    /// first append is then still to come.
    ///
    /// # Errors
    /// If they apply, and some member cannot read a create that has them.
    pub(crate) async fn create_sequence(
        &self,
        sequence: SequenceHeaders,
        appends: bool,
    ) -> Result<SequenceHeaders, UpgradeUnfinished> {
        if !appends || sequence.is_empty() {
            return Ok(SequenceHeaders::default());
        }
        log_format::wait_for(&self.membership, LOG_FORMAT_SEQUENCED).await?;
        Ok(sequence)
    }

    pub(crate) fn status(&self) -> NodeStatus {
        NodeStatus {
            membership: self.membership.status(),
            peers: self.peers.status(),
            groups: self.groups.status(),
        }
    }
}
