//! The reads of subscriptions that may run on another node's replica.
//!
//! Each reads its rows at one moment. The group applies nothing meanwhile, so it reads a page at most.

use std::{collections::BTreeSet, io};

use serde::{Deserialize, Serialize, de::DeserializeOwned};

use crate::{
    ids::GroupId,
    replication::{GroupView, SubscriptionView},
    service::{
        ReadFailure,
        view::{Handler, Query},
    },
    stream::{
        StreamName, group_of,
        subscription::{
            BATCH_MAX, BadRequest, Change, Link, Notification, Phase, Registration, StreamTail, Subscription,
            SubscriptionId, SubscriptionRef, SubscriptionRefusal, Target, WakeStep, WakeView, Watch, WatchStep,
        },
    },
};

pub(in crate::service) const QUERIES: &[Handler] = &[
    Handler::of::<OfSubscription<Row>>(),
    Handler::of::<OfSubscription<Links>>(),
    Handler::of::<OfSubscription<Registrations>>(),
    Handler::of::<OfSubscription<Claimable>>(),
    Handler::of::<OfSubscription<Undelivered>>(),
    Handler::of::<Unsettled>(),
    Handler::of::<WatchedGroups>(),
    Handler::of::<Verdicts>(),
    Handler::of::<Outbox>(),
    Handler::of::<Changes>(),
    Handler::of::<Tails>(),
    Handler::of::<SubscriptionPage>(),
    Handler::of::<BucketNames>(),
];

/// The most names of streams and buckets that are examined for one page of a subscription's streams.
pub(super) const EXAMINED_MAX: usize = 10_000;

/// A read that begins with the row of a subscription.
pub(super) trait Detail: Clone + Serialize + DeserializeOwned + Send + Sync + 'static {
    /// See [`Query::NAME`].
    const NAME: &'static str;
    type Output: Serialize + DeserializeOwned + Send + 'static;

    /// `now_ms` is the group's time.
    fn read(&self, rows: &SubscriptionView<'_>, row: Subscription, now_ms: u64) -> io::Result<Self::Output>;
}

/// A [`Detail`] of a subscription, if that exists for clients.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct OfSubscription<D> {
    pub(super) id: SubscriptionId,
    /// The leader's time, in Unix milliseconds.
    pub(super) now_ms: u64,
    pub(super) detail: D,
}

impl<D: Detail> Query for OfSubscription<D> {
    const NAME: &'static str = D::NAME;
    type Output = Option<D::Output>;

    fn run(&self, replica: &GroupView) -> Result<Self::Output, ReadFailure> {
        let now_ms = self.now_ms.max(replica.now_ms());
        Ok(replica.subscriptions(|rows, _| {
            let row = rows.subscription(&self.id)?.filter(|row| row.phase != Phase::Deleting);
            row.map(|row| self.detail.read(rows, row, now_ms)).transpose()
        })?)
    }
}

/// Only the row.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Row;

impl Detail for Row {
    const NAME: &'static str = "subscription";
    type Output = Subscription;

    fn read(&self, _: &SubscriptionView<'_>, row: Subscription, _: u64) -> io::Result<Subscription> {
        Ok(row)
    }
}

/// Up to [`BATCH_MAX`] + 1 links.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Links {
    pub(super) after: Option<StreamName>,
}

impl Detail for Links {
    const NAME: &'static str = "subscription-links";
    type Output = (Subscription, Vec<Link>);

    fn read(&self, rows: &SubscriptionView<'_>, row: Subscription, _: u64) -> io::Result<Self::Output> {
        let links = rows.links(&row.id, self.after.as_ref(), BATCH_MAX + 1)?;
        Ok((row, links))
    }
}

/// The registration of each of up to [`BATCH_MAX`] targets.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Registrations(pub(super) Vec<Target>);

impl Detail for Registrations {
    const NAME: &'static str = "subscription-registrations";
    type Output = (Subscription, Vec<Option<Registration>>);

    fn read(&self, rows: &SubscriptionView<'_>, row: Subscription, _: u64) -> io::Result<Self::Output> {
        let registrations = batch(&self.0)?.iter().map(|target| rows.registration(&row.id, target));
        let registrations = registrations.collect::<io::Result<_>>()?;
        Ok((row, registrations))
    }
}

/// A pull-wake subscription whose lease is free, and the links that a claim would list: none if none is pending.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Claimable;

impl Detail for Claimable {
    const NAME: &'static str = "subscription-claimable";
    type Output = Result<(Subscription, Vec<Link>), SubscriptionRefusal>;

    fn read(&self, rows: &SubscriptionView<'_>, row: Subscription, now_ms: u64) -> io::Result<Self::Output> {
        if row.config.is_webhook() {
            return Ok(Err(SubscriptionRefusal::Invalid(BadRequest::NotPullWake)));
        }
        let current = row.wake.as_ref().filter(|wake| !wake.is_expired(now_ms));
        if let Some(holder) = current.and_then(|wake| wake.holder.as_ref()) {
            return Ok(Err(SubscriptionRefusal::AlreadyClaimed {
                holder: holder.worker.clone(),
                generation: row.generation,
            }));
        }
        let candidates = match row.pending_links {
            0 => Vec::new(),
            _ => rows.candidates(&row)?,
        };
        Ok(Ok((row, candidates)))
    }
}

/// The wake in flight, if it is to be delivered.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Undelivered;

impl Detail for Undelivered {
    const NAME: &'static str = "subscription-undelivered";
    type Output = Option<WakeView>;

    fn read(&self, rows: &SubscriptionView<'_>, row: Subscription, now_ms: u64) -> io::Result<Self::Output> {
        match row.wake_step(now_ms) {
            Some(WakeStep::Deliver) => rows.wake(&row),
            _ => Ok(None),
        }
    }
}

/// A subscription in any phase, and a page of its registrations that are being installed or removed.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Unsettled {
    pub(super) id: SubscriptionId,
    pub(super) after: Option<Target>,
}

impl Query for Unsettled {
    const NAME: &'static str = "subscription-unsettled";
    type Output = Option<(Subscription, Vec<Registration>)>;

    fn run(&self, replica: &GroupView) -> Result<Self::Output, ReadFailure> {
        Ok(replica.subscriptions(|rows, _| {
            let Some(row) = rows.subscription(&self.id)? else {
                return Ok(None);
            };
            Ok(Some((row, rows.unsettled(&self.id, self.after.as_ref(), BATCH_MAX)?)))
        })?)
    }
}

/// The groups of the streams that a subscription has registrations for.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct WatchedGroups {
    pub(super) id: SubscriptionId,
    /// How many groups there are.
    pub(super) groups: u32,
}

impl Query for WatchedGroups {
    const NAME: &'static str = "subscription-groups";
    type Output = BTreeSet<GroupId>;

    fn run(&self, replica: &GroupView) -> Result<Self::Output, ReadFailure> {
        let mut groups = BTreeSet::new();
        for registration in replica.subscriptions(|rows, _| rows.registrations(&self.id))? {
            if let Target::Stream(stream) = &registration.target {
                groups.insert(group_of(stream, self.groups.max(1)));
            }
        }
        Ok(groups)
    }
}

/// For each of up to [`BATCH_MAX`] watches of other groups, the step that confirms or removes it.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Verdicts(pub(super) Vec<Watch>);

impl Query for Verdicts {
    const NAME: &'static str = "watch-verdicts";
    type Output = Vec<WatchStep>;

    fn run(&self, replica: &GroupView) -> Result<Self::Output, ReadFailure> {
        let watches = batch(&self.0)?.iter();
        Ok(replica.subscriptions(|rows, _| watches.map(|watch| Ok(watch.verdict(rows.wants(watch)?))).collect())?)
    }
}

/// A page of a subscription's entries in the outbox.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Outbox {
    pub(super) subscription: SubscriptionRef,
    pub(super) after: Option<(SubscriptionRef, StreamName)>,
}

impl Query for Outbox {
    const NAME: &'static str = "outbox";
    type Output = Vec<Notification>;

    fn run(&self, replica: &GroupView) -> Result<Self::Output, ReadFailure> {
        let from = self.after.as_ref().map(|(subscription, stream)| (subscription, stream));
        Ok(replica.subscriptions(|rows, _| rows.outbox(Some(&self.subscription), from, BATCH_MAX))?)
    }
}

/// A subscription's entries in the outbox for up to [`BATCH_MAX`] streams.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Changes {
    pub(super) subscription: SubscriptionRef,
    pub(super) streams: Vec<StreamName>,
}

impl Query for Changes {
    const NAME: &'static str = "outbox-changes";
    const SCANS: bool = true;
    type Output = Vec<(StreamName, Change)>;

    fn run(&self, replica: &GroupView) -> Result<Self::Output, ReadFailure> {
        let mut changes = Vec::new();
        for stream in batch(&self.streams)? {
            let change = replica.subscriptions(|rows, catalog| match catalog.outbox_rows() {
                0 => Ok(None),
                _ => rows.change(&self.subscription, stream),
            })?;
            changes.extend(change.map(|change| (stream.clone(), change)));
        }
        Ok(changes)
    }
}

/// The present state of each of up to [`BATCH_MAX`] streams.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Tails(pub(super) Vec<StreamName>);

impl Query for Tails {
    const NAME: &'static str = "stream-tails";
    type Output = Vec<Option<StreamTail>>;

    fn run(&self, replica: &GroupView) -> Result<Self::Output, ReadFailure> {
        let tail = |stream| Ok(replica.row(stream)?.and_then(|row| StreamTail::of(&row)));
        batch(&self.0)?.iter().map(tail).collect()
    }
}

/// The first subscriptions, in any phase, whose ids begin with `prefix` and follow `after`: `limit` of them, or [`BATCH_MAX`].
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct SubscriptionPage {
    pub(super) prefix: String,
    pub(super) after: Option<SubscriptionId>,
    pub(super) limit: usize,
}

impl Query for SubscriptionPage {
    const NAME: &'static str = "subscription-page";
    const SCANS: bool = true;
    type Output = Vec<Subscription>;

    fn run(&self, replica: &GroupView) -> Result<Self::Output, ReadFailure> {
        let prefix = self.prefix.as_str();
        let limit = self.limit.min(BATCH_MAX);
        let mut after = self.after.clone();
        let mut found = Vec::new();
        if let Ok(first) = SubscriptionId::parse(prefix)
            && after.as_ref() < Some(&first)
        {
            found.extend(replica.subscriptions(|rows, _| rows.subscription(&first))?);
            after = Some(first);
        }
        loop {
            let page = replica.subscriptions(|rows, _| rows.subscriptions(after.as_ref(), limit))?;
            let may_precede = |id: &str| id < prefix || id.starts_with(prefix);
            let last = page
                .last()
                .filter(|row| page.len() == limit && may_precede(row.id.as_str()));
            after = last.map(|row| row.id.clone());
            found.extend(page.into_iter().filter(|row| row.id.as_str().starts_with(prefix)));
            if after.is_none() || found.len() >= limit {
                found.truncate(limit);
                return Ok(found);
            }
        }
    }
}

/// Up to [`EXAMINED_MAX`] buckets of the registry.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct BucketNames {
    pub(super) after: Option<String>,
}

impl Query for BucketNames {
    const NAME: &'static str = "bucket-names";
    const SCANS: bool = true;
    type Output = Vec<String>;

    fn run(&self, registry: &GroupView) -> Result<Self::Output, ReadFailure> {
        Ok(registry.buckets("", self.after.as_deref(), EXAMINED_MAX)?)
    }
}

/// The arguments of a query, unless they are too many.
fn batch<T>(items: &[T]) -> io::Result<&[T]> {
    match items.len() {
        0..=BATCH_MAX => Ok(items),
        count => Err(io::Error::other(format!(
            "a query names {count} items; at most {BATCH_MAX} are allowed"
        ))),
    }
}
