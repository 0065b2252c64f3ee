//! Listing of buckets, and of a bucket's streams: by name, a page at a time, gathered from all groups.
//!
//! Each group is read after a barrier of its own. So a page shows every stream that existed during the whole call, and none that
//! didn't exist at all; one that was created or deleted meanwhile may be on it or not. Memory is bounded by the page: each group is
//! read in small steps, and no further than the page still reaches.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    sync::Arc,
};

use futures_util::future::join_all;
use net::rt::{self, Instant};

use super::{
    buckets::Buckets,
    error::{Broken, ReadError},
};
use crate::{
    replication::GroupView,
    stream::{REGISTRY_GROUP, StreamRow},
};

/// Rows a group is asked for at once.
const ROWS: usize = 256;

/// Which streams are listed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Listing {
    /// Only streams whose names begin so.
    pub(crate) prefix: String,
    /// Only streams whose names come after this one.
    pub(crate) after: Option<String>,
    /// At most so many; at least 1.
    pub(crate) limit: usize,
    /// Whether this node's own state will do.
    pub(crate) local: bool,
    /// Of buckets: only these; `None` for all.
    pub(crate) only: Option<BTreeSet<String>>,
}

/// One page.
#[derive(Debug, Default)]
pub(crate) struct Page {
    /// By name, each once.
    pub(crate) streams: BTreeMap<String, StreamRow>,
    /// Whether there are more after the last one.
    pub(crate) has_more: bool,
}

impl Buckets {
    /// A page of the streams of a bucket; `None` if there is no such bucket.
    ///
    /// # Errors
    /// See [`ReadError`].
    pub(crate) async fn list(
        &self,
        bucket: &str,
        listing: Listing,
        deadline: Instant,
    ) -> Result<Option<Page>, ReadError> {
        if self.row(bucket, listing.local, deadline).await?.is_none() {
            return Ok(None);
        }
        let ready = async |group| {
            let leaders_ms = self.leaders.prepare_read(group, listing.local, deadline).await?;
            let view = self.leaders.groups.view(group);
            let now_ms = leaders_ms.max(view.now_ms());
            Ok::<_, ReadError>((view, now_ms))
        };
        let views = join_all(self.leaders.groups.ids().map(ready)).await;
        let views: Vec<(GroupView, u64)> = views.into_iter().collect::<Result<_, _>>()?;
        let bucket: Arc<str> = bucket.into();
        let gathered = rt::blocking(move || gather(&views, &bucket, &listing)).await;
        let page = gathered.map_err(io::Error::other).and_then(|page| page);
        page.map(Some).map_err(|error| Broken::of(error).into())
    }
}

impl Buckets {
    /// A page of the buckets, each with the number of its streams, and whether there are more. Each group is counted at a moment of its own.
    ///
    /// # Errors
    /// See [`ReadError`].
    pub(crate) async fn list_buckets(
        &self,
        listing: Listing,
        deadline: Instant,
    ) -> Result<(Vec<(String, u64)>, bool), ReadError> {
        let ready = async |group| {
            self.leaders.prepare_read(group, listing.local, deadline).await?;
            Ok::<_, ReadError>(self.leaders.groups.view(group))
        };
        let views = join_all(self.leaders.groups.ids().map(ready)).await;
        let views: Vec<GroupView> = views.into_iter().collect::<Result<_, _>>()?;
        let counting = rt::blocking(move || {
            let registry = &views[REGISTRY_GROUP.index()];
            let (prefix, after, most) = (&listing.prefix, listing.after.as_deref(), listing.limit + 1);
            let mut names = match &listing.only {
                None => registry.buckets(prefix, after, most)?,
                Some(only) => {
                    let listed =
                        |name: &&String| name.starts_with(prefix) && after.is_none_or(|after| name.as_str() > after);
                    let exists = |name: &String| Ok(registry.bucket(name)?.0.is_some().then(|| name.clone()));
                    let existing = only.iter().filter(listed).filter_map(|name| exists(name).transpose());
                    existing.take(most).collect::<io::Result<Vec<_>>>()?
                }
            };
            let has_more = names.len() > listing.limit;
            names.truncate(listing.limit);
            let count = |name: String| {
                let streams = views
                    .iter()
                    .map(|view| view.streams_in(&name))
                    .sum::<io::Result<u64>>()?;
                Ok((name, streams))
            };
            let buckets = names.into_iter().map(count).collect::<io::Result<Vec<_>>>()?;
            Ok((buckets, has_more))
        });
        let counted = counting.await.map_err(io::Error::other).and_then(|page| page);
        counted.map_err(|error| Broken::of(error).into())
    }
}

/// A page of the streams in these groups, each with the time by which its streams expire. Blocks.
pub(super) fn gather(views: &[(GroupView, u64)], bucket: &str, listing: &Listing) -> io::Result<Page> {
    let mut page = Page::default();
    for (view, now_ms) in views {
        let mut after = listing.after.clone();
        'group: loop {
            let rows = view.list(bucket, &listing.prefix, after.as_deref(), ROWS)?;
            debug_assert!(
                after
                    .iter()
                    .chain(rows.iter().map(|(name, _)| name))
                    .is_sorted_by(|a, b| a < b),
                "a group lists its streams out of order"
            );
            let is_last = rows.len() < ROWS;
            for (name, row) in rows {
                if !page.takes(&name, listing.limit) {
                    break 'group;
                }
                after = Some(name.clone());
                // Expired streams are not shown, nor those that are kept for their forks only.
                if !row.is_tombstone && !row.is_expired(*now_ms) {
                    page.put(name, row, listing.limit);
                }
            }
            if is_last {
                break;
            }
        }
    }
    Ok(page)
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
