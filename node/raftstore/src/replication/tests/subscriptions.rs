//! Rows of subscriptions: they are stored with their entries, and survive crashes and Raft snapshots.

use futures_util::FutureExt;
use node_model::stream::subscription::{
    Action, Config, ControlAction, CreateSubscription, Delivery, Link, Notification, Origin, Pattern, PoolLimits,
    Receipt, Secret, Settlement, Subscription, SubscriptionId, SubscriptionOp, SubscriptionOutcome, SubscriptionRef,
    Target, Triggers, WakeId, WatchAction, WatchStep,
};
use node_model::stream::{
    CommitFork, ForkBase, ForkOp, ForkOutcome, ForkRequest, Lifetime, PrepareFork, Retention, group_of,
};

use super::one_node::single_node;
use super::three_nodes::Three;
use super::*;

const GROUP: GroupId = GroupId(0);

/// A node with two groups and at most one subscription. It has no leader tasks: the test carries the commands between the groups.
pub(crate) struct SubscribedNode {
    node: Node,
    pub(crate) groups: Groups,
}

impl SubscribedNode {
    /// Runs a test on a new node.
    pub(crate) fn run(test: impl AsyncFnOnce(&mut Self)) {
        run(async {
            let (node, groups) = single_node().await;
            let mut tested = Self { node, groups };
            test(&mut tested).await;
            for group in tested.groups.ids() {
                let leftover = tested.groups.view(group).subscription_leftover();
                assert_eq!(leftover.unwrap(), None);
            }
            tested.groups.shutdown().await;
        });
    }

    /// Advances the clock.
    pub(crate) fn pass(&self, ms: u64) {
        self.node.network.world.elapsed_ms.fetch_add(ms, Ordering::Relaxed);
    }

    /// Sets [`Groups::restores`].
    pub(crate) fn set_restores(&self, restores: u64) {
        self.node.network.world.restores.store(restores, Ordering::Relaxed);
    }

    /// Commits a command in a group.
    pub(crate) async fn write_to(&self, group: GroupId, command: Command) -> Outcome {
        write_to(&self.groups, group, command).await
    }

    /// Commits a command in the group of its name.
    pub(crate) async fn write(&self, command: Command) -> Outcome {
        let group = group_of(&command.stream, self.groups.count());
        self.write_to(group, command).await
    }

    /// Appends to a stream, or creates it.
    pub(crate) async fn put(&self, stream: &str, body: &[u8]) {
        if !is_stored(&Ok(self.write(append(stream, body)).await)) {
            assert!(is_stored(&Ok(self.write(create(stream, body)).await)));
        }
    }

    /// Creates a fork with a body. Its source is never read, so it need not exist.
    pub(crate) async fn fork(&self, stream: &str, offset: Offset, body: &'static [u8]) {
        let step = |op, body| self.write(Command::new(name(stream), Op::Fork(op), Bytes::from_static(body)));
        let request = ForkRequest {
            source: name("source"),
            offset: Some(offset),
            sub: 0,
            content_type: None,
            closed: false,
            if_match: None,
            lifetime: None,
            retention: Retention::default(),
            retention_default: Retention::default(),
        };
        let prepare = PrepareFork {
            request: request.clone(),
            incarnation: 1,
        };
        let prepared = step(ForkOp::Prepare(Box::new(prepare)), &[]).await;
        let Outcome::Fork(ForkOutcome::Prepared { token }) = prepared else {
            panic!("{prepared:?}")
        };
        let base = ForkBase {
            source: name("source"),
            incarnation: 1,
            offset,
            fork_offset: offset,
            sub: 0,
            token,
            reference_index: 1,
            depth: 1,
            has_own_lifetime: false,
        };
        let commit = CommitFork {
            request,
            base,
            earliest: Offset(0),
            content_type: "text/plain".into(),
            lifetime: Lifetime::Forever,
            registry_index: 0,
        };
        assert!(is_stored(&Ok(step(ForkOp::Commit(Box::new(commit)), body).await)));
    }

    pub(crate) async fn delete(&self, stream: &str) {
        self.write(delete(stream)).await;
    }

    /// Creates the subscription for the pattern `events/*` and these streams, and installs its watches.
    pub(crate) async fn subscribe(&self, streams: &[&str]) {
        self.write(create_subscription(streams)).await;
        self.install_watches().await;
    }

    /// As [`Self::subscribe`], with links that start at the fork offset.
    pub(crate) async fn subscribe_to_own_data(&self, streams: &[&str]) {
        let create = ControlAction::Create {
            create: definition(streams),
            limits: PoolLimits::default(),
            origin: Origin::default(),
            triggers: Triggers {
                skips_inherited: true,
                ..Triggers::default()
            },
        };
        self.write(SubscriptionOp::act(id(), Action::Control(create))).await;
        self.install_watches().await;
    }

    async fn install_watches(&self) {
        let subscription = self.subscription();
        let registrations = self.home().subscriptions(|rows, _| rows.registrations(&id()));
        let mut settlements = Vec::new();
        for registration in registrations.unwrap() {
            let install = SubscriptionOp::Watch(vec![registration.step(&subscription)]).into_command();
            for group in self.groups.ids().filter(|group| install.belongs_to(*group, 2)) {
                let outcome = self.write_to(group, install.clone()).await;
                let Outcome::Subscription(SubscriptionOutcome::Watched(results)) = outcome else {
                    panic!("{outcome:?}");
                };
                settlements.push(Settlement {
                    target: registration.target.clone(),
                    version: registration.version,
                    result: results[0],
                });
            }
        }
        let settle = Action::Settle {
            incarnation: subscription.incarnation,
            settlements,
        };
        self.write(SubscriptionOp::act(id(), settle)).await;
    }

    /// Empties the outboxes. Returns their entries, which the subscription has not received.
    pub(crate) async fn take_outbox(&self) -> Vec<Notification> {
        let taken: Vec<_> = self
            .groups
            .ids()
            .flat_map(|group| outbox(&self.groups, group))
            .collect();
        for notification in &taken {
            let notified = SubscriptionOp::Notified(vec![notification.receipt()]);
            self.write(notified.into_command()).await;
        }
        taken
    }

    pub(crate) async fn notify(&self, notifications: Vec<Notification>) {
        self.write(SubscriptionOp::Notify(notifications).into_command()).await;
    }

    /// Claims a wake, which must be available.
    pub(crate) async fn claim(&self) {
        let outcome = self.write(claim()).await;
        assert!(matches!(outcome, Outcome::Subscription(SubscriptionOutcome::Wake(_))));
    }

    pub(crate) fn subscription(&self) -> Subscription {
        let found = self.home().subscriptions(|rows, _| rows.subscription(&id()));
        found.unwrap().unwrap()
    }

    pub(crate) fn link(&self, stream: &str) -> Option<Link> {
        let found = self.home().subscriptions(|rows, _| rows.link(&id(), &name(stream)));
        found.unwrap()
    }

    fn home(&self) -> GroupView {
        self.groups.view(id().group(self.groups.count()))
    }
}

fn id() -> SubscriptionId {
    SubscriptionId::parse("workers").unwrap()
}

fn pattern() -> Pattern {
    Pattern::parse("events/*").unwrap()
}

fn create_subscription(streams: &[&str]) -> Command {
    SubscriptionOp::act(id(), Action::Create(definition(streams)))
}

fn definition(streams: &[&str]) -> CreateSubscription {
    let wake_stream = name("wakes");
    CreateSubscription {
        config: Config {
            delivery: Delivery::PullWake { wake_stream },
            pattern: Some(pattern()),
            lease_ttl_ms: 30_000,
            description: None,
        },
        streams: streams.iter().copied().map(name).collect(),
        base_url: "http://node".into(),
        secret: Secret([1; 32]),
    }
}

fn claim() -> Command {
    let claim = Action::Claim {
        worker: "worker".into(),
        wake_id: WakeId([2; 12]),
        observed: Vec::new(),
    };
    SubscriptionOp::act(id(), claim)
}

/// Installs the watch of the pattern, for the subscription that the entry `incarnation` has created.
fn watch_pattern(incarnation: u64) -> Command {
    let step = WatchStep {
        subscription: SubscriptionRef { id: id(), incarnation },
        target: Target::Pattern(pattern()),
        version: incarnation,
        action: WatchAction::Install { excluded: None },
    };
    SubscriptionOp::Watch(vec![step]).into_command()
}

fn outbox(groups: &Groups, group: GroupId) -> Vec<Notification> {
    let view = groups.view(group);
    view.subscriptions(|rows, _| rows.outbox(None, None, 100)).unwrap()
}

/// The stream, `from` and tail of each entry, by name.
fn summary(notifications: &[Notification]) -> Vec<(String, u64, Option<u64>)> {
    let summarize = |one: &Notification| {
        let tail = one.observed.tail.map(|tail| tail.0);
        (one.observed.stream.to_string(), one.from.0, tail)
    };
    let mut entries: Vec<_> = notifications.iter().map(summarize).collect();
    entries.sort();
    entries
}

#[test]
fn the_rows_do_not_depend_on_how_entries_are_batched() {
    let cleared = |tail| {
        let receipt = Receipt {
            subscription: SubscriptionRef {
                id: id(),
                incarnation: 9,
            },
            stream: name("events/a"),
            index: 2,
            tail: Some(Offset(tail)),
        };
        SubscriptionOp::Notified(vec![receipt]).into_command()
    };
    let commands = [
        create("events/a", b"old"),
        watch_pattern(9),
        append("events/a", b"12"),
        append("events/a", b"34"),
        // The stream has grown since, within the same batch or not.
        cleared(5),
        create("events/b", b"1"),
        delete("events/b"),
        create("other", b"1"),
    ];
    for batch in 1..=commands.len() {
        let index = Arc::new(MemoryIndex::new());
        let entries = state_machine::apply::tests::with_log(index, &commands, |machine, entries| {
            for entries in entries.chunks(batch) {
                machine.apply(entries).unwrap();
            }
            let machine = machine.clone();
            let view = GroupView { machine };
            assert_eq!(view.subscription_leftover().unwrap(), None);
            view.subscriptions(|rows, _| rows.outbox(None, None, 100)).unwrap()
        });
        let expected = [("events/a".into(), 5, Some(7)), ("events/b".into(), 0, None)];
        assert_eq!(summary(&entries), expected, "in batches of {batch}");
    }
}

#[test]
fn watches_and_the_outbox_survive_a_crash_and_a_restart() {
    SubscribedNode::run(async |tested| {
        tested.put("explicit", b"old").await;
        tested.subscribe(&["explicit"]).await;
        // First the log is applied again, then the rows are loaded.
        for (round, crash) in [(0, true), (1, false)] {
            tested.put("explicit", b"1").await;
            tested.node.stop(tested.groups.clone(), crash).await;
            tested.groups = tested.node.start().await;
            tested.put("events/a", b"12").await;
            tested.put("explicit", b"2").await;
            let expected = [
                ("_default/explicit".into(), 3 + 2 * round, Some(5 + 2 * round)),
                ("events/a".into(), 2 * round, Some(2 + 2 * round)),
            ];
            assert_eq!(summary(&tested.take_outbox().await), expected);
            assert_eq!(tested.take_outbox().await, []);
        }
    });
}

#[test]
fn an_expiry_enters_the_outbox() {
    SubscribedNode::run(async |tested| {
        tested
            .write(create_for("events/a", Lifetime::ExpiresAt { ms: 5_000 }, b"old"))
            .await;
        tested.subscribe(&[]).await;
        tested.pass(10_000);
        tested.write(command("events/a", Op::Expire, b"")).await;
        assert_eq!(summary(&tested.take_outbox().await), [("events/a".into(), 3, None)]);
    });
}

#[test]
fn only_writes_to_rows_of_subscriptions_wake_the_leaders_tasks() {
    SubscribedNode::run(async |tested| {
        tested.subscribe(&[]).await;
        let view = tested.groups.view(GROUP);
        let mut waiting = Box::pin(view.wait_for_subscription_writes(view.subscription_writes()));
        tested.write_to(GROUP, create("other", b"1")).await;
        assert_eq!(waiting.as_mut().now_or_never(), None);
        tested.write_to(GROUP, create("events/a", b"1")).await;
        assert_eq!(waiting.now_or_never(), Some(()));
    });
}

#[test]
fn a_raft_snapshot_carries_subscriptions_watches_and_the_outbox() {
    run(async {
        let with_stable_leader = |node: &mut Node| {
            node.settings.raft.election_min = Duration::from_secs(2);
            node.settings.raft.election_max = Duration::from_millis(2_500);
        };
        let mut three = Three::start_with(with_stable_leader).await;
        let place = three.leader(GROUP).await;
        let (leader, stopped) = (three.groups[place].clone(), (place + 1) % 3);
        three.store(create("other", b"")).await;
        three.same_everywhere().await;
        let last = three.groups[stopped].status()[0].last_log.unwrap().index;
        three.nodes[stopped].stop(three.groups[stopped].clone(), false).await;

        let created = three.store(create_subscription(&["explicit"])).await;
        let Outcome::Subscription(SubscriptionOutcome::Created { incarnation }) = created else {
            panic!("{created:?}");
        };
        three.store(watch_pattern(incarnation)).await;
        // More rows than a page has.
        for number in 0..70 {
            three.store(create(&format!("events/{number}"), &[b'x'; 4_000])).await;
        }
        let notify = SubscriptionOp::Notify(outbox(&leader, GROUP));
        three.store(notify.into_command()).await;
        three.purge_beyond(last, stopped).await;
        three.groups[stopped] = three.nodes[stopped].start().await;
        three.same_everywhere().await;
        // The follower matches this one against the watch that it has received.
        three.store(create("events/later", b"1")).await;
        three.same_everywhere().await;

        let follower = &three.groups[stopped];
        assert_eq!(follower.status()[0].snapshot_bytes, 70 * 4_000);
        assert_eq!(
            follower.subscription_rows().unwrap(),
            leader.subscription_rows().unwrap()
        );
        assert_eq!(outbox(follower, GROUP).len(), 71);
        assert_eq!(follower.view(GROUP).subscription_leftover().unwrap(), None);
        three.shutdown().await;
    });
}
