//! The simulated network delivers data as TCP does, and each of its faults has its effect.

use std::io::ErrorKind;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use http::{Request, Response};
use http_body_util::{BodyExt, Full};
use hyper::service::service_fn;
use net::rt::{self, TcpListener, TcpStream};
use net::serve::{Client, Limits, Protocol, Shutdown, Sniffed, serve_connection, sniff};
use sim::engine::{Control, Down, Engine, Options};
use sim::net::{Link, Net, NetOptions};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::support::*;

mod faults;

fn two_hosts(seed: u64) -> (Engine, Net) {
    let engine = Engine::new(seed, Options::default());
    let net = Net::new(&engine, NetOptions::default());
    assert_eq!([engine.host("client"), engine.host("server")], [CLIENT, SERVER]);
    (engine, net)
}

/// Runs a test on the client's host, after the server has had time to listen.
fn run<F: Future<Output: Send + 'static> + Send + 'static>(
    seed: u64,
    server: impl Future<Output = ()> + Send + 'static,
    test: impl FnOnce(Control, Net) -> F,
) -> F::Output {
    let (mut engine, net) = two_hosts(seed);
    drop(engine.spawn_on(SERVER, "server", server));
    engine.run_for(millis(20)).expect("a run");
    let task = engine.spawn_on(CLIENT, "test", test(engine.control(), net));
    let ended = engine.run_until(task).unwrap_or_else(|halt| panic!("{halt}"));
    ended.expect("no panic")
}

/// The usual link with a change.
fn link(change: impl FnOnce(&mut Link)) -> Link {
    let mut link = Link::default();
    change(&mut link);
    link
}

#[test]
fn bytes_arrive_in_order_and_in_pieces_followed_by_the_end() {
    for seed in 0..50 {
        run(seed, serve(echo), |_, net| async move {
            let sent: Vec<u8> = (0..100_000_u32).map(|n| (n % 251) as u8).collect();
            let expected = sent.clone();
            let stream = connect().await;
            assert_eq!(stream.peer_addr().expect("an address").to_string(), address());
            let (mut reads, mut writes) = tokio::io::split(stream);
            let writing = rt::spawn("write", async move {
                writes.write_all(&sent).await.expect("an open connection");
                writes.shutdown().await.expect("an open connection");
                writes
            });
            let mut got = Vec::new();
            reads.read_to_end(&mut got).await.expect("an open connection");
            assert!(got == expected, "seed {seed}");
            drop((writing.await, reads));
            rt::sleep(secs(1)).await;
            assert_eq!(net.connection_count(), 0, "it is closed");
        });
    }
}

#[test]
fn the_same_seed_delivers_the_same_packets() {
    let test = |control: Control, _| async move {
        let mut stream = connect().await;
        for _ in 0..50 {
            round_trip(&mut stream, b"hello").await.expect("an open connection");
        }
        (control.hash(), control.now_ns())
    };
    let [first, again, other] = [1, 1, 2].map(|seed| run(seed, serve(echo), test));
    assert_eq!(first, again);
    assert_ne!(first, other);
}

#[test]
fn a_port_without_a_listener_refuses_and_a_used_one_is_taken() {
    run(1, async {}, |_, _| async {
        assert_eq!(error_kind(try_connect().await), Some(ErrorKind::ConnectionRefused));
        let _first = TcpListener::bind("10.0.0.1:80").await.expect("a free port");
        let taken = TcpListener::bind("0.0.0.0:80").await;
        assert_eq!(error_kind(taken), Some(ErrorKind::AddrInUse));
        let foreign = TcpListener::bind("10.0.0.2:80").await;
        assert_eq!(error_kind(foreign), Some(ErrorKind::AddrNotAvailable));
    });
}

#[test]
fn a_writer_waits_for_a_reader_that_does_not_read() {
    let silent = |stream| async move {
        std::future::pending::<()>().await;
        drop(stream);
    };
    run(2, serve(silent), |_, _| async {
        let (mut stream, mut written) = (connect().await, 0);
        while let Ok(taken) = rt::timeout(secs(5), stream.write(&[7; 10_000])).await {
            written += taken.expect("an open connection");
        }
        assert_eq!(written, 256 * 1024);
    });
}

#[test]
fn packets_have_the_latency_of_their_link() {
    run(3, serve(echo), |_, net| async move {
        let mut stream = connect().await;
        let (result, quick) = timed(round_trip(&mut stream, b"hello")).await;
        assert!(result.is_ok() && quick < millis(20), "{quick:?}");
        net.set_link(CLIENT, SERVER, link(|it| it.latency = millis(100)));
        let (result, slow) = timed(round_trip(&mut stream, b"hello")).await;
        assert!(result.is_ok() && slow > millis(200) && slow < millis(220), "{slow:?}");
    });
}

#[test]
fn a_link_with_limited_bandwidth_is_slow_for_many_bytes() {
    run(4, serve(echo), |_, net| async move {
        net.set_link_one_way(CLIENT, SERVER, link(|it| it.bandwidth = Some(100_000)));
        let mut stream = connect().await;
        let (result, took) = timed(round_trip(&mut stream, &[1; 50_000])).await;
        assert!(result.is_ok() && took > millis(500) && took < millis(600), "{took:?}");
    });
}

#[test]
fn a_delayed_accept_leaves_the_connection_open_until_then_or_the_heal() {
    run(5, serve(echo), |_, net| async move {
        net.accept_late(SERVER, millis(300));
        for expected in [millis(300)..secs(60), millis(0)..millis(50)] {
            let (mut stream, open) = timed(connect()).await;
            let (result, took) = timed(round_trip(&mut stream, b"word")).await;
            result.expect("an answer");
            assert!(open < millis(20), "{open:?}");
            assert!(expected.contains(&(open + took)), "{open:?} {took:?}");
            net.heal_all();
        }
    });
}

#[test]
fn a_delayed_connection_is_not_accepted_after_a_restart() {
    for how in [Down::Crash, Down::PowerLoss] {
        run(5, serve(echo), |control, net| async move {
            net.accept_late(SERVER, millis(300));
            let _stream = connect().await;
            control.kill(SERVER, how);
            control.boot(SERVER);
            let accepts = async { rt::timeout(secs(5), listen().await.accept()).await.is_ok() };
            assert_eq!(control.spawn_on(SERVER, "server", accepts).await, Ok(false), "{how:?}");
        });
    }
}

/// How long thirty round trips take over a link that changes once the connection is open.
fn round_trips(seed: u64, link: Link) -> std::io::Result<std::time::Duration> {
    run(seed, serve(echo), |_, net| async move {
        let mut stream = connect().await;
        net.set_link(CLIENT, SERVER, link);
        let began = rt::Instant::now();
        for n in 0..30_u8 {
            rt::timeout(secs(60), round_trip(&mut stream, &[n; 10])).await??;
        }
        Ok(began.elapsed())
    })
}

#[test]
fn a_lossy_link_is_slow_and_sometimes_fatal() {
    let (mut died, mut stalled) = (0, 0);
    for seed in 0..40 {
        match round_trips(seed, link(|it| it.loss = 0.3)) {
            Ok(took) => stalled += usize::from(took > secs(1)),
            Err(error) if matches!(error.kind(), ErrorKind::TimedOut | ErrorKind::ConnectionReset) => died += 1,
            Err(error) => panic!("{error}"),
        }
    }
    assert!(died > 0 && stalled > 10, "{died} died, {stalled} stalled");
}

#[test]
fn a_link_that_resets_breaks_a_message_in_the_middle() {
    let errors = (0..20).filter_map(|seed| error_kind(round_trips(seed, link(|it| it.reset = 0.02))));
    let is_broken = |kind: &ErrorKind| matches!(kind, ErrorKind::ConnectionReset | ErrorKind::UnexpectedEof);
    let broken = errors.filter(is_broken).count();
    assert!(broken > 5, "{broken}");
}
