//! Answers of a server that is right, and of some that are wrong.

use super::*;
use crate::history::{Live, Policy, Producer, Source, Write};

mod options;

const MS: u64 = 1_000_000;
const A: &str = "own-1-0";
const B: &str = "own-1-1";

/// One user's calls, a second apart, with clocks that are right.
struct Play {
    worlds: Worlds,
    history: History,
    event: u32,
    now_ms: u64,
    is_stable: bool,
}

impl Play {
    fn new() -> Self {
        let history = History {
            clock_error_ms: Some(0),
            ..History::default()
        };
        Self {
            worlds: Worlds::new(),
            history,
            event: 0,
            now_ms: 0,
            is_stable: false,
        }
    }

    /// Creates [`A`] as a stream of text in second 1, and appends in the following seconds.
    fn of(options: NewStream, bodies: &[&str]) -> Self {
        let (mut play, mut tail) = (Self::new(), 0);
        play.given(A, create(options), status(201, 0));
        for body in bodies {
            tail += body.len() as u64;
            play.given(A, append(body), status(204, tail));
        }
        play
    }

    fn plain(bodies: &[&str]) -> Self {
        Self::of(NewStream::default(), bodies)
    }

    fn observe(&mut self, name: &str, call: &OwnCall, ending: &Ending) -> Result<(), Mismatch> {
        self.event += 1;
        self.now_ms += 1000;
        let moment = Moment {
            event: self.event,
            span: Span {
                began_ns: self.now_ms * MS,
                ended_ns: (self.now_ms + 1) * MS,
            },
            clocks: &self.history,
            is_stable: self.is_stable,
        };
        self.worlds.observe(&name.into(), call, ending, &moment).map(drop)
    }

    fn call(&mut self, name: &str, action: Action, reply: OwnReply) -> Result<(), Mismatch> {
        self.call_if(name, None, action, reply)
    }

    /// The same with `If-Match`.
    fn call_if(&mut self, name: &str, etag: Option<&str>, action: Action, reply: OwnReply) -> Result<(), Mismatch> {
        let mut call = OwnCall::of(action);
        call.if_match = etag.map(str::to_owned);
        self.observe(name, &call, &Ending::Done(Answer::Own(Box::new(reply))))
    }

    /// A request with a response that must be valid.
    #[track_caller]
    fn given(&mut self, name: &str, action: Action, reply: OwnReply) {
        assert_eq!(self.call(name, action, reply), Ok(()));
    }

    fn lost(&mut self, name: &str, action: Action) {
        let ending = Ending::Unknown("no answer".into());
        assert_eq!(self.observe(name, &OwnCall::of(action), &ending), Ok(()));
    }
}

pub(crate) fn text(body: &str) -> Write {
    Write {
        content_type: "text/plain".into(),
        sent: body.into(),
        stored: body.into(),
        ..Write::default()
    }
}

pub(crate) fn append(body: &str) -> Action {
    Action::Append(text(body))
}

pub(crate) fn create(options: NewStream) -> Action {
    let write = text("");
    Action::Create(NewStream { write, ..options })
}

pub(crate) fn create_plain() -> Action {
    create(NewStream::default())
}

pub(crate) fn expiring(ttl_s: u32) -> NewStream {
    NewStream {
        ttl_s: Some(ttl_s),
        ..NewStream::default()
    }
}

pub(crate) fn retained(age_s: Option<u32>, bytes: Option<u64>) -> NewStream {
    NewStream {
        keeps: Policy { age_s, bytes },
        ..NewStream::default()
    }
}

/// A fork of [`A`].
fn fork_at(offset: Option<u64>, sub: u64) -> NewStream {
    let stream = A.into();
    NewStream {
        source: Some(Source { stream, offset, sub }),
        ..NewStream::default()
    }
}

/// A fork of [`A`] at its tail.
fn fork_as(content_type: &str) -> Action {
    let mut fork = fork_at(None, 0);
    fork.write.content_type = content_type.into();
    Action::Create(fork)
}

/// A producer's append of one byte.
pub(crate) fn numbered(seq: u64) -> Action {
    let (id, epoch) = ("p".into(), 0);
    let producer = Some(Producer { id, epoch, seq });
    Action::Append(Write { producer, ..text("a") })
}

/// The response to a producer.
pub(crate) fn accepted(status_code: u16, next: u64, seq: u64) -> OwnReply {
    OwnReply {
        producer: Some((0, seq)),
        ..status(status_code, next)
    }
}

pub(crate) fn read_by(live: Option<Live>, from: &str, max_bytes: Option<u64>) -> Action {
    Action::Read {
        from: from.into(),
        max_bytes,
        live,
        gzip: false,
    }
}

pub(crate) fn read() -> Action {
    read_by(None, crate::client::BEGINNING, None)
}

pub(crate) fn status(status: u16, next: u64) -> OwnReply {
    let next = Some(next);
    OwnReply {
        status,
        next,
        ..OwnReply::default()
    }
}

pub(crate) fn refused(status: u16, code: &str) -> OwnReply {
    let code = code.into();
    OwnReply {
        status,
        code,
        ..OwnReply::default()
    }
}

pub(crate) fn shows(next: u64, body: &str) -> OwnReply {
    OwnReply {
        up_to_date: true,
        body: body.into(),
        ..status(200, next)
    }
}

/// A rejection that names the tail.
fn refused_at(status: u16, code: &str, next: u64) -> OwnReply {
    OwnReply {
        next: Some(next),
        ..refused(status, code)
    }
}

#[test]
fn a_read_shows_exactly_what_was_stored() {
    let mut play = Play::plain(&["ab", "c"]);
    play.given(A, read(), shows(3, "abc"));
    let why = play.call(A, read(), shows(3, "abx")).unwrap_err();
    assert!(matches!(why, Mismatch::Body { at: 2, .. }), "{why}");
}

#[test]
fn a_write_of_unknown_outcome_may_take_effect_once_and_late() {
    let is_right = |seen: &str| {
        let mut play = Play::plain(&["a"]);
        play.lost(A, append("b"));
        play.lost(A, append("c"));
        play.call(A, read(), shows(seen.len() as u64, seen)).is_ok()
    };
    assert_eq!(["a", "ab", "abc", "acb", "ac"].map(is_right), [true; 5]);
    assert_eq!(["abb", "b"].map(is_right), [false; 2]);
}

#[test]
fn a_stream_expires_only_after_its_last_use() {
    for (ttl_s, is_right) in [(2, true), (3, false)] {
        let mut play = Play::of(expiring(ttl_s), &["a"]);
        play.now_ms += 1000;
        let found_none = play.call(A, read(), refused(404, "stream_not_found"));
        assert_eq!(found_none.is_ok(), is_right, "{ttl_s}");
    }
}

#[test]
fn a_stream_that_is_not_used_must_expire() {
    for (pause_ms, is_right) in [(0, true), (10_000, false)] {
        let mut play = Play::of(expiring(2), &[]);
        play.now_ms += pause_ms;
        assert_eq!(play.call(A, append("a"), status(204, 1)).is_ok(), is_right);
    }
}

#[test]
fn events_have_the_text_with_their_own_line_ends() {
    for (next, data, is_right) in [
        (5, "a\n b", true),
        (5, "a\nb", false),
        (5, "a\r\n b", false),
        (6, "a\n b\n", false),
    ] {
        let mut reply = shows(next, "");
        reply.events = vec![data.into()];
        let read = Play::plain(&["a\r\n b\r"]).call(A, read_by(Some(Live::Sse), "0", None), reply);
        assert_eq!(read.is_ok(), is_right, "{data:?}");
    }
}

#[test]
fn a_response_ends_between_two_characters() {
    for (next, is_right) in [(1, true), (3, false)] {
        let mut reply = status(200, next as u64);
        reply.body = "a€".as_bytes()[..next].into();
        let read = Play::plain(&["a€"]).call(A, read_by(None, "0", Some(3)), reply);
        assert_eq!(read.is_ok(), is_right);
    }
}

#[test]
fn a_stream_forgets_whole_appends_that_it_need_not_keep() {
    for (seen, is_right) in [("aabbcc", false), ("bbcc", true), ("cc", false), ("bcc", false)] {
        let mut play = Play::of(retained(None, Some(4)), &["aa", "bb", "cc"]);
        assert_eq!(play.call(A, read(), shows(6, seen)).is_ok(), is_right, "{seen}");
    }
}

#[test]
fn a_deleted_source_is_gone_while_it_has_a_fork_and_free_afterwards() {
    let mut play = Play::plain(&["ab"]);
    play.given(B, create(fork_at(Some(0), 1)), status(201, 1));
    play.given(A, Action::Delete, refused(204, ""));
    play.given(B, read(), shows(1, "a"));
    play.given(A, read(), refused(410, "stream_gone"));
    play.given(A, create_plain(), refused(409, "stream_gone"));
    play.given(B, Action::Delete, refused(204, ""));
    play.given(A, create_plain(), status(201, 0));
}

#[test]
fn a_producer_is_answered_by_its_numbers() {
    let mut play = Play::plain(&[]);
    play.given(A, numbered(0), accepted(200, 1, 0));
    play.given(A, numbered(1), accepted(200, 2, 1));
    play.given(A, numbered(0), accepted(204, 2, 1));
    play.given(A, numbered(3), refused(409, "producer_seq_conflict"));
    let stored_again = play.call(A, numbered(1), accepted(200, 3, 1));
    assert!(stored_again.is_err());
}

#[test]
fn a_lost_fork_may_exist_though_the_next_finds_their_source_expired() {
    let mut play = Play::of(expiring(2), &[]);
    let fork = create(NewStream {
        expires_ms: Some(100_000),
        ..fork_at(None, 0)
    });
    play.lost(B, fork.clone());
    play.now_ms += 5000;
    play.given("own-1-2", fork, refused(409, "fork_source_gone"));
    play.given(B, read(), shows(0, ""));
}

#[test]
fn a_refused_head_says_nothing_of_snapshots() {
    let options = retained(Some(1), None);
    let head = OwnReply {
        etag: Some("\"1\"".into()),
        content_type: Some("text/plain".into()),
        keeps: options.keeps,
        snapshot: Some(1),
        ..status(200, 2)
    };
    let mut play = Play::of(options, &["a", "b"]);
    play.given(A, Action::Publish { at: 1, blob: vec![1] }, refused(204, ""));
    play.given(A, Action::Head, head.clone());
    let failed = refused_at(412, "precondition_failed", 2);
    play.call_if(A, Some("\"0\""), Action::Head, failed).unwrap();
    play.given(A, Action::Head, head);
}

#[test]
fn only_indeterminate_writes_that_can_take_effect_crowd_the_model() {
    for (content_type, is_crowded) in [("text/plain", true), ("application/x-other", false)] {
        let mut play = Play::plain(&[]);
        for number in 0..12 {
            let mut write = text(&number.to_string());
            write.content_type = content_type.into();
            play.lost(A, Action::Append(write));
        }
        assert_eq!(play.worlds.is_crowded(), is_crowded);
    }
}

/// Seed 6239 of `swarm` was inconclusive because of that.
#[test]
fn repeated_reads_do_not_multiply_the_states_of_indeterminate_writes() {
    let mut play = Play::plain(&[]);
    // A read of the source cannot show whether its forks exist.
    for name in [B, "own-1-2", "own-1-3"] {
        play.lost(name, create(fork_at(None, 0)));
    }
    for _ in 0..20 {
        play.given(A, read(), shows(0, ""));
        assert_eq!(play.worlds.possible.len(), 8);
    }
    play.call(A, read(), shows(1, "x")).unwrap_err();
}

#[test]
fn a_fork_must_have_the_content_type_of_its_source() {
    let mismatch = || refused(409, "content_type_mismatch");
    for (content_type, reply, is_right) in [
        ("Text/Plain", status(201, 0), true),
        ("Text/Plain", mismatch(), false),
        ("application/json", mismatch(), true),
        ("application/json", status(201, 0), false),
    ] {
        let result = Play::plain(&[]).call(B, fork_as(content_type), reply);
        assert_eq!(result.is_ok(), is_right, "{content_type}");
    }
}

#[test]
fn an_append_deletes_data_that_exceeds_the_age_limit_by_an_eighth() {
    for (age_ms, seen, result) in [
        (8900, "aabb", Ok(())),
        (8900, "bb", Ok(())),
        (9100, "bb", Ok(())),
        (9100, "aabb", Err(Mismatch::RetainedBeyondAge)),
    ] {
        let mut play = Play::of(retained(Some(8), None), &["aa"]);
        play.now_ms += age_ms - 1000;
        play.given(A, append("bb"), status(204, 4));
        assert_eq!(play.call(A, read(), shows(4, seen)), result, "{age_ms}");
    }
}

#[test]
fn data_beyond_the_size_limit_cannot_be_read_at_its_offset() {
    for (from, seen, result) in [("2", "bb", Ok(())), ("0", "aabb", Err(Mismatch::RetainedBeyondSize))] {
        let mut play = Play::of(retained(None, Some(2)), &["aa", "bb"]);
        assert_eq!(play.call(A, read_by(None, from, None), shows(4, seen)), result);
    }
}

#[test]
fn a_stable_cluster_deletes_old_data_without_an_append() {
    for (age_ms, is_stable, seen, result) in [
        (11_900, true, "aa", Ok(())),
        (12_100, false, "aa", Ok(())),
        (12_100, true, "", Ok(())),
        (12_100, true, "aa", Err(Mismatch::RetainedBeyondAge)),
    ] {
        let mut play = Play::of(retained(Some(8), None), &["aa"]);
        play.now_ms += age_ms - 1000;
        play.is_stable = is_stable;
        assert_eq!(play.call(A, read(), shows(2, seen)), result, "{age_ms}");
    }
}

#[test]
fn an_etag_does_not_match_a_recreated_stream_of_the_same_length() {
    let created = |etag: &str| OwnReply {
        etag: Some(etag.into()),
        ..status(201, 0)
    };
    let failed = refused_at(412, "precondition_failed", 0);
    for (reply, is_right) in [(failed, true), (status(204, 1), false)] {
        let mut play = Play::new();
        play.given(A, create_plain(), created("old"));
        play.given(A, Action::Delete, refused(204, ""));
        play.given(A, create_plain(), created("new"));
        assert_eq!(play.call_if(A, Some("old"), append("a"), reply).is_ok(), is_right);
    }
}

#[test]
fn a_repeated_fork_must_have_the_same_content_type() {
    for (content_type, reply, is_right) in [
        ("Text/Plain", status(200, 0), true),
        ("Text/Plain", refused_at(409, "stream_exists", 0), false),
        ("application/json", refused_at(409, "stream_exists", 0), true),
        ("application/json", status(200, 0), false),
    ] {
        let mut play = Play::plain(&[]);
        play.given(B, fork_as("text/plain"), status(201, 0));
        let result = play.call(B, fork_as(content_type), reply);
        assert_eq!(result.is_ok(), is_right, "{content_type}");
    }
}
