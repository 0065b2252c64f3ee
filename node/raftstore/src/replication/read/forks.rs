//! What the sources of a group keep for their forks.

use std::io;
use std::sync::Arc;

use net::rt::Quantum;
use node_model::stream::{Offset, RangeSet, Reference, StreamName, StreamRow, Token};
use serde::{Deserialize, Serialize};

use super::view::GroupView;
use crate::keys::{Key, KeyRange};
use crate::replication::state_machine::rows::next_key;

/// References that are read or returned at once.
const PAGE: Quantum = Quantum::new(1..=64);

/// The most forks that a [`ForkNeeds`] names.
const FORKS_MAX: usize = 256;

/// The incarnation of a source, and the token of a fork.
pub type ReferenceId = (u64, Token);

/// A confirmed reference to a deleted or trimmed source.
#[derive(Debug, Clone)]
pub struct RetainingReference {
    pub token: Token,
    pub reference: Reference,
    pub source: Arc<StreamRow>,
}

/// What a fork needs of its source. Responses to queries contain it: the order of its fields is a format.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct ForkNeeds {
    /// The inherited bytes that are needed in any case.
    pub own: RangeSet,
    /// Whether it is deleted, and `forks` is complete. It then lasts only as long as they do.
    pub is_deleted: bool,
    /// Its own forks, each with the further bytes that it may need.
    pub forks: Vec<(Token, StreamName, RangeSet)>,
}

impl GroupView {
    /// Those of the next confirmed references whose source is deleted or trimmed, and where to continue.
    ///
    /// # Errors
    /// If the index fails.
    pub fn retaining_references(
        &self,
        after: Option<ReferenceId>,
    ) -> io::Result<(Vec<RetainingReference>, Option<ReferenceId>)> {
        let rows = self.machine.current_rows();
        let from = match after {
            Some((incarnation, token)) => next_key(&rows.reference_key(true, incarnation, token)),
            None => rows.range(KeyRange::unconfirmed_references).to,
        };
        let to = rows.range(KeyRange::references).to;
        let (page, mut found, mut last) = (rows.index.scan(&from, &to, PAGE.get())?, Vec::new(), None);
        for (key, value) in &page {
            let Key::Reference { incarnation, token, .. } = Key::decode(key)? else {
                continue;
            };
            last = Some((incarnation, token));
            let reference = Reference::decode(value)?;
            let source = rows.get(&rows.stream_key(&reference.source), StreamRow::decode)?;
            if let Some(source) = source.filter(|row| row.incarnation == incarnation && row.is_retained_by_forks()) {
                let source = Arc::new(source);
                found.push(RetainingReference {
                    token,
                    reference,
                    source,
                });
            }
        }
        Ok((found, last.filter(|_| page.len() == PAGE.get())))
    }

    /// What the fork of a token needs of its source; `None` if this replica does not know the fork. A replica that
    /// lags reports more than is needed, never less. May scan many rows.
    ///
    /// # Errors
    /// If the index fails, or a Raft snapshot replaces the rows meanwhile.
    pub fn fork_needs(&self, fork: &StreamName, token: u64) -> io::Result<Option<ForkNeeds>> {
        let rows = self.machine.current_rows();
        let row = rows.get(&rows.stream_key(fork), StreamRow::decode)?;
        let Some(row) = row.filter(|row| row.is_based_on(token)) else {
            let is_deleted = rows.intent(token)?.is_some_and(|intent| intent.release_pending);
            return Ok(is_deleted.then(|| ForkNeeds {
                is_deleted,
                ..ForkNeeds::default()
            }));
        };
        let inherited = RangeSet::from(Offset(0)..row.inherited());
        let trimmed = inherited.intersection(&row.readable().complement());
        let mut needs = ForkNeeds {
            own: inherited.intersection(&row.readable()),
            is_deleted: row.is_tombstone,
            forks: Vec::new(),
        };
        if row.is_tombstone || !trimmed.is_empty() {
            let mut unnamed = RangeSet::default();
            rows.each_reference(&row, |token, reference| {
                let ranges = trimmed.intersection(&reference.kept());
                if needs.forks.len() < FORKS_MAX {
                    needs.forks.push((token, reference.fork, ranges));
                } else {
                    (unnamed, needs.is_deleted) = (unnamed.union(&ranges).hull(), false);
                }
            })?;
            needs.own = needs.own.union(&unnamed);
        }
        if self.machine.state().generation() != rows.generation {
            return Err(io::Error::other("a Raft snapshot replaced the replica during a scan"));
        }
        Ok(Some(needs))
    }
}
