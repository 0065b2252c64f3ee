//! Snapshots: how clients publish them and bootstrap from them.
//!
//! The snapshots of workloads contain the tags of all records before their offset, each as the shortest record with that tag. So a
//! bootstrap returns the whole stream from its beginning, and is recorded and checked as a read of it. The properties of snapshots
//! themselves are in [`snapshot_consistency`](crate::checker::snapshot_consistency).

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::{HeaderMap, Method, Response};

use crate::client::{Client, Cursor, error_code, is_true, not_done, offset, request, text};
use crate::history::{Answer, Ending, Op, Read, Refusal, Seen, Snapshot};
use crate::record::{self, Content, Format, LEN_MIN, Parser, Tag};

/// The content of a stream up to some offset, as one client read it.
#[derive(Clone, Debug, Default)]
pub struct KnownPrefix {
    /// Its records.
    pub tags: Vec<Tag>,
    /// The offset behind them.
    pub offset: String,
    /// The entity tag of the answer.
    pub etag: String,
}

/// A snapshot that replaces these records.
#[must_use]
pub fn blob(tags: &[Tag]) -> Bytes {
    let records: Vec<Bytes> = tags.iter().map(|tag| record::body(*tag, LEN_MIN)).collect();
    records.concat().into()
}

/// The content that these records make up.
#[must_use]
pub fn content(tags: &[Tag]) -> Content {
    tags.iter().copied().collect()
}

impl Client {
    /// Publishes a snapshot of a known prefix, if the stream is still the one it was read from. In the middle of the upload the client
    /// pauses, so that the stream or the node may change meanwhile.
    pub async fn publish(&self, node: usize, stream: &Arc<str>, known: &KnownPrefix, pause: Duration) -> Ending {
        let snapshot = Snapshot {
            offset: known.offset.clone(),
            content: content(&known.tags),
        };
        let uri = format!("{}/snapshot/{}", path(stream), known.offset);
        let request = request(Method::PUT, uri).header("If-Match", &known.etag);
        self.call_slowly(node, stream, Op::Publish(snapshot), request, blob(&known.tags), pause)
            .await
    }

    /// Allows the server to delete what lies before an offset.
    pub async fn trim(&self, node: usize, stream: &Arc<str>, offset: &str) -> Ending {
        let request = request(Method::PUT, format!("{}/retention/{offset}", path(stream)));
        let offset = offset.to_owned();
        self.call(node, stream, Op::Trim { offset }, request, Bytes::new())
            .await
    }

    /// Asks for the newest snapshot, and downloads it.
    pub async fn newest(&self, node: usize, stream: &Arc<str>) -> Ending {
        let id = self.begin(node, stream, Op::Newest);
        let ending = self.get_newest(node, stream).await.unwrap_or_else(|ending| ending);
        self.end(id, ending)
    }

    async fn get_newest(&self, node: usize, stream: &str) -> Result<Ending, Ending> {
        let uri = format!("{}/snapshot", path(stream));
        let found = self.get(node, uri, self.deadline).await?;
        if found.status().as_u16() != 307 {
            return Ok(match &error_code(found.body())[..] {
                "snapshot_not_found" => Ending::Done(Answer::Newest {
                    snapshot: None,
                    garbage: None,
                }),
                _ => not_done(&Op::Newest, &found),
            });
        }
        let location = text(found.headers(), "Location").unwrap_or_default();
        let uri = match location.split_once("://") {
            Some((_, rest)) => rest.find('/').map_or("/", |at| &rest[at..]).to_owned(),
            None if location.starts_with('/') => location,
            // Relative to the path of the stream.
            None => format!("{}/{location}", path(stream)),
        };
        let fetched = self.get(node, uri, self.deadline).await?;
        Ok(match fetched.status().as_u16() {
            200 => newest(&fetched),
            // It was replaced by a newer one, or deleted with its stream.
            status @ 404 => {
                let code = "replaced_meanwhile".into();
                Ending::Refused(Refusal::Other { status, code })
            }
            _ => not_done(&Op::Newest, &fetched),
        })
    }

    /// Reads the newest snapshot and all records after it. Returns the stream's content, too, and a cursor behind it.
    pub async fn bootstrap(
        &mut self,
        node: usize,
        stream: &Arc<str>,
        local: bool,
    ) -> (Ending, Option<(KnownPrefix, Cursor)>) {
        let mut cursor = self.from_the_beginning();
        let read = Read {
            bootstrap: true,
            ..cursor.read(local, None)
        };
        let id = self.begin(node, stream, Op::Read(read));
        let consistency = if local { "?consistency=local" } else { "" };
        let uri = format!("{}/bootstrap{consistency}", path(stream));
        let bootstrapped = match self.get(node, uri, self.deadline).await {
            Ok(answer) if answer.status().as_u16() == 200 => bootstrapped(stream, &answer).map_err(Ending::malformed),
            Ok(other) => Err(not_done(&Op::Head, &other)),
            Err(ending) => Err(ending),
        };
        match bootstrapped {
            Ok((seen, known)) => {
                (cursor.from, cursor.before) = (known.offset.clone(), seen.after);
                (self.end(id, Ending::Done(Answer::Read(seen))), Some((known, cursor)))
            }
            Err(ending) => (self.end(id, ending), None),
        }
    }
}

/// The path of a stream on the route of buckets, below which its snapshots are.
fn path(stream: &str) -> String {
    if stream.contains('/') {
        format!("/{stream}")
    } else {
        format!("/_default/{stream}")
    }
}

fn newest(response: &Response<Bytes>) -> Ending {
    let Some(offset) = offset(response.headers(), "Stream-Snapshot-Offset") else {
        return Ending::malformed("no Stream-Snapshot-Offset header");
    };
    let (tags, garbage) = records(Format::Bytes, response.body());
    Ending::Done(Answer::Newest {
        snapshot: Some(Snapshot {
            offset,
            content: content(&tags),
        }),
        garbage,
    })
}

/// All records in these bytes, and a description of anything else.
fn records(format: Format, bytes: &[u8]) -> (Vec<Tag>, Option<String>) {
    let mut parser = Parser::default();
    match parser.take_as(format, bytes) {
        Ok(tags) if parser.inside_a_record() => (tags, Some("truncated record".into())),
        Ok(tags) => (tags, None),
        Err(garbage) => (Vec::new(), Some(garbage.to_string())),
    }
}

/// Why the response to a bootstrap is invalid.
#[derive(Debug, thiserror::Error)]
enum BootstrapError {
    #[error("response has no {0} header")]
    MissingHeader(&'static str),
    #[error("response has a malformed multipart body")]
    MalformedBody,
}

fn bootstrapped(stream: &str, response: &Response<Bytes>) -> Result<(Seen, KnownPrefix), BootstrapError> {
    let headers = response.headers();
    let header = |name| offset(headers, name).ok_or(BootstrapError::MissingHeader(name));
    let next = header("Stream-Next-Offset")?;
    let at = header("Stream-Snapshot-Offset")?;
    let parts = parts(headers, response.body()).ok_or(BootstrapError::MalformedBody)?;
    let (mut tags, mut garbage) = records(Format::Bytes, parts.first().copied().unwrap_or_default());
    let snapshot = (at != "none").then(|| Snapshot {
        offset: at,
        content: content(&tags),
    });
    for (number, part) in parts.iter().enumerate().skip(1) {
        let (found, foreign) = match Format::of(stream) {
            // A single message becomes an array in brackets.
            Format::Json => records(Format::Json, &[b"[", *part, b"]"].concat()),
            format => records(format, part),
        };
        let alone = (found.len() != 1 && foreign.is_none()).then(|| format!("{} records, expected 1", found.len()));
        garbage = garbage.or(foreign.or(alone).map(|what| format!("part {number}: {what}")));
        tags.extend(found);
    }
    let known = KnownPrefix {
        tags: tags.clone(),
        offset: next.clone(),
        etag: text(headers, "ETag").unwrap_or_default(),
    };
    let seen = Seen {
        // The answer covers all bytes up to there, whatever its own size.
        bytes: next.parse().unwrap_or(0),
        next,
        up_to_date: is_true(headers, "Stream-Up-To-Date"),
        closed: is_true(headers, "Stream-Closed"),
        after: Some(content(&tags)),
        tags,
        garbage,
        snapshot,
        ..Seen::default()
    };
    Ok((seen, known))
}

/// The contents of a multipart body; `None` if it is malformed or incomplete.
fn parts<'a>(headers: &HeaderMap, body: &'a [u8]) -> Option<Vec<&'a [u8]>> {
    let content_type = text(headers, "Content-Type")?;
    let boundary = content_type.strip_prefix("multipart/mixed; boundary=")?;
    let delimiter = format!("\r\n--{boundary}");
    let mut rest = body.strip_prefix(&delimiter.as_bytes()[2..])?;
    let mut parts = Vec::new();
    loop {
        if rest == b"--\r\n" {
            return Some(parts);
        }
        let head = find(rest, b"\r\n\r\n")?;
        let content = &rest[head + 4..];
        let end = find(content, delimiter.as_bytes())?;
        parts.push(&content[..end]);
        rest = &content[end + delimiter.len()..];
    }
}

fn find(bytes: &[u8], what: &[u8]) -> Option<usize> {
    bytes.windows(what.len()).position(|window| window == what)
}

#[cfg(test)]
mod tests {
    use super::*;

    const A: Tag = Tag { client: 1, number: 1 };
    const B: Tag = Tag { client: 1, number: 2 };

    fn answer(at: &str, parts: &[Bytes]) -> Response<Bytes> {
        let mut body = Vec::new();
        for part in parts {
            body.extend_from_slice(b"--xyz\r\nContent-Type: a/b\r\n\r\n");
            body.extend_from_slice(part);
            body.extend_from_slice(b"\r\n");
        }
        body.extend_from_slice(b"--xyz--\r\n");
        Response::builder()
            .header("Content-Type", "multipart/mixed; boundary=xyz")
            .header("Stream-Next-Offset", "100")
            .header("Stream-Snapshot-Offset", at)
            .header("Stream-Up-To-Date", "true")
            .body(body.into())
            .unwrap()
    }

    fn seen(response: &Response<Bytes>) -> Seen {
        bootstrapped("log-0", response).expect("a bootstrap").0
    }

    #[test]
    fn a_bootstrap_is_a_read_from_the_beginning() {
        let seen = seen(&answer("40", &[blob(&[A]), record::body(B, 60)]));
        assert_eq!((seen.tags, seen.garbage, seen.bytes), (vec![A, B], None, 100));
        assert_eq!(seen.after, Some(content(&[A, B])));
        let snapshot = seen.snapshot.unwrap();
        assert_eq!((&snapshot.offset[..], snapshot.content), ("40", content(&[A])));
    }

    #[test]
    fn without_a_snapshot_the_first_part_is_empty() {
        let seen = seen(&answer("none", &[Bytes::new(), record::body(A, 100)]));
        assert_eq!((seen.tags, seen.garbage, seen.snapshot), (vec![A], None, None));
    }

    #[test]
    fn a_part_that_is_not_one_record_is_garbage() {
        let two = [record::body(A, 40), record::body(B, 60)].concat();
        let half = record::body(A, 100).slice(..50);
        for part in [two.into(), half, Bytes::new()] {
            assert!(seen(&answer("none", &[Bytes::new(), part])).garbage.is_some());
        }
    }

    #[test]
    fn an_incomplete_answer_has_an_unknown_outcome() {
        let whole = answer("40", &[blob(&[A]), record::body(B, 60)]);
        for len in 0..whole.body().len() {
            let mut cut = answer("40", &[]);
            *cut.body_mut() = whole.body().slice(..len);
            assert!(bootstrapped("log-0", &cut).is_err(), "cut to {len}");
        }
    }
}
