//! Stalled readers are disconnected after the stall timeout, and free their slots.

use std::time::Duration;

use bytes::Bytes;
use h2::{Reason, RecvStream, client::SendRequest};
use http::Request;
use net::rt::{self, Instant};
use node::config::Config;

use crate::{
    live::Events,
    server::{Server, read_until_silence, with_config},
};

const STALL: Duration = Duration::from_millis(500);

/// Permits one live reader, with a short stall timeout.
fn one_waiter(config: &mut Config) {
    config.http.stall_timeout = STALL;
    config.http.max_waiters = 1;
    config.http.sse_heartbeat = Duration::from_millis(100);
    config.http.sse_lifetime = Duration::from_secs(3600);
}

/// An HTTP/2 connection with this window for each stream. The client answers every PING.
async fn connection(server: &Server, window: u32) -> SendRequest<Bytes> {
    let mut client = h2::client::Builder::new();
    let shaken = client
        .initial_window_size(window)
        .handshake(server.connect().await)
        .await;
    let (sender, connection) = shaken.expect("a handshake");
    drop(rt::spawn("client", async move { drop(connection.await) }));
    sender
}

/// The body of a response, as soon as a slot is free: the node may notice the end of the last reader a little later.
async fn get(server: &Server, sender: &SendRequest<Bytes>, path: &str) -> RecvStream {
    let until = Instant::now() + STALL * 10;
    loop {
        let mut sender = sender.clone().ready().await.expect("room for a stream");
        let uri = format!("http://{}/v1/stream/{path}", server.node.address());
        let request = Request::get(uri).body(()).expect("valid");
        let (answer, _) = sender.send_request(request, true).expect("a stream");
        let answer = answer.await.expect("an answer");
        if answer.status() == 200 {
            return answer.into_body();
        }
        assert_eq!(answer.status(), 503);
        assert!(Instant::now() < until, "no slot is free");
        rt::sleep(Duration::from_millis(20)).await;
    }
}

/// Reads without opening the window, until the stream is reset.
async fn until_reset(mut body: RecvStream) -> Reason {
    loop {
        match rt::timeout(STALL * 10, body.data()).await.expect("reset in time") {
            Some(Ok(_)) => {}
            Some(Err(error)) => return error.reason().expect("a reset"),
            None => panic!("the response ended normally"),
        }
    }
}

/// Waits until the slot is free.
async fn until_slot_is_free(server: &Server) {
    let until = Instant::now() + STALL * 10;
    loop {
        let answer = server.open("s?offset=now&live=sse").await;
        if answer.status() == 200 {
            Events::of(answer).control().await;
            return;
        }
        assert_eq!(answer.status(), 503);
        assert!(Instant::now() < until, "the slot is not freed");
        rt::sleep(Duration::from_millis(20)).await;
    }
}

#[test]
fn a_stalled_http2_live_reader_is_reset_alone() {
    with_config(one_waiter, async |server: &Server| {
        server.create("s").await;
        for window in [0, 100] {
            let sender = connection(server, window).await;
            let began = Instant::now();
            let events = get(server, &sender, "s?offset=-1&live=sse").await;
            assert_eq!(until_reset(events).await, Reason::CANCEL, "{window}");
            assert!(began.elapsed() >= STALL / 2, "{window}: {:?}", began.elapsed());
            until_slot_is_free(server).await;
            // Other requests on the connection are answered.
            let mut empty = get(server, &sender, "s").await;
            assert!(empty.data().await.is_none());
        }
    });
}

#[test]
fn a_stalled_http2_catch_up_read_is_reset() {
    with_config(one_waiter, async |server: &Server| {
        server.create("s").await;
        server.append("s", &vec![b'x'; 1 << 20]).await;
        for window in [0, 100, 300_000] {
            let sender = connection(server, window).await;
            let began = Instant::now();
            let body = get(server, &sender, "s").await;
            assert_eq!(until_reset(body).await, Reason::CANCEL, "{window}");
            assert!(began.elapsed() >= STALL, "{window}: {:?}", began.elapsed());
        }
    });
}

#[test]
fn a_stalled_http1_live_reader_is_disconnected() {
    with_config(one_waiter, async |server: &Server| {
        server.create("s").await;
        let ask = b"GET /v1/stream/s?offset=now&live=sse HTTP/1.1\r\nHost: localhost\r\n\r\n";
        let mut reader = server.connect_and_send(ask).await;
        rt::sleep(Duration::from_millis(100)).await;
        assert_eq!(server.open("s?offset=now&live=sse").await.status(), 503, "it waits");
        // More than the socket buffers hold.
        for _ in 0..32 {
            server.append("s", &vec![b'x'; 1 << 20]).await;
        }
        until_slot_is_free(server).await;
        // The connection was closed by the node: the event stream has no end of its own.
        let received = read_until_silence(&mut reader, STALL * 10).await;
        assert!(received.starts_with("HTTP/1.1 200") && received.len() < 32 << 20);
        assert!(!received.ends_with("0\r\n\r\n"), "the response ended normally");
    });
}
