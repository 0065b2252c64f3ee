//! The kind of state of every stored field.
//!
//! Each entry expands to an exhaustive pattern, so a new field, variant, index key or system stream does not compile
//! until it is listed here. Give it the [`Kind`] whose row is true of it, and extend that kind's probe in the tests; or
//! add a row. These have no kind:
//!
//! - `nested`: its type is listed itself, and has fields of several kinds.
//! - `derived`: a key, counter or location that follows from other state, and that each cluster maintains itself.
//! - `request`: the progress of an unfinished request. No request outlives any of the operations.

use node_model::stream::{
    self, StreamName,
    subscription::{self as sub, SubscriptionRow},
};
use node_raftstore::keys::{Chunk, Key};

use super::Kind;

macro_rules! stored {
    ($( $shape:tt $($type:ident)::+ { $( $($name:ident),+ => $kind:ident; )+ } )*) => {
        $( stored!(@exhaustive $shape [$($type)::+] $($($name)+)+); )*

        const TYPES: &[(&str, &[(&str, Option<Kind>)])] = &[
            $( (stringify!($($type)::+), &[$($( (stringify!($name), stored!(@kind $kind)), )+)+]), )*
        ];
    };
    (@exhaustive struct [$($type:tt)+] $($field:ident)+) => {
        const _: fn($($type)+) = |$($type)+ { $($field: _),+ }| ();
    };
    (@exhaustive enum [$($type:tt)+] $($variant:ident)+) => {
        const _: fn($($type)+) = |value| {
            use $($type)+ as Stored;
            match value {
                $(Stored::$variant { .. })|+ => {}
            }
        };
    };
    (@kind nested) => { None };
    (@kind derived) => { None };
    (@kind request) => { None };
    (@kind $kind:ident) => { Some(Kind::$kind) };
}

stored! {
    enum Key {
        Stream, Chunk, Bucket, History, Subscription => nested;
        Producer => Producers;
        ForkIntent, Reference => Forks;
        Version, Applied, Generation, Membership, Released, Copied => derived;
        SegmentLive, Garbage, Deadline, Hot, Object => derived;
        BucketCount, Buckets => derived;
        Blob, Deleting, Sealed, LastDeletion => request;
    }
    struct Chunk {
        len => Data;
        ends, cuts => AppendBoundaries;
        times => CommitTimes;
        location, crc32c, checksums => derived;
    }
    struct stream::StreamRow {
        content_type, json_mode, earliest, tail => Data;
        created_ms, written_ms, marks => CommitTimes;
        closed => Closure;
        producers => Producers;
        last_seq => StreamSeq;
        snapshot => Snapshots;
        retention => RetentionPolicy;
        lifetime => Timeouts;
        last_used_ms => TtlCountdown;
        incarnation => Incarnations;
        base, refs, is_tombstone => Forks;
        lifecycle, origin => nested;
        deadline_key_ms => derived;
    }
    struct stream::Lifecycle {
        close_reason => Closure;
        cohorts => Producers;
        had_snapshot => Snapshots;
        idle_timeout_s => Timeouts;
        kept_alive_ms => IdleCountdown;
        created_by, closed_by => request;
    }
    struct stream::copy::Origin {
        source, status, used_ms, end => CopyOrigins;
        created_ms => CommitTimes;
    }
    enum stream::Lifetime { Forever, Ttl, ExpiresAt => Timeouts; }
    struct stream::Retention { age_ms, bytes => RetentionPolicy; }
    struct stream::Mark { end, first_ms, last_ms => CommitTimes; }
    struct stream::Closing { by => Producers; }
    struct stream::ProducerState {
        epoch, seq, next, closed, transient => Producers;
        used_ms => derived;
    }
    struct stream::TransientState {
        earlier => Producers;
        cohort => derived;
    }
    struct stream::Cohorts {
        forgotten_ms => Producers;
        rows, previous_full_ms => derived;
    }
    struct stream::SnapshotRef {
        offset, len, content_type, digest => Snapshots;
        published_ms => SnapshotTimes;
        blob => derived;
    }
    struct stream::BlobRow { stream, incarnation, len, begun_ms => request; }
    struct stream::ForkBase {
        source, incarnation, offset, fork_offset, sub, token, reference_index, depth, has_own_lifetime => Forks;
    }
    struct stream::ForkIntent { fork, source, incarnation, release_pending => Forks; }
    struct stream::Reference { source, fork, reference_index, earliest, confirmed, ranges => Forks; }
    struct stream::BucketRow {
        retention => Buckets;
        created_ms => Provenance;
        deleting => request;
    }
    struct stream::History {
        restores => Incarnations;
        times_since_ms => derived;
    }
    struct sub::Subscription {
        id, config => Subscriptions;
        secret, generation, wake, attempts, next_attempt_ms, last_error => Wakes;
        pool, control => nested;
        config_hash, base_url, created_ms => Provenance;
        incarnation, timer_index, queue_head => derived;
        links, explicit_links, pending_links, pending_bytes => derived;
        phase, exceeded, unsettled, purged => request;
    }
    struct sub::Config { delivery, pattern, lease_ttl_ms, description => Subscriptions; }
    struct sub::PoolLimits { concurrency, max_streams, max_attempts => Subscriptions; }
    struct sub::Triggers { existing_data, closes, skips_inherited => Subscriptions; }
    struct sub::Pool {
        limits => Subscriptions;
        leases, is_exclusive, wake_size, failed_wakes, unexplained, announcements, paused_until_ms => Wakes;
        origin, original => Provenance;
        since_ms, queues, failing_links, parked_links => derived;
    }
    struct sub::Origin { is_direct, owner => Provenance; }
    struct sub::Control {
        triggers => Subscriptions;
        is_paused => Running;
        last_ending, answered_index, lost_index, isolated, denied => Wakes;
        backfill, transfers => derived;
    }
    struct sub::Transfers { round, fence_offset => derived; }
    struct sub::Link {
        explicit => Subscriptions;
        acked, close => Positions;
        progress => nested;
        id, stream, incarnation, is_missing, tail, since_index, queued => derived;
    }
    struct sub::Progress {
        attempts, last_error, retry_ms, failures, wake_size => FailedAttempts;
        since_ms, mark => derived;
    }
    struct sub::Failures { excused, ambiguous, last_index, last_ending => FailedAttempts; }
    struct sub::Lease { id, generation, wake, is_exclusive, has_progress, timer_index, streams, first, provisional => Wakes; }
    struct sub::Wake { id, issued_ms, is_delivered, holder, lease_deadline_ms, snapshot_index => Wakes; }
    struct sub::Registration { id, target, version, state => derived; }
    struct sub::Watch {
        subscription, target, version, excluded, index, installed_ms, is_confirmed, start => derived;
        reports_closes, triggers => derived;
    }
    struct sub::Change { subscription, stream, incarnation, from, version, index, since_ms => derived; }
    enum SubscriptionRow {
        Subscription, Link => nested;
        Snapshot, Lease, Listing, Hold => Wakes;
        Registration, Pending, Place, Watch, Change, Closure => derived;
    }
}

/// The variants of [`sub::Delivery`] hold settings, whereas those of the enums above hold only keys and listed types.
const _: fn(sub::Delivery) = |delivery| match delivery {
    sub::Delivery::Webhook { url: _ } | sub::Delivery::PullWake { wake_stream: _ } => {}
};

/// The names of the fields, variants and system streams that hold a kind of state.
#[must_use]
pub fn stored_fields(kind: Kind) -> Vec<String> {
    let [roster, keys, revocations, erasure] = StreamName::registers();
    let registers = [
        (roster, Kind::ClusterId),
        (keys, Kind::WebhookKeys),
        (revocations, Kind::Revocations),
        (erasure, Kind::Erasure),
    ];
    let mut names = Vec::new();
    for (owner, fields) in TYPES {
        let fields = fields.iter().filter(|(_, of)| *of == Some(kind));
        names.extend(fields.map(|(field, _)| format!("{owner}::{field}")));
    }
    names.extend(
        registers
            .iter()
            .filter(|(_, of)| *of == kind)
            .map(|(stream, _)| stream.path()),
    );
    names
}
