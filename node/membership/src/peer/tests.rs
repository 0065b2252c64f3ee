//! Peers over loopback and in-memory pipes: the guarantees of calls, and the handling of foreign and faulty nodes.

mod slow_links;

use std::{
    io,
    sync::{
        Arc, Mutex,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use bytes::{BufMut, Bytes, BytesMut};
use futures_util::{
    FutureExt,
    future::{self, BoxFuture, join_all},
};
use net::{
    conn::Replayed,
    encryption::{Encryption, Remote},
    rng::RngSource,
    rt::{self, TcpListener, TcpStream},
};
use node_model::ids::{GroupId, MemberId, NodeId};
use proptest::prelude::*;
use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};

use super::{
    BULK, ConnectError, Handler, HandshakePolicy, HandshakeRefusal, MAGIC, Message, NotExecuted, PeerError,
    PeerErrorKind, PeerOptions, PeerState, Peers, Reply,
    frame::{FrameType, HEADER_BYTES},
    handshake::{self, Purpose, Welcome},
    link::Link,
};
use crate::identity::{Exclusion, Hello, LogFormats, UniqueId};

const LONG: Duration = Duration::from_secs(10);

/// Accepts all nodes whose cluster has the same name.
struct Open(Hello);

impl Open {
    fn new(node_id: u64, advertise: &str, cluster_name: &str) -> Arc<Open> {
        Arc::new(Open(Hello {
            member_id: MemberId(node_id),
            data: UniqueId(u128::from(node_id)),
            advertise: advertise.into(),
            cluster_name: cluster_name.into(),
            groups: 1,
            bootstrap_node_id: NodeId(1),
            bootstrap: None,
            formats: LogFormats::default(),
        }))
    }
}

impl HandshakePolicy for Open {
    fn hello(&self) -> Hello {
        self.0.clone()
    }

    fn admit<'a>(&'a self, theirs: &'a Hello, _settings: &'a [u8]) -> BoxFuture<'a, Result<(), HandshakeRefusal>> {
        let known = theirs.cluster_name == self.0.cluster_name;
        async move {
            if known {
                Ok(())
            } else {
                Err("of another cluster".to_owned().into())
            }
        }
        .boxed()
    }
}

const ECHO: u8 = 1;
const NOTE: u8 = 2;
const HANG: u8 = 3;
const REFUSE: u8 = 4;
const SLOW_ECHO: u8 = BULK;
const LONG_POLL: u8 = Message::Wait.kind();

#[derive(Default)]
struct TestHandler {
    noted: Mutex<Vec<Bytes>>,
    hanging: Arc<AtomicUsize>,
}

impl TestHandler {
    fn hanging(&self) -> usize {
        self.hanging.load(Ordering::SeqCst)
    }
}

/// Counts the futures that hang, until they are dropped.
struct Hanging(Arc<AtomicUsize>);

impl Drop for Hanging {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::SeqCst);
    }
}

impl Handler for TestHandler {
    fn handle(&self, from: MemberId, kind: u8, group: GroupId, payload: Bytes) -> Reply {
        match kind {
            ECHO => async move { Ok(vec![Bytes::from(format!("{from} {group} ")), payload]) }.boxed(),
            NOTE => {
                self.noted.lock().unwrap().push(payload);
                async { Ok(Vec::new()) }.boxed()
            }
            HANG | LONG_POLL => {
                self.hanging.fetch_add(1, Ordering::SeqCst);
                let hanging = Hanging(self.hanging.clone());
                async move {
                    let _hanging = hanging;
                    std::future::pending().await
                }
                .boxed()
            }
            SLOW_ECHO => async move {
                rt::sleep(Duration::from_millis(u64::from(group.0))).await;
                Ok(vec![payload])
            }
            .boxed(),
            _ => async { Err(NotExecuted("unknown request".into())) }.boxed(),
        }
    }
}

/// A node that has connections only.
struct TestNode {
    peers: Peers,
    address: String,
    handler: Arc<TestHandler>,
    accepting: rt::JoinHandle<()>,
}

impl TestNode {
    /// Calls node 2.
    async fn call(&self, kind: u8, parts: Vec<Bytes>) -> Result<Bytes, PeerError> {
        self.call_within(kind, parts, LONG).await
    }

    async fn call_within(&self, kind: u8, parts: Vec<Bytes>, deadline: Duration) -> Result<Bytes, PeerError> {
        self.peers.call(MemberId(2), kind, GroupId(0), parts, deadline).await
    }
}

impl Drop for TestNode {
    fn drop(&mut self) {
        self.accepting.abort();
        self.peers.shutdown();
    }
}

async fn listen(at: &str) -> TcpListener {
    TcpListener::bind(at).await.unwrap()
}

async fn start_node(cluster: &str, node_id: u64, at: &str, options: PeerOptions) -> TestNode {
    let listener = listen(at).await;
    let address = listener.local_addr().unwrap().to_string();
    let peers = Peers::start(
        Open::new(node_id, &address, cluster),
        options,
        &RngSource::from_seed(node_id),
    );
    let handler = Arc::new(TestHandler::default());
    let (accepted_peers, accepted_handler) = (peers.clone(), handler.clone());
    let accepting = rt::spawn("accept", async move {
        loop {
            let (mut io, _) = listener.accept().await.unwrap();
            io.set_nodelay(true).unwrap();
            let (peers, handler) = (accepted_peers.clone(), accepted_handler.clone());
            drop(rt::spawn("serve", async move {
                let mut magic = [0; 16];
                if io.read_exact(&mut magic).await.is_ok() && magic == MAGIC {
                    peers.serve(io, handler).await;
                }
            }));
        }
    });
    TestNode {
        peers,
        address,
        handler,
        accepting,
    }
}

fn quick() -> PeerOptions {
    let ms = Duration::from_millis;
    PeerOptions {
        ping_every: ms(50),
        handshake: ms(500),
        backoff_min: ms(5),
        backoff_max: ms(50),
        payload_bytes_max: 8 << 20,
        ..PeerOptions::default()
    }
}

async fn node(node_id: u64) -> TestNode {
    node_with(node_id, quick()).await
}

async fn node_with(node_id: u64, options: PeerOptions) -> TestNode {
    start_node("prod", node_id, "127.0.0.1:0", options).await
}

/// Two nodes, of which the first connects to the second.
async fn pair() -> (TestNode, TestNode) {
    pair_with(quick(), quick()).await
}

async fn pair_with(first: PeerOptions, second: PeerOptions) -> (TestNode, TestNode) {
    let (one, two) = (node_with(1, first).await, node_with(2, second).await);
    one.peers.set_address(MemberId(2), &two.address);
    (one, two)
}

/// Starts a call that is never answered, and waits until it has arrived.
async fn hanging_call(one: &TestNode, two: &TestNode) -> rt::JoinHandle<Result<Bytes, PeerError>> {
    let peers = one.peers.clone();
    let hanging = rt::spawn("call", async move {
        peers.call(MemberId(2), HANG, GroupId(0), text("x"), LONG).await
    });
    until("the call arrives", || two.handler.hanging() == 1).await;
    hanging
}

async fn until(what: &str, condition: impl Fn() -> bool) {
    for _ in 0..1000 {
        if condition() {
            return;
        }
        rt::sleep(Duration::from_millis(5)).await;
    }
    panic!("never: {what}");
}

fn run(test: impl Future<Output = ()>) {
    net_testkit::run(async {
        rt::timeout(Duration::from_secs(30), test)
            .await
            .expect("a test in time")
    });
}

fn state(node: &TestNode, of: u64) -> PeerState {
    node.peers
        .status()
        .into_iter()
        .find(|peer| peer.member_id == MemberId(of))
        .unwrap()
        .state
}

fn text(text: &str) -> Vec<Bytes> {
    vec![Bytes::copy_from_slice(text.as_bytes())]
}

#[test]
fn a_call_is_answered_and_its_handler_knows_the_caller() {
    run(async {
        let (one, two) = pair().await;
        let answer = one
            .peers
            .call(MemberId(2), ECHO, GroupId(7), text("hello"), LONG)
            .await
            .unwrap();
        assert_eq!(answer, "1 7 hello");
        // A node that is connected to learns the address of the other one, and connects back.
        until("node 2 knows node 1", || two.peers.known().contains_key(&MemberId(1))).await;
        assert_eq!(
            two.peers
                .call(MemberId(1), ECHO, GroupId(0), text("you"), LONG)
                .await
                .unwrap(),
            "2 0 you"
        );
        assert_eq!(two.peers.known()[&MemberId(1)], one.address);
    });
}

#[test]
fn the_status_shows_the_last_answer_and_the_round_trip_time_of_urgent_calls() {
    run(async {
        let (one, _two) = pair().await;
        let status = || one.peers.status().remove(0);
        assert_eq!((status().round_trip_us, status().last_answer_ms), (None, None));
        one.call(SLOW_ECHO, text("slow")).await.unwrap();
        assert_eq!(status().round_trip_us, None, "it may have waited for a disk");
        assert!(status().last_answer_ms.is_some());
        one.peers
            .call_urgent(MemberId(2), ECHO, GroupId(0), text("quick"), LONG)
            .await
            .unwrap();
        assert!(status().round_trip_us.is_some());
        until("the last answer grows old", || status().last_answer_ms > Some(5)).await;
    });
}

#[test]
fn calls_of_all_sizes_share_the_connection_and_are_answered_in_any_order() {
    run(async {
        let (one, _two) = pair().await;
        let calls = (0..600_u32).map(|at| {
            let peers = one.peers.clone();
            async move {
                let size = [0, 1, 255, 256, 257, 4096, 70_000, 300_000][at as usize % 8];
                let parts = vec![Bytes::from(vec![at as u8; size]), Bytes::from_static(b"end")];
                let kind = if at % 2 == 0 { ECHO } else { SLOW_ECHO };
                let answer = peers
                    .call(MemberId(2), kind, GroupId(at % 20), parts, LONG)
                    .await
                    .unwrap();
                assert!(answer.ends_with(b"end"));
                let body = &answer[answer.len() - 3 - size..answer.len() - 3];
                assert!(body.iter().all(|byte| *byte == at as u8));
            }
        });
        join_all(calls).await;
        let status = &one.peers.status()[0];
        assert_eq!((status.waiting, status.queued_bytes), (0, 0));
    });
}

#[test]
fn requests_of_a_class_reach_the_handler_in_order() {
    run(async {
        let (one, two) = pair().await;
        let notes: Vec<_> = (0..2000_u32).map(|at| Bytes::from(at.to_string())).collect();
        join_all(notes.iter().map(|note| one.call(NOTE, vec![note.clone()]))).await;
        assert_eq!(*two.handler.noted.lock().unwrap(), notes);
    });
}

#[test]
fn urgent_calls_are_sent_before_waiting_ones_and_keep_their_order() {
    run(async {
        let (one, two) = pair().await;
        let notes = ["entries", "heartbeat", "more entries", "another heartbeat"].map(Bytes::from);
        // They queue while the connection is being opened.
        let calls = notes.iter().map(|note| {
            let (peers, parts, is_heartbeat) = (&one.peers, vec![note.clone()], note.ends_with(b"heartbeat"));
            async move {
                if is_heartbeat {
                    peers.call_urgent(MemberId(2), NOTE, GroupId(0), parts, LONG).await
                } else {
                    peers.call(MemberId(2), NOTE, GroupId(0), parts, LONG).await
                }
            }
        });
        let answers = join_all(calls).await;
        assert!(answers.iter().all(Result::is_ok), "{answers:?}");
        let expected = ["heartbeat", "another heartbeat", "entries", "more entries"];
        assert_eq!(*two.handler.noted.lock().unwrap(), expected);
    });
}

#[test]
fn after_a_deadline_the_request_may_have_been_executed() {
    run(async {
        let (one, two) = pair().await;
        let error = one
            .call_within(HANG, text("x"), Duration::from_millis(200))
            .await
            .unwrap_err();
        assert_eq!((error.sent, error.kind), (true, PeerErrorKind::Deadline));
        assert_eq!(two.handler.hanging(), 1);
        assert_eq!(one.peers.status()[0].waiting, 0);
    });
}

#[test]
fn a_request_that_the_handler_refuses_was_not_executed() {
    run(async {
        let (one, _two) = pair().await;
        let error = one.call(REFUSE, text("x")).await.unwrap_err();
        assert_eq!(
            (error.sent, error.kind),
            (false, PeerErrorKind::NotExecuted("unknown request".into()))
        );
    });
}

#[test]
fn a_lost_connection_fails_its_calls_at_once_and_is_opened_again() {
    run(async {
        let (one, two) = pair().await;
        let hanging = hanging_call(&one, &two).await;
        let address = two.address.clone();
        let handler = two.handler.clone();
        drop(two);
        let error = hanging.await.unwrap().unwrap_err();
        assert!(error.sent && matches!(error.kind, PeerErrorKind::Lost(_)), "{error:?}");
        until("the handler's future is dropped", || handler.hanging() == 0).await;

        until("the loss is noticed", || state(&one, 2) == PeerState::Unreachable).await;
        let again = start_node("prod", 2, &address, quick()).await;
        until("it is connected again", || state(&one, 2) == PeerState::Connected).await;
        assert_eq!(one.call(ECHO, text("x")).await.unwrap(), "1 0 x");
        drop(again);
    });
}

#[test]
fn a_peer_that_moves_is_followed() {
    run(async {
        let (one, two) = pair().await;
        one.call(ECHO, text("x")).await.unwrap();
        drop(two);
        // At another port, which node 1 learns only from node 2 itself.
        let moved = node(2).await;
        moved.peers.set_address(MemberId(1), &one.address);
        until("node 1 connects to the new address", || {
            one.peers.known()[&MemberId(2)] == moved.address && state(&one, 2) == PeerState::Connected
        })
        .await;
    });
}

#[test]
fn nodes_of_other_clusters_are_refused_by_either_side_and_the_status_says_why() {
    run(async {
        let one = node(1).await;
        let other = start_node("test", 2, "127.0.0.1:0", quick()).await;
        one.peers.set_address(MemberId(2), &other.address);
        until("it is refused", || state(&one, 2) == PeerState::Unreachable).await;
        let error = one.call(ECHO, text("x")).await.unwrap_err();
        assert_eq!(
            (error.sent, error.kind),
            (false, PeerErrorKind::NotConnected("of another cluster".into()))
        );
        assert_eq!(one.peers.status()[0].reason.as_deref(), Some("of another cluster"));

        let four = node(4).await;
        one.peers.set_address(MemberId(3), &four.address);
        let reason = || one.peers.status()[1].reason.clone().unwrap_or_default();
        until("the wrong node answers", || reason().contains("but found node 4")).await;
        let error = one
            .peers
            .call(MemberId(9), ECHO, GroupId(0), text("x"), LONG)
            .await
            .unwrap_err();
        assert_eq!((error.sent, error.kind), (false, PeerErrorKind::NoAddress));
    });
}

#[test]
fn any_node_may_ask_for_a_hello() {
    run(async {
        let one = node(1).await;
        let other = start_node("test", 2, "127.0.0.1:0", quick()).await;
        let hello = one.peers.fetch_hello(&other.address).await.unwrap();
        assert_eq!(
            (hello.member_id, &hello.advertise, &*hello.cluster_name),
            (MemberId(2), &other.address, "test")
        );
        assert!(other.peers.known().is_empty());
        assert!(one.peers.fetch_hello("127.0.0.1:1").await.is_err());
    });
}

/// A listener that introduces itself as node 2 and then does what `then` says.
async fn faulty_peer<F>(then: impl FnOnce(handshake::FrameReader<TcpStream>) -> F + Send + 'static) -> String
where
    F: Future<Output = ()> + Send,
{
    welcoming_peer(None, then).await
}

/// The same with a refusal in its introduction.
async fn welcoming_peer<F>(
    refusal: Option<String>,
    then: impl FnOnce(handshake::FrameReader<TcpStream>) -> F + Send + 'static,
) -> String
where
    F: Future<Output = ()> + Send,
{
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    drop(rt::spawn("faulty peer", async move {
        let (mut io, _) = listener.accept().await.unwrap();
        io.read_exact(&mut [0; 16]).await.unwrap();
        let mut frames = handshake::frames(io);
        handshake::read_hello(&mut frames).await.unwrap();
        let welcome = Welcome {
            hello: Open::new(2, "faulty:1", "prod").hello(),
            refusal,
        };
        handshake::send_welcome(&mut frames, &welcome, &[]).await.unwrap();
        then(frames).await;
    }));
    address
}

/// Node 1, connected to a peer that neither reads nor writes after its introduction.
async fn node_with_silent_peer(options: PeerOptions) -> TestNode {
    let address = faulty_peer(|frames| async move {
        let _frames = frames;
        std::future::pending().await
    })
    .await;
    let one = node_with(1, options).await;
    one.peers.set_address(MemberId(2), &address);
    until("connected", || state(&one, 2) == PeerState::Connected).await;
    one
}

#[test]
fn a_peer_that_does_not_read_holds_no_more_memory_than_the_bound() {
    run(async {
        // Without pings, so that only the bound ends the test.
        let options = PeerOptions {
            queue_bytes_max: 1 << 20,
            ping_every: LONG,
            ..quick()
        };
        let one = node_with_silent_peer(options).await;
        let body = Bytes::from(vec![0; 100_000]);
        // Slowly enough for the socket to take what it can, and enough to fill all buffers of the operating system.
        let mut calls = Vec::new();
        for _ in 0..200 {
            let (peers, body) = (one.peers.clone(), body.clone());
            let call = async move {
                peers
                    .call(MemberId(2), NOTE, GroupId(0), vec![body], Duration::from_secs(2))
                    .await
                    .unwrap_err()
            };
            calls.push(rt::spawn("call", call));
            rt::sleep(Duration::from_millis(2)).await;
        }
        let queued = one.peers.status()[0].queued_bytes;
        assert!((900_000..=1 << 20).contains(&queued), "{queued}");
        let errors: Vec<_> = join_all(calls).await.into_iter().map(Result::unwrap).collect();
        let count = |sent: bool, kind: &PeerErrorKind| {
            let matching = errors.iter().filter(|error| error.sent == sent && error.kind == *kind);
            matching.count()
        };
        let overloaded = count(false, &PeerErrorKind::Overloaded);
        let unsent = count(false, &PeerErrorKind::Deadline);
        let sent = count(true, &PeerErrorKind::Deadline);
        assert!(overloaded > 0 && unsent > 0 && sent > 0, "{overloaded} {unsent} {sent}");
        assert_eq!(overloaded + unsent + sent, 200);
        assert_eq!(
            (one.peers.status()[0].queued_bytes, one.peers.status()[0].waiting),
            (0, 0)
        );
    });
}

#[test]
fn a_connection_to_a_silent_peer_is_given_up() {
    run(async {
        let one = node_with_silent_peer(quick()).await;
        let error = one.call(ECHO, text("x")).await.unwrap_err();
        assert_eq!(
            (error.sent, error.kind),
            (true, PeerErrorKind::Lost("keepalive timed out".into()))
        );
    });
}

#[test]
fn an_idle_connection_stays_open() {
    run(async {
        let (one, two) = pair().await;
        until("both ways", || {
            two.peers.status().iter().any(|peer| peer.state == PeerState::Connected)
        })
        .await;
        until("connected", || state(&one, 2) == PeerState::Connected).await;
        rt::sleep(quick().ping_every * 20).await;
        assert_eq!(one.call(ECHO, text("x")).await.unwrap(), "1 0 x");
        assert!(one.peers.status()[0].calls_us);
    });
}

#[test]
fn invalid_answers_end_the_connection() {
    run(async {
        for invalid in [
            &b"\xff\xff\xff\xff"[..],
            b"\0\0\0\x01\x01",
            b"\0\0\0\x0e\x01abcdefghijklm",
            b"\0\0\0\x0e\x09abcdefghijklm",
        ] {
            let address = faulty_peer(move |mut frames| async move {
                frames.get_mut().write_all(invalid).await.unwrap();
                std::future::pending().await
            })
            .await;
            let options = PeerOptions {
                ping_every: LONG,
                ..quick()
            };
            let one = node_with(1, options).await;
            one.peers.set_address(MemberId(2), &address);
            until("given up", || one.peers.status()[0].reason.is_some()).await;
        }
    });
}

#[test]
fn too_many_requests_of_one_peer_are_refused() {
    run(async {
        let options = PeerOptions {
            serving_calls_max: 3,
            ..quick()
        };
        let (one, _two) = pair_with(quick(), options).await;
        let wait = Duration::from_millis(300);
        let answers = join_all((0..5).map(|_| one.call_within(HANG, text("x"), wait))).await;
        let undone = answers
            .iter()
            .filter(|answer| !answer.as_ref().unwrap_err().sent)
            .count();
        assert_eq!(undone, 2, "{answers:?}");
        // Bulk requests have bounds of their own.
        assert_eq!(one.call(SLOW_ECHO, text("x")).await.unwrap(), "x");
    });
}

#[test]
fn short_requests_are_served_while_long_ones_reach_their_bound() {
    run(async {
        let serving_bytes_max = 5000;
        let options = PeerOptions {
            serving_bytes_max,
            ..quick()
        };
        let (one, two) = pair_with(quick(), options).await;
        let long = || vec![Bytes::from(vec![0; 2 * serving_bytes_max])];
        // A single request that exceeds the bound is served.
        let hangs = one.call_within(HANG, long(), Duration::from_millis(500));
        let others = async {
            until("the long request is running", || two.handler.hanging() == 1).await;
            let refused = one.call(ECHO, long()).await.unwrap_err();
            assert!(!refused.sent, "{refused}");
            assert_eq!(one.call(ECHO, text("heartbeat")).await.unwrap(), "1 0 heartbeat");
        };
        let (hung, ()) = futures_util::future::join(hangs, others).await;
        assert_eq!(hung.unwrap_err().kind, PeerErrorKind::Deadline);
    });
}

#[test]
fn calls_beyond_the_bound_are_not_sent() {
    run(async {
        let options = PeerOptions {
            calls_max: 3,
            ..quick()
        };
        let (one, _two) = pair_with(options, quick()).await;
        let wait = Duration::from_millis(300);
        let answers = join_all((0..5).map(|_| one.call_within(HANG, text("x"), wait))).await;
        let overloaded = answers
            .iter()
            .filter(|answer| answer.as_ref().unwrap_err().kind == PeerErrorKind::Overloaded)
            .count();
        assert_eq!(overloaded, 2);
        let error = one.call(ECHO, vec![Bytes::from(vec![0; 9 << 20])]).await.unwrap_err();
        assert_eq!((error.sent, error.kind), (false, PeerErrorKind::TooLarge(9 << 20)));
    });
}

#[test]
fn long_polls_have_their_own_bound_and_crowd_out_nothing() {
    run(async {
        let options = |long_polls_max| PeerOptions {
            calls_max: 2,
            serving_calls_max: 2,
            long_polls_max,
            ..quick()
        };
        let (one, two) = pair_with(options(6), options(5)).await;
        let call = |kind, wait| one.call_within(kind, text("x"), wait);
        let polls = join_all((0..7).map(|_| call(LONG_POLL, Duration::from_millis(500))));
        let others = async {
            until("five are held", || two.handler.hanging() == 5).await;
            assert_eq!(call(ECHO, LONG).await.unwrap(), "1 0 x");
            assert_eq!(call(SLOW_ECHO, LONG).await.unwrap(), "x");
        };
        let (mut polls, ()) = futures_util::future::join(polls, others).await;
        assert_eq!(polls.pop().unwrap().unwrap_err().kind, PeerErrorKind::Overloaded);
        assert!(polls.pop().unwrap().unwrap_err().is_rejection());
    });
}

#[test]
fn a_new_connection_of_a_peer_ends_its_earlier_one() {
    run(async {
        let two = node(2).await;
        let twin = || async {
            let policy = Open::new(1, "127.0.0.1:1", "prod");
            handshake::connect(&*policy, &two.address, Purpose::Connect, &PeerOptions::default())
                .await
                .unwrap()
                .0
        };
        let mut first = twin().await;
        let _second = twin().await;
        assert_eq!(
            rt::timeout(LONG, first.get_mut().read(&mut [0; 8]))
                .await
                .unwrap()
                .unwrap_or(0),
            0
        );
    });
}

#[test]
fn a_shutdown_ends_all_connections_at_once() {
    run(async {
        let (one, two) = pair().await;
        let hanging = hanging_call(&one, &two).await;
        one.peers.shutdown();
        let error = hanging.await.unwrap().unwrap_err();
        assert_eq!((error.sent, error.kind), (true, PeerErrorKind::Closed));
        let error = one.call(ECHO, text("x")).await.unwrap_err();
        assert_eq!((error.sent, error.kind), (false, PeerErrorKind::Closed));
        until("the other side sees it", || two.handler.hanging() == 0).await;
        assert!(one.peers.known().is_empty());
    });
}

/// Serves bytes from a pipe that then ends.
async fn serve_bytes(bytes: &[u8]) -> Vec<u8> {
    let peers = Peers::start(Open::new(1, "a:1", "prod"), quick(), &RngSource::from_seed(1));
    serve_bytes_on(&peers, bytes).await
}

async fn serve_bytes_on(peers: &Peers, bytes: &[u8]) -> Vec<u8> {
    let (near, mut far) = duplex(1 << 16);
    let serving = peers.serve(near, Arc::new(TestHandler::default()));
    let sending = async {
        drop(far.write_all(bytes).await);
        drop(far.shutdown().await);
        let mut said = Vec::new();
        drop(far.read_to_end(&mut said).await);
        said
    };
    future::join(serving, sending).await.1
}

fn opening() -> BytesMut {
    let hello = postcard::to_vec(&Open::new(2, "127.0.0.1:1", "prod").0).unwrap();
    let mut bytes = BytesMut::new();
    bytes.put_u32(2 + u32::try_from(hello.len()).unwrap());
    bytes.put_slice(&[1, Purpose::Connect as u8]);
    bytes.put_slice(&hello);
    bytes
}

#[test]
fn a_response_frame_ends_an_accepted_connection() {
    for (frame_type, served) in [
        (FrameType::Ping, 1),
        (FrameType::Answer, 0),
        (FrameType::Refusal, 0),
        (FrameType::Pong, 0),
    ] {
        let mut bytes = opening();
        for frame_type in [frame_type, FrameType::Request] {
            bytes.put_u32(HEADER_BYTES as u32);
            bytes.put_slice(&[frame_type as u8, NOTE]);
            bytes.put_bytes(0, HEADER_BYTES - 2);
        }
        run(async {
            let (one, (near, mut far)) = (node(1).await, duplex(1 << 16));
            far.write_all(&bytes).await.unwrap();
            far.shutdown().await.unwrap();
            one.peers.serve(near, one.handler.clone()).await;
            assert_eq!(one.handler.noted.lock().unwrap().len(), served, "after {frame_type:?}");
        });
    }
}

#[test]
fn a_peer_that_is_removed_while_it_is_admitted_gets_no_link() {
    /// Admits every node, and then reports this about it.
    struct Admitting(Option<Exclusion>);

    impl HandshakePolicy for Admitting {
        fn hello(&self) -> Hello {
            Open::new(1, "a:1", "prod").hello()
        }

        fn admit<'a>(&'a self, _: &'a Hello, _: &'a [u8]) -> BoxFuture<'a, Result<(), HandshakeRefusal>> {
            future::ok(()).boxed()
        }

        fn exclusion(&self, _: &Hello) -> Option<Exclusion> {
            self.0
        }
    }

    for (exclusion, links) in [(None, 1), (Some(Exclusion::HasLeft), 0)] {
        run(async {
            let peers = Peers::start(Arc::new(Admitting(exclusion)), quick(), &RngSource::from_seed(1));
            serve_bytes_on(&peers, &opening()).await;
            assert_eq!(peers.known().len(), links);
        });
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 200, ..ProptestConfig::default() })]

    #[test]
    fn random_bytes_instead_of_a_hello_end_the_connection(random in prop::collection::vec(any::<u8>(), 0..300)) {
        run(async { assert!(serve_bytes(&random).await.is_empty()) });
    }

    #[test]
    fn random_bytes_after_a_hello_end_the_connection(
        random in prop::collection::vec(any::<u8>(), 0..300),
        cut in 0..1000usize,
        frames: bool,
    ) {
        let mut bytes = opening();
        if frames {
            // With valid lengths, so that the headers are random.
            for piece in random.chunks(15) {
                bytes.put_u32(u32::try_from(piece.len()).unwrap());
                bytes.put_slice(piece);
            }
        } else {
            bytes.put_slice(&random);
        }
        let length = bytes.len().min(cut);
        run(async { drop(serve_bytes(&bytes[..length]).await) });
    }
}

#[test]
fn another_version_of_the_protocol_is_reported() {
    run(async {
        let mut bytes = opening();
        bytes[4] = 9;
        assert!(serve_bytes(&bytes).await.is_empty());
        let mut frames = handshake::frames(&bytes[..]);
        let error = handshake::read_hello(&mut frames).await.unwrap_err();
        assert_eq!(
            error.to_string(),
            "the peer uses version 9 of the peer protocol, but this node uses version 1"
        );
    });
}

#[test]
fn the_formats_and_the_extension_follow_the_hello() {
    run(async {
        let bytes = opening();
        let mut frames = handshake::frames(&bytes[..]);
        let (_, old, shared_settings) = handshake::read_hello(&mut frames).await.unwrap();
        assert_eq!((old.formats, shared_settings.len()), (LogFormats::default(), 0));

        let formats = LogFormats {
            supported: 4,
            agreed: 3,
        };
        let hello = Hello { formats, ..old };
        let (near, far) = tokio::io::duplex(4096);
        let (mut near, mut far) = (handshake::frames(near), handshake::frames(far));
        handshake::send_hello(&mut near, Purpose::Identify, &hello, b"{}")
            .await
            .unwrap();
        far.get_mut().read_exact(&mut [0; 16]).await.unwrap();
        assert_eq!(
            handshake::read_hello(&mut far).await.unwrap(),
            (Purpose::Identify, hello.clone(), Bytes::from_static(b"{}"))
        );
        let refusal = Some("because".to_owned());
        let welcome = Welcome { hello, refusal };
        // Settings that do not fit are left out, and the rest is read.
        for (shared_settings, arrives) in [(vec![7; 100], true), (vec![7; 64 << 10], false)] {
            handshake::send_welcome(&mut far, &welcome, &shared_settings)
                .await
                .unwrap();
            let (received, received_settings) = handshake::read_welcome(&mut near).await.unwrap();
            assert_eq!((&received.hello, &received.refusal), (&welcome.hello, &welcome.refusal));
            assert_eq!(received_settings, if arrives { shared_settings } else { Vec::new() });
        }
    });
}

#[test]
fn an_empty_hello_and_an_unknown_purpose_are_malformed() {
    let mut unknown = opening();
    unknown[5] = 9;
    for (bytes, expected) in [(&[0; 4][..], "empty"), (&unknown, "unknown purpose")] {
        run(async {
            assert!(serve_bytes(bytes).await.is_empty());
            let error = handshake::read_hello(&mut handshake::frames(bytes)).await.unwrap_err();
            assert_eq!(error.to_string(), format!("malformed handshake: {expected}"));
        });
    }
}

#[test]
fn a_refused_request_for_a_hello_fails_with_the_reason() {
    run(async {
        let address = welcoming_peer(Some("because".into()), async |_| {}).await;
        let fetched = node(1).await.peers.fetch_hello(&address).await;
        assert!(
            matches!(&fetched, Err(ConnectError::Rejected(reason)) if reason == "because"),
            "{fetched:?}"
        );
    });
}

#[test]
fn a_tls_handshake_that_stalls_times_out_without_a_fallback_to_plaintext() {
    #[derive(Debug)]
    struct Stalling;

    impl Encryption for Stalling {
        fn allows_plain_clients(&self) -> bool {
            true
        }

        fn allows_plain_nodes(&self) -> bool {
            true
        }

        fn expires_ms(&self) -> Option<u64> {
            None
        }

        fn accept(&self, _: Replayed<TcpStream>) -> BoxFuture<'_, io::Result<(TcpStream, Remote)>> {
            future::pending().boxed()
        }

        fn connect<'a>(&'a self, _: &'a str, _: TcpStream) -> BoxFuture<'a, io::Result<TcpStream>> {
            future::pending().boxed()
        }
    }

    run(async {
        let options = PeerOptions {
            encryption: Some(Arc::new(Stalling)),
            ..quick()
        };
        let (one, two) = (node_with(1, options).await, node(2).await);
        let fetched = one.peers.fetch_hello(&two.address).await;
        assert!(matches!(fetched, Err(ConnectError::TlsTimeout)), "{fetched:?}");
    });
}

#[test]
fn an_accepted_connection_is_closed_if_its_peer_falls_silent() {
    run(async {
        let (one, (near, mut far)) = (node(1).await, duplex(1 << 16));
        far.write_all(&opening()).await.unwrap();
        one.peers.serve(near, one.handler.clone()).await;
        let (welcome, _) = handshake::read_welcome(&mut handshake::frames(far)).await.unwrap();
        assert_eq!(welcome.refusal, None);
    });
}

#[test]
fn a_call_on_a_link_that_was_closed_after_its_lookup_is_not_sent() {
    run(async {
        let link = Link::new(MemberId(2), "b:1".into(), quick(), Open::new(1, "a:1", "prod"));
        link.close();
        let error = link.call(ECHO, GroupId(0), text("x"), LONG, false).await.unwrap_err();
        assert_eq!((error.sent, error.kind), (false, PeerErrorKind::Closed));
    });
}
