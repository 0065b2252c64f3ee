//! Fork intents and references: the rows by which forks and their sources, in other groups, know of each other.

use std::io;

use node_model::ids::GroupId;
use node_model::stream::{Command, ForkChange, ForkIntent, Offset, RangeSet, Reference, StreamRow, Token};

use super::backlog::Backlog;
use super::changes::Changes;
use super::rows::Rows;
use super::sources;
use crate::keys::{Key, KeyRange};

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

    /// The keys of the unconfirmed and of the confirmed references to an incarnation. A scan in this order misses none
    /// that is confirmed meanwhile.
    pub(crate) fn references_to(self, incarnation: u64) -> [KeyRange; 2] {
        let (group, index) = (GroupId(0), 0);
        [false, true].map(|confirmed| KeyRange {
            from: self.reference_key(confirmed, incarnation, Token { group, index }),
            to: self.reference_key(confirmed, incarnation + 1, Token { group, index }),
        })
    }

    /// Visits the references to a stream. Needs no lock: one that is added after `source` was read keeps only bytes
    /// that are readable in `source`.
    pub(crate) fn each_reference(self, source: &StreamRow, mut visit: impl FnMut(Token, Reference)) -> io::Result<()> {
        if source.refs == 0 {
            return Ok(());
        }
        for range in self.references_to(source.incarnation) {
            self.each(&range, |key, value| {
                if let Key::Reference { token, .. } = key {
                    visit(token, Reference::decode(value)?);
                }
                Ok(())
            })?;
        }
        Ok(())
    }

    /// The bytes of a stream that it or one of its forks can read.
    pub(crate) fn kept(self, row: &StreamRow) -> io::Result<RangeSet> {
        let mut kept = row.readable();
        self.each_reference(row, |_, reference| kept = kept.union(&reference.kept()))?;
        Ok(kept)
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

    /// Marks what a stream may have ceased to keep for its forks as garbage. The rows are those before and after a
    /// command, and `forks` are its other changes.
    pub(super) fn free_uninherited(
        &mut self,
        backlog: &Backlog,
        old: &StreamRow,
        new: &StreamRow,
        forks: &[ForkChange],
    ) -> io::Result<()> {
        let is_released = forks.iter().any(|it| matches!(it, ForkChange::Reference(_, _, None)));
        let is_narrowed = forks
            .iter()
            .any(|it| matches!(it, ForkChange::Reference(_, _, Some(row)) if row.ranges.is_some()));
        let is_trimmed = (old.earliest, old.is_tombstone) != (new.earliest, new.is_tombstone);
        if is_trimmed || is_released || is_narrowed {
            let key = self.rows.garbage_key(new.incarnation);
            let is_pending = backlog.contains(&key) || self.garbage.iter().any(|it| it.0 == new.incarnation);
            // The row may be that of a trim from before the first fork. Until a reference is narrowed, the mark would
            // not free those chunks.
            if is_narrowed || !is_pending {
                self.batch.put(key, sources::MARK);
            }
            self.garbage.push((new.incarnation, Offset(0)));
        }
        if new.is_tombstone && is_narrowed {
            self.delete_producers(new.incarnation)?;
        }
        Ok(())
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
