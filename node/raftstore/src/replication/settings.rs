//! Settings of the groups of a node.

use node_model::ids::MemberId;
use node_policy::config;

/// Settings of the groups of a node.
#[derive(Debug, Clone)]
pub struct Settings {
    /// This node.
    pub member_id: MemberId,
    /// How many groups there are.
    pub groups: u32,
    /// The id of the data directory. The journal of another one is refused.
    pub identity: [u8; 16],
    /// `[raft]`.
    pub raft: config::Raft,
    /// `[journal]`.
    pub journal: config::Journal,
    /// `[index]`.
    pub index: config::Index,
    /// `[cache]`.
    pub cache: config::Cache,
    /// Bytes of a group in the journal beyond which appends are refused, if there is a cold store.
    pub hot_max: u64,
    /// Bytes of bodies that may be under way into the log, in all groups.
    pub bodies_max: u64,
    /// Whether the node has been a member of a cluster before, if only of one of its own: then it must have a journal.
    pub was_member: bool,
}

impl Settings {
    /// The bytes of bodies that may be in flight, as permits of a semaphore.
    pub(super) fn body_permits(&self) -> usize {
        let bytes = usize::try_from(self.bodies_max).unwrap_or(usize::MAX);
        bytes.min(tokio::sync::Semaphore::MAX_PERMITS)
    }
}
