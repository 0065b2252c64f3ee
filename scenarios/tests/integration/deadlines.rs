//! `http.request_deadline` limits a write as a whole.

use std::time::Duration;

use bytes::Bytes;
use http::Request;
use scenarios::directed::DirectedTest;
use sim::cluster::Shape;

const EDGE: usize = 3;

fn append_or_create(stream: &str) -> Request<Bytes> {
    let request = Request::post(format!("/v1/stream/{stream}"))
        .header("content-type", "text/plain")
        .header("stream-create", "true");
    request.body(Bytes::from("text")).unwrap()
}

#[test]
fn the_steps_of_an_append_that_creates_its_stream_share_one_deadline() {
    let with_edge = |shape: &mut Shape| {
        *shape = Shape::of(4, 1);
        shape.placement.edges = 1;
        shape.config.http.request_deadline = Duration::from_secs(1);
    };
    DirectedTest::seed(0xdead).set(with_edge).run(|t| async move {
        t.succeed(EDGE, append_or_create("existing")).await;
        t.inject("slow-link n4 to n1,n2,n3 by 350ms jitter 0ms".parse().unwrap());
        // One round trip fits the deadline, and three do not.
        t.succeed(EDGE, append_or_create("existing")).await;
        let status = t.status(EDGE, append_or_create("new")).await;
        assert!(matches!(status, Some(503 | 504)), "{status:?}");
    });
}
