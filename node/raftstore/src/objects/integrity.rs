//! Which of the objects that a group references are missing, truncated or archived.
//!
//! The index has only the uncompressed length of an object. The node that uploads it knows the stored length, and any
//! other reads it once from the object's directory.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::stream::{self, StreamExt, TryStreamExt};
use net::rt::{self, Quantum};
use node_model::ids::GroupId;
use node_model::stream::{FrameLen, ObjectId};
use storage::cold::ObjectInfo;

use super::audit::Defect;
use super::calls::PAGE;
use super::envelope::{HEADER_BYTES, Kind, decode_head};
use super::error::{ColdReadError, StoreError};
use super::object::{Directory, FRAMED_OBJECT, OBJECT, key_of, named, object_of, prefix_of};
use super::store::Store;
use crate::keys::ObjectRow;

/// Requests in flight.
const AT_ONCE: Quantum = Quantum::new(2..=8);

/// How long one audit reads directories. Tiering waits meanwhile, and later audits read the rest.
const DIRECTORIES_TIMEOUT: Duration = Duration::from_secs(2);

impl Store {
    /// Lists these objects of a group, and skips the garbage between them that does not share a page with any.
    ///
    /// # Errors
    /// If the object store is unreachable, or rejects the request.
    pub async fn list_among(
        &self,
        cluster: u128,
        group: GroupId,
        objects: &[ObjectId],
    ) -> Result<Vec<ObjectInfo>, StoreError> {
        debug_assert!(objects.is_sorted(), "a listing only moves forward");
        let parts = objects.chunks(PAGE.get());
        let listings: Vec<_> = parts.map(|part| self.list_in_order(cluster, group, part)).collect();
        stream::iter(listings).buffered(AT_ONCE.get()).try_concat().await
    }

    async fn list_in_order(
        &self,
        cluster: u128,
        group: GroupId,
        mut objects: &[ObjectId],
    ) -> Result<Vec<ObjectInfo>, StoreError> {
        let (prefix, mut found) = (prefix_of(cluster, group), Vec::<ObjectInfo>::new());
        while let Some(first) = objects.first() {
            // A prefix of a key sorts before it.
            let mut after = key_of(cluster, group, *first);
            after.pop();
            let after = found.last().map_or(&after, |last| (&last.key).max(&after));
            let page = self.object_page(&prefix, Some(after.as_str()), PAGE.get()).await?;
            let passed = match page.last().filter(|_| page.len() == PAGE.get()) {
                Some(last) => objects.partition_point(|object| key_of(cluster, group, *object) <= last.key),
                None => objects.len(),
            };
            objects = &objects[passed..];
            found.extend(page);
        }
        Ok(found)
    }

    /// The defects of objects that were referenced before a listing began. The caller must check that they still are.
    pub async fn defects(
        &self,
        cluster: u128,
        group: GroupId,
        referenced: &BTreeMap<ObjectId, ObjectRow>,
        listing: &[ObjectInfo],
    ) -> BTreeMap<ObjectId, Defect> {
        let listed: BTreeMap<ObjectId, &ObjectInfo> = listing
            .iter()
            .filter_map(|info| Some((object_of(cluster, group, &info.key)?, info)))
            .collect();
        let (mut defects, mut unknown) = (BTreeMap::new(), Vec::new());
        {
            let mut state = self.state();
            let lens = state.object_lens.entry(group).or_default();
            // The newest uploads may not be committed yet.
            let newest = referenced.keys().next_back();
            lens.retain(|object, _| referenced.contains_key(object) || Some(object) > newest);
            for (object, row) in referenced {
                let info = listed.get(object);
                let defect = match (info, info.and_then(|info| info.len), lens.get(object)) {
                    (None, ..) => Defect::Missing,
                    (Some(info), ..) if info.is_archived => Defect::Archived,
                    (_, Some(len), written) if len < written.copied().unwrap_or(HEADER_BYTES) => Defect::Truncated,
                    (_, Some(len), None) => {
                        unknown.push((len.saturating_mul(1000) / row.len.max(1), *object, len));
                        continue;
                    }
                    _ => continue,
                };
                defects.insert(*object, defect);
            }
        }
        // Those first that are shortest for their contents.
        unknown.sort_unstable();
        let check = move |(_, object, len): (u64, ObjectId, u64)| async move {
            let is_truncated = match self.read_len(&key_of(cluster, group, object).into()).await {
                Ok(written) => len < written,
                Err(error) => matches!(error, ColdReadError::Bad { .. }),
            };
            is_truncated.then_some((object, Defect::Truncated))
        };
        let mut checks = stream::iter(unknown).map(check).buffered(AT_ONCE.get()).boxed();
        let deadline = rt::Instant::now() + DIRECTORIES_TIMEOUT;
        while let Ok(Some(defect)) = rt::timeout_at(deadline, checks.next()).await {
            defects.extend(defect);
        }
        defects
    }

    /// The length with which an object was written, by its directory.
    async fn read_len(&self, key: &Arc<str>) -> Result<u64, ColdReadError> {
        let decode = |kind: Kind, encoded: &Bytes, crc32c: u32| {
            let (directory, frame_lens): (Directory, Vec<FrameLen>) = match kind.version == OBJECT.version {
                true => (decode_head(encoded, crc32c)?, Vec::new()),
                false => decode_head(encoded, crc32c)?,
            };
            let runs = directory.runs.iter().enumerate();
            let stored = runs.map(|(at, run)| frame_lens.get(at).copied().flatten().map_or(run.len, u32::from));
            Ok(HEADER_BYTES + encoded.len() as u64 + stored.map(u64::from).sum::<u64>())
        };
        let len = self.head_of_either(OBJECT, FRAMED_OBJECT, key, decode).await?;
        self.remember_len(key, len);
        Ok(len)
    }

    /// Records the length with which an object was written. Other files are ignored.
    pub(super) fn remember_len(&self, key: &str, len: u64) {
        if let Some((_, group, object)) = named(key) {
            self.state().object_lens.entry(group).or_default().insert(object, len);
        }
    }
}
