//! Cross-group state: everything by which the groups of a node refer to each other. For restores, and to find leaks.

use std::io;

use node_model::stream::{CrossGroupState, ForkIntent, REGISTRY_GROUP, Reference, StreamName, StreamRow, group_of};

use super::Groups;
use crate::keys::{Key, KeyRange};
use crate::replication::read::view::GroupView;

impl GroupView {
    /// Visits the rows of all streams, also tombstones, while nothing is applied. It must not run on a thread of the runtime.
    pub fn each_stream(&self, mut visit: impl FnMut(&StreamName, &StreamRow) -> io::Result<()>) -> io::Result<()> {
        let rows = self.machine.current_rows();
        rows.each(&rows.range(KeyRange::streams), |key, row| match key {
            Key::Stream { bucket, name, .. } => visit(&StreamName::from_parts(bucket, name), &StreamRow::decode(row)?),
            _ => Ok(()),
        })
    }

    /// What this group knows of others. Without streams that only another group refers to, and with all buckets that hold streams here as
    /// orphaned ones. Scans all streams.
    fn cross_group_state(&self) -> io::Result<CrossGroupState> {
        let state = self.machine.state();
        let rows = self.machine.rows(&state);
        let mut found = CrossGroupState {
            last: state.position().applied.map_or(0, |applied| applied.index),
            sealed: rows.sealed()?,
            ..CrossGroupState::default()
        };
        drop(state);
        let ranges = [
            KeyRange::streams,
            KeyRange::fork_intents,
            KeyRange::references,
            KeyRange::bucket_counts,
        ];
        for range in ranges {
            rows.each(&rows.range(range), |key, row| {
                match key {
                    Key::Stream { bucket, name, .. } => {
                        let row = StreamRow::decode(row)?;
                        if row.base.is_some() || row.refs > 0 || row.is_tombstone {
                            found.streams.insert(StreamName::from_parts(bucket, name), row);
                        }
                    }
                    Key::ForkIntent { token, .. } => drop(found.intents.insert(token, ForkIntent::decode(row)?)),
                    Key::Reference { incarnation, token, .. } => {
                        found.references.insert((incarnation, token), Reference::decode(row)?);
                    }
                    Key::BucketCount { name, .. } => drop(found.orphaned_buckets.insert(name.to_owned())),
                    _ => {}
                }
                Ok(())
            })?;
        }
        Ok(found)
    }
}

impl Groups {
    /// The cross-group state of all groups, in order, as this node has it. Scans all streams, so it must not run on a thread of the
    /// runtime.
    ///
    /// # Errors
    /// If the index fails.
    pub fn cross_group_state(&self) -> io::Result<Vec<CrossGroupState>> {
        let views: Vec<GroupView> = self.ids().map(|group| self.view(group)).collect();
        GroupView::cross_group_state_of(&views)
    }
}

impl GroupView {
    /// The same from one replica of each group, in order, on whichever nodes they are.
    ///
    /// # Errors
    /// If an index fails.
    pub fn cross_group_state_of(views: &[Self]) -> io::Result<Vec<CrossGroupState>> {
        let groups = views.iter().map(Self::cross_group_state);
        let mut groups = groups.collect::<io::Result<Vec<CrossGroupState>>>()?;
        let streams = groups.iter().flat_map(|state| state.streams.values());
        let sources = streams.filter_map(|row| Some(row.base.as_ref()?.source.clone()));
        for source in sources.collect::<Vec<StreamName>>() {
            let group = group_of(&source, views.len() as u32);
            if let Some(row) = views[group.index()].row(&source)? {
                let streams = &mut groups[group.index()].streams;
                streams.entry(source).or_insert_with(|| StreamRow::clone(&row));
            }
        }
        let registry = &views[REGISTRY_GROUP.index()];
        for state in &mut groups {
            for bucket in std::mem::take(&mut state.orphaned_buckets) {
                if registry.bucket(&bucket)?.0.is_none() {
                    state.orphaned_buckets.insert(bucket);
                }
            }
        }
        Ok(groups)
    }
}
