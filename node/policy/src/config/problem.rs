//! Errors and warnings about a configuration.

use std::fmt;

/// An error or a warning.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConfigProblem {
    /// Where the value was given.
    pub location: Location,
    /// The setting, as `section.name`; empty if it concerns none.
    pub key: String,
    /// What is wrong and what to do.
    pub message: String,
}

impl ConfigProblem {
    pub(super) fn new(location: Location, key: &str, message: impl Into<String>) -> Self {
        Self {
            location,
            key: key.to_owned(),
            message: message.into(),
        }
    }
}

/// Where a value was given.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Location {
    /// On this line of the file, from 1.
    Line(usize),
    /// In this environment variable.
    Variable(String),
    /// By this flag.
    Flag(&'static str),
    /// Nowhere: it is missing, or settings contradict each other.
    Nowhere,
}

/// `line 7: server.node_id: …`.
impl fmt::Display for ConfigProblem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.location {
            Location::Line(line) => write!(f, "line {line}: ")?,
            Location::Variable(name) => write!(f, "{name}: ")?,
            Location::Flag(name) => write!(f, "{name}: ")?,
            Location::Nowhere => {}
        }
        if !self.key.is_empty() {
            write!(f, "{}: ", self.key)?;
        }
        f.write_str(&self.message)
    }
}

impl std::error::Error for ConfigProblem {}
