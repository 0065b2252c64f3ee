//! The body of a bootstrap, as `multipart/mixed`: the newest snapshot (an empty part if there is none), then one part for
//! each later append; of a JSON stream, for each message.
//!
//! All of it is as of the moment at which the bootstrap began, and fetched piece by piece as the client drains it. The marks
//! on an append's chunks say where it ends; in a JSON stream the bytes themselves do. A response that cannot be finished has
//! no closing delimiter, and its connection is cut.

use std::collections::VecDeque;

use bytes::{Bytes, BytesMut};
use futures_util::stream;
use net::rt::Quantum;
use node_dataplane::service::{ReadFailure, read::Reading};
use node_model::stream::Offset;

use crate::http::{json, response_body::ResponseBody, rewrite::StateOffsets};

/// Bytes of a stream that become parts at once: the parts' heads fit in memory, however many appends there are.
const STEP_BYTES: Quantum = Quantum::new(64..=16 * 1024);

/// The content type of the first part if there is no snapshot.
const EMPTY_CONTENT_TYPE: &str = "application/octet-stream";

/// What is still to be sent.
struct Parts {
    /// Separates parts.
    delimiter: Bytes,
    /// The snapshot, until all of it is sent.
    snapshot: Option<Reading>,
    rest: Reading,
    /// Fetched bytes of `rest` that are not sent yet.
    piece: Bytes,
    /// The offset of these.
    at: Offset,
    /// The next ends of appends, all of them up to `known`.
    ends: VecDeque<Offset>,
    known: Offset,
    state_offsets: Option<StateOffsets>,
    stage: Stage,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    /// Nothing is sent yet.
    Start,
    /// The snapshot's bytes.
    Snapshot,
    /// Between two parts.
    Between,
    /// Inside a part.
    Inside,
    /// The closing delimiter is sent.
    End,
}

/// The body of a bootstrap: the snapshot, if there is one, then the rest, separated by `boundary`.
pub(super) fn body(
    snapshot: Option<Reading>,
    rest: Reading,
    state_offsets: Option<StateOffsets>,
    boundary: &str,
) -> ResponseBody {
    let at = rest.plan().start;
    let parts = Parts {
        delimiter: format!("--{boundary}").into(),
        snapshot,
        rest,
        piece: Bytes::new(),
        at,
        ends: VecDeque::new(),
        known: at,
        state_offsets,
        stage: Stage::Start,
    };
    let pieces = stream::try_unfold(Box::new(parts), |mut parts| async move {
        if parts.stage == Stage::End {
            return Ok(None);
        }
        let mut piece = Bytes::new();
        while piece.is_empty() {
            piece = parts.next().await?;
        }
        Ok(Some((piece, parts)))
    });
    // How many parts there are is known only at the end.
    ResponseBody::pieces(pieces, None)
}

impl Parts {
    /// The next bytes of the body; none if all that were read are held back.
    async fn next(&mut self) -> Result<Bytes, ReadFailure> {
        let mut out = BytesMut::new();
        if self.stage == Stage::Start {
            let kind = self
                .snapshot
                .as_ref()
                .map_or(EMPTY_CONTENT_TYPE, Reading::content_type)
                .to_owned();
            self.open(&mut out, &kind);
            self.stage = Stage::Snapshot;
        }
        if self.stage == Stage::Snapshot {
            if let Some(snapshot) = self.snapshot.as_mut().filter(|snapshot| snapshot.left() > 0) {
                if !out.is_empty() {
                    return Ok(out.freeze());
                }
                return snapshot.next().await;
            }
            self.snapshot = None;
            self.close(&mut out);
        }
        if self.piece.is_empty() && self.rest.left() == 0 {
            if self.stage == Stage::Inside {
                self.close(&mut out);
            }
            out.extend_from_slice(&self.delimiter);
            out.extend_from_slice(b"--\r\n");
            self.stage = Stage::End;
            return Ok(out.freeze());
        }
        if self.piece.is_empty() {
            self.piece = self.rest.next().await?;
        }
        let piece = self.piece.split_to(self.piece.len().min(STEP_BYTES.get()));
        let kind = self.rest.content_type().to_owned();
        if let Some(offsets) = &mut self.state_offsets {
            let mut rewritten = Vec::new();
            offsets.write_all(&self.rest, self.at, &piece, &mut rewritten).await?;
            self.at = Offset(self.at.0 + piece.len() as u64);
            self.messages(&mut out, &kind, rewritten.into());
        } else if self.rest.is_json() {
            self.messages(&mut out, &kind, piece);
        } else {
            self.appends(&mut out, &kind, piece).await?;
        }
        Ok(out.freeze())
    }

    /// One part for each message, without the byte that ends it.
    fn messages(&mut self, out: &mut BytesMut, kind: &str, piece: Bytes) {
        for run in piece.split_inclusive(|byte| *byte == json::END) {
            if self.stage == Stage::Between {
                self.open(out, kind);
                self.stage = Stage::Inside;
            }
            match run.strip_suffix(&[json::END]) {
                Some(message) => {
                    out.extend_from_slice(message);
                    self.close(out);
                }
                None => out.extend_from_slice(run),
            }
        }
    }

    /// One part for each append.
    async fn appends(&mut self, out: &mut BytesMut, kind: &str, mut piece: Bytes) -> Result<(), ReadFailure> {
        while !piece.is_empty() {
            let end = self.end(Offset(self.at.0 + piece.len() as u64)).await?;
            if self.stage == Stage::Between {
                self.open(out, kind);
                self.stage = Stage::Inside;
            }
            let left = usize::try_from(end.map_or(u64::MAX, |end| end.0 - self.at.0)).unwrap_or(usize::MAX);
            let run = piece.split_to(left.min(piece.len()));
            out.extend_from_slice(&run);
            self.at = Offset(self.at.0 + run.len() as u64);
            if end == Some(self.at) {
                self.ends.pop_front();
                self.close(out);
            }
        }
        Ok(())
    }

    /// The end of the append that the next byte belongs to, if that is not past `to`.
    async fn end(&mut self, to: Offset) -> Result<Option<Offset>, ReadFailure> {
        while self.ends.is_empty() && self.known < to {
            let (ends, known) = self.rest.ends(self.known).await?;
            self.ends.extend(ends);
            self.known = known;
        }
        Ok(self.ends.front().copied().filter(|end| *end <= to))
    }

    fn open(&self, out: &mut BytesMut, kind: &str) {
        out.extend_from_slice(&self.delimiter);
        out.extend_from_slice(b"\r\nContent-Type: ");
        out.extend_from_slice(kind.as_bytes());
        out.extend_from_slice(b"\r\n\r\n");
    }

    fn close(&mut self, out: &mut BytesMut) {
        out.extend_from_slice(b"\r\n");
        self.stage = Stage::Between;
    }
}
