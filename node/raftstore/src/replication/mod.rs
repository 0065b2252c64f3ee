//! Raft groups: consensus, log, state machine, snapshots, transport. A node has many groups, each an openraft instance. Only this folder
//! uses openraft.
//!
//! # Layers
//! A module uses only those in the rows below it. `ci/xtask/tests/integration/tidy/layers.rs` rejects cycles, also
//! within each folder.
//!
//! | layer | modules | what they do |
//! |---|---|---|
//! | erasure | `erasure/` | removes deleted data from the replicas and the disk |
//! | rebuild | `rebuild/`, `salvage/` | replaces a corrupt index; reads what is left of one |
//! | start | `open`, `start`, `replay`, `truncation`, `recall`, `survey`, `copies`, `discard` | opens and starts the groups; limits what a start reads; detects a journal that lost its end; leaves an object store that is no longer configured; reads, repairs from and discards the replicas of stopped nodes |
//! | all groups | `groups/` | [`Groups`], which the rest of the node calls |
//! | tasks | `leadership/`, `membership/`, `placement/`, `maintenance/`, `repair/`, `divergence/` | heartbeats and elections; membership changes; arrival and release of replicas; flushes, purges, compaction and expiry; repair of corrupt bytes; detection of diverged replicas |
//! | time | `clock/` | checks the wall clock against those of other nodes before it stamps a command |
//! | one group | `group/` | an openraft instance: proposals, read index, requests of peers |
//! | openraft's callbacks | `applier`, `network` | applies committed entries and installs Raft snapshots; sends messages |
//! | Raft snapshots | `snapshot/` | sends and receives the state of a replica |
//! | access | `read/`, `transport/` | [`GroupView`] of rows and bytes; payloads and calls to peers |
//! | state | `state_machine/` | the rows of a replica in the index |
//! | log | `log/` | entries and votes, in the journal that all groups share |
//! | base | `adapter/`, `cluster_info`, `damage`, `duties`, `error`, `fatal`, `monitored_index`, `observer`, `settings`, `suspects`, `tail_cache` | types and runtime for openraft, and what several layers share |
//!
//! Below `group/` there is no `Group`, so recovery, repair and recall work before openraft runs. Below `groups/` there is no [`Groups`]:
//! a task is given the groups that it works on. A layer may add methods to a type of a lower one, which must not call them.
//!
//! # Assertions
//! Assumptions about order, durability and retention are checked by `debug_assert!` where they are made, so in tests and in the simulator.
//! An assertion never waits for a lock: each such wait is a scheduling point of the simulator, and would change every run.
//!
//! # The path of an append
//! 1. [`Groups::propose`] hands the command to openraft, which appends it to the log (`log::writer`) and sends it to the followers
//!    (`network`, `transport::pipeline`).
//! 2. It is **committed** when a majority has synced it to its journals. openraft decides that from the sync of this node and the answers
//!    of the followers.
//! 3. It is **applied** in `state_machine::apply`, in one batch of the index. `applier` then sends the outcome to the caller of step 1. So
//!    an acknowledged append is always committed, and applied on the leader.

mod adapter;
mod applier;
mod clock;
mod cluster_info;
mod copies;
mod damage;
mod discard;
mod divergence;
mod duties;
mod erasure;
mod error;
mod fatal;
mod group;
mod groups;
mod holes;
mod leadership;
mod log;
mod maintenance;
mod membership;
mod monitored_index;
mod network;
mod observer;
mod open;
mod placement;
mod read;
mod rebuild;
mod recall;
mod repair;
mod replay;
mod salvage;
mod settings;
mod snapshot;
mod start;
mod state_machine;
mod survey;
mod suspects;
mod tail_cache;
#[cfg(test)]
mod tests;
mod transport;
mod truncation;

pub use clock::rule::{ClockComparison, ClusterTime};
pub use cluster_info::{ClusterInfo, NoCluster};
pub use copies::Copies;
pub use discard::discard_replicas;
pub use divergence::comparison::DivergedReplica;
pub use duties::{Duties, Duty, DutyRecorder, DutyState};
pub use erasure::chunks::{JournalEdits, MixedChunk};
pub use erasure::segments::SegmentSummaries;
pub use erasure::wait::{ErasureWait, ErasureWaiter};
pub use error::{GroupError, ReadIndexError, StartError};
pub use group::Leader;
pub use group::locality::{LocalEpoch, LocalRead};
pub use group::propose::ProposeError;
pub use group::status::{EntryId, GroupStatus};
pub use groups::Groups;
pub use groups::backup::{ColdRunLocation, Inventory, LoggedEntry, StateBackup};
pub use groups::restore::{ReplayError, Restoration};
pub use groups::status::{LeaderChanges, StatusChanges};
pub use groups::transfer::Unavailable;
pub use leadership::disk_stall::{DiskStallDetector, DiskState};
pub use maintenance::pacing::paced;
pub use membership::{MembersStatus, WantedMembers};
pub use observer::{IgnoreChanges, Observer};
pub use open::Dependencies;
pub use read::error::ReadError;
pub use read::filling::FilledObjects;
pub use read::forks::{ForkNeeds, ReferenceId, RetainingReference};
pub use read::layout::Layout;
pub use read::observed_row::ObservedRow;
pub use read::pending::UnconfirmedReference;
pub use read::subscriptions::SubscriptionView;
pub use read::tiers::{TierSizes, TieringLimits};
pub use read::view::{GroupView, RetentionGuard};
pub use rebuild::{BackupStates, RebuildError, Refill, rebuild_index};
pub use recall::{LAST_BUCKET, LOCAL_COLD};
pub use repair::exchange::RepairSource;
pub use repair::losses::Losses;
pub use repair::scrubber::{ScrubError, ScrubReport};
pub use repair::startup::WithoutCopy;
pub use salvage::{CorruptDirectory, IndexRemains, Loss, Repaired, Replacement, Salvaged};
pub use settings::Settings;
pub use start::OpenedGroups;
pub use state_machine::copy_mark::copied_end;
pub use state_machine::idle_producers::producer_limit;
pub use state_machine::position::applied_index;
pub use state_machine::subscriptions::SubscriptionSource;
pub use survey::{CopyError, LogEnd, Steps, StoppedNode, StoppedReplica};
pub use suspects::IntegrityStatus;
pub use tail_cache::TailCache;
#[cfg(test)]
pub(crate) use tests::{BrokenDisk, subscriptions::SubscribedNode};
pub use transport::Transport;
