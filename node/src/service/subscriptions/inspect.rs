//! Requests that only read: one subscription with a page of its streams, and a page of all subscriptions.
//!
//! A stream that matches a pattern has no link until it is appended to. So a page of streams merges the links with a
//! listing of the streams under the pattern's literal prefix.

use std::{collections::BTreeMap, io};

use net::rt::Instant;

use super::{Subscriptions, error::SubscriptionError, router::scan};
use crate::{
    replication::GroupView,
    service::listing::{Listing, gather},
    stream::{
        REGISTRY_GROUP, StreamName, StreamRow, group_of,
        subscription::{BATCH_MAX, Link, SnapshotEntry, Subscription, SubscriptionId, SubscriptionRefusal},
    },
};

/// The most names of streams and buckets that are examined for one page.
const EXAMINED_MAX: usize = 10_000;

/// A subscription, and a page of its streams.
pub(crate) struct Description {
    pub(crate) row: Subscription,
    /// By name. A page that is not the last may be short or empty.
    pub(crate) streams: Vec<SnapshotEntry>,
    /// The next page begins after this name.
    pub(crate) next: Option<StreamName>,
    /// For a webhook subscription: the key that signs now.
    pub(crate) key_id: Option<String>,
}

/// The streams of a range of names, from one source.
#[derive(Default)]
struct Range {
    streams: BTreeMap<StreamName, SnapshotEntry>,
    /// The last name of the range, if there may be streams after it.
    end: Option<StreamName>,
}

impl Subscriptions {
    /// A subscription, and its streams after `after`.
    ///
    /// # Errors
    /// See [`SubscriptionError`].
    pub(crate) async fn describe(
        &self,
        id: &SubscriptionId,
        after: Option<StreamName>,
        deadline: Instant,
    ) -> Result<Description, SubscriptionError> {
        self.require_upgrade().await?;
        let first = self.router.subscription(id, deadline).await?;
        let incarnation = first.incarnation;
        let mut matching = Range::default();
        if first.config.pattern.is_some() {
            let views = self.router.views(deadline).await?;
            let after = after.clone();
            matching = scan(move || matching_streams(&views, &first, after.as_ref())).await?;
        }
        // The links last: an entry of an outbox that was cleared before the listing has become a link by now.
        let reading = self.router.read_subscription(id, deadline, |rows, row, _| {
            Ok((row, rows.links(id, after.as_ref(), BATCH_MAX + 1)?))
        });
        let (row, links) = reading.await?;
        if row.incarnation != incarnation {
            // It was deleted during the call.
            return Err(SubscriptionRefusal::NotFound.into());
        }
        let page = merge(matching, links);
        let key_id = match row.config.is_webhook() {
            true => Some(self.keys.kid(deadline).await?),
            false => None,
        };
        Ok(Description {
            row,
            streams: page.streams.into_values().collect(),
            next: page.end,
            key_id,
        })
    }

    /// Up to `limit` subscriptions in any phase whose ids begin with `prefix` and follow `after`, by id; and whether there
    /// are more. Each group is read at a moment of its own.
    ///
    /// # Errors
    /// See [`SubscriptionError`].
    pub(crate) async fn list(
        &self,
        prefix: String,
        after: Option<SubscriptionId>,
        limit: usize,
        deadline: Instant,
    ) -> Result<(Vec<Subscription>, bool), SubscriptionError> {
        self.require_upgrade().await?;
        let views = self.router.views(deadline).await?;
        let mut page = scan(move || {
            let mut page = Vec::new();
            for (view, _) in &views {
                page.extend(subscriptions_in(view, &prefix, after.clone(), limit + 1)?);
                page.sort_by(|a, b| a.id.cmp(&b.id));
                page.truncate(limit + 1);
            }
            Ok(page)
        })
        .await?;
        let has_more = page.len() > limit;
        page.truncate(limit);
        Ok((page, has_more))
    }
}

/// At least the first `limit` subscriptions of a group whose ids begin with `prefix` and follow `after`. Blocks.
fn subscriptions_in(
    view: &GroupView,
    prefix: &str,
    mut after: Option<SubscriptionId>,
    limit: usize,
) -> io::Result<Vec<Subscription>> {
    let mut found = Vec::new();
    if let Ok(first) = SubscriptionId::parse(prefix)
        && after.as_ref() < Some(&first)
    {
        found.extend(view.subscriptions(|rows, _| rows.subscription(&first))?);
        after = Some(first);
    }
    let step = limit.min(BATCH_MAX);
    loop {
        let page = view.subscriptions(|rows, _| rows.subscriptions(after.as_ref(), step))?;
        let may_precede = |id: &str| id < prefix || id.starts_with(prefix);
        let last = page
            .last()
            .filter(|row| page.len() == step && may_precede(row.id.as_str()));
        after = last.map(|row| row.id.clone());
        found.extend(page.into_iter().filter(|row| row.id.as_str().starts_with(prefix)));
        if after.is_none() || found.len() >= limit {
            return Ok(found);
        }
    }
}

/// The first streams after `after` that match a subscription's pattern, each as its link would be. Blocks.
fn matching_streams(
    views: &[(GroupView, u64)],
    subscription: &Subscription,
    after: Option<&StreamName>,
) -> io::Result<Range> {
    let mut range = Range::default();
    let mut examined = 0;
    for (bucket, prefix) in places(&views[REGISTRY_GROUP.index()].0, subscription, after)? {
        let mut listing = Listing {
            prefix,
            after: after
                .filter(|name| name.bucket() == bucket)
                .map(|name| name.name().to_owned()),
            limit: BATCH_MAX,
            local: false,
            only: None,
        };
        loop {
            let page = gather(views, &bucket, &listing)?;
            examined += page.streams.len().max(views.len());
            for (name, row) in page.streams {
                let stream = StreamName::from_parts(&bucket, &name);
                if subscription.config.matches(&stream) {
                    let entry = unlinked(views, subscription, stream.clone(), &row)?;
                    range.streams.insert(stream, entry);
                }
                listing.after = Some(name);
            }
            let is_full = range.streams.len() + usize::from(page.has_more) > BATCH_MAX;
            if is_full || examined >= EXAMINED_MAX {
                // After a complete bucket, which may be empty, the next page begins with the next one.
                let last = listing.after.filter(|_| page.has_more);
                let last = last.unwrap_or_else(|| char::MAX.to_string());
                range.end = Some(StreamName::from_parts(&bucket, &last));
                return Ok(range);
            }
            if !page.has_more {
                break;
            }
        }
    }
    Ok(range)
}

/// The buckets from that of `after` on in which a pattern may match, in order, each with a prefix of the names.
fn places(
    registry: &GroupView,
    subscription: &Subscription,
    after: Option<&StreamName>,
) -> io::Result<BTreeMap<String, String>> {
    let pattern = subscription.config.pattern.as_ref();
    let literal = pattern.map_or("", |pattern| pattern.literal_prefix());
    let first = after.map(StreamName::bucket);
    let mut places = BTreeMap::new();
    if literal.is_empty() {
        let buckets = registry.buckets("", first, EXAMINED_MAX)?;
        let buckets = buckets.into_iter().chain(first.map(str::to_owned));
        places.extend(buckets.map(|bucket| (bucket, String::new())));
    } else {
        // One segment is both the name of a stream in the default bucket, and a bucket.
        if let Ok(stream) = StreamName::flat(literal) {
            places.insert(stream.bucket().to_owned(), stream.name().to_owned());
        }
        if !literal.contains('/') {
            places.insert(literal.to_owned(), String::new());
        }
    }
    places.retain(|bucket, _| Some(bucket.as_str()) >= first);
    Ok(places)
}

/// A matching stream, if it has no link: its cursor is before the appends in the outbox, or else at its tail.
fn unlinked(
    views: &[(GroupView, u64)],
    subscription: &Subscription,
    stream: StreamName,
    row: &StreamRow,
) -> io::Result<SnapshotEntry> {
    let (view, _) = &views[group_of(&stream, views.len() as u32).index()];
    let change = view.subscriptions(|rows, catalog| match catalog.outbox_rows() {
        0 => Ok(None),
        _ => rows.change(&subscription.reference(), &stream),
    })?;
    let change = change.filter(|change| change.incarnation == row.incarnation);
    Ok(SnapshotEntry {
        stream,
        incarnation: row.incarnation,
        is_explicit: false,
        acked: change.map_or(row.tail, |change| change.from.min(row.tail)),
        tail: row.tail,
    })
}

/// One page from the matching streams and up to [`BATCH_MAX`] + 1 links of the same range.
fn merge(matching: Range, links: Vec<Link>) -> Range {
    let Range { mut streams, mut end } = matching;
    for link in links {
        let mut entry = SnapshotEntry::from(link);
        match streams.remove(&entry.stream) {
            Some(listed) if listed.incarnation == entry.incarnation => entry.tail = entry.tail.max(listed.tail),
            // The link does not know of this incarnation yet.
            Some(listed) if listed.incarnation > entry.incarnation => {
                let is_explicit = entry.is_explicit;
                entry = SnapshotEntry { is_explicit, ..listed };
            }
            Some(_) | None => {}
        }
        streams.insert(entry.stream.clone(), entry);
    }
    streams.retain(|stream, _| end.as_ref().is_none_or(|end| stream <= end));
    while streams.len() > BATCH_MAX {
        streams.pop_last();
        end = streams.keys().next_back().cloned();
    }
    Range { streams, end }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::stream::Offset;

    fn name(number: usize) -> StreamName {
        StreamName::from_parts("chat", &format!("{number:05}"))
    }

    fn link(number: usize, incarnation: u64, acked: u64, tail: u64) -> Link {
        Link {
            id: SubscriptionId::parse("pool").unwrap(),
            stream: name(number),
            incarnation,
            is_missing: false,
            acked: Offset(acked),
            tail: Offset(tail),
            explicit: None,
            since_index: 1,
            queued: None,
        }
    }

    fn listed(links: impl IntoIterator<Item = Link>, end: Option<usize>) -> Range {
        let streams = links.into_iter().map(|link| (link.stream.clone(), link.into()));
        Range {
            streams: streams.collect(),
            end: end.map(name),
        }
    }

    fn cursors(range: &Range) -> Vec<(u64, u64)> {
        range.streams.values().map(|one| (one.acked.0, one.tail.0)).collect()
    }

    #[test]
    fn a_link_has_the_cursor_unless_its_stream_was_recreated() {
        let matching = listed([link(1, 5, 9, 9), link(2, 5, 9, 9), link(3, 6, 0, 4)], None);
        let page = merge(matching, vec![link(2, 5, 3, 7), link(3, 5, 8, 8), link(4, 5, 1, 2)]);
        assert_eq!(cursors(&page), [(9, 9), (3, 9), (0, 4), (1, 2)]);
        assert_eq!(page.end, None);
    }

    #[test]
    fn a_page_ends_where_the_listing_does() {
        let page = merge(
            listed([link(1, 5, 9, 9)], Some(3)),
            vec![link(3, 5, 1, 2), link(4, 5, 3, 4)],
        );
        assert_eq!(cursors(&page), [(9, 9), (1, 2)]);
        assert_eq!(page.end, Some(name(3)));
    }

    #[test]
    fn a_full_page_ends_at_its_last_stream() {
        let links = |count| (0..count).map(|number| link(2 * number, 5, 0, 0)).collect();
        assert_eq!(merge(Range::default(), links(BATCH_MAX)).end, None);
        let page = merge(listed([link(1, 5, 0, 0)], None), links(BATCH_MAX + 1));
        assert_eq!(page.streams.len(), BATCH_MAX);
        assert_eq!(page.end, Some(name(2 * (BATCH_MAX - 2))));
    }
}
