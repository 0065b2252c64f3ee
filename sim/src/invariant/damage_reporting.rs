//! Known damage is never healthy: a scrub finds corrupt cold data, and the status then names its stream until it is
//! repaired.

use super::{Violation, ensure};

/// Checks what a node reports `when` it must know that `stream` is damaged. `problems` is the text of a status or a
/// scrub.
///
/// # Errors
/// If it does not name the stream.
pub fn damage_reporting(stream: &str, when: &str, problems: &str) -> Result<(), Violation> {
    let because = format_args!("the cold data of {stream} is corrupt, but {when}, the node reports: {problems}");
    ensure(problems.contains(stream), "damage-reporting", because)
}
