//! Fork cleanup: refused and crashed forks leave nothing behind. Checked after recovery, when no fork is in progress:
//! every reference belongs to an existing fork, every fork has its reference and its source, and a deleted source is
//! kept only for existing forks.

use std::collections::BTreeMap;

use node::ids::GroupId;
use node::stream::{CrossGroupState, StreamName, Token, group_of};

/// The first problem found. `groups` holds the cross-group state of each group of one node, in order.
#[must_use]
pub fn no_fork_leaks(groups: &[CrossGroupState]) -> Option<String> {
    let count = u32::try_from(groups.len()).unwrap_or(u32::MAX);
    let group_of = |stream: &StreamName| group_of(stream, count).index();
    // Every existing fork: source's group, its incarnation, token.
    let mut forks: BTreeMap<(usize, u64, Token), &StreamName> = BTreeMap::new();
    for (number, ties) in (0..).zip(groups) {
        if let Some(intent) = ties.intents.values().next() {
            let state = if intent.release_pending {
                "awaiting release"
            } else {
                "open"
            };
            return Some(format!(
                "group {number} has {} unfinished fork intents, including that of {} from {} ({state})",
                ties.intents.len(),
                intent.fork,
                intent.source
            ));
        }
        for (name, row) in &ties.streams {
            let Some(base) = &row.base else { continue };
            let token = Token {
                group: GroupId(number),
                index: base.token,
            };
            forks.insert((group_of(&base.source), base.incarnation, token), name);
        }
    }
    for (number, ties) in groups.iter().enumerate() {
        for ((incarnation, token), reference) in &ties.references {
            let (source, fork) = (&reference.source, &reference.fork);
            if !reference.confirmed {
                return Some(format!(
                    "the reference to {source} for its fork {fork} is not confirmed"
                ));
            }
            if forks.remove(&(number, *incarnation, *token)).is_none() {
                return Some(format!(
                    "{source} is retained for the fork {fork}, which does not exist"
                ));
            }
            if !ties.streams.values().any(|row| row.incarnation == *incarnation) {
                return Some(format!("{source} does not exist, but its fork {fork} does"));
            }
        }
        for (name, row) in &ties.streams {
            let references = ties.references.keys().filter(|(of, _)| *of == row.incarnation).count();
            if references != row.refs as usize {
                return Some(format!(
                    "{name} has a reference count of {}, but {references} references",
                    row.refs
                ));
            }
            if row.is_tombstone && row.refs == 0 {
                return Some(format!("the tombstone of {name} remains although it has no forks"));
            }
        }
    }
    let fork = forks.into_values().next()?;
    Some(format!("{fork} is a fork, and its source holds no reference for it"))
}

#[cfg(test)]
mod tests {
    use node::stream::{ForkBase, ForkIntent, Offset, Reference, StreamRow};

    use super::*;

    fn name(text: &str) -> StreamName {
        StreamName::flat(text).unwrap()
    }

    /// One group, in which `a` was forked as `b`.
    fn forked() -> CrossGroupState {
        let base = ForkBase {
            source: name("a"),
            incarnation: 1,
            offset: Offset(0),
            fork_offset: Offset(0),
            sub: 0,
            token: 2,
            reference_index: 3,
            depth: 1,
            has_own_lifetime: false,
        };
        let reference = Reference {
            source: name("a"),
            fork: name("b"),
            reference_index: 3,
            earliest: Offset(0),
            confirmed: true,
            ranges: None,
        };
        let row = |incarnation| StreamRow::new(incarnation, "text/plain".into(), 0);
        let (mut a, mut b) = (row(1), row(4));
        (a.refs, a.is_tombstone) = (1, true);
        b.base = Some(Box::new(base));
        let (group, index) = (GroupId(0), 2);
        CrossGroupState {
            references: [((1, Token { group, index }), reference)].into(),
            streams: [(name("a"), a), (name("b"), b)].into(),
            ..CrossGroupState::default()
        }
    }

    #[test]
    fn a_fork_with_its_source_is_valid_and_so_are_empty_groups() {
        assert_eq!(no_fork_leaks(&[forked()]), None);
        assert_eq!(no_fork_leaks(&<[CrossGroupState; 2]>::default()), None);
    }

    #[test]
    fn every_leak_is_found() {
        let source = |ties: &mut CrossGroupState, refs| ties.streams.get_mut(&name("a")).unwrap().refs = refs;
        let leaks: [&dyn Fn(&mut CrossGroupState); 7] = [
            &|ties| drop(ties.streams.remove(&name("b"))),
            &|ties| drop(ties.streams.remove(&name("a"))),
            &|ties| ties.references.clear(),
            &|ties| ties.references.values_mut().for_each(|it| it.confirmed = false),
            &|ties| source(ties, 2),
            &|ties| {
                ties.references.clear();
                ties.streams.remove(&name("b"));
                source(ties, 0);
            },
            &|ties| {
                let intent = ForkIntent {
                    fork: name("c"),
                    source: name("a"),
                    incarnation: 1,
                    release_pending: true,
                };
                ties.intents.insert(9, intent);
            },
        ];
        for (number, leak) in leaks.into_iter().enumerate() {
            let mut ties = forked();
            leak(&mut ties);
            assert!(no_fork_leaks(&[ties]).is_some(), "leak {number}");
        }
    }
}
