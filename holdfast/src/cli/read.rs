//! Catch-up reads, resumed after a lost connection without gap or repeat.
//!
//! Bytes at an offset never change. So a truncated response is requested again from where it began, and the bytes that were
//! printed already are skipped. Where offsets count bytes, as Holdfast's do, the new request begins behind them: the stream may
//! have been trimmed meanwhile. A snapshot can be replaced, so it is printed only when it is complete.

use http::HeaderMap;
use node::stream::{Offset, PrintedOffset, byte_offset};

use super::{
    client::{Server, header, is_json, is_true, next_chunk},
    failure::Failure,
    printer::Printer,
    retry::Retry,
    source::Position,
};

/// Prints from `position` to the present end, and moves it there. Returns whether the stream is closed.
pub(super) async fn catch_up(
    server: &Server,
    position: &mut Position,
    printer: &mut Printer<'_>,
) -> Result<bool, Failure> {
    loop {
        let before = position.offset.clone();
        let headers = print_response(server, position, printer).await?;
        position.advance(&headers)?;
        printer.flush()?;
        let closed = is_true(&headers, "stream-closed");
        if closed || is_true(&headers, "stream-up-to-date") || position.offset == before {
            printer.clear_progress();
            printer.check_close(header(&headers, "stream-close-reason"))?;
            return Ok(closed);
        }
    }
}

/// The offset so many bytes after the start of a response, if its headers say where that is.
fn offset_after(headers: &HeaderMap, bytes: usize) -> Option<String> {
    let start = byte_offset(header(headers, "stream-offset").filter(|_| !is_json(headers))?)?;
    let token = header(headers, "stream-incarnation")?.parse().ok();
    Some(PrintedOffset(Offset(start + bytes as u64), token).to_string())
}

/// Prints one response from `position`, and resumes it where it breaks off.
async fn print_response(
    server: &Server,
    position: &mut Position,
    printer: &mut Printer<'_>,
) -> Result<HeaderMap, Failure> {
    // `printed` counts from `position`.
    let mut printed = 0;
    let mut retry = Retry::new(server);
    loop {
        let failure = match server.open(position.request(None)?, "").await {
            Ok(response) => {
                let (head, mut body) = response.into_parts();
                printer.check_support(&head.headers)?;
                position.bind(&head.headers);
                let is_snapshot = position.offset == "snapshot" && head.headers.contains_key("stream-snapshot-offset");
                let json = is_json(&head.headers);
                let (mut whole, mut skip) = (Vec::new(), printed);
                let failure = loop {
                    match next_chunk(&mut body).await {
                        Ok(None) => {
                            if is_snapshot {
                                printer.print_snapshot(json, &whole)?;
                            } else if json {
                                printer.print_body(true, &whole)?;
                            }
                            return Ok(head.headers);
                        }
                        Ok(Some(chunk)) if json || is_snapshot => whole.extend_from_slice(&chunk),
                        Ok(Some(chunk)) => {
                            let skipped = skip.min(chunk.len());
                            skip -= skipped;
                            if skipped < chunk.len() {
                                printed += chunk.len() - skipped;
                                retry = Retry::new(server);
                                printer.print(&chunk[skipped..])?;
                            }
                        }
                        Err(failure) => break failure,
                    }
                };
                if let Some(offset) = offset_after(&head.headers, printed).filter(|_| printed > 0) {
                    (position.offset, printed) = (offset, 0);
                }
                failure
            }
            Err(failure) => failure,
        };
        retry.after(failure, printer.io).await?;
    }
}
