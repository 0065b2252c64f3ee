//! An event at the tail is encoded once, and all readers there are sent the same bytes.

use std::{
    pin::Pin,
    sync::Arc,
    task::{Context, Waker},
    time::Duration,
};

use bytes::Bytes;
use http::{Method, Request, Response, header};
use http_body::Body;
use http_body_util::{BodyExt as _, Full};
use net::rng::RngSource;
use net_testkit::TestClock;
use node::{Node, operations::Operations};
use node_api::http::{Http, ResponseBody};
use node_controlplane::admin::{ProcessSource, connections::ConnectionCounts};

use crate::server::{environment, single_node};

/// A node and its HTTP, without connections.
struct Server {
    node: Node,
    http: Http,
}

impl Server {
    async fn start() -> Self {
        let config = single_node();
        let connections = Arc::new(ConnectionCounts::new(&config.http));
        let node = Node::start(config, environment()).await.expect("it starts");
        let (service, clock) = (node.service().clone(), Arc::new(TestClock));
        let operations = Arc::new(Operations::new(service.clone(), clock.clone()));
        let process = Arc::new(ProcessSource::new(connections));
        let (subscriptions, rng) = (node.subscriptions().clone(), RngSource::from_seed(2));
        let http = Http::new(service, subscriptions, operations, clock, &rng, process, None);
        Self { node, http }
    }

    async fn call(
        &self,
        method: Method,
        content_type: &str,
        target: &str,
        body: &'static str,
    ) -> Response<ResponseBody> {
        let request = Request::builder().method(method).uri(target);
        let request = request
            .header(header::HOST, "localhost")
            .header(header::CONTENT_TYPE, content_type);
        let answer = self
            .http
            .answer(
                &mut request.body(()).expect("a request").into_parts().0,
                Full::from(body),
            )
            .await;
        assert!(answer.status().is_success(), "{target}: {}", answer.status());
        answer
    }

    /// A reader that has received the position of the tail, and waits there.
    async fn reader(&self, target: &str) -> ResponseBody {
        let mut reader = self.call(Method::GET, "", target, "").await.into_body();
        assert!(matches!(reader, ResponseBody::Boxed(_)));
        let event = frame(&mut reader).await;
        assert!(event.starts_with(b"event: control\n"), "{event:?}");
        assert!(is_waiting(&mut reader), "nothing is there yet");
        reader
    }
}

async fn frame(reader: &mut ResponseBody) -> Bytes {
    let frame = reader.frame().await.expect("it goes on").expect("nothing is broken");
    frame.into_data().expect("data")
}

fn is_waiting(reader: &mut ResponseBody) -> bool {
    let mut cx = Context::from_waker(Waker::noop());
    Pin::new(reader).poll_frame(&mut cx).is_pending()
}

#[test]
fn an_event_at_the_tail_is_encoded_once_for_all_readers() {
    net_testkit::run(async {
        let server = Server::start().await;
        let kinds = [
            ("text/plain", "/v1/stream/text", "some text\n"),
            ("application/json", "/v1/stream/json", "{\"some\":\"json\"}"),
            ("application/octet-stream", "/v1/stream/octets", "some bytes"),
        ];
        let kinds = kinds.map(|(content_type, path, body)| (content_type, path, body, ""));
        let enveloped = ("application/json", "/v1/stream/enveloped", "[1,2]", "&envelope=true");
        for (content_type, path, body, query) in kinds.into_iter().chain([enveloped]) {
            server.call(Method::PUT, content_type, path, "").await;
            let target = format!("{path}?offset=now&live=sse{query}");
            let mut readers = Vec::new();
            for _ in 0..5 {
                readers.push(server.reader(&target).await);
            }
            for round in 0..3 {
                server.call(Method::POST, content_type, path, body).await;
                let mut sent = Vec::new();
                for reader in &mut readers {
                    let bytes = frame(reader).await;
                    assert!(bytes.starts_with(b"event: data\n"), "{bytes:?}");
                    sent.push(bytes);
                    assert!(is_waiting(reader), "one event has come, and no more");
                }
                let first = sent[0].as_ptr();
                assert!(
                    sent.iter().all(|bytes| bytes.as_ptr() == first),
                    "{content_type}, round {round}: each reader has bytes of its own"
                );
            }
        }
        server.node.shutdown(Duration::ZERO).await;
    });
}
