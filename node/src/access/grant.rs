//! Grants: which rights the holder of a token has, and on which streams.

use super::limits::Account;
use crate::stream::StreamName;

/// What a request may do.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Right {
    /// Read streams and their snapshots, and list them.
    Read,
    /// Append to streams, close them, and publish snapshots.
    Append,
    /// Create streams and buckets.
    Create,
    /// Delete and trim streams, and delete buckets.
    Delete,
    /// Change the cluster. Includes [`Right::Metrics`].
    Operate,
    /// Read metrics and the state of nodes.
    Metrics,
}

impl Right {
    /// All rights, with their names in files and tokens.
    pub const ALL: [(Self, &'static str); 6] = [
        (Self::Read, "read"),
        (Self::Append, "append"),
        (Self::Create, "create"),
        (Self::Delete, "delete"),
        (Self::Operate, "operate"),
        (Self::Metrics, "metrics"),
    ];

    /// The right of a name.
    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        let found = Self::ALL.iter().find(|(_, known)| *known == name);
        found.map(|(right, _)| *right)
    }

    /// Its name.
    #[must_use]
    pub fn name(self) -> &'static str {
        Self::ALL[self as usize].1
    }

    /// What it permits, in a sentence.
    pub(crate) fn verb(self) -> &'static str {
        match self {
            Self::Read => "read",
            Self::Append => "append",
            Self::Create => "create streams",
            Self::Delete => "delete",
            Self::Operate => "operate the cluster",
            Self::Metrics => "read metrics",
        }
    }

    /// Whether it concerns streams, and can be limited to some.
    pub(super) fn is_on_streams(self) -> bool {
        !matches!(self, Self::Operate | Self::Metrics)
    }

    fn includes(self, other: Self) -> bool {
        self == other || (self, other) == (Self::Operate, Self::Metrics)
    }
}

/// Streams that a right is limited to: those of a bucket whose names begin with a text, which may be empty.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Scope {
    pub(crate) bucket: String,
    pub(crate) prefix: String,
}

impl Scope {
    /// Parses `chat` (a bucket) or `chat/room-` (its streams whose names begin with `room-`).
    ///
    /// # Errors
    /// If it is no name of a bucket, or of streams in it.
    pub fn parse(text: &str) -> Result<Self, String> {
        let (bucket, prefix) = text.split_once('/').unwrap_or((text, ""));
        let is_name = StreamName::flat(&format!("{bucket}/x")).is_ok() && !prefix.chars().any(char::is_control);
        if !is_name {
            return Err(format!(
                "{text:?} names no streams: write a bucket, as in \"chat\", or the beginning of names in it, as in \"chat/room-\""
            ));
        }
        Ok(Self {
            bucket: bucket.to_owned(),
            prefix: prefix.to_owned(),
        })
    }

    /// The same streams, none of them in two scopes.
    pub(super) fn disjoint(mut scopes: Vec<Self>) -> Vec<Self> {
        // A scope sorts directly before those that it contains.
        scopes.sort();
        scopes.dedup_by(|next, kept| next.bucket == kept.bucket && next.prefix.starts_with(&kept.prefix));
        scopes
    }

    fn covers(&self, target: Target<'_>) -> bool {
        match target {
            Target::Any => false,
            Target::Streams { bucket, prefix } => bucket == self.bucket && prefix.starts_with(&self.prefix),
        }
    }
}

/// What a request concerns.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Target<'a> {
    /// No stream in particular.
    Any,
    /// The streams of a bucket whose names begin with a text.
    Streams {
        /// The bucket.
        bucket: &'a str,
        /// The text; empty for all.
        prefix: &'a str,
    },
}

impl<'a> Target<'a> {
    /// One stream.
    #[must_use]
    pub fn stream(stream: &'a StreamName) -> Self {
        Self::Streams {
            bucket: stream.bucket(),
            prefix: stream.name(),
        }
    }
}

/// What the holder of a token may do.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Grant {
    /// Whose limits its requests count on.
    pub account: Account,
    /// Each right with the streams that it is limited to; `None` for all.
    pub rights: Vec<(Right, Option<Scope>)>,
    /// When it ends, in Unix milliseconds.
    pub expires_ms: Option<u64>,
}

impl Grant {
    /// Whether it includes a right.
    #[must_use]
    pub fn allows(&self, right: Right, target: Target<'_>) -> bool {
        self.rights.iter().any(|(given, scope)| {
            given.includes(right)
                && match scope {
                    None => true,
                    Some(_) if target == Target::Any => true,
                    Some(scope) => scope.covers(target),
                }
        })
    }

    /// The buckets in which it includes a right on some streams; `None` for all buckets.
    #[must_use]
    pub fn buckets(&self, right: Right) -> Option<Vec<&str>> {
        let given = self.rights.iter().filter(|(given, _)| given.includes(right));
        let buckets = given.map(|(_, scope)| scope.as_ref().map(|scope| scope.bucket.as_str()));
        buckets.collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn grant(rights: &[(Right, &str)]) -> Grant {
        let scope = |text: &str| (!text.is_empty()).then(|| Scope::parse(text).expect("a scope"));
        Grant {
            rights: rights.iter().map(|(right, on)| (*right, scope(on))).collect(),
            ..Grant::default()
        }
    }

    #[test]
    fn a_right_covers_its_streams_only() {
        let stream = |bucket, prefix| Target::Streams { bucket, prefix };
        let room = grant(&[
            (Right::Read, "chat/room-"),
            (Right::Append, "chat"),
            (Right::Read, "logs"),
        ]);
        let table = [
            (Right::Read, stream("chat", "room-1"), true),
            (Right::Read, stream("chat", "room-"), true),
            (Right::Read, stream("chat", "room"), false),
            (Right::Read, stream("chat", ""), false),
            (Right::Read, stream("chat2", "room-1"), false),
            (Right::Append, stream("chat", "other"), true),
            (Right::Delete, stream("chat", "room-1"), false),
            (Right::Operate, Target::Any, false),
        ];
        for (right, target, expected) in table {
            assert_eq!(room.allows(right, target), expected, "{right:?} {target:?}");
        }
        assert_eq!(room.buckets(Right::Read), Some(vec!["chat", "logs"]));
        assert_eq!(grant(&[(Right::Read, "")]).buckets(Right::Read), None);
    }

    #[test]
    fn operators_may_read_metrics_and_no_streams() {
        let operator = grant(&[(Right::Operate, "")]);
        assert!(operator.allows(Right::Metrics, Target::Any));
        assert!(!operator.allows(Right::Read, Target::Any));
        assert!(!grant(&[(Right::Metrics, "")]).allows(Right::Operate, Target::Any));
    }

    #[test]
    fn scopes_within_others_are_left_out() {
        let scopes = |texts: &[&str]| texts.iter().map(|text| Scope::parse(text).unwrap()).collect::<Vec<_>>();
        let given = scopes(&["logs/a", "chat/ab", "logs", "chat/b", "chat/a", "chat/ac", "chat2/a"]);
        assert_eq!(Scope::disjoint(given), scopes(&["chat/a", "chat/b", "chat2/a", "logs"]));
    }

    #[test]
    fn a_scope_is_a_bucket_or_the_beginning_of_names() {
        for text in ["chat", "chat/", "chat/a/b", "_default/hello"] {
            assert!(Scope::parse(text).is_ok(), "{text}");
        }
        for text in ["", "/chat", "..", "a\nb", "chat/a\0", "__ds"] {
            assert!(Scope::parse(text).is_err(), "{text}");
        }
    }
}
