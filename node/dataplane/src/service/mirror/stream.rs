//! The task that mirrors one stream, until the local replica can serve its readers or it has none.

use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use net::rt::{self, Either};
use node_model::ids::GroupId;

use super::{
    Mirrors, STALE_TIMEOUT,
    upstream::Upstream,
    wire::{Request, StreamNews, Subject},
};
use crate::service::waiters::{Feed, Waiter};

/// How long a mirror outlives its last reader, so that it spans the gap between two long-polls.
const LINGER: Duration = Duration::from_secs(2);

/// The pause before each call while there is a local replica. Responses raise the read floor, which it might otherwise never reach.
const HANDOVER: Duration = Duration::from_millis(100);

impl Mirrors {
    /// Starts to mirror the stream of a reader. Returns `false` if it is mirrored already.
    pub(super) fn mirror_stream(self: &Arc<Self>, waiter: &Waiter, group: GroupId) -> bool {
        let Some(feed) = waiter.start_feed(self.floor(group)) else {
            return false;
        };
        let mirrors = self.clone();
        drop(rt::spawn("mirror a stream", async move {
            mirrors.streams.fetch_add(1, Ordering::Relaxed);
            let unneeded = rt::race(mirrors.unused(&feed), mirrors.locally_readable(group));
            rt::race(mirrors.feed(&feed), rt::race(unneeded, feed.shutdown())).await;
            mirrors.streams.fetch_sub(1, Ordering::Relaxed);
        }));
        true
    }

    /// Keeps the mirror current until it is dropped.
    async fn feed(&self, feed: &Feed) {
        let group = feed.group();
        let groups = &self.leaders.groups;
        let mut upstream = Upstream::new(self, group);
        // The applied entries and the position in the mirror.
        let mut last = None;
        loop {
            if groups.is_local(group) {
                rt::sleep(HANDOVER).await;
            }
            let (applied_next, known) = last.unwrap_or((0, None));
            let minimum = feed.wanted().max(applied_next);
            let holds = last.is_some() && minimum == applied_next;
            let stream = feed.stream().clone();
            let subject = Subject::Stream { stream, known, holds };
            let request = Request { minimum, subject };
            let call = upstream.call(&request, StreamNews::decode);
            // A reader may know an incarnation that was created and deleted between two calls, which no response would show.
            let news = if holds {
                match rt::race(call, feed.wanted_beyond(minimum)).await {
                    Either::Left(news) => news,
                    Either::Right(()) => None,
                }
            } else {
                call.await
            };
            let Some(StreamNews { observed_row, runs }) = news else {
                continue;
            };
            // Both before the readers wake: they fetch the bytes of this row.
            groups.raise_read_floor(group, observed_row.applied_next);
            if let Some(row) = &observed_row.row {
                let view = groups.view(group);
                for run in runs {
                    view.cache_run(row.incarnation, run.from, run.bytes, run.time_ms);
                }
            }
            last = Some((observed_row.applied_next, observed_row.position()));
            feed.publish(observed_row);
        }
    }

    /// Waits until the mirror has had no reader for a while. Beyond `http.max_waiters` mirrors, none lingers.
    async fn unused(&self, feed: &Feed) {
        loop {
            let arrivals = feed.arrivals();
            feed.deserted().await;
            if self.streams.load(Ordering::Relaxed) as u64 > self.leaders.config.http.max_waiters {
                return;
            }
            rt::sleep(LINGER).await;
            if feed.arrivals() == arrivals {
                return;
            }
        }
    }

    /// Waits until this node has a replica that has applied the read floor.
    async fn locally_readable(&self, group: GroupId) {
        let groups = &self.leaders.groups;
        loop {
            let epoch = groups.local_epoch(group);
            if epoch.is_none() {
                groups.local_epoch_changed(group, epoch).await;
                continue;
            }
            let floor = groups.read_floor(group);
            if groups.view(group).applied_next() >= floor {
                return;
            }
            let applied = groups.wait_applied(group, floor - 1);
            if let Either::Left(Err(_)) = rt::race(applied, groups.local_epoch_changed(group, epoch)).await {
                rt::sleep(STALE_TIMEOUT).await;
            }
        }
    }
}
