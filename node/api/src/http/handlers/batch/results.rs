//! The results of a request's items: one line of JSON for each, with the status, headers and error of a single response.

use std::io::{self, Write as _};

use bytes::Bytes;
use http::{Response, header};
use tokio::sync::mpsc::{self, error::TrySendError};

use crate::http::response_body::ResponseBody;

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

    pub(super) fn add(&mut self, index: usize, response: &Response<ResponseBody>) {
        debug_assert!(!self.is_reported[index], "an item has only one result");
        self.is_reported[index] = true;
        write_line(&mut self.unsent, index, response).expect("writing to memory cannot fail");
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

fn write_line(out: &mut Vec<u8>, index: usize, response: &Response<ResponseBody>) -> io::Result<()> {
    write!(
        out,
        r#"{{"index":{index},"status":{},"headers":{{"#,
        response.status().as_str()
    )?;
    // An item has no URL of its own that could be named or cached.
    let headers = response.headers().iter();
    let headers = headers.filter(|(name, _)| *name != header::LOCATION && *name != header::CACHE_CONTROL);
    for (position, (name, value)) in headers.enumerate() {
        // A header name has no character that JSON escapes.
        out.extend_from_slice(if position == 0 { b"\"" } else { b",\"" });
        out.extend_from_slice(name.as_ref());
        out.extend_from_slice(b"\":");
        serde_json::to_writer(&mut *out, &String::from_utf8_lossy(value.as_bytes()))?;
    }
    match response.body() {
        ResponseBody::Full(error) if !error.is_empty() => {
            debug_assert!(
                error.starts_with(br#"{"error":"#) && error.ends_with(b"}\n"),
                "only a failed write has a body"
            );
            out.extend_from_slice(b"},");
            out.extend_from_slice(&error[1..]);
        }
        _ => out.extend_from_slice(b"}}\n"),
    }
    Ok(())
}
