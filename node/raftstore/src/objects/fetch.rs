//! Reads of runs: each is fetched, decompressed and verified once for all concurrent readers, and then cached.
//!
//! A request covers only the wanted runs, and adjacent ones share it. Runs that fail verification are fetched again; if
//! the object itself is corrupt, that is recorded, and they are never served.

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::{Shared, join_all, try_join_all};
use futures_util::stream::{self, BoxStream};
use futures_util::{FutureExt, StreamExt};
use net::rt::{self, Instant, Quantum};
use node_model::ids::GroupId;

use super::error::ColdReadError;
use super::object::key_of;
use super::refetch::Refetch;
use super::run::{Coalescing, StoredRun, total_len};
use super::run_cache::{Fetch, InFlight, RunResult, Runs};
use super::store::{Store, count};
use crate::keys::ObjectLocation;

/// The memory of a cache entry besides its bytes.
const ENTRY_BYTES: usize = 192;

/// A response with more uncompressed bytes is decoded off the request threads.
const INLINE_BYTES: Quantum = Quantum::new(256..=64 << 10);

/// Concurrent requests of [`Store::scan`].
const SCAN_REQUESTS: Quantum = Quantum::new(1..=8);

/// Where a reader gets a run from.
enum Source {
    Cache(Bytes),
    Fetch {
        fetch: Shared<Fetch>,
        place: usize,
        /// Whether it had used a part of its timeout when the reader joined it.
        is_late: bool,
    },
}

impl Source {
    async fn bytes(self) -> RunResult {
        match self {
            Self::Cache(bytes) => Ok(bytes),
            Self::Fetch { fetch, place, .. } => fetch.await[place].clone(),
        }
    }
}

impl Store {
    /// Reads a run and verifies it.
    ///
    /// # Errors
    /// If it is unreachable, missing or corrupt.
    pub async fn read(
        self: &Arc<Self>,
        group: GroupId,
        location: ObjectLocation,
        len: u32,
        crc32c: u32,
    ) -> Result<Bytes, ColdReadError> {
        let run = StoredRun {
            group,
            location,
            len,
            crc32c,
        };
        Ok(self.read_runs(&[run]).await?.remove(0))
    }

    /// Reads runs concurrently, and verifies them.
    pub(crate) async fn read_runs(self: &Arc<Self>, runs: &[StoredRun]) -> Result<Vec<Bytes>, ColdReadError> {
        let sources = runs.iter().copied().zip(self.sources(runs));
        try_join_all(sources.map(|(run, source)| self.wait_for(run, source))).await
    }

    /// Reads and verifies an uncompressed run, if the store has it without waiting. It is not cached, since the store's
    /// own cache has the same bytes. Any failure is left to [`Store::read_runs`].
    pub(crate) fn read_at_hand(&self, run: &StoredRun) -> Option<Bytes> {
        if run.location.frame_len.is_some() {
            return None;
        }
        let key = key_of(self.cluster()?, run.group, run.location.object);
        let bytes = self.backend.get_cached(&key, run.range())?;
        count(&self.traffic.gets, 1);
        count(&self.traffic.get_bytes, bytes.len() as u64);
        run.matches(&bytes).then_some(bytes)
    }

    /// Reads the runs of many streams, past the caches. If they are sorted by location, this takes few, large requests.
    pub fn scan(self: &Arc<Self>, mut runs: &[StoredRun]) -> BoxStream<'static, Result<Bytes, ColdReadError>> {
        let coalescing = Coalescing {
            gap_bytes: self.options.block_bytes,
            ..self.coalescing(self.options.lead_bytes())
        };
        let mut requests = Vec::new();
        while !runs.is_empty() {
            let (request, rest) = runs.split_at(coalescing.count(runs));
            requests.push(request.to_vec());
            runs = rest;
        }
        let store = self.clone();
        let download = move |runs: Vec<StoredRun>| {
            let store = store.clone();
            async move { stream::iter(store.download(&runs, vec![None; runs.len()]).await) }
        };
        let responses = stream::iter(requests).map(download).buffered(SCAN_REQUESTS.get());
        responses.flatten().boxed()
    }

    /// Whether all these runs are in memory or being fetched.
    pub(crate) fn has_all(&self, runs: &[StoredRun]) -> bool {
        let state = self.state();
        runs.iter().all(|run| state.runs.contains(run))
    }

    /// Starts the requests for the first `needed` of a stream's consecutive runs, and those that begin within `lead`
    /// bytes after them. Later runs only fill up these requests.
    pub(crate) fn prefetch(self: &Arc<Self>, mut runs: &[StoredRun], needed: usize, lead: u64) {
        let state = &mut self.state().runs;
        // Prefetched runs must not evict each other before they are read.
        let has_room = state.in_flight_bytes + lead <= self.options.cache_bytes as u64 / 2;
        let lead = if has_room { lead } else { 0 };
        let mut left = total_len(&runs[..needed]) + lead;
        while let Some(first) = runs.first().filter(|_| left > 0) {
            let request = state.request(runs, self.coalescing(lead));
            if !state.contains(first) {
                drop(self.start(state, request));
            }
            left = left.saturating_sub(total_len(request));
            runs = &runs[request.len()..];
        }
    }

    /// Announces a read of these runs by a copy, which will probably read their neighbours too: see
    /// [`blocks`](super::blocks).
    pub(crate) fn expect_neighbours(&self, runs: &[StoredRun]) {
        let (state, now) = (&mut self.state().runs, Instant::now());
        for run in runs {
            if !state.contains(run) {
                state.blocks.reserve(run, now);
            }
        }
        state.evict();
    }

    /// Empties the memory cache and the disk cache. Fetches in flight do not refill them.
    ///
    /// # Errors
    /// If the file of the disk cache cannot be truncated.
    pub async fn clear_caches(&self) -> io::Result<()> {
        {
            let state = &mut self.state().runs;
            state.epoch += 1;
            state.cache.clear();
            state.blocks.clear();
        }
        match &self.on_disk {
            Some(on_disk) => on_disk.clear().await,
            None => Ok(()),
        }
    }

    fn coalescing(&self, lead: u64) -> Coalescing {
        Coalescing {
            request_bytes: lead.max(self.options.block_bytes),
            gap_bytes: 0,
        }
    }

    /// A reader that joined a fetch late is entitled to a whole timeout of its own.
    async fn wait_for(self: &Arc<Self>, run: StoredRun, source: Source) -> RunResult {
        let is_late = matches!(source, Source::Fetch { is_late: true, .. });
        match source.bytes().await {
            Err(ColdReadError::Unreachable { .. }) if is_late => self.sources(&[run]).remove(0).bytes().await,
            result => result,
        }
    }

    /// Finds runs in memory or in flight, and starts to fetch the others.
    fn sources(self: &Arc<Self>, runs: &[StoredRun]) -> Vec<Source> {
        let state = &mut self.state().runs;
        let mut sources = Vec::with_capacity(runs.len());
        while let rest @ [run, ..] = &runs[sources.len()..] {
            if let Some(bytes) = state.cache.get(run) {
                count(&self.traffic.hits, 1);
                sources.push(Source::Cache(bytes.clone()));
            } else if let Some(in_flight) = state.in_flight.get(run)
                && let Some(fetch) = in_flight.fetch.upgrade()
            {
                sources.push(Source::Fetch {
                    fetch,
                    place: in_flight.place,
                    is_late: in_flight.started.elapsed() > self.options.patience / 100,
                });
            } else {
                let request = state.request(rest, self.coalescing(self.options.lead_bytes()));
                let fetch = self.start(state, request);
                sources.extend((0..request.len()).map(|place| Source::Fetch {
                    fetch: fetch.clone(),
                    place,
                    is_late: false,
                }));
            }
        }
        sources
    }

    /// Starts a request in a task of its own, so that a reader that gives up affects no other.
    fn start(self: &Arc<Self>, state: &mut Runs, runs: &[StoredRun]) -> Shared<Fetch> {
        let shared = self.clone().fetch(runs.to_vec(), state.epoch).boxed().shared();
        let started = Instant::now();
        for (place, run) in runs.iter().enumerate() {
            if let Some(fetch) = shared.downgrade() {
                state.in_flight.insert(*run, InFlight { fetch, place, started });
            }
        }
        state.in_flight_bytes += total_len(runs);
        drop(rt::spawn("cold fetch", shared.clone().map(drop)));
        shared
    }

    /// Reads the runs of a request from the disk cache or the object store, and caches them.
    async fn fetch(self: Arc<Self>, runs: Vec<StoredRun>, epoch: u64) -> Arc<[RunResult]> {
        let on_disk = self.on_disk.as_ref().filter(|cache| cache.is_enabled());
        let mut found = match on_disk {
            Some(cache) => join_all(runs.iter().map(|run| cache.get(*run))).await,
            None => vec![None; runs.len()],
        };
        count(&self.traffic.disk_hits, found.iter().flatten().count() as u64);
        let results = match self.fill_from_blocks(&runs, &mut found).await {
            Ok(()) => self.download(&runs, found).await,
            Err(error) => found.into_iter().map(|run| run.ok_or_else(|| error.clone())).collect(),
        };
        let state = &mut self.state().runs;
        state.in_flight_bytes -= total_len(&runs);
        let mut verified = Vec::new();
        for (run, result) in runs.iter().zip(&results) {
            state.in_flight.remove(run);
            let Some(bytes) = result.as_ref().ok().filter(|_| state.epoch == epoch) else {
                continue;
            };
            let size = bytes.len() + ENTRY_BYTES;
            if size <= self.options.cache_bytes {
                state.cache.insert(*run, bytes.clone(), size);
            }
            verified.push((*run, bytes.clone()));
        }
        state.evict();
        if let Some(cache) = on_disk {
            cache.keep(verified);
        }
        results.into()
    }

    /// Fills the gaps in `found` from reserved blocks. A run that is corrupt there is left to a request of its own.
    async fn fill_from_blocks(&self, runs: &[StoredRun], found: &mut [Option<Bytes>]) -> Result<(), ColdReadError> {
        // If one run needs a request anyway, the others share it.
        let blocks: Option<Vec<_>> = runs.iter().map(|run| self.state().runs.blocks.get(run)).collect();
        for (at, block) in blocks.unwrap_or_default().into_iter().enumerate() {
            if found[at].is_some() {
                continue;
            }
            let (run, cluster) = (runs[at], self.cluster().ok_or(ColdReadError::NoCluster)?);
            let key: Arc<str> = key_of(cluster, run.group, run.location.object).into();
            let load = || async {
                // Copied, because the buffer of a response may be much larger than a small object.
                let response = self.get(&key, block.range.clone()).await;
                let loaded = response.map(|bytes| Bytes::copy_from_slice(&bytes));
                let len = loaded.as_ref().ok().map(Bytes::len);
                self.state().runs.blocks.settle(&block, len);
                loaded
            };
            let bytes = match block.bytes.get_or_init(load).await.clone() {
                Err(error) if self.is_damage(&error) => continue,
                bytes => bytes?,
            };
            let skipped = bytes.len().min((run.location.offset - block.range.start) as usize);
            let decoded = self.decode_runs(vec![run], bytes.slice(skipped..)).await;
            found[at] = decoded.ok().and_then(|mut decoded| decoded.pop()).flatten();
        }
        Ok(())
    }

    /// Downloads those runs of a request that are not `found` yet. A corrupt run does not fail the others.
    async fn download(&self, runs: &[StoredRun], mut found: Vec<Option<Bytes>>) -> Vec<RunResult> {
        let Some((cluster, first)) = self.cluster().zip(runs.first()) else {
            return vec![Err(ColdReadError::NoCluster); runs.len()];
        };
        let key: Arc<str> = key_of(cluster, first.group, first.location.object).into();
        let mut outcome = self.fill(&key, runs, &mut found).await;
        // A bad sector fails the whole request, so each run gets its own.
        if runs.len() > 1 && matches!(outcome, Err(ColdReadError::Damaged { .. })) {
            outcome = Ok(());
            for at in 0..runs.len() {
                match self.fill(&key, &runs[at..=at], &mut found[at..=at]).await {
                    Ok(()) | Err(ColdReadError::Damaged { .. }) => {}
                    Err(error) => {
                        outcome = Err(error);
                        break;
                    }
                }
            }
        }
        let error = |run: &StoredRun| {
            let corrupt = ColdReadError::Damaged {
                key: key.clone(),
                offset: run.location.offset,
            };
            let error = outcome.clone().err().unwrap_or(corrupt);
            self.observe(&key, run.range(), &error);
            error
        };
        let results = runs.iter().zip(found);
        results.map(|(run, bytes)| bytes.ok_or_else(|| error(run))).collect()
    }

    /// Fills the gaps in `found`. After success, those that remain are corrupt in the object.
    async fn fill(&self, key: &Arc<str>, runs: &[StoredRun], found: &mut [Option<Bytes>]) -> Result<(), ColdReadError> {
        let mut refetch = Refetch::default();
        while let Some(first) = found.iter().position(Option::is_none) {
            let last = found.iter().rposition(Option::is_none).unwrap_or(first);
            let range = runs[first].range().start..runs[last].range().end;
            let response = self.get(key, range).await?;
            let decoded = self.decode_runs(runs[first..=last].to_vec(), response.clone()).await;
            let decoded = decoded.map_err(|error| ColdReadError::Unreachable {
                key: key.clone(),
                because: error.to_string(),
            })?;
            for (slot, bytes) in found[first..].iter_mut().zip(decoded) {
                *slot = slot.take().or(bytes);
            }
            if let Some(corrupt) = found.iter().position(Option::is_none) {
                let (offset, len) = (runs[corrupt].location.offset, runs[corrupt].len);
                count(&self.traffic.damaged, 1);
                let is_final = !refetch.should_retry(&[&response]);
                match is_final {
                    _ if self.damage().contains(key) => {}
                    true => tracing::error!(%key, offset, len, "object is corrupt"),
                    false => tracing::warn!(%key, offset, len, "checksum mismatch in data from the object store"),
                }
                if is_final {
                    break;
                }
            }
        }
        Ok(())
    }

    /// Decodes a response that begins with the first of `runs`.
    async fn decode_runs(&self, runs: Vec<StoredRun>, response: Bytes) -> Result<Vec<Option<Bytes>>, rt::JoinError> {
        let (from, len) = (runs[0].location.offset, total_len(&runs));
        let decode = move || runs.iter().map(|run| run.decode(&response, from)).collect::<Vec<_>>();
        if len <= INLINE_BYTES.get_u64() {
            return Ok(decode());
        }
        // The semaphore is never closed.
        let _permit = self.decode_permits.acquire().await;
        rt::blocking(decode).await
    }
}
