//! Streams whose state differs between the servers after an accepted difference. They can't be compared any more.
//!
//! The same holds for their forks and sources, because a deleted source depends on its forks.

use std::collections::BTreeSet;

use crate::{answer::Answer, step::Step};

#[derive(Debug, Default)]
pub(crate) struct Diverged {
    streams: BTreeSet<usize>,
    /// Every fork with its source.
    forks: BTreeSet<(usize, usize)>,
}

impl Diverged {
    /// Whether the answer to a step depends on such a stream.
    pub(crate) fn affects(&self, step: &Step) -> bool {
        let from = step.fork.as_ref().map(|fork| fork.from);
        [Some(step.stream), from]
            .iter()
            .flatten()
            .any(|stream| self.streams.contains(stream))
    }

    /// Updates the streams after a step.
    pub(crate) fn record(&mut self, step: &Step, ours: &Answer) {
        if let Some(fork) = &step.fork
            && ours.ok()
        {
            self.forks.insert((step.stream, fork.from));
        }
        if self.affects(step) && ours.ok() {
            self.add(step.stream);
        }
    }

    /// Whether two answers to a write mean different states.
    pub(crate) fn is_caused_by(step: &Step, ours: &Answer, theirs: &Answer) -> bool {
        // A PUT of an existing stream stores nothing.
        let nothing = step.method == "PUT" && !matches!((ours.status, theirs.status), (201, _) | (_, 201));
        step.is_write() && (ours.ok() || theirs.ok()) && ours.status != theirs.status && !nothing
    }

    /// Adds a stream with all its forks and sources, and theirs.
    pub(crate) fn add(&mut self, stream: usize) {
        self.streams.insert(stream);
        loop {
            let with_kin = |(fork, from): &&(usize, usize)| self.streams.contains(fork) || self.streams.contains(from);
            let forks = self
                .forks
                .iter()
                .filter(with_kin)
                .flat_map(|(fork, from)| [*fork, *from]);
            let diverged: BTreeSet<usize> = forks.chain(self.streams.iter().copied()).collect();
            if diverged == self.streams {
                return;
            }
            self.streams = diverged;
        }
    }
}
