//! HTTP server on a real port, with clients that are slow, silent or send invalid requests.

use std::convert::Infallible;
use std::io;
use std::time::Duration;

use bytes::Bytes;
use http::{Request, Response};
use http_body_util::combinators::BoxBody;
use http_body_util::{BodyExt, Full, StreamBody};
use hyper::body::{Frame, Incoming};
use hyper::client::conn::http2;
use hyper::service::service_fn;
use net::conn::{HyperExec, HyperIo};
use net::rt::{self, Instant, TcpListener, TcpStream};
use net::serve::{InputEnd, Limits, PEER_MAGIC, Protocol, Shutdown, Sniffed, serve_connection, sniff};
use net_testkit::run;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::waiting_bodies;

fn millis(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

fn secs(s: u64) -> Duration {
    Duration::from_secs(s)
}

pub(crate) fn limits() -> Limits {
    Limits {
        head_patience: millis(300),
        write_patience: millis(300),
        ..Limits::default()
    }
}

/// Echoes the body. `/endless` returns an endless body, `/slow` responds after a pause, `/patient` when the client has closed its
/// sending side, and `/waiting/…` as [`waiting_bodies::response`] describes.
async fn answer(request: Request<Incoming>) -> Result<Response<BoxBody<Bytes, io::Error>>, hyper::Error> {
    let path = request.uri().path().to_owned();
    if path == "/endless" {
        let piece = Bytes::from_static(&[7; 16 * 1024]);
        let pieces = futures_util::stream::repeat_with(move || Ok(Frame::data(piece.clone())));
        return Ok(Response::new(BodyExt::boxed(StreamBody::new(pieces))));
    }
    if let Some(steps) = path.strip_prefix("/waiting/") {
        return Ok(waiting_bodies::response(steps, &request));
    }
    if path == "/refused" {
        let nothing = Full::default().map_err(|never: Infallible| match never {}).boxed();
        return Ok(Response::builder().status(413).body(nothing).expect("valid"));
    }
    if path == "/slow" {
        rt::sleep(millis(200)).await;
    }
    if path == "/patient" {
        let input_end = request.extensions().get::<InputEnd>().expect("HTTP/1").clone();
        input_end.reached().await;
    }
    let body = request.into_body().collect().await?.to_bytes();
    Ok(Response::new(
        Full::new(body).map_err(|never: Infallible| match never {}).boxed(),
    ))
}

/// Starts a server. The receiver gets, for each connection, whether it ended without an error.
pub(crate) async fn server(limits: Limits, shutdown: Shutdown) -> (String, tokio::sync::mpsc::Receiver<bool>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let addr = listener.local_addr().expect("an address").to_string();
    let (ended, ends) = tokio::sync::mpsc::channel(16);
    drop(rt::spawn("server", async move {
        loop {
            let (stream, _) = listener.accept().await.expect("a connection");
            let (limits, shutdown, ended) = (limits.clone(), shutdown.clone(), ended.clone());
            drop(rt::spawn("connection", async move {
                let (io, protocol) = match sniff(stream, limits.head_patience).await {
                    Ok(Sniffed::Http1(io)) => (io, Protocol::Http1),
                    Ok(Sniffed::Http2(io)) => (io, Protocol::Http2),
                    _ => {
                        let _ = ended.send(false).await;
                        return;
                    }
                };
                let served = serve_connection(io, protocol, service_fn(answer), &limits, &shutdown).await;
                let _ = ended.send(served.is_ok()).await;
            }));
        }
    }));
    (addr, ends)
}

async fn connect(addr: &str) -> TcpStream {
    TcpStream::connect(addr).await.expect("a connection")
}

/// Connects and sends `text`.
pub(crate) async fn send(addr: &str, text: &str) -> TcpStream {
    let mut stream = connect(addr).await;
    stream.write_all(text.as_bytes()).await.expect("an open connection");
    stream
}

async fn connect_http2(addr: &str) -> http2::SendRequest<Full<Bytes>> {
    let io = HyperIo::new(connect(addr).await);
    let (sender, connection) = http2::handshake(HyperExec, io).await.expect("a handshake");
    drop(rt::spawn("http2 client", async move { drop(connection.await) }));
    sender
}

/// Everything the server sends until it closes the connection.
pub(crate) async fn rest(stream: &mut TcpStream) -> String {
    let mut received = Vec::new();
    // The server may reset the connection after its response.
    let _ = rt::timeout(secs(10), stream.read_to_end(&mut received))
        .await
        .expect("closed in time");
    String::from_utf8_lossy(&received).into_owned()
}

#[test]
fn pipelined_requests_are_answered_in_order() {
    run(async {
        let (addr, _) = server(Limits::default(), Shutdown::new()).await;
        let three = "POST /slow HTTP/1.1\r\nhost: x\r\ncontent-length: 3\r\n\r\none\
                     POST /quick HTTP/1.1\r\nhost: x\r\ncontent-length: 3\r\n\r\ntwo\
                     POST /quick HTTP/1.1\r\nhost: x\r\nconnection: close\r\ncontent-length: 5\r\n\r\nthree";
        let mut stream = send(&addr, three).await;
        let received = rest(&mut stream).await;
        let positions: Vec<_> = ["one", "two", "three"].iter().map(|word| received.find(word)).collect();
        assert!(positions.is_sorted() && positions[0].is_some(), "{received}");
        assert_eq!(received.matches("HTTP/1.1 200").count(), 3);
        assert!(
            !received.to_lowercase().contains("date:"),
            "the server has no wall clock: {received}"
        );
    });
}

#[test]
fn a_client_that_closes_its_sending_side_gets_its_response_and_the_request_detects_it() {
    run(async {
        let (addr, mut ends) = server(Limits::default(), Shutdown::new()).await;
        let append = "POST /slow HTTP/1.1\r\nhost: x\r\ncontent-length: 3\r\n\r\none";
        let get = "GET /patient HTTP/1.1\r\nhost: x\r\n\r\n";
        for (requests, answers) in [
            (append.to_owned(), 1),
            (get.to_owned(), 1),
            (format!("{append}{get}{append}{get}"), 4),
            // More than the server reads ahead.
            (
                append.repeat(10) + &"POST /quick HTTP/1.1\r\nhost: x\r\ncontent-length: 3\r\n\r\ntwo".repeat(2000),
                2010,
            ),
        ] {
            let mut stream = connect(&addr).await;
            let (mut reads, mut writes) = tokio::io::split(&mut stream);
            let sending = async {
                writes.write_all(requests.as_bytes()).await.expect("an open connection");
                writes.shutdown().await.expect("an open connection");
            };
            let mut received = String::new();
            let reading = rt::timeout(secs(20), reads.read_to_string(&mut received));
            let ((), read) = futures_util::future::join(sending, reading).await;
            read.expect("closed in time").expect("no reset");
            assert_eq!(received.matches("HTTP/1.1 200").count(), answers);
            assert_eq!(ends.recv().await, Some(true));
        }
    });
}

#[test]
fn ten_thousand_headers_are_rejected() {
    run(async {
        let (addr, _) = server(Limits::default(), Shutdown::new()).await;
        let mut stream = connect(&addr).await;
        let mut request = String::from("GET / HTTP/1.1\r\nhost: x\r\n");
        for n in 0..10_000 {
            request.push_str(&format!("x-{n}: 1\r\n"));
        }
        request.push_str("\r\n");
        let _ = stream.write_all(request.as_bytes()).await;
        let received = rest(&mut stream).await;
        assert!(
            received.is_empty() || received.starts_with("HTTP/1.1 431"),
            "{received}"
        );
    });
}

#[test]
fn more_headers_than_allowed_and_a_head_too_long_are_answered_431() {
    run(async {
        let (addr, _) = server(Limits::default(), Shutdown::new()).await;
        let many: String = (0..150).map(|n| format!("x-{n}: 1\r\n")).collect();
        let long = format!("x: {}\r\n", "y".repeat(40_000));
        for headers in [many, long] {
            let request = format!("GET / HTTP/1.1\r\nhost: x\r\n{headers}\r\n");
            let mut stream = send(&addr, &request).await;
            let received = rest(&mut stream).await;
            assert!(received.starts_with("HTTP/1.1 431"), "{received}");
        }
    });
}

#[test]
fn a_client_that_is_still_sending_receives_the_refusal() {
    run(async {
        let (addr, mut ends) = server(Limits::default(), Shutdown::new()).await;
        let stream = connect(&addr).await;
        let (mut reads, mut writes) = tokio::io::split(stream);
        let sending = rt::spawn("sender", async move {
            writes
                .write_all(b"POST /refused HTTP/1.1\r\nhost: x\r\ncontent-length: 3000000\r\n\r\n")
                .await?;
            for _ in 0..5 {
                rt::sleep(millis(20)).await;
                writes.write_all(&vec![7; 600_000]).await?;
            }
            Ok::<_, io::Error>(writes)
        });
        let mut received = String::new();
        reads.read_to_string(&mut received).await.expect("no reset");
        assert!(received.starts_with("HTTP/1.1 413"), "{received}");
        let writes = sending.await.expect("no panic").expect("no reset while sending");
        drop((reads, writes));
        assert!(
            rt::timeout(millis(500), ends.recv()).await.is_ok(),
            "the server doesn't wait for a closed connection"
        );
    });
}

#[test]
fn invalid_http_gets_status_400_and_closes_the_connection() {
    run(async {
        let (addr, _) = server(Limits::default(), Shutdown::new()).await;
        for nonsense in [
            "\x16\x03\x01\x02\x00\r\n\r\n",
            "GET / HTTP/9.9\r\n\r\n",
            "GET /\0 HTTP/1.1\r\n\r\n",
        ] {
            let mut stream = send(&addr, nonsense).await;
            let received = rest(&mut stream).await;
            assert!(
                received.is_empty() || received.starts_with("HTTP/1.1 400"),
                "{nonsense:?}: {received}"
            );
        }
    });
}

#[test]
fn silent_slow_and_idle_connections_are_closed() {
    run(async {
        let (addr, _) = server(limits(), Shutdown::new()).await;
        let silent = "";
        let half = "GET / HTTP/1.1\r\nhost: x\r\n";
        let idle = "GET / HTTP/1.1\r\nhost: x\r\n\r\n";
        let half_a_preface = "PRI * HTTP/2.0";
        for start in [silent, half, idle, half_a_preface] {
            let mut stream = connect(&addr).await;
            let began = Instant::now();
            stream.write_all(start.as_bytes()).await.expect("an open connection");
            rest(&mut stream).await;
            let took = began.elapsed();
            assert!(took >= millis(250) && took < secs(5), "{start:?} {took:?}");
        }
    });
}

#[test]
fn an_http_2_connection_without_requests_is_closed_although_it_answers_pings() {
    run(async {
        let (addr, mut ends) = server(limits(), Shutdown::new()).await;
        let began = Instant::now();
        let sender = connect_http2(&addr).await;
        let ended = rt::timeout(secs(10), ends.recv()).await;
        assert_eq!(ended.expect("closed in time"), Some(true));
        assert!(began.elapsed() >= millis(250), "{:?}", began.elapsed());
        drop(sender);
    });
}

#[test]
fn a_client_that_does_not_read_is_disconnected() {
    run(async {
        let (addr, mut ends) = server(limits(), Shutdown::new()).await;
        let began = Instant::now();
        let _unread = send(&addr, "GET /endless HTTP/1.1\r\nhost: x\r\n\r\n").await;
        let succeeded = rt::timeout(secs(10), ends.recv())
            .await
            .expect("closed in time")
            .expect("served");
        assert!(!succeeded);
        assert!(began.elapsed() >= millis(300));
    });
}

#[test]
fn a_slow_reader_is_served() {
    run(async {
        let (addr, mut ends) = server(limits(), Shutdown::new()).await;
        let mut stream = send(&addr, "GET /endless HTTP/1.1\r\nhost: x\r\n\r\n").await;
        let mut buf = vec![0; 4 << 20];
        for _ in 0..8 {
            rt::sleep(millis(100)).await;
            stream.read_exact(&mut buf).await.expect("still served");
        }
        assert!(ends.try_recv().is_err());
    });
}

#[test]
fn a_shutdown_completes_requests_and_closes_idle_connections() {
    run(async {
        let shutdown = Shutdown::new();
        let (addr, mut ends) = server(Limits::default(), shutdown.clone()).await;
        let mut idle = send(&addr, "GET / HTTP/1.1\r\nhost: x\r\n\r\n").await;
        let mut busy = send(&addr, "GET /slow HTTP/1.1\r\nhost: x\r\n\r\n").await;
        rt::sleep(millis(50)).await;
        shutdown.begin();
        assert!(rest(&mut busy).await.starts_with("HTTP/1.1 200"));
        assert!(rest(&mut idle).await.starts_with("HTTP/1.1 200"));
        assert_eq!((ends.recv().await, ends.recv().await), (Some(true), Some(true)));
        // Late waiters return at once.
        shutdown.begun().await;
    });
}

#[test]
fn http_2_is_detected_by_its_preface_and_serves_requests_concurrently() {
    run(async {
        let shutdown = Shutdown::new();
        let (addr, mut ends) = server(Limits::default(), shutdown.clone()).await;
        let sender = connect_http2(&addr).await;
        let began = Instant::now();
        let calls = (0..20).map(|n| {
            let mut sender = sender.clone();
            async move {
                let body = Full::new(Bytes::from(format!("body {n}")));
                let request = Request::post("http://x/slow").body(body).expect("valid");
                let answer = sender.send_request(request).await.expect("an answer");
                answer.into_body().collect().await.expect("a body").to_bytes()
            }
        });
        let bodies = futures_util::future::join_all(calls).await;
        assert!(began.elapsed() < secs(2), "sequential requests would take four seconds");
        assert_eq!(bodies[7], "body 7");
        shutdown.begin();
        assert_eq!(ends.recv().await, Some(true));
    });
}

#[test]
fn protocols_are_detected_byte_by_byte_and_no_byte_is_lost() {
    run(async {
        let peer = [PEER_MAGIC, b"hello"].concat();
        for whole in [
            b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec(),
            b"PUT / HTTP/1.1\r\n\r\n".to_vec(),
            peer,
        ] {
            let (mut far, near) = tokio::io::duplex(1);
            let sent = whole.clone();
            let writing = rt::spawn("writer", async move {
                for byte in sent {
                    far.write_all(&[byte]).await.expect("an open pipe");
                }
            });
            let (mut io, replayed) = match sniff(near, secs(5)).await.expect("a protocol") {
                Sniffed::Http1(io) | Sniffed::Http2(io) => (io, whole.clone()),
                Sniffed::Peer(io) => (io, b"hello".to_vec()),
            };
            let mut got = Vec::new();
            io.read_to_end(&mut got).await.expect("an open pipe");
            assert_eq!(got, replayed);
            writing.await.expect("no panic");
        }
    });
}

#[test]
fn protocol_detection_has_a_timeout() {
    run(async {
        let (mut far, near) = tokio::io::duplex(64);
        far.write_all(b"HOLDFAST-PE").await.expect("an open pipe");
        let error = sniff(near, millis(50)).await.expect_err("an incomplete magic");
        assert_eq!(error.kind(), io::ErrorKind::TimedOut);

        let (far, near) = tokio::io::duplex(64);
        drop(far);
        let error = sniff(near, millis(50)).await.expect_err("no input");
        assert_eq!(error.kind(), io::ErrorKind::UnexpectedEof);
    });
}
