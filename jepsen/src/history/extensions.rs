//! The options of a model client's requests, and the details of its responses.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

use super::{Action, NewStream, OwnCall, OwnReply, Policy, Write};

/// The `offset` that selects the newest snapshot.
pub(crate) const SNAPSHOT: &str = "snapshot";

/// Parameters and headers of a request. The default adds none.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Options {
    /// Whether the server has Holdfast's extensions, so that the [`Details`] of its response are recorded.
    pub(crate) is_extended: bool,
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

impl OwnCall {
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
}

impl fmt::Display for OwnCall {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.options.operation {
            None => self.action.describe(f)?,
            Some(Operation::Bootstrap) => f.write_str("bootstrap")?,
            Some(Operation::DeleteSnapshot { at }) => write!(f, "delete snapshot at {at}")?,
            Some(Operation::SetRetention { age_s, bytes }) => {
                write!(f, "change retention: age {age_s:?}, bytes {bytes:?}")?;
            }
        }
        for (name, condition) in [("if-match", &self.if_match), ("if-none-match", &self.if_none_match)] {
            if let Some(condition) = condition {
                write!(f, " {name} {condition}")?;
            }
        }
        self.options.fmt(f)
    }
}

impl fmt::Display for Options {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [own, default] = [self, &Self::default()].map(|options| serde_json::json!(options));
        let fields = own.as_object().into_iter().flatten();
        fields
            .filter(|(name, value)| **value != default[name] && !["is_extended", "operation"].contains(&name.as_str()))
            .try_for_each(|(name, value)| write!(f, " {name} {value}"))
    }
}

impl fmt::Display for OwnReply {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.status, self.code)?;
        if let Some(next) = self.next {
            write!(f, " next offset {next}")?;
        }
        for (name, value) in [
            ("offset", self.details.offset),
            ("earliest offset", self.earliest),
            ("incarnation", self.details.token),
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
    fn reports_show_the_options() {
        let mut call = OwnCall::of(Action::Delete);
        (call.if_none_match, call.options.incarnation) = (Some("*".into()), Some(5));
        assert_eq!(call.to_string(), "delete if-none-match * incarnation 5");
    }
}
