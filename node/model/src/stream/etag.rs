//! Entity tags, and the conditions `If-Match` and `If-None-Match`.
//!
//! A tag is `"{incarnation}:{start}:{end}"`, followed by `:c` when the stream is closed and ends at `end`. Bytes at an
//! offset never change, and a stream that is deleted and created again has another incarnation, so a tag identifies a
//! body.
//!
//! The tag of an answer that ends before the tail has `:m` (more). Without it, an answer from when the same bytes were
//! the newest would have the same tag, and a cache would go on saying that nothing is newer.
//!
//! The tag of a response with `envelope=true` ends in `:e`. It matches no condition of a write. Before that, `:s` marks State Protocol
//! events with offsets. That is a setting of the server, so such a tag still matches.

use std::fmt;

use serde::{Deserialize, Serialize, Serializer};

use super::{limits::CONDITION_TAGS_MAX, offset::Offset, position::StreamPosition};

/// Identifies the bytes `start..end` of one incarnation of a stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[expect(clippy::struct_excessive_bools, reason = "independent suffixes")]
pub struct ETag {
    /// The stream's incarnation.
    pub incarnation: u64,
    /// First byte.
    pub start: u64,
    /// One past the last byte.
    pub end: u64,
    /// Whether the stream is closed and ends at `end`.
    pub closed: bool,
    /// Whether more bytes followed. Not stored: the condition of a write must name the tail, which nothing follows.
    #[serde(skip)]
    pub more: bool,
    /// Whether the messages are wrapped in envelopes. Such tags are omitted from a stored [`Condition`].
    #[serde(skip)]
    pub envelope: bool,
    /// Whether State Protocol events have their offsets. Not stored: the condition of a write ignores it.
    #[serde(skip)]
    pub state_offsets: bool,
}

/// As in the header, with its quotes.
impl fmt::Display for ETag {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let state = match (self.closed, self.more) {
            (true, _) => ":c",
            (false, true) => ":m",
            (false, false) => "",
        };
        let offsets = if self.state_offsets { ":s" } else { "" };
        let envelope = if self.envelope { ":e" } else { "" };
        write!(f, "\"{}:{}:{}", self.incarnation, self.start, self.end)?;
        let mut suffixes = [state, offsets, envelope, "\""]
            .into_iter()
            .filter(|suffix| !suffix.is_empty());
        suffixes.try_for_each(|suffix| f.write_str(suffix))
    }
}

impl ETag {
    /// Whether it identifies a stream at this position, or bytes of it up to the tail.
    fn is_of(&self, now: &StreamPosition) -> bool {
        let is_tail = self.end == now.tail.0 && !self.more;
        self.is_of_incarnation(now.incarnation) && is_tail && self.closed == now.closed
    }

    fn is_of_incarnation(&self, incarnation: u64) -> bool {
        self.incarnation == incarnation && !self.envelope
    }

    /// Parses what is between the quotes. `None` for a tag of another server, which matches nothing.
    fn parse_opaque(opaque: &str) -> Option<Self> {
        let plain = opaque.strip_suffix(":e");
        let opaque = plain.unwrap_or(opaque);
        let without_offsets = opaque.strip_suffix(":s");
        let mut parts = without_offsets.unwrap_or(opaque).split(':');
        let mut number = || parts.next().and_then(canonical_number);
        let (incarnation, start, end) = (number()?, number()?, number()?);
        let (closed, more) = match parts.next() {
            None => (false, false),
            Some("c") => (true, false),
            Some("m") => (false, true),
            Some(_) => return None,
        };
        parts.next().is_none().then_some(Self {
            incarnation,
            start,
            end,
            closed,
            more,
            envelope: plain.is_some(),
            state_offsets: without_offsets.is_some(),
        })
    }
}

/// A number as `Display` prints it: no sign, no leading zeros.
fn canonical_number(text: &str) -> Option<u64> {
    let canonical = text == "0" || (!text.starts_with('0') && text.bytes().all(|byte| byte.is_ascii_digit()));
    if canonical { text.parse().ok() } else { None }
}

impl StreamPosition {
    /// The entity tag of the whole stream, as writes and HEAD answer it.
    #[must_use]
    pub fn etag(&self) -> ETag {
        ETag {
            incarnation: self.incarnation,
            start: self.earliest.0,
            end: self.tail.0,
            closed: self.closed,
            more: false,
            envelope: false,
            state_offsets: false,
        }
    }
}

/// The value of an `If-Match` or `If-None-Match` header.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Condition {
    /// `*`: the stream exists.
    Any,
    /// One of these matches. Tags of other servers are left out: they match nothing.
    Tags(#[serde(serialize_with = "without_envelopes")] Vec<Tag>),
    /// The stream was created before this log entry. Clients cannot send it: a node adds it when it retries an append,
    /// which must not reach a stream that was deleted and created again since the first attempt.
    CreatedBefore(u64),
}

/// Serializes the tags that can match in the condition of a write.
fn without_envelopes<S: Serializer>(tags: &[Tag], serializer: S) -> Result<S::Ok, S::Error> {
    let plain: Vec<&Tag> = tags.iter().filter(|tag| !tag.etag.envelope).collect();
    plain.serialize(serializer)
}

/// One tag of a condition.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tag {
    /// Written `W/"…"`. Such tags match in `If-None-Match` only.
    pub weak: bool,
    /// The tag.
    pub etag: ETag,
}

/// Why a condition header is invalid.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum BadCondition {
    /// Not a list of entity tags.
    #[error("expected * or a comma-separated list of quoted entity tags, as returned in ETag, or one quoted offset")]
    Syntax,
    /// More than [`CONDITION_TAGS_MAX`].
    #[error("too many entity tags; the limit is {CONDITION_TAGS_MAX}")]
    TooMany,
}

impl Condition {
    /// Parses `*` or a list of entity tags.
    ///
    /// # Errors
    /// When it is neither, or has too many tags.
    pub fn parse(header: &str) -> Result<Self, BadCondition> {
        let blank = |c: char| c == ' ' || c == '\t';
        let mut rest = header.trim_matches(blank);
        if rest == "*" {
            return Ok(Self::Any);
        }
        let (mut tags, mut seen) = (Vec::new(), 0);
        loop {
            // Empty list elements are allowed (RFC 9110, 5.6.1), an empty list is not.
            rest = rest.trim_start_matches(|c| blank(c) || c == ',');
            if rest.is_empty() {
                break;
            }
            let (weak, quoted) = match rest.strip_prefix("W/") {
                Some(after) => (true, after),
                None => (false, rest),
            };
            let (opaque, after) = quoted
                .strip_prefix('"')
                .and_then(|q| q.split_once('"'))
                .ok_or(BadCondition::Syntax)?;
            rest = after.trim_start_matches(blank);
            if !rest.is_empty() && !rest.starts_with(',') {
                return Err(BadCondition::Syntax);
            }
            seen += 1;
            if seen > CONDITION_TAGS_MAX {
                return Err(BadCondition::TooMany);
            }
            tags.extend(ETag::parse_opaque(opaque).map(|etag| Tag { weak, etag }));
        }
        if seen == 0 {
            Err(BadCondition::Syntax)
        } else {
            Ok(Self::Tags(tags))
        }
    }

    /// The condition that an incarnation ends at this offset, open or closed.
    #[must_use]
    pub fn ends_at(position: &StreamPosition, tail: Offset) -> Self {
        let tag = |closed| Tag {
            weak: false,
            etag: StreamPosition {
                tail,
                closed,
                ..*position
            }
            .etag(),
        };
        Self::Tags([false, true].map(tag).into())
    }

    /// The same with strong tags. A write asks only where the stream ends, and compression, which weakens a tag, does not change that.
    #[must_use]
    pub fn strengthened(mut self) -> Self {
        if let Self::Tags(tags) = &mut self {
            tags.iter_mut().for_each(|tag| tag.weak = false);
        }
        self
    }

    /// `If-Match` on a write: whether the stream is still where the client saw it. A strong tag of this incarnation
    /// matches if it ends at the tail and has the same closed state, wherever it starts: a client may have it from a
    /// write, from HEAD, or from a read that reached the tail. `None`: there is no stream.
    #[must_use]
    pub fn allows_write(&self, position: Option<&StreamPosition>) -> bool {
        let Some(now) = position else { return false };
        match self {
            Self::Any => true,
            Self::Tags(tags) => tags.iter().any(|tag| !tag.weak && tag.etag.is_of(now)),
            Self::CreatedBefore(entry) => now.incarnation < *entry,
        }
    }

    /// `If-None-Match` on a write: whether the stream is where one of the tags says, weak or not.
    ///
    /// A stream never returns to an earlier position. So once no tag matches, the write may follow at any time.
    #[must_use]
    pub fn forbids_write(&self, now: &StreamPosition) -> bool {
        match self {
            Self::Any => true,
            Self::Tags(tags) => tags.iter().any(|tag| tag.etag.is_of(now)),
            Self::CreatedBefore(_) => false,
        }
    }

    /// Whether it holds for this incarnation of a stream, whatever bytes the tags identify.
    #[must_use]
    pub fn matches_incarnation(&self, incarnation: u64) -> bool {
        match self {
            Self::Any => true,
            Self::Tags(tags) => tags.iter().any(|tag| tag.etag.is_of_incarnation(incarnation)),
            Self::CreatedBefore(entry) => incarnation < *entry,
        }
    }

    /// `If-None-Match` on a read or HEAD: whether the client has exactly this body already (answer 304).
    #[must_use]
    pub fn has(&self, etag: &ETag) -> bool {
        match self {
            Self::Any => true,
            Self::Tags(tags) => tags.iter().any(|tag| tag.etag == *etag),
            Self::CreatedBefore(_) => false,
        }
    }
}
