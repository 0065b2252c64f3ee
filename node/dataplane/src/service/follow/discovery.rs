//! The state of following a prefix: its names, and the closed streams that were read to their end.
//!
//! An event id holds every stream, so all of them count towards `http.follow_streams`. For a client that tracks its positions, only open
//! streams do. A closed stream that it has read is *finished*: only its name and token are kept, so that it is not read again.

use std::{collections::BTreeMap, sync::Arc, task::Waker};

use node_model::stream::IncarnationToken;

use super::ready::Key;
use crate::service::{mirror::PrefixMirror, waiters::PrefixWaiter};

/// The most bytes of the positions in one request. It also bounds the memory for closed streams.
pub const POSITIONS_BYTES_MAX: usize = 2 << 20;

/// The bytes that the position in the stream with this path may take in a request.
#[must_use]
pub fn position_bytes(path: &str) -> usize {
    // An escape for each quote and backslash, a qualified offset, and punctuation.
    path.len() + path.matches(['"', '\\']).count() + 48
}

/// The state of following a prefix.
pub(super) struct Discovery {
    pub(super) waiter: PrefixWaiter,
    /// Reports the creations in groups that have no replica here.
    pub(super) mirror: Option<Arc<PrefixMirror>>,
    /// The names in [`Follower::streams`](super::Follower::streams).
    pub(super) names: BTreeMap<String, Key>,
    /// Some new streams had to wait until deleted ones are removed.
    pub(super) is_incomplete: bool,
    /// Set if the client tracks its positions.
    pub(super) closed: Option<Closed>,
}

/// The closed streams of a client that tracks its positions.
#[derive(Default)]
pub(super) struct Closed {
    /// Streams whose end was reached, and that are still followed.
    pub(super) finishing: Vec<Key>,
    /// The incarnation of each finished stream, by name.
    pub(super) finished: BTreeMap<String, (u64, IncarnationToken)>,
    /// The bytes that the client needs to resume. Deleted streams count until the next listing.
    pub(super) request_bytes: usize,
}

impl Discovery {
    pub(super) fn exempts_closed(&self) -> bool {
        self.closed.is_some()
    }

    pub(super) fn has_new(&self, waker: &Waker) -> bool {
        self.is_incomplete || self.waiter.poll_created(waker).is_ready()
    }

    pub(super) fn insert(&mut self, name: &str, key: Key) {
        self.names.insert(name.to_owned(), key);
    }

    pub(super) fn remove(&mut self, name: &str) {
        self.names.remove(name);
    }

    /// Notes that a closed stream was read to its end.
    pub(super) fn finish(&mut self, key: Key) {
        if let Some(closed) = &mut self.closed {
            closed.finishing.push(key);
        }
    }

    /// Adds a closed stream that the client has read.
    pub(super) fn insert_finished(&mut self, name: &str, incarnation: u64, token: IncarnationToken) {
        if let Some(closed) = &mut self.closed {
            closed.finished.insert(name.to_owned(), (incarnation, token));
        }
    }

    /// Accounts for created streams. Returns `false` if only a listing can show whether they are new and fit into a request.
    pub(super) fn admits<'a>(&mut self, bucket: &str, mut names: impl Iterator<Item = &'a String>) -> bool {
        let Some(closed) = &mut self.closed else {
            return true;
        };
        names.all(|name| {
            closed.request_bytes += bytes_of(bucket, name);
            closed.request_bytes <= POSITIONS_BYTES_MAX && !closed.finished.contains_key(name)
        })
    }
}

pub(super) fn bytes_of(bucket: &str, name: &str) -> usize {
    position_bytes(&format!("{bucket}/{name}"))
}
