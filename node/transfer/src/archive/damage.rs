//! What is wrong with an archive, and whether reading continues after it.

use std::{fmt::Display, io};

/// The most findings that are kept. Later ones are only counted.
const FINDINGS_MAX: usize = 50_000;

/// What to do with a corrupt or truncated archive.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OnDamage {
    /// Use none of it.
    Reject,
    /// Use its intact items, and report the others.
    Salvage,
}

pub(super) fn corrupt(cause: impl Display) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("the archive is corrupt: {cause}"))
}

pub(super) fn truncated(cause: impl Display) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("the archive is truncated: {cause}"))
}

/// For a member that is foreign or of an unsupported type. All data may be intact.
pub(super) fn unsupported(cause: impl Display) -> io::Error {
    io::Error::new(
        io::ErrorKind::InvalidData,
        format!("the archive is not supported in this form: {cause}"),
    )
}

/// The remedy for a member that `tar` has stored as a link or a sparse file. A salvage would lack that member.
pub(super) const UNPACK: &str = "unpack the archive, and import the directory";

/// For an error of the operating system, which says nothing about the archive itself.
pub(super) fn unreadable(cause: impl Display) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("cannot read the archive: {cause}"))
}

/// Whether the error is one of the above, after which a salvage can use the rest of the archive.
pub(super) fn is_damage(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::InvalidData
}

pub(super) struct Damage {
    pub(super) policy: OnDamage,
    pub(super) findings: Vec<String>,
    pub(super) omitted: u64,
}

impl Damage {
    pub(super) fn new(policy: OnDamage) -> Self {
        Self {
            policy,
            findings: Vec::new(),
            omitted: 0,
        }
    }

    /// Records a finding, or returns it if the archive is to be rejected.
    pub(super) fn add(&mut self, error: io::Error) -> io::Result<()> {
        match self.policy {
            OnDamage::Reject => return Err(error),
            OnDamage::Salvage if self.findings.len() < FINDINGS_MAX => self.findings.push(error.to_string()),
            OnDamage::Salvage => self.omitted += 1,
        }
        Ok(())
    }
}
