//! Garbage report: what the leader of a group last saw of its objects, for operators.

use net::rt::Instant;
use serde::Serialize;

/// Objects that are listed, of each kind; there may be more.
const LISTED_MAX: usize = 100;

/// What a leader last saw of a group's objects.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct GarbageReport {
    /// The first entry of the log that is not in the backup.
    pub recorded_entries: u64,
    /// The backup has everything that was applied before this time.
    #[serde(skip)]
    pub backed_up_until: Option<Instant>,
    /// How many objects nothing refers to any more.
    pub dead_objects: u64,
    /// The next of them to be deleted.
    pub to_delete: Vec<ToDelete>,
    /// Objects that are mostly garbage: their live bytes are copied into others, and they are deleted.
    pub to_rewrite: Vec<ToRewrite>,
}

/// An object that nothing refers to any more.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct ToDelete {
    /// Its name.
    pub key: String,
    /// Seconds until it is deleted, at least.
    pub stays_s: u64,
    /// Whether the backup still refers to it.
    pub unrecorded: bool,
}

/// An object that is mostly garbage.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct ToRewrite {
    /// Its name.
    pub key: String,
    /// Bytes that streams refer to.
    pub live_bytes: u64,
    /// Bytes of streams in it.
    pub bytes: u64,
}

impl ToDelete {
    pub fn new(key: String, due: Instant, unrecorded: bool) -> Self {
        Self {
            key,
            stays_s: due.saturating_duration_since(Instant::now()).as_secs(),
            unrecorded,
        }
    }
}

/// The first of a list.
pub fn first_listed<T>(all: impl IntoIterator<Item = T>) -> Vec<T> {
    all.into_iter().take(LISTED_MAX).collect()
}
