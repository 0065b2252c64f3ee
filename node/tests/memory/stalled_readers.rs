//! Stalled readers, each at another append.

use std::time::Duration;

use bytes::Bytes;
use h2::{RecvStream, client::SendRequest};
use http::Request;
use net::rt;

use crate::{heap_mib, server::Server, with_files};

const APPENDS: usize = 64;
const APPEND_BYTES: usize = 4 << 20;

/// The most memory for all of them, including caches and request bodies: well below the 256 MiB of their appends.
const LIMIT_MIB: usize = 180;

const STALL: Duration = Duration::from_secs(10);

async fn get(server: &Server, sender: &SendRequest<Bytes>, path: &str) -> RecvStream {
    let mut sender = sender.clone().ready().await.expect("room for a stream");
    let uri = format!("http://{}/v1/stream/{path}", server.node.address());
    let request = Request::get(uri).body(()).expect("valid");
    let (answer, _) = sender.send_request(request, true).expect("a stream");
    let answer = answer.await.expect("an answer");
    assert_eq!(answer.status(), 200);
    answer.into_body()
}

#[test]
fn stalled_readers_hold_only_their_pieces_and_are_disconnected() {
    let small = |config: &mut node::config::Config| {
        config.http.stall_timeout = STALL;
        config.http.max_waiters = APPENDS as u64;
        config.cache.tail = 8 << 20;
    };
    with_files(small, async |server: &Server| {
        let shaken = h2::client::Builder::new()
            .initial_window_size(0)
            .handshake(server.connect().await)
            .await;
        let (sender, connection) = shaken.expect("a handshake");
        drop(rt::spawn("client", async move { drop(connection.await) }));
        let body = vec![b'x'; APPEND_BYTES];
        server.create("before").await;
        server.append("before", &body).await;
        let before = heap_mib();
        let (mut readers, mut most) = (Vec::new(), before);
        for number in 0..APPENDS {
            let path = format!("s{number}");
            server.create(&path).await;
            // A live reader and a catch-up reader.
            readers.push(get(server, &sender, &format!("{path}?offset=now&live=sse")).await);
            server.append(&path, &body).await;
            readers.push(get(server, &sender, &path).await);
            most = most.max(heap_mib());
        }
        println!("{before} MiB before, {most} MiB at most");
        assert!(most < before + LIMIT_MIB, "{before} MiB before, {most} MiB at most");
        for mut reader in readers {
            let end = rt::timeout(STALL * 6, reader.data()).await.expect("cut in time");
            assert!(end.is_some_and(|end| end.is_err()), "the response ended normally");
        }
        // All slots are free.
        let mut waiting = Vec::new();
        for number in 0..APPENDS {
            let answer = server.open(&format!("s{number}?offset=now&live=sse")).await;
            assert_eq!(answer.status(), 200, "{number}");
            waiting.push(answer);
        }
    });
}
