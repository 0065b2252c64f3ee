//! Followers learn of a commit with the next entries, unless a request waits for it. All times are simulated.

use std::sync::Arc;
use std::time::Duration;

use net::rt::Instant;
use scenarios::directed::{DirectedTest, TestCluster};

/// Longer than a message and a sync take, and shorter than the delay of commits.
const PROMPT_MS: u64 = 25;

/// Longer than the delay of commits, and shorter than the interval of heartbeats, which carry commits too.
const DELAYED_MS: u64 = 80;

const APPENDS: usize = 20;

fn applied(t: &TestCluster, node: usize) -> Option<u64> {
    let status = t.node(node).expect("it runs").groups().status();
    status[0].applied.map(|id| id.index)
}

/// How many of [`APPENDS`] appends a follower has applied promptly. It must have applied each after the delay.
async fn applied_promptly(t: &TestCluster, follower: usize, log: &Arc<str>) -> usize {
    let mut count = 0;
    for _ in 0..APPENDS {
        t.stores(t.leader(), log).await;
        let committed = applied(t, t.leader());
        t.pass_ms(PROMPT_MS).await;
        count += usize::from(applied(t, follower) >= committed);
        t.pass_ms(DELAYED_MS - PROMPT_MS).await;
        assert!(applied(t, follower) >= committed, "the delay is not bounded");
    }
    count
}

fn followers(t: &TestCluster) -> [usize; 2] {
    [1, 2].map(|after| (t.leader() + after) % 3)
}

#[test]
fn only_a_follower_with_a_live_reader_is_told_at_once() {
    DirectedTest::seed(0xc0_3317).run(|t| async move {
        let log = t.create("log").await;
        let [watched, other] = followers(&t);
        let reader = t.begin_read(watched, "/v1/stream/log?offset=now&live=sse").await;

        assert_eq!(applied_promptly(&t, watched, &log).await, APPENDS);
        let prompt = applied_promptly(&t, other, &log).await;
        assert!(prompt < APPENDS / 2, "{prompt} commits were announced");

        drop(reader);
        t.pass_ms(30_000).await;
        let prompt = applied_promptly(&t, watched, &log).await;
        assert!(prompt < APPENDS / 2, "{prompt} commits were announced");
    });
}

#[test]
fn a_follower_with_recent_local_reads_is_told_at_once() {
    DirectedTest::seed(0xc0_3317).run(|t| async move {
        let log = t.create("log").await;
        let [follower, _] = followers(&t);
        t.pass_ms(1000).await;
        assert_eq!(t.read_locally(follower, &log).await, Ok(Vec::new()));
        assert_eq!(applied_promptly(&t, follower, &log).await, APPENDS);
    });
}

#[test]
fn a_linearizable_read_does_not_wait_for_the_delay() {
    DirectedTest::seed(0xc0_3317).run(|t| async move {
        let log = t.create("log").await;
        let [follower, _] = followers(&t);
        let mut stored = Vec::new();
        for _ in 0..APPENDS {
            stored.push(t.stores(t.leader(), &log).await);
            let began = Instant::now();
            assert_eq!(t.read(follower, &log).await.as_ref(), Ok(&stored));
            let took = began.elapsed();
            assert!(took < Duration::from_millis(PROMPT_MS), "{took:?}");
        }
    });
}

#[test]
fn a_follower_without_readers_applies_consecutive_appends_in_batches() {
    DirectedTest::seed(0xc0_3317).run(|t| async move {
        let log = t.create("log").await;
        let [follower, _] = followers(&t);
        let mut positions = Vec::new();
        for _ in 0..APPENDS {
            t.stores(t.leader(), &log).await;
            positions.push(applied(&t, follower));
        }
        positions.dedup();
        assert!((2..=APPENDS / 2).contains(&positions.len()), "{positions:?}");
        t.pass_ms(DELAYED_MS).await;
        assert_eq!(applied(&t, follower), applied(&t, t.leader()));
    });
}

#[test]
fn other_commands_are_announced_at_once() {
    DirectedTest::seed(0xc0_3317).run(|t| async move {
        for number in 0..APPENDS {
            t.create(&format!("log-{number}")).await;
            let committed = applied(&t, t.leader());
            t.pass_ms(PROMPT_MS).await;
            assert!(followers(&t).iter().all(|node| applied(&t, *node) >= committed));
        }
    });
}
