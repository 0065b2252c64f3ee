//! Parser of the JSON bodies of requests to subscriptions. Except in a PATCH, unknown fields are ignored, and `null` counts as absent.

use std::fmt::Display;

use node_controlplane::admin_api::SubscriptionType;
use node_model::stream::{
    IncarnationToken, Offset, ReadPosition, StreamName,
    subscription::{
        BATCH_MAX, BadRequest, Changes, Config, Confirmation, Delivery, LEASE_TTL_MS_DEFAULT, Pattern, PoolLimits,
        StreamFailure, Triggers, check_spelling,
    },
};
use node_subscriptions::FailedStream;
use serde::{Deserialize, Deserializer, de::DeserializeOwned};
use serde_json::{Map, Value};

use crate::http::errors::{ApiError, ErrorCode};

/// The largest body: twice what [`BATCH_MAX`] of the longest stream paths need.
pub(in crate::http) const BYTES_MAX: u64 = 2 << 20;

/// Leaves room for the restores that raise it further.
const FENCE_EPOCH_MAX: u32 = 1 << 31;

const CLAIM_ID_BYTES_MAX: usize = 256;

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
    // Any values, so that an error gives the valid range.
    lease_ttl_ms: Option<Value>,
    concurrency: Option<Value>,
    max_streams: Option<Value>,
    max_attempts: Option<Value>,
    description: Option<String>,
    start: Option<String>,
    fork_start: Option<String>,
    wake_on_close: Option<bool>,
    start_paused: Option<bool>,
}

/// The body of a PUT.
pub(in crate::http) struct Creation {
    pub(in crate::http) config: Config,
    pub(in crate::http) limits: PoolLimits,
    pub(in crate::http) triggers: Triggers,
    pub(in crate::http) has_default_fork_start: bool,
    pub(in crate::http) starts_paused: bool,
    pub(in crate::http) streams: Vec<StreamName>,
    /// Why the pattern is probably a mistake.
    pub(in crate::http) spelling: Result<Option<String>, String>,
}

/// The body of a PATCH. `null` restores the default of a field.
#[derive(Deserialize)]
struct ChangeBody {
    webhook: Option<WebhookBody>,
    #[serde(default, deserialize_with = "nullable")]
    lease_ttl_ms: Option<Option<Value>>,
    #[serde(default, deserialize_with = "nullable")]
    concurrency: Option<Option<Value>>,
    #[serde(default, deserialize_with = "nullable")]
    max_streams: Option<Option<Value>>,
    #[serde(default, deserialize_with = "nullable")]
    max_attempts: Option<Option<Value>>,
    #[serde(default, deserialize_with = "nullable")]
    description: Option<Option<String>>,
    #[serde(flatten)]
    others: Map<String, Value>,
}

/// Tells `null` from an absent field.
fn nullable<'de, D: Deserializer<'de>, T: Deserialize<'de>>(deserializer: D) -> Result<Option<Option<T>>, D::Error> {
    Option::deserialize(deserializer).map(Some)
}

#[derive(Deserialize)]
struct SeekBody {
    stream: String,
    offset: String,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RetryBody {
    streams: Option<Vec<String>>,
}

/// The new cursor of a stream, spelled as in a read.
pub(in crate::http) struct Cursor {
    pub(in crate::http) stream: StreamName,
    pub(in crate::http) position: ReadPosition,
    /// The token in the offset.
    pub(in crate::http) incarnation: Option<IncarnationToken>,
}

#[derive(Deserialize)]
struct PositionsBody {
    round: Option<u64>,
    fence_epoch: Option<u32>,
    streams: Option<Vec<PositionBody>>,
}

#[derive(Deserialize)]
struct PositionBody {
    path: String,
    action: PositionAction,
    acked_offset: Option<String>,
    close_acked: Option<bool>,
}

/// See [`LinkStep`](node_model::stream::subscription::LinkStep).
#[derive(Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(in crate::http) enum PositionAction {
    Suspend,
    Cancel,
    Release,
    Set,
}

/// The body of a POST to `positions`.
pub(in crate::http) struct CopiedPositions {
    pub(in crate::http) round: Option<u64>,
    pub(in crate::http) fence_epoch: u32,
    pub(in crate::http) streams: Vec<CopiedPosition>,
}

pub(in crate::http) struct CopiedPosition {
    pub(in crate::http) stream: StreamName,
    pub(in crate::http) action: PositionAction,
    pub(in crate::http) acked: Option<Offset>,
    pub(in crate::http) is_close_acked: bool,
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
pub(in crate::http) struct ClaimBody {
    pub(in crate::http) worker: String,
    pub(in crate::http) claim_id: Option<String>,
}

/// The body of `ack`, `callback` and `release`.
#[derive(Deserialize)]
pub(in crate::http) struct WakeBody {
    wake_id: Option<String>,
    generation: Option<u64>,
    acks: Option<Vec<AckBody>>,
    done: Option<bool>,
    failed: Option<Vec<FailedStream>>,
    if_response: Option<String>,
    /// Replaces the access token of the claim.
    pub(in crate::http) access_token: Option<String>,
}

#[derive(Deserialize)]
struct AckBody {
    stream: Option<String>,
    path: Option<String>,
    offset: String,
}

pub(in crate::http) fn create(body: &[u8]) -> Result<Creation, ApiError> {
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
    let text = present(body.pattern);
    let spelling = text.as_deref().map_or(Ok(None), check_spelling);
    let pattern = text.as_deref().map(Pattern::parse).transpose();
    let pattern = pattern.map_err(|bad| match &spelling {
        Err(advice) if advice.len() < 2 * ERROR_CHARS_MAX => invalid(format!("{bad}; {advice}")),
        _ => invalid(bad),
    })?;
    let config = Config {
        delivery,
        pattern,
        lease_ttl_ms: lease_ttl_ms(body.lease_ttl_ms)?,
        description: body.description,
    };
    let limits = PoolLimits {
        concurrency: concurrency(body.concurrency)?,
        max_streams: integer(body.max_streams, BadRequest::MaxStreams)?,
        max_attempts: integer(body.max_attempts, BadRequest::MaxAttempts)?,
    };
    let triggers = Triggers {
        existing_data: match body.start.as_deref() {
            None | Some("now") => false,
            Some("earliest") => true,
            Some(_) => return Err(invalid("start must be \"now\" or \"earliest\"")),
        },
        closes: body.wake_on_close == Some(true),
        skips_inherited: match body.fork_start.as_deref() {
            None | Some("earliest") => false,
            Some("fork_offset") => true,
            Some(_) => return Err(invalid("fork_start must be \"earliest\" or \"fork_offset\"")),
        },
    };
    let streams = stream_paths(&body.streams.unwrap_or_default())?;
    Ok(Creation {
        config,
        limits,
        triggers,
        has_default_fork_start: body.fork_start.is_none(),
        starts_paused: body.start_paused == Some(true),
        streams,
        spelling,
    })
}

/// The changes of a PATCH. An unknown field is an error, because a misspelled one would silently change nothing.
pub(in crate::http) fn changes(body: &[u8]) -> Result<Changes, ApiError> {
    let body: ChangeBody = object(body)?;
    if let Some(field) = body.others.keys().next() {
        let field: String = field.chars().take(ERROR_CHARS_MAX).collect();
        return Err(invalid(format!(
            "{field} cannot be changed; only webhook.url, lease_ttl_ms, concurrency, max_streams, max_attempts and description can"
        )));
    }
    Ok(Changes {
        url: body.webhook.map(|webhook| webhook.url),
        lease_ttl_ms: body.lease_ttl_ms.map(lease_ttl_ms).transpose()?,
        description: body.description,
        concurrency: body.concurrency.map(concurrency).transpose()?,
        max_streams: body
            .max_streams
            .map(|value| integer(value, BadRequest::MaxStreams))
            .transpose()?,
        max_attempts: body
            .max_attempts
            .map(|value| integer(value, BadRequest::MaxAttempts))
            .transpose()?,
    })
}

fn lease_ttl_ms(value: Option<Value>) -> Result<u64, ApiError> {
    Ok(integer(value, BadRequest::LeaseTtl)?.map_or(LEASE_TTL_MS_DEFAULT, u64::from))
}

fn concurrency(value: Option<Value>) -> Result<u32, ApiError> {
    Ok(integer(value, BadRequest::Concurrency)?.unwrap_or(PoolLimits::default().concurrency))
}

/// The state machine checks its range.
fn integer(value: Option<Value>, bad: BadRequest) -> Result<Option<u32>, ApiError> {
    let parse = |value: Value| value.as_u64().and_then(|number| u32::try_from(number).ok());
    value.map(|value| parse(value).ok_or_else(|| invalid(bad))).transpose()
}

/// The cursor that an operator sets.
pub(in crate::http) fn seek(body: &[u8]) -> Result<Cursor, ApiError> {
    let body: SeekBody = object(body)?;
    let stream = stream_path("stream", &body.stream)?;
    let (position, incarnation) =
        Offset::parse_qualified(&body.offset).map_err(|bad| invalid(format!("offset: {bad}")))?;
    Ok(Cursor {
        stream,
        position,
        incarnation,
    })
}

pub(in crate::http) fn positions(body: &[u8]) -> Result<CopiedPositions, ApiError> {
    let body: PositionsBody = object(body)?;
    let (streams, fence_epoch) = (body.streams.unwrap_or_default(), body.fence_epoch.unwrap_or(0));
    if streams.len() > BATCH_MAX {
        return Err(invalid(BadRequest::TooManyStreams));
    }
    if fence_epoch > FENCE_EPOCH_MAX {
        return Err(invalid(format!("fence_epoch must be at most {FENCE_EPOCH_MAX}")));
    }
    let position = |one: PositionBody| {
        let acked = match one.acked_offset.map(|text| text.parse()) {
            Some(Ok(offset)) => Some(Offset(offset)),
            None if one.action != PositionAction::Set => None,
            _ => return Err(invalid("acked_offset must be an offset in decimal digits")),
        };
        Ok(CopiedPosition {
            stream: stream_path("path", &one.path)?,
            action: one.action,
            acked,
            is_close_acked: one.close_acked == Some(true),
        })
    };
    Ok(CopiedPositions {
        round: body.round,
        fence_epoch,
        streams: streams.into_iter().map(position).collect::<Result<_, _>>()?,
    })
}

/// The streams to retry; `None` for all.
pub(in crate::http) fn retry(body: &[u8]) -> Result<Option<Vec<StreamName>>, ApiError> {
    if body.trim_ascii().is_empty() {
        return Ok(None);
    }
    object::<RetryBody>(body)?
        .streams
        .as_deref()
        .map(stream_paths)
        .transpose()
}

/// The streams to link.
pub(in crate::http) fn link(body: &[u8]) -> Result<Vec<StreamName>, ApiError> {
    stream_paths(&object::<LinkBody>(body)?.streams)
}

pub(in crate::http) fn claim(body: &[u8]) -> Result<ClaimBody, ApiError> {
    let claim: ClaimBody = object(body)?;
    match claim.claim_id.as_ref().map(String::len) {
        None | Some(1..=CLAIM_ID_BYTES_MAX) => Ok(claim),
        Some(_) => Err(invalid(format!("claim_id must have 1 to {CLAIM_ID_BYTES_MAX} bytes"))),
    }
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

    /// If the wake ends, as it does with a release: the streams that have failed.
    pub(in crate::http) fn failures(&mut self, is_release: bool) -> Result<Option<Vec<StreamFailure>>, ApiError> {
        let failed = self.failed.take().unwrap_or_default();
        match failed.len() {
            count if count > BATCH_MAX => Err(invalid(format!("failed: {}", BadRequest::TooManyStreams))),
            _ if is_release || self.done == Some(true) => failed
                .into_iter()
                .map(|one| one.parse().map_err(invalid))
                .collect::<Result<_, _>>()
                .map(Some),
            0 => Ok(None),
            _ => Err(invalid(
                "failed needs \"done\": true; report failures when the wake ends",
            )),
        }
    }

    /// If the request is a provisional result: the responses that confirm it.
    pub(in crate::http) fn confirmation(&self) -> Result<Option<Confirmation>, ApiError> {
        match self.if_response.as_deref() {
            None => Ok(None),
            Some(_) if self.done != Some(true) => Err(invalid("if_response needs \"done\": true")),
            Some("done") => Ok(Some(Confirmation::Done)),
            Some("2xx") => Ok(Some(Confirmation::Success)),
            Some(_) => Err(invalid("if_response must be \"done\" or \"2xx\"")),
        }
    }

    /// The new cursors.
    pub(in crate::http) fn acks(&self) -> Result<Vec<Cursor>, ApiError> {
        let acks = self.acks.as_deref().unwrap_or_default();
        if acks.len() > BATCH_MAX {
            return Err(invalid(BadRequest::TooManyStreams));
        }
        acks.iter().map(AckBody::cursor).collect()
    }
}

impl AckBody {
    fn cursor(&self) -> Result<Cursor, ApiError> {
        let path = self.stream.as_deref().or(self.path.as_deref()).unwrap_or_default();
        let stream = stream_path("acks", path).map_err(|error| error.with_code(ErrorCode::InvalidOffset))?;
        match Offset::parse_qualified(&self.offset) {
            Ok((position, incarnation)) => Ok(Cursor {
                stream,
                position,
                incarnation,
            }),
            Err(bad) => Err(ErrorCode::InvalidOffset.with_message(format!("{}: {bad}", stream.path()))),
        }
    }
}

fn object<T: DeserializeOwned>(body: &[u8]) -> Result<T, ApiError> {
    // Serde would also accept an array of the fields' values.
    if !body.trim_ascii_start().starts_with(b"{") {
        return Err(invalid("request body must be a JSON object"));
    }
    let malformed = |error: &dyn Display| {
        let error: String = error.to_string().chars().take(ERROR_CHARS_MAX).collect();
        invalid(format!("invalid request body: {error}"))
    };
    let mut json = serde_json::Deserializer::from_slice(body);
    // Its errors begin with the path of the field.
    let value = serde_path_to_error::deserialize(&mut json).map_err(|error| malformed(&error))?;
    json.end().map_err(|error| malformed(&error))?;
    Ok(value)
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
