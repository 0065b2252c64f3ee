//! Optimistic concurrency for chunk rows: background work scans them without the group's lock, and writes its result
//! only if no other writer has replaced or deleted rows of that stream meanwhile. Appends only add rows.

use std::collections::BTreeSet;
use std::sync::{Arc, Weak};

/// Begins before a scan, and ends when it is dropped.
pub(crate) struct Watch(Arc<()>);

/// For each [`Watch`], the incarnations whose chunk rows were rewritten since it began.
#[derive(Default)]
pub(crate) struct Rewrites(Vec<(Weak<()>, BTreeSet<u64>)>);

impl Watch {
    fn is(&self, handle: &Weak<()>) -> bool {
        Arc::as_ptr(&self.0) == handle.as_ptr()
    }
}

impl Rewrites {
    pub(super) fn watch(&mut self) -> Watch {
        let watch = Watch(Arc::default());
        self.0.retain(|(handle, _)| handle.strong_count() > 0);
        self.0.push((Arc::downgrade(&watch.0), BTreeSet::new()));
        watch
    }

    /// Records a rewrite by a writer that has read the rows under the lock.
    pub(super) fn record(&mut self, incarnation: u64) {
        self.record_except(None, incarnation);
    }

    /// Records a rewrite by the owner of a watch. Returns `false` instead if its scan of that stream is stale.
    pub(super) fn try_record(&mut self, watch: &Watch, incarnation: u64) -> bool {
        let mut watches = self.0.iter();
        let is_current = watches.any(|(handle, changed)| watch.is(handle) && !changed.contains(&incarnation));
        if is_current {
            self.record_except(Some(watch), incarnation);
        }
        is_current
    }

    fn record_except(&mut self, writer: Option<&Watch>, incarnation: u64) {
        for (handle, changed) in &mut self.0 {
            if handle.strong_count() > 0 && !writer.is_some_and(|writer| writer.is(handle)) {
                changed.insert(incarnation);
            }
        }
    }
}
