//! Reading the wakes of a subscription, and the links that the next one would list.

use super::catalog::SubscriptionCatalog;
use super::id::SubscriptionId;
use super::key::Key;
use super::limits::{BATCH_MAX, SNAPSHOT_BYTES_MAX};
use super::outcome::{BadRequest, SubscriptionRefusal, WakeView};
use super::pool_row::{Progress, Queue};
use super::row::{Close, EntryDetails, Lease, Link, SnapshotEntry, Subscription, SubscriptionRow, Target};
use super::token::WakeClaims;
use super::view::{RowSource, View, only};
use crate::stream::name::StreamName;

/// Bytes of an entry of a snapshot in JSON, besides its path and its incarnation token.
const SNAPSHOT_ENTRY_BYTES: usize = 136;

/// Bytes of an incarnation token in a snapshot.
const TOKEN_BYTES: usize = 33;

/// Bytes of the [`EntryDetails`] in a snapshot.
const DETAILS_BYTES: usize = 35;

impl Subscription {
    /// A link as its next wake lists it.
    pub(super) fn entry(&self, link: &Link) -> SnapshotEntry {
        let details = EntryDetails {
            failures: link.progress.as_ref().map_or(0, Progress::own_failures),
            is_closed: link.close == Some(Close::Pending),
        };
        SnapshotEntry {
            details: self.control.is_some().then_some(details),
            ..link.clone().into()
        }
    }
}

impl Link {
    /// The most streams in a wake that lists it.
    fn wake_size(&self) -> usize {
        self.progress
            .as_ref()
            .map_or(BATCH_MAX, |progress| progress.wake_size as usize)
    }
}

impl<S: RowSource> View<'_, S> {
    /// A page of a queue: the rank and stream of each link.
    pub fn places(
        &self,
        subscription: &Subscription,
        queue: Queue,
        after: Option<&(u64, StreamName)>,
        limit: usize,
    ) -> Result<Vec<(u64, StreamName)>, S::Error> {
        let id = &subscription.id;
        let key = |(rank, stream): &(u64, StreamName)| Key::place(id, queue, *rank, stream);
        let (head, len) = match &subscription.pool {
            Some(pool) => (pool.queue(queue).head.as_ref().map(key), pool.queue(queue).len),
            None if queue == Queue::Ready => (
                Some(Key::queue_at(id, queue, subscription.queue_head)),
                subscription.pending_links,
            ),
            None => (None, 0),
        };
        let Some(from) = head.max(after.map(|after| key(after).successor())) else {
            return Ok(Vec::new());
        };
        let limit = limit.min(usize::try_from(len).unwrap_or(usize::MAX));
        let place = |row| match row {
            SubscriptionRow::Pending {
                index: rank, stream, ..
            }
            | SubscriptionRow::Place { rank, stream, .. } => Some((rank, stream)),
            _ => None,
        };
        Ok(self
            .page_from(&Key::queue(id, queue), from, limit)?
            .filter_map(place)
            .collect())
    }

    /// The links of a page of a queue.
    pub fn queued(
        &self,
        subscription: &Subscription,
        queue: Queue,
        after: Option<&(u64, StreamName)>,
        limit: usize,
    ) -> Result<Vec<Link>, S::Error> {
        let places = self.places(subscription, queue, after, limit)?;
        places
            .iter()
            .filter_map(|(_, stream)| self.link(&subscription.id, stream).transpose())
            .collect()
    }

    /// The oldest ready links of a subscription.
    pub fn pending(&self, subscription: &Subscription, limit: usize) -> Result<Vec<Link>, S::Error> {
        self.queued(subscription, Queue::Ready, None, limit)
    }

    /// A page of the streams that a subscription links explicitly, and whose watches are installed.
    pub fn explicit_streams(
        &self,
        id: &SubscriptionId,
        after: Option<&StreamName>,
    ) -> Result<Vec<StreamName>, S::Error> {
        let after = after.map(|stream| Key::registration(id, true, &Target::Stream(stream.clone())));
        let installed = self.page(&Key::registrations_in(id, true), after, BATCH_MAX)?;
        let streams = installed
            .filter_map(only!(Registration))
            .filter_map(|registration| match registration.target {
                Target::Stream(stream) => Some(stream),
                Target::Pattern(_) => None,
            });
        Ok(streams.collect())
    }

    /// The links that a snapshot would list now: the oldest ready ones, then, at a concurrency of 1, idle explicit ones.
    pub fn candidates(&self, subscription: &Subscription) -> Result<Vec<Link>, S::Error> {
        let pool = subscription.pool.as_ref();
        let mut size = pool.map_or(BATCH_MAX, |pool| pool.next_wake_size());
        if size > 1
            && let Some(first) = self.pending(subscription, 1)?.first()
        {
            size = size.min(first.wake_size());
        }
        let mut links = self.pending(subscription, size)?;
        if links.len() < size && subscription.explicit_links > 0 && subscription.limits().concurrency == 1 {
            for stream in self.explicit_streams(&subscription.id, None)? {
                let link = self.link(&subscription.id, &stream)?;
                links.extend(link.filter(|link| !link.is_pending() && !link.is_suspended()));
            }
        }
        let details_bytes = subscription.control.as_ref().map_or(0, |_| DETAILS_BYTES);
        let entry_bytes = SNAPSHOT_ENTRY_BYTES + pool.map_or(0, |_| TOKEN_BYTES) + details_bytes;
        let (mut count, mut bytes) = (0, 0);
        let fitting = links.into_iter().take_while(|link| {
            let path = link.stream.path();
            bytes += entry_bytes + path.len() + path.matches(['"', '\\']).count();
            count += 1;
            size = size.min(link.wake_size());
            count <= size && bytes <= SNAPSHOT_BYTES_MAX
        });
        Ok(fitting.collect())
    }

    /// Links that a claim at this time may list; none if it would find no work. Otherwise, why it would be refused.
    pub fn claimable(
        &self,
        catalog: &SubscriptionCatalog,
        subscription: &Subscription,
        now_ms: u64,
    ) -> Result<Result<Vec<Link>, SubscriptionRefusal>, S::Error> {
        if subscription.config.is_webhook() {
            return Ok(Err(SubscriptionRefusal::Invalid(BadRequest::NotPullWake)));
        }
        let Some(pool) = &subscription.pool else {
            return Ok(match self.lease(subscription, subscription.generation)? {
                Some(lease) if !lease.wake.is_expired(now_ms) => Err(SubscriptionRefusal::claimed_by(&lease)),
                _ if subscription.pending_links == 0 => Ok(Vec::new()),
                _ => Ok(self.candidates(subscription)?),
            });
        };
        // Expired leases are ended first, which may make any pending link ready.
        if catalog
            .leases(&subscription.id)
            .any(|lease| lease.wake.is_expired(now_ms))
        {
            if subscription.control.is_some() && !subscription.has_ready_work(now_ms) {
                return Ok(Err(SubscriptionRefusal::Expiring));
            }
            let mut links = self.candidates(subscription)?;
            links.extend(self.queued(subscription, Queue::Backlog, None, usize::from(links.is_empty()))?);
            return Ok(Ok(links));
        }
        Ok(match catalog.leases(&subscription.id).next() {
            Some(oldest) if pool.vacancies() == 0 => Err(SubscriptionRefusal::claimed_by(oldest)),
            _ if subscription.has_ready_work(now_ms) => Ok(self.candidates(subscription)?),
            _ => Ok(Vec::new()),
        })
    }

    /// The [`Subscription::wake`] of a subscription that was read from this view.
    pub fn wake(&self, subscription: &Subscription) -> Result<Option<WakeView>, S::Error> {
        let Some(claims) = subscription.claims() else {
            return Ok(None);
        };
        let streams = match self.snapshot(&subscription.id)? {
            Some(entries) => entries,
            None => self.pending(subscription, 1)?.into_iter().map(Into::into).collect(),
        };
        Ok(Some(WakeView::new(subscription, claims, streams)))
    }

    /// The wake of a lease that was read from this view.
    pub fn granted(&self, subscription: &Subscription, lease: &Lease) -> Result<WakeView, S::Error> {
        let streams = match subscription.pool {
            Some(_) => self.listing(&lease.id, lease.generation)?,
            None => self.snapshot(&lease.id)?.unwrap_or_default(),
        };
        Ok(WakeView::new(
            subscription,
            lease.claims(subscription.incarnation),
            streams,
        ))
    }

    /// A lease, which may have expired. That of a subscription without a pool is derived from its row.
    pub fn lease(&self, subscription: &Subscription, generation: u64) -> Result<Option<Lease>, S::Error> {
        if subscription.pool.is_some() {
            let row = self.get(&Key::lease(&subscription.id, generation))?;
            return Ok(row.and_then(only!(Lease)).map(|lease| *lease));
        }
        let wake = subscription
            .wake
            .as_ref()
            .filter(|_| subscription.generation == generation);
        let Some(wake) = wake.filter(|wake| wake.lease_deadline_ms.is_some()) else {
            return Ok(None);
        };
        let entries = self.snapshot(&subscription.id)?.unwrap_or_default();
        Ok(Some(Lease {
            id: subscription.id.clone(),
            generation,
            wake: wake.clone(),
            is_exclusive: true,
            has_progress: false,
            timer_index: subscription.timer_index,
            streams: entries.len() as u32,
            first: entries.into_iter().next().map(|entry| entry.stream),
            provisional: None,
        }))
    }

    /// The lease that a wake token names.
    pub fn lease_of(&self, subscription: &Subscription, claims: &WakeClaims) -> Result<Option<Lease>, S::Error> {
        let lease = self.lease(subscription, claims.generation)?;
        Ok(lease.filter(|lease| lease.claims(subscription.incarnation) == *claims))
    }

    /// All leases of a subscription, oldest first.
    pub fn leases(&self, subscription: &Subscription) -> Result<Vec<Lease>, S::Error> {
        let Some(pool) = &subscription.pool else {
            return Ok(self.lease(subscription, subscription.generation)?.into_iter().collect());
        };
        let rows = self.page(&Key::leases_of(&subscription.id), None, pool.leases as usize)?;
        Ok(rows.filter_map(only!(Lease)).map(|lease| *lease).collect())
    }

    /// The generation of the wake that holds a stream, unless that wake is exclusive.
    pub fn holder(&self, id: &SubscriptionId, stream: &StreamName) -> Result<Option<u64>, S::Error> {
        Ok(match self.get(&Key::hold(id, stream))? {
            Some(SubscriptionRow::Hold { generation, .. }) => Some(generation),
            _ => None,
        })
    }

    pub(super) fn listing(&self, id: &SubscriptionId, generation: u64) -> Result<Vec<SnapshotEntry>, S::Error> {
        Ok(match self.get(&Key::listing(id, generation))? {
            Some(SubscriptionRow::Listing { entries, .. }) => entries,
            _ => Vec::new(),
        })
    }

    pub(super) fn snapshot(&self, id: &SubscriptionId) -> Result<Option<Vec<SnapshotEntry>>, S::Error> {
        Ok(match self.get(&Key::snapshot(id))? {
            Some(SubscriptionRow::Snapshot { entries, .. }) => Some(entries),
            _ => None,
        })
    }
}

impl WakeView {
    fn new(subscription: &Subscription, claims: WakeClaims, streams: Vec<SnapshotEntry>) -> Self {
        Self {
            claims,
            token: claims.sign(&subscription.secret),
            lease_ttl_ms: subscription.config.lease_ttl_ms,
            streams,
        }
    }
}
