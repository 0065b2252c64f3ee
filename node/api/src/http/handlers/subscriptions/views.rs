//! The JSON of subscriptions and leases.

use node_controlplane::admin_api::{
    Extensible, SubscriptionPage, SubscriptionReport, SubscriptionStatus, SubscriptionType,
};
use node_model::stream::{
    IncarnationToken, PrintedOffset, StreamName,
    subscription::{Delivery, Lease, Link, Pattern, Phase, Progress, SnapshotEntry, Subscription},
};
use node_model::timestamp;
use node_subscriptions::{
    Status, Subscriptions,
    inspect::{Description, Listed},
    lease::Claimed,
};
use serde_json::{Value, json};

/// A subscription with a page of its streams.
pub(super) async fn identified(subscriptions: &Subscriptions, description: &Description) -> Value {
    let tokens = subscriptions.identify(&description.streams).await;
    subscription(subscriptions, description, &tokens)
}

/// The same, given the tokens for its offsets.
pub(super) fn subscription(
    subscriptions: &Subscriptions,
    description: &Description,
    tokens: &[Option<IncarnationToken>],
) -> Value {
    let tokens = tokens.iter().copied().chain(std::iter::repeat(None));
    let row = &description.row;
    let mut config = configuration(row);
    if row.config.is_webhook() {
        let jwks_url = format!("{}/v1/stream/__ds/jwks.json", subscriptions.base_url(row));
        config["webhook"]["signing"] = json!({ "alg": "ed25519", "kid": description.key_id, "jwks_url": jwks_url });
    }
    let mut view = without_nulls(json!({
        "id": row.id.as_str(),
        "subscription_id": row.id.as_str(),
        "type": kind(row),
        "pattern": config["pattern"],
        "streams": description.streams.iter().zip(tokens).map(link).collect::<Value>(),
    }));
    config["status"] = json!(delivery_status(row));
    config["description"] = json!(row.config.description);
    config["concurrency"] = json!(Some(row.limits().concurrency).filter(|concurrency| *concurrency > 1));
    extend(&mut view, config);
    with_cursor(view, description.next.as_ref().map(ToString::to_string))
}

/// The wakes and the backlog of a subscription.
pub(super) async fn status(subscriptions: &Subscriptions, status: Status) -> Value {
    let Status {
        mut row,
        leases,
        oldest,
        deferred,
        next,
    } = status;
    let now_ms = subscriptions.now_ms(&row.id);
    let config = configuration(&row);
    let entries: Vec<_> = oldest
        .iter()
        .chain(&deferred)
        .cloned()
        .map(SnapshotEntry::from)
        .collect();
    let mut tokens = subscriptions.identify(&entries).await.into_iter();
    let mut streams = |links: &[Link]| {
        let identified = links.iter().zip(&mut tokens);
        identified
            .map(|(link, token)| pending(link, token, now_ms))
            .collect::<Value>()
    };
    let details = json!({
        "description": row.config.description,
        "wake_size": row.pool.as_ref().map(|pool| pool.wake_size.min(pool.limits.streams_per_wake())),
        "last_ending": row.control.as_ref().and_then(|control| control.last_ending),
        "wakes": leases.iter().map(wake).collect::<Value>(),
        "oldest_streams": streams(&oldest),
        "deferred_streams": streams(&deferred),
    });
    row.wake = leases.into_iter().next().map(|lease| lease.wake);
    let mut view = json!({});
    for fields in [json!(report(row, now_ms)), config, details] {
        extend(&mut view, fields);
    }
    with_cursor(
        view,
        next.map(|(retry_ms, stream)| format!("{retry_ms}/{}", stream.path())),
    )
}

fn configuration(row: &Subscription) -> Value {
    let webhook = match &row.config.delivery {
        Delivery::Webhook { url } => Some(json!({ "url": url })),
        Delivery::PullWake { .. } => None,
    };
    json!({
        "pattern": row.config.pattern.as_ref().map(Pattern::as_str),
        "webhook": webhook,
        "wake_stream": row.config.wake_stream().map(StreamName::path),
        "lease_ttl_ms": row.config.lease_ttl_ms,
        "max_streams": row.limits().max_streams,
        "max_attempts": row.limits().max_attempts,
        "start": row.triggers().existing_data.then_some("earliest"),
        "wake_on_close": row.triggers().closes.then_some(true),
        "fork_start": row.triggers().skips_inherited.then_some("fork_offset"),
        "paused": row.is_paused().then_some(true),
        "created_at": timestamp::format(row.created_ms),
    })
}

/// Adds the fields of an object. The protocol omits absent ones.
fn extend(view: &mut Value, fields: Value) {
    if let (Value::Object(view), Value::Object(fields)) = (view, fields) {
        view.extend(fields.into_iter().filter(|(_, value)| !value.is_null()));
    }
}

fn without_nulls(fields: Value) -> Value {
    let mut view = json!({});
    extend(&mut view, fields);
    view
}

fn with_cursor(mut view: Value, next: Option<String>) -> Value {
    view["next_cursor"] = json!(next);
    view["has_more"] = next.is_some().into();
    view
}

fn link((entry, token): (&SnapshotEntry, Option<IncarnationToken>)) -> Value {
    json!({
        "path": entry.stream.path(),
        "link_type": if entry.is_explicit { "explicit" } else { "glob" },
        "acked_offset": PrintedOffset(entry.acked, token).to_string(),
    })
}

fn pending(link: &Link, token: Option<IncarnationToken>, now_ms: u64) -> Value {
    let progress = link.progress.as_ref();
    let failures = progress.and_then(|progress| progress.failures);
    let is_parked = progress.is_some_and(|progress| progress.is_parked());
    without_nulls(json!({
        "path": link.stream.path(),
        "acked_offset": PrintedOffset(link.acked, token).to_string(),
        "tail_offset": PrintedOffset(link.tail, token).to_string(),
        "pending_bytes": link.tail.0 - link.acked.0,
        "age_ms": progress.map(|progress| now_ms.saturating_sub(progress.since_ms)),
        "failed_attempts": progress.map_or(0, Progress::own_failures),
        "interruptions": failures.map(|failures| failures.excused),
        "last_ending": failures.map(|failures| failures.last_ending),
        "closed": link.close.map(|_| true),
        "last_error": progress.and_then(|progress| progress.last_error.as_ref()),
        "next_attempt_at_ms": progress.and_then(|progress| progress.retry_ms).filter(|_| !is_parked),
        "parked": is_parked,
    }))
}

fn wake(lease: &Lease) -> Value {
    without_nulls(json!({
        "generation": lease.generation,
        "worker": lease.worker(),
        "started_at_ms": lease.wake.issued_ms,
        "lease_expires_at_ms": lease.wake.lease_deadline_ms,
        "streams": lease.streams,
        "first_stream": lease.first.as_ref().map(StreamName::path),
    }))
}

/// The response to a claim.
pub(super) fn lease(claimed: &Claimed) -> Value {
    let wake = &claimed.wake;
    let mut view = json!({
        "wake_id": wake.claims.wake_id.to_string(),
        "generation": wake.claims.generation,
        "token": wake.token,
        "streams": claimed.streams,
        "lease_ttl_ms": wake.lease_ttl_ms,
    });
    extend(&mut view, json!(claimed.attempts));
    view
}

/// A page of the list of subscriptions.
pub(super) fn page(subscriptions: &Subscriptions, listed: Listed) -> SubscriptionPage {
    let report = |row: Subscription| {
        let now_ms = subscriptions.now_ms(&row.id);
        report(row, now_ms)
    };
    SubscriptionPage {
        next_cursor: listed.rows.last().map(|row| row.id.to_string()),
        subscriptions: listed.rows.into_iter().map(report).collect(),
        unavailable_groups: listed.unavailable.into_iter().map(|group| group.0).collect(),
        has_more: listed.has_more,
    }
}

/// `row.wake` is the wake of the oldest lease.
fn report(row: Subscription, now_ms: u64) -> SubscriptionReport {
    let pool = row.pool.as_deref();
    let is_unclaimed = row.attempts == 0 && pool.is_some_and(|pool| pool.lacks_workers());
    let status = match row.phase {
        Phase::Installing => SubscriptionStatus::Installing,
        Phase::Active if row.is_paused() => SubscriptionStatus::Paused,
        Phase::Active if row.backfill().is_some() => SubscriptionStatus::Installing,
        Phase::Active if is_unclaimed => SubscriptionStatus::Unclaimed,
        Phase::Active => delivery_status(&row),
        Phase::Deleting => SubscriptionStatus::Deleting,
    };
    let lease_expires_at_ms = row.wake.as_ref().and_then(|wake| wake.lease_deadline_ms);
    let delivery_ms = (row.attempts > 0).then_some(row.next_attempt_ms);
    let pause_ms = pool
        .map(|pool| pool.paused_until_ms)
        .filter(|until_ms| *until_ms > now_ms);
    SubscriptionReport {
        id: row.id.to_string(),
        kind: Extensible::Known(kind(&row)),
        status: Extensible::Known(status),
        pending_streams: row.pending_links,
        pending_bytes: row.pending_bytes,
        backlog_age_ms: row.backlog_since_ms().map(|since_ms| now_ms.saturating_sub(since_ms)),
        failing_streams: pool.map_or(0, |pool| pool.failing_links),
        parked_streams: pool.map_or(0, |pool| pool.parked_links),
        wakes_in_flight: pool.map_or(lease_expires_at_ms.is_some().into(), |pool| pool.leases.into()),
        concurrency: row.limits().concurrency.into(),
        generation: row.generation,
        lease_expires_at_ms,
        failed_attempts: row.failures().into(),
        next_attempt_at_ms: delivery_ms
            .max(pause_ms)
            .filter(|at_ms| *at_ms > 0)
            .or(pool.and_then(|pool| pool.retry_ms())),
        lease_holder: row.wake.and_then(|wake| wake.holder).map(|holder| holder.worker),
        last_error: if is_unclaimed {
            Some("no worker has claimed the wake".to_owned())
        } else {
            row.last_error
        },
    }
}

fn kind(row: &Subscription) -> SubscriptionType {
    match row.config.delivery {
        Delivery::Webhook { .. } => SubscriptionType::Webhook,
        Delivery::PullWake { .. } => SubscriptionType::PullWake,
    }
}

/// The protocol knows only these two values of `status`.
fn delivery_status(row: &Subscription) -> SubscriptionStatus {
    match row.is_failing() {
        false => SubscriptionStatus::Active,
        true => SubscriptionStatus::Failed,
    }
}
