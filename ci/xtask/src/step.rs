//! The definition of a step.

use anyhow::Result;

use crate::shell::Shell;

/// The error of a step that cannot run on this machine. It is reported, and does not fail the gate.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct Skipped(pub &'static str);

/// When the gate runs a step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Level {
    /// Always. It must not depend on the commit's hash or date, nor on an unseeded random number.
    Default,
    /// With `--full`, or with `--since` if one of its inputs has changed.
    Full,
    /// Never: it is a part of another step, or is run by hand.
    ByName,
}

/// A named check, or a build that checks need.
#[derive(Clone, Copy)]
pub struct Step {
    /// Its name on the command line.
    pub name: &'static str,
    /// What it checks or builds.
    pub about: &'static str,
    /// Earlier steps that must have passed. They are selected with it.
    pub needs: &'static [&'static str],
    /// Earlier steps that must have ended, if they are selected.
    pub after: &'static [&'static str],
    /// Whether later steps start while it runs.
    pub is_background: bool,
    /// When the gate runs it.
    pub level: Level,
    /// Prefixes of the paths of its own files, for `--since`.
    pub inputs: &'static [&'static str],
    /// Commands that install what it needs. The step `tools` runs them ahead of it.
    pub installs: &'static [&'static str],
    /// Its commands.
    pub run: fn(&Shell) -> Result<()>,
}

impl Step {
    /// A foreground step of the default gate, without prerequisites.
    pub const fn new(name: &'static str, about: &'static str, run: fn(&Shell) -> Result<()>) -> Self {
        Self {
            name,
            about,
            needs: &[],
            after: &[],
            is_background: false,
            level: Level::Default,
            inputs: &[],
            installs: &[],
            run,
        }
    }

    /// Sets [`Step::needs`].
    #[must_use]
    pub const fn needs(self, needs: &'static [&'static str]) -> Self {
        Self { needs, ..self }
    }

    /// Sets [`Step::after`].
    #[must_use]
    pub const fn after(self, after: &'static [&'static str]) -> Self {
        Self { after, ..self }
    }

    /// Sets [`Step::is_background`].
    #[must_use]
    pub const fn in_background(mut self) -> Self {
        self.is_background = true;
        self
    }

    /// Leaves it out of the default gate, and sets [`Step::inputs`].
    #[must_use]
    pub const fn only_in_full(mut self, inputs: &'static [&'static str]) -> Self {
        self.level = Level::Full;
        Self { inputs, ..self }
    }

    /// Sets [`Step::installs`].
    #[must_use]
    pub const fn installs(self, installs: &'static [&'static str]) -> Self {
        Self { installs, ..self }
    }

    /// Leaves it out of the gate.
    #[must_use]
    pub const fn only_by_name(mut self) -> Self {
        self.level = Level::ByName;
        self
    }
}
