//! The JSON of wakes: the body of a webhook, the event in a wake stream, and the failures that consumers report.

use bytes::Bytes;
use node_model::stream::{
    IncarnationToken, PrintedOffset, StreamName,
    subscription::{
        BadRequest, DELAY_MS_MAX, Disposition, ERROR_BYTES_MAX, SnapshotEntry, StreamFailure, SubscriptionId, WakeView,
    },
};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::{Deserialize, Serialize};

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
    #[serde(skip_serializing_if = "Option::is_none")]
    attempt: Option<u64>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    closed: bool,
}

impl StreamInfo {
    /// The streams of a wake, with the token of each.
    pub(super) fn of(entries: &[SnapshotEntry], tokens: Vec<Option<IncarnationToken>>) -> Vec<Self> {
        let info = |(entry, token): (&SnapshotEntry, Option<IncarnationToken>)| Self {
            path: entry.stream.path(),
            link_type: if entry.is_explicit { "explicit" } else { "glob" },
            acked_offset: PrintedOffset(entry.acked, token).to_string(),
            tail_offset: PrintedOffset(entry.tail, token).to_string(),
            has_pending: entry.is_pending(),
            attempt: entry.details.map(|details| u64::from(details.failures) + 1),
            closed: entry.is_closed(),
        };
        entries.iter().zip(tokens).map(info).collect()
    }
}

/// The fields of a wake with which a consumer supersedes earlier attempts, and recognizes the last one.
#[derive(Debug, Serialize)]
pub struct AttemptInfo {
    pub(super) fence: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) max_attempts: Option<u32>,
}

/// An element of `failed`, in the request that ends a wake or in the response to a webhook.
#[derive(Debug, Deserialize)]
pub struct FailedStream {
    #[serde(alias = "path")]
    pub stream: Option<String>,
    pub delay_ms: Option<u64>,
    pub error: Option<String>,
    pub park: Option<bool>,
    pub interrupted: Option<bool>,
}

impl FailedStream {
    /// # Errors
    /// The field that is invalid, and why.
    pub fn parse(self) -> Result<StreamFailure, String> {
        if self.delay_ms > Some(DELAY_MS_MAX) {
            return Err(BadRequest::Delay.to_string());
        }
        let disposition = match (self.park == Some(true), self.interrupted == Some(true)) {
            (false, is_interrupted) => is_interrupted.then_some(Disposition::Interrupted),
            (true, false) if self.delay_ms.is_none() => Some(Disposition::Park),
            (true, _) => return Err("failed: park cannot be combined with delay_ms or interrupted".to_owned()),
        };
        let stream = self
            .stream
            .map(|path| StreamName::flat(path.trim_matches('/')))
            .transpose();
        Ok(StreamFailure {
            stream: stream.map_err(|bad| format!("failed: {bad}"))?,
            delay_ms: self.delay_ms,
            disposition,
            // The rest would not be stored, and need not be in the log.
            error: self.error.map(|error| error.chars().take(ERROR_BYTES_MAX).collect()),
        })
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
    lease_ttl_ms: u64,
    /// Tells the receiver that its response may have `acks`, and a callback `if_response`.
    response_acks: bool,
    provisional_results: bool,
    #[serde(flatten)]
    attempts: AttemptInfo,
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
pub(super) fn webhook(
    id: &SubscriptionId,
    base_url: &str,
    wake: &WakeView,
    tokens: Vec<Option<IncarnationToken>>,
    attempts: AttemptInfo,
) -> Bytes {
    let segment = utf8_percent_encode(id.as_str(), ESCAPED);
    let body = Webhook {
        subscription_id: id.as_str(),
        wake_id: wake.claims.wake_id.to_string(),
        generation: wake.claims.generation,
        streams: StreamInfo::of(&wake.streams, tokens),
        callback_url: format!("{base_url}/v1/stream/__ds/subscriptions/{segment}/callback"),
        callback_token: &wake.token,
        lease_ttl_ms: wake.lease_ttl_ms,
        response_acks: true,
        provisional_results: true,
        attempts,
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
    use node_model::stream::{
        Offset,
        subscription::{WakeClaims, WakeId},
    };
    use serde_json::{Value, json};

    use super::*;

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
                details: None,
            }],
        }
    }

    #[test]
    fn a_webhook_lists_the_snapshot_and_escapes_the_id_in_its_callback_url() {
        let id = SubscriptionId::parse("a/b ?-1").unwrap();
        let body: Value = serde_json::from_slice(&webhook(
            &id,
            "https://example.com",
            &wake(),
            vec!["4503599627370496".parse().ok()],
            AttemptInfo {
                fence: wake().claims.fence(0x2_1234_5678),
                max_attempts: Some(5),
            },
        ))
        .unwrap();
        let expected = json!({
            "subscription_id": "a/b ?-1",
            "wake_id": "w_abababababababababababab",
            "generation": 7,
            "streams": [{
                "path": "chat",
                "link_type": "glob",
                "acked_offset": "00000000000000000002~4503599627370496",
                "tail_offset": "00000000000000000010~4503599627370496",
                "has_pending": true,
            }],
            "callback_url": "https://example.com/v1/stream/__ds/subscriptions/a%2Fb%20%3F-1/callback",
            "callback_token": "token",
            "lease_ttl_ms": 1000,
            "response_acks": true,
            "provisional_results": true,
            "fence": "f0000000200000000000000030000000000000007",
            "max_attempts": 5,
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
