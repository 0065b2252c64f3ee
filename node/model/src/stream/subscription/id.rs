//! Ids of subscriptions.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::limits::ID_BYTES_MAX;
use crate::ids::GroupId;
use crate::stream::name::{StreamName, group_of};

/// The id of a subscription, as its creator chose it. It is not empty, and has no control characters.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct SubscriptionId(String);

/// Why a text is no subscription id.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum BadId {
    /// Empty, or longer than [`ID_BYTES_MAX`].
    #[error("subscription id must have 1 to {ID_BYTES_MAX} bytes after percent-decoding")]
    Length,
    /// NUL, or another control character.
    #[error("subscription id must not contain control characters")]
    Control,
    /// `.` or `..`, which clients would remove from the callback URL.
    #[error("subscription id must not be \".\" or \"..\"")]
    Dots,
}

impl SubscriptionId {
    /// Checks a percent-decoded id.
    ///
    /// # Errors
    /// When it is empty or too long, has a control character, or is `.` or `..`.
    pub fn parse(text: &str) -> Result<Self, BadId> {
        match text {
            _ if text.is_empty() || text.len() > ID_BYTES_MAX => Err(BadId::Length),
            _ if text.chars().any(char::is_control) => Err(BadId::Control),
            "." | ".." => Err(BadId::Dots),
            _ => Ok(Self(text.to_owned())),
        }
    }

    /// The text.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// The reserved name by which its commands are routed. No stream has it.
    #[must_use]
    pub fn name(&self) -> StreamName {
        StreamName::reserved(&format!("subscriptions/{}", self.0))
    }

    /// Its group, of so many.
    #[must_use]
    pub fn group(&self, groups: u32) -> GroupId {
        group_of(&self.name(), groups)
    }
}

impl fmt::Display for SubscriptionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// One incarnation of a subscription, as other groups refer to it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct SubscriptionRef {
    /// The id.
    pub id: SubscriptionId,
    /// Log index of the entry that created it.
    pub incarnation: u64,
}
