//! Tests of tiering and garbage collection in group 0, mostly of a single node. Most run the rounds themselves, while the node's own
//! worker is idle.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join;
use net::rt::{self, Either};
use node::config::{ColdBackend, Config};
use node::ids::GroupId;
use node::objects::{ObjectBuilder, Options, Store};
use node::replication::{Duty, DutyState, TieringLimits};
use node::server::{Environment, Node};
use node::stream::{StreamName, group_of};
use node_coldstorage::tiering::{GarbageCollector, GroupRound, Setbacks};
use node_testkit::time::until;

use crate::doubles::{DELETION, FaultyDisk, FaultyStore};
use crate::recovery::use_bucket;
use crate::server::{Server, TEXT, environment, with_environment, within};
use crate::three_nodes::{configs, end, start_all, until_all_ready};

const GROUP: GroupId = GroupId(0);

const OBJECT_BYTES: usize = 4 << 10;

/// A part of the keys of the first 16 objects of a term.
const FIRST_OBJECTS: &str = "-000000000000000";

const EVERYTHING: TieringLimits = TieringLimits {
    age_ms: 0,
    stream_bytes: 0,
    group_bytes: 0,
    journal_bytes: u64::MAX,
    object_bytes: 0,
    max_wait_ms: 0,
};

struct Fixture<'a> {
    server: &'a Server,
    node: &'a Node,
    disk: Arc<FaultyDisk>,
    backend: Arc<FaultyStore>,
}

fn with_node(test: impl AsyncFnOnce(&Fixture)) {
    with_changed_node(|_| {}, test);
}

fn with_changed_node(change: impl FnOnce(&mut Config), test: impl AsyncFnOnce(&Fixture)) {
    let change = |config: &mut Config| {
        config.cold.backend = ColdBackend::Local;
        config.cold.every = Duration::from_secs(3600);
        config.cold.hot_stream = 1 << 10;
        config.cold.object = OBJECT_BYTES as u64;
        config.cold.sweep_every = Duration::from_millis(100);
        config.cold.grace = Duration::from_millis(100);
        change(config);
    };
    let (disk, backend) = (Arc::<FaultyDisk>::default(), Arc::<FaultyStore>::default());
    let environment = Environment {
        disk: disk.clone(),
        cold: Some(backend.clone()),
        ..environment()
    };
    with_environment(environment, change, async |server| {
        let node = &server.node;
        test(&Fixture {
            server,
            node,
            disk,
            backend,
        })
        .await;
    });
}

/// The name with a suffix that places it in group 0.
fn stream_in_group(node: &Node, stream: &str) -> String {
    (0..u32::MAX)
        .map(|suffix| format!("{stream}-{suffix}"))
        .find(|name| group_of(&StreamName::flat(name).unwrap(), node.groups().count()) == GROUP)
        .unwrap()
}

impl Fixture<'_> {
    /// Sends a request that must succeed, and returns the body of the response.
    async fn call(&self, method: &str, stream: &str, body: &[u8]) -> Bytes {
        let stream = stream_in_group(self.node, stream);
        let response = self.server.call(method, &stream, &TEXT, body).await;
        assert!(response.status().is_success(), "{response:?}");
        response.into_body()
    }

    /// Creates a stream from `count` appends of `len` bytes, and returns its content.
    async fn create(&self, stream: &str, count: u8, len: usize) -> Vec<u8> {
        self.call("PUT", stream, b"").await;
        let mut content = Vec::new();
        for append in 0..count {
            let body = vec![b'a' + append; len];
            self.call("POST", stream, &body).await;
            content.extend(body);
        }
        content
    }

    fn store(&self) -> &Arc<Store> {
        self.node.service().cold.as_ref().expect("an object store")
    }

    fn round(&self) -> GroupRound<'_> {
        GroupRound {
            service: self.node.service(),
            store: self.store(),
            group: GROUP,
            term: self.node.groups().leading_term(GROUP).expect("the node leads"),
        }
    }

    async fn stored_objects(&self) -> usize {
        self.store().objects_of(GROUP).await.unwrap().len()
    }

    /// Creates `count` objects, each with a stream "live-N" of this content and a larger one that is deleted.
    async fn create_sparse_objects(&self, count: usize) -> Vec<u8> {
        let mut content = Vec::new();
        for at in 0..count {
            self.create("dead", 1, OBJECT_BYTES / 2).await;
            content = self.create(&format!("live-{at}"), 1, OBJECT_BYTES / 3).await;
            self.round().run(&mut Setbacks::default()).await.unwrap();
            self.call("DELETE", "dead", b"").await;
        }
        until("the objects are sparse", async || self.sparse_objects() == count).await;
        content
    }

    fn sparse_objects(&self) -> usize {
        let objects = self.node.groups().view(GROUP).objects();
        objects.values().filter(|row| row.live < row.len).count()
    }

    fn duty(&self, duty: Duty) -> DutyState {
        let mut states = self.node.groups().duties().states(rt::Instant::now()).into_iter();
        let state = states.find(|state| (state.duty, state.group) == (duty, Some(GROUP)));
        state.expect("the duty is assigned")
    }
}

/// Polls a future as a busy thread does: late after each wake-up. Also returns how often it has waited.
async fn on_busy_thread<T>(future: impl Future<Output = T>) -> (T, u32) {
    let (mut future, mut waits) = (pin!(future), 0);
    loop {
        if let Poll::Ready(output) = poll_fn(|cx| Poll::Ready(future.as_mut().poll(cx))).await {
            return (output, waits);
        }
        waits += 1;
        rt::sleep(Duration::from_millis(25)).await;
    }
}

#[test]
fn a_round_waits_a_few_times_per_object_and_not_for_each_stream() {
    const STREAMS: u32 = 320;
    // Many small objects, or one with many commands.
    for object_bytes in [OBJECT_BYTES as u64, 1 << 20] {
        let change = |config: &mut Config| {
            config.cold.hot_age = Duration::from_millis(100);
            config.cold.object = object_bytes;
            config.cache.tail = 0;
        };
        with_changed_node(change, async |fixture| {
            // The object is full with the last stream.
            let len = (object_bytes / u64::from(STREAMS) + 1).max(256) as usize;
            for stream in 0..STREAMS {
                fixture.call("PUT", &format!("s{stream}"), &vec![b'x'; len]).await;
            }
            rt::sleep(Duration::from_millis(200)).await;
            let (more, waits) = on_busy_thread(fixture.round().run(&mut Setbacks::default())).await;
            assert!(!more.unwrap());
            assert_eq!(fixture.node.groups().view(GROUP).tier_sizes().hot_streams, 0);
            assert!(waits <= 24, "{waits} waits for {STREAMS} streams");
        });
    }
}

#[test]
fn an_unreadable_stream_is_named_and_blocks_no_other() {
    let change = |config: &mut Config| {
        config.cold.every = Duration::from_millis(500);
        config.cold.hot_age = Duration::from_millis(100);
        config.cache.tail = 0;
    };
    with_changed_node(change, async |fixture| {
        let view = fixture.node.groups().view(GROUP);
        fixture.disk.unreadable.set("bad sector", 0);
        fixture.call("PUT", "bad", b"a bad sector").await;
        // Other streams make progress for longer than the period of the duty.
        for _ in 0..8 {
            fixture.create("good", 1, OBJECT_BYTES).await;
            rt::sleep(Duration::from_secs(4)).await;
            assert_eq!(view.tier_sizes().hot_streams, 1);
            fixture.call("DELETE", "good", b"").await;
        }
        let state = fixture.duty(Duty::Tiering);
        assert!(state.is_overdue && state.stalled_for < state.period, "{state:?}");
        assert!(state.defects[0].contains("cannot tier the stream"), "{state:?}");
        let hot = view.streams_to_tier(u64::MAX, EVERYTHING, 2).unwrap();
        let names = view.names_of(hot.into_iter().collect()).await.unwrap();
        let names: Vec<_> = names.values().map(StreamName::path).collect();
        assert!(names.len() == 1 && names[0].contains("bad"), "{names:?}");

        fixture.disk.unreadable.clear();
        until("the duty has recovered", async || {
            !fixture.duty(Duty::Tiering).is_overdue
        })
        .await;
        assert_eq!(view.tier_sizes().hot_streams, 0);
        assert_eq!(fixture.call("GET", "bad", b"").await, "a bad sector");
    });
}

#[test]
fn tiering_names_the_error_of_an_upload_that_is_still_being_retried() {
    let change = |config: &mut Config| config.cold.every = Duration::from_millis(500);
    with_changed_node(change, async |fixture| {
        fixture.backend.unreachable.set("/group-", 0);
        fixture.create("a", 1, OBJECT_BYTES).await;
        rt::sleep(Duration::from_secs(20)).await;
        let state = fixture.duty(Duty::Tiering);
        assert!(state.is_overdue, "{state:?}");
        assert!(state.blocker.unwrap().0.contains("injected fault"));
        fixture.backend.unreachable.clear();
    });
}

#[test]
fn objects_that_cannot_be_deleted_are_named_and_block_no_others() {
    let change = |config: &mut Config| config.cold.every = Duration::from_millis(500);
    with_changed_node(change, async |fixture| {
        fixture.backend.undeletable.set(FIRST_OBJECTS, 0);
        fixture.create("large", 24, OBJECT_BYTES).await;
        until("it is tiered", async || fixture.stored_objects().await == 24).await;
        fixture.call("DELETE", "large", b"").await;
        until("the others are deleted", async || fixture.stored_objects().await == 16).await;
        let state = fixture.duty(Duty::Collection);
        assert!(!state.is_overdue && state.last_success.is_some(), "{state:?}");

        rt::sleep(state.period + Duration::from_secs(2)).await;
        let state = fixture.duty(Duty::Collection);
        assert_eq!((state.is_overdue, state.backlog), (true, 16));
        let defect = &state.defects[0];
        assert!(defect.contains(FIRST_OBJECTS) && defect.contains("15 more"), "{defect}");

        fixture.backend.undeletable.clear();
        until("the duty has recovered", async || {
            !fixture.duty(Duty::Collection).is_overdue
        })
        .await;
        assert_eq!(fixture.stored_objects().await, 0);
    });
}

#[test]
fn objects_that_cannot_be_read_are_named_and_block_no_other_compaction() {
    let change = |config: &mut Config| config.cold.patience = Duration::from_millis(100);
    with_changed_node(change, async |fixture| {
        let content = fixture.create_sparse_objects(18).await;
        fixture.backend.unreachable.set(FIRST_OBJECTS, 0);
        let mut failed = Setbacks::default();
        // A round ends after three objects that are unreachable.
        for _ in 0..6 {
            fixture.round().compact(&mut failed).await;
        }
        assert_eq!(fixture.sparse_objects(), 16);
        let cause = failed.summary().unwrap();
        assert!(cause.contains(FIRST_OBJECTS) && cause.contains("15 more"), "{cause}");
        assert_eq!(fixture.call("GET", "live-17", b"").await, content);
    });
}

#[test]
fn a_read_that_hangs_in_compaction_does_not_delay_tiering() {
    with_node(async |fixture| {
        fixture.create_sparse_objects(1).await;
        let _suspended = fixture.backend.suspend_reads().await;
        let (round, mut failed) = (fixture.round(), Setbacks::default());
        let tier = async {
            fixture.create("new", 1, OBJECT_BYTES).await;
            let _turn = fixture.store().tiering_turn.lock().await;
            round.run(&mut Setbacks::default()).await.unwrap();
        };
        assert!(matches!(
            rt::race(round.compact(&mut failed), tier).await,
            Either::Right(())
        ));
        assert_eq!(fixture.node.groups().view(GROUP).hot_bytes(), 0);
    });
}

/// The command that commits an upload is still in the log when the next round starts. If that round uploaded the same data with
/// other run boundaries, no replica could apply its command.
#[test]
fn an_upload_with_an_unknown_outcome_is_not_repeated_with_other_boundaries() {
    with_node(async |fixture| {
        let content = fixture.create("log", 3, OBJECT_BYTES * 3 / 4).await;
        let groups = fixture.node.groups();
        let view = groups.view(GROUP);
        let incarnation = view.streams_to_tier(u64::MAX, EVERYTHING, 1).unwrap()[0];
        let chunks = view.hot_chunks(incarnation, u64::MAX).unwrap();
        assert_eq!(chunks.len(), 3);
        // A round fills an object with the first two chunks, and so would end in the middle of the second run.
        let mut builder = ObjectBuilder::default();
        for run in [&chunks[..1], &chunks[1..]] {
            builder.add(incarnation, run, view.run_bytes(incarnation, run).await.unwrap());
        }
        let next_proposal = || {
            let last = groups.last_entry(GROUP);
            until("a proposal", async move || groups.last_entry(GROUP) != last)
        };

        let round = fixture.round();
        let suspended = fixture.disk.suspend_syncs().await;
        // Abandoning the upload leaves its outcome unknown, as a timeout does.
        let proposed = next_proposal();
        let abandoned = rt::race(round.upload(builder), proposed).await;
        assert!(matches!(abandoned, Either::Right(())), "the upload cannot commit yet");
        assert_eq!(fixture.node.service().names.doubtful(GROUP, round.term).len(), 1);

        let proposed = next_proposal();
        let resume = async move {
            proposed.await;
            drop(suspended);
        };
        let (result, ()) = join(round.run(&mut Setbacks::default()), resume).await;

        assert_eq!(fixture.stored_objects().await, 1, "the data was uploaded twice");
        result.unwrap();
        assert_eq!(view.tier_sizes().hot_bytes, 0);
        assert_eq!(fixture.call("GET", "log", b"").await, content);
    });
}

/// One worker collects the garbage of all groups, so the others wait while it deletes.
#[test]
fn the_objects_of_a_large_stream_are_deleted_in_turns() {
    const OBJECTS: u8 = 24;
    with_node(async |fixture| {
        fixture.create("large", OBJECTS, OBJECT_BYTES).await;
        let round = fixture.round();
        while round.run(&mut Setbacks::default()).await.unwrap() {}
        assert_eq!(fixture.stored_objects().await, usize::from(OBJECTS));
        fixture.call("DELETE", "large", b"").await;
        let view = fixture.node.groups().view(GROUP);
        until("no object is referenced", async || view.objects().is_empty()).await;

        // Each turn ends before its first deletions do.
        let mut collector = GarbageCollector::default();
        let mut take_turn = async || {
            collector
                .collect(round.service, round.store, GROUP, round.term, DELETION / 2)
                .await
                .unwrap();
            rt::sleep(Duration::from_millis(2)).await;
        };
        while fixture.stored_objects().await == usize::from(OBJECTS) {
            take_turn().await;
        }
        assert!(
            fixture.stored_objects().await > 0,
            "the collector kept its turn until all garbage was deleted"
        );
        assert!(fixture.backend.most_in_flight() > 1, "objects were deleted one by one");

        let content = fixture.create("other", 1, OBJECT_BYTES).await;
        round.run(&mut Setbacks::default()).await.unwrap();
        assert_eq!(view.tier_sizes().hot_bytes, 0);

        while fixture.stored_objects().await > 1 {
            take_turn().await;
        }
        assert_eq!(fixture.call("GET", "other", b"").await, content);
    });
}

#[test]
fn a_failed_upload_leaves_the_data_in_the_journal() {
    with_node(async |fixture| {
        fixture.create("log", 1, OBJECT_BYTES).await;
        let (view, service) = (fixture.node.groups().view(GROUP), fixture.node.service());
        let fails = async |store: &Arc<Store>, expected: &str, doubtful: usize| {
            let round = GroupRound {
                store,
                ..fixture.round()
            };
            let error = round.run(&mut Setbacks::default()).await.unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
            assert_eq!(service.names.doubtful(GROUP, round.term).len(), doubtful, "{error}");
            assert_eq!(view.tier_sizes().hot_bytes, OBJECT_BYTES as u64);
        };
        let store = Arc::new(Store::new(fixture.backend.clone(), Options::of(&service.config.cold)));
        fails(&store, "has not joined a cluster", 0).await;
        store.set_cluster(1);
        store.set_verified(false);
        fails(&store, "has not verified", 0).await;
        fixture.disk.unwritable.set("_cold", 0);
        fails(fixture.store(), "cannot commit an uploaded object", 1).await;
    });
}

#[test]
fn an_unreachable_object_is_compacted_in_a_later_round() {
    with_node(async |fixture| {
        fixture.create("dead", 1, OBJECT_BYTES / 2).await;
        let content = fixture.create("live", 1, OBJECT_BYTES / 3).await;
        let (round, view) = (fixture.round(), fixture.node.groups().view(GROUP));
        round.run(&mut Setbacks::default()).await.unwrap();
        fixture.call("DELETE", "dead", b"").await;
        let lens = || {
            view.objects()
                .values()
                .map(|row| (row.live, row.len))
                .collect::<Vec<_>>()
        };
        let live = content.len() as u64;
        let sparse = [(live, live + OBJECT_BYTES as u64 / 2)];
        until("most of the object is garbage", async || lens() == sparse).await;

        let options = Options {
            patience: Duration::ZERO,
            ..fixture.store().options.clone()
        };
        let store = &Arc::new(Store::new(fixture.backend.clone(), options));
        store.set_cluster(fixture.store().cluster().unwrap());
        fixture.backend.unreachable.set("/", 0);
        let mut failed = Setbacks::default();
        GroupRound { store, ..round }.compact(&mut failed).await;
        assert_eq!(lens(), sparse);
        fixture.backend.unreachable.clear();
        round.compact(&mut failed).await;
        assert_eq!(lens(), [(live, live)]);
        assert_eq!(fixture.call("GET", "live", b"").await, content);
    });
}

#[test]
fn the_audit_does_not_wait_for_the_end_of_a_long_deletion() {
    with_node(async |fixture| {
        for (stream, objects) in [("live", 1), ("large", 24)] {
            fixture.create(stream, objects, OBJECT_BYTES).await;
            while fixture.round().run(&mut Setbacks::default()).await.unwrap() {}
        }
        let (round, view) = (fixture.round(), fixture.node.groups().view(GROUP));
        fixture.call("DELETE", "large", b"").await;
        until("one object is referenced", async || view.objects().len() == 1).await;
        let mut collector = GarbageCollector::default();
        let mut take_turn = async || {
            rt::sleep(Duration::from_millis(200)).await;
            let collecting = collector.collect(round.service, round.store, GROUP, round.term, DELETION / 2);
            collecting.await.unwrap();
        };
        while fixture.stored_objects().await == 25 {
            take_turn().await;
        }
        let (live, _) = view.objects().pop_first().unwrap();
        round.store.delete(GROUP, live).await.unwrap();
        take_turn().await;
        assert!(round.store.audit(GROUP).objects.has_failed());
    });
}

#[test]
fn only_the_leader_of_the_term_finds_garbage() {
    with_node(async |fixture| {
        fixture.create("dead", 1, OBJECT_BYTES).await;
        let round = fixture.round();
        round.run(&mut Setbacks::default()).await.unwrap();
        fixture.call("DELETE", "dead", b"").await;
        let view = fixture.node.groups().view(GROUP);
        until("no object is referenced", async || view.objects().is_empty()).await;

        let (mut other, mut leader) = (GarbageCollector::default(), GarbageCollector::default());
        let collect = async |collector: &mut GarbageCollector, term| {
            collector
                .collect(round.service, round.store, GROUP, term, DELETION)
                .await
        };
        let dead_objects = || round.store.report(GROUP).map_or(0, |report| report.dead_objects);
        until("the duties are assigned", async || {
            let states = fixture.node.groups().duties().states(rt::Instant::now());
            states
                .iter()
                .any(|it| (it.duty, it.group) == (Duty::Audit, Some(GROUP)))
        })
        .await;
        let error = collect(&mut other, round.term + 1).await.unwrap_err();
        assert_eq!(fixture.duty(Duty::Audit).blocker.unwrap().0, error.to_string());
        assert_eq!(dead_objects(), 0);
        collect(&mut leader, round.term).await.unwrap();
        assert_eq!(dead_objects(), 1);
    });
}

#[test]
fn nothing_is_uploaded_while_a_member_has_no_bucket() {
    within(async {
        let (mut configs, nodes) = (configs(|_| {}), [(); 3].map(|()| environment()));
        let mut cluster = start_all(&configs, &nodes).await;
        until_all_ready(&cluster).await;
        let stream = stream_in_group(&cluster[0].node, "log");
        assert_eq!(cluster[0].call("PUT", &stream, &TEXT, b"data").await.status(), 201);

        // The first step of a rolling restart that adds a bucket.
        cluster.remove(0).node.shutdown(Duration::ZERO).await;
        use_bucket(&mut configs[0]);
        cluster.insert(0, Server::start(configs[0].clone(), nodes[0].clone()).await);
        let service = cluster[0].node.service();
        let view = service.groups.view(GROUP);
        let streams = || view.streams_to_tier(u64::MAX, EVERYTHING, 1).unwrap();
        until("it is applied", async || !streams().is_empty()).await;
        until("it is connected", async || service.leaders.reachable().len() == 3).await;
        let (incarnation, mut builder) = (streams()[0], ObjectBuilder::default());
        let run = view.hot_chunks(incarnation, u64::MAX).unwrap();
        builder.add(incarnation, &run, view.run_bytes(incarnation, &run).await.unwrap());

        let round = GroupRound {
            service,
            store: service.cold.as_ref().unwrap(),
            group: GROUP,
            term: service.groups.leading_term(GROUP).unwrap_or_default(),
        };
        let error = round.upload(builder).await.unwrap_err().to_string();
        assert!(error.contains("runs without an S3 bucket"), "{error}");
        assert_eq!(round.store.objects_of(GROUP).await.unwrap().len(), 0);
        end(cluster).await;
    });
}
