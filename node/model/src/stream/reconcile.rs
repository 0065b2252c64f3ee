//! Reconciliation of groups that were restored from different moments.
//!
//! A lost cluster is restored group by group, each as it was at a moment of its own. So what one group knows of another
//! may be newer or older than the other is. Before the cluster serves, all of it is compared, and repaired by ordinary
//! commands:
//!
//! | one group has | another has | repair |
//! |---|---|---|
//! | a fork | its source with the inherited bytes, but no reference | add the reference again |
//! | a fork | its source, but not all inherited bytes | trim the fork up to the lost ones |
//! | a fork | no such source, or none of the inherited bytes | detach the fork, which then begins with its own bytes |
//! | a reference | no such fork | release the reference |
//! | streams | no bucket for them (group 0) | create the bucket |
//! | the log index of an entry | a log that ends before it | append blank entries, until the log is longer |
//!
//! The last repair makes the others safe: a log index identifies an incarnation or an attempt to create a fork. If it
//! were used again, a pending release could delete the reference of another fork, and a fork could continue in another
//! source.
//!
//! A repair may reveal the next difference, so the comparison is repeated until nothing is left.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use super::bucket::BucketOp;
use super::command::{Command, Op, REGISTRY_GROUP, Trim};
use super::fork::{AddReference, ForkBase, ForkIntent, ForkOp, Reference, Token};
use super::name::{StreamName, group_of};
use super::offset::Offset;
use super::retention::Retention;
use super::row::StreamRow;
use crate::ids::GroupId;

/// What a group knows of other groups, or they of it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct CrossGroupState {
    /// Log index of the last entry applied.
    pub last: u64,
    /// Forks, streams with references, tombstones, and the sources of forks.
    pub streams: BTreeMap<StreamName, StreamRow>,
    /// All fork intents, by token.
    pub intents: BTreeMap<u64, ForkIntent>,
    /// All references, by incarnation of the source and token.
    pub references: BTreeMap<(u64, Token), Reference>,
    /// The seal of the group: see the documentation of `bucket`.
    pub sealed: u64,
    /// Buckets that have streams here and no row in group 0.
    pub orphaned_buckets: BTreeSet<String>,
}

/// The repairs that are needed.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Reconciliation {
    /// For each group, the log index that must be reached first.
    pub reach: Vec<u64>,
    /// Commands, and the group for each.
    pub commands: Vec<(GroupId, Command)>,
    /// Bytes that cannot be restored.
    pub lost: Vec<LostRange>,
}

/// Bytes that a fork inherited, and that its source does not have any more.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LostRange {
    /// The fork. Its own bytes are complete.
    pub fork: StreamName,
    /// Its source.
    pub source: StreamName,
    /// The first lost byte.
    pub from: Offset,
    /// One past the last lost byte: the fork begins here now.
    pub to: Offset,
}

impl Reconciliation {
    /// Whether these groups, from which it was computed, need no repair.
    #[must_use]
    pub fn is_done(&self, groups: &[CrossGroupState]) -> bool {
        let required = self.reach.iter();
        self.commands.is_empty() && required.zip(groups).all(|(index, group)| *index <= group.last)
    }
}

/// Compares all groups of a restored cluster, given in order, and returns the repairs.
#[must_use]
pub fn reconcile(groups: &[CrossGroupState]) -> Reconciliation {
    let all = Groups(groups);
    let mut result = Reconciliation {
        reach: all.highest_known_indexes(),
        ..Reconciliation::default()
    };
    let orphaned_buckets: BTreeSet<&String> = groups.iter().flat_map(|group| &group.orphaned_buckets).collect();
    for bucket in orphaned_buckets {
        let retention = Retention::default();
        let create = Op::Bucket(BucketOp::Create { retention });
        result.add_command(REGISTRY_GROUP, StreamName::of_bucket(bucket), create);
    }
    for (fork, row) in groups.iter().flat_map(|group| &group.streams) {
        if let Some(base) = &row.base {
            all.repair_fork(fork, row, base, &mut result);
        }
    }
    for (&(incarnation, token), reference) in groups.iter().flat_map(|group| &group.references) {
        if !all.is_needed(incarnation, token, reference) {
            let release = Op::Fork(ForkOp::Release { token, incarnation });
            let source = &reference.source;
            result.add_command(all.group_of(source), source.clone(), release);
        }
    }
    result
}

impl Reconciliation {
    fn add_command(&mut self, group: GroupId, stream: StreamName, op: Op) {
        self.commands.push((group, Command::new(stream, op, Bytes::new())));
    }
}

/// All groups of the cluster.
#[derive(Clone, Copy)]
struct Groups<'a>(&'a [CrossGroupState]);

impl Groups<'_> {
    fn group_of(&self, stream: &StreamName) -> GroupId {
        group_of(stream, u32::try_from(self.0.len()).unwrap_or(u32::MAX))
    }

    /// For each group, the highest index of its log that any group knows.
    fn highest_known_indexes(&self) -> Vec<u64> {
        let mut highest = vec![0; self.0.len()];
        let mut note = |group: GroupId, index: u64| {
            if let Some(highest) = highest.get_mut(group.index()) {
                *highest = index.max(*highest);
            }
        };
        for group in self.0 {
            note(REGISTRY_GROUP, group.sealed);
            for base in group.streams.values().filter_map(|row| row.base.as_deref()) {
                note(self.group_of(&base.source), base.incarnation.max(base.reference_index));
            }
            for intent in group.intents.values() {
                note(self.group_of(&intent.source), intent.incarnation);
            }
            for (_, token) in group.references.keys() {
                note(token.group, token.index);
            }
        }
        highest
    }

    fn token(&self, fork: &StreamName, base: &ForkBase) -> Token {
        Token {
            group: self.group_of(fork),
            index: base.token,
        }
    }

    fn reference(&self, fork: &StreamName, base: &ForkBase) -> Option<&Reference> {
        let source = self.0.get(self.group_of(&base.source).index())?;
        source.references.get(&(base.incarnation, self.token(fork, base)))
    }

    /// The first inherited byte that a fork can still read from its source; `None` if the source is lost or ends too
    /// early.
    fn first_readable(&self, fork: &StreamName, base: &ForkBase) -> Option<Offset> {
        self.readable_before(fork, base, base.offset)
    }

    /// The same for the bytes that precede `until` without a gap. A source from a later moment than its fork may have
    /// freed bytes that the fork did not need any more by then.
    fn readable_before(&self, fork: &StreamName, base: &ForkBase, until: Offset) -> Option<Offset> {
        let group = self.0.get(self.group_of(&base.source).index())?;
        let source = group.streams.get(&base.source)?;
        if source.incarnation != base.incarnation || source.tail < base.offset {
            return None;
        }
        let kept = match self.reference(fork, base) {
            Some(reference) => {
                let kept = reference.kept();
                let mut ranges = kept.ranges().iter();
                let last = ranges.find(|range| range.start < until && until <= range.end);
                last.map_or(until.max(reference.earliest), |range| range.start)
            }
            // It needs a new reference, which may be refused.
            None => source.check_fork_offset(base.offset).ok().map(|()| source.earliest)?,
        };
        let older = source.base.as_deref().filter(|older| kept < older.offset);
        let from = older.map_or(kept, |older| {
            let readable = self.readable_before(&base.source, older, until.min(older.offset));
            kept.max(readable.unwrap_or(older.offset))
        });
        (from <= base.offset).then_some(from)
    }

    /// Keeps what a fork can still read from its source, and reports what it cannot.
    fn repair_fork(&self, fork: &StreamName, row: &StreamRow, base: &ForkBase, result: &mut Reconciliation) {
        let readable = self.first_readable(fork, base);
        let to = readable.unwrap_or(base.offset);
        let is_trimmed = row.earliest < to && !row.is_tombstone;
        if is_trimmed {
            result.lost.push(LostRange {
                fork: fork.clone(),
                source: base.source.clone(),
                from: row.earliest,
                to,
            });
        }
        let token = self.token(fork, base);
        if readable.is_none() {
            let detach = Op::Fork(ForkOp::Detach { token: token.index });
            return result.add_command(token.group, fork.clone(), detach);
        }
        if is_trimmed {
            let trim = Trim {
                incarnation: row.incarnation,
                below: to,
            };
            result.add_command(token.group, fork.clone(), Op::Trim(trim));
        }
        if self.reference(fork, base).is_none() {
            let add = AddReference {
                token,
                fork: fork.clone(),
                incarnation: base.incarnation,
                offset: base.offset,
            };
            let source = &base.source;
            let add = Op::Fork(ForkOp::AddReference(Box::new(add)));
            result.add_command(self.group_of(source), source.clone(), add);
        }
    }

    /// Whether a fork exists that needs this reference.
    fn is_needed(&self, incarnation: u64, token: Token, reference: &Reference) -> bool {
        let group = self.0.get(token.group.index());
        let row = group.and_then(|group| group.streams.get(&reference.fork));
        let base = row.and_then(|row| row.base.as_deref());
        base.is_some_and(|base| {
            (base.token, base.incarnation) == (token.index, incarnation)
                && self.first_readable(&reference.fork, base).is_some()
        })
    }
}
