//! Tests of the subscription state machine, on two groups in memory: one with the subscription, one with the streams.

mod audit;
mod control;
mod forks;
mod format;
mod lifecycle;
mod link;
mod model;
mod pattern;
mod pool;
mod pool_model;
mod transfer;
mod wake;

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use super::*;
use crate::stream::{BadFormat, Offset, StreamName};

use SubscriptionOutcome::{Acked, Done, NoPendingWork, Refused};

const LEASE_MS: u64 = 5000;
const SECRET: Secret = Secret([7; 32]);
const FENCED: SubscriptionOutcome = Refused(SubscriptionRefusal::Fenced);

fn name(path: &str) -> StreamName {
    StreamName::flat(path).expect("a valid path")
}

fn id() -> SubscriptionId {
    SubscriptionId::parse("sub").expect("a valid id")
}

/// A pull-wake subscription with the wake stream `wakes`.
fn pull(pattern: Option<&str>, streams: &[&str]) -> CreateSubscription {
    CreateSubscription {
        config: Config {
            delivery: Delivery::PullWake {
                wake_stream: name("wakes"),
            },
            pattern: pattern.map(|text| Pattern::parse(text).expect("a valid pattern")),
            lease_ttl_ms: LEASE_MS,
            description: None,
        },
        streams: streams.iter().copied().map(name).collect(),
        base_url: String::new(),
        secret: SECRET,
    }
}

fn webhook(pattern: &str) -> CreateSubscription {
    let mut create = pull(Some(pattern), &[]);
    create.config.delivery = Delivery::Webhook { url: "u".to_owned() };
    create
}

#[derive(Debug, Default)]
struct Stored {
    rows: BTreeMap<Vec<u8>, Bytes>,
    streams: BTreeMap<StreamName, StreamTail>,
    /// The incarnations that are closed.
    closed: BTreeSet<u64>,
    /// The fork offsets, by incarnation.
    forks: BTreeMap<u64, Offset>,
}

impl Stored {
    fn fork_offset(&self, stream: Option<StreamTail>) -> Offset {
        stream
            .and_then(|stream| self.forks.get(&stream.incarnation).copied())
            .unwrap_or_default()
    }
}

impl RowSource for Stored {
    type Error = BadFormat;

    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, BadFormat> {
        Ok(self.rows.get(key).cloned())
    }

    fn scan(&self, from: &[u8], to: &[u8], limit: usize) -> Result<Vec<Bytes>, BadFormat> {
        let rows = self.rows.range(from.to_vec()..to.to_vec());
        Ok(rows.take(limit).map(|(_, value)| value.clone()).collect())
    }

    fn stream(&self, stream: &StreamName) -> Result<Option<StreamTail>, BadFormat> {
        Ok(self.streams.get(stream).copied())
    }

    fn inherited(&self, stream: &StreamName) -> Result<Offset, BadFormat> {
        Ok(self.fork_offset(self.stream(stream)?))
    }

    fn is_closed(&self, stream: &StreamName) -> Result<bool, BadFormat> {
        Ok(self
            .stream(stream)?
            .is_some_and(|current| self.closed.contains(&current.incarnation)))
    }
}

#[derive(Debug, Default)]
struct Group {
    stored: Stored,
    catalog: SubscriptionCatalog,
    index: u64,
    now_ms: u64,
}

impl Group {
    fn view(&self) -> View<'_, Stored> {
        View::new(&self.stored)
    }

    fn rows(&self) -> Vec<SubscriptionRow> {
        self.view().rows(None, usize::MAX).expect("readable")
    }

    fn apply(&mut self, op: SubscriptionOp) -> SubscriptionOutcome {
        self.apply_batch(&[op]).remove(0)
    }

    /// Applies entries whose writes are stored together.
    fn apply_batch(&mut self, ops: &[SubscriptionOp]) -> Vec<SubscriptionOutcome> {
        let mut writes = RowWrites::default();
        let apply = |op| {
            self.index += 1;
            let entry = Transaction::new(&self.stored, &mut self.catalog, &mut writes, self.index, self.now_ms);
            entry.apply(op).expect("readable")
        };
        let outcomes: Vec<_> = ops.iter().map(apply).collect();
        if outcomes.iter().all(|outcome| matches!(outcome, Refused(_))) {
            assert!(writes.is_empty(), "{outcomes:?} wrote {writes:?}");
        }
        self.store(writes);
        outcomes
    }

    /// Appends to a stream, which is created if necessary.
    fn append(&mut self, path: &str, bytes: u64) {
        let after = self.grown(path, bytes);
        self.change(path, Some(after), false);
    }

    fn grown(&self, path: &str, bytes: u64) -> StreamTail {
        let before = self.current(&name(path));
        StreamTail {
            incarnation: before.map_or(self.index + 1, |before| before.incarnation),
            tail: Offset(before.map_or(0, |before| before.tail.0) + bytes),
        }
    }

    fn delete(&mut self, path: &str) {
        self.change(path, None, false);
    }

    fn change(&mut self, path: &str, after: Option<StreamTail>, is_wake_event: bool) {
        let stream = name(path);
        let before = self.current(&stream);
        let mut writes = RowWrites::default();
        self.index += 1;
        Transaction::new(&self.stored, &mut self.catalog, &mut writes, self.index, self.now_ms)
            .stream_changed(&stream, before, after, self.stored.fork_offset(after), is_wake_event)
            .expect("readable");
        self.stored.streams.remove(&stream);
        self.stored.streams.extend(after.map(|after| (stream, after)));
        self.store(writes);
    }

    fn current(&self, stream: &StreamName) -> Option<StreamTail> {
        self.stored.streams.get(stream).copied()
    }

    fn store(&mut self, writes: RowWrites) {
        for (key, value) in writes.into_encoded() {
            self.stored.rows.remove(&key);
            self.stored.rows.extend(value.map(|value| (key, value.into())));
        }
        // The checks read all rows, which is too slow for the tests of limits.
        if self.stored.rows.len() < 100 {
            self.check_derived_state();
        }
    }

    /// The catalog, the queue and the counts follow from the other rows.
    fn check_derived_state(&self) {
        assert_eq!(SubscriptionCatalog::load(&self.stored).as_ref(), Ok(&self.catalog));
        let (view, rows) = (self.view(), self.rows());
        assert_eq!(inconsistency(&rows), None);
        let mut snapshots = 0;
        for subscription in view.subscriptions(None, usize::MAX).expect("readable") {
            let links = view.links(&subscription.id, None, usize::MAX).expect("readable");
            let unsettled = view.unsettled(&subscription.id, None, usize::MAX).expect("readable");
            let mut ready: Vec<Link> = links.iter().filter(|link| link.queued.is_some()).cloned().collect();
            ready.sort_by_key(|link| link.queued);
            assert_eq!(view.pending(&subscription, usize::MAX).as_ref(), Ok(&ready));
            let explicit = links.iter().filter(|link| link.explicit.is_some());
            assert_eq!(subscription.explicit_links as usize, explicit.count());
            assert_eq!(subscription.unsettled as usize, unsettled.len());
            snapshots += usize::from(subscription.wake.is_some_and(|wake| wake.snapshot_index > 0));
        }
        let stored = rows
            .iter()
            .filter(|row| matches!(row, SubscriptionRow::Snapshot { .. }));
        assert_eq!(stored.count(), snapshots, "orphaned snapshots");
    }
}

/// The two groups, and what their leaders do for the subscription [`id`].
#[derive(Debug, Default)]
struct Cluster {
    home: Group,
    streams: Group,
}

impl Cluster {
    fn with(create: CreateSubscription) -> Self {
        let mut cluster = Self::default();
        cluster.subscribe(create);
        cluster
    }

    fn subscribe(&mut self, create: CreateSubscription) {
        let outcome = self.act(Action::Create(create));
        assert!(matches!(outcome, SubscriptionOutcome::Created { .. }), "{outcome:?}");
        self.settle();
    }

    fn act(&mut self, action: Action) -> SubscriptionOutcome {
        self.home.apply(SubscriptionOp::Act(id(), Box::new(action)))
    }

    fn link(&mut self, paths: &[&str]) -> SubscriptionOutcome {
        let streams = paths.iter().copied().map(name).collect();
        self.act(Action::Link { streams })
    }

    fn unlink(&mut self, path: &str) {
        assert_eq!(self.act(Action::Unlink { stream: name(path) }), Done);
    }

    fn row(&self) -> Subscription {
        self.home.view().subscription(&id()).expect("readable").expect("exists")
    }

    fn link_row(&self, path: &str) -> Option<Link> {
        self.home.view().link(&id(), &name(path)).expect("readable")
    }

    /// `acked` and `tail` of a link.
    fn cursor(&self, path: &str) -> Option<(u64, u64)> {
        self.link_row(path).map(|link| (link.acked.0, link.tail.0))
    }

    /// The steps for the unsettled registrations.
    fn steps(&self) -> Vec<WatchStep> {
        let subscription = self.row();
        let unsettled = self.home.view().unsettled(&id(), None, usize::MAX).expect("readable");
        unsettled.iter().map(|one| one.step(&subscription)).collect()
    }

    /// Applies steps in the streams' group, and returns the action that reports them.
    fn perform(&mut self, steps: Vec<WatchStep>) -> Action {
        let SubscriptionOutcome::Watched(results) = self.streams.apply(SubscriptionOp::Watch(steps.clone())) else {
            panic!("no results of {steps:?}");
        };
        let settlement = |(step, result): (&WatchStep, WatchResult)| Settlement {
            target: step.target.clone(),
            version: step.version,
            result,
        };
        Action::Settle {
            incarnation: steps.first().map_or(0, |step| step.subscription.incarnation),
            settlements: steps.iter().zip(results).map(settlement).collect(),
        }
    }

    /// Installs and removes watches until none is unsettled or unconfirmed.
    fn settle(&mut self) {
        while self.row().unsettled > 0 {
            let report = self.perform(self.steps());
            self.act(report);
        }
        let verdicts = self.verdicts();
        self.perform(verdicts);
    }

    /// Checks the unconfirmed watches.
    fn verdicts(&self) -> Vec<WatchStep> {
        let verdict = |watch: &Watch| watch.verdict(self.home.view().wants(watch).expect("readable"));
        self.streams.catalog.unconfirmed().map(verdict).collect()
    }

    fn outbox(&self) -> Vec<Notification> {
        self.streams.view().outbox(None, None, usize::MAX).expect("readable")
    }

    fn notify(&mut self, notifications: &[Notification]) {
        assert_eq!(self.home.apply(SubscriptionOp::Notify(notifications.to_vec())), Done);
    }

    fn clear(&mut self, notifications: &[Notification]) {
        let receipts = notifications.iter().map(Notification::receipt).collect();
        assert_eq!(self.streams.apply(SubscriptionOp::Notified(receipts)), Done);
    }

    fn drain(&mut self) {
        let notifications = self.outbox();
        self.notify(&notifications);
        self.clear(&notifications);
    }

    /// Appends, and notifies the subscription.
    fn append(&mut self, path: &str, bytes: u64) {
        self.streams.append(path, bytes);
        self.drain();
    }

    fn observed(&self) -> Vec<Observation> {
        let links = self.home.view().candidates(&self.row()).expect("readable");
        let observe = |link: &Link| Observation::of(link, self.streams.current(&link.stream));
        links.iter().map(observe).collect()
    }

    fn fresh_id(&self) -> WakeId {
        let mut bytes = [0; 12];
        bytes[..8].copy_from_slice(&self.home.index.to_be_bytes());
        WakeId(bytes)
    }

    fn issue_action(&self) -> Action {
        Action::Issue {
            after_generation: self.row().generation,
            wake_id: self.fresh_id(),
            observed: self.observed(),
        }
    }

    fn claim_action(&self, worker: &str) -> Action {
        Action::Claim {
            worker: worker.to_owned(),
            wake_id: self.fresh_id(),
            observed: self.observed(),
        }
    }

    fn wake(&mut self, action: Action) -> WakeView {
        match self.act(action) {
            SubscriptionOutcome::Wake(wake) => *wake,
            other => panic!("no wake: {other:?}"),
        }
    }

    fn issue(&mut self) -> WakeView {
        self.wake(self.issue_action())
    }

    fn claim(&mut self) -> WakeView {
        self.wake(self.claim_action("worker"))
    }

    fn ack(&mut self, wake: &WakeView, offsets: &[(&str, u64)], done: bool) -> SubscriptionOutcome {
        let ack = |(path, offset): &(&str, u64)| Ack {
            stream: name(path),
            offset: Offset(*offset),
            current: self.streams.current(&name(path)),
        };
        let acks = offsets.iter().map(ack).collect();
        let claims = wake.claims;
        self.act(Action::Ack { claims, acks, done })
    }
}

/// Path, `acked` and `tail` of each link of a snapshot.
fn listed(wake: &WakeView) -> Vec<String> {
    let line = |entry: &SnapshotEntry| format!("{} {}..{}", entry.stream.path(), entry.acked.0, entry.tail.0);
    wake.streams.iter().map(line).collect()
}
