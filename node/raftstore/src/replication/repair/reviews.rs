//! What the reviews of damage remember, and how they find the names of the affected streams.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;

use net::rt::Mutex;
use node_model::ids::GroupId;
use node_model::stream::{ForkBase, StreamName, StreamRow};

use crate::keys::{Key, KeyRange};
use crate::replication::state_machine::StateMachine;

/// The most streams of a group that are named.
const NAMES_MAX: usize = 100;

/// The affected streams of a group, as of its last review.
#[derive(Clone, Default)]
pub(super) struct Affected {
    pub(super) incarnations: BTreeSet<u64>,
    pub(super) names: Vec<String>,
    /// How many streams there are besides.
    pub(super) unnamed: u64,
}

/// The state of the reviews.
#[derive(Default)]
pub(in crate::replication) struct Reviews {
    /// Held during a review. Another one would discard the failures that this one has recorded.
    pub(super) turn: tokio::sync::Mutex<()>,
    pub(super) affected: Mutex<BTreeMap<GroupId, Arc<Affected>>>,
    /// Where the logs ended at the start, for the groups with inherited objects.
    pub(super) log_ends: Mutex<BTreeMap<GroupId, u64>>,
}

/// Finds the streams with these incarnations or snapshot blobs, and their forks in all groups of this node. Scans rows,
/// so it must not run on a thread of the runtime.
pub(super) fn name_streams(
    machine: &StateMachine,
    all: &[Arc<StateMachine>],
    incarnations: BTreeSet<u64>,
) -> io::Result<Affected> {
    let mut affected = Affected::default();
    if !incarnations.is_empty() {
        let has = |incarnation: &u64| incarnations.contains(incarnation);
        let has_blob = |row: &StreamRow| row.snapshot.as_ref().is_some_and(|snapshot| has(&snapshot.blob));
        let mut sources = affected.add(machine, "", |row| has(&row.incarnation) || has_blob(row))?;
        // A deleted source can only be freed by the deletion of its forks, so the operator needs their names.
        while !sources.is_empty() {
            let is_source = |base: &ForkBase| sources.contains(&(base.source.clone(), base.incarnation));
            let mut next = BTreeSet::new();
            for other in all {
                next.extend(affected.add(other, " (a fork)", |row| row.base.as_deref().is_some_and(is_source))?);
            }
            sources = next;
        }
    }
    Ok(Affected {
        incarnations,
        ..affected
    })
}

impl Affected {
    /// Adds the selected streams of a group, each followed by `note`. Returns those of them that have forks.
    fn add(
        &mut self,
        machine: &StateMachine,
        note: &str,
        is_selected: impl Fn(&StreamRow) -> bool,
    ) -> io::Result<BTreeSet<(StreamName, u64)>> {
        let (rows, mut sources) = (machine.current_rows(), BTreeSet::new());
        rows.each(&rows.range(KeyRange::streams), |key, value| {
            let row = StreamRow::decode(value)?;
            if let Key::Stream { bucket, name, .. } = key
                && is_selected(&row)
            {
                let note = if row.is_tombstone {
                    " (deleted, but forked)"
                } else {
                    note
                };
                match self.names.len() < NAMES_MAX {
                    true => self.names.push(format!("{bucket}/{name}{note}")),
                    false => self.unnamed += 1,
                }
                sources.extend((row.refs > 0).then(|| (StreamName::from_parts(bucket, name), row.incarnation)));
            }
            Ok(())
        })?;
        Ok(sources)
    }
}
