//! Findings of the audit: what a restore of a group would lack. The group's leader keeps them up to date.

use std::fmt;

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
    /// What is wrong with files that only earlier times need, or that cannot be deleted. Each names a file.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub file_warnings: Vec<String>,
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

/// Why an object cannot be read.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Defect {
    /// It does not exist.
    #[default]
    Missing,
    /// It is shorter than it was written, or its head is corrupt.
    Truncated,
    /// See [`ObjectInfo::is_archived`](storage::cold::ObjectInfo::is_archived).
    Archived,
}

impl fmt::Display for Defect {
    /// The predicate of a sentence about the object.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Missing => "is missing from the object store",
            Self::Truncated => "is truncated or corrupt in the object store",
            Self::Archived => "is in an archive storage class",
        })
    }
}

/// Whether the objects that a group references can be read.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ObjectAudit {
    /// This leader has not listed them yet.
    #[default]
    Pending,
    /// All of them are intact.
    Complete,
    /// Some are not.
    Missing {
        /// How many.
        count: u64,
        /// The key of the first one.
        first: String,
        /// What is wrong with that one.
        #[serde(default)]
        defect: Defect,
    },
    /// The listing failed with this error.
    Failed(String),
}

impl ObjectAudit {
    /// Whether objects have defects, or cannot be listed.
    #[must_use]
    pub fn has_failed(&self) -> bool {
        matches!(self, Self::Missing { .. } | Self::Failed(_))
    }
}
