//! Subscriptions at log format 10: which failures count, closes, and existing data.

use super::pool::limits;
use super::*;

impl Cluster {
    /// A pool of four that parks at the first failure, with all triggers and four pending bytes in each stream.
    pub(super) fn controlled(create: CreateSubscription, paths: &[&str]) -> Self {
        let mut cluster = Self::default();
        cluster.act(Action::Control(ControlAction::Create {
            create,
            limits: limits(4, None, Some(1)),
            origin: Origin::default(),
            triggers: Triggers {
                existing_data: true,
                closes: true,
                skips_inherited: false,
            },
        }));
        cluster.settle();
        paths.iter().for_each(|path| cluster.append(path, 4));
        cluster
    }

    pub(super) fn close(&mut self, path: &str) {
        let (group, stream) = (&mut self.streams, name(path));
        let end = group.current(&stream).expect("it exists");
        let mut writes = RowWrites::default();
        group.index += 1;
        Transaction::new(
            &group.stored,
            &mut group.catalog,
            &mut writes,
            group.index,
            group.now_ms,
        )
        .stream_closed(&stream, end, group.stored.fork_offset(Some(end)))
        .expect("readable");
        group.stored.closed.insert(end.incarnation);
        group.store(writes);
    }

    fn lapse(&mut self, wake: &WakeView, is_interrupted: bool) {
        let generation = wake.claims.generation;
        let lease = self.home.view().lease(&self.row(), generation).expect("readable");
        let timer_index = lease.expect("in flight").timer_index;
        self.act(Action::Control(ControlAction::Lapse {
            generation,
            timer_index,
            is_interrupted,
        }));
    }

    fn time_out(&mut self, wake: &WakeView) {
        let generation = wake.claims.generation;
        let lease = self.home.view().lease(&self.row(), generation).expect("readable");
        let timer_index = lease.expect("in flight").timer_index;
        let action = Action::Control(ControlAction::TimeOut {
            generation,
            timer_index,
        });
        self.act(action);
    }

    fn parked(&self) -> u64 {
        self.home.catalog.parked_links()
    }
}

fn path(wake: &WakeView) -> String {
    wake.streams[0].stream.path()
}

#[test]
fn an_expiry_counts_unless_the_cluster_or_an_access_token_explains_it() {
    for (is_interrupted, is_denied, reason) in [
        (false, false, EndReason::Expired),
        (true, false, EndReason::Interrupted),
        (false, true, EndReason::Revoked),
    ] {
        let mut cluster = Cluster::controlled(pull(Some("*"), &[]), &["a"]);
        let wake = cluster.claim();
        if is_denied {
            cluster.act(Action::Control(ControlAction::Deny {
                claims: wake.claims,
                is_final: false,
            }));
        }
        cluster.wait(LEASE_MS);
        assert_eq!(
            cluster.act(cluster.claim_action("other")),
            Refused(SubscriptionRefusal::Expiring)
        );
        cluster.lapse(&wake, is_interrupted);
        let progress = cluster.progress("a");
        assert_eq!(progress.failures.map(|failures| failures.last_ending), Some(reason));
        assert_eq!(progress.is_parked(), reason == EndReason::Expired);
        assert!(cluster.row().is_failing());
    }
}

#[test]
fn only_the_stream_that_crashes_its_worker_is_parked() {
    let paths = ["a", "b", "c", "d"];
    for poison in paths {
        let mut cluster = Cluster::controlled(pull(Some("*"), &[]), &paths);
        for _ in 0..6 {
            let mut wakes = Vec::new();
            while let SubscriptionOutcome::Wake(wake) = cluster.act(cluster.claim_action("worker")) {
                wakes.push(*wake);
            }
            let crashes = wakes.iter().any(|wake| path(wake) == poison);
            for wake in &wakes {
                match crashes {
                    true => cluster.lapse(wake, false),
                    false => drop(cluster.ack(wake, &[(&path(wake), 4)], true)),
                }
            }
            cluster.wait(2 * BACKOFF_MS_MAX);
        }
        assert!(cluster.progress(poison).is_parked());
        assert_eq!(cluster.row().pending_links, 1);
    }
}

#[test]
fn a_lost_webhook_counts_only_while_the_receiver_serves_other_streams() {
    for (hangs, is_outage) in [(false, false), (false, true), (true, false), (true, true)] {
        let mut cluster = Cluster::controlled(webhook("*"), &["bad"]);
        for _ in 0..6 {
            cluster.append("good", 4);
            while let Some(wake) = cluster.post() {
                match is_outage || path(&wake) == "bad" {
                    true if hangs => cluster.time_out(&wake),
                    true => cluster.reject(&wake, Cause::Gateway),
                    false => cluster.accept(&wake),
                }
            }
            cluster.wait(2 * BACKOFF_MS_MAX);
        }
        assert_eq!(cluster.parked(), u64::from(!is_outage), "hangs: {hangs}");
    }
}

#[test]
fn a_frozen_receiver_parks_its_only_stream_only_in_entries_of_log_format_10() {
    let mut cluster = Cluster::controlled(webhook("*"), &["a"]);
    for _ in 0..6 {
        let wake = cluster.post().expect("a wake");
        cluster.time_out(&wake);
        cluster.wait(2 * BACKOFF_MS_MAX);
    }
    let wake = cluster.post().expect("it is not parked");
    cluster.lapse(&wake, false);
    assert_eq!(cluster.parked(), 1);
}

#[test]
fn a_close_survives_an_earlier_receipt_and_is_acknowledged_once() {
    let mut cluster = Cluster::controlled(webhook("*"), &[]);
    cluster.streams.append("a", 4);
    let append = cluster.outbox();
    cluster.close("a");
    cluster.notify(&append);
    cluster.clear(&append);
    let close = cluster.outbox();
    for is_closed in [false, true] {
        let wake = cluster.post().expect("a wake");
        assert_eq!(wake.streams[0].is_closed(), is_closed);
        cluster.notify(&close);
        cluster.accept(&wake);
    }
    cluster.drain();
    assert_eq!(cluster.row().pending_links, 0);
    for (offset, close) in [(0, Close::Pending), (4, Close::Acknowledged)] {
        cluster.seek("a", offset);
        assert_eq!(cluster.link_row("a").and_then(|link| link.close), Some(close));
    }
    cluster.streams.delete("a");
    cluster.append("a", 1);
    assert!(!cluster.post().expect("a wake").streams[0].is_closed());
}

#[test]
fn a_backfill_keeps_cursors_and_ignores_an_obsolete_page() {
    let mut cluster = Cluster::controlled(webhook("*"), &["a"]);
    let wake = cluster.post().expect("a wake");
    cluster.accept(&wake);
    let observed = |path| Observation {
        stream: name(path),
        incarnation: wake.streams[0].incarnation,
        tail: Some(Offset(4)),
        is_closed: false,
        inherited: None,
    };
    for paths in [["a", "b"], ["a", "c"]] {
        cluster.act(Action::Control(ControlAction::Backfill {
            incarnation: cluster.row().incarnation,
            from: Backfill::default(),
            observed: paths.map(observed).into(),
            next: None,
        }));
    }
    assert_eq!(
        ["a", "b", "c"].map(|path| cluster.cursor(path)),
        [Some((4, 4)), Some((0, 4)), None]
    );
}
