//! Properties of any sequence of commands.

use proptest::prelude::*;

use super::copy::{import, producer_info};
use super::*;

fn producer() -> impl Strategy<Value = Option<(String, u64, u64)>> {
    prop::option::weighted(0.7, ("[pq]", 0..3_u64, 0..4_u64))
}

fn condition() -> impl Strategy<Value = Option<Condition>> {
    let tag = (1..4_u64, 0..6_u64, any::<bool>(), any::<bool>()).prop_map(|(incarnation, end, closed, weak)| Tag {
        weak,
        etag: ETag {
            incarnation,
            start: 0,
            end,
            closed,
            more: false,
            envelope: false,
            state_offsets: false,
        },
    });
    let tags = prop::collection::vec(tag, 0..3).prop_map(Condition::Tags);
    prop::option::weighted(0.1, prop_oneof![Just(Condition::Any), tags])
}

fn content_type() -> impl Strategy<Value = String> {
    prop_oneof![9 => Just("text/plain"), 1 => Just("TEXT/PLAIN"), 1 => Just("a/b")].prop_map(str::to_owned)
}

/// Any command, likely enough to be accepted.
pub(super) fn any_command() -> impl Strategy<Value = Command> {
    let create =
        (content_type(), prop::bool::weighted(0.1), condition()).prop_map(|(content_type, closed, if_match)| {
            Op::Create(Create {
                content_type,
                closed,
                if_match,
                lifetime: Lifetime::Forever,
                retention: Retention::default(),
                retention_default: Retention::default(),
                registry_index: 0,
            })
        });
    let append = (
        content_type(),
        prop::bool::weighted(0.1),
        producer(),
        prop::option::of("[a-c]{0,2}"),
        condition(),
    )
        .prop_map(|(content_type, close, producer, seq, if_match)| {
            let producer = producer.map(|(id, epoch, seq)| ProducerTuple { id, epoch, seq });
            let seq = seq.filter(|_| producer.is_none());
            Op::Append(Append {
                content_type: Some(content_type),
                close,
                producer,
                seq,
                if_match,
            })
        });
    let delete = condition().prop_map(|if_match| Op::Delete(Delete { if_match }));
    let op = prop_oneof![2 => create, 12 => append, 1 => delete];
    (op, "[a-z]{0,3}", 0..10_000_u64).prop_map(|(op, body, now_ms)| Command {
        now_ms,
        ..command(op).body(&body)
    })
}

pub(super) fn any_history() -> impl Strategy<Value = Vec<Command>> {
    prop::collection::vec(any_command(), 1..60)
}

fn any_import() -> impl Strategy<Value = Command> {
    let finish = prop::option::of((prop::bool::weighted(0.1), prop::option::of("[a-c]{0,2}")));
    let appends = prop::collection::vec((Just("i"), 0..20_000_u64), 0..3);
    (0..4_u64, appends, producer(), finish).prop_map(|(offset, appends, producer, finish)| {
        let producer = producer.map(|(id, epoch, seq)| producer_info(&id, epoch, seq));
        let command = import(offset, &appends).importing(|import| import.producers.extend(producer));
        match finish {
            Some(fields) => command.finishing(|finish| (finish.closed, finish.stream_seq) = fields),
            None => command,
        }
    })
}

fn history_with_imports() -> impl Strategy<Value = Vec<Command>> {
    prop::collection::vec(prop_oneof![2 => any_command(), 1 => any_import()], 1..90)
}

/// A stream after some history.
fn after(history: &[Command]) -> TestStream {
    let mut state = TestStream::default();
    for command in history {
        state.apply(command);
    }
    state
}

/// The rows as a snapshot carries them.
fn image(state: &TestStream) -> Vec<ImageRow> {
    let name = StreamName::flat("log").expect("legal");
    let stream = state.row.clone().map(|row| ImageRow::Stream { name, row });
    let producers = state
        .producer_states
        .iter()
        .map(|((incarnation, id), producer_state)| ImageRow::Producer {
            incarnation: *incarnation,
            id: id.clone(),
            producer_state: *producer_state,
        });
    stream.into_iter().chain(producers).collect()
}

proptest! {
    /// `TestStream::apply` asserts that bytes are stored at the tail; this test, that the row has the right tail.
    #[test]
    fn offsets_only_grow_and_bytes_never_change(history in history_with_imports()) {
        let mut state = TestStream::default();
        for command in &history {
            let before = state.clone();
            state.apply(command);
            let (Some(was), Some(is)) = (&before.row, &state.row) else { continue };
            if was.incarnation == is.incarnation {
                prop_assert!(is.tail >= was.tail && is.earliest >= was.earliest);
                prop_assert!(state.bytes.starts_with(&before.bytes));
                prop_assert!(is.last_seq >= was.last_seq && is.producers >= was.producers);
            } else {
                prop_assert!(is.incarnation > was.incarnation, "an incarnation was used again");
            }
            prop_assert_eq!(is.tail.0, state.bytes.len() as u64);
            prop_assert_eq!(is.producers as usize, state.producer_states.len());
        }
    }

    #[test]
    fn refused_and_duplicate_commands_change_nothing(history in history_with_imports(), last in any_command()) {
        let state = after(&history);
        let transition = state.evaluate(&last);
        if matches!(transition.outcome, Outcome::Refused(_) | Outcome::Duplicate { .. } | Outcome::Exists { .. } | Outcome::AlreadyClosed { .. }) {
            prop_assert_eq!(transition.row, RowChange::Keep);
            prop_assert_eq!((transition.producer_state, transition.stored, transition.dropped), (None, None, None));
        }
    }

    #[test]
    fn a_producers_retry_is_a_duplicate(history in history_with_imports(), between in any_history()) {
        let mut state = after(&history);
        let mut retry = append("retry").by("retrier", 0, 0);
        if !matches!(state.apply(&retry), Outcome::Appended { .. }) {
            return Ok(());
        }
        let incarnation = state.position().incarnation;
        for command in &between {
            state.apply(command);
        }
        retry = retry.if_match("\"0:0:0\"").seq("");
        let stored = state.bytes.clone();
        match (state.apply(&retry), state.row.as_ref()) {
            (Outcome::Duplicate { producer, .. }, Some(_)) => {
                prop_assert_eq!(producer, LastAccepted { epoch: 0, seq: 0 });
            }
            // It was closed since, or deleted and created again.
            (Outcome::Refused(Refusal::Closed { .. } | Refusal::NotFound), _) => {}
            (outcome, Some(row)) => prop_assert!(row.incarnation > incarnation, "{outcome:?}"),
            (outcome, None) => prop_assert!(false, "{outcome:?}"),
        }
        if state.row.as_ref().is_some_and(|row| row.incarnation == incarnation) {
            prop_assert_eq!(state.bytes, stored);
        }
    }

    #[test]
    fn closed_stays_closed(history in history_with_imports(), more in any_history()) {
        let mut state = after(&history);
        let Some(row) = state.row.clone().filter(|row| row.closed.is_some()) else { return Ok(()) };
        for command in &more {
            state.apply(command);
            match &state.row {
                Some(now) if now.incarnation == row.incarnation => prop_assert_eq!(now, &row),
                _ => break,
            }
        }
    }

    #[test]
    fn the_groups_time_never_goes_back(history in history_with_imports()) {
        let mut state = TestStream::default();
        for command in &history {
            let before = state.last_now_ms;
            state.apply(command);
            prop_assert!(state.last_now_ms >= before && state.last_now_ms >= command.now_ms);
        }
    }

    /// Rows restored from a snapshot, and then the rest of the log, give the same state as the whole log.
    #[test]
    fn a_restored_snapshot_is_equivalent_to_the_log(history in history_with_imports(), rest in any_history()) {
        let mut state = after(&history);
        let mut restored = TestStream { row: None, producer_states: BTreeMap::new(), ..state.clone() };
        for row in decode_rows(&encode_rows(&image(&state))).expect("just encoded") {
            match row {
                ImageRow::Stream { row, .. } => restored.row = Some(row),
                ImageRow::Producer { incarnation, id, producer_state } => {
                    restored.producer_states.insert((incarnation, id), producer_state);
                }
                ImageRow::Blob { blob, row } => {
                    restored.uploads.insert(blob, row);
                }
                other => panic!("a stream's image holds no {other:?}"),
            }
        }
        prop_assert_eq!(&restored, &state);
        for command in &rest {
            prop_assert_eq!(restored.apply(command), state.apply(command));
        }
        prop_assert_eq!(restored, state);
    }

    #[test]
    fn commands_and_outcomes_read_back(history in history_with_imports()) {
        let mut state = TestStream::default();
        for command in history {
            let (meta, body) = command.encode();
            let read = Command::decode(&meta, body).expect("just encoded");
            let outcome = state.apply(&read);
            prop_assert_eq!(Outcome::decode(&outcome.encode()), Ok(outcome));
            prop_assert_eq!(read, command);
        }
    }

    #[test]
    fn no_bytes_make_decoding_panic(bytes in prop::collection::vec(any::<u8>(), 0..200)) {
        for version in [None, Some(1), Some(2), Some(4), Some(5), Some(6), Some(12)] {
            let bytes: Vec<u8> = version.into_iter().chain(bytes.iter().copied()).collect();
            let _ = Command::decode(&bytes, Bytes::new());
            let _ = (Outcome::decode(&bytes), StreamRow::decode(&bytes), ProducerState::decode(&bytes), decode_rows(&bytes));
        }
    }

    #[test]
    fn any_path_is_a_valid_name_or_refused(path in "\\PC{0,20}|[a./_ds\0]{0,8}") {
        if let Ok(name) = StreamName::flat(&path) {
            prop_assert!(!name.bucket().is_empty() && !name.name().is_empty());
            prop_assert!(!path.contains('\0') && name.bucket() != "__ds");
            prop_assert!(path == name.name() || path == name.to_string());
        }
    }

    #[test]
    fn offsets_print_in_order_and_read_back(one: u64, other: u64) {
        prop_assert_eq!(Offset::parse(&Offset(one).to_string()), Ok(ReadPosition::At(Offset(one))));
        prop_assert_eq!(Offset(one).to_string().cmp(&Offset(other).to_string()), one.cmp(&other));
    }

    #[test]
    fn tags_read_back(incarnation: u64, start: u64, end: u64, closed: bool, before_tail: bool, form: (bool, bool)) {
        let (more, (envelope, state_offsets)) = (before_tail && !closed, form);
        let etag = ETag { incarnation, start, end, closed, more, envelope, state_offsets };
        let condition = Condition::parse(&etag.to_string()).expect("just printed");
        prop_assert!(condition.has(&etag));
    }
}
