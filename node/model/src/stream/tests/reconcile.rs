//! Reconciliation of groups that were restored from any moments: afterwards their references are consistent, and no
//! fork has bytes that it did not have before.

use std::collections::BTreeMap;

use proptest::prelude::*;

use super::fork::{GROUPS, Group, Groups, any_event, group_index, name, request, run, ten};
use super::*;
use crate::ids::GroupId;

/// Most rounds of repairs.
const ROUNDS: usize = 8;

/// The groups, each as it was after its first so many commands.
fn restored(all: &Groups, moments: [usize; GROUPS as usize]) -> Groups {
    let mut groups = Groups::default();
    for (number, commands) in moments.into_iter().enumerate() {
        let given = all
            .commands
            .iter()
            .filter(|command| group_index(&command.stream) == number);
        given.take(commands).for_each(|command| {
            groups.groups[number].apply(command);
        });
    }
    groups.held = all.held.clone();
    groups
}

fn cross_group_states(groups: &Groups) -> Vec<CrossGroupState> {
    let named: Vec<&StreamName> = groups
        .groups
        .iter()
        .flat_map(|group| group.rows.values())
        .filter_map(|row| Some(&row.base.as_ref()?.source))
        .collect();
    let of = |group: &Group| {
        let is_tied = |name: &StreamName, row: &StreamRow| {
            row.base.is_some() || row.refs > 0 || row.is_tombstone || named.contains(&name)
        };
        let streams = group.rows.iter().filter(|(name, row)| is_tied(name, row));
        CrossGroupState {
            last: group.index,
            streams: streams.map(|(name, row)| (name.clone(), row.clone())).collect(),
            intents: group.intents.clone(),
            references: group.references.clone(),
            ..CrossGroupState::default()
        }
    };
    groups.groups.iter().map(of).collect()
}

/// Applies all repairs, and returns what is lost.
fn reconciled(groups: &mut Groups) -> Vec<LostRange> {
    let mut lost = Vec::new();
    for _ in 0..ROUNDS {
        let cross_group_states = cross_group_states(groups);
        let reconciliation = reconcile(&cross_group_states);
        if reconciliation.is_done(&cross_group_states) {
            return lost;
        }
        for (group, index) in groups.groups.iter_mut().zip(&reconciliation.reach) {
            group.index = group.index.max(*index);
        }
        for (group, command) in &reconciliation.commands {
            assert_eq!(group.index(), group_index(&command.stream));
            groups.groups[group.index()].apply(command);
        }
        lost.extend(reconciliation.lost);
    }
    panic!("the repairs do not end");
}

/// The bytes between two offsets of a stream. Asserts that its sources keep the inherited ones.
fn read(groups: &Groups, stream: &StreamName, from: Offset, to: Offset) -> Vec<u8> {
    let row = groups.row(stream).expect("it is there");
    let own = groups.groups[group_index(stream)].bytes.get(&row.incarnation);
    let own = own.map_or(&[][..], Vec::as_slice);
    // Own bytes are never deleted here, so they end at the tail.
    let begins = row.tail.0 - own.len() as u64;
    let mut found = Vec::new();
    if from.0 < begins {
        let base = row.base.as_ref().expect("other bytes are inherited");
        let source = groups.row(&base.source).expect("a fork has its source");
        assert_eq!(source.incarnation, base.incarnation, "the source of {stream}");
        let token = Token {
            group: GroupId(group_index(stream) as u32),
            index: base.token,
        };
        let references = &groups.groups[group_index(&base.source)].references;
        let reference = &references[&(base.incarnation, token)];
        let freed = reference.kept().complement();
        assert!(
            reference.earliest <= from && !freed.overlaps(&(from..Offset(begins.min(to.0)))),
            "kept for {stream}"
        );
        found = read(groups, &base.source, from, Offset(begins.min(to.0)));
    }
    let within = |at: Offset| at.0.saturating_sub(begins) as usize;
    found.extend(&own[within(from)..within(to)]);
    found
}

/// The first offset and the bytes of all streams.
fn contents(groups: &Groups) -> BTreeMap<StreamName, (Offset, Vec<u8>)> {
    let rows = groups.groups.iter().flat_map(|group| &group.rows);
    rows.filter(|(_, row)| !row.is_tombstone)
        .map(|(stream, row)| {
            (
                stream.clone(),
                (row.earliest, read(groups, stream, row.earliest, row.tail)),
            )
        })
        .collect()
}

/// `a`, with the bytes `0123456789`, was forked as `d` at 4, where `xy` was appended; and `d` as `e` at 5, where `z`
/// was appended. Each is in a group of its own. All are restored completely, except for the group of `a`, of which only
/// so many commands are left.
fn chain_of_forks(of_a: usize) -> Groups {
    let mut groups = ten();
    for (fork, source, offset, body) in [("d", "a", 4, "xy"), ("e", "d", 5, "z")] {
        let request = ForkRequest {
            offset: Some(Offset(offset)),
            ..request(source)
        };
        assert!(matches!(groups.fork(fork, &request, body), Outcome::Created { .. }));
    }
    let mut moments = [usize::MAX; GROUPS as usize];
    moments[group_index(&name("a"))] = of_a;
    let groups = restored(&groups, moments);
    assert!(groups.row(&name("d")).is_some() && groups.row(&name("e")).is_some());
    groups
}

#[test]
fn a_fork_whose_source_is_older_gets_its_reference_back() {
    // `a` exists and has no forks.
    let mut groups = chain_of_forks(1);
    assert_eq!(groups.row(&name("a")).unwrap().refs, 0);
    assert_eq!(reconciled(&mut groups), []);
    assert_eq!(groups.row(&name("a")).unwrap().refs, 1);
    assert_eq!(contents(&groups)[&name("d")], (Offset(0), b"0123xy".to_vec()));
    groups.clean_up();
    groups.check_nothing_leaks();
}

#[test]
fn a_fork_without_its_source_is_detached_and_its_forks_are_trimmed() {
    let mut groups = chain_of_forks(0);
    let lost = reconciled(&mut groups);
    let lost: Vec<_> = lost
        .iter()
        .map(|part| (part.fork.name(), part.from.0, part.to.0))
        .collect();
    assert_eq!(lost, [("d", 0, 4), ("e", 0, 4)]);
    let contents = contents(&groups);
    assert_eq!(contents[&name("d")], (Offset(4), b"xy".to_vec()));
    assert_eq!(contents[&name("e")], (Offset(4), b"xz".to_vec()));
    groups.clean_up();
    groups.check_nothing_leaks();
}

#[test]
fn a_missing_bucket_is_created_once_and_known_indexes_are_reached() {
    let orphaned_buckets = CrossGroupState {
        orphaned_buckets: ["b".to_owned()].into(),
        sealed: 30,
        ..CrossGroupState::default()
    };
    let groups = [CrossGroupState::default(), orphaned_buckets.clone(), orphaned_buckets];
    let reconciliation = reconcile(&groups);
    assert_eq!(reconciliation.reach, [30, 0, 0]);
    let [(REGISTRY_GROUP, made)] = &reconciliation.commands[..] else {
        panic!("{reconciliation:?}")
    };
    assert_eq!(made.stream, StreamName::of_bucket("b"));
    assert!(!reconciliation.is_done(&groups));
    let alone = [CrossGroupState {
        last: 30,
        ..CrossGroupState::default()
    }];
    assert!(reconcile(&alone).is_done(&alone));
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(400))]

    #[test]
    fn after_any_restore_no_fork_has_new_bytes_and_nothing_leaks(
        events in prop::collection::vec(any_event(), 0..120),
        moments in prop::array::uniform3(any::<prop::sample::Index>()),
    ) {
        let all = run(events);
        let mut groups = restored(&all, moments.map(|log_position| log_position.index(all.commands.len() + 1)));
        reconciled(&mut groups);
        let before = contents(&groups);
        for (stream, (earliest, bytes)) in &before {
            let incarnation = groups.row(stream).unwrap().incarnation;
            let held = all.held.get(&(group_index(stream), incarnation)).map_or(&[][..], Vec::as_slice);
            let from = earliest.0 as usize;
            prop_assert_eq!(bytes.as_slice(), held.get(from..from + bytes.len()).unwrap_or_default(), "{}", stream);
        }
        // Later appends must not appear in earlier streams.
        groups.clean_up();
        groups.check_nothing_leaks();
        for number in 0..4 {
            groups.append(&format!("s{number}"), "later");
        }
        for (stream, (earliest, bytes)) in before {
            if let Some(row) = groups.row(&stream).filter(|row| !row.is_tombstone) {
                prop_assert_eq!(row.earliest, earliest);
                prop_assert_eq!(&read(&groups, &stream, earliest, row.tail)[..bytes.len()], bytes.as_slice());
            }
        }
    }
}
