//! HTTP/1 response bodies of unknown length that wait, and are handed off from hyper.

use std::io;
use std::time::Duration;

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use http::{Request, Response};
use http_body_util::combinators::BoxBody;
use http_body_util::{BodyExt, Full, StreamBody};
use hyper::body::{Frame, Incoming};
use net::rt;
use net::serve::{Client, InputEnd, Limits, Shutdown};
use net_testkit::run;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::serving::{limits, rest, send, server};

/// A response whose body takes steps, which are separated by commas: `wait`, `input-end`, `fail`, a number for so many bytes of
/// [`counting`], or a text.
pub(crate) fn response(steps: &str, request: &Request<Incoming>) -> Response<BoxBody<Bytes, io::Error>> {
    let input_end = request.extensions().get::<InputEnd>().cloned();
    let steps: Vec<String> = steps.split(',').map(str::to_owned).collect();
    let frames = stream::iter(steps).filter_map(move |step| {
        let input_end = input_end.clone();
        async move {
            match step.as_str() {
                "wait" => rt::sleep(Duration::from_millis(10)).await,
                "input-end" => input_end.expect("HTTP/1").reached().await,
                "fail" => return Some(Err(io::Error::other("the body fails"))),
                _ => return Some(Ok(Frame::data(step.parse().map_or_else(|_| step.into(), counting)))),
            }
            None
        }
    });
    Response::new(BodyExt::boxed(StreamBody::new(frames)))
}

fn counting(len: usize) -> Bytes {
    (0..len).map(|at| (at % 251) as u8).collect()
}

fn get(steps: &str, headers: &str) -> String {
    format!("GET /waiting/{steps} HTTP/1.1\r\nhost: x\r\n{headers}\r\n")
}

/// The bodies of responses, as they were sent.
fn bodies(received: &str) -> Vec<&str> {
    let responses = received.split("HTTP/1.").skip(1);
    responses
        .map(|response| response.split_once("\r\n\r\n").expect("a head").1)
        .collect()
}

#[test]
fn the_body_is_framed_as_hyper_began_it_and_the_connection_continues() {
    let close = get("wait,z", "connection: TE, Close\r\n");
    let (last, two) = ("1\r\nz\r\n0\r\n\r\n", "1\r\na\r\n1\r\nb\r\n0\r\n\r\n");
    let table = [
        (close.clone() + &get("unanswered", ""), vec![last]),
        (get("a,wait,b", "") + &close, vec![two, last]),
        // An empty frame must not end the body.
        (get("wait,,wait,b,c", "") + &close, vec!["2\r\nbc\r\n0\r\n\r\n", last]),
        // More requests than hyper and the connection read ahead.
        (
            get("a,wait,b", &format!("padding: {}\r\n", "x".repeat(3000))).repeat(9) + &close,
            [vec![two; 9], vec![last]].concat(),
        ),
        (
            get("a,wait,b", "connection: keep-alive\r\n").replace("1.1", "1.0") + &close,
            vec!["ab"],
        ),
        (get("a,wait,b,wait,fail", "") + &close, vec!["1\r\na\r\n1\r\nb\r\n"]),
    ];
    run(async {
        let (addr, _) = server(Limits::default(), Shutdown::new()).await;
        for (requests, expected) in table {
            let mut stream = send(&addr, &requests).await;
            assert_eq!(bodies(&rest(&mut stream).await), expected, "{requests:.80}");
        }
    });
}

#[test]
fn bytes_that_exceed_the_buffers_arrive_in_order_before_and_after_the_wait() {
    run(async {
        let (addr, _) = server(Limits::default(), Shutdown::new()).await;
        let request = Request::get(format!("http://{addr}/waiting/8000000,60000,wait,1,8000000,3"));
        let request = request.body(Full::new(Bytes::new())).expect("a request");
        let response = Client::default().call(request, Duration::from_secs(60)).await;
        let expected = [8_000_000, 60_000, 1, 8_000_000, 3].map(counting).concat();
        assert!(response.expect("a response").body() == &expected);
    });
}

#[test]
fn a_waiting_body_detects_the_end_of_the_input_and_completes_before_a_shutdown() {
    run(async {
        let shutdown = Shutdown::new();
        let (addr, mut ends) = server(Limits::default(), shutdown.clone()).await;
        let requests = get("wait,!,input-end,b", "") + &get("unanswered", "");
        let mut stream = send(&addr, &requests).await;
        while stream.read_u8().await.expect("a response") != b'!' {}
        shutdown.begin();
        stream.shutdown().await.expect("an open connection");
        assert_eq!(rest(&mut stream).await, "\r\n1\r\nb\r\n0\r\n\r\n");
        assert_eq!(ends.recv().await, Some(true));
    });
}

#[test]
fn a_client_that_stops_reading_or_stays_idle_after_the_wait_is_disconnected() {
    run(async {
        let (addr, mut ends) = server(limits(), Shutdown::new()).await;
        for steps in ["wait,64000000", "wait,a"] {
            let _unread = send(&addr, &get(steps, "")).await;
            let ended = rt::timeout(Duration::from_secs(60), ends.recv()).await;
            assert_eq!(ended, Ok(Some(false)), "{steps}");
        }
    });
}
