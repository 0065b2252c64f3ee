//! The results of a request's items: one line of JSON for each, with the status, headers and error of a single response.

use std::io::Write as _;

use bytes::Bytes;
use http::{HeaderName, Response, StatusCode, header};
use node_membership::identity::Restore;
use node_model::stream::{IncarnationToken, PrintedOffset};
use serde::Serializer as _;
use tokio::sync::mpsc::{self, error::TrySendError};

use crate::http::{response::Field, response_body::ResponseBody, restored_tags, written::Written};

/// The length of a line for a producer's append, approximately.
const LINE_BYTES: usize = 288;

/// What is added to the offsets and tags of a result.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Spelling {
    pub(super) token: Option<IncarnationToken>,
    pub(super) restore: Option<Restore>,
}

/// Collects lines, and hands them to the response body.
pub(super) struct Results<'a> {
    is_reported: Vec<bool>,
    unsent: Vec<u8>,
    sender: &'a mpsc::Sender<Bytes>,
}

impl<'a> Results<'a> {
    pub(super) fn new(count: usize, sender: &'a mpsc::Sender<Bytes>) -> Self {
        Self {
            is_reported: vec![false; count],
            unsent: Vec::new(),
            sender,
        }
    }

    pub(super) fn add_success(&mut self, index: usize, written: &Written, spelling: Spelling) {
        let mut line = self.begin(index, written.status);
        written.visit_headers(|name, field| line.add_header(name, field, spelling));
        line.end(b"}\n");
    }

    pub(super) fn add_failure(&mut self, index: usize, response: &Response<ResponseBody>) {
        let mut line = self.begin(index, response.status());
        for (name, value) in response.headers() {
            // An item has no URL of its own that could be named or cached.
            if name != header::LOCATION && name != header::CACHE_CONTROL {
                line.add_header(name, Field::Value(value), Spelling::default());
            }
        }
        let ResponseBody::Full(error) = response.body() else {
            unreachable!("the body of an error is in memory");
        };
        debug_assert!(
            error.starts_with(br#"{"error":"#) && error.ends_with(b"}\n"),
            "the body of an error is one line with one member"
        );
        line.end(b",");
        self.unsent.extend_from_slice(&error[1..]);
    }

    fn begin(&mut self, index: usize, status: StatusCode) -> Line<'_> {
        debug_assert!(!self.is_reported[index], "an item has only one result");
        self.is_reported[index] = true;
        let out = &mut self.unsent;
        out.reserve(LINE_BYTES);
        out.extend_from_slice(br#"{"index":"#);
        write_number(out, index as u64);
        out.extend_from_slice(br#","status":"#);
        out.extend_from_slice(status.as_str().as_bytes());
        out.extend_from_slice(br#","headers":{"#);
        Line { out, is_first: true }
    }

    /// The indexes of the items without a result.
    pub(super) fn missing(&self) -> Vec<usize> {
        (0..self.is_reported.len())
            .filter(|index| !self.is_reported[*index])
            .collect()
    }

    pub(super) fn flush(&mut self) {
        if !self.unsent.is_empty() {
            let sent = self.sender.try_send(std::mem::take(&mut self.unsent).into());
            debug_assert!(
                !matches!(sent, Err(TrySendError::Full(_))),
                "the channel has a slot for each item"
            );
        }
    }
}

/// A line whose object of headers is open.
struct Line<'a> {
    out: &'a mut Vec<u8>,
    is_first: bool,
}

impl Line<'_> {
    fn add_header(&mut self, name: &HeaderName, field: Field<'_>, spelling: Spelling) {
        let out = &mut *self.out;
        if !std::mem::take(&mut self.is_first) {
            out.push(b',');
        }
        // A header name has no character that JSON escapes.
        out.push(b'"');
        out.extend_from_slice(name.as_ref());
        out.extend_from_slice(b"\":");
        match (field, spelling.restore) {
            (Field::Offset(offset), _) => {
                let written = write!(out, "\"{}\"", PrintedOffset(offset, spelling.token));
                debug_assert!(written.is_ok(), "a write to memory failed");
            }
            (Field::Number(number), _) => {
                out.push(b'"');
                write_number(out, number);
                out.push(b'"');
            }
            (Field::Tag(tag), None) => write_string(out, &tag),
            (Field::Tag(tag), Some(restore)) => {
                let qualified = restored_tags::qualified(&tag.to_string(), restore);
                write_string(out, &qualified.expect("a tag ends with a quote"));
            }
            (Field::Value(value), _) => write_string(out, &String::from_utf8_lossy(value.as_bytes())),
        }
    }

    /// Closes the object of headers, and adds `rest`.
    fn end(self, rest: &[u8]) {
        self.out.push(b'}');
        self.out.extend_from_slice(rest);
    }
}

fn write_number(out: &mut Vec<u8>, number: u64) {
    let written = serde_json::to_writer(out, &number);
    debug_assert!(written.is_ok(), "a write to memory failed");
}

fn write_string(out: &mut Vec<u8>, text: &impl std::fmt::Display) {
    let written = serde_json::Serializer::new(out).collect_str(text);
    debug_assert!(written.is_ok(), "a write to memory failed");
}
