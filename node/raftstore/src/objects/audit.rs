//! Findings of the audit: what a restore of a group would lack. The group's leader keeps them up to date.

use serde::{Deserialize, Serialize};

/// The findings about one group. Members exchange them as JSON.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Audit {
    /// What is wrong with the backup, as the predicate of a sentence. From the backup worker.
    pub backup: Option<String>,
    /// From the garbage collector.
    pub objects: ObjectAudit,
    /// From the backup worker, with `cold.backup_retention`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub period: Option<RestorablePeriod>,
}

/// The times to which a group can be restored, in Unix milliseconds.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RestorablePeriod {
    /// The earliest time. `None`: the period has not begun.
    pub since_ms: Option<u64>,
    /// The intervals for which the backup lacks the log, without their bounds.
    pub gaps: Vec<(u64, u64)>,
    /// For how long a time stays restorable.
    pub retention_ms: u64,
}

/// Whether the objects that a group references exist.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ObjectAudit {
    /// This leader has not listed them yet.
    #[default]
    Pending,
    /// All of them exist.
    Complete,
    /// Some do not.
    Missing {
        /// How many.
        count: u64,
        /// The key of the first one.
        first: String,
    },
    /// The listing failed with this error.
    Failed(String),
}

impl ObjectAudit {
    /// Whether objects are missing, or cannot be listed.
    #[must_use]
    pub fn has_failed(&self) -> bool {
        matches!(self, Self::Missing { .. } | Self::Failed(_))
    }
}
