//! Settings that differ between nodes, as those of the classes "local" and "rolling" may.
//!
//! Checks derive their limits from the shared configuration. So a node deviates from it only in the direction in which
//! these limits still hold, and not in a setting from which clients predict a response.

use std::time::Duration;

use net::rng::RngStream;
use node::config::{Config, WriteRouting};
use rand::RngExt;

/// Changes each setting with a chance of one in three.
pub(super) fn mix(config: &mut Config, rng: &mut RngStream) {
    macro_rules! draw {
        ($($section:ident.$name:ident = |$shared:pat_param| $own:expr;)*) => {$(
            if rng.random_ratio(1, 3) {
                let $shared = config.$section.$name;
                config.$section.$name = $own;
            }
        )*};
    }
    let ms = Duration::from_millis;
    draw! {
        // Timers are shorter, so that no deadline passes.
        raft.heartbeat = |time| time * 3 / 4;
        raft.election_max = |time| (time + config.raft.election_min) / 2;
        raft.lease = |time| time * rng.random_range(0..2) / 2;
        http.sse_heartbeat = |time| (time / 2).max(ms(100));
        index.flush_interval = |time| (time / 3).max(ms(100));
        journal.join_after = |time| (time / 4).max(ms(10));
        cold.every = |time| (time / 2).max(ms(50));
        cold.sweep_every = |time| (time / 2).max(ms(100));
        cold.record_every = |time| time / 2;
        cold.hedge_after = |time| (time / 4).max(ms(10));
        // Garbage must stay for the shared period.
        cold.grace = |time| time * 3 / 2;
        // Logs and caches are smaller, so that nothing counts as a leak.
        raft.keep_entries = |count| count / 2;
        raft.snapshot_entries = |count| (count / 2).max(config.raft.keep_entries).max(10);
        raft.keep_bytes = |bytes| bytes / 4;
        cache.tail = |bytes| bytes * rng.random_range(0..2) / 4;
        cold.cache = |bytes| bytes / 4;
        // Steps are larger, so that no request or transfer takes longer.
        raft.batch_entries = |count| (count * 4).min(1000);
        raft.appends_in_flight = |count| (count * 4).min(64);
        raft.snapshot_chunk = |bytes| bytes * 3;
        http.snapshot_part = |bytes| bytes * 3 / 2;
        http.h2_window = |bytes| bytes * 2;
        journal.segment = |bytes| bytes * 3 / 2;
        journal.queue = |bytes| bytes * 2;
        journal.scrub_rate = |bytes| bytes * 4;
        journal.join_min = |count| count * 2;
        cache.streams = |count| count * 4;
        cold.object = |bytes| bytes * 2;
        cold.block = |bytes| bytes * 2;
        cold.read_ahead = |count| (count * 2).min(64);
        cold.disk_cache = |bytes| if bytes == 0 { 256 << 10 } else { bytes * 2 };
        subscriptions.max_deliveries = |count| count * 2;
        subscriptions.max_deliveries_per_host = |count| count * 2;
        // A request needs no more than it does on other nodes.
        cold.reference = |_| 0;
        http.write_routing = |_| WriteRouting::Forward;
    }
}
