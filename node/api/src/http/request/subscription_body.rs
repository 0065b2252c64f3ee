//! Parser of the JSON bodies of requests to subscriptions. Unknown fields are ignored, and `null` counts as absent.

use std::fmt::Display;

use serde::{Deserialize, de::DeserializeOwned};

use crate::{
    admin_api::SubscriptionType,
    http::errors::{ApiError, ErrorCode},
    stream::{
        Offset, ReadPosition, StreamName,
        subscription::{BATCH_MAX, BadRequest, Config, Delivery, LEASE_TTL_MS_DEFAULT, Pattern},
    },
};

/// The largest body: twice what [`BATCH_MAX`] of the longest stream paths need.
pub(in crate::http) const BYTES_MAX: u64 = 2 << 20;

/// The most characters of a parser error in a response. It may quote a value of any length.
const ERROR_CHARS_MAX: usize = 200;

#[derive(Deserialize)]
struct CreateBody {
    #[serde(rename = "type")]
    kind: SubscriptionType,
    pattern: Option<String>,
    streams: Option<Vec<String>>,
    webhook: Option<WebhookBody>,
    wake_stream: Option<String>,
    /// Any number, so that the error for a negative or fractional one names the field.
    lease_ttl_ms: Option<serde_json::Number>,
    description: Option<String>,
}

#[derive(Deserialize)]
struct WebhookBody {
    url: String,
}

#[derive(Deserialize)]
struct LinkBody {
    streams: Vec<String>,
}

#[derive(Deserialize)]
struct ClaimBody {
    worker: String,
}

/// The body of `ack`, `callback` and `release`.
#[derive(Deserialize)]
pub(in crate::http) struct WakeBody {
    wake_id: Option<String>,
    generation: Option<u64>,
    acks: Option<Vec<AckBody>>,
    done: Option<bool>,
}

#[derive(Deserialize)]
struct AckBody {
    stream: Option<String>,
    path: Option<String>,
    offset: String,
}

/// The configuration and the explicit streams of a PUT.
pub(in crate::http) fn create(body: &[u8]) -> Result<(Config, Vec<StreamName>), ApiError> {
    let body: CreateBody = object(body)?;
    let present = |text: Option<String>| text.filter(|text| !text.is_empty());
    let delivery = match body.kind {
        SubscriptionType::Webhook => {
            let url = present(body.webhook.map(|webhook| webhook.url));
            let url = url.ok_or_else(|| invalid("a webhook subscription needs webhook.url"))?;
            Delivery::Webhook { url }
        }
        SubscriptionType::PullWake => {
            let path = present(body.wake_stream);
            let path = path.ok_or_else(|| invalid("a pull-wake subscription needs wake_stream"))?;
            let wake_stream = stream_path("wake_stream", &path)?;
            Delivery::PullWake { wake_stream }
        }
    };
    let pattern = present(body.pattern).map(|text| Pattern::parse(&text));
    let lease_ttl_ms = match body.lease_ttl_ms {
        None => LEASE_TTL_MS_DEFAULT,
        Some(number) => number.as_u64().ok_or_else(|| invalid(BadRequest::LeaseTtl))?,
    };
    let config = Config {
        delivery,
        pattern: pattern.transpose().map_err(invalid)?,
        lease_ttl_ms,
        description: body.description,
    };
    Ok((config, stream_paths(&body.streams.unwrap_or_default())?))
}

/// The streams to link.
pub(in crate::http) fn link(body: &[u8]) -> Result<Vec<StreamName>, ApiError> {
    stream_paths(&object::<LinkBody>(body)?.streams)
}

/// The name of the worker that claims a wake.
pub(in crate::http) fn claim(body: &[u8]) -> Result<String, ApiError> {
    Ok(object::<ClaimBody>(body)?.worker)
}

impl WakeBody {
    pub(in crate::http) fn parse(body: &[u8]) -> Result<Self, ApiError> {
        object(body)
    }

    /// The id and generation of the wake.
    pub(in crate::http) fn wake(&self) -> Result<(&str, u64), ApiError> {
        let wake = self.wake_id.as_deref().zip(self.generation);
        wake.ok_or_else(|| ErrorCode::Fenced.with_message("the request must name its wake with wake_id and generation"))
    }

    /// Whether the wake ends.
    pub(in crate::http) fn is_done(&self) -> bool {
        self.done == Some(true)
    }

    /// The new cursors.
    pub(in crate::http) fn acks(&self) -> Result<Vec<(StreamName, Offset)>, ApiError> {
        let acks = self.acks.as_deref().unwrap_or_default();
        if acks.len() > BATCH_MAX {
            return Err(invalid(BadRequest::TooManyStreams));
        }
        acks.iter().map(AckBody::cursor).collect()
    }
}

impl AckBody {
    fn cursor(&self) -> Result<(StreamName, Offset), ApiError> {
        let path = self.stream.as_deref().or(self.path.as_deref()).unwrap_or_default();
        let stream = stream_path("acks", path).map_err(|error| error.with_code(ErrorCode::InvalidOffset))?;
        match Offset::parse(&self.offset) {
            Ok(ReadPosition::At(offset)) => Ok((stream, offset)),
            _ => Err(ErrorCode::InvalidOffset.with_message(format!(
                "invalid acknowledgement for {}: expected an unqualified offset returned by this server",
                stream.path()
            ))),
        }
    }
}

fn object<T: DeserializeOwned>(body: &[u8]) -> Result<T, ApiError> {
    // Serde would also accept an array of the fields' values.
    if !body.trim_ascii_start().starts_with(b"{") {
        return Err(invalid("request body must be a JSON object"));
    }
    serde_json::from_slice(body).map_err(|error| {
        let error: String = error.to_string().chars().take(ERROR_CHARS_MAX).collect();
        invalid(format!("invalid request body: {error}"))
    })
}

fn stream_paths(paths: &[String]) -> Result<Vec<StreamName>, ApiError> {
    if paths.len() > BATCH_MAX {
        return Err(invalid(BadRequest::TooManyStreams));
    }
    paths.iter().map(|path| stream_path("streams", path)).collect()
}

/// The stream of a path in this field.
pub(super) fn stream_path(field: &str, path: &str) -> Result<StreamName, ApiError> {
    StreamName::flat(path.trim_matches('/')).map_err(|bad| invalid(format!("{field}: {bad}")))
}

/// 400 `INVALID_REQUEST`.
pub(in crate::http) fn invalid(message: impl Display) -> ApiError {
    ErrorCode::InvalidRequest.with_message(format!("{message}"))
}
