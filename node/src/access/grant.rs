//! Grants: which rights the holder of a token has, and on which streams.

use super::{
    limits::Account,
    scope::{Scope, Target},
};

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

    /// The streams that it may create or append to; `None` for all.
    pub(super) fn writable(&self) -> Option<Vec<Scope>> {
        let writes = self
            .rights
            .iter()
            .filter(|(right, _)| matches!(right, Right::Create | Right::Append));
        let scopes: Option<Vec<Scope>> = writes.map(|(_, scope)| scope.clone()).collect();
        scopes.map(Scope::disjoint)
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
}
