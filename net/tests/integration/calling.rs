//! HTTP client: each call ends within its timeout, and its error tells whether anything was sent.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use http::{Request, StatusCode};
use http_body_util::Full;
use net::rt::{self, Instant, TcpListener};
use net::serve::{CallError, CallErrorKind, Client, ClientOptions};
use net_testkit::run;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

fn secs(s: u64) -> Duration {
    Duration::from_secs(s)
}

/// A server that reads one request for each of these responses on every connection, and then closes it.
/// Returns its address and a counter of connections.
async fn scripted(answers: &'static [&'static str]) -> (String, Arc<AtomicUsize>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let addr = listener.local_addr().expect("an address").to_string();
    let connections = Arc::new(AtomicUsize::new(0));
    let count = Arc::clone(&connections);
    drop(rt::spawn("server", async move {
        loop {
            let (mut stream, _) = listener.accept().await.expect("a connection");
            count.fetch_add(1, Ordering::Relaxed);
            drop(rt::spawn("connection", async move {
                let mut buf = [0; 4096];
                for answer in answers {
                    if !matches!(stream.read(&mut buf).await, Ok(1..)) {
                        return;
                    }
                    let _ = stream.write_all(answer.as_bytes()).await;
                }
            }));
        }
    }));
    (addr, connections)
}

fn get(addr: &str) -> Request<Full<Bytes>> {
    Request::get(format!("http://{addr}/x?y=1"))
        .body(Full::default())
        .expect("valid")
}

async fn failed_call(request: Request<Full<Bytes>>, timeout: Duration) -> CallError {
    Client::default().call(request, timeout).await.expect_err("no response")
}

const OK: &str = "HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\nok";

#[test]
fn connections_are_reused_and_a_closed_one_is_replaced() {
    run(async {
        let (addr, connections) = scripted(&[OK, OK]).await;
        let client = Client::default();
        for expected in [1, 1, 2, 2, 3] {
            let answer = client.call(get(&addr), secs(5)).await.expect("an answer");
            assert_eq!(answer.into_body(), "ok");
            assert_eq!(connections.load(Ordering::Relaxed), expected);
            // The client can't detect a close that is still in flight: the outcome of the next call would be unknown.
            rt::sleep(Duration::from_millis(20)).await;
        }
    });
}

#[test]
fn a_call_without_a_response_ends_at_its_deadline() {
    run(async {
        let (addr, _) = scripted(&["", ""]).await;
        let (half, _) = scripted(&["HTTP/1.1 200 OK\r\ncontent-length: 10\r\n\r\nhalf", ""]).await;
        for addr in [addr, half] {
            let began = Instant::now();
            let error = failed_call(get(&addr), Duration::from_millis(200)).await;
            assert!(error.sent, "{error:?}");
            assert!(matches!(error.trouble, CallErrorKind::Deadline), "{error:?}");
            assert!(began.elapsed() >= Duration::from_millis(200) && began.elapsed() < secs(2));
        }
    });
}

#[test]
fn the_outcome_is_unknown_when_the_connection_breaks_after_the_request() {
    run(async {
        let (addr, connections) = scripted(&[""]).await;
        let error = failed_call(get(&addr), secs(5)).await;
        assert!(error.sent, "{error:?}");
        assert!(matches!(error.trouble, CallErrorKind::Connection(_)), "{error:?}");
        assert_eq!(
            connections.load(Ordering::Relaxed),
            1,
            "a request that may have been processed is not repeated"
        );
    });
}

#[test]
fn errors_before_the_request_report_that_nothing_was_sent() {
    run(async {
        let error = failed_call(get("127.0.0.1:1"), secs(5)).await;
        assert!(!error.sent, "{error:?}");
        assert!(matches!(error.trouble, CallErrorKind::Connect(_)), "{error:?}");
        for target in ["/only/a/path", "https://127.0.0.1:1/", "http://user@127.0.0.1:1/"] {
            let request = Request::get(target).body(Full::default()).expect("valid");
            let error = failed_call(request, secs(5)).await;
            assert!(!error.sent, "{error:?}");
            assert!(matches!(error.trouble, CallErrorKind::Target(_)), "{error:?}");
        }
    });
}

#[test]
fn a_redirect_is_returned_and_a_long_body_is_an_error() {
    run(async {
        let (addr, _) = scripted(&["HTTP/1.1 307 See There\r\nlocation: /y\r\ncontent-length: 0\r\n\r\n"]).await;
        let answer = Client::default().call(get(&addr), secs(5)).await.expect("an answer");
        assert_eq!(answer.status(), StatusCode::TEMPORARY_REDIRECT);

        let lengths = [
            "HTTP/1.1 200 OK\r\ncontent-length: 11\r\n\r\nhello world",
            "HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n6\r\nhello \r\n5\r\nworld\r\n0\r\n\r\n",
        ];
        for answer in lengths {
            let (addr, _) = scripted(Box::leak(Box::new([answer]))).await;
            let client = |bytes| {
                Client::new(ClientOptions {
                    answer_bytes_max: bytes,
                    ..ClientOptions::default()
                })
            };
            let error = client(10).call(get(&addr), secs(5)).await.expect_err("too long");
            assert!(error.sent, "{error:?}");
            assert!(matches!(error.trouble, CallErrorKind::TooLong(10)), "{error:?}");
            let whole = client(11).call(get(&addr), secs(5)).await.expect("exactly the limit");
            assert_eq!(whole.into_body(), "hello world");
        }
    });
}

#[test]
fn idle_connections_are_bounded_and_expire() {
    run(async {
        let (addr, connections) = scripted(&[OK; 8]).await;
        let options = ClientOptions {
            idle_max: 1,
            idle_patience: Duration::from_millis(100),
            ..ClientOptions::default()
        };
        let client = Client::new(options);
        let both = futures_util::future::join(client.call(get(&addr), secs(5)), client.call(get(&addr), secs(5))).await;
        assert!(both.0.is_ok() && both.1.is_ok());
        let after = connections.load(Ordering::Relaxed);
        client.call(get(&addr), secs(5)).await.expect("an answer");
        assert_eq!(connections.load(Ordering::Relaxed), after, "one connection was kept");
        rt::sleep(Duration::from_millis(150)).await;
        client.call(get(&addr), secs(5)).await.expect("an answer");
        assert_eq!(connections.load(Ordering::Relaxed), after + 1, "and is too old now");
    });
}
