//! Observer: how the rest of the node learns of applied changes.

use node_model::ids::GroupId;
use node_model::stream::{StreamName, StreamRow};

/// Notified of changes in the groups, after they can be read. Called while entries are applied: it must be quick and must not wait.
pub trait Observer: Send + Sync + 'static {
    /// A stream was created, appended to, closed or trimmed; or deleted (no row). Not called for the time of its last use.
    fn changed(&self, group: GroupId, stream: &StreamName, row: Option<&StreamRow>);

    /// A stream was created, or forked. Called after [`Observer::changed`].
    fn created(&self, _stream: &StreamName) {}

    /// A snapshot has replaced all rows of a group: any stream may have changed.
    fn replaced(&self, group: GroupId);

    /// Whether a reader may be waiting for an append to a stream of a group.
    fn has_waiters(&self, _group: GroupId) -> bool {
        false
    }
}

/// For groups that serve no readers.
pub struct IgnoreChanges;

impl Observer for IgnoreChanges {
    fn changed(&self, _: GroupId, _: &StreamName, _: Option<&StreamRow>) {}

    fn replaced(&self, _: GroupId) {}
}
