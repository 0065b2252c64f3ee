//! A corrupt index is found by a scrub, is reported from then on, and is replaced after one restart, without the log and the vote.

use super::{Violation, ensure, violated};

const NAME: &str = "index-repair";

/// One start may fail before it has recorded the corruption, and the next one replaces the index.
const STARTS_MAX: u64 = 2;

/// What an operator observes while the index of a node is corrupt.
#[derive(Debug, Clone, Copy, Default)]
pub struct Observation {
    /// A scrub of the node has finished without reporting it.
    pub is_scrub_clean: bool,
    /// The status is healthy after a scrub, without a restart in between.
    pub is_healthy: bool,
    /// How often the node has started since, without any other fault.
    pub starts: u64,
}

/// Checks an observation of a node whose index is still corrupt.
///
/// # Errors
/// If the corruption is overlooked, or the node is in a crash loop.
pub fn index_repair(node: u32, seen: Observation) -> Result<(), Violation> {
    let because = match seen {
        _ if seen.is_scrub_clean => "a scrub reports nothing".to_owned(),
        _ if seen.is_healthy => "the status is healthy after a scrub".to_owned(),
        Observation { starts, .. } if starts > STARTS_MAX => format!("it is still in use after {starts} starts"),
        _ => return Ok(()),
    };
    violated(NAME, format_args!("the index of n{node} is corrupt, but {because}"))
}

/// Checks a node whose index was corrupt while another replica was intact: it must be the same member as `before`, if that is known. Its
/// votes and its log are then checked like those of any member.
///
/// # Errors
/// If it has discarded its whole directory.
pub fn index_replacement(node: u32, before: Option<u64>, after: Option<u64>) -> Result<(), Violation> {
    let because = format_args!("n{node} has discarded its log and its votes, although only its index was corrupt");
    ensure(before.is_none() || before == after, NAME, because)
}
