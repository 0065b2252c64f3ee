//! Errors that several layers return.

use std::io;

use node_membership::peer::{Message, NotExecuted};
use node_model::ids::{GroupId, NodeId};
use node_model::stream::BadFormat;
use storage::journal::{JournalError, Position};

use crate::keys::LAYOUT_VERSION;
use crate::replication::{damage::Damage, suspects::Suspects};

/// Why a group no longer runs on this node.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum GroupError {
    /// The node is shutting down.
    #[error("this node is shutting down")]
    Stopped,
    /// The node had a fatal error, and is about to exit.
    #[error("{reason}")]
    Failed {
        /// The message of that error.
        reason: String,
    },
}

/// Why there is no read index.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ReadIndexError {
    /// Another node leads the group, or none does.
    #[error("this node is not the leader of the group")]
    NotLeader,
    /// No quorum confirmed in time that this node leads.
    #[error("timed out waiting for a quorum to confirm leadership")]
    NoQuorum,
    /// Too many reads wait already.
    #[error("too many reads are waiting for a read index")]
    Overloaded,
    /// The group no longer runs.
    #[error(transparent)]
    Group(#[from] GroupError),
}

/// Why a piece of a Raft snapshot was not stored.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ReceiveError {
    #[error("the disk of this node is nearly full; Raft snapshots are rejected until space is freed")]
    DiskFull,
    #[error(transparent)]
    Group(#[from] GroupError),
}

/// Why a request of another node was rejected. It had no effect.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RequestError {
    #[error("group {0} does not exist on this node")]
    NoSuchGroup(GroupId),
    #[error("{0:?} is not a Raft message")]
    NotRaft(Message),
    #[error(transparent)]
    Malformed(#[from] BadFormat),
    #[error("the disk of this node is nearly full; entries with data are rejected until space is freed")]
    DiskFull,
    #[error("this node has just restarted, and does not vote until the lease of the previous leader has expired")]
    VoteWithheld,
    #[error("this node is asking for votes itself, and takes precedence")]
    PreVotesCrossed,
    #[error("this node has released its replica, and needs a Raft snapshot")]
    Released,
    #[error("this node is not the leader of the group, or the members are changing")]
    NotLeader,
    #[error("node {0} is a member of the group")]
    StillMember(NodeId),
    #[error("failed to send a Raft snapshot: {0}")]
    NotRefilled(String),
    #[error(transparent)]
    Snapshot(#[from] ReceiveError),
    #[error(transparent)]
    Group(#[from] GroupError),
}

impl From<RequestError> for NotExecuted {
    fn from(error: RequestError) -> Self {
        Self(error.to_string())
    }
}

/// Why a group was not given its first members.
#[derive(Debug, thiserror::Error)]
pub(crate) enum InitializeError {
    #[error("invalid initial membership: {reason}")]
    InvalidMembers { reason: String },
    #[error(transparent)]
    Group(#[from] GroupError),
}

/// Why the groups cannot be started. The text says what to do.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The journal cannot be opened.
    #[error(transparent)]
    Journal(#[from] JournalError),
    /// The journal is missing.
    #[error(
        "this node is a member of a cluster, but `journal` in its data directory is missing or empty. Restore \
         that directory or mount its disk. If it is lost, run `holdfast recover`"
    )]
    JournalLost,
    /// The journal's records contradict each other.
    #[error("the journal is inconsistent: {0}. Keep the data directory, and run `holdfast recover`")]
    Records(#[from] BadFormat),
    /// The index failed.
    #[error("failed to access the index: {0}")]
    Index(#[from] io::Error),
    /// Old bytes cannot be taken back.
    #[error("failed to copy cold data back into the journal: {0}")]
    Recall(io::Error),
    /// The index lacks entries that the log no longer has.
    #[error(
        "the index does not belong to this journal: it ends before entry {next} of group {group}, but the journal \
         begins at entry {first}, so the directory `index` was emptied or replaced by an older copy"
    )]
    IndexLost {
        /// The group.
        group: GroupId,
        /// The first entry that the index lacks.
        next: u64,
        /// The first entry that the journal still has.
        first: u64,
    },
    /// The index was written by another version.
    #[error(
        "the index has layout version {found}, but this binary supports version {LAYOUT_VERSION}; run the version \
        that wrote it"
    )]
    Layout {
        /// The version found.
        found: u8,
    },
    /// openraft refuses the state of a group.
    #[error("failed to start group {group}: {because}")]
    Group {
        /// The group.
        group: GroupId,
        /// The reason.
        because: String,
    },
}

impl StartError {
    /// Whether the data is damaged. It is not if it was written by another version, or its disk is not mounted.
    pub fn is_damage(&self) -> bool {
        self.damage().is_some()
    }

    /// Whether the index is damaged.
    pub fn is_index_damage(&self) -> bool {
        self.damage() == Some(Damage::Index)
    }

    fn damage(&self) -> Option<Damage> {
        match self {
            Self::Journal(error) => Damage::of_journal(error),
            Self::Records(error) => Damage::of_records(error),
            Self::Index(error) | Self::Recall(error) => Damage::of(error),
            Self::IndexLost { .. } => Some(Damage::Index),
            Self::JournalLost | Self::Layout { .. } | Self::Group { .. } => None,
        }
    }

    /// Names the damage that has failed a start, instead of the step that met it. Some steps keep only the text of an
    /// error, as openraft does, so what the reads have recorded counts too.
    pub(super) fn attributed(self, suspects: &Suspects) -> Self {
        let corrupt_index = |error: String| Self::Index(io::Error::new(io::ErrorKind::InvalidData, error));
        let (damage, is_index_corrupt) = (self.damage(), suspects.index.is_found());
        match self {
            Self::Recall(error) if damage == Some(Damage::Index) => Self::Index(error),
            Self::Index(error) | Self::Recall(error) if damage.is_none() && is_index_corrupt => {
                corrupt_index(error.to_string())
            }
            Self::Group { because, .. } if is_index_corrupt => corrupt_index(because),
            Self::Group { group, because } => match suspects.corrupt_entry(group) {
                Some(Position { segment, offset }) => Self::Journal(JournalError::Damaged {
                    segment,
                    offset,
                    what: "an entry is corrupt, and no node has provided a copy".into(),
                }),
                None => Self::Group { group, because },
            },
            other => other,
        }
    }
}
