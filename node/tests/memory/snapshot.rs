//! A snapshot that is larger than the limit for request bodies in memory.

use std::time::Duration;

use net::rt;
use tokio::io::AsyncWriteExt;

use crate::{
    heap_mib,
    server::{Server, TEXT, read_until_silence},
    with_files,
};

const PIECES: usize = 1024;
const PIECE_BYTES: usize = 64 << 10;

/// Far less than the 64 MiB of the snapshot.
const LIMIT_MIB: usize = 24;

fn piece(number: usize) -> Vec<u8> {
    (0..PIECE_BYTES).map(|at| ((at + number * 31) % 251) as u8).collect()
}

#[test]
fn a_large_snapshot_is_uploaded_and_read_with_little_memory() {
    let small = |config: &mut node::config::Config| {
        config.http.max_body = 256 << 10;
        config.http.snapshot_part = 256 << 10;
        config.http.max_inflight = 1 << 20;
        config.cache.tail = 1 << 20;
    };
    with_files(small, async |server: &Server| {
        server.create("demo/log").await;
        server.append("demo/log", b"0123456789").await;
        let path = format!("/demo/log/snapshot/{:020}", 10);
        let before = heap_mib();
        let mut most = before;
        // Without a content length; the body is generated as it is sent.
        let mut connection = server.connect().await;
        let head = format!("PUT {path} HTTP/1.1\r\nHost: localhost\r\nTransfer-Encoding: chunked\r\n\r\n");
        connection.write_all(head.as_bytes()).await.expect("an open connection");
        for number in 0..PIECES {
            let size = format!("{PIECE_BYTES:x}\r\n");
            for part in [size.as_bytes(), &piece(number), b"\r\n"] {
                connection.write_all(part).await.expect("an open connection");
            }
            most = most.max(heap_mib());
        }
        connection.write_all(b"0\r\n\r\n").await.expect("an open connection");
        let received = read_until_silence(&mut connection, Duration::from_secs(2)).await;
        assert!(received.starts_with("HTTP/1.1 204"), "{received}");

        // The memory budget is free again: an append of the largest size is accepted.
        let longest = vec![b'x'; 256 << 10];
        assert_eq!(server.call("POST", "demo/log", &TEXT, &longest).await.status(), 204);

        let mut answer = server.open_at(&path).await;
        assert_eq!(answer.status(), 200);
        let (mut unread, mut number) = (Vec::new(), 0);
        while let Some(bytes) = answer.body_mut().next(Duration::from_secs(20)).await.expect("bytes") {
            unread.extend_from_slice(&bytes);
            while unread.len() >= PIECE_BYTES {
                assert!(unread[..PIECE_BYTES] == piece(number)[..], "piece {number}");
                unread.drain(..PIECE_BYTES);
                number += 1;
            }
            most = most.max(heap_mib());
            // A slow reader.
            rt::yield_now().await;
        }
        assert_eq!((number, unread.len()), (PIECES, 0));
        println!("{before} MiB before, {most} MiB at most");
        assert!(most < before + LIMIT_MIB, "{before} MiB before, {most} MiB at most");
    });
}
