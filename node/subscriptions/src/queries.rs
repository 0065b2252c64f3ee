//! The reads of subscriptions that may run on another node's replica.
//!
//! Each reads its rows at one moment. The group applies nothing meanwhile, so it reads a page at most.

use std::{collections::BTreeSet, io};

use node_dataplane::service::{
    ReadFailure,
    view::{Handler, Query},
};
use node_model::ids::GroupId;
use node_model::stream::{
    StreamName, group_of,
    subscription::{
        BATCH_MAX, Change, Lease, Link, Notification, Phase, Queue, Registration, Subscription, SubscriptionCatalog,
        SubscriptionId, SubscriptionRef, SubscriptionRefusal, Target, WakeClaims, WakeId, WakeStep, WakeView, Watch,
        WatchStep,
    },
};
use node_raftstore::replication::{GroupView, SubscriptionView};
use serde::{Deserialize, Serialize, de::DeserializeOwned};

pub const QUERIES: &[Handler] = &[
    Handler::of::<OfSubscription<Row>>(),
    Handler::of::<OfSubscription<Links>>(),
    Handler::of::<OfSubscription<Registrations>>(),
    Handler::of::<OfSubscription<Claimable>>(),
    Handler::of::<OfSubscription<ClaimProgress>>(),
    Handler::of::<OfSubscription<Undelivered>>(),
    Handler::of::<OfSubscription<InFlight>>(),
    Handler::of::<OfSubscription<Granted>>(),
    Handler::of::<OfSubscription<StatusAfter>>(),
    Handler::of::<OfSubscription<ExplicitStreams>>(),
    Handler::of::<Unsettled>(),
    Handler::of::<WatchedGroups>(),
    Handler::of::<Verdicts>(),
    Handler::of::<Outbox>(),
    Handler::of::<Changes>(),
    Handler::of::<SubscriptionPage>(),
    Handler::of::<BucketNames>(),
];

/// The most names of streams and buckets that are examined for one page of a subscription's streams.
pub(super) const EXAMINED_MAX: usize = 10_000;

/// The most pending streams in a [`Status`].
const OLDEST_MAX: usize = 100;

/// The state of a group besides its rows.
#[derive(Clone, Copy)]
pub(super) struct Moment<'a> {
    catalog: &'a SubscriptionCatalog,
    /// The group's time.
    now_ms: u64,
}

/// A read that begins with the row of a subscription.
pub(super) trait Detail: Clone + Serialize + DeserializeOwned + Send + Sync + 'static {
    /// See [`Query::NAME`].
    const NAME: &'static str;
    type Output: Serialize + DeserializeOwned + Send + 'static;

    fn read(&self, rows: &SubscriptionView<'_>, row: Subscription, moment: Moment<'_>) -> io::Result<Self::Output>;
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
        Ok(replica.subscriptions(|rows, catalog| {
            let row = rows.subscription(&self.id)?.filter(|row| row.phase != Phase::Deleting);
            row.map(|row| self.detail.read(rows, row, Moment { catalog, now_ms }))
                .transpose()
        })?)
    }
}

/// Only the row.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Row;

impl Detail for Row {
    const NAME: &'static str = "subscription";
    type Output = Subscription;

    fn read(&self, _: &SubscriptionView<'_>, row: Subscription, _: Moment<'_>) -> io::Result<Subscription> {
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

    fn read(&self, rows: &SubscriptionView<'_>, row: Subscription, _: Moment<'_>) -> io::Result<Self::Output> {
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

    fn read(&self, rows: &SubscriptionView<'_>, row: Subscription, _: Moment<'_>) -> io::Result<Self::Output> {
        let registrations = batch(&self.0)?.iter().map(|target| rows.registration(&row.id, target));
        let registrations = registrations.collect::<io::Result<_>>()?;
        Ok((row, registrations))
    }
}

/// A pull-wake subscription that has room for a wake, and the links that a claim would list: none if none is ready.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Claimable;

impl Detail for Claimable {
    const NAME: &'static str = "subscription-claimable";
    type Output = Result<(Subscription, Vec<Link>), SubscriptionRefusal>;

    fn read(&self, rows: &SubscriptionView<'_>, row: Subscription, moment: Moment<'_>) -> io::Result<Self::Output> {
        let candidates = rows.claimable(moment.catalog, &row, moment.now_ms)?;
        Ok(candidates.map(|candidates| (row, candidates)))
    }
}

/// What a claim finds.
#[derive(Serialize, Deserialize)]
pub(super) enum Prospect {
    /// As for [`Claimable`].
    Candidates(Vec<Link>),
    /// An earlier attempt has obtained this wake.
    Granted(WakeView),
}

/// [`Claimable`] for a claim that its worker may have sent before.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct ClaimProgress(pub(super) WakeId);

impl Detail for ClaimProgress {
    const NAME: &'static str = "subscription-claim-progress";
    type Output = Result<(Subscription, Prospect), SubscriptionRefusal>;

    fn read(&self, rows: &SubscriptionView<'_>, row: Subscription, moment: Moment<'_>) -> io::Result<Self::Output> {
        let Moment { catalog, now_ms } = moment;
        let is_own = |lease: &&Lease| lease.is_of_claim(self.0) && !lease.wake.is_expired(now_ms);
        let prospect = match catalog.leases(&row.id).find(is_own) {
            Some(lease) => Ok(Prospect::Granted(rows.granted(&row, lease)?)),
            None => rows.claimable(catalog, &row, now_ms)?.map(Prospect::Candidates),
        };
        Ok(prospect.map(|prospect| (row, prospect)))
    }
}

/// The wake in the row, if it is to be delivered.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Undelivered;

impl Detail for Undelivered {
    const NAME: &'static str = "subscription-undelivered";
    type Output = Option<WakeView>;

    fn read(&self, rows: &SubscriptionView<'_>, row: Subscription, moment: Moment<'_>) -> io::Result<Self::Output> {
        match row.wake_step(moment.now_ms) {
            Some(WakeStep::Deliver) => rows.wake(&row),
            _ => Ok(None),
        }
    }
}

/// Whether a wake has a lease, which may have expired.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct InFlight(pub(super) WakeClaims);

impl Detail for InFlight {
    const NAME: &'static str = "subscription-in-flight";
    type Output = bool;

    fn read(&self, rows: &SubscriptionView<'_>, row: Subscription, _: Moment<'_>) -> io::Result<bool> {
        Ok(rows.lease_of(&row, &self.0)?.is_some())
    }
}

/// The lease of a wake, and what it lists.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Granted(pub(super) WakeClaims);

impl Detail for Granted {
    const NAME: &'static str = "subscription-granted";
    type Output = Option<(Lease, WakeView)>;

    fn read(&self, rows: &SubscriptionView<'_>, row: Subscription, _: Moment<'_>) -> io::Result<Self::Output> {
        let with_wake = |lease| rows.granted(&row, &lease).map(|wake| (lease, wake));
        rows.lease_of(&row, &self.0)?.map(with_wake).transpose()
    }
}

/// What an operator needs to know of a subscription.
#[derive(Serialize, Deserialize)]
pub struct Status {
    pub row: Subscription,
    /// Oldest first.
    pub leases: Vec<Lease>,
    /// The pending links that have waited longest.
    pub oldest: Vec<Link>,
    /// A page of the links that wait after a failure, by the time of their next attempt. Parked ones come last.
    pub deferred: Vec<Link>,
    /// The position after that page, if more follow.
    pub next: Option<(u64, StreamName)>,
}

/// The [`Status`] whose deferred links follow this position.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct StatusAfter(pub(super) Option<(u64, StreamName)>);

impl Detail for StatusAfter {
    const NAME: &'static str = "subscription-status";
    type Output = Status;

    fn read(&self, rows: &SubscriptionView<'_>, row: Subscription, _: Moment<'_>) -> io::Result<Status> {
        let mut deferred = rows.queued(&row, Queue::Deferred, self.0.as_ref(), BATCH_MAX + 1)?;
        let has_more = deferred.len() > BATCH_MAX;
        deferred.truncate(BATCH_MAX);
        let last = deferred.last().filter(|_| has_more);
        let mut oldest = rows.pending(&row, OLDEST_MAX)?;
        // Those without a history are from before the upgrade, and so the oldest.
        oldest.retain(|link| link.progress.is_none());
        oldest.extend(rows.queued(&row, Queue::Backlog, None, OLDEST_MAX - oldest.len())?);
        Ok(Status {
            next: last.and_then(|link| Some((link.rank(Queue::Deferred)?, link.stream.clone()))),
            leases: rows.leases(&row)?,
            oldest,
            deferred,
            row,
        })
    }
}

/// A page of the streams that are linked explicitly, after this one. An empty page is the last.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct ExplicitStreams(pub(super) Option<StreamName>);

impl Detail for ExplicitStreams {
    const NAME: &'static str = "subscription-explicit-streams";
    type Output = Vec<StreamName>;

    fn read(&self, rows: &SubscriptionView<'_>, row: Subscription, _: Moment<'_>) -> io::Result<Self::Output> {
        rows.explicit_streams(&row.id, self.0.as_ref())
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

/// The first subscriptions, in any phase, whose ids begin with `prefix` and follow `after`: `limit` of them, or [`BATCH_MAX`].
/// The `wake` of an upgraded one is that of its oldest lease, as it is before the upgrade.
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
                for row in found.iter_mut().filter(|row| row.pool.is_some()) {
                    row.wake =
                        replica.subscription_catalog(|catalog| Some(catalog.leases(&row.id).next()?.wake.clone()));
                }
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
