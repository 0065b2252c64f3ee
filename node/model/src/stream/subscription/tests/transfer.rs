//! The links of streams that a transfer writes.

use super::*;
use crate::stream::versioned;

const PATH: &str = "a/1";

impl Cluster {
    fn step_in(&mut self, round: u64, step: LinkStep) -> SubscriptionOutcome {
        self.act(Action::Control(ControlAction::Transfer {
            incarnation: self.row().incarnation,
            wanted: Transfers { round, fence_offset: 2 },
            steps: vec![(name(PATH), step), (name("other/1"), step)],
        }))
    }

    fn step_link(&mut self, step: LinkStep) {
        assert_eq!(
            self.step_in(self.row().transfers().round, step),
            SubscriptionOutcome::Done
        );
    }

    fn copied(&self, acked: u64) -> CopiedCursor {
        CopiedCursor {
            current: self.streams.current(&name(PATH)).expect("it exists"),
            acked: Offset(acked),
            close: None,
        }
    }
}

#[test]
fn a_suspended_link_outlasts_its_stream_and_is_released_once() {
    for create in [pull(Some("a/*"), &[]), pull(None, &[PATH])] {
        let mut cluster = Cluster::controlled(create, &[]);
        cluster.step_link(LinkStep::Suspend);
        cluster.append(PATH, 4);
        cluster.streams.delete(PATH);
        cluster.drain();
        cluster.append(PATH, 9);
        cluster.step_link(LinkStep::Cancel);
        cluster.operate(Operation::Retry(vec![name(PATH)]));
        assert!(cluster.progress(PATH).is_parked());
        assert_eq!(
            cluster.act(cluster.claim_action("w")),
            SubscriptionOutcome::NoPendingWork
        );
        for acked in [5, 7] {
            cluster.step_link(LinkStep::Release(Some(cluster.copied(acked))));
            assert_eq!(cluster.cursor(PATH), Some((5, 9)));
        }
        let delayed = cluster.step_in(0, LinkStep::Suspend);
        assert_eq!(delayed, SubscriptionOutcome::Refused(SubscriptionRefusal::Fenced));
        assert_eq!(cluster.claim().streams[0].acked, Offset(5));
        assert_eq!((cluster.row().links, cluster.row().fence_epoch(1 << 32)), (1, 3));
    }
}

#[test]
fn only_set_moves_a_cursor_backwards_and_none_passes_the_tail() {
    let mut cluster = Cluster::controlled(pull(Some("a/*"), &[]), &[]);
    cluster.step_link(LinkStep::Suspend);
    cluster.step_link(LinkStep::Cancel);
    assert_eq!(cluster.link_row(PATH), None);
    cluster.append(PATH, 9);
    for acked in [100, 2] {
        cluster.step_link(LinkStep::Suspend);
        cluster.step_link(LinkStep::Release(Some(cluster.copied(acked))));
        assert_eq!(cluster.cursor(PATH), Some((9, 9)));
    }
    cluster.step_link(LinkStep::Set(cluster.copied(2)));
    assert_eq!(cluster.cursor(PATH), Some((2, 9)));
    cluster.step_link(LinkStep::Suspend);
    cluster.seek(PATH, 3);
    assert_eq!(cluster.claim().streams[0].acked, Offset(3));
}

#[test]
fn transfers_keep_their_format() {
    let cursor = CopiedCursor {
        current: StreamTail {
            incarnation: 5,
            tail: Offset(7),
        },
        acked: Offset(6),
        close: Some(Close::Acknowledged),
    };
    let steps = [
        LinkStep::Suspend,
        LinkStep::Cancel,
        LinkStep::Release(Some(cursor)),
        LinkStep::Set(cursor),
    ];
    let transfer = ControlAction::Transfer {
        incarnation: 9,
        wanted: Transfers {
            round: 3,
            fence_offset: 4,
        },
        steps: Vec::new(),
    };
    assert_eq!(
        versioned::encode(1, &(&transfer, steps)),
        [1, 8, 9, 3, 4, 0, 0, 1, 2, 1, 5, 7, 6, 1, 1, 3, 5, 7, 6, 1, 1]
    );

    let mut cluster = Cluster::default();
    let create = ControlAction::CreatePaused(
        pull(Some("a/*"), &[]),
        PoolLimits::default(),
        Origin::default(),
        Triggers::default(),
    );
    assert_eq!(versioned::encode(1, &create)[1], 9);
    cluster.act(Action::Control(create));
    cluster.step_link(LinkStep::Suspend);
    let control = cluster.row().control.expect("upgraded");
    assert_eq!(versioned::encode(1, &control), [1, 0, 0, 0, 1, 0, 0, 0, 2, 0, 0, 2, 0]);
}
