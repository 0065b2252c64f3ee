//! Result of a check: the property holds, is violated, or the check is inconclusive. Only the first is a pass.

use serde::Serialize;

use crate::history::History;
use crate::names::{Aliases, PROPERTY_NAMES};

deprecated_names!(verdict);

/// The result of checking one property.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case", tag = "verdict")]
pub enum Verdict {
    /// No violation was found.
    Holds,
    /// A violation was found.
    Broken {
        /// The property's [original name](crate::names).
        law: String,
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
    pub fn broken(property: &str, because: impl Into<String>, operations: impl Into<Vec<u32>>) -> Self {
        Self::Broken {
            law: property.into(),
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
            Self::Broken { .. } => "violated",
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
#[derive(Clone, Copy)]
pub struct Property {
    /// The [original name](crate::names), which never changes. `Display` writes the current one.
    pub name: &'static str,
    /// The checker.
    pub judge: fn(&History) -> Verdict,
}

impl Property {
    pub(crate) const fn new(name: &'static str, checker: fn(&History) -> Verdict) -> Self {
        Self {
            name: PROPERTY_NAMES.original(name),
            judge: checker,
        }
    }

    /// A violation of this property.
    pub(crate) fn broken(&self, because: impl Into<String>, operations: impl Into<Vec<u32>>) -> Verdict {
        Verdict::broken(self.name, because, operations)
    }
}

impl std::fmt::Debug for Property {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.name)
    }
}

impl std::fmt::Display for Property {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.pad(PROPERTY_NAMES.current(self.name))
    }
}

/// The verdict on one property.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct CheckResult {
    /// The property's [original name](crate::names).
    pub law: String,
    /// What the checker found.
    #[serde(flatten)]
    pub verdict: Verdict,
}

/// A result in JSON: `law` is the original name of its property, and `property` the current one.
#[derive(Serialize)]
pub(crate) struct NamedResult<'a> {
    property: &'a str,
    #[serde(flatten)]
    result: CheckResult,
}

impl CheckResult {
    pub(crate) fn named(&self, names: Aliases) -> NamedResult<'_> {
        let law = names.original(&self.law).to_owned();
        let mut verdict = self.verdict.clone();
        if let Verdict::Broken { law, .. } = &mut verdict {
            *law = names.original(law).to_owned();
        }
        NamedResult {
            property: names.current(&self.law),
            result: Self { law, verdict },
        }
    }
}

/// Checks each property of the history, in the order given.
#[must_use]
pub fn check(properties: &[Property], history: &History) -> Vec<CheckResult> {
    let result = |property: &Property| CheckResult {
        law: property.name.into(),
        verdict: (property.judge)(history),
    };
    properties.iter().map(result).collect()
}
