//! Sources of the state of a group whose rows are corrupt and whose log is purged: another replica, or the backup.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{BoxFuture, select_ok};
use net::rt;
use node_membership::peer::Message;
use node_model::ids::{GroupId, MemberId};

use super::refill::Refill;
use crate::replication::{
    repair::donor::StateRequest,
    transport::{Transport, wire},
};

/// How long a peer may take to respond to a probe. One with a corrupt index reads the whole group first.
const PROBE_TIMEOUT: Duration = Duration::from_secs(10);

/// How long a peer may take to read a piece.
const PIECE_TIMEOUT: Duration = Duration::from_secs(60);

/// The backup of the cluster.
pub trait BackupStates: Send + Sync {
    /// How many entries of a group it has.
    fn entries(&self, group: GroupId) -> BoxFuture<'_, io::Result<u64>>;

    /// Replays the state of a group, and the entries after it until the refill [is complete](Refill::is_complete).
    fn replay<'a>(&'a self, group: GroupId, refill: &'a mut Refill) -> BoxFuture<'a, io::Result<()>>;
}

/// Where a state comes from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Source {
    Peer(MemberId),
    Backup,
}

/// The sources that a node can ask.
pub(super) struct Sources {
    pub(super) member: MemberId,
    pub(super) transport: Arc<dyn Transport>,
    pub(super) backup: Option<Arc<dyn BackupStates>>,
}

impl Sources {
    /// A source that has at least so many entries of a group, or why there is none.
    pub(super) async fn find(&self, group: GroupId, entries: u64) -> Result<Source, String> {
        let probe = |peer: MemberId| {
            Box::pin(async move {
                let parts = wire::encode(&StateRequest::Probe { entries }, Vec::new());
                let asking = self
                    .transport
                    .request(peer, Message::FetchState, group, parts, PROBE_TIMEOUT);
                let response = asking.await.map(|_| peer);
                response.map_err(|error| format!("no peer has it (node {}: {error})", peer.node()))
            })
        };
        let peers = self.transport.peers();
        let of_peers = match peers.is_empty() {
            true => "the node has no peers".to_owned(),
            false => match select_ok(peers.into_iter().map(probe)).await {
                Ok((peer, _)) => return Ok(Source::Peer(peer)),
                Err(reason) => reason,
            },
        };
        let backed_up = match &self.backup {
            Some(backup) => backup.entries(group).await,
            None => Ok(0),
        };
        let of_backup = match backed_up {
            Ok(found) if found >= entries => return Ok(Source::Backup),
            Ok(0) => "there is no backup".to_owned(),
            Ok(found) => format!("the backup ends before entry {found}"),
            Err(error) => format!("the backup cannot be read ({error})"),
        };
        Err(format!("{of_peers}, and {of_backup}"))
    }

    /// Fills a group from a source that [`Sources::find`] has returned.
    pub(super) async fn fill(&self, source: Source, group: GroupId, refill: &mut Refill) -> io::Result<()> {
        match (source, &self.backup) {
            (Source::Peer(peer), _) => self.fetch(peer, group, refill).await,
            (Source::Backup, Some(backup)) => backup.replay(group, refill).await,
            (Source::Backup, None) => unreachable!("`find` returns only a backup that exists"),
        }
    }

    async fn fetch(&self, peer: MemberId, group: GroupId, refill: &mut Refill) -> io::Result<()> {
        let (member, id, mut number) = (self.member, rt::random_u64(), 0);
        loop {
            let parts = wire::encode(&StateRequest::Piece { member, id, number }, Vec::new());
            let asking = self
                .transport
                .request(peer, Message::FetchState, group, parts, PIECE_TIMEOUT);
            let piece = asking.await.map_err(io::Error::other)?;
            if refill.add_piece(&piece).await? {
                return Ok(());
            }
            number += 1;
        }
    }
}
