//! Grants: the permissions of a credential.

use std::{fmt, str::FromStr, sync::Arc};

use node_model::timestamp;

use super::{
    limits::Account,
    scope::{SUBSCRIPTIONS, Scope, Target},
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
    /// Create, read, change and delete subscriptions, and claim their wakes.
    Subscribe,
}

impl Right {
    /// All rights, with their names in files and tokens.
    pub const ALL: [(Self, &'static str); 7] = [
        (Self::Read, "read"),
        (Self::Append, "append"),
        (Self::Create, "create"),
        (Self::Delete, "delete"),
        (Self::Operate, "operate"),
        (Self::Metrics, "metrics"),
        (Self::Subscribe, "subscribe"),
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

    /// Whether it can be limited to some streams or subscriptions.
    pub(super) fn is_scoped(self) -> bool {
        !matches!(self, Self::Operate | Self::Metrics)
    }

    /// Whether a scope in this bucket can limit it. `subscribe` takes the scopes of subscriptions, and no other right does.
    pub(super) fn applies_in(self, bucket: &str) -> bool {
        self.is_scoped() && (self == Self::Subscribe) == (bucket == SUBSCRIPTIONS)
    }

    fn includes(self, other: Self) -> bool {
        self == other || (self, other) == (Self::Operate, Self::Metrics)
    }
}

/// Parses a right in the rule file or on the command line, in any case.
impl FromStr for Right {
    type Err = UnknownRight;

    fn from_str(name: &str) -> Result<Self, UnknownRight> {
        Self::named(&name.trim().to_ascii_lowercase()).ok_or_else(|| UnknownRight { name: name.to_owned() })
    }
}

/// A name that is not that of a permission.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("unknown permission {name:?}: choose from {}", Right::ALL.map(|(_, known)| known).join(", "))]
pub struct UnknownRight {
    name: String,
}

/// The permissions of a credential.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Grant {
    /// The account whose limits its requests count against.
    pub account: Account,
    /// Each right with its scope; `None` for all streams.
    pub rights: Vec<(Right, Option<Scope>)>,
    /// The first instant at which the credential is rejected, in Unix milliseconds. Includes the leeway of a JWT.
    pub expires_ms: Option<u64>,
    /// The permissions of requests without a token, which every credential has as well.
    pub(super) anonymous: Option<Arc<Grant>>,
    /// Why the credential may have fewer permissions than its issuer intended.
    pub(super) hint: Option<String>,
}

/// A permission that a request needs and its credential lacks.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MissingPermission {
    /// The narrowest permission that suffices, as a scope claim spells it: `append:=chat/a`.
    pub permission: String,
    hint: Option<String>,
}

impl fmt::Display for MissingPermission {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "access denied. Missing permission: {}", self.permission)?;
        self.hint.iter().try_for_each(|hint| write!(f, " ({hint})"))
    }
}

impl Grant {
    /// Whether the credential or the anonymous permissions allow an access.
    #[must_use]
    pub fn allows(&self, right: Right, target: Target<'_>) -> bool {
        let anonymous = self.anonymous.as_deref();
        self.allows_itself(right, target) || anonymous.is_some_and(|grant| grant.allows_itself(right, target))
    }

    /// Like [`Grant::allows`].
    ///
    /// # Errors
    /// The permission that is missing.
    pub fn check(&self, right: Right, target: Target<'_>) -> Result<(), MissingPermission> {
        if self.allows(right, target) {
            return Ok(());
        }
        let permission = match target {
            Target::Any | Target::All => right.name().to_owned(),
            _ => format!("{}:{target}", right.name()),
        };
        let hint = self.hint.clone();
        Err(MissingPermission { permission, hint })
    }

    /// Its permissions and the anonymous ones, as a scope claim spells them. Some may be repeated.
    pub fn permissions(&self) -> impl Iterator<Item = String> {
        self.all_rights().map(|(right, scope)| match scope {
            None => right.name().to_owned(),
            Some(scope) => format!("{}:{scope}", right.name()),
        })
    }

    fn all_rights(&self) -> impl Iterator<Item = &(Right, Option<Scope>)> {
        let anonymous = self.anonymous.iter().flat_map(|grant| &grant.rights);
        self.rights.iter().chain(anonymous)
    }

    /// The expiry time in RFC 3339 format.
    #[must_use]
    pub fn expiry(&self) -> Option<String> {
        self.expires_ms.map(timestamp::format)
    }

    /// Whether an access is allowed without the anonymous permissions.
    pub(super) fn allows_itself(&self, right: Right, target: Target<'_>) -> bool {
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

    /// The subscriptions that it may manage.
    pub(super) fn subscriptions(&self) -> Vec<Scope> {
        let all = Scope {
            bucket: SUBSCRIPTIONS.to_owned(),
            prefix: String::new(),
            exact: false,
        };
        let given = self.rights.iter().filter(|(right, _)| *right == Right::Subscribe);
        Scope::disjoint(given.map(|(_, scope)| scope.as_ref().unwrap_or(&all).clone()).collect())
    }

    /// The credential that an access counts against: the anonymous one if only that allows it.
    pub(super) fn responsible(&self, right: Right, target: Target<'_>) -> &Self {
        match &self.anonymous {
            Some(anonymous) if !self.allows_itself(right, target) => anonymous,
            _ => self,
        }
    }

    /// The buckets in which it includes a right on some streams; `None` for all buckets.
    #[must_use]
    pub fn buckets(&self, right: Right) -> Option<Vec<&str>> {
        let given = self.all_rights().filter(|(given, _)| given.includes(right));
        let buckets = given.map(|(_, scope)| scope.as_ref().map(|scope| scope.bucket.as_str()));
        buckets.collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn grant(rights: &[(Right, &str)]) -> Grant {
        let scope = |text: &str| (!text.is_empty()).then(|| Scope::parse(text).expect("a scope").remove(0));
        Grant {
            rights: rights.iter().map(|(right, on)| (*right, scope(on))).collect(),
            ..Grant::default()
        }
    }

    #[test]
    fn a_right_covers_its_streams_only() {
        let stream = |bucket, prefix| Target::Streams { bucket, prefix };
        let room = grant(&[
            (Right::Read, "chat/room-*"),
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
            (Right::Read, Target::Any, true),
            (Right::Read, Target::All, false),
        ];
        for (right, target, expected) in table {
            assert_eq!(room.allows(right, target), expected, "{right:?} {target:?}");
        }
        assert_eq!(room.buckets(Right::Read), Some(vec!["chat", "logs"]));
        assert_eq!(grant(&[(Right::Read, "")]).buckets(Right::Read), None);
    }

    #[test]
    fn anonymous_permissions_apply_to_every_credential() {
        let user = Grant {
            anonymous: Some(Arc::new(grant(&[(Right::Read, "public")]))),
            ..grant(&[(Right::Read, "chat")])
        };
        let news = Target::Stream {
            bucket: "public",
            name: "news",
        };
        assert!(user.allows(Right::Read, news) && !user.allows(Right::Append, news));
        assert_eq!(user.buckets(Right::Read), Some(vec!["chat", "public"]));
    }

    #[test]
    fn a_missing_permission_is_spelled_as_in_a_scope_claim() {
        let bucket = "chat";
        let table = [
            (Right::Append, Target::Stream { bucket, name: "a" }, "append:=chat/a"),
            (Right::Read, Target::Streams { bucket, prefix: "a/" }, "read:chat/a/"),
            (Right::Delete, Target::Streams { bucket, prefix: "" }, "delete:chat"),
            (Right::Operate, Target::Any, "operate"),
            (Right::Read, Target::All, "read"),
            (Right::Subscribe, Target::subscription("a"), "subscribe:=__ds/a"),
        ];
        for (right, target, expected) in table {
            let missing = Grant::default().check(right, target).expect_err(expected);
            assert_eq!(missing.permission, expected);
        }
    }

    #[test]
    fn operators_may_read_metrics_and_no_streams() {
        let operator = grant(&[(Right::Operate, "")]);
        assert!(operator.allows(Right::Metrics, Target::Any));
        assert!(!operator.allows(Right::Read, Target::Any));
        assert!(!grant(&[(Right::Metrics, "")]).allows(Right::Operate, Target::Any));
    }
}
