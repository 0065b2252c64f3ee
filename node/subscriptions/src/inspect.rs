//! Requests that only read: one subscription with a page of its streams, and a page of all subscriptions.
//!
//! A stream that matches a pattern has no link until it is appended to. So a page of streams merges the links with a
//! listing of the streams under the pattern's literal prefix.

use std::time::Duration;

use futures_util::future::join_all;
use net::rt::{Instant, Quantum};
use node_dataplane::service::{ReadError, ReadFailure, view::View};
use node_model::ids::GroupId;
use node_model::stream::{
    IncarnationToken, StreamName,
    subscription::{BATCH_MAX, Link, PageCursor, SnapshotEntry, Subscription, SubscriptionId, SubscriptionRefusal},
};

use super::{
    Subscriptions,
    error::SubscriptionError,
    matching::{Range, matching_streams},
    queries::{Links, SubscriptionPage},
    router::Freshness,
};

/// Groups that are asked for their subscriptions at once.
const GROUPS_AT_ONCE: Quantum = Quantum::new(1..=4);

/// The longest time that a list waits for a group's leader, and then for any of its replicas.
const GROUP_TIMEOUT: Duration = Duration::from_secs(2);

/// A page of subscriptions in any phase, by id.
#[derive(Default)]
pub struct Listed {
    pub rows: Vec<Subscription>,
    pub has_more: bool,
    /// The groups whose rows are missing or may be out of date.
    pub unavailable: Vec<GroupId>,
}

/// A subscription, and a page of its streams.
pub struct Description {
    pub row: Subscription,
    /// By name. A page that is not the last may be short or empty.
    pub streams: Vec<SnapshotEntry>,
    /// Where the next page begins.
    pub next: Option<PageCursor>,
    /// For a webhook subscription: the key that signs now.
    pub key_id: Option<String>,
}

impl Subscriptions {
    /// A subscription, and its streams after `after`.
    ///
    /// # Errors
    /// See [`SubscriptionError`].
    pub async fn describe(
        &self,
        id: &SubscriptionId,
        after: Option<PageCursor>,
        deadline: Instant,
    ) -> Result<Description, SubscriptionError> {
        let first = self.router.subscription(id, deadline).await?;
        let incarnation = first.incarnation;
        let open = |cursor: PageCursor| cursor.open(&first.secret).ok_or(SubscriptionError::CursorInvalid);
        let after = after.map(open).transpose()?;
        let mut matching = Range::default();
        if first.config.pattern.is_some() {
            let views = self.router.views(deadline).await?;
            let matched = matching_streams(&views, &first, after.as_ref()).await;
            matching = matched.map_err(ReadError::from)?;
        }
        // The links last: an entry of an outbox that was cleared before the listing has become a link by now.
        let (row, links) = self.router.read_subscription(id, Links { after }, deadline).await?;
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
            next: page.cursor(&row.secret),
            row,
            streams: page.streams.into_values().collect(),
            key_id,
        })
    }

    /// The tokens for the offsets of these entries.
    pub async fn identify(&self, entries: &[SnapshotEntry]) -> Vec<Option<IncarnationToken>> {
        self.router.identify(entries).await
    }

    /// A page of the streams that match a subscription's pattern, and the name after which the next page begins.
    pub(super) async fn matching_page(
        &self,
        row: &Subscription,
        after: Option<&StreamName>,
        deadline: Instant,
    ) -> Result<(Vec<SnapshotEntry>, Option<StreamName>), SubscriptionError> {
        let views = self.router.views(deadline).await?;
        let matching = matching_streams(&views, row, after).await.map_err(ReadError::from)?;
        let page = merge(matching, Vec::new());
        Ok((page.streams.into_values().collect(), page.end))
    }

    /// Up to `limit` subscriptions whose ids begin with `prefix` and follow `after`. Each group is read at a moment of its own.
    ///
    /// # Errors
    /// If no group is available.
    pub async fn list(
        &self,
        prefix: String,
        after: Option<SubscriptionId>,
        limit: usize,
        deadline: Instant,
    ) -> Result<Listed, SubscriptionError> {
        let mut views = Vec::new();
        let mut unavailable = Vec::new();
        // Half of the remaining time is kept for the groups that are available.
        let group_deadline = || {
            let now = Instant::now();
            now + GROUP_TIMEOUT.min(deadline.saturating_duration_since(now) / 2)
        };
        let barriers = self
            .router
            .groups()
            .map(|group| self.router.view(group, Freshness::Linearizable, group_deadline()));
        let barriers = join_all(barriers).await;
        if barriers.iter().all(Result::is_err) {
            return self.list_all(prefix, after, limit, deadline).await;
        }
        for (group, barrier) in self.router.groups().zip(barriers) {
            unavailable.extend(barrier.is_err().then_some(group));
            let deadline = if barrier.is_ok() { deadline } else { group_deadline() };
            views.push(self.router.view(group, Freshness::Monotonic, deadline).await?);
        }
        let (mut listed, _) = list_in(&views, prefix, after, limit).await;
        listed.unavailable.extend(unavailable);
        listed.unavailable.sort();
        listed.unavailable.dedup();
        Ok(listed)
    }

    /// The same, but it fails unless all groups are available.
    pub(super) async fn list_all(
        &self,
        prefix: String,
        after: Option<SubscriptionId>,
        limit: usize,
        deadline: Instant,
    ) -> Result<Listed, SubscriptionError> {
        let views = self.router.views(deadline).await?;
        match list_in(&views, prefix, after, limit).await {
            (listed, None) => Ok(listed),
            (_, Some(failure)) => Err(ReadError::from(failure).into()),
        }
    }
}

/// A page from the views of all groups, and the failure of one that is missing from it.
async fn list_in(
    views: &[(View, u64)],
    prefix: String,
    after: Option<SubscriptionId>,
    limit: usize,
) -> (Listed, Option<ReadFailure>) {
    let query = SubscriptionPage {
        prefix,
        after,
        limit: limit + 1,
    };
    let mut listed = Listed::default();
    let mut failure = None;
    let mut groups = GroupId::all(views.len() as u32);
    for views in views.chunks(GROUPS_AT_ONCE.get()) {
        let mut reads = Vec::new();
        for (view, _) in views {
            reads.push(subscriptions_in(view, query.clone()));
        }
        for (found, group) in join_all(reads).await.into_iter().zip(&mut groups) {
            match found {
                Ok(rows) => listed.rows.extend(rows),
                Err(error) => {
                    listed.unavailable.push(group);
                    failure = Some(error);
                }
            }
        }
        listed.rows.sort_by(|a, b| a.id.cmp(&b.id));
        listed.rows.truncate(limit + 1);
    }
    listed.has_more = listed.rows.len() > limit;
    listed.rows.truncate(limit);
    (listed, failure)
}

/// Repeats a query whose limit exceeds [`BATCH_MAX`].
async fn subscriptions_in(view: &View, mut query: SubscriptionPage) -> Result<Vec<Subscription>, ReadFailure> {
    let mut all = Vec::new();
    loop {
        let page = view.query(query.clone()).await?;
        let is_last = page.len() < BATCH_MAX || page.len() >= query.limit;
        query.limit = query.limit.saturating_sub(page.len());
        query.after = page.last().map(|row| row.id.clone());
        all.extend(page);
        if is_last {
            return Ok(all);
        }
    }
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
    use node_model::stream::Offset;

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
            progress: None,
            close: None,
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
