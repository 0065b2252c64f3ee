//! The links of streams that a transfer writes.

use super::*;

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
