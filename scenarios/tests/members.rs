//! Directed tests of changes of members.
#![cfg(feature = "sim")]

use scenarios::directed::DirectedTest;
use sim::cluster::Shape;
use sim::fault::{Fault, Target};

/// Neither of the lost members can say that it reads the format that a replacement needs.
#[test]
fn two_disks_that_are_lost_before_an_upgrade_are_replaced() {
    let shape = |shape: &mut Shape| {
        *shape = Shape::of(5, 1);
        shape.begins_old = true;
    };
    DirectedTest::seed(0x2d15c).set(shape).run(|t| async move {
        let log = t.create("log").await;
        let acked = [t.stores(t.leader(), &log).await];
        t.inject(Fault::OldIndex(Target::Everyone));
        t.inject(Fault::ReplaceDisk(Target::node(4)));
        t.inject(Fault::ReplaceDisk(Target::node(5)));
        t.heal().await;
        for node in 0..t.nodes() {
            assert_eq!(t.read(node, &log).await.expect("the cluster is healthy"), acked);
        }
    });
}
