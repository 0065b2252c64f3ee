//! The JSON of subscriptions and leases.

use serde_json::{Value, json};

use crate::{
    admin_api::{Extensible, SubscriptionPage, SubscriptionReport, SubscriptionStatus, SubscriptionType},
    service::subscriptions::{StreamInfo, inspect::Description},
    stream::{
        StreamName,
        subscription::{Delivery, Pattern, Phase, SnapshotEntry, Subscription, WakeView},
    },
    timestamp,
};

/// A subscription with a page of its streams. `public_url` takes precedence over the URL at which it was created.
pub(super) fn subscription(description: &Description, public_url: Option<&str>) -> Value {
    let row = &description.row;
    let webhook = match &row.config.delivery {
        Delivery::Webhook { url } => {
            let jwks_url = format!("{}/v1/stream/__ds/jwks.json", public_url.unwrap_or(&row.base_url));
            let signing = json!({ "alg": "ed25519", "kid": description.key_id, "jwks_url": jwks_url });
            Some(json!({ "url": url, "signing": signing }))
        }
        Delivery::PullWake { .. } => None,
    };
    let mut view = json!({
        "id": row.id.as_str(),
        "subscription_id": row.id.as_str(),
        "type": kind(row),
        "pattern": row.config.pattern.as_ref().map(Pattern::as_str),
        "streams": description.streams.iter().map(link).collect::<Value>(),
        "webhook": webhook,
        "wake_stream": row.config.wake_stream().map(StreamName::path),
        "lease_ttl_ms": row.config.lease_ttl_ms,
        "created_at": timestamp::format(row.created_ms),
        "status": delivery_status(row),
        "description": row.config.description,
        "next_cursor": description.next.as_ref().map(ToString::to_string),
        "has_more": description.next.is_some(),
    });
    if let Value::Object(fields) = &mut view {
        // The protocol omits absent fields.
        fields.retain(|name, value| !value.is_null() || name == "next_cursor");
    }
    view
}

fn link(entry: &SnapshotEntry) -> Value {
    json!({
        "path": entry.stream.path(),
        "link_type": if entry.is_explicit { "explicit" } else { "glob" },
        "acked_offset": entry.acked.to_string(),
    })
}

/// The response to a claim.
pub(super) fn lease(wake: &WakeView) -> Value {
    json!({
        "wake_id": wake.claims.wake_id.to_string(),
        "generation": wake.claims.generation,
        "token": wake.token,
        "streams": wake.streams.iter().map(StreamInfo::from).collect::<Vec<_>>(),
        "lease_ttl_ms": wake.lease_ttl_ms,
    })
}

/// A page of the list of subscriptions.
pub(super) fn page(rows: Vec<Subscription>, has_more: bool) -> SubscriptionPage {
    SubscriptionPage {
        next_cursor: rows.last().map(|row| row.id.to_string()),
        subscriptions: rows.into_iter().map(report).collect(),
        has_more,
    }
}

fn report(row: Subscription) -> SubscriptionReport {
    let status = match row.phase {
        Phase::Installing => SubscriptionStatus::Installing,
        Phase::Active => delivery_status(&row),
        Phase::Deleting => SubscriptionStatus::Deleting,
    };
    SubscriptionReport {
        id: row.id.to_string(),
        kind: Extensible::Known(kind(&row)),
        status: Extensible::Known(status),
        pending_streams: row.pending_links,
        generation: row.generation,
        lease_expires_at_ms: row.wake.as_ref().and_then(|wake| wake.lease_deadline_ms),
        lease_holder: row.wake.and_then(|wake| wake.holder).map(|holder| holder.worker),
        failed_attempts: row.attempts.into(),
        next_attempt_at_ms: (row.attempts > 0).then_some(row.next_attempt_ms),
        last_error: row.last_error,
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
    match row.attempts {
        0 => SubscriptionStatus::Active,
        _ => SubscriptionStatus::Failed,
    }
}
