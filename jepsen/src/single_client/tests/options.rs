//! Valid and invalid responses to requests with options. Request number N takes the first millisecond of second N.

use super::*;
use crate::history::extensions::{Creation, Details, Limit, Malformed, Operation, Options, SNAPSHOT};

const TOKEN: u64 = (1 << 52) + 1;
const OTHER: u64 = TOKEN + 1;

fn with(action: Action, change: impl FnOnce(&mut Options)) -> OwnCall {
    let mut call = OwnCall::of(action);
    change(&mut call.options);
    call
}

/// A response of the incarnation [`TOKEN`], in a run that starts at the Unix epoch.
fn tokened(base: OwnReply) -> OwnReply {
    let details = Details {
        token: Some(TOKEN),
        no_store: base.status >= 400,
        epoch_ms: Some(0),
        ..Details::default()
    };
    OwnReply { details, ..base }
}

fn changed(mut reply: OwnReply, change: impl FnOnce(&mut OwnReply)) -> OwnReply {
    change(&mut reply);
    reply
}

/// A response to a read from a stream that begins at 0.
fn page(start: u64, next: u64, body: &str) -> OwnReply {
    changed(tokened(shows(next, body)), |reply| {
        (reply.details.offset, reply.earliest) = (Some(start), Some(0));
    })
}

fn typed(content_type: &str, sent: &str, stored: &str) -> Write {
    Write {
        content_type: content_type.into(),
        stored: stored.into(),
        ..text(sent)
    }
}

fn create_as(content_type: &str) -> Action {
    Action::Create(NewStream {
        write: typed(content_type, "", ""),
        ..NewStream::default()
    })
}

impl Play {
    fn send(&mut self, name: &str, mut call: OwnCall, reply: OwnReply) -> Result<(), Mismatch> {
        call.options.is_extended = true;
        self.observe(name, &call, &Ending::Done(Answer::Own(Box::new(reply))))
    }

    /// Asserts that a response to a request to [`A`] is valid.
    #[track_caller]
    fn accepts(&mut self, call: OwnCall, reply: OwnReply) {
        self.accepts_if(call, reply, true);
    }

    #[track_caller]
    fn accepts_if(&mut self, call: OwnCall, reply: OwnReply, is_valid: bool) {
        let result = self.send(A, call.clone(), reply.clone());
        assert_eq!(result.is_ok(), is_valid, "{result:?} for {call:?} and {reply:?}");
    }

    /// Creates [`A`] in second 1, and appends in the following seconds. The bodies of a JSON stream are given as stored.
    fn filled(content_type: &str, bodies: &[&str]) -> Self {
        let (mut play, mut tail) = (Self::new(), 0);
        play.accepts(OwnCall::of(create_as(content_type)), tokened(status(201, 0)));
        for body in bodies {
            tail += body.len() as u64;
            play.given(A, Action::Append(typed(content_type, body, body)), status(204, tail));
        }
        play
    }

    fn of_text() -> Self {
        Self::filled("text/plain", &["aa", "bb", "cc"])
    }

    /// The messages 1 and 2 are appended in second 2, and the message 3 in second 3.
    fn of_messages() -> Self {
        Self::filled("application/json", &["1\n2\n", "3\n"])
    }
}

#[test]
fn tail_selects_the_newest_records_that_fit() {
    for (from, tail, before, max_bytes, start, end) in [
        ("-1", 2, None, None, 2, 6),
        ("-1", 9, None, None, 0, 6),
        ("-1", 1, Some(4), None, 2, 4),
        ("-1", 1, Some(3), None, 2, 3),
        ("-1", 1, Some(0), None, 0, 0),
        ("-1", 3, None, Some(5), 2, 6),
        ("-1", 3, None, Some(1), 4, 6),
        ("0", 1, None, None, 0, 6),
    ] {
        for (got_start, got_end) in (0..=6).flat_map(|start| (start..=6).map(move |end| (start, end))) {
            let call = with(read_by(None, from, max_bytes), |it| {
                (it.tail, it.before) = (Some(tail), before)
            });
            let reply = page(got_start as u64, got_end as u64, &"aabbcc"[got_start..got_end]);
            Play::of_text().accepts_if(call, reply, (got_start, got_end) == (start, end));
        }
    }
}

#[test]
fn a_read_with_two_invalid_offsets_may_get_the_error_of_either() {
    for (before, code, is_valid) in [
        (7, "bad_offset", true),
        (7, "offset_beyond_tail", true),
        (7, "bad_query", false),
        (6, "offset_beyond_tail", false),
    ] {
        // Offset 1 is inside a message.
        let call = with(read_by(None, "1", None), |it| it.before = Some(before));
        Play::of_messages().accepts_if(call, tokened(refused_at(400, code, 6)), is_valid);
    }
}

#[test]
fn tail_counts_the_messages_of_a_json_stream() {
    for (reply, is_valid) in [(page(2, 6, "[2,3]"), true), (page(0, 6, "[1,2,3]"), false)] {
        let call = with(read(), |it| it.tail = Some(2));
        Play::of_messages().accepts_if(call, reply, is_valid);
    }
}

#[test]
fn tail_counts_inherited_appends_and_stops_at_the_earliest_offset_of_a_fork() {
    for (tail, start, is_valid) in [(1, 4, true), (1, 2, false), (3, 2, true), (3, 0, false)] {
        let mut play = Play::of_text();
        play.given(A, Action::Publish { at: 2, blob: vec![] }, refused(204, ""));
        let trimmed = OwnReply {
            earliest: Some(2),
            ..refused(204, "")
        };
        play.given(A, Action::Trim { at: 2 }, trimmed);
        play.given(B, fork_as("text/plain"), status(201, 6));
        let reply = changed(page(start as u64, 6, &"aabbcc"[start..]), |reply| {
            (reply.details.token, reply.earliest) = (Some(OTHER), Some(2));
        });
        assert_eq!(
            play.send(B, with(read(), |it| it.tail = Some(tail)), reply).is_ok(),
            is_valid
        );
    }
}

#[test]
fn the_headers_of_a_page_are_checked() {
    type Change = fn(&mut OwnReply);
    let cases: [(Option<u64>, Change, _); 6] = [
        (Some(6), |it| it.up_to_date = false, Mismatch::UpToDate),
        (None, |it| it.is_fresh = true, Mismatch::Cacheable),
        (None, |it| it.earliest = None, Mismatch::EarliestOffset(0)),
        (None, |it| it.earliest = Some(2), Mismatch::EarliestOffset(0)),
        (None, |it| it.details.offset = None, Mismatch::StartOffset(vec![4])),
        (None, |it| it.details.token = None, Mismatch::NoToken),
    ];
    for (before, change, mismatch) in cases {
        let call = with(read(), |it| (it.tail, it.before) = (Some(1), before));
        assert_eq!(
            Play::of_text().send(A, call, changed(page(4, 6, "cc"), change)),
            Err(mismatch)
        );
    }
}

#[test]
fn invalid_requests_must_be_rejected() {
    let unchanged = Operation::SetRetention {
        age_s: Limit::Keep,
        bytes: Limit::Keep,
    };
    let creating = |it: &mut Options| (it.create, it.incarnation) = (Some(Creation::default()), Some(TOKEN));
    for (call, code) in [
        (with(read(), |it| it.tail = Some(0)), "bad_query"),
        (with(read(), |it| it.tail = Some(TAIL_MAX + 1)), "bad_query"),
        (with(read_by(None, "4", None), |it| it.before = Some(2)), "bad_query"),
        (
            with(read_by(Some(Live::Sse), "0", None), |it| it.before = Some(2)),
            "bad_query",
        ),
        (with(read(), |it| it.before = Some(7)), "offset_beyond_tail"),
        (with(read(), |it| it.envelope = true), "bad_query"),
        (with(read(), |it| it.malformed = Some(Malformed::Before)), "bad_offset"),
        (OwnCall::of(read_by(Some(Live::Sse), SNAPSHOT, None)), "bad_live"),
        (with(create_plain(), |it| it.json_mode = true), "bad_header"),
        (with(append("d"), creating), "bad_header"),
        (OwnCall::of_operation(unchanged), "bad_retention"),
    ] {
        let rejection = tokened(refused_at(400, code, 6));
        Play::of_text().accepts(call.clone(), rejection);
        let accepted = Play::of_text().send(A, call, page(0, 6, "aabbcc"));
        assert_eq!(accepted, Err(Mismatch::Status { status: 400, code }));
    }
}

/// The envelopes of [`Play::of_messages`], with these commit times in seconds.
fn envelopes(times: [Option<u64>; 3]) -> OwnReply {
    let envelope = |(at, time): (u64, Option<u64>)| {
        let time = time.map_or("null".into(), |s| format!("\"1970-01-01T00:00:{s:02}.000Z\""));
        let (offset, next, value) = (2 * at, 2 * at + 2, at + 1);
        format!(r#"{{"offset":"{offset:020}~{TOKEN}","next":"{next:020}~{TOKEN}","time":{time},"value":{value}}}"#)
    };
    let all: Vec<String> = (0..).zip(times).map(envelope).collect();
    page(0, 6, &format!("[{}]", all.join(",")))
}

#[test]
fn an_envelope_has_the_offsets_and_the_commit_time_of_its_message() {
    let enveloped = || with(read(), |it| it.envelope = true);
    let valid = || envelopes([Some(2), Some(2), Some(3)]);
    Play::of_messages().accepts(enveloped(), valid());
    for times in [
        [Some(1), Some(1), Some(3)],
        [Some(2), Some(2), Some(4)],
        [Some(2), Some(3), Some(3)],
        [None, None, Some(3)],
    ] {
        let result = Play::of_messages().send(A, enveloped(), envelopes(times));
        assert!(matches!(result, Err(Mismatch::CommitTime(..))), "{times:?}");
    }
    for at in 0..valid().body.len() {
        let corrupt = changed(valid(), |reply| reply.body[at] = b'^');
        assert!(Play::of_messages().send(A, enveloped(), corrupt).is_err(), "{at}");
    }
}

#[test]
fn since_starts_at_the_first_record_that_is_new_enough() {
    let pages = [page(0, 6, "[1,2,3]"), page(4, 6, "[3]"), page(6, 6, "[]")];
    for (is_known, since_ms, tail, valid) in [
        (false, 1500, None, [true, false, false]),
        (false, 2001, None, [true, true, false]),
        (true, 2000, None, [true, false, false]),
        (true, 2001, None, [false, true, false]),
        (false, 3500, None, [false, false, true]),
        (false, 1500, Some(1), [false, true, false]),
    ] {
        let is_valid = |reply: OwnReply| {
            let mut play = Play::of_messages();
            if is_known {
                let times = envelopes([Some(2), Some(2), Some(3)]);
                play.accepts(with(read(), |it| it.envelope = true), times);
            }
            let call = with(read(), |it| (it.since_ms, it.tail) = (Some(since_ms), tail));
            play.send(A, call, reply).is_ok()
        };
        assert_eq!(pages.clone().map(is_valid), valid, "{since_ms}");
    }
}

#[test]
fn since_starts_neither_early_nor_late() {
    for (start, is_valid) in [(0, false), (2, true), (4, false)] {
        let head = changed(page(start, 6, ""), |it| it.content_type = Some("text/plain".into()));
        let call = with(Action::Head, |it| it.since_ms = Some(2500));
        Play::of_text().accepts_if(call, head, is_valid);
    }
}

/// [`A`] is recreated with the token [`OTHER`].
fn recreated() -> Play {
    let mut play = Play::of_text();
    play.given(A, Action::Delete, refused(204, ""));
    let created = changed(tokened(status(201, 0)), |it| it.details.token = Some(OTHER));
    play.accepts(OwnCall::of(create_plain()), created);
    play
}

#[test]
fn only_a_stale_token_is_rejected() {
    let mut mismatch = tokened(refused(412, "incarnation_mismatch"));
    mismatch.details.token = Some(OTHER);
    for (action, mut accepted, is_qualifier) in [
        (append("a"), tokened(status(204, 1)), false),
        (Action::Delete, tokened(refused(204, "")), false),
        (create_plain(), tokened(status(200, 0)), false),
        (read(), page(0, 0, ""), false),
        (read_by(None, "0", None), page(0, 0, ""), true),
    ] {
        accepted.details.token = Some(OTHER);
        for token in [TOKEN, OTHER] {
            let call = with(action.clone(), |it| match is_qualifier {
                true => it.qualifier = Some(token),
                false => it.incarnation = Some(token),
            });
            recreated().accepts_if(call.clone(), accepted.clone(), token == OTHER);
            recreated().accepts_if(call, mismatch.clone(), token == TOKEN);
        }
    }
}

#[test]
fn a_token_identifies_one_incarnation() {
    assert_eq!(
        recreated().send(A, OwnCall::of(read()), page(0, 0, "")),
        Err(Mismatch::Token(Some(OTHER)))
    );
    let fork = Play::of_text().send(B, OwnCall::of(fork_as("text/plain")), tokened(status(201, 6)));
    assert_eq!(fork, Err(Mismatch::NewToken(TOKEN)));
    let put = with(create_plain(), |it| it.incarnation = Some(TOKEN));
    Play::new().accepts_if(put, tokened(status(201, 0)), false);
}

#[test]
fn offsets_name_their_incarnation() {
    for (qualifier, is_valid) in [(Some(TOKEN), true), (Some(OTHER), false), (None, false)] {
        let reply = changed(page(0, 6, "aabbcc"), |it| it.details.qualifiers = vec![qualifier]);
        Play::of_text().accepts_if(OwnCall::of(read()), reply, is_valid);
    }
}

fn with_snapshot() -> Play {
    let mut play = Play::of_text();
    let blob = b"state".to_vec();
    play.given(A, Action::Publish { at: 2, blob }, refused(204, ""));
    play
}

#[test]
fn a_read_from_the_snapshot_continues_at_its_offset() {
    let call = || OwnCall::of(read_by(None, SNAPSHOT, None));
    for (next, up_to_date, result) in [
        (2, false, Ok(())),
        (6, false, Err(Mismatch::NextOffset(2))),
        (2, true, Err(Mismatch::UpToDate)),
    ] {
        let reply = changed(tokened(shows(next, "state")), |it| {
            (it.up_to_date, it.details.no_store) = (up_to_date, true);
        });
        assert_eq!(with_snapshot().send(A, call(), reply), result);
    }
    Play::of_text().accepts(call(), page(0, 6, "aabbcc"));
}

#[test]
fn a_bootstrap_has_a_part_for_each_record_after_the_snapshot() {
    for (records, is_valid) in [
        (&["bb", "cc"][..], true),
        (&["bbcc"], false),
        (&["aa", "bb", "cc"], false),
    ] {
        let part = |content_type, content| format!("--x\r\nContent-Type: {content_type}\r\n\r\n{content}\r\n");
        let parts: String = records.iter().map(|record| part("text/plain", *record)).collect();
        let reply = OwnReply {
            content_type: Some("multipart/mixed; boundary=x".into()),
            snapshot: Some(2),
            ..shows(6, &(part("application/octet-stream", "state") + &parts + "--x--\r\n"))
        };
        let result = with_snapshot().send(A, OwnCall::of_operation(Operation::Bootstrap), tokened(reply));
        assert_eq!(result.is_ok(), is_valid);
    }
}

fn patch(play: &mut Play, age_s: Option<u32>, bytes: Option<u64>, earliest: u64) -> Result<(), Mismatch> {
    let operation = Operation::SetRetention {
        age_s: age_s.map_or(Limit::Remove, Limit::Set),
        bytes: bytes.map_or(Limit::Remove, Limit::Set),
    };
    let reply = OwnReply {
        keeps: Policy { age_s, bytes },
        earliest: Some(earliest),
        ..status(204, play.worlds.likely().streams[A].tail)
    };
    play.send(A, OwnCall::of_operation(operation), tokened(reply))
}

#[test]
fn a_new_size_limit_applies_at_once_and_deletes_nothing_early() {
    for (earliest, is_valid) in [(0, false), (2, true), (4, false)] {
        assert_eq!(patch(&mut Play::of_text(), None, Some(4), earliest).is_ok(), is_valid);
    }
}

#[test]
fn a_new_age_limit_uses_the_commit_times() {
    for (age_s, earliest, is_valid) in [(3, 0, true), (3, 4, false), (1, 0, false), (1, 4, true), (2, 6, false)] {
        let result = patch(&mut Play::of_messages(), Some(age_s), None, earliest);
        assert_eq!(result.is_ok(), is_valid, "{age_s} {earliest}");
    }
}

#[test]
fn a_removed_limit_deletes_nothing_more() {
    for (earliest, is_valid) in [(0, true), (2, false)] {
        let mut play = Play::of_text();
        patch(&mut play, Some(10), None, 0).unwrap();
        patch(&mut play, None, None, 0).unwrap();
        play.now_ms += 20_000;
        let reply = changed(page(4, 6, "cc"), |it| it.earliest = Some(earliest));
        play.accepts_if(OwnCall::of(read_by(None, "4", None)), reply, is_valid);
    }
}

#[test]
fn a_suffixed_type_holds_messages_only_in_json_mode() {
    const TYPE: &str = "application/ld+json";
    let in_mode = |reply, json_mode| changed(reply, |it| it.details.json_mode = json_mode);
    for (json_mode, body, tail) in [(true, "[1]", 2), (false, "[ 1 ]", 5)] {
        let put = |json_mode| with(create_as(TYPE), |it| it.json_mode = json_mode);
        let mut play = Play::new();
        play.accepts(put(json_mode), in_mode(tokened(status(201, 0)), json_mode));
        play.given(A, Action::Append(typed(TYPE, "[ 1 ]", "1\n")), status(204, tail));
        play.accepts(OwnCall::of(read()), in_mode(page(0, tail, body), json_mode));
        let exists = tokened(refused_at(409, "stream_exists", tail));
        play.accepts(put(!json_mode), exists);
        let other_mode = play.send(A, OwnCall::of(read()), in_mode(page(0, tail, body), !json_mode));
        assert_eq!(other_mode, Err(Mismatch::JsonMode(json_mode)));
    }
}

fn creating_append() -> OwnCall {
    with(append("d"), |it| it.create = Some(Creation::default()))
}

#[test]
fn an_append_creates_only_a_missing_stream() {
    Play::new().accepts(creating_append(), tokened(status(204, 1)));
    Play::of_text().accepts(creating_append(), tokened(status(204, 7)));
    Play::of_text().accepts_if(creating_append(), tokened(status(204, 1)), false);
    let mut unframed = creating_append();
    unframed.action = Action::Append(typed("application/x-other", "[ 1 ]", "1\n"));
    Play::new().accepts(unframed, tokened(status(204, 5)));
    let not_found = refused(404, "stream_not_found");
    Play::new().accepts_if(creating_append(), not_found, false);
}

#[test]
fn a_failed_append_may_leave_an_empty_stream() {
    let code = "backpressure".into();
    for (ending, valid) in [
        (Ending::Refused(Refusal::NotSent), [false, false]),
        (Ending::Refused(Refusal::Unavailable { code }), [true, false]),
        (Ending::Unknown("timeout".into()), [true, true]),
    ] {
        let is_valid = |body: &str| {
            let mut play = Play::new();
            play.observe(A, &creating_append(), &ending).unwrap();
            play.call(A, read(), shows(body.len() as u64, body)).is_ok()
        };
        assert_eq!(["", "d"].map(is_valid), valid);
    }
}

#[test]
fn a_claim_without_a_producer_takes_its_stream_seq() {
    let claim = || {
        let seq = Some("1".into());
        with(Action::Append(Write { seq, ..text("") }), |it| it.claim = true)
    };
    for (status_again, code, is_valid) in [(409, "stream_seq_conflict", true), (204, "", false)] {
        let mut play = Play::of_text();
        play.accepts(claim(), tokened(status(204, 6)));
        let again = tokened(refused_at(status_again, code, 6));
        play.accepts_if(claim(), again, is_valid);
    }
}

#[test]
fn a_response_has_exactly_the_predicted_headers() {
    let reason = ("stream-close-reason", "failed");
    for (headers, is_valid) in [
        (&[reason][..], true),
        (&[], false),
        (&[reason, ("producer-seq", "0")], false),
    ] {
        let close = Action::Append(Write {
            close: true,
            ..text("")
        });
        let close = with(close, |it| it.close_reason = Some("failed".into()));
        let others = headers
            .iter()
            .map(|&(name, value)| (name.into(), value.into()))
            .collect();
        let reply = changed(tokened(status(204, 6)), |it| {
            (it.closed, it.etag, it.details.others) = (true, Some("tag".into()), Some(others));
        });
        assert_eq!(Play::of_text().send(A, close, reply).is_ok(), is_valid, "{headers:?}");
    }
}

#[test]
fn a_rejected_fork_offset_shows_that_the_name_is_free() {
    for (offset, sub, code) in [(1, 0, "bad_offset"), (0, 2, "fork_sub_offset_beyond_append")] {
        let mut play = Play::filled("application/json", &["11\n", "2\n"]);
        play.given(B, create(expiring(2)), status(201, 0));
        play.now_ms += 5000;
        let mut fork = fork_at(Some(offset), sub);
        fork.write.content_type = "application/json".into();
        play.given(B, Action::Create(fork), refused(400, code));
    }
}
