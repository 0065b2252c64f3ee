//! The task runner, `cargo xtask`: the steps of the gate, and the tools that build a changed copy of the simulator.
//!
//! | module | holds |
//! |---|---|
//! | [`steps`] | the table of steps, and their commands |
//! | [`step`], [`selection`], [`runner`] | what a step is; which steps run; their scheduling |
//! | [`shell`] | execution of commands |
//! | [`layers`] | the crates of which `node` consists |
//! | [`servers`] | real servers for scripts |
//! | [`scratch`], [`switches`] | a copy of the sources that may be changed; all seeded bugs in one build |
//! | [`planted`], [`bugs`] | the search for seeded bugs; their patches and their table |
//! | `reverts`, `test_programs` | seeded bugs that revert a fix; the executables with tests |
//! | [`coverage`] | the code that the simulator reaches |
//! | [`engines`] | the simulator's other engines |
//!
//! The tests of this crate also check the rules of the architecture and the documents.

#![expect(clippy::disallowed_methods, reason = "the task runner is not part of a node")]

pub mod bugs;
pub mod coverage;
pub mod engines;
pub mod layers;
pub mod planted;
mod reverts;
pub mod runner;
pub mod scratch;
pub mod selection;
pub mod servers;
pub mod shell;
pub mod step;
pub mod steps;
pub mod switches;
mod test_programs;
