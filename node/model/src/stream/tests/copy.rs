//! Imports: a copy treats its writers as its source would, whatever is repeated.

use std::num::NonZeroU32;

use proptest::prelude::*;

use super::property::{any_command, any_history};
use super::*;
use crate::stream::copy::{
    AppendInfo, BadImport, CopySource, CopyStatus, Import, PAGE_APPENDS_MAX, ProducerInfo, Version, WriterState,
};

/// An import of appends with their times.
pub(super) fn import(offset: u64, appends: &[(&str, u64)]) -> Command {
    let import = Import {
        records_end: false,
        source: CopySource {
            cluster: Some(1),
            incarnation: 2,
        },
        created_at_ms: 0,
        offset,
        appends: appends
            .iter()
            .map(|(text, ms)| (text.len() as u64, *ms).into())
            .collect(),
        producers: Vec::new(),
        finish: None,
    };
    let body: String = appends.iter().map(|(text, _)| *text).collect();
    command(Op::Import(Box::new(import))).body(&body)
}

pub(super) fn producer_info(id: &str, epoch: u64, seq: u64) -> ProducerInfo {
    ProducerInfo {
        id: id.to_owned(),
        epoch,
        seq,
        next_offset: 0,
        closed: false,
        transient: None,
    }
}

impl Command {
    pub(super) fn importing(mut self, change: impl FnOnce(&mut Import)) -> Self {
        match &mut self.op {
            Op::Import(import) => change(import),
            other => panic!("no import: {other:?}"),
        }
        self
    }

    pub(super) fn finishing(self, change: impl FnOnce(&mut WriterState)) -> Self {
        self.importing(|import| change(import.finish.insert(WriterState::default())))
    }
}

fn row(stream: &TestStream) -> &StreamRow {
    stream.row.as_ref().expect("the stream exists")
}

fn version(stream: &TestStream) -> Version {
    Version::of(&delete().stream, row(stream), stream.restores)
}

fn producers(stream: &TestStream) -> Vec<ProducerInfo> {
    let rows = stream.producer_states.iter();
    rows.map(|((_, id), state)| ProducerInfo::of(id, state)).collect()
}

/// The import that makes a copy current.
fn pass(source: &TestStream, copy: &TestStream) -> Command {
    let rest = Some((&source.text()[copy.bytes.len()..], row(source).written_ms)).filter(|(text, _)| !text.is_empty());
    let command = import(row(copy).tail.0, rest.as_slice()).importing(|import| {
        import.source.incarnation = source.token().into();
        import.producers = producers(source);
        import.finish = Some(WriterState::of(row(source)));
    });
    command.at(source.last_now_ms)
}

#[test]
fn data_is_stored_only_at_the_tail_and_only_once() {
    let (first, second) = (import(0, &[("a", 1), ("bc", 2)]), import(3, &[("d", 3)]));
    let foreign = first.clone().importing(|import| import.source.incarnation = 9);
    let last = import(5, &[("f", 4)]).finishing(|finish| finish.closed = true);
    let mut copy = TestStream::default();
    check_outcomes(
        &mut copy,
        &[
            (first.clone(), "refused: not found"),
            (create("text/plain"), "created 0"),
            (second.clone(), "refused: if-match"),
            (first.clone(), "appended 3"),
            (first.clone(), "appended 3"),
            (foreign, "refused: if-match"),
            (import(1, &[("bcd", 3)]), "refused: if-match"),
            (second, "appended 4"),
            (first.finishing(|finish| finish.closed = true), "appended 4"),
            (append("e"), "appended 5"),
            // The client's byte must not pass for this one.
            (import(4, &[("x", 4)]), "refused: if-match"),
            (import(5, &[("", 4)]), "refused: too long: Import"),
            (import(u64::MAX, &[("x", 4)]), "refused: full"),
            (last.clone(), "appended 6 closed"),
            (last, "appended 6 closed"),
            (import(6, &[("g", 5)]), "refused: closed at 6"),
            (import(6, &[]).finishing(|_| {}), "refused: closed at 6"),
        ],
    );
    assert_eq!(copy.text(), "abcdef");
}

#[test]
fn times_never_decrease_and_are_never_in_the_future() {
    let mut copy = TestStream::stream("text/plain");
    copy.apply(&import(0, &[("a", 50)]));
    let next = import(1, &[("b", 40), ("c", 60), ("d", u64::MAX), ("e", 70)]);
    let appends = copy.evaluate(&next).imported.unwrap().appends;
    assert_eq!(appends, [50, 60, 1000, 1000].map(|ms| AppendInfo::from((1, ms))));
}

#[test]
fn retention_counts_from_the_commit_times_and_the_ttl_from_the_import() {
    let retention = Retention {
        age_ms: Some(800),
        bytes: None,
    };
    let mut copy = TestStream::default();
    copy.apply(
        &create("text/plain")
            .with_retention(retention)
            .with_lifetime(Lifetime::Ttl { ms: 1600 }),
    );
    copy.apply(&import(0, &[("old", 1200), ("new", 1500)]).at(2000));
    let row = row(&copy);
    assert_eq!(
        (row.earliest, row.deadline_key_ms, row.deadline_ms()),
        (Offset(3), Some(2300), Some(3700))
    );
}

#[test]
fn the_idle_timeout_runs_only_between_passes_and_its_close_is_recognizable() {
    let finish = |tail| import(tail, &[]).finishing(|finish| finish.idle_timeout_seconds = NonZeroU32::new(10));
    let idle = |now_ms| command(Op::CloseIdle).at(now_ms);
    let mut copy = TestStream::stream("text/plain");
    for (command, status) in [
        (finish(0), CopyStatus::Complete),
        (import(0, &[("a", 1)]), CopyStatus::Partial),
        (idle(50_000), CopyStatus::Partial),
        (command(Op::Expire), CopyStatus::Partial),
        (finish(1), CopyStatus::Complete),
        // A late repetition must not suspend the timeout for ever.
        (import(0, &[("a", 1)]), CopyStatus::Complete),
        (idle(59_999), CopyStatus::Complete),
    ] {
        copy.apply(&command);
        assert_eq!(row(&copy).copy_status(), Some(status), "{command:?}");
    }
    assert_eq!(row(&copy).deadline_key_ms, Some(60_000));
    let mut used = copy.clone();
    used.apply(&append("b"));
    for (mut stream, status) in [(copy, CopyStatus::Abandoned), (used, CopyStatus::Modified)] {
        stream.apply(&idle(70_000));
        assert_eq!(
            (stream.position().closed, row(&stream).copy_status()),
            (true, Some(status))
        );
    }
}

#[test]
fn a_copy_is_not_current_after_a_use_of_its_source_or_a_change_of_either() {
    let mut source = TestStream::default();
    source.apply(&create("text/plain").with_lifetime(Lifetime::Ttl { ms: 9000 }));
    let mut copy = source.clone();
    copy.apply(&pass(&source, &copy));
    let retention = command(Op::SetRetention(Box::new(SetRetention {
        incarnation: 1,
        previous: Retention::default(),
        retention: Retention {
            age_ms: None,
            bytes: Some(5),
        },
        marks: Vec::new(),
        if_match: None,
    })));
    let read = command(Op::RenewTtl(RenewTtl { incarnation: 1 })).at(2000);
    for change in [append("a"), append("").seq("1"), close(""), retention, read.clone()] {
        let [changed_source, changed_copy] = [source.clone(), copy.clone()].map(|mut stream| {
            stream.apply(&change);
            version(&stream)
        });
        assert!(!version(&copy).is_current_copy_of(&changed_source), "{change:?}");
        assert_eq!(changed_copy.is_current_copy_of(&version(&source)), change == read);
    }
}

#[test]
fn producers_are_bounded_and_what_the_source_forgot_stays_uncertain() {
    let with = |id| import(0, &[]).importing(|import| import.producers = vec![producer_info(id, 0, 0); 2]);
    let mut retry = append("x").by("t", 0, 0);
    retry.options.lifecycle.is_transient = true;
    retry.options.lifecycle.retry_age_s = Some(1);
    let mut copy = TestStream::stream("text/plain");
    copy.row.as_mut().unwrap().producers = 2 * PRODUCERS_MAX - 1;
    check_outcomes(
        &mut copy,
        &[
            (with("p"), "appended 0"),
            (with("q"), "refused: too many producers"),
            (with(EVICTED_PRODUCERS), "appended 0"),
            (append("x").by("q", 0, 3), "refused: evicted, 3 received"),
            (
                with("p").finishing(|finish| finish.producers_forgotten_at_ms = 900),
                "appended 0",
            ),
            (retry, "refused: evicted, 0 received"),
        ],
    );
}

#[test]
fn an_inconsistent_import_is_invalid() {
    let valid = import(0, &[("a", 1)]).importing(|import| import.producers.push(producer_info("p", 0, 0)));
    let changed = |change: fn(&mut Import)| valid.clone().importing(change);
    let finished = |change: fn(&mut WriterState)| valid.clone().finishing(change);
    for (command, bad) in [
        (import(0, &vec![("a", 1); PAGE_APPENDS_MAX + 1]), BadImport::TooMany),
        (
            changed(|it| it.appends = vec![(u64::MAX, 0).into(), (2, 0).into()]),
            BadImport::Lengths,
        ),
        (changed(|it| it.producers[0].id.push('\0')), BadImport::Producer),
        (changed(|it| it.producers[0].epoch = 1 << 53), BadImport::Producer),
        (changed(|it| it.producers[0].next_offset = 2), BadImport::ProducerAhead),
        (
            changed(|it| it.producers[0].closed = true).finishing(|_| {}),
            BadImport::ProducerAhead,
        ),
        (
            finished(|it| it.stream_seq = Some("a\n".to_owned())),
            BadImport::StreamSeq,
        ),
        (
            finished(|it| it.close_reason = Some(CloseReason::Failed)),
            BadImport::NotClosed,
        ),
    ] {
        let len = command.body_len();
        command.importing(|import| assert_eq!(import.check(len), Err(bad)));
    }
}

/// Golden: these bytes are in logs, indexes and backups.
#[test]
fn an_import_and_its_origin_keep_their_formats() {
    let command = import(0, &[("a", 3)])
        .importing(|import| import.producers.push(producer_info("p", 4, 5)))
        .importing(|import| import.created_at_ms = 6)
        .finishing(|finish| (finish.created_at_ms, finish.last_write_at_ms, finish.last_use_at_ms) = (6, 7, 8));
    let op = b"\x14\x01\x01\x02\x06\0\x01\x01\x03\x01\x01p\x04\x05\0\0\0\x01\0\0\0\0\0\x06\x07\x08\0";
    assert_eq!(
        (command.log_format(), postcard::to_vec(&command.op).unwrap()),
        (12, op.to_vec())
    );

    let mut copy = TestStream::stream("text/plain");
    copy.apply(&command);
    let (name, row) = (command.stream, row(&copy).clone());
    let stored = row.encode();
    assert_eq!(StreamRow::decode(&stored).as_ref(), Ok(&row));
    for (bytes, version) in [(stored, 4), (encode_rows(&[ImageRow::Stream { name, row }]), 6)] {
        assert!(bytes[0] == version && bytes.ends_with(&[1, 1, 2, 1, 6, 8]), "{bytes:?}");
    }
}

/// Golden.
#[test]
fn a_copy_keeps_where_the_offsets_of_its_source_end() {
    let source = TestStream::stream("text/plain").token();
    let command = import(0, &[("abc", 3)]).importing(|import| {
        (import.source.incarnation, import.records_end) = (source.into(), true);
    });
    assert_eq!(command.log_format(), 13);
    let mut copy = TestStream::stream("text/plain");
    copy.apply(&command);
    copy.apply(&append("d"));

    let (name, row) = (command.stream, row(&copy).clone());
    let accepts = |offset, token| row.has_copied(Offset(offset), token);
    assert!(accepts(3, source) && !accepts(4, source) && !accepts(3, IncarnationToken::of_deleted(&name, 1)));
    let stored = row.encode();
    assert_eq!(StreamRow::decode(&stored).as_ref(), Ok(&row));
    let rows = [ImageRow::Stream { name, row }];
    let block = encode_rows(&rows);
    assert_eq!(decode_rows(&block).unwrap(), rows);
    for (bytes, version) in [(stored, 5), (block, 7)] {
        assert!(bytes[0] == version && bytes.ends_with(&[3]), "{bytes:?}");
    }
}

proptest! {
    #[test]
    fn a_copy_answers_as_its_source_after_any_passes_and_repetitions(
        history in prop::collection::vec((any_command(), any::<(bool, bool)>()), 1..40),
        later in any_history(),
    ) {
        let is_append = |command: &Command| matches!(command.op, Op::Append(_));
        let (mut source, mut copy) = (TestStream::stream("text/plain"), TestStream::stream("text/plain"));
        let mut sent = vec![pass(&source, &copy)];
        copy.apply(&sent[0]);
        for (mut command, (is_transient, is_copied)) in history.into_iter().filter(|(command, _)| is_append(command)) {
            command.options.lifecycle.is_transient = is_transient;
            source.apply(&command);
            if is_copied {
                sent.push(pass(&source, &copy));
                copy.apply(&sent[sent.len() - 1]);
            }
        }
        if !version(&copy).is_current_copy_of(&version(&source)) {
            copy.apply(&pass(&source, &copy));
        }
        for repeated in sent.iter().rev() {
            copy.apply(repeated);
        }
        prop_assert!(version(&copy).is_current_copy_of(&version(&source)));
        prop_assert_eq!(producers(&copy), producers(&source));
        prop_assert_eq!(row(&copy).producers, row(&source).producers);
        for command in later.into_iter().filter(is_append) {
            prop_assert_eq!(copy.apply(&command), source.apply(&command));
        }
        prop_assert_eq!(copy.bytes, source.bytes);
    }
}
