//! Raft groups: consensus, log, state machine, snapshots, transport. A node has many groups, each an openraft instance. Only this folder
//! uses openraft.
//!
//! | folder or file | what it does |
//! |---|---|
//! | `start`, `groups`, `group` | starts the groups; what the rest of the node calls; one group |
//! | `propose` | submits a command to the leader's log, and waits for its outcome |
//! | `log/` | entries and votes, in the journal that all groups share |
//! | `transport/` | messages between nodes, and the pipeline of AppendEntries |
//! | `state_machine/` | applies committed entries: rows in the index |
//! | `read/` | linearizable reads, rows and bytes |
//! | `snapshot/` | the state for followers that fell behind |
//! | `leadership/` | heartbeats, elections, transfers |
//! | `membership/` | changes of a group's members |
//! | `maintenance/` | flushes, purges, garbage collection, expiry |
//! | `repair/` | restores corrupt bytes from other replicas; the scrubber |
//! | `divergence/` | detects replicas and leaders with another history |
//! | `backup`, `restore`, `cross_group` | a group's state for backups, and back; how groups refer to each other |
//! | `recall`, `survey` | leaves a cold store that is no longer configured; where the logs of a stopped node end |
//! | `status`, `fatal` | status and changes; the first fatal error |
//! | `adapter/` | types and runtime for openraft |
//!
//! # The path of an append
//! 1. [`Groups::propose`] hands the command to openraft, which appends it to the log (`log`, `GroupLog::append`) and sends it to the
//!    followers (`transport::pipeline`).
//! 2. It is **committed** when a majority has synced it to its journals. openraft decides that from the sync of this node and the answers
//!    of the followers.
//! 3. It is **applied** in `state_machine::apply`, in one batch of the index. `state_machine::applier` then sends the outcome to the caller
//!    of step 1. So an acknowledged append is always committed, and applied on the leader.

mod adapter;
mod backup;
mod cross_group;
mod divergence;
mod fatal;
mod group;
mod groups;
mod leadership;
mod leftovers;
mod log;
mod maintenance;
mod membership;
mod propose;
mod read;
mod recall;
mod repair;
mod restore;
mod snapshot;
mod start;
mod state_machine;
mod status;
mod survey;
#[cfg(test)]
mod tests;
mod transport;

use crate::stream::{StreamName, StreamRow};

pub use backup::{ColdRunLocation, Inventory, LoggedEntry, StateBackup};
pub use divergence::comparison::DivergedReplica;
pub use groups::{Groups, Leader};
pub use leadership::disk_stall::{DiskStallDetector, DiskState};
pub use leadership::transfer::Unavailable;
pub use membership::{MembersStatus, WantedMembers};
pub use propose::ProposeError;
pub use read::tail_cache::TailCache;
pub use read::view::{GroupView, ReadError, RetentionGuard};
pub use recall::LOCAL_COLD;
pub use repair::exchange::RepairSource;
pub use repair::scrubber::{ScrubError, ScrubReport};
pub use repair::startup::WithoutCopy;
pub use repair::suspects::IntegrityStatus;
pub use restore::Restoration;
pub use start::{Dependencies, OpenedGroups, Settings, StartError};
pub use state_machine::forks::UnconfirmedReference;
pub use state_machine::position::applied_index;
pub use state_machine::tiering::{TierSizes, TieringLimits};
pub use status::{EntryId, GroupStatus, LeaderChanges, StatusChanges};
pub(crate) use survey::{LogEnd, survey_logs};
pub use transport::Transport;
pub use transport::wire::is_raft;

/// Notified of changes in the groups, after they can be read. Called while entries are applied: it must be quick and must not wait.
pub trait Observer: Send + Sync + 'static {
    /// A stream was created, appended to, closed or trimmed; or deleted (no row). Not called for the time of its last use.
    fn changed(&self, group: u32, stream: &StreamName, row: Option<&StreamRow>);

    /// A snapshot has replaced all rows of a group: any stream may have changed.
    fn replaced(&self, group: u32);
}
