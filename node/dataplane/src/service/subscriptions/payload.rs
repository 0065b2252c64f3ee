//! The JSON that tells workers of a wake: the body of a webhook, and the event in a wake stream.

use bytes::Bytes;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Serialize;

use crate::stream::subscription::{SnapshotEntry, SubscriptionId, WakeView};

/// All but the unreserved characters of RFC 3986.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// A link of a subscription, as clients see it.
#[derive(Debug, Serialize)]
pub struct StreamInfo {
    path: String,
    link_type: &'static str,
    acked_offset: String,
    tail_offset: String,
    has_pending: bool,
}

impl From<&SnapshotEntry> for StreamInfo {
    fn from(entry: &SnapshotEntry) -> Self {
        Self {
            path: entry.stream.path(),
            link_type: if entry.is_explicit { "explicit" } else { "glob" },
            acked_offset: entry.acked.to_string(),
            tail_offset: entry.tail.to_string(),
            has_pending: entry.tail > entry.acked,
        }
    }
}

#[derive(Serialize)]
struct Webhook<'a> {
    subscription_id: &'a str,
    wake_id: String,
    generation: u64,
    streams: Vec<StreamInfo>,
    callback_url: String,
    callback_token: &'a str,
}

#[derive(Serialize)]
#[serde(tag = "type", rename = "wake")]
struct WakeEvent<'a> {
    subscription_id: &'a str,
    stream: String,
    generation: u64,
    /// Unix milliseconds.
    ts: u64,
}

/// The body of a webhook. `base_url` has no trailing slash.
pub(super) fn webhook(id: &SubscriptionId, base_url: &str, wake: &WakeView) -> Bytes {
    let segment = utf8_percent_encode(id.as_str(), ESCAPED);
    let body = Webhook {
        subscription_id: id.as_str(),
        wake_id: wake.claims.wake_id.to_string(),
        generation: wake.claims.generation,
        streams: wake.streams.iter().map(StreamInfo::from).collect(),
        callback_url: format!("{base_url}/v1/stream/__ds/subscriptions/{segment}/callback"),
        callback_token: &wake.token,
    };
    to_json(&body).into()
}

/// A wake event, framed as a message of a JSON stream.
pub(super) fn wake_event(id: &SubscriptionId, wake: &WakeView, now_ms: u64) -> Bytes {
    let mut line = to_json(&WakeEvent {
        subscription_id: id.as_str(),
        stream: wake
            .streams
            .first()
            .map(|entry| entry.stream.path())
            .unwrap_or_default(),
        generation: wake.claims.generation,
        ts: now_ms,
    });
    line.push(b'\n');
    line.into()
}

fn to_json(value: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(value).expect("strings and numbers serialize")
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::stream::{
        Offset, StreamName,
        subscription::{WakeClaims, WakeId},
    };

    fn wake() -> WakeView {
        WakeView {
            claims: WakeClaims {
                incarnation: 3,
                generation: 7,
                wake_id: WakeId([0xab; 12]),
            },
            token: "token".into(),
            lease_ttl_ms: 1000,
            streams: vec![SnapshotEntry {
                stream: StreamName::flat("chat").unwrap(),
                incarnation: 5,
                is_explicit: false,
                acked: Offset(2),
                tail: Offset(10),
            }],
        }
    }

    #[test]
    fn a_webhook_lists_the_snapshot_and_escapes_the_id_in_its_callback_url() {
        let id = SubscriptionId::parse("a/b ?-1").unwrap();
        let body: Value = serde_json::from_slice(&webhook(&id, "https://example.com", &wake())).unwrap();
        let expected = json!({
            "subscription_id": "a/b ?-1",
            "wake_id": "w_abababababababababababab",
            "generation": 7,
            "streams": [{
                "path": "chat",
                "link_type": "glob",
                "acked_offset": "00000000000000000002",
                "tail_offset": "00000000000000000010",
                "has_pending": true,
            }],
            "callback_url": "https://example.com/v1/stream/__ds/subscriptions/a%2Fb%20%3F-1/callback",
            "callback_token": "token",
        });
        assert_eq!(body, expected);
    }

    #[test]
    fn a_wake_event_is_one_line() {
        let id = SubscriptionId::parse("pool").unwrap();
        let expected = r#"{"type":"wake","subscription_id":"pool","stream":"chat","generation":7,"ts":99}"#;
        assert_eq!(wake_event(&id, &wake(), 99), format!("{expected}\n"));
    }
}
