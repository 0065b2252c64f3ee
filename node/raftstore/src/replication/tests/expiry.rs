//! Expiry of streams, and TTL renewals.

use node_model::ids::GroupId;
use node_model::stream::RenewTtl;

use super::one_node::single_node;
use super::*;
use crate::keys::Key;

/// Deadlines that stay in the index after a proposal must not delay others.
#[test]
fn stuck_deadlines_do_not_delay_other_streams() {
    run(async {
        let (_node, groups) = single_node().await;
        let generation = groups.view(GroupId(0)).machine.state().generation();
        let mut batch = Batch::default();
        // More than twice as many as are proposed at once, and all of them are due earlier.
        for number in 1..=130 {
            let stuck = name(&format!("stuck-{number}"));
            batch.put(
                Key::deadline(GroupId(0), generation, number, &stuck).encode(),
                Bytes::new(),
            );
        }
        groups.view(GroupId(0)).machine.write_rows(batch);
        // It expires at the time that the clock of these tests shows.
        let over = create_for("over", Lifetime::ExpiresAt { ms: 1_000 }, b"x");
        must_store(&groups, GroupId(0), over).await;
        until("the stream behind them has expired", || {
            groups.view(GroupId(0)).row(&name("over")).unwrap().is_none()
        })
        .await;
        groups.shutdown().await;
    });
}

#[test]
fn a_ttl_renewal_does_not_notify_the_observer() {
    run(async {
        let (node, groups) = single_node().await;
        let notified = || std::mem::take(&mut *node.observer.0.lock().unwrap()).len();
        let sliding = create_for("a", Lifetime::Ttl { ms: 60_000 }, b"");
        must_store(&groups, GroupId(0), sliding).await;
        assert_eq!(notified(), 1);
        let row = groups.view(GroupId(0)).row(&name("a")).unwrap().unwrap();
        for later in 1..=20 {
            let renew = Command::new(
                name("a"),
                Op::RenewTtl(RenewTtl {
                    incarnation: row.incarnation,
                }),
                Bytes::new(),
            );
            // The time advances, so that each renewal is a newer one.
            let noted = groups
                .group(GroupId(0))
                .propose(renew, 1_000 + later * 10_000, soon())
                .await;
            assert!(
                matches!(noted, Ok(Outcome::Alive { last_used_ms, .. }) if last_used_ms == 1_000 + later * 10_000),
                "{noted:?}"
            );
        }
        assert_eq!(notified(), 0);
        let row = groups.view(GroupId(0)).row(&name("a")).unwrap().unwrap();
        let below = Offset(1);
        for (change, expected) in [
            (append("a", b"more"), 1),
            (append_by("b", b"no such stream", None), 0),
            (trim("a", row.incarnation, below), 1),
            (trim("a", row.incarnation, below), 0),
            (delete("a"), 1),
            (create("a", b""), 1),
            (create("a", b""), 0),
        ] {
            let outcome = groups.propose(GroupId(0), change.clone(), soon()).await;
            assert_eq!(notified(), expected, "{change:?}: {outcome:?}");
        }
        groups.shutdown().await;
    });
}
