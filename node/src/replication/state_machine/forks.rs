//! Fork intents and references: the rows by which forks and their sources, in other groups, know of each other.

use std::collections::BTreeMap;
use std::io;

use super::changes::Changes;
use super::rows::{Rows, next_key};
use crate::keys::Key;
use crate::replication::GroupView;
use crate::stream::{Command, ForkChange, ForkIntent, PendingRelease, Reference, Token};

/// Rows that [`GroupView::unfinished_forks`] returns at once, of each kind.
const PAGE: usize = 64;

/// Intents and references that a batch has put or deleted.
#[derive(Default)]
pub(super) struct ForkRows {
    intents: BTreeMap<u64, Option<ForkIntent>>,
    references: BTreeMap<(u64, Token), Option<Reference>>,
}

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

impl Rows<'_> {
    fn intent(self, token: u64) -> io::Result<Option<ForkIntent>> {
        self.get(&self.intent_key(token), ForkIntent::decode)
    }

    fn reference(self, incarnation: u64, token: Token) -> io::Result<Option<Reference>> {
        let row = |confirmed| self.get(&self.reference_key(confirmed, incarnation, token), Reference::decode);
        Ok(match row(true)? {
            Some(confirmed) => Some(confirmed),
            None => row(false)?,
        })
    }
}

impl Changes<'_> {
    /// The intent and the reference that a command concerns.
    pub(super) fn fork_rows(&self, command: &Command) -> io::Result<(Option<ForkIntent>, Option<Reference>)> {
        let intent = command.intent().map(|token| match self.forks.intents.get(&token) {
            Some(changed) => Ok(changed.clone()),
            None => self.rows.intent(token),
        });
        let reference = command.reference().map(|key| match self.forks.references.get(&key) {
            Some(changed) => Ok(changed.clone()),
            None => self.rows.reference(key.0, key.1),
        });
        Ok((intent.transpose()?.flatten(), reference.transpose()?.flatten()))
    }

    /// Puts and deletes intents and references.
    pub(super) fn set_forks(&mut self, forks: Vec<ForkChange>) {
        for change in forks {
            match change {
                ForkChange::ForkIntent(token, intent) => {
                    let key = self.rows.intent_key(token);
                    match &intent {
                        Some(intent) => self.batch.put(key, intent.encode()),
                        None => self.batch.delete(key),
                    }
                    self.forks.intents.insert(token, intent);
                }
                ForkChange::Reference(incarnation, token, reference) => {
                    // Whether it is confirmed is a part of the key.
                    for confirmed in [true, false] {
                        let key = self.rows.reference_key(confirmed, incarnation, token);
                        match reference.as_ref().filter(|reference| reference.confirmed == confirmed) {
                            Some(reference) => self.batch.put(key, reference.encode()),
                            None => self.batch.delete(key),
                        }
                    }
                    self.forks.references.insert((incarnation, token), reference);
                }
            }
        }
    }
}

impl GroupView {
    /// The fork intent of a token, if there is one.
    ///
    /// # Errors
    /// If the index fails.
    pub fn intent(&self, token: u64) -> io::Result<Option<ForkIntent>> {
        self.machine.rows(&self.machine.state()).intent(token)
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
        let from = rows.intent_key(after.0.saturating_add(1));
        for (key, row) in state.backlog.fork_intents.scan(rows.index, &from, PAGE)? {
            if let Key::ForkIntent { token, .. } = Key::decode(&key)? {
                let intent = ForkIntent::decode(&row)?;
                intents.push(PendingRelease { token, intent });
            }
        }
        let after = after
            .1
            .map(|(incarnation, token)| rows.reference_key(false, incarnation, token));
        let from = after.map(|key| next_key(&key)).unwrap_or_default();
        for (key, row) in state.backlog.unconfirmed_references.scan(rows.index, &from, PAGE)? {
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
}
