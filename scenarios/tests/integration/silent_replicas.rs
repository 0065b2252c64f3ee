//! A node without a replica does not wait for one that is silent. All times are simulated.

use std::time::Duration;

use net::rt::Instant;
use scenarios::directed::{DirectedTest, TestCluster};
use sim::cluster::{Placement, Shape, access};
use sim::fault::Fault;

/// Far below the time after which a silent connection is closed.
const PROMPT: Duration = Duration::from_millis(500);

/// Three storage nodes, and an edge node in the zone of each. All appends are under a quota.
fn with_edge_nodes() -> DirectedTest {
    DirectedTest::seed(0x51_1e47).set(|shape| {
        *shape = Shape::of(6, 1);
        shape.placement = Placement {
            edges: 3,
            zones: 3,
            ..Placement::default()
        };
        shape.config.access.rules = Some(access::rules());
    })
}

/// Freezes a follower, and returns the edge node that prefers it.
fn freeze_follower(t: &TestCluster) -> usize {
    let follower = (t.leader() + 1) % 3;
    t.inject(Fault::Freeze(t.at(follower)));
    follower + 3
}

#[test]
fn a_read_asks_the_next_replica() {
    with_edge_nodes().run(|t| async move {
        let log = t.create("log").await;
        let stored = t.stores(t.leader(), &log).await;
        let edge = freeze_follower(&t);
        let began = Instant::now();
        for _ in 0..10 {
            assert_eq!(t.read(edge, &log).await, Ok(vec![stored]));
        }
        assert!(began.elapsed() < PROMPT, "{:?}", began.elapsed());
    });
}

#[test]
fn the_first_count_of_a_quota_asks_the_next_replica() {
    with_edge_nodes().run(|t| async move {
        let log = t.create("log").await;
        let edge = freeze_follower(&t);
        let began = Instant::now();
        t.stores(edge, &log).await;
        assert!(began.elapsed() < PROMPT, "{:?}", began.elapsed());
    });
}
