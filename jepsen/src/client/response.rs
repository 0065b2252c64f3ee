//! Translation of HTTP responses into outcomes of calls.

use bytes::Bytes;
use http::{HeaderMap, Response};

use super::Cursor;
use crate::history::{Answer, BucketAnswer, BucketOp, Ending, Op, Refusal, Seen, Stored};
use crate::record::Format;

pub(crate) fn text(headers: &HeaderMap, name: &str) -> Option<String> {
    headers
        .get(name)
        .and_then(|value| value.to_str().ok())
        .map(str::to_owned)
}

/// An offset without the token of its incarnation. The checkers compare positions, and a position is valid as an offset.
pub(crate) fn position(offset: &str) -> &str {
    offset.split_once('~').map_or(offset, |(position, _)| position)
}

/// The [`position`] in a header.
pub(crate) fn offset(headers: &HeaderMap, name: &str) -> Option<String> {
    text(headers, name).map(|offset| position(&offset).to_owned())
}

fn number(headers: &HeaderMap, name: &str) -> Option<u64> {
    text(headers, name).and_then(|value| value.parse().ok())
}

pub(crate) fn is_true(headers: &HeaderMap, name: &str) -> bool {
    text(headers, name).is_some_and(|value| value.eq_ignore_ascii_case("true"))
}

/// The outcome of a call that was answered.
pub(super) fn outcome(op: &Op, response: &Response<Bytes>) -> Ending {
    done(op, response).unwrap_or_else(|| not_done(op, response))
}

/// The outcome of a successful call; `None` if it failed, or the response is malformed.
fn done(op: &Op, response: &Response<Bytes>) -> Option<Ending> {
    let headers = response.headers();
    let (next, etag) = (offset(headers, "Stream-Next-Offset"), text(headers, "ETag"));
    let answer = match (op, response.status().as_u16()) {
        (Op::Create(_) | Op::Fork(_), status @ (200 | 201)) => Answer::Created {
            new: status == 201,
            next,
            etag,
        },
        (Op::Append(append), status @ (200 | 204)) => {
            let stored = match &append.producer {
                Some(_) if status == 204 && append.tag.is_none() => Stored::NowOrBefore,
                // Without a number in the answer, the highest accepted one is at least that of the request.
                Some(producer) if status == 204 => {
                    Stored::Before(number(headers, "Producer-Seq").unwrap_or(producer.seq))
                }
                _ => Stored::Now,
            };
            Answer::Appended { stored, next, etag }
        }
        (Op::Delete, 200 | 204) => Answer::Deleted,
        (Op::Bucket(op), status) => Answer::Bucket(bucket_answer(op, status, response.body())?),
        (Op::Publish(_), 200 | 204) => Answer::Published,
        (Op::Trim { .. }, 204) => Answer::Trimmed {
            earliest: offset(headers, "Stream-Earliest-Offset")?,
        },
        (Op::Head, 200 | 204) => Answer::Head {
            next: next?,
            closed: is_true(headers, "Stream-Closed"),
            content_type: text(headers, "Content-Type").unwrap_or_default(),
            etag,
        },
        _ => return None,
    };
    Some(Ending::Done(answer))
}

/// The answer of a bucket; `None` if it refused, or the response is malformed.
fn bucket_answer(op: &BucketOp, status: u16, body: &[u8]) -> Option<BucketAnswer> {
    let body = || serde_json::from_slice::<serde_json::Value>(body).ok();
    match (op, status) {
        (BucketOp::Make | BucketOp::MakeKeeping(_), 201) => Some(BucketAnswer::Made),
        (BucketOp::Drop, 204) => Some(BucketAnswer::Dropped),
        (BucketOp::Count, 200) => body()?["streams"].as_u64().map(BucketAnswer::Count),
        (BucketOp::List { .. }, 200) => {
            let body = body()?;
            let streams = body["streams"].as_array()?.iter();
            let name = |stream: &serde_json::Value| stream["stream_id"].as_str().map(str::to_owned);
            Some(BucketAnswer::Listed {
                names: streams.map(name).collect::<Option<_>>()?,
                next: body["next_cursor"].as_str().map(str::to_owned),
                has_more: body["has_more"].as_bool()?,
            })
        }
        _ => None,
    }
}

/// The outcome of a successful read; moves the cursor behind what it returned.
pub(super) fn records(stream: &str, response: &Response<Bytes>, cursor: &mut Cursor) -> Ending {
    let (headers, format) = (response.headers(), Format::of(stream));
    let Some(next) = offset(headers, "Stream-Next-Offset") else {
        return Ending::malformed("no Stream-Next-Offset header");
    };
    let closed = is_true(headers, "Stream-Closed");
    let (tags, mut garbage) = cursor.advance(format, response.body());
    // A long-poll that times out without new records has no body, whatever the format.
    let content_type = text(headers, "Content-Type").unwrap_or_default();
    let is_whole = format != Format::Json || !response.body().is_empty();
    if response.status().as_u16() == 200 && (content_type != format.content_type() || !is_whole) {
        garbage.get_or_insert(format!(
            "unexpected body of {} bytes with content type `{content_type}`",
            response.body().len()
        ));
    }
    cursor.from.clone_from(&next);
    Ending::Done(Answer::Read(Seen {
        next,
        // The end of a closed stream is a tail, too.
        up_to_date: is_true(headers, "Stream-Up-To-Date") || closed,
        closed,
        tags,
        bytes: format.stored_bytes(response.body()),
        after: cursor.before,
        inside_a_record: cursor.parser.inside_a_record(),
        garbage,
        cuts: cursor.parser.cuts().to_vec(),
        ..Seen::default()
    }))
}

/// Codes of a 408, 503 or 507 after which a call certainly had no effect.
const NOT_DONE: [&str; 9] = [
    "shutting_down",
    "disk_full",
    "upgrade_unfinished",
    "body_timeout",
    "no_leader",
    "backpressure",
    "bucket_busy",
    "upload_lost",
    "fork_source_changed",
];

/// The outcome of a call that failed.
pub(crate) fn not_done(op: &Op, response: &Response<Bytes>) -> Ending {
    let headers = response.headers();
    let status = response.status().as_u16();
    let code = error_code(response.body());
    let other = Refusal::Other {
        status,
        code: code.clone(),
    };
    let refusal = match status {
        _ if code == "outcome_unknown" => return Ending::Unknown(format!("{status} {code}")),
        408 | 503 | 507 if NOT_DONE.contains(&&*code) => Refusal::Unavailable { code },
        501 => other,
        200..=299 => return Ending::malformed(format!("{status} is unexpected, or lacks a header or a field")),
        // 408: the server gave up on a request that it may have begun to read.
        408 | 500..=599 => return Ending::Unknown(format!("{status} {code}")),
        403 => number(headers, "Producer-Epoch").map_or(other, |epoch| Refusal::Fenced { epoch }),
        404 => Refusal::NotFound,
        410 if code == "stream_gone" => Refusal::Buried,
        410 => Refusal::Gone {
            earliest: offset(headers, "Stream-Earliest-Offset"),
        },
        412 => Refusal::IfMatch,
        400 if code == "offset_beyond_tail" => Refusal::BeyondTail,
        400 if code == "producer_seq_not_zero" => Refusal::MustStartAtZero,
        409 if matches!(op, Op::Create(_) | Op::Fork(_) | Op::Bucket(_)) => Refusal::Conflict,
        409 if matches!(op, Op::Publish(_) | Op::Trim { .. }) => other,
        409 if is_true(headers, "Stream-Closed") => Refusal::Closed {
            next: offset(headers, "Stream-Next-Offset"),
        },
        409 => match number(headers, "Producer-Expected-Seq").zip(number(headers, "Producer-Received-Seq")) {
            Some((expected, received)) => Refusal::Gap { expected, received },
            None if code.contains("content_type") => Refusal::ContentType,
            None if code.contains("seq") => Refusal::StreamSeq,
            None => other,
        },
        _ => other,
    };
    Ending::Refused(refusal)
}

/// The code in a body `{"error":{"code":…}}`; empty if it has another form.
pub(crate) fn error_code(body: &[u8]) -> String {
    let json: Option<serde_json::Value> = serde_json::from_slice(body).ok();
    let code = json.as_ref().and_then(|json| json.get("error")?.get("code")?.as_str());
    code.unwrap_or_default().to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checker::history_builder::{append, appended, closing, producing, unavailable};
    use crate::history::Append;

    fn outcome_of(append: Append, status: u16, headers: &[(&str, &str)], code: &str) -> Ending {
        let mut response = Response::builder().status(status);
        for (name, value) in headers {
            response = response.header(*name, *value);
        }
        let body = (!code.is_empty()).then(|| format!(r#"{{"error":{{"code":"{code}"}}}}"#));
        let response = response.body(body.unwrap_or_default().into()).unwrap();
        outcome(&Op::Append(append), &response)
    }

    #[test]
    fn the_outcome_after_a_server_error_is_unknown_unless_it_has_no_leader_or_backpressure() {
        const UNKNOWN: &str = "outcome_unknown";
        for (status, code) in [(500, ""), (502, ""), (504, UNKNOWN), (503, UNKNOWN), (503, "")] {
            let ending = outcome_of(append(1), status, &[], code);
            assert!(matches!(ending, Ending::Unknown(_)), "{status}");
        }
        for code in ["no_leader", "backpressure"] {
            assert_eq!(outcome_of(append(1), 503, &[], code), unavailable(code));
        }
    }

    #[test]
    fn an_answer_to_a_producer_says_whether_the_append_was_stored_before() {
        let producer = producing(1, 0, 3).producer;
        for (append, status, headers, expected) in [
            (producing(1, 0, 3), 200, &[][..], Stored::Now),
            (producing(1, 0, 3), 204, &[("Producer-Seq", "7")], Stored::Before(7)),
            (Append { producer, ..closing() }, 204, &[], Stored::NowOrBefore),
            (Append::default(), 204, &[], Stored::Now),
        ] {
            assert_eq!(outcome_of(append, status, headers, ""), appended(expected, None));
        }
    }

    #[test]
    fn refusals_are_distinguished_by_their_headers() {
        let closed = [("Stream-Closed", "true"), ("Stream-Next-Offset", "9")];
        let gap = [("Producer-Expected-Seq", "2"), ("Producer-Received-Seq", "3")];
        let (expected, received) = (2, 3);
        for (status, headers, code, refusal) in [
            (409, &closed[..], "", Refusal::Closed { next: Some("9".into()) }),
            (409, &gap, "", Refusal::Gap { expected, received }),
            (403, &[("Producer-Epoch", "4")], "", Refusal::Fenced { epoch: 4 }),
            (409, &[], "stream_seq_conflict", Refusal::StreamSeq),
            (412, &[], "", Refusal::IfMatch),
        ] {
            let ending = outcome_of(producing(1, 0, 3), status, headers, code);
            assert_eq!(ending, Ending::Refused(refusal));
        }
    }
}
