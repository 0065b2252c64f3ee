//! The parts of a model client's requests and responses for which [`OwnCall`] and [`OwnReply`] have no field.
//!
//! Both types are public and exhaustive, so a new field would break programs that construct them. A history therefore stores [`Options`]
//! in [`OwnCall::if_none_match`] and [`Details`] in [`OwnReply::etag`], each as a JSON array that also holds the field's own value. No
//! entity tag begins with `[`. Only this file knows the encoding: all other code uses [`Call`] and [`Reply`].

use std::collections::BTreeMap;
use std::fmt;
use std::ops::{Deref, DerefMut};

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::{Action, NewStream, OwnCall, OwnReply, Policy, Write};

/// The `offset` that selects the newest snapshot.
pub(crate) const SNAPSHOT: &str = "snapshot";

/// A request with its options.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Call {
    pub(crate) base: OwnCall,
    pub(crate) options: Options,
}

/// Parameters and headers of a request. The default adds none.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Options {
    pub(crate) support: Support,
    /// Replaces the action, which then only says whether the request reads or writes.
    pub(crate) operation: Option<Operation>,
    pub(crate) tail: Option<u64>,
    pub(crate) before: Option<u64>,
    /// `since`, in Unix milliseconds.
    pub(crate) since_ms: Option<u64>,
    pub(crate) envelope: bool,
    /// The offset is sent as `Last-Event-ID`, with `offset=-1`.
    pub(crate) reconnects: bool,
    /// `Stream-Incarnation`.
    pub(crate) incarnation: Option<u64>,
    /// The token with which all offsets in the request are qualified.
    pub(crate) qualifier: Option<u64>,
    /// Selects `/v1/snapshot`, `/v1/bootstrap` and `/v1/retention` instead of the routes below a bucket.
    pub(crate) by_path: bool,
    /// `Stream-Mode: json`.
    pub(crate) json_mode: bool,
    /// `Stream-Create: true`.
    pub(crate) create: Option<Creation>,
    /// Selects `/{bucket}/{stream}` instead of `/v1/stream/{path}`.
    pub(crate) in_bucket: bool,
    /// The write has no `Content-Type`.
    pub(crate) omits_type: bool,
    /// The `Content-Type` of a snapshot.
    pub(crate) blob_type: Option<String>,
    /// `Stream-Claim: true`.
    pub(crate) claim: bool,
    /// `Stream-Keep-Alive: true`.
    pub(crate) keep_alive: bool,
    /// `Stream-Discard: true`.
    pub(crate) discard: bool,
    pub(crate) close_reason: Option<String>,
    /// `Stream-Idle-Timeout`.
    pub(crate) idle_s: Option<u32>,
    /// `Producer-Transient: true`.
    pub(crate) transient: bool,
    pub(crate) retry_age_s: Option<u32>,
    /// `Stream-Start-Offset`.
    pub(crate) start: Option<u64>,
    /// `Stream-Snapshot-Lost: true`.
    pub(crate) snapshot_lost: bool,
    pub(crate) malformed: Option<Malformed>,
}

/// Whether the node supports the options. An earlier version ignores them, and sends no `Stream-Incarnation`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Support {
    /// The response's [`Details`] are not recorded.
    #[default]
    Irrelevant,
    /// The node has not sent a token yet.
    Unknown,
    /// It has.
    Confirmed,
}

/// A request that is no [`Action`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Operation {
    /// PATCH.
    SetRetention { age_s: Limit<u32>, bytes: Limit<u64> },
    /// GET of the snapshot and the records after it.
    Bootstrap,
    /// DELETE of the snapshot at an offset.
    DeleteSnapshot { at: u64 },
}

/// What a PATCH does to a retention limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Limit<T> {
    Keep,
    Remove,
    Set(T),
}

impl<T> Limit<T> {
    pub(crate) fn applied_to(self, current: Option<T>) -> Option<T> {
        match self {
            Self::Keep => current,
            Self::Remove => None,
            Self::Set(limit) => Some(limit),
        }
    }
}

/// The lifetime and retention of a stream that an append creates.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Creation {
    pub(crate) ttl_s: Option<u32>,
    pub(crate) keeps: Policy,
}

/// The parameter or header that is sent with a malformed value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Malformed {
    Tail,
    Before,
    Since,
    Envelope,
    Incarnation,
    Mode,
    Create,
    Retention,
    Start,
    Idle,
}

/// A response with its details.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Reply {
    pub(crate) base: OwnReply,
    pub(crate) details: Details,
}

/// Further headers of a response.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Details {
    /// `Stream-Incarnation`; 0 if it is no number.
    pub(crate) token: Option<u64>,
    /// `Stream-Offset`.
    pub(crate) offset: Option<u64>,
    /// The token of each offset in the headers and control events; `None` for a plain offset.
    pub(crate) qualifiers: Vec<Option<u64>>,
    /// `Stream-Mode: json`.
    pub(crate) json_mode: bool,
    /// Whether it has a `Stream-Cursor`.
    pub(crate) has_cursor: bool,
    /// `Cache-Control: no-store`.
    pub(crate) no_store: bool,
    /// The start of the run in Unix milliseconds, which relates commit times to the history's clocks.
    pub(crate) epoch_ms: Option<u64>,
    /// The `Stream-*` and `Producer-*` headers that say nothing about positions, with times in Unix milliseconds.
    /// `None` in histories that do not record them.
    pub(crate) others: Option<BTreeMap<String, String>>,
}

impl Call {
    /// A request without options, conditions and pauses.
    pub(crate) fn of(action: Action) -> Self {
        Self {
            base: OwnCall::of(action),
            options: Options::default(),
        }
    }

    /// The same for an operation.
    pub(crate) fn of_operation(operation: Operation) -> Self {
        let mut call = Self::of(match operation {
            Operation::SetRetention { .. } => Action::Trim { at: 0 },
            Operation::DeleteSnapshot { at } => Action::Fetch { at },
            Operation::Bootstrap => Action::Read {
                from: SNAPSHOT.into(),
                max_bytes: None,
                live: None,
                gzip: false,
            },
        });
        call.options.operation = Some(operation);
        call
    }

    /// The PUT that an append with `Stream-Create` runs if the stream does not exist.
    pub(crate) fn implied_create(&self) -> Option<Self> {
        let (Action::Append(write), Some(Creation { ttl_s, keeps })) = (&self.action, self.options.create) else {
            return None;
        };
        let mut call = Self::of(Action::Create(NewStream {
            ttl_s,
            keeps,
            write: Write {
                content_type: write.content_type.clone(),
                ..Write::default()
            },
            ..NewStream::default()
        }));
        call.options.json_mode = self.options.json_mode;
        call.options.idle_s = self.options.idle_s;
        Some(call)
    }

    /// The form in a history.
    pub(crate) fn pack(self) -> OwnCall {
        let Self { mut base, options } = self;
        pack(&options, &mut base.if_none_match);
        base
    }

    pub(crate) fn unpack(call: &OwnCall) -> Self {
        let mut base = call.clone();
        let options = unpack(&mut base.if_none_match);
        Self { base, options }
    }
}

impl Reply {
    /// The form in a history.
    pub(crate) fn pack(self) -> OwnReply {
        let Self { mut base, details } = self;
        pack(&details, &mut base.etag);
        base
    }

    pub(crate) fn unpack(reply: &OwnReply) -> Self {
        let mut base = reply.clone();
        let details = unpack(&mut base.etag);
        Self { base, details }
    }
}

fn pack<T: Serialize + Default + PartialEq>(extension: &T, field: &mut Option<String>) {
    if *extension != T::default() {
        *field = Some(serde_json::to_string(&(extension, &field)).expect("an extension has a JSON form"));
    }
}

fn unpack<T: DeserializeOwned + Default>(field: &mut Option<String>) -> T {
    let packed = field.as_deref().and_then(|text| serde_json::from_str(text).ok());
    packed.map_or_else(T::default, |(extension, value)| {
        *field = value;
        extension
    })
}

impl Deref for Call {
    type Target = OwnCall;

    fn deref(&self) -> &OwnCall {
        &self.base
    }
}

impl DerefMut for Call {
    fn deref_mut(&mut self) -> &mut OwnCall {
        &mut self.base
    }
}

impl Deref for Reply {
    type Target = OwnReply;

    fn deref(&self) -> &OwnReply {
        &self.base
    }
}

impl fmt::Display for OwnCall {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Call { base, options } = Call::unpack(self);
        match options.operation {
            None => base.action.describe(f)?,
            Some(Operation::Bootstrap) => f.write_str("bootstrap")?,
            Some(Operation::DeleteSnapshot { at }) => write!(f, "delete snapshot at {at}")?,
            Some(Operation::SetRetention { age_s, bytes }) => {
                write!(f, "change retention: age {age_s:?}, bytes {bytes:?}")?;
            }
        }
        for (name, condition) in [("if-match", &base.if_match), ("if-none-match", &base.if_none_match)] {
            if let Some(condition) = condition {
                write!(f, " {name} {condition}")?;
            }
        }
        options.fmt(f)
    }
}

impl fmt::Display for Options {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [own, default] = [self, &Self::default()].map(|options| serde_json::json!(options));
        let fields = own.as_object().into_iter().flatten();
        fields
            .filter(|(name, value)| **value != default[name] && !["support", "operation"].contains(&name.as_str()))
            .try_for_each(|(name, value)| write!(f, " {name} {value}"))
    }
}

impl fmt::Display for OwnReply {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let details: Details = unpack(&mut self.etag.clone());
        write!(f, "{} {}", self.status, self.code)?;
        if let Some(next) = self.next {
            write!(f, " next offset {next}")?;
        }
        for (name, value) in [
            ("offset", details.offset),
            ("earliest offset", self.earliest),
            ("incarnation", details.token),
        ] {
            if let Some(value) = value {
                write!(f, ", {name} {value}")?;
            }
        }
        if !self.body.is_empty() {
            write!(f, ", {} bytes", self.body.len())?;
        }
        f.write_str(if self.up_to_date { ", up to date" } else { "" })?;
        f.write_str(if self.closed { ", closed" } else { "" })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn packing_preserves_entity_tags_and_leaves_plain_requests_unchanged() {
        for etag in [None, Some("*"), Some("\"1:0:2\""), Some("W/\"[1]\"")] {
            let mut call = Call::of(Action::Head);
            call.if_none_match = etag.map(str::to_owned);
            assert_eq!(call.clone().pack(), call.base);
            assert_eq!(Call::unpack(&call.base), call);
            call.options.since_ms = Some(7);
            assert_eq!(Call::unpack(&call.clone().pack()), call);

            let mut reply = Reply::default();
            reply.base.etag = etag.map(str::to_owned);
            reply.details.token = Some(1 << 52);
            assert_eq!(Reply::unpack(&reply.clone().pack()), reply);
        }
    }

    #[test]
    fn reports_show_the_options() {
        let mut call = Call::of(Action::Delete);
        (call.if_none_match, call.options.incarnation) = (Some("*".into()), Some(5));
        assert_eq!(call.pack().to_string(), "delete if-none-match * incarnation 5");
    }
}
