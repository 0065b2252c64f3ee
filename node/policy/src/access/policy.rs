//! The `[policy]` table of the rule file: stricter requirements for operations whose side effects exceed their usual permission.

use node_model::stream::StreamName;
use serde::Deserialize;

use super::{grant::Right, rules_error::EntryError};

/// The table as it is written.
#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Table {
    fork_requires: Option<String>,
    cross_bucket_fork_requires: Option<String>,
    snapshot_trim_requires: Option<String>,
    close_requires: Option<String>,
}

/// The rights that forks, trimming snapshots and closes require.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Policy {
    fork: Right,
    cross_bucket_fork: Right,
    /// Required to publish a snapshot that trims its stream.
    pub snapshot_trim: Right,
    /// Required to close a stream, in addition to the right of the request itself.
    pub close: Option<Right>,
}

impl Default for Policy {
    fn default() -> Self {
        Self {
            fork: Right::Read,
            cross_bucket_fork: Right::Read,
            snapshot_trim: Right::Append,
            close: None,
        }
    }
}

impl Policy {
    pub(super) fn parse(table: &Table) -> Result<Self, EntryError> {
        let for_forks = &[Right::Read, Right::Append, Right::Create, Right::Delete];
        let for_trims = &[Right::Append, Right::Delete];
        let for_closes = &[Right::Append, Right::Create, Right::Delete];
        let close = choose("close_requires", table.close_requires.as_deref(), for_closes)?;
        let cross_bucket = table.cross_bucket_fork_requires.as_deref();
        let trim = table.snapshot_trim_requires.as_deref();
        Ok(Self {
            fork: choose("fork_requires", table.fork_requires.as_deref(), for_forks)?,
            cross_bucket_fork: choose("cross_bucket_fork_requires", cross_bucket, for_forks)?,
            snapshot_trim: choose("snapshot_trim_requires", trim, for_trims)?,
            // By default, `create` alone suffices for a stream that is created closed.
            close: (close != Right::Append).then_some(close),
        })
    }

    /// The rights that a fork requires on its source, in addition to [`Right::Read`].
    #[must_use]
    pub fn fork_right(&self, source: &StreamName, fork: &StreamName) -> [Right; 2] {
        if source.bucket() == fork.bucket() {
            [self.fork, Right::Read]
        } else {
            [self.fork, self.cross_bucket_fork]
        }
    }
}

/// The right that a key names. The first choice is the default.
fn choose(key: &'static str, name: Option<&str>, choices: &'static [Right]) -> Result<Right, EntryError> {
    let Some(name) = name else { return Ok(choices[0]) };
    name.parse()
        .ok()
        .filter(|right| choices.contains(right))
        .ok_or_else(|| EntryError::Policy {
            key,
            value: name.to_owned(),
            choices,
        })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::access::{Rules, RulesError};

    fn policy(keys: &str) -> Result<Policy, RulesError> {
        Rules::parse(&format!("[policy]\n{keys}")).map(|rules| rules.policy)
    }

    #[test]
    fn a_policy_raises_the_required_rights() {
        use Right::{Append, Delete, Read};
        let source = StreamName::from_parts("a", "x");
        let table = [
            ("", [Read, Read], [Read, Read], Append),
            ("fork_requires = 'append'", [Append, Read], [Append, Read], Append),
            (
                "cross_bucket_fork_requires = 'delete'",
                [Read, Read],
                [Read, Delete],
                Append,
            ),
            ("snapshot_trim_requires = 'delete'", [Read, Read], [Read, Read], Delete),
        ];
        for (keys, within, across, trim) in table {
            let policy = policy(keys).expect(keys);
            let fork_into = |bucket| policy.fork_right(&source, &StreamName::from_parts(bucket, "y"));
            assert_eq!(
                (fork_into("a"), fork_into("b"), policy.snapshot_trim),
                (within, across, trim)
            );
        }
        assert_eq!(policy(""), Ok(Policy::default()));
    }

    #[test]
    fn an_invalid_policy_is_rejected() {
        let table = [
            ("snapshot_trim_requires = 'read'", "choose from append, delete"),
            ("fork_requires = 'operate'", "choose from read, append, create, delete"),
            ("close_requires = 'read'", "choose from append, create, delete"),
            ("forks = 'delete'", "unknown field `forks`"),
        ];
        for (keys, expected) in table {
            let error = policy(keys).expect_err(keys).to_string();
            assert!(error.contains(expected), "{error}");
        }
    }
}
