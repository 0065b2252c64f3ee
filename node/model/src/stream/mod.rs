//! The stream state machine: what each command does to a stream, and what a reader may see of it.
//!
//! The entry point is [`apply()`]: the rows that a command concerns, the command and its log position give a
//! [`Transition`], which holds the outcome and the new rows. The replicated state machine loads those rows and writes
//! the changes in one batch.
//!
//! This module is pure: no I/O, clock, randomness or async. So the same log gives the same rows on every node. A
//! command never fails: each has an [`Outcome`], which may be a [`Refusal`]. The rules of the protocol are in
//! `docs/internals/protocol.md`.
//!
//! | file | contents |
//! |---|---|
//! | `command`, `outcome`, `position` | commands and their outcomes, as they travel between nodes and through the log |
//! | `encoding`, `log_format` | the encoding of commands; its versions |
//! | `stored` | reading the commands and blocks of rows of earlier log formats |
//! | `row` | what is stored for a stream and for each of its producers |
//! | `apply`, `producer` | creating, appending to, closing and deleting streams; idempotent producers |
//! | `transient`, `request` | producers that are remembered only while recent; deduplication of creates and closes |
//! | `close_reason`, `idle` | why a stream was closed; the idle timeout |
//! | `lifetime`, `retention`, `expiry`, `retention_change` | expiry of streams, and of their oldest bytes |
//! | `history` | since when a group stores commit times, and how often it was restored |
//! | `bucket`, `bucket_apply` | creating and deleting buckets, whose streams are in many groups |
//! | `snapshot`, `snapshot_apply` | uploading and publishing snapshots, and trimming below them |
//! | `fork`, `fork_apply` | forks: streams that begin with bytes of another stream, in any group |
//! | `subscription` | subscriptions: cursors, wakes and leases; watches and their outbox |
//! | `copy`, `copy_apply` | importing the appends and producers of another stream; whether a copy is current |
//! | `reconcile` | repairing references between groups that were restored from different moments |
//! | `range_set` | sets of offsets: what a source keeps for its forks |
//! | `clip` | removing the dead bytes of a chunk |
//! | `tiered` | moving cold data to the object store |
//! | `plan` | which bytes answer a read |
//! | `image` | all rows of a group, for Raft snapshots |
//! | `name`, `offset`, `incarnation`, `etag`, `content_type` | parsing and printing of what clients send |
//! | `limits`, `versioned` | bounds; the version byte of everything stored |

mod apply;
mod bucket;
mod bucket_apply;
mod clip;
mod close_reason;
mod command;
mod content_type;
pub mod copy;
mod copy_apply;
mod encoding;
mod etag;
mod expiry;
mod fork;
mod fork_apply;
mod history;
mod idle;
mod image;
mod incarnation;
mod lifetime;
mod limits;
mod log_format;
mod name;
mod offset;
mod outcome;
mod plan;
mod position;
mod producer;
mod range_set;
mod reconcile;
mod request;
mod retention;
mod retention_change;
mod rewind;
mod row;
mod snapshot;
mod snapshot_apply;
mod stored;
pub mod subscription;
#[cfg(test)]
mod tests;
mod tiered;
mod transient;
pub mod versioned;

pub use apply::{LogPosition, RowChange, StateRead, StoredBody, Transition, apply};
pub use bucket::{BucketOp, BucketOutcome, BucketRefusal, BucketRow};
pub use bucket_apply::{BucketChange, BucketStateRead, BucketTransition, apply_bucket};
pub use clip::{Carve, Clip, KeptPiece};
pub use close_reason::CloseReason;
pub use command::{
    Append, Command, Create, CreateKind, Delete, EvictProducer, ExternalBody, LifecycleOptions, NEW_INCARNATION, Op,
    PIECE_BYTES, REGISTRY_GROUP, RenewTtl, SequenceHeaders, SequencedCreate, SetRetention, Trim, WriteOptions,
};
pub use content_type::{has_json_suffix, is_json, same_content_type};
pub use etag::{BadCondition, Condition, ETag, Tag};
pub use fork::{
    AddReference, CommitFork, ForkBase, ForkChange, ForkIntent, ForkOp, ForkOutcome, ForkRefusal, ForkRequest, Narrow,
    PendingRelease, PrepareFork, Reference, Token,
};
pub use history::History;
pub use image::{ImageRow, decode_rows, encode_rows};
pub use incarnation::{BadToken, IncarnationToken};
pub use lifetime::Lifetime;
pub use limits::{
    BLOB_BYTES_MAX, BUCKETS_MAX, CONDITION_TAGS_MAX, CONTENT_TYPE_BYTES_MAX, FORK_DEPTH_MAX, FORKS_MAX, NAME_BYTES_MAX,
    NAME_IN_BUCKET_BYTES_MAX, PRODUCER_ID_BYTES_MAX, PRODUCER_NUMBER_MAX, PRODUCERS_MAX, ProducerLimit,
    STREAM_SEQ_BYTES_MAX, UPLOADS_MAX,
};
pub use log_format::{LOG_FORMAT, LOG_FORMAT_MIN, LOG_FORMAT_REWIND};
pub use name::{BadName, StreamName, group_of};
pub use offset::{BadOffset, Offset, PrintedOffset, ReadPosition, byte_offset};
pub use outcome::{Field, LastAccepted, Outcome, Refusal};
pub use plan::{ReadPlan, ReadRefusal, plan};
pub use position::StreamPosition;
pub use producer::find_duplicate;
pub use range_set::{RangeSet, UNBOUNDED};
pub use reconcile::{CrossGroupState, LostRange, Reconciliation, reconcile};
pub use request::{RequestId, deletion_slot};
pub use retention::{Mark, Retention, RetentionChange};
pub use retention_change::sample_marks;
pub use row::{
    Closing, Cohorts, EVICTED_PRODUCERS, Lifecycle, ProducerState, ProducerTuple, StreamRow, TransientState,
};
pub use snapshot::{BlobChange, BlobRow, Publish, SnapshotOp, SnapshotOutcome, SnapshotRef, SnapshotRefusal};
pub use snapshot_apply::check_snapshot_offset;
pub use tiered::{FrameLen, ObjectId, Tiered, TieredRun};
pub use versioned::BadFormat;
