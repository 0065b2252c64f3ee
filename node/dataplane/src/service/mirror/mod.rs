//! Mirrors: live reads of streams whose group has no replica on this node.
//!
//! All readers of a stream share one [`Message::Wait`](node_membership::peer::Message::Wait) long-poll to a replica. Its responses update a copy
//! of the row in the stream's topic, and put the new bytes into the tail cache. The readers then proceed as they do on a replica.
//!
//! | file | contents |
//! |---|---|
//! | `watch` | one reader, whose rows come from the local replica or from the mirror |
//! | `stream`, `prefix` | the tasks that mirror one stream, and the creations with one prefix |
//! | `upstream` | which replica they call, and retries |
//! | `serve` | the replica's side |
//! | `wire` | requests and responses |

mod prefix;
mod serve;
mod stream;
mod upstream;
mod watch;
mod wire;

use std::{
    collections::BTreeMap,
    io,
    sync::{Arc, Weak, atomic::AtomicUsize},
    time::Duration,
};

use net::rt::Mutex;
use node_model::ids::GroupId;
use node_model::stream::StreamName;
use node_raftstore::replication::ObservedRow;

pub(crate) use prefix::PrefixMirror;
pub(crate) use watch::Known;
pub use watch::Watch;

use super::{leaders::Leaders, view::Views, waiters::Waiters};

/// How long a replica holds a request without news. A call cannot be cancelled, so an abandoned one occupies the replica as long.
const HOLD: Duration = Duration::from_secs(10);

/// How long a replica waits to apply the minimum of a request, and how often it checks that it still receives entries.
const STALE_TIMEOUT: Duration = Duration::from_secs(1);

/// The mirrors of a node, and its responses to those of other nodes.
pub struct Mirrors {
    leaders: Arc<Leaders>,
    views: Arc<Views>,
    pub(super) waiters: Arc<Waiters>,
    /// The number of mirrored streams.
    streams: AtomicUsize,
    /// By bucket and prefix.
    prefixes: Mutex<BTreeMap<(String, String), Weak<PrefixMirror>>>,
}

impl Mirrors {
    pub(super) fn new(leaders: Arc<Leaders>, views: Arc<Views>, waiters: Arc<Waiters>) -> Self {
        Self {
            leaders,
            views,
            waiters,
            streams: AtomicUsize::new(0),
            prefixes: Mutex::default(),
        }
    }

    /// A number of applied entries that no earlier read of a group on this node has exceeded.
    pub(super) fn floor(&self, group: GroupId) -> u64 {
        let groups = &self.leaders.groups;
        groups.read_floor(group).max(groups.view(group).applied_next())
    }

    /// A stream in the local replica, if there is one that has applied `minimum` entries.
    fn local_row(&self, group: GroupId, stream: &StreamName, minimum: u64) -> io::Result<Option<ObservedRow>> {
        let groups = &self.leaders.groups;
        let Some(local) = groups.begin_local_read(group) else {
            return Ok(None);
        };
        let observed_row = local.finish(groups.view(group).observed_row(stream)?);
        Ok(observed_row.filter(|observed_row| observed_row.applied_next >= minimum))
    }
}
