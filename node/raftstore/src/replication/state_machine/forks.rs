//! Fork intents and references: the rows by which forks and their sources, in other groups, know of each other.

use std::io;

use super::changes::Changes;
use super::rows::Rows;
use crate::stream::{Command, ForkChange, ForkIntent, Reference, Token};

impl Rows<'_> {
    pub(crate) fn intent(self, token: u64) -> io::Result<Option<ForkIntent>> {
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
