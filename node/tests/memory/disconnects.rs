//! Live readers that disconnect as soon as they are answered.

use futures_util::future::join_all;
use net::rt::{self, TcpStream};
use node_testkit::time::until;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::{heap_bytes, server::Server, with_files};

const CONNECTIONS: usize = 20_000;
const CONCURRENT: usize = 200;
/// The most growth of the heap per connection: less than a leaked task or socket would take.
const GROWTH_BYTES_MAX: usize = 100;

/// Opens an event stream, waits for the response, and disconnects.
async fn open_and_drop(address: &str) {
    let mut connection = TcpStream::connect(address).await.expect("a connection");
    let ask = b"GET /v1/stream/s?offset=now&live=sse HTTP/1.1\r\nHost: localhost\r\n\r\n";
    connection.write_all(ask).await.expect("an open connection");
    let mut head = [0; 12];
    connection.read_exact(&mut head).await.expect("an answer");
    assert_eq!(&head, b"HTTP/1.1 200");
}

#[test]
fn disconnected_live_readers_leave_no_memory_behind() {
    // More slots than concurrent readers: the node may notice a disconnection a little later.
    let room = |config: &mut node::config::Config| config.http.max_waiters = 10 * CONCURRENT as u64;
    with_files(room, async |server: &Server| {
        server.create("s").await;
        let address = server.node.address().to_string();
        let each = CONNECTIONS / CONCURRENT;
        let some = async |each: usize| {
            let readers = (0..CONCURRENT).map(|_| {
                let address = address.clone();
                rt::spawn("readers", async move {
                    for _ in 0..each {
                        open_and_drop(&address).await;
                    }
                })
            });
            for reader in join_all(readers).await {
                reader.expect("no panic");
            }
            let is_idle = async || server.node.service().waiters.count() == 0;
            until("the node has noticed all disconnections", is_idle).await;
        };
        // The first tenth is the baseline for this many connections.
        some(each / 10).await;
        let before = heap_bytes();
        some(each - each / 10).await;
        let growth = heap_bytes().saturating_sub(before);
        println!("the heap grew by {growth} bytes");
        assert!(growth < CONNECTIONS * GROWTH_BYTES_MAX, "{growth} bytes");
        // All slots are free.
        let mut waiting = Vec::new();
        for number in 0..10 * CONCURRENT {
            let response = server.open("s?offset=now&live=sse").await;
            assert_eq!(response.status(), 200, "{number}");
            waiting.push(response);
        }
        assert_eq!(server.open("s?offset=now&live=sse").await.status(), 503);
    });
}
