//! The replicas of stopped nodes as a source of intact data, for a forced recovery. They take the place of the peers in a repair.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use net::rt::Mutex;
use node_membership::peer::{Message, NotExecuted, PeerError, PeerErrorKind};
use node_model::ids::{GroupId, MemberId};

use crate::replication::{
    groups::Groups,
    repair::exchange::{self, read_bytes, read_entry},
    state_machine::{StateMachine, rows::LocatedChunk},
    transport::Transport,
};

/// The replicas of each data directory. The default has none.
#[derive(Clone, Default)]
pub struct Copies {
    pub(super) directories: Vec<BTreeMap<GroupId, Arc<StateMachine>>>,
    /// What they have supplied so far. `None` if none of them will be closed: a rebuild may take much of a journal from
    /// the backup, which must not stay in memory.
    pub(super) supplied: Option<Arc<Mutex<Supplied>>>,
}

type Supplied = BTreeMap<(GroupId, Item), Bytes>;

#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Item {
    Entry { term: u64, index: u64 },
    Chunk { incarnation: u64, end: u64 },
}

impl Copies {
    /// Closes the replicas of all directories after the first `count`. What they have supplied stays available.
    pub fn truncate(&mut self, count: usize) {
        debug_assert!(self.supplied.is_some(), "what the replicas have supplied would be lost");
        self.directories.truncate(count);
    }

    fn remember(&self, key: (GroupId, Item), bytes: Bytes) -> Bytes {
        match &self.supplied {
            Some(supplied) => supplied.acquire().entry(key).or_insert(bytes).clone(),
            None => bytes,
        }
    }

    fn remembered(&self, key: &(GroupId, Item)) -> Option<Bytes> {
        self.supplied.as_ref()?.acquire().get(key).cloned()
    }

    /// The same, and the replicas of groups that run.
    pub fn with(mut self, groups: &Groups) -> Self {
        let replicas = groups.ids().map(|group| (group, groups.view(group).machine));
        self.directories.push(replicas.collect());
        self
    }

    fn of_group(&self, group: GroupId) -> Vec<Arc<StateMachine>> {
        self.directories
            .iter()
            .filter_map(|replicas| replicas.get(&group))
            .cloned()
            .collect()
    }

    /// An intact copy of a log entry, encoded.
    pub(super) async fn entry(&self, group: GroupId, term: u64, index: u64) -> Option<Bytes> {
        let key = (group, Item::Entry { term, index });
        for machine in self.of_group(group) {
            if let Some(pieces) = read_entry(&machine, term, index).await {
                return Some(self.remember(key, pieces.concat().into()));
            }
        }
        self.remembered(&key)
    }

    /// A copy of a chunk that matches its checksum.
    pub(super) async fn chunk(&self, group: GroupId, located: &LocatedChunk) -> Option<Bytes> {
        let (incarnation, end) = (located.incarnation, located.end.0);
        let key = (group, Item::Chunk { incarnation, end });
        for machine in self.of_group(group) {
            let read = read_bytes(&machine, incarnation, end, located.chunk.len).await;
            let copy = read.ok().map(|pieces| pieces.concat());
            if let Some(copy) = copy.filter(|copy| crc32c::crc32c(copy) == located.chunk.crc32c) {
                return Some(self.remember(key, copy.into()));
            }
        }
        self.remembered(&key)
    }
}

impl Transport for Copies {
    fn call(
        &self,
        to: MemberId,
        kind: u8,
        group: GroupId,
        parts: Vec<Bytes>,
        _: Duration,
    ) -> BoxFuture<'_, Result<Bytes, PeerError>> {
        Box::pin(async move {
            let unsent = |kind| PeerError { sent: false, kind };
            let replicas = self
                .directories
                .get(to.0 as usize)
                .filter(|_| kind == Message::Repair.kind());
            let machine = replicas.ok_or(unsent(PeerErrorKind::NoAddress))?.get(&group);
            let response = match machine {
                Some(machine) => exchange::respond(machine, &parts.concat().into()).await,
                None => Err(NotExecuted(format!("the directory has no copy of group {group}"))),
            };
            match response {
                Ok(parts) => Ok(parts.concat().into()),
                Err(NotExecuted(reason)) => Err(unsent(PeerErrorKind::NotExecuted(reason))),
            }
        })
    }

    fn peers(&self) -> Vec<MemberId> {
        (0..self.directories.len() as u64).map(MemberId).collect()
    }
}
