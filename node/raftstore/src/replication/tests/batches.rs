//! The state doesn't depend on how the log is cut into batches: a node that restarts applies many entries at once.

use node_model::stream::Publish;
use proptest::prelude::*;

use super::*;
use crate::replication::state_machine::apply::tests::with_log;

fn commands() -> impl Strategy<Value = Vec<Command>> {
    let stream = (0..3_u8).prop_map(|number| format!("s{number}"));
    let producer = prop_oneof![Just(None), ((0..2_u8), (0..2_u64), (0..4_u64)).prop_map(Some)];
    let blob = (0..25_u64, 0..3_u64);
    let one = (0..16_u8, stream, producer, 1..20_usize, blob).prop_map(|(kind, stream, producer, len, (blob, at))| {
        match kind {
            0..3 => create(&stream, &vec![kind; len]),
            3 => delete(&stream),
            // The id of a blob is the index of the entry that begins it, so that some of these match.
            10..12 => snapshot(
                &stream,
                SnapshotOp::Begin {
                    offset: Offset(at),
                    if_match: None,
                },
                &[],
            ),
            12..14 => snapshot(&stream, SnapshotOp::Part { blob, at }, &vec![kind; len]),
            14 => {
                let publish = Publish {
                    blob,
                    offset: Offset(at),
                    len: 0,
                    content_type: "a/b".into(),
                    digest: [0; 32],
                    trim: len > 10,
                };
                snapshot(&stream, SnapshotOp::Publish(publish), &[])
            }
            15 => snapshot(&stream, SnapshotOp::Drop { blob, len: 0 }, &[]),
            _ => {
                let names = ["p", "q"];
                let producer = producer.map(|(id, epoch, seq)| (names[usize::from(id)], epoch, seq));
                append_by(&stream, &vec![kind; len], producer)
            }
        }
    });
    prop::collection::vec(one, 1..60)
}

/// The digest and all rows after these commands, applied in batches of these sizes in turn.
fn state(commands: &[Command], sizes: &[usize]) -> (u64, Vec<(Bytes, Bytes)>) {
    let index = Arc::new(MemoryIndex::new());
    let digest = with_log(index.clone(), commands, |machine, entries| {
        let (mut rest, mut sizes) = (entries, sizes.iter().cycle());
        while !rest.is_empty() {
            let (batch, left) = rest.split_at((*sizes.next().unwrap()).min(rest.len()));
            machine.apply(batch).unwrap();
            rest = left;
        }
        machine.state().position().digest
    });
    (digest, index.scan(&[], &[0xff; 64], usize::MAX).unwrap())
}

#[test]
fn a_delete_does_not_hide_the_producers_of_its_batch() {
    let commands = [
        create("kept", b""),
        create("deleted", b""),
        append_by("kept", b"first", Some(("p", 0, 0))),
        delete("deleted"),
        append_by("kept", b"second", Some(("p", 0, 1))),
    ];
    assert_eq!(state(&commands, &[1]), state(&commands, &[commands.len()]));
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, ..ProptestConfig::default() })]

    #[test]
    fn batches_of_any_size_give_the_same_state(commands in commands(), sizes in prop::collection::vec(1..20_usize, 1..5)) {
        prop_assert_eq!(state(&commands, &[1]), state(&commands, &sizes));
    }
}
