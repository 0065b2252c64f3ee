//! The memory cache of runs, and the fetches that will fill it.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::{BoxFuture, WeakShared};
use net::rt::Instant;

use super::blocks::Blocks;
use super::error::ColdReadError;
use super::run::{Coalescing, StoredRun};
use crate::eviction::SizedLru;

pub(super) type RunResult = Result<Bytes, ColdReadError>;

/// A request, with a result for each of its runs.
pub(super) type Fetch = BoxFuture<'static, Arc<[RunResult]>>;

/// The runs that are in memory or being fetched.
pub(super) struct Runs {
    pub(super) cache: SizedLru<StoredRun, Bytes>,
    pub(super) blocks: Blocks,
    /// The memory that `cache` and `blocks` share.
    cache_bytes: usize,
    pub(super) in_flight: BTreeMap<StoredRun, InFlight>,
    pub(super) in_flight_bytes: u64,
    /// How often the caches were cleared. A fetch from an earlier epoch does not fill them.
    pub(super) epoch: u64,
}

/// A run that is being fetched.
pub(super) struct InFlight {
    /// Weak, since the fetch holds the store, and the store holds this.
    pub(super) fetch: WeakShared<Fetch>,
    pub(super) place: usize,
    pub(super) started: Instant,
}

impl Runs {
    pub(super) fn new(cache_bytes: usize, block_bytes: u64) -> Self {
        Self {
            cache: SizedLru::new(cache_bytes),
            blocks: Blocks::new(block_bytes, cache_bytes as u64),
            cache_bytes,
            in_flight: BTreeMap::new(),
            in_flight_bytes: 0,
            epoch: 0,
        }
    }

    /// Evicts idle blocks, and the runs that do not fit beside the others.
    pub(super) fn evict(&mut self) {
        self.blocks.drop_idle(Instant::now());
        self.cache.set_size_max(self.cache_bytes - self.blocks.size());
        while self.cache.pop_excess().is_some() {}
    }

    pub(super) fn contains(&self, run: &StoredRun) -> bool {
        self.cache.peek(run).is_some() || self.in_flight.contains_key(run)
    }

    /// The first of `runs`, and those after it that are missing too and can share its request.
    pub(super) fn request<'a>(&self, runs: &'a [StoredRun], coalescing: Coalescing) -> &'a [StoredRun] {
        let missing = runs.iter().take_while(|run| !self.contains(run));
        &runs[..coalescing.count(missing).max(1)]
    }
}
