//! Patterns of stream paths. The segment `*` matches one segment, `**` any number including none, and all else is
//! literal.
//!
//! A pattern is an automaton with a state for each segment. All its states advance at once, as bits of a fixed number of
//! words (the shift-and algorithm). So matching never backtracks, and takes time linear in the length of the path.

use std::{cmp::Ordering, collections::BTreeMap, fmt, sync::Arc};

use serde::{Deserialize, Serialize};

use super::limits::{GLOBSTARS_MAX, PATTERN_BYTES_MAX};
use crate::stream::name::{BadName, DEFAULT_BUCKET, StreamName};

/// The segment that matches one segment.
pub(super) const STAR: &str = "*";

/// The segment that matches any number of segments.
pub(super) const GLOBSTAR: &str = "**";

/// A set of states. Bit `n`: the first `n` segments of the pattern other than `**` have matched.
type States = [u64; (PATTERN_BYTES_MAX.div_ceil(2) + 1).div_ceil(64)];

/// A valid, normalized pattern. Cheap to clone.
#[derive(Clone, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Pattern(Arc<Automaton>);

#[derive(Clone, Default)]
struct Automaton {
    text: String,
    /// See [`Pattern::with_default_bucket`].
    names_default_bucket: bool,
    /// The states that each literal segment leads to.
    literals: BTreeMap<String, States>,
    /// The states that any segment leads to.
    stars: States,
    /// The states that any segment keeps.
    loops: States,
    /// The state in which the whole pattern has matched.
    last: usize,
}

/// Why a text is no pattern.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum BadPattern {
    /// Longer than [`PATTERN_BYTES_MAX`].
    #[error("pattern is longer than {PATTERN_BYTES_MAX} bytes")]
    TooLong,
    /// More than [`GLOBSTARS_MAX`] segments `**`.
    #[error("pattern has more than {GLOBSTARS_MAX} segments \"**\"")]
    TooManyGlobstars,
    /// No stream has such a path.
    #[error("pattern cannot match any stream: {0}")]
    Path(BadName),
}

impl Pattern {
    /// Checks a pattern, and normalizes it like a path: without outer slashes, and `_default/x` is `x`.
    ///
    /// # Errors
    /// When it exceeds a limit, or is no valid stream path.
    pub fn parse(text: &str) -> Result<Self, BadPattern> {
        if text.len() > PATTERN_BYTES_MAX {
            return Err(BadPattern::TooLong);
        }
        let name = StreamName::flat(text.trim_matches('/')).map_err(BadPattern::Path)?;
        if name.segments().filter(|segment| *segment == GLOBSTAR).count() > GLOBSTARS_MAX {
            return Err(BadPattern::TooManyGlobstars);
        }
        // Without its bucket, this one would match the streams of all buckets.
        let keeps_bucket = name.name() == GLOBSTAR && text.trim_matches('/').starts_with(DEFAULT_BUCKET);
        let text = if keeps_bucket { name.to_string() } else { name.path() };
        let mut automaton = Automaton::default();
        for segment in text.split('/') {
            automaton.last += usize::from(segment != GLOBSTAR);
            let states = match segment {
                GLOBSTAR => &mut automaton.loops,
                STAR => &mut automaton.stars,
                literal => automaton.literals.entry(literal.to_owned()).or_default(),
            };
            states[automaton.last / 64] |= 1 << (automaton.last % 64);
        }
        automaton.text = text;
        Ok(Self(Arc::new(automaton)))
    }

    /// The same pattern, except that one that begins with the default bucket also matches the streams whose path omits it:
    /// `_default/**` then matches `a`, and not only `_default/a/b`. It needs log format 9, and is stored with a leading slash.
    #[must_use]
    pub fn with_default_bucket(self) -> Self {
        match self.as_str().split_once('/') {
            Some((DEFAULT_BUCKET, _)) => Self(Arc::new(Automaton {
                names_default_bucket: true,
                ..(*self.0).clone()
            })),
            _ => self,
        }
    }

    /// The normalized text.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0.text
    }

    /// The segments before the first wildcard, without a trailing slash. Every matching path begins with them.
    #[must_use]
    pub fn literal_prefix(&self) -> &str {
        let literals = self
            .segments()
            .take_while(|segment| ![STAR, GLOBSTAR].contains(segment));
        let bytes: usize = literals.map(|segment| segment.len() + 1).sum();
        &self.as_str()[..bytes.saturating_sub(1)]
    }

    /// Whether it matches the [path](StreamName::path) of a stream. A reserved stream never matches.
    #[must_use]
    pub fn matches(&self, stream: &StreamName) -> bool {
        if stream.is_reserved() {
            return false;
        }
        let automaton = &*self.0;
        let mut states = States::default();
        states[0] = 1;
        let bucket = (automaton.names_default_bucket && stream.has_implicit_bucket()).then_some(DEFAULT_BUCKET);
        for segment in bucket.into_iter().chain(stream.segments()) {
            let literal = automaton.literals.get(segment);
            let mut carry = 0;
            for (at, word) in states.iter_mut().enumerate().take(automaton.last / 64 + 1) {
                let entered = automaton.stars[at] | literal.map_or(0, |literal| literal[at]);
                let advanced = (*word << 1) | carry;
                carry = *word >> 63;
                *word = (advanced & entered) | (*word & automaton.loops[at]);
            }
        }
        states[automaton.last / 64] & (1 << (automaton.last % 64)) != 0
    }

    pub(super) fn segments(&self) -> impl DoubleEndedIterator<Item = &str> {
        self.as_str().split('/')
    }
}

impl TryFrom<String> for Pattern {
    type Error = BadPattern;

    fn try_from(text: String) -> Result<Self, BadPattern> {
        let pattern = Self::parse(&text)?;
        Ok(if text.starts_with('/') {
            pattern.with_default_bucket()
        } else {
            pattern
        })
    }
}

impl From<Pattern> for String {
    fn from(pattern: Pattern) -> Self {
        let mark = if pattern.0.names_default_bucket { "/" } else { "" };
        format!("{mark}{pattern}")
    }
}

impl PartialEq for Pattern {
    fn eq(&self, other: &Self) -> bool {
        self.as_str() == other.as_str()
    }
}

impl Eq for Pattern {}

impl PartialOrd for Pattern {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Pattern {
    fn cmp(&self, other: &Self) -> Ordering {
        self.as_str().cmp(other.as_str())
    }
}

impl fmt::Debug for Pattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Pattern").field(&self.as_str()).finish()
    }
}

impl fmt::Display for Pattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}
