//! Finds the existing streams that match a subscription's pattern, a page at a time.
//!
//! Any query may be a round trip to another node, and a pattern that begins with a wildcard may match in every
//! bucket. So several buckets are listed at once, and the outboxes are read once per page.

use std::{collections::BTreeMap, iter};

use futures_util::future::join_all;
use net::rt::Quantum;
use node_dataplane::service::{
    ReadFailure,
    listing::{Listing, gather},
    view::View,
};
use node_model::stream::{
    REGISTRY_GROUP, StreamName, StreamRow, group_of,
    subscription::{BATCH_MAX, EntryDetails, PageCursor, Secret, SnapshotEntry, Subscription},
};

use super::{
    queries::{BucketNames, Changes, EXAMINED_MAX},
    router::by_group,
};

/// Buckets that are listed at once. With fewer, a request on an edge node could miss a short deadline.
const BUCKETS_AT_ONCE: Quantum = Quantum::new(8..=16);

/// The streams of a range of names, from one source.
#[derive(Default)]
pub(super) struct Range {
    pub(super) streams: BTreeMap<StreamName, SnapshotEntry>,
    /// The last name of the range, if there may be streams after it.
    pub(super) end: Option<StreamName>,
}

impl Range {
    /// The cursor of the next page. `end` may be any name that was examined, so it is never shown.
    pub(super) fn cursor(&self, secret: &Secret) -> Option<PageCursor> {
        let end = self.end.as_ref()?;
        Some(match self.streams.last_key_value() {
            Some((last, _)) => PageCursor::Path(last.clone()),
            None => PageCursor::seal(end, secret),
        })
    }
}

/// The first streams after `after` that match a subscription's pattern, each as its link would be.
pub(super) async fn matching_streams(
    views: &[(View, u64)],
    subscription: &Subscription,
    after: Option<&StreamName>,
) -> Result<Range, ReadFailure> {
    let (mut matching, mut end) = scan(views, subscription, after).await?;
    // The last listing may have exceeded the page, and a query of an outbox takes at most one page of streams.
    if matching.len() > BATCH_MAX {
        matching.truncate(BATCH_MAX);
        end = matching.last().map(|(stream, _)| stream.clone());
    }
    let entries = unlinked(views, subscription, matching).await?;
    let streams = entries.into_iter().map(|entry| (entry.stream.clone(), entry)).collect();
    Ok(Range { streams, end })
}

/// Matching streams after `after`, by name, and the last name that was examined if there may be more. It stops when it
/// has found at least a page, or has examined [`EXAMINED_MAX`] names.
async fn scan(
    views: &[(View, u64)],
    subscription: &Subscription,
    after: Option<&StreamName>,
) -> Result<(Vec<(StreamName, StreamRow)>, Option<StreamName>), ReadFailure> {
    let places = Vec::from_iter(places(&views[REGISTRY_GROUP.index()].0, subscription, after).await?);
    let after_in = |bucket: &str| after.filter(|name| name.bucket() == bucket).map(StreamName::name);
    // The bucket in which the previous page ended often fills this one too, so it is listed alone.
    let (continued, others) = places.split_at(places.partition_point(|(bucket, _)| after_in(bucket).is_some()));
    let mut matching = Vec::new();
    let mut examined = 0;
    for batch in iter::chain(continued.chunks(1), others.chunks(BUCKETS_AT_ONCE.get())) {
        let first_page = async |(bucket, prefix): &(String, String)| {
            let listing = Listing {
                prefix: prefix.clone(),
                after: after_in(bucket).map(str::to_owned),
                // The buckets share one page, which bounds what is read in vain if the first of them ends the scan.
                limit: BATCH_MAX / batch.len(),
                local: false,
                only: None,
            };
            gather(views, bucket, &listing).await.map(|page| (listing, page))
        };
        for ((bucket, _), first) in batch.iter().zip(join_all(batch.iter().map(first_page)).await) {
            let (mut listing, mut page) = first?;
            loop {
                examined += page.streams.len().max(views.len());
                for (name, row) in page.streams {
                    let stream = StreamName::from_parts(bucket, &name);
                    if subscription.config.matches(&stream) {
                        matching.push((stream, row));
                    }
                    listing.after = Some(name);
                }
                let is_full = matching.len() + usize::from(page.has_more) > BATCH_MAX;
                if is_full || examined >= EXAMINED_MAX {
                    // After a complete bucket, which may be empty, the next page begins with the next one.
                    let last = listing.after.filter(|_| page.has_more);
                    let last = last.unwrap_or_else(|| char::MAX.to_string());
                    return Ok((matching, Some(StreamName::from_parts(bucket, &last))));
                }
                if !page.has_more {
                    break;
                }
                listing.limit = BATCH_MAX.min(EXAMINED_MAX - examined);
                page = gather(views, bucket, &listing).await?;
            }
        }
    }
    Ok((matching, None))
}

/// The buckets from that of `after` on in which a pattern may match, in order, each with a prefix of the names.
async fn places(
    registry: &View,
    subscription: &Subscription,
    after: Option<&StreamName>,
) -> Result<BTreeMap<String, String>, ReadFailure> {
    let pattern = subscription.config.pattern.as_ref();
    let literal = pattern.map_or("", |pattern| pattern.literal_prefix());
    let first = after.map(StreamName::bucket);
    let mut places = BTreeMap::new();
    if literal.is_empty() {
        let after = first.map(str::to_owned);
        let buckets = registry.query(BucketNames { after }).await?;
        let buckets = buckets.into_iter().chain(first.map(str::to_owned));
        places.extend(buckets.map(|bucket| (bucket, String::new())));
    } else {
        // One segment is both the name of a stream in the default bucket, and a bucket.
        if let Ok(stream) = StreamName::flat(literal) {
            // `users/1/*` need not examine `users/10`.
            let separator = if subscription.config.matches(&stream) { "" } else { "/" };
            places.insert(stream.bucket().to_owned(), format!("{}{separator}", stream.name()));
        }
        if !literal.contains('/') {
            places.insert(literal.to_owned(), String::new());
        }
    }
    places.retain(|bucket, _| Some(bucket.as_str()) >= first);
    Ok(places)
}

/// Matching streams, if they have no links: each cursor is before the appends in the outbox, or else at the tail.
async fn unlinked(
    views: &[(View, u64)],
    subscription: &Subscription,
    matching: Vec<(StreamName, StreamRow)>,
) -> Result<Vec<SnapshotEntry>, ReadFailure> {
    let names = matching.iter().map(|(stream, _)| stream.clone());
    let mut reads = Vec::new();
    for (group, streams) in by_group(names, |stream| group_of(stream, views.len() as u32)) {
        let subscription = subscription.reference();
        reads.push(views[group.index()].0.query(Changes { subscription, streams }));
    }
    let mut changes = BTreeMap::new();
    for found in join_all(reads).await {
        changes.extend(found?);
    }
    let entry = |(stream, row): (StreamName, StreamRow)| {
        let change = changes
            .get(&stream)
            .filter(|change| change.incarnation == row.incarnation);
        let watched_from = change.map_or(row.tail, |change| change.from.min(row.tail));
        SnapshotEntry {
            acked: subscription.triggers().link_start(watched_from, row.inherited()),
            stream,
            incarnation: row.incarnation,
            is_explicit: false,
            tail: row.tail,
            details: Some(EntryDetails {
                failures: 0,
                is_closed: subscription.triggers().closes && row.closed.is_some(),
            }),
        }
    };
    Ok(matching.into_iter().map(entry).collect())
}
