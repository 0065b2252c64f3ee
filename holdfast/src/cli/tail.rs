//! Live reads: by long-poll or server-sent events until the stream is closed, over lost connections.

use futures_util::TryStreamExt;
use holdfast_hot_path::decode::base64;
use serde_json::Value;

use super::{
    Live,
    client::{Server, events, header, is_json, is_true},
    failure::Failure,
    manage,
    printer::Printer,
    read::catch_up,
    retry::Retry,
    source::Position,
};

pub(super) async fn tail(
    server: &Server,
    position: &mut Position,
    live: Live,
    printer: &mut Printer<'_>,
) -> Result<(), Failure> {
    // This also turns `now` into an offset, so that a reconnect continues from there.
    let mut closed = catch_up(server, position, printer).await?;
    // Events don't say the content type of the stream.
    let json = match live {
        Live::LongPoll => false,
        Live::Sse => is_json(manage::head(server, position.target(), printer.io).await?.headers()),
    };
    let mut retry = Retry::unlimited(server);
    while !closed {
        let before = position.offset.clone();
        let result = match live {
            Live::LongPoll => long_poll(server, position, printer).await,
            Live::Sse => follow_events(server, position, json, printer).await,
        };
        if position.offset != before || result.is_ok() {
            retry = Retry::unlimited(server);
        }
        match result {
            Ok(is_closed) => closed = is_closed,
            // `http.long_poll_timeout` and `http.sse_heartbeat` may exceed this client's timeouts.
            Err(failure) if failure.is_timeout() => {}
            Err(failure) => retry.after(failure, printer.io).await?,
        }
    }
    Ok(())
}

/// Waits for one response and prints it, whole or not at all. Returns whether the stream is closed.
async fn long_poll(server: &Server, position: &mut Position, printer: &mut Printer<'_>) -> Result<bool, Failure> {
    let response = server.call(position.request(Some("long-poll"))?, "").await?;
    position.advance(response.headers())?;
    if !response.body().is_empty() {
        printer.print_body(is_json(response.headers()), response.body())?;
        printer.flush()?;
    }
    printer.check_close(header(response.headers(), "stream-close-reason"))?;
    Ok(is_true(response.headers(), "stream-closed"))
}

/// Prints the events of one connection until it ends. Returns whether the stream is closed.
///
/// Data is printed when the control event with its end offset has arrived, so that a reconnect neither repeats nor skips any.
async fn follow_events(
    server: &Server,
    position: &mut Position,
    json: bool,
    printer: &mut Printer<'_>,
) -> Result<bool, Failure> {
    let (head, body) = server.open(position.request(Some("sse"))?, "").await?.into_parts();
    let is_base64 = header(&head.headers, "stream-sse-data-encoding") == Some("base64");
    let (mut events, mut pending) = (events(body), Vec::new());
    // Servers end such a connection about once a minute.
    while let Some(event) = events.try_next().await? {
        match &event.name[..] {
            "data" => pending.push(event.data),
            "control" => {
                let control: Value = serde_json::from_slice(&event.data)
                    .map_err(|_| Failure::invalid_response("the server sent a control event that is not JSON"))?;
                for data in pending.drain(..) {
                    if is_base64 {
                        printer.print(&base64(&data)?)?;
                    } else {
                        printer.print_body(json, &data)?;
                    }
                }
                printer.flush()?;
                if let Some(next) = control["streamNextOffset"].as_str() {
                    next.clone_into(&mut position.offset);
                }
                if control["streamClosed"] == true {
                    printer.check_close(control["closeReason"].as_str())?;
                    return Ok(true);
                }
            }
            _ => {}
        }
    }
    Ok(false)
}
