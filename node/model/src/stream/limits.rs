//! Bounds. `http` refuses larger values with a 4xx; the state machine refuses them again, so that no log entry can make
//! a row grow without bound.

/// Longest path on the flat route, in bytes after percent-decoding. Names are index keys: 1 KiB keeps them well within
/// a block, and is eight times what the bucketed route allows.
pub const NAME_BYTES_MAX: usize = 1024;

/// Longest bucket and name together on the bucketed route, in bytes after percent-decoding.
pub const NAME_IN_BUCKET_BYTES_MAX: usize = 122;

/// Most buckets of a cluster. Each is a row of some 100 bytes in the index of every node.
pub const BUCKETS_MAX: u64 = 1_000_000;

/// Longest `Producer-Id`, in bytes. It is part of an index key; a UUID takes 36.
pub const PRODUCER_ID_BYTES_MAX: usize = 256;

/// Longest `Stream-Seq`, in bytes. The last one is kept in the stream's row, which is rewritten by every append.
pub const STREAM_SEQ_BYTES_MAX: usize = 256;

/// Longest `Content-Type`, in bytes. It is kept in the stream's row, which is rewritten by every append.
pub const CONTENT_TYPE_BYTES_MAX: usize = 256;

/// Largest producer epoch and sequence number, 2^53 − 1: the largest integer that JavaScript clients count exactly.
pub const PRODUCER_NUMBER_MAX: u64 = (1 << 53) - 1;

/// Most producers of a stream. The state of one takes up to about 350 bytes of index, so this bounds them to some 23 MB
/// a stream. To make room for a new one, the producer that has been idle longest is evicted, if that was for so long
/// that it will not retry its last append (`http.producer_idle`); otherwise the new one is refused. A producer that
/// restarts should keep its id and raise its epoch.
pub const PRODUCERS_MAX: u32 = 65_536;

/// [`PRODUCERS_MAX`], or a smaller number that a test can reach. It decides outcomes and the keys of rows, so all
/// that apply one log must use the same.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ProducerLimit(pub u32);

impl Default for ProducerLimit {
    fn default() -> Self {
        Self(PRODUCERS_MAX)
    }
}

/// Largest blob of a snapshot, in bytes, and the largest value of `http.max_snapshot`. Every replica stores it.
pub const BLOB_BYTES_MAX: u64 = 1 << 30;

/// Most open snapshot uploads in one group. Every replica has their rows in memory.
pub const UPLOADS_MAX: usize = 64;

/// Most entity tags in one `If-Match` or `If-None-Match`. Those of `If-Match` travel through the log.
pub const CONDITION_TAGS_MAX: usize = 16;

/// Most forks of one stream, including attempts to create one.
pub const FORKS_MAX: u32 = 1 << 20;

/// Longest chain of sources of a fork. A reader of its first bytes looks at all of them.
pub const FORK_DEPTH_MAX: u32 = 1000;
