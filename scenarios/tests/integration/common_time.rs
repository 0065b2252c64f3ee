//! A restore of the latest backup brings all groups to one time.

use std::time::Duration;

use scenarios::actor::request;
use scenarios::directed::DirectedTest;
use sim::cluster::Shape;

/// Each stream is created after the one before, in any group. So those that come back must be the first ones.
#[test]
fn a_restored_write_has_all_that_preceded_it() {
    for seed in 0..4 {
        let test = DirectedTest::seed(seed)
            .shaped(Shape::of(3, 3).with_cold())
            .set(|shape| {
                shape.config.cold.record_every = Duration::from_secs(2);
            });
        test.run(move |t| async move {
            t.pass_ms(10_000).await;
            let count = 60 + 7 * seed;
            for number in 0..count {
                t.succeed(0, request(&format!("PUT /v1/stream/s{number}"), &[], "x"))
                    .await;
                t.pass_ms(100).await;
            }
            t.lose_all_at_once_and_restore().await;
            let mut restored = Vec::new();
            for number in 0..count {
                let status = t
                    .status(0, request(&format!("HEAD /v1/stream/s{number}"), &[], ""))
                    .await;
                restored.extend((status == Some(200)).then_some(number));
            }
            assert_eq!(restored, Vec::from_iter(0..restored.len() as u64));
            assert!(
                restored.len() as u64 + 30 >= count,
                "more than a round is lost: {restored:?}"
            );
        });
    }
}
