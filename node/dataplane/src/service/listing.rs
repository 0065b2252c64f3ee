//! Listing of buckets, and of a bucket's streams: by name, a page at a time, gathered from all groups.
//!
//! Each group is read after a barrier of its own. So a page shows every stream that existed during the whole call, and none that
//! didn't exist at all; one that was created or deleted meanwhile may be on it or not. Memory is bounded by the page: few groups are
//! read at once, each in small steps, and no further than the page still reaches.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::Arc,
};

use futures_util::future::join_all;
use net::rt::{Instant, Quantum};
use node_model::stream::{REGISTRY_GROUP, StreamName, StreamRow};
use node_raftstore::replication::GroupView;
use serde::{Deserialize, Serialize};

use super::{
    buckets::Buckets,
    error::{ReadError, ReadFailure},
    view::{Handler, Query, View, WireRow},
};

pub(super) const QUERIES: &[Handler] = &[Handler::of::<StreamPage>(), Handler::of::<BucketPage>()];

/// Rows that a replica reads at once.
const ROWS: Quantum = Quantum::new(1..=256);

/// Streams in the output of one query.
const STREAMS_MAX: Quantum = Quantum::new(1..=1024);

/// Groups that are queried at once.
const GROUPS_AT_ONCE: Quantum = Quantum::new(1..=4);

/// By how many streams the first query of a group exceeds its average share of a page.
const SHARE_MARGIN: Quantum = Quantum::new(1..=48);

/// Which streams are listed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Listing {
    /// Only streams whose names begin so.
    pub prefix: String,
    /// Only streams whose names come after this one.
    pub after: Option<String>,
    /// At most so many; at least 1.
    pub limit: usize,
    /// Whether this node's own state will do.
    pub local: bool,
    /// Of buckets: only these; `None` for all.
    pub only: Option<BTreeSet<String>>,
}

/// One page.
#[derive(Debug, Default)]
pub struct Page {
    /// By name, each once.
    pub streams: BTreeMap<String, StreamRow>,
    /// Whether there are more after the last one.
    pub has_more: bool,
}

impl Buckets {
    /// A page of the streams of a bucket; `None` if there is no such bucket.
    ///
    /// # Errors
    /// See [`ReadError`].
    pub async fn list(&self, bucket: &str, listing: Listing, deadline: Instant) -> Result<Option<Page>, ReadError> {
        if self.row(bucket, listing.local, deadline).await?.is_none() {
            return Ok(None);
        }
        let ready = async |group| {
            let leaders_ms = self.leaders.prepare_read(group, listing.local, deadline).await?;
            Ok::<_, ReadError>((self.views.of(group).until(deadline), leaders_ms))
        };
        let views = join_all(self.leaders.groups.ids().map(ready)).await;
        let views: Vec<(View, u64)> = views.into_iter().collect::<Result<_, _>>()?;
        Ok(Some(gather(&views, bucket, &listing).await?))
    }

    /// A page of the buckets, each with the number of its streams, and whether there are more. Each group is counted at a moment of its own.
    ///
    /// # Errors
    /// See [`ReadError`].
    pub async fn list_buckets(
        &self,
        listing: Listing,
        deadline: Instant,
    ) -> Result<(Vec<(String, u64)>, bool), ReadError> {
        let ready = async |group| {
            self.leaders.prepare_read(group, listing.local, deadline).await?;
            Ok::<_, ReadError>(self.views.of(group).until(deadline))
        };
        let views = join_all(self.leaders.groups.ids().map(ready)).await;
        let views: Vec<View> = views.into_iter().collect::<Result<_, _>>()?;
        let page = BucketPage {
            prefix: listing.prefix,
            after: listing.after,
            // One to detect a further page, and one for the reserved bucket.
            limit: listing.limit + 2,
            only: listing.only,
        };
        let mut names = views[REGISTRY_GROUP.index()].query(page).await?;
        names.retain(|name| !StreamName::is_reserved_bucket(name));
        let has_more = names.len() > listing.limit;
        names.truncate(listing.limit);
        let mut totals = vec![0; names.len()];
        for views in views.chunks(GROUPS_AT_ONCE.get()) {
            let mut counting = Vec::new();
            for view in views {
                counting.push(view.streams_in(&names));
            }
            for counts in join_all(counting).await {
                for (total, count) in totals.iter_mut().zip(counts?) {
                    *total += count;
                }
            }
        }
        Ok((names.into_iter().zip(totals).collect(), has_more))
    }
}

/// A page of the streams in these groups. Each has its leader's time, or 0: streams expire by that or by the time of the replica,
/// whichever is later.
///
/// # Errors
/// If a group cannot be read.
pub async fn gather(views: &[(View, u64)], bucket: &str, listing: &Listing) -> Result<Page, ReadFailure> {
    let mut page = Page::default();
    // One more than the page shows whether another follows. Names are hashed to groups, so few of them have more than
    // their share, and must be asked again.
    let whole = listing.limit.saturating_add(1);
    let share = whole.min((whole / views.len().max(1)).saturating_add(SHARE_MARGIN.get()));
    let mut pending: VecDeque<_> = (0..views.len())
        .map(|group| (group, listing.after.clone(), share))
        .collect();
    while !pending.is_empty() {
        let last = page.streams.last_key_value().filter(|_| page.has_more);
        let before = last.map(|(name, _)| name.clone());
        let (mut asked, mut listing_groups) = (Vec::new(), Vec::new());
        for (group, after, limit) in pending.drain(..pending.len().min(GROUPS_AT_ONCE.get())) {
            if before.is_some() && after >= before {
                continue;
            }
            let (view, now_ms) = &views[group];
            let query = StreamPage {
                bucket: bucket.to_owned(),
                prefix: listing.prefix.clone(),
                after,
                before: before.clone(),
                limit,
                now_ms: *now_ms,
            };
            asked.push((group, limit));
            listing_groups.push(list_group(view, query));
        }
        let found = join_all(listing_groups).await;
        for ((group, limit), streams) in asked.into_iter().zip(found) {
            let streams = streams?;
            if limit < whole && streams.len() >= limit {
                pending.push_back((group, streams.last().map(|(name, _)| name.clone()), whole));
            }
            for (name, row) in streams {
                if page.takes(&name, listing.limit) {
                    page.put(name, Arc::unwrap_or_clone(row.0), listing.limit);
                }
            }
        }
    }
    Ok(page)
}

/// Repeats a query whose limit exceeds [`STREAMS_MAX`].
async fn list_group(view: &View, mut query: StreamPage) -> Result<Vec<(String, WireRow)>, ReadFailure> {
    let mut all = Vec::new();
    loop {
        let streams = view.query(query.clone()).await?;
        let is_last = streams.len() < STREAMS_MAX.get() || streams.len() >= query.limit;
        query.limit = query.limit.saturating_sub(streams.len());
        query.after = streams.last().map(|(name, _)| name.clone());
        all.extend(streams);
        if is_last {
            return Ok(all);
        }
    }
}

/// The first streams of a group whose names have a prefix and lie between two others, by name.
#[derive(Clone, Serialize, Deserialize)]
struct StreamPage {
    bucket: String,
    prefix: String,
    after: Option<String>,
    before: Option<String>,
    limit: usize,
    now_ms: u64,
}

impl Query for StreamPage {
    const NAME: &'static str = "stream-page";
    const SCANS: bool = true;
    type Output = Vec<(String, WireRow)>;

    fn run(&self, replica: &GroupView) -> Result<Self::Output, ReadFailure> {
        let now_ms = self.now_ms.max(replica.now_ms());
        let limit = self.limit.min(STREAMS_MAX.get());
        let mut after = self.after.clone();
        let mut found = Vec::new();
        let mut skipped = 0;
        loop {
            // No more rows than are missing, but the steps grow among streams that are not shown.
            let step = ROWS.get().min(limit - found.len() + skipped + 1);
            let rows = replica.list(&self.bucket, &self.prefix, after.as_deref(), step)?;
            debug_assert!(
                after
                    .iter()
                    .chain(rows.iter().map(|(name, _)| name))
                    .is_sorted_by(|a, b| a < b),
                "a group lists its streams out of order"
            );
            let is_last = rows.len() < step;
            after = rows.last().map(|(name, _)| name.clone());
            for (name, row) in rows {
                if found.len() >= limit || self.before.as_ref().is_some_and(|before| name >= *before) {
                    return Ok(found);
                }
                // Expired streams are not shown, nor those that are kept for their forks only.
                if !row.is_tombstone && !row.is_expired(now_ms) {
                    found.push((name, WireRow(Arc::new(row))));
                } else {
                    skipped += 1;
                }
            }
            if is_last {
                return Ok(found);
            }
        }
    }
}

/// The first buckets whose names have a prefix and come after another, by name. There are at most
/// [`BUCKETS_MAX`](node_model::stream::BUCKETS_MAX).
#[derive(Clone, Serialize, Deserialize)]
struct BucketPage {
    prefix: String,
    after: Option<String>,
    limit: usize,
    only: Option<BTreeSet<String>>,
}

impl Query for BucketPage {
    const NAME: &'static str = "bucket-page";
    const SCANS: bool = true;
    type Output = Vec<String>;

    fn run(&self, registry: &GroupView) -> Result<Vec<String>, ReadFailure> {
        let (prefix, after) = (&self.prefix, self.after.as_deref());
        let Some(only) = &self.only else {
            return Ok(registry.buckets(prefix, after, self.limit)?);
        };
        let listed = |name: &&String| name.starts_with(prefix) && after.is_none_or(|after| name.as_str() > after);
        let exists = |name: &String| Ok(registry.bucket(name)?.0.is_some().then(|| name.clone()));
        let existing = only.iter().filter(listed).filter_map(|name| exists(name).transpose());
        existing.take(self.limit).collect()
    }
}

impl Page {
    /// Whether a stream of this name would be on the page as it is.
    fn takes(&self, name: &str, limit: usize) -> bool {
        let last = self.streams.last_key_value();
        self.streams.len() < limit || !self.has_more || last.is_some_and(|(last, _)| name < last.as_str())
    }

    fn put(&mut self, name: String, row: StreamRow, limit: usize) {
        self.streams.insert(name, row);
        if self.streams.len() > limit {
            self.streams.pop_last();
            self.has_more = true;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn page(limit: usize, names: &[&str]) -> (Vec<String>, bool) {
        let mut page = Page::default();
        for name in names {
            if page.takes(name, limit) {
                page.put((*name).to_owned(), StreamRow::new(1, "a/b".to_owned(), 0), limit);
            }
        }
        (page.streams.into_keys().collect(), page.has_more)
    }

    #[test]
    fn a_page_holds_the_first_names_and_tells_whether_there_are_more() {
        let table: [(usize, &[&str], &[&str], bool); 6] = [
            (2, &[], &[], false),
            (2, &["b", "a"], &["a", "b"], false),
            (2, &["b", "a", "c"], &["a", "b"], true),
            (2, &["b", "c", "a"], &["a", "b"], true),
            (2, &["d", "c", "b", "a"], &["a", "b"], true),
            (1, &["b", "a"], &["a"], true),
        ];
        for (limit, names, expected, more) in table {
            let expected: Vec<String> = expected.iter().map(|name| (*name).to_owned()).collect();
            assert_eq!(page(limit, names), (expected, more), "{names:?}");
        }
    }
}
