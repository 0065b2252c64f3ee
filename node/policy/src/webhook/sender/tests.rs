//! Attempts against receivers that each test starts on loopback.

use std::{
    net::{IpAddr, Ipv4Addr},
    time::Duration,
};

use futures_util::{
    FutureExt,
    future::{BoxFuture, join},
};
use net::rt::{Mutex, TcpListener};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::*;
use crate::webhook::LoopbackWebhooks;

const LIMITS: DeliveryLimits = DeliveryLimits {
    per_node: 2,
    per_receiver: 2,
};

const BODY: &str = r#"{"wake":1}"#;

/// Resolves every name to 127.0.0.1, and records the calls. It does not encrypt.
#[derive(Default)]
struct Fake(Mutex<Vec<String>>);

impl Fake {
    fn record(&self, call: String) {
        self.0.acquire().push(call);
    }
}

impl Webhooks for Fake {
    fn resolve<'a>(&'a self, name: &'a str) -> BoxFuture<'a, io::Result<Vec<IpAddr>>> {
        self.record(format!("resolve {name}"));
        future::ready(Ok(vec![Ipv4Addr::LOCALHOST.into()])).boxed()
    }

    fn encrypt<'a>(&'a self, host: &'a str, io: TcpStream) -> BoxFuture<'a, io::Result<TcpStream>> {
        self.record(format!("encrypt {host}"));
        future::ready(Ok(io)).boxed()
    }
}

fn sender(webhooks: Arc<dyn Webhooks>) -> Sender {
    Sender::new(
        AddressPolicy::new(vec!["127.0.0.0/8".parse().unwrap()]),
        LIMITS,
        webhooks,
    )
}

async fn listen(origin: &str) -> (TcpListener, WebhookUrl) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    (listener, format!("{origin}:{port}/hook?a=1").parse().unwrap())
}

async fn receive(listener: &TcpListener) -> (TcpStream, String) {
    let (mut io, _) = listener.accept().await.unwrap();
    let mut request = Vec::new();
    while !request.ends_with(BODY.as_bytes()) {
        assert_ne!(io.read_buf(&mut request).await.unwrap(), 0);
    }
    (io, String::from_utf8(request).unwrap())
}

/// Answers one request, and returns it.
async fn respond(listener: &TcpListener, response: &str) -> String {
    let (mut io, request) = receive(listener).await;
    // The sender may close the connection before it has read everything.
    let _written = io.write_all(response.as_bytes()).await;
    request
}

fn ok(body: &str) -> String {
    format!("HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n{body}", body.len())
}

#[test]
fn each_attempt_resolves_the_name_and_sends_the_signed_body() {
    net_testkit::run(async {
        let fake = Arc::new(Fake::default());
        let sender = sender(fake.clone());
        let (listener, url) = listen("https://receiver.example").await;
        for _ in 0..2 {
            let (reply, request) = join(sender.post(&url, "t=1", BODY.into(), 0), respond(&listener, &ok(""))).await;
            assert_eq!(reply.unwrap(), Reply::Accepted);
            assert!(request.starts_with("POST /hook?a=1 HTTP/1.1\r\n"), "{request}");
            let host = format!("Host: receiver.example:{}", url.port);
            for line in [&host, "Webhook-Signature: t=1", "Content-Type: application/json"] {
                assert!(request.lines().any(|sent| sent == line), "{request}");
            }
        }
        let calls = ["resolve receiver.example", "encrypt receiver.example"];
        assert_eq!(*fake.0.lock().unwrap(), calls.repeat(2));
    });
}

#[test]
fn the_response_determines_the_result() {
    let done = r#"{"done":true}"#;
    let padded = |len: usize| ok(&format!("{done}{}", " ".repeat(len - done.len())));
    let cases = [
        (ok(done), Ok(Reply::Done)),
        (format!("HTTP/1.0 200 OK\r\n\r\n{done}"), Ok(Reply::Done)),
        (padded(RESPONSE_BYTES_MAX), Ok(Reply::Done)),
        (ok(r#"{"done":"true"}"#), Ok(Reply::Accepted)),
        (ok(&format!("\u{feff}{done}")), Ok(Reply::Done)),
        (
            ok(r#"{"done":true,"failed":7,"acks":8}"#),
            Ok(Reply::DoneExcept {
                failed: 7.into(),
                acks: 8.into(),
            }),
        ),
        (ok("[true]"), Ok(Reply::Accepted)),
        (ok("secret"), Ok(Reply::Accepted)),
        ("HTTP/1.1 204 No Content\r\n\r\n".to_owned(), Ok(Reply::Accepted)),
        (format!("HTTP/1.1 500 secret\r\n\r\n{done}"), Err("status 500")),
        (
            "HTTP/1.1 307 Moved\r\nLocation: /secret\r\n\r\n".to_owned(),
            Err("status 307"),
        ),
        (padded(RESPONSE_BYTES_MAX + 1), Err("exceeds 64 KiB")),
        (
            format!("HTTP/1.1 200 OK\r\nX: {}\r\n\r\n", "secret".repeat(RESPONSE_BYTES_MAX)),
            Err("no valid response"),
        ),
        (
            format!("HTTP/1.1 200 OK\r\nContent-Length: 99\r\n\r\n{done}"),
            Err("no valid response"),
        ),
        ("secret\r\n".to_owned(), Err("no valid response")),
        (String::new(), Err("no valid response")),
    ];
    net_testkit::run(async {
        let sender = sender(Arc::new(Fake::default()));
        let (listener, url) = listen("http://localhost").await;
        for (case, (response, expected)) in cases.into_iter().enumerate() {
            let (result, _) = join(sender.post(&url, "t=1", BODY.into(), 0), respond(&listener, &response)).await;
            match (result.map_err(|error| error.to_string()), expected) {
                (Ok(reply), Ok(expected)) => assert_eq!(reply, expected, "case {case}"),
                (Err(error), Err(part)) => assert!(error.contains(part) && !error.contains("secret"), "{error}"),
                (result, _) => panic!("case {case}: {result:?}"),
            }
        }
    });
}

#[test]
fn an_address_that_is_not_admitted_gets_no_connection() {
    net_testkit::run(async {
        let sender = Sender::new(AddressPolicy::default(), LIMITS, Arc::new(Fake::default()));
        for origin in ["https://receiver.example", "http://127.0.0.1"] {
            let (listener, url) = listen(origin).await;
            match rt::race(sender.post(&url, "t=1", BODY.into(), 0), listener.accept()).await {
                rt::Either::Left(result) => {
                    assert!(matches!(result, Err(DeliveryError::Rejected(UrlRejected::NotAdmitted))));
                }
                rt::Either::Right(_) => panic!("{origin} was connected to"),
            }
        }
    });
}

#[test]
fn consecutive_turns_begin_with_each_address_of_the_host() {
    struct Twins;
    impl Webhooks for Twins {
        fn resolve<'a>(&'a self, _: &'a str) -> BoxFuture<'a, io::Result<Vec<IpAddr>>> {
            future::ready(Ok(vec![[127, 0, 0, 1].into(), [127, 0, 0, 2].into()])).boxed()
        }

        fn encrypt<'a>(&'a self, _: &'a str, io: TcpStream) -> BoxFuture<'a, io::Result<TcpStream>> {
            future::ready(Ok(io)).boxed()
        }
    }
    net_testkit::run(async {
        let sender = sender(Arc::new(Twins));
        let (first, url) = listen("http://receiver.example").await;
        let second = TcpListener::bind(&format!("127.0.0.2:{}", url.port)).await.unwrap();
        for (turn, listener) in [(0, &first), (1, &second), (2, &first)] {
            let (reply, _) = join(sender.post(&url, "t=1", BODY.into(), turn), respond(listener, &ok(""))).await;
            assert_eq!(reply.unwrap(), Reply::Accepted);
        }
    });
}

#[test]
fn a_cancelled_attempt_closes_its_connection() {
    net_testkit::run(async {
        let sender = sender(Arc::new(Fake::default()));
        let (listener, url) = listen("http://127.0.0.1").await;
        let raced = rt::race(sender.post(&url, "t=1", BODY.into(), 0), receive(&listener)).await;
        let rt::Either::Right((mut io, _)) = raced else {
            panic!("the attempt ended without a response");
        };
        let read = rt::timeout(Duration::from_secs(60), io.read(&mut [0])).await;
        assert_eq!(read.unwrap().unwrap(), 0);
    });
}

#[test]
fn a_node_without_a_resolver_and_tls_reports_which_it_lacks() {
    net_testkit::run(async {
        for (origin, expected) in [
            ("https://receiver.example", "no resolver"),
            ("https://127.0.0.1", "no TLS client"),
        ] {
            let (_listener, url) = listen(origin).await;
            let error = sender(Arc::new(LoopbackWebhooks))
                .post(&url, "t=1", BODY.into(), 0)
                .await
                .unwrap_err();
            assert!(error.to_string().contains(expected), "{error}");
        }
    });
}
