//! Errors in the rule file.

use node_model::stream::BadName;

use super::{
    grant::{Right, UnknownRight},
    scope::{Misspelling, ScopeError},
};
use crate::config::Ambiguity;

/// Why a rule file is rejected.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RulesError {
    /// It is not TOML, or has an unknown, missing or mistyped key.
    #[error("{}", .0.to_string().trim_end())]
    Syntax(#[from] toml::de::Error),
    /// An entry is invalid.
    #[error("{entry}: {error}")]
    Entry {
        /// The entry, such as `token "reader"` or `[policy]`.
        entry: String,
        /// The defect.
        error: EntryError,
    },
}

/// Why an entry of a rule file is invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum EntryError {
    /// Another entry has the same name.
    #[error("the name is defined twice")]
    DuplicateName,
    /// Another token has the same digest.
    #[error("another token has the same sha256")]
    DuplicateDigest,
    /// `sha256` is not a digest.
    #[error("sha256 must have 64 hexadecimal digits")]
    Digest,
    /// `expires` is not a timestamp.
    #[error("expires must be an RFC 3339 timestamp, such as 2027-01-31T00:00:00Z")]
    Expiry,
    /// The value of this key is not a size.
    #[error("{0} must be a size with a unit, such as \"10MiB\"")]
    Size(&'static str),
    /// The value of this key has several meanings.
    #[error("{0}: {1}")]
    Ambiguous(&'static str, Ambiguity),
    /// A rate limit is zero.
    #[error("a rate limit must be at least 1: to deny all requests, remove the permissions")]
    ZeroRate,
    /// A quota has no scope.
    #[error("the quotas `streams` and `stored` require a list of buckets or prefixes in `on`")]
    UnscopedQuota,
    /// A bucket has a quota on subscriptions.
    #[error("subscriptions belong to no bucket: set `subscriptions` and `links` for a token, [anonymous] or [jwt]")]
    SubscriptionsOfBucket,
    /// A bucket name contains a slash.
    #[error("a bucket name must not contain a slash")]
    SlashInBucket,
    /// A bucket name is invalid in another way.
    #[error("invalid name: {0}")]
    BucketName(BadName),
    /// `on` has the wrong type, or is empty.
    #[error("`on` must be \"all\", or a list such as [\"chat\", \"logs/web/\", \"=inbox/ann\"]")]
    ScopeList,
    /// An element of `on` is invalid.
    #[error(transparent)]
    Scope(#[from] ScopeError),
    /// An element of `on` in a `[[jwt.rule]]` is invalid.
    #[error("invalid template {text:?}: {error}")]
    Template {
        /// The template.
        text: String,
        /// The defect.
        error: TemplateError,
    },
    /// An element of `rights` is invalid.
    #[error(transparent)]
    Right(#[from] UnknownRight),
    /// A cluster-wide permission is limited to some streams.
    #[error("{} applies to the whole cluster: grant it in a separate rule with on = \"all\"", .0.name())]
    ScopedClusterRight(Right),
    /// No element of `on` can limit this permission.
    #[error(
        "`on` has no scope for {}: subscribe takes a prefix of subscription ids (\"__ds/chat-\"), and other \
         permissions take buckets or streams",
        .0.name()
    )]
    NoScopeFor(Right),
    /// `when` is missing or has the wrong type.
    #[error(
        "write when = \"authenticated\" to match every valid token, or list claims, such as when = {{ role = \"admin\" }}"
    )]
    Condition,
    /// `when` is an empty table.
    #[error("`when` lists no claim: to match every valid token, write when = \"authenticated\"")]
    EmptyCondition,
    /// The value that `when` requires of this claim has an unsupported type.
    #[error("when: {0} must be a string, a boolean, an integer, or a non-empty list of these")]
    ClaimValue(String),
    /// A key of `[policy]` names a permission that it does not allow.
    #[error("{key} = {value:?} is invalid: choose from {}", .choices.iter().map(|right| right.name()).collect::<Vec<_>>().join(", "))]
    Policy {
        /// The key.
        key: &'static str,
        /// Its value.
        value: String,
        /// The allowed values.
        choices: &'static [Right],
    },
}

impl EntryError {
    pub(super) fn in_entry(self, entry: impl Into<String>) -> RulesError {
        RulesError::Entry {
            entry: entry.into(),
            error: self,
        }
    }
}

/// Why a scope template is invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TemplateError {
    /// A placeholder is malformed.
    #[error("write a placeholder as {{CLAIM}}, such as \"users/{{sub}}/\"")]
    Placeholder,
    /// A path segment has two placeholders.
    #[error("two placeholders in one path segment are ambiguous: separate them with a slash")]
    Ambiguous,
    /// It has a wildcard, or is a list.
    #[error("{}", .0.remedy_in_file())]
    Misspelled(Misspelling),
    /// No stream name can match it.
    #[error("it matches no valid stream name: {0}")]
    Name(BadName),
    /// This prefix ends in the path segment of a placeholder.
    #[error(
        "it would also match every longer claim value: write \"{0}/\" for the streams below it, or \"={0}\" for one stream"
    )]
    OpenPrefix(String),
}
