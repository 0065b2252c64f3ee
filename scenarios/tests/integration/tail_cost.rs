//! The cost of `tail` does not depend on the length of the stream. Only on an idle node can the reads of its disk and of the object store
//! be attributed to one request, so these are directed tests.

use bytes::Bytes;
use http::Request;
use net::rng::RngSource;
use rand::RngExt;
use scenarios::directed::{DirectedTest, TestCluster};
use sim::cluster::Shape;

/// The stored length of a message.
const MESSAGE: u64 = 100;

const MESSAGES_PER_APPEND: u64 = 200;

/// The source is ten times as long as the limit for its last message.
const APPENDS: u64 = 70;

/// No chunk is larger than an object of [`Shape::with_cold`].
const CHUNK: u64 = 64 << 10;

fn request(method: &str, target: &str, source: Option<&str>, messages: u64) -> Request<Bytes> {
    // Compression would hide needless reads.
    let mut rng = RngSource::from_seed(net::rt::random_u64()).stream("messages");
    let mut character = || char::from(rng.random_range(b']'..=b'~') - rng.random_range(0..2) * (b']' - b'#'));
    let mut message = || format!("\"{}\"", String::from_iter((3..MESSAGE).map(|_| character())));
    let body = match messages {
        0 => String::new(),
        _ => format!("[{}]", Vec::from_iter((0..messages).map(|_| message())).join(",")),
    };
    let source = source.map(|source| format!("/v1/stream/{source}"));
    let mut headers = Vec::from_iter(source.as_deref().map(|source| ("Stream-Forked-From", source)));
    headers.push(("Content-Type", "application/json"));
    scenarios::actor::request(&format!("{method} /v1/stream/{target}"), &headers, body)
}

/// A long stream, a fork of it, and a fork of that. Each fork has ten messages of its own.
async fn create_streams(t: &TestCluster) {
    t.succeed(0, request("PUT", "source", None, 0)).await;
    for _ in 0..APPENDS {
        let append = request("POST", "source", None, MESSAGES_PER_APPEND);
        t.succeed(0, append).await;
    }
    for (fork, source) in [("child", "source"), ("grandchild", "child")] {
        t.succeed(0, request("PUT", fork, Some(source), 10)).await;
    }
}

/// A read fetches at most twice its response, and two chunks of each stream that it has data of.
async fn check_costs(t: &TestCluster) {
    let middle = APPENDS / 2 * MESSAGES_PER_APPEND * MESSAGE + 7 * MESSAGE;
    for (stream, count, before, streams) in [
        ("source", 1, None, 1),
        ("source", 50, Some(middle), 1),
        ("source", 3000, Some(middle / 2 / MESSAGE * MESSAGE), 1),
        ("grandchild", 1000, None, 3),
        ("grandchild", 50, Some(middle + 3000 * MESSAGE), 1),
    ] {
        let before = before.map_or(String::new(), |offset| format!("&before={offset}"));
        let target = format!("{stream}?tail={count}{before}");
        let already = t.bytes_read();
        let response = t.succeed(0, request("GET", &target, None, 0)).await;
        let (len, fetched) = (count * MESSAGE, t.bytes_read() - already);
        assert_eq!(response.body().len() as u64, len + 1, "{target}");
        let expected = len / 2..=2 * len + 2 * CHUNK * streams;
        assert!(expected.contains(&fetched), "{target} fetched {fetched} bytes");
    }
}

fn uncached(shape: &mut Shape) {
    shape.config.cache.tail = 0;
    shape.config.cold.cache = 0;
}

#[test]
fn tail_reads_a_bounded_part_of_the_journal() {
    let test = DirectedTest::seed(0x7a11).shaped(Shape::of(1, 2)).set(uncached);
    test.run(|t| async move {
        create_streams(&t).await;
        t.pass_ms(2000).await;
        check_costs(&t).await;
    });
}

#[test]
fn tail_reads_a_bounded_part_of_the_object_store() {
    let shape = Shape::of(1, 2).with_cold();
    let test = DirectedTest::seed(0x7a11).shaped(shape).set(uncached);
    test.run(|t| async move {
        create_streams(&t).await;
        t.pass_ms(8000).await;
        t.object_store_in_order().await;
        assert!(t.uploads() >= APPENDS * MESSAGES_PER_APPEND * MESSAGE / CHUNK);
        check_costs(&t).await;
    });
}
