//! Answers of a server that is right, and of some that are wrong.

use super::*;
use crate::history::{Live, Policy, Producer, Source, Write};

mod options;

const MS: u64 = 1_000_000;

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
        let (worlds, event, now_ms) = (Worlds::new(), 0, 0);
        Self {
            worlds,
            history,
            event,
            now_ms,
            is_stable: false,
        }
    }

    fn end(&mut self, name: &str, action: Action, ending: Ending) -> Result<(), Mismatch> {
        self.observe(name, &OwnCall::of(action), &ending)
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
        self.end(name, action, Ending::Done(Answer::Own(Box::new(reply))))
    }

    fn lost(&mut self, name: &str, action: Action) {
        assert_eq!(self.end(name, action, Ending::Unknown("no answer".into())), Ok(()));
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

#[test]
fn a_read_shows_exactly_what_was_stored() {
    let mut play = Play::new();
    play.call("own-1-0", create(NewStream::default()), status(201, 0))
        .unwrap();
    play.call("own-1-0", append("ab"), status(204, 2)).unwrap();
    play.call("own-1-0", append("c"), status(204, 3)).unwrap();
    play.call("own-1-0", read(), shows(3, "abc")).unwrap();
    let why = play.call("own-1-0", read(), shows(3, "abx")).unwrap_err();
    assert!(matches!(why, Mismatch::Body { at: 2, .. }), "{why}");
}

#[test]
fn a_write_of_unknown_outcome_may_take_effect_once_and_late() {
    for (seen, is_right) in [
        ("a", true),
        ("ab", true),
        ("abc", true),
        ("acb", true),
        ("ac", true),
        ("abb", false),
        ("b", false),
    ] {
        let mut play = Play::new();
        play.call("own-1-0", create(NewStream::default()), status(201, 0))
            .unwrap();
        play.call("own-1-0", append("a"), status(204, 1)).unwrap();
        play.lost("own-1-0", append("b"));
        play.lost("own-1-0", append("c"));
        let read = play.call("own-1-0", read(), shows(seen.len() as u64, seen));
        assert_eq!(read.is_ok(), is_right, "{seen}");
    }
}

#[test]
fn a_stream_expires_only_after_its_last_use() {
    for (ttl_s, is_right) in [(2, true), (3, false)] {
        let mut play = Play::new();
        let options = NewStream {
            ttl_s: Some(ttl_s),
            ..NewStream::default()
        };
        play.call("own-1-0", create(options), status(201, 0)).unwrap();
        play.call("own-1-0", append("a"), status(204, 1)).unwrap();
        play.now_ms += 1000;
        let found_none = play.call("own-1-0", read(), refused(404, "stream_not_found"));
        assert_eq!(found_none.is_ok(), is_right, "{ttl_s}");
    }
}

#[test]
fn a_stream_that_is_not_used_must_expire() {
    for (pause_ms, is_right) in [(0, true), (10_000, false)] {
        let mut play = Play::new();
        let options = NewStream {
            ttl_s: Some(2),
            ..NewStream::default()
        };
        play.call("own-1-0", create(options), status(201, 0)).unwrap();
        play.now_ms += pause_ms;
        assert_eq!(play.call("own-1-0", append("a"), status(204, 1)).is_ok(), is_right);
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
        let mut play = Play::new();
        play.call("own-1-0", create(NewStream::default()), status(201, 0))
            .unwrap();
        play.call("own-1-0", append("a\r\n b\r"), status(204, 6)).unwrap();
        let reply = OwnReply {
            events: vec![data.into()],
            ..shows(next, "")
        };
        let read = play.call("own-1-0", read_by(Some(Live::Sse), "0", None), reply);
        assert_eq!(read.is_ok(), is_right, "{data:?}");
    }
}

#[test]
fn a_response_ends_between_two_characters() {
    for (next, is_right) in [(1, true), (3, false)] {
        let mut play = Play::new();
        play.call("own-1-0", create(NewStream::default()), status(201, 0))
            .unwrap();
        play.call("own-1-0", append("a€"), status(204, 4)).unwrap();
        let reply = OwnReply {
            body: "a€".as_bytes()[..next].into(),
            ..status(200, next as u64)
        };
        assert_eq!(
            play.call("own-1-0", read_by(None, "0", Some(3)), reply).is_ok(),
            is_right
        );
    }
}

#[test]
fn a_stream_forgets_whole_appends_that_it_need_not_keep() {
    for (seen, is_right) in [("aabbcc", false), ("bbcc", true), ("cc", false), ("bcc", false)] {
        let mut play = Play::new();
        let options = NewStream {
            keeps: Policy {
                age_s: None,
                bytes: Some(4),
            },
            ..NewStream::default()
        };
        play.call("own-1-0", create(options), status(201, 0)).unwrap();
        for (body, end) in [("aa", 2), ("bb", 4), ("cc", 6)] {
            play.call("own-1-0", append(body), status(204, end)).unwrap();
        }
        assert_eq!(play.call("own-1-0", read(), shows(6, seen)).is_ok(), is_right, "{seen}");
    }
}

#[test]
fn a_deleted_source_is_gone_while_it_has_a_fork_and_free_afterwards() {
    let mut play = Play::new();
    play.call("own-1-0", create(NewStream::default()), status(201, 0))
        .unwrap();
    play.call("own-1-0", append("ab"), status(204, 2)).unwrap();
    let fork = NewStream {
        source: Some(crate::history::Source {
            stream: "own-1-0".into(),
            offset: Some(0),
            sub: 1,
        }),
        ..NewStream::default()
    };
    play.call("own-1-1", create(fork), status(201, 1)).unwrap();
    play.call("own-1-0", Action::Delete, refused(204, "")).unwrap();
    play.call("own-1-1", read(), shows(1, "a")).unwrap();
    play.call("own-1-0", read(), refused(410, "stream_gone")).unwrap();
    let free = || create(NewStream::default());
    play.call("own-1-0", free(), refused(409, "stream_gone")).unwrap();
    play.call("own-1-1", Action::Delete, refused(204, "")).unwrap();
    play.call("own-1-0", free(), status(201, 0)).unwrap();
}

#[test]
fn a_producer_is_answered_by_its_numbers() {
    let numbered = |seq| {
        let producer = Producer {
            id: "p".into(),
            epoch: 0,
            seq,
        };
        Action::Append(Write {
            producer: Some(producer),
            ..text("a")
        })
    };
    let accepted = |status_code, next, seq| OwnReply {
        producer: Some((0, seq)),
        ..status(status_code, next)
    };
    let mut play = Play::new();
    play.call("own-1-0", create(NewStream::default()), status(201, 0))
        .unwrap();
    play.call("own-1-0", numbered(0), accepted(200, 1, 0)).unwrap();
    play.call("own-1-0", numbered(1), accepted(200, 2, 1)).unwrap();
    play.call("own-1-0", numbered(0), accepted(204, 2, 1)).unwrap();
    play.call("own-1-0", numbered(3), refused(409, "producer_seq_conflict"))
        .unwrap();
    assert!(
        play.call("own-1-0", numbered(1), accepted(200, 3, 1)).is_err(),
        "it is stored already"
    );
}

#[test]
fn a_lost_fork_may_exist_though_the_next_finds_their_source_expired() {
    let mut play = Play::new();
    let short_lived = NewStream {
        ttl_s: Some(2),
        ..NewStream::default()
    };
    play.call("own-1-0", create(short_lived), status(201, 0)).unwrap();
    let fork = || {
        create(NewStream {
            expires_ms: Some(100_000),
            source: Some(Source {
                stream: "own-1-0".into(),
                offset: None,
                sub: 0,
            }),
            ..NewStream::default()
        })
    };
    play.lost("own-1-1", fork());
    play.now_ms += 5000;
    play.call("own-1-2", fork(), refused(409, "fork_source_gone")).unwrap();
    play.call("own-1-1", read(), shows(0, "")).unwrap();
}

#[test]
fn a_refused_head_says_nothing_of_snapshots() {
    let mut play = Play::new();
    let keeps = Policy {
        age_s: Some(1),
        bytes: None,
    };
    let options = NewStream {
        keeps,
        ..NewStream::default()
    };
    let head = OwnReply {
        etag: Some("\"1\"".into()),
        content_type: Some("text/plain".into()),
        keeps,
        snapshot: Some(1),
        ..status(200, 2)
    };
    play.call("own-1-0", create(options), status(201, 0)).unwrap();
    play.call("own-1-0", append("a"), status(204, 1)).unwrap();
    play.call("own-1-0", append("b"), status(204, 2)).unwrap();
    let publish = Action::Publish { at: 1, blob: vec![1] };
    play.call("own-1-0", publish, refused(204, "")).unwrap();
    play.call("own-1-0", Action::Head, head.clone()).unwrap();
    let conditional = OwnCall {
        if_match: Some("\"0\"".into()),
        ..OwnCall::of(Action::Head)
    };
    let failed = OwnReply {
        next: Some(2),
        ..refused(412, "precondition_failed")
    };
    play.observe("own-1-0", &conditional, &Ending::Done(Answer::Own(Box::new(failed))))
        .unwrap();
    play.call("own-1-0", Action::Head, head).unwrap();
}

#[test]
fn only_indeterminate_writes_that_can_take_effect_crowd_the_model() {
    for (content_type, is_crowded) in [("text/plain", true), ("application/x-other", false)] {
        let mut play = Play::new();
        play.call("own-1-0", create_plain(), status(201, 0)).unwrap();
        for number in 0..12 {
            let write = Write {
                content_type: content_type.into(),
                ..text(&number.to_string())
            };
            play.lost("own-1-0", Action::Append(write));
        }
        assert_eq!(play.worlds.is_crowded(), is_crowded);
    }
}

/// Seed 6239 of `swarm` was inconclusive because of that.
#[test]
fn repeated_reads_do_not_multiply_the_states_of_indeterminate_writes() {
    let mut play = Play::new();
    play.call("own-1-0", create_plain(), status(201, 0)).unwrap();
    // A read of the source cannot show whether its forks exist.
    for name in ["own-1-1", "own-1-2", "own-1-3"] {
        let source = Some(Source {
            stream: "own-1-0".into(),
            offset: None,
            sub: 0,
        });
        play.lost(
            name,
            create(NewStream {
                source,
                ..NewStream::default()
            }),
        );
    }
    for _ in 0..20 {
        play.call("own-1-0", read(), shows(0, "")).unwrap();
        assert_eq!(play.worlds.possible.len(), 8);
    }
    play.call("own-1-0", read(), shows(1, "x")).unwrap_err();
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
        let mut play = Play::new();
        play.call("own-1-0", create_plain(), status(201, 0)).unwrap();
        let fork = fork_as(content_type);
        assert_eq!(play.call("own-1-1", fork, reply).is_ok(), is_right, "{content_type}");
    }
}

fn retaining(age_s: Option<u32>, bytes: Option<u64>) -> Play {
    let mut play = Play::new();
    let options = NewStream {
        keeps: Policy { age_s, bytes },
        ..NewStream::default()
    };
    play.call("own-1-0", create(options), status(201, 0)).unwrap();
    play.call("own-1-0", append("aa"), status(204, 2)).unwrap();
    play
}

#[test]
fn an_append_deletes_data_that_exceeds_the_age_limit_by_an_eighth() {
    for (age_ms, seen, result) in [
        (8900, "aabb", Ok(())),
        (8900, "bb", Ok(())),
        (9100, "bb", Ok(())),
        (9100, "aabb", Err(Mismatch::RetainedBeyondAge)),
    ] {
        let mut play = retaining(Some(8), None);
        play.now_ms += age_ms - 1000;
        play.call("own-1-0", append("bb"), status(204, 4)).unwrap();
        assert_eq!(play.call("own-1-0", read(), shows(4, seen)), result, "{age_ms}");
    }
}

#[test]
fn data_beyond_the_size_limit_cannot_be_read_at_its_offset() {
    for (from, seen, result) in [("2", "bb", Ok(())), ("0", "aabb", Err(Mismatch::RetainedBeyondSize))] {
        let mut play = retaining(None, Some(2));
        play.call("own-1-0", append("bb"), status(204, 4)).unwrap();
        assert_eq!(play.call("own-1-0", read_by(None, from, None), shows(4, seen)), result);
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
        let mut play = retaining(Some(8), None);
        play.now_ms += age_ms - 1000;
        play.is_stable = is_stable;
        assert_eq!(play.call("own-1-0", read(), shows(2, seen)), result, "{age_ms}");
    }
}

#[test]
fn an_etag_does_not_match_a_recreated_stream_of_the_same_length() {
    let tagged = |reply, etag: &str| OwnReply {
        etag: Some(etag.into()),
        ..reply
    };
    let failed = OwnReply {
        next: Some(0),
        ..refused(412, "precondition_failed")
    };
    for (reply, is_right) in [(failed, true), (status(204, 1), false)] {
        let mut play = Play::new();
        play.call("own-1-0", create_plain(), tagged(status(201, 0), "old"))
            .unwrap();
        play.call("own-1-0", Action::Delete, refused(204, "")).unwrap();
        play.call("own-1-0", create_plain(), tagged(status(201, 0), "new"))
            .unwrap();
        let conditional = OwnCall {
            if_match: Some("old".into()),
            ..OwnCall::of(append("a"))
        };
        let result = play.observe("own-1-0", &conditional, &Ending::Done(Answer::Own(Box::new(reply))));
        assert_eq!(result.is_ok(), is_right);
    }
}

#[test]
fn a_repeated_fork_must_have_the_same_content_type() {
    let exists = || OwnReply {
        next: Some(0),
        ..refused(409, "stream_exists")
    };
    for (content_type, reply, is_right) in [
        ("Text/Plain", status(200, 0), true),
        ("Text/Plain", exists(), false),
        ("application/json", exists(), true),
        ("application/json", status(200, 0), false),
    ] {
        let mut play = Play::new();
        play.call("own-1-0", create_plain(), status(201, 0)).unwrap();
        play.call("own-1-1", fork_as("text/plain"), status(201, 0)).unwrap();
        assert_eq!(
            play.call("own-1-1", fork_as(content_type), reply).is_ok(),
            is_right,
            "{content_type}"
        );
    }
}

/// A fork of `own-1-0` at its tail.
fn fork_as(content_type: &str) -> Action {
    Action::Create(NewStream {
        source: Some(Source {
            stream: "own-1-0".into(),
            offset: None,
            sub: 0,
        }),
        write: Write {
            content_type: content_type.into(),
            ..Write::default()
        },
        ..NewStream::default()
    })
}
