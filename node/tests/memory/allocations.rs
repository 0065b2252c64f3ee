//! Allocations per append, and the memory of a waiting reader. Unlike CPU time, they do not depend on the machine.
//!
//! One connection sends one append at a time, so no sync or message is shared. The client allocates nothing. The disk and the index are in memory,
//! and their allocations count.

use std::sync::PoisonError;
use std::time::Duration;

use net::rt::{self, TcpStream};
use node::config::{Config, Raft};
use stats_alloc::Region;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use crate::server::{Server, with_server, within};
use crate::three_nodes::{end, three};
use crate::{ALLOCATOR, RUNNING};

/// The budgets, a few percent above what `--nocapture` prints. Lower them when a change saves allocations.
const ONE_NODE_MAX: usize = 104;
const WITH_EVENT_MAX: usize = 107;
const THREE_NODES_MAX: usize = 210;

/// Bytes that an append of 1 KiB allocates on one node. Most are futures, which are also copied into place.
const ONE_NODE_BYTES_MAX: usize = 28_500;

/// Bytes that a waiting reader holds, including both ends of its connection and their buffers.
const SSE_BYTES_MAX: usize = 4_900;
const LONG_POLL_BYTES_MAX: usize = 25_800;

const APPENDS: usize = 100;

/// The round with the fewest allocations counts: background tasks allocate by time, not by append.
const ROUNDS: usize = 8;

#[test]
fn an_append_to_one_node_stays_within_its_budget() {
    let _alone = RUNNING.lock().unwrap_or_else(PoisonError::into_inner);
    let (allocations, bytes) = with_server(async |server: &Server| {
        server.create("s").await;
        allocations_per_append(server, None).await
    });
    println!("one node: {allocations} allocations of {bytes} bytes per append");
    assert!((1..=ONE_NODE_BYTES_MAX).contains(&bytes), "{bytes}");
    assert!((1..=ONE_NODE_MAX).contains(&allocations), "{allocations}");
}

#[test]
fn an_append_and_its_sse_event_stay_within_their_budget() {
    let _alone = RUNNING.lock().unwrap_or_else(PoisonError::into_inner);
    let (allocations, _) = with_server(async |server: &Server| {
        server.create("s").await;
        let mut reader = server.connect().await;
        let request = b"GET /v1/stream/s?offset=now&live=sse HTTP/1.1\r\nHost: localhost\r\n\r\n";
        reader.write_all(request).await.expect("a request");
        read_control_event(&mut reader).await;
        allocations_per_append(server, Some(reader)).await
    });
    println!("one node with a reader: {allocations} allocations per append");
    assert!((1..=WITH_EVENT_MAX).contains(&allocations), "{allocations}");
}

#[test]
fn an_append_to_three_nodes_stays_within_its_budget() {
    let _alone = RUNNING.lock().unwrap_or_else(PoisonError::into_inner);
    let allocations = within(async {
        let servers = three(|config: &mut Config| config.raft = Raft::default()).await;
        servers[0].create("s").await;
        // The append is forwarded to the leader by two of the nodes.
        let mut most = 0;
        for server in &servers {
            most = most.max(allocations_per_append(server, None).await.0);
        }
        end(servers).await;
        most
    });
    println!("three nodes: {allocations} allocations per append");
    assert!((1..=THREE_NODES_MAX).contains(&allocations), "{allocations}");
}

#[test]
fn a_waiting_reader_stays_within_its_budget() {
    let _alone = RUNNING.lock().unwrap_or_else(PoisonError::into_inner);
    for (live, budget) in [("sse", SSE_BYTES_MAX), ("long-poll", LONG_POLL_BYTES_MAX)] {
        let bytes = bytes_per_reader(&format!(
            "GET /v1/stream/s?offset=now&live={live} HTTP/1.1\r\nHost: localhost\r\n\r\n"
        ));
        println!("{live}: {bytes} bytes per reader");
        assert!((1..=budget).contains(&bytes), "{live}: {bytes}");
    }
}

#[test]
fn a_post_follower_needs_about_the_memory_of_a_get_follower() {
    let _alone = RUNNING.lock().unwrap_or_else(PoisonError::into_inner);
    let get = bytes_per_reader("GET /v1/follow?offset=-1&stream=s HTTP/1.1\r\nHost: localhost\r\n\r\n");
    let post = bytes_per_reader(
        "POST /v1/follow HTTP/1.1\r\nHost: localhost\r\nContent-Length: 22\r\n\r\n{\"streams\":{\"s\":null}}",
    );
    println!("follow: {get} bytes per reader with GET, {post} with POST");
    assert!((1..=get * 11 / 10).contains(&post), "{post} against {get}");
}

fn bytes_per_reader(request: &str) -> usize {
    const READERS: usize = 200;
    with_server(async |server: &Server| {
        server.create("s").await;
        let mut readers = Vec::with_capacity(READERS * 2);
        let mut least = usize::MAX;
        for _ in 0..2 {
            let region = Region::new(ALLOCATOR);
            for _ in 0..READERS {
                let mut reader = server.connect().await;
                reader.write_all(request.as_bytes()).await.expect("a request");
                readers.push(reader);
            }
            while server.node.service().waiters.count() < readers.len() {
                rt::sleep(Duration::from_millis(10)).await;
            }
            let change = region.change();
            least = least.min(change.bytes_allocated.saturating_sub(change.bytes_deallocated));
        }
        least / READERS
    })
}

/// Their number, and their bytes.
async fn allocations_per_append(server: &Server, mut reader: Option<TcpStream>) -> (usize, usize) {
    let head =
        "POST /v1/stream/s HTTP/1.1\r\nHost: localhost\r\nContent-Type: text/plain\r\nContent-Length: 1024\r\n\r\n";
    let request = head.to_owned() + &"x".repeat(1024);
    let mut connection = server.connect().await;
    let (mut fewest, mut bytes) = (usize::MAX, usize::MAX);
    for _ in 0..ROUNDS {
        let region = Region::new(ALLOCATOR);
        for _ in 0..APPENDS {
            append(&mut connection, request.as_bytes()).await;
            if let Some(reader) = &mut reader {
                read_control_event(reader).await;
            }
        }
        let change = region.change();
        fewest = fewest.min(change.allocations + change.reallocations);
        bytes = bytes.min(change.bytes_allocated);
    }
    (fewest / APPENDS, bytes / APPENDS)
}

async fn append(connection: &mut TcpStream, request: &[u8]) {
    connection.write_all(request).await.expect("a request");
    let (mut response, mut len) = ([0; 1024], 0);
    while !response[..len].ends_with(b"\r\n\r\n") {
        let read = connection.read(&mut response[len..]).await.expect("a response");
        assert_ne!(read, 0, "the connection was closed");
        len += read;
    }
    assert!(
        response.starts_with(b"HTTP/1.1 204"),
        "{}",
        String::from_utf8_lossy(&response[..len])
    );
}

async fn read_control_event(reader: &mut TcpStream) {
    const END: &[u8] = b"\"upToDate\":true}";
    let (mut events, mut len) = ([0; 4096], 0);
    while !events[..len].windows(END.len()).any(|window| window == END) {
        let read = reader.read(&mut events[len..]).await.expect("an event");
        assert_ne!(read, 0, "the connection was closed");
        len += read;
    }
}
