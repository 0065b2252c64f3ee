//! Forks: streams that begin with the bytes of another stream, their source. Commands, outcomes and rows.
//!
//! A fork has the offsets of its source. The bytes below its base offset are read from the source, those above are its
//! own. A source and its fork may belong to different groups, so no single entry can create the fork and count it. It
//! takes four, and a crash may follow any of them:
//!
//! 1. **prepare** (fork's group): stores a [`ForkIntent`]. Its log index is the fork's [`Token`], which is never used
//!    again.
//! 2. **add reference** (source's group): stores a [`Reference`] under that token. From now on the source's bytes are
//!    kept.
//! 3. **commit** (fork's group): creates the fork and deletes the intent, if the intent is still open.
//! 4. **confirm** (source's group): marks the reference as one whose fork exists. From log format 12 on, this step is
//!    a [`Narrow`], which also limits the reference to the bytes that the fork inherits.
//!
//! A token is live as long as its intent is open or a stream is based on it, and never becomes live again. So leftovers
//! are found from both ends: an intent that stays open is aborted, and an unconfirmed reference is checked in the
//! fork's group. When a fork is deleted or aborted, the same transition stores an intent with a pending release, which
//! is deleted after the source has released the reference. Every step is idempotent.
//!
//! A source keeps the bytes that its own readers or one of its references need. That set only shrinks, apart from
//! appends: a new fork inherits only what its source can still read. So whatever a possibly stale view finds to be
//! unneeded is unneeded for ever.

use serde::{Deserialize, Serialize};

use super::etag::Condition;
use super::lifetime::Lifetime;
use super::name::StreamName;
use super::offset::Offset;
use super::range_set::{RangeSet, UNBOUNDED};
use super::retention::Retention;
use super::versioned::{self, BadFormat, stored};
use crate::ids::GroupId;

/// Version byte of a [`Reference`]: the row.
const REFERENCE_VERSION: u8 = 1;

/// Version byte of a [`Reference`] that was narrowed: the row, then its ranges.
const REFERENCE_VERSION_NARROWED: u8 = 2;

/// Most ranges of a reference. It has several only if its fork is itself a trimmed source.
const REFERENCE_RANGES_MAX: usize = 64;

/// Identifies a fork, or an attempt to create one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Token {
    /// The fork's group.
    pub group: GroupId,
    /// Log index of the entry that stored its intent there.
    pub index: u64,
}

/// Where a fork's first bytes are. Part of its row.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ForkBase {
    /// The source.
    pub source: StreamName,
    /// The source's incarnation.
    pub incarnation: u64,
    /// The bytes below are the source's, the others the fork's own.
    pub offset: Offset,
    /// `Stream-Fork-Offset`, as sent or by default.
    pub fork_offset: Offset,
    /// `Stream-Fork-Sub-Offset`: how many bytes or messages past that.
    pub sub: u64,
    /// Index of the [`Token`] of its intent and of its reference.
    pub token: u64,
    /// Log index of the reference in the source's group: a replica that has applied it has all bytes below `offset`.
    pub reference_index: u64,
    /// How many streams it is based on: one more than its source.
    pub depth: u32,
    /// Whether the request set its lifetime, which is otherwise the source's.
    pub has_own_lifetime: bool,
}

/// What a `PUT` with `Stream-Forked-From` asks for.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ForkRequest {
    /// `Stream-Forked-From`.
    pub source: StreamName,
    /// `Stream-Fork-Offset`; by default the source's tail.
    pub offset: Option<Offset>,
    /// `Stream-Fork-Sub-Offset`.
    pub sub: u64,
    /// `Content-Type`, which must be the source's; that is the default.
    pub content_type: Option<String>,
    /// Whether the fork is created closed.
    pub closed: bool,
    /// `If-Match`.
    pub if_match: Option<Condition>,
    /// `Stream-TTL` or `Stream-Expires-At`; by default the source's.
    pub lifetime: Option<Lifetime>,
    /// The retention, as far as the client sets it.
    pub retention: Retention,
    /// The retention where the client does not set it.
    pub retention_default: Retention,
}

/// A step of creating or deleting a fork. The command's stream is the fork or the source, according to the group.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ForkOp {
    /// Fork's group: store an intent, if the fork may be created.
    Prepare(Box<PrepareFork>),
    /// Source's group: store a reference.
    AddReference(Box<AddReference>),
    /// Fork's group: create the fork, with the body as its first own bytes, and delete the intent.
    Commit(Box<CommitFork>),
    /// Fork's group: the fork will not be created; its reference is to be released.
    Abort {
        /// Index of the token.
        token: u64,
    },
    /// Source's group: delete the reference; and the source, if it is a tombstone and this was its last reference.
    Release {
        /// The fork's token.
        token: Token,
        /// The source's incarnation.
        incarnation: u64,
    },
    /// Source's group: the fork exists, so the reference need not be checked again.
    Confirm {
        /// The fork's token.
        token: Token,
        /// The source's incarnation.
        incarnation: u64,
        /// Log index of the reference that was checked.
        reference_index: u64,
    },
    /// Fork's group: the reference is released; delete the intent.
    Finish {
        /// Index of the token.
        token: u64,
    },
    /// Fork's group: the source is lost, and the fork becomes an independent stream that begins with its own bytes.
    /// Only while a cluster is restored: see [`reconcile`](super::reconcile()).
    Detach {
        /// Index of the token.
        token: u64,
    },
    /// Source's group: as [`ForkOp::Confirm`], and the reference keeps no other bytes than these any more.
    Narrow(Box<Narrow>),
}

/// [`ForkOp::Narrow`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Narrow {
    /// The fork's token.
    pub token: Token,
    /// The source's incarnation.
    pub incarnation: u64,
    /// Log index of the reference.
    pub reference_index: u64,
    /// The bytes that the fork, or a fork of it, can still read through the reference.
    pub needed: RangeSet,
}

/// [`ForkOp::Prepare`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PrepareFork {
    /// The client's request.
    pub request: ForkRequest,
    /// The source's incarnation.
    pub incarnation: u64,
}

/// [`ForkOp::AddReference`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AddReference {
    /// The fork's token.
    pub token: Token,
    /// The fork's name.
    pub fork: StreamName,
    /// The source's incarnation. Others are refused.
    pub incarnation: u64,
    /// The fork needs the bytes below.
    pub offset: Offset,
}

/// [`ForkOp::Commit`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CommitFork {
    /// The client's request.
    pub request: ForkRequest,
    /// Where the fork's first bytes are.
    pub base: ForkBase,
    /// The source's first byte when the reference was stored.
    pub earliest: Offset,
    /// The source's media type, as first spelled.
    pub content_type: String,
    /// When the fork expires.
    pub lifetime: Lifetime,
    /// Log index of group 0 as of which its bucket was live: see [`Create::registry_index`](super::Create::registry_index).
    pub registry_index: u64,
}

/// The outcome of a [`ForkOp`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ForkOutcome {
    /// The intent is stored; there is no such stream yet.
    Prepared {
        /// Index of the token.
        token: u64,
    },
    /// The reference is stored.
    ReferenceAdded {
        /// Log index of its entry.
        reference_index: u64,
        /// The source's first byte then.
        earliest: Offset,
    },
    /// The intent is not open any more.
    Aborted {
        /// The reference that is to be released, if there may be one.
        pending_release: Option<Box<PendingRelease>>,
    },
    /// The reference does not exist any more.
    Released {
        /// If the source was deleted with it and was a fork itself: the reference that is to be released in turn.
        pending_release: Option<Box<PendingRelease>>,
    },
    /// The reference, if it exists, need not be checked again.
    Confirmed,
    /// The intent does not exist any more, unless it is open.
    Finished,
    /// `DELETE` removed a fork.
    Deleted {
        /// The reference that is to be released.
        pending_release: Box<PendingRelease>,
    },
    /// No fork is based on that token any more.
    Detached,
}

/// Why a [`ForkOp`] changed nothing.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum ForkRefusal {
    /// There is no such source (404).
    NoSource,
    /// The source is deleted, and kept for its forks only (409).
    SourceGone,
    /// The source was deleted and created again since the request looked at it. The request has to look again.
    IncarnationChanged,
    /// The source's tail is before that offset (400).
    BeyondTail {
        /// The tail.
        tail: Offset,
    },
    /// The source's bytes at that offset are deleted (410).
    Trimmed {
        /// The first byte that is still kept.
        earliest: Offset,
    },
    /// The intent was aborted, because the request took too long.
    IntentGone,
    /// The source has [`FORKS_MAX`](super::FORKS_MAX) forks (409).
    TooMany,
}

/// An attempt to create a fork, or the pending release of one that is deleted or aborted. A row of the fork's group,
/// under its token.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ForkIntent {
    /// The fork.
    pub fork: StreamName,
    /// Its source.
    pub source: StreamName,
    /// The source's incarnation.
    pub incarnation: u64,
    /// Whether the fork is deleted or aborted. The source may still have a reference, which is to be released.
    pub release_pending: bool,
}

/// A reference that is to be released.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PendingRelease {
    /// Index of the token.
    pub token: u64,
    /// The intent stored for it.
    pub intent: ForkIntent,
}

/// Keeps the bytes of a source for a fork. A row of the source's group, under the source's incarnation and the fork's
/// token.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reference {
    /// The source.
    pub source: StreamName,
    /// The fork.
    pub fork: StreamName,
    /// Log index of the entry that stored it.
    pub reference_index: u64,
    /// The source's first byte then.
    pub earliest: Offset,
    /// Whether the fork is known to exist.
    pub confirmed: bool,
    /// The bytes that it keeps, once it is [narrowed](Narrow). Version 1 lacks the field, so a format that embeds the
    /// row stores it separately.
    #[serde(skip)]
    pub ranges: Option<RangeSet>,
}

stored!(ForkIntent, 1, "fork intent");

impl Reference {
    /// The bytes that it keeps. Until it is narrowed, the source does not know where the fork begins.
    #[must_use]
    pub fn kept(&self) -> RangeSet {
        self.ranges.clone().unwrap_or_else(|| (self.earliest..UNBOUNDED).into())
    }

    /// The bytes that it keeps if only these are needed. They never grow, so a late [`Narrow`] is harmless.
    #[must_use]
    pub fn narrowed(&self, needed: &RangeSet) -> RangeSet {
        let exact = self.kept().intersection(needed);
        if exact.ranges().len() <= REFERENCE_RANGES_MAX {
            return exact;
        }
        self.kept().intersection(&needed.hull())
    }

    /// The stored form.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        match &self.ranges {
            None => versioned::encode(REFERENCE_VERSION, self),
            Some(ranges) => versioned::encode(REFERENCE_VERSION_NARROWED, &(self, ranges)),
        }
    }

    /// Reads the stored form.
    ///
    /// # Errors
    /// When the bytes are damaged or of an unknown version.
    pub fn decode(bytes: &[u8]) -> Result<Self, BadFormat> {
        let what = "reference";
        if bytes.first() == Some(&REFERENCE_VERSION) {
            return versioned::decode(what, REFERENCE_VERSION, bytes);
        }
        let (row, ranges) = versioned::decode(what, REFERENCE_VERSION_NARROWED, bytes)?;
        let ranges = Some(ranges);
        Ok(Self { ranges, ..row })
    }
}

/// A change of an intent or a reference.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ForkChange {
    /// The new intent of that token; `None`: it is deleted.
    ForkIntent(u64, Option<ForkIntent>),
    /// The new reference of that incarnation and token; `None`: it is deleted.
    Reference(u64, Token, Option<Reference>),
}

impl ForkOp {
    /// The stream that it names besides the command's.
    #[must_use]
    pub fn other_stream(&self) -> Option<&StreamName> {
        match self {
            Self::Prepare(prepare) => Some(&prepare.request.source),
            Self::AddReference(add) => Some(&add.fork),
            Self::Commit(commit) => Some(&commit.base.source),
            _ => None,
        }
    }

    /// Index of the token whose intent [`apply`](super::apply()) reads.
    #[must_use]
    pub fn intent(&self) -> Option<u64> {
        match self {
            Self::Commit(commit) => Some(commit.base.token),
            Self::Abort { token } | Self::Finish { token } => Some(*token),
            _ => None,
        }
    }

    /// Incarnation and token of the reference that [`apply`](super::apply()) reads.
    #[must_use]
    pub fn reference(&self) -> Option<(u64, Token)> {
        match self {
            Self::AddReference(add) => Some((add.incarnation, add.token)),
            Self::Narrow(narrow) => Some((narrow.incarnation, narrow.token)),
            Self::Release { token, incarnation } | Self::Confirm { token, incarnation, .. } => {
                Some((*incarnation, *token))
            }
            _ => None,
        }
    }
}
