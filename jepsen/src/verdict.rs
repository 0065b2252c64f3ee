//! Result of a check: the property holds, is violated, or the check is inconclusive. Only the first is a pass.

use serde::Serialize;

use crate::history::History;

/// The result of checking one property.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case", tag = "verdict")]
pub enum Verdict {
    /// No violation was found.
    Holds,
    /// A violation was found.
    Violated {
        /// The name of the property.
        #[serde(skip)]
        property: String,
        /// A description of the violation.
        because: String,
        /// The events concerned, by id.
        operations: Vec<u32>,
    },
    /// The check is inconclusive.
    Unknown {
        /// The reason.
        because: String,
    },
}

impl Verdict {
    /// A violation of the property with this name.
    #[must_use]
    pub fn violated(property: &str, because: impl Into<String>, operations: impl Into<Vec<u32>>) -> Self {
        Self::Violated {
            property: property.into(),
            because: because.into(),
            operations: operations.into(),
        }
    }

    /// An inconclusive check.
    #[must_use]
    pub fn unknown(because: impl Into<String>) -> Self {
        let because = because.into();
        Self::Unknown { because }
    }

    /// Whether this is [`Verdict::Holds`].
    #[must_use]
    pub fn passes(&self) -> bool {
        matches!(self, Self::Holds)
    }

    /// `holds`, `violated` or `inconclusive`.
    #[must_use]
    pub fn word(&self) -> &'static str {
        match self {
            Self::Holds => "holds",
            Self::Violated { .. } => "violated",
            Self::Unknown { .. } => "inconclusive",
        }
    }

    /// The first violation among several verdicts, or else the first inconclusive one; [`Verdict::Holds`] if all pass.
    pub(crate) fn first_failure(verdicts: impl IntoIterator<Item = Self>) -> Self {
        let failures = verdicts.into_iter().filter(|verdict| !verdict.passes());
        failures
            .min_by_key(|verdict| matches!(verdict, Self::Unknown { .. }))
            .unwrap_or(Self::Holds)
    }
}

/// A property of histories.
#[derive(Clone, Copy, Debug)]
pub struct Property {
    /// Its name.
    pub name: &'static str,
    /// The checker.
    pub judge: fn(&History) -> Verdict,
}

impl Property {
    pub(crate) const fn new(name: &'static str, checker: fn(&History) -> Verdict) -> Self {
        Self { name, judge: checker }
    }

    /// A violation of this property.
    pub(crate) fn violated(&self, because: impl Into<String>, operations: impl Into<Vec<u32>>) -> Verdict {
        Verdict::violated(self.name, because, operations)
    }
}

impl std::fmt::Display for Property {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.pad(self.name)
    }
}

/// The verdict on one property.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct CheckResult {
    /// The name of the property.
    pub property: String,
    /// What the checker found.
    #[serde(flatten)]
    pub verdict: Verdict,
}

/// Checks each property of the history, in the order given.
#[must_use]
pub fn check(properties: &[Property], history: &History) -> Vec<CheckResult> {
    let result = |property: &Property| CheckResult {
        property: property.name.into(),
        verdict: (property.judge)(history),
    };
    properties.iter().map(result).collect()
}
