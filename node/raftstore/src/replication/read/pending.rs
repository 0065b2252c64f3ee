//! Pending work of a group, for the tasks that finish it: forks and bucket deletions.

use std::io;

use net::rt::Quantum;
use node_model::stream::{ForkIntent, PendingRelease, Reference, Token};

use super::view::GroupView;
use crate::keys::{Key, KeyRange};
use crate::replication::state_machine::rows::next_key;

/// Rows that [`GroupView::unfinished_forks`] returns at once, of each kind.
const PAGE: Quantum = Quantum::new(1..=64);

/// A reference that its fork has not confirmed yet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UnconfirmedReference {
    /// The token of the fork.
    pub token: Token,
    /// The incarnation of the source.
    pub incarnation: u64,
    /// The row.
    pub reference: Reference,
}

impl GroupView {
    /// The fork intent of a token, if there is one.
    ///
    /// # Errors
    /// If the index fails.
    pub fn intent(&self, token: u64) -> io::Result<Option<ForkIntent>> {
        self.machine.current_rows().intent(token)
    }

    /// The next fork intents and unconfirmed references after these.
    ///
    /// # Errors
    /// If the index fails.
    pub fn unfinished_forks(
        &self,
        after: (u64, Option<(u64, Token)>),
    ) -> io::Result<(Vec<PendingRelease>, Vec<UnconfirmedReference>)> {
        let state = self.machine.state();
        let (mut intents, mut references) = (Vec::new(), Vec::new());
        let rows = self.machine.rows(&state);
        let mut range = rows.range(KeyRange::fork_intents);
        range.from = rows.intent_key(after.0.saturating_add(1));
        for (key, row) in state.backlog().scan(rows.index, range, PAGE.get())? {
            if let Key::ForkIntent { token, .. } = Key::decode(&key)? {
                let intent = ForkIntent::decode(&row)?;
                intents.push(PendingRelease { token, intent });
            }
        }
        let mut range = rows.range(KeyRange::unconfirmed_references);
        if let Some((incarnation, token)) = after.1 {
            range.from = next_key(&rows.reference_key(false, incarnation, token));
        }
        for (key, row) in state.backlog().scan(rows.index, range, PAGE.get())? {
            if let Key::Reference { incarnation, token, .. } = Key::decode(&key)? {
                references.push(UnconfirmedReference {
                    token,
                    incarnation,
                    reference: Reference::decode(&row)?,
                });
            }
        }
        Ok((intents, references))
    }

    /// Up to `limit` buckets that are being deleted, each with its deletion, the oldest first. (In group 0.)
    ///
    /// # Errors
    /// If the index fails.
    pub fn bucket_deletions(&self, limit: usize) -> io::Result<Vec<(u64, String)>> {
        let state = self.machine.state();
        let (rows, mut found) = (self.machine.rows(&state), Vec::new());
        let range = rows.range(KeyRange::deleting);
        for (key, name) in state.backlog().scan(rows.index, range, limit)? {
            if let Key::Deleting { begun, .. } = Key::decode(&key)? {
                found.push((begun, String::from_utf8_lossy(&name).into_owned()));
            }
        }
        Ok(found)
    }
}
