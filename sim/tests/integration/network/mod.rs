//! The simulated network delivers data as TCP does, and each of its faults has its effect.

use std::io::ErrorKind;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use http::{Request, Response};
use http_body_util::{BodyExt, Full};
use hyper::service::service_fn;
use net::rt::{self, Instant, TcpListener, TcpStream};
use net::serve::{Client, ClientOptions, Limits, Protocol, Shutdown, Sniffed, serve_connection, sniff};
use sim::engine::{Control, Down, Engine, HostId, Options};
use sim::net::{Link, Net, NetOptions};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

mod faults;

const PORT: u16 = 4437;

struct Environment {
    engine: Engine,
    net: Net,
    a: HostId,
    b: HostId,
}

fn two_hosts(seed: u64) -> Environment {
    let engine = Engine::new(seed, Options::default());
    let net = Net::new(&engine, NetOptions::default());
    let (a, b) = (engine.host("a"), engine.host("b"));
    Environment { engine, net, a, b }
}

fn millis(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

fn secs(s: u64) -> Duration {
    Duration::from_secs(s)
}

fn address(host: HostId) -> String {
    Net::addr(host, PORT).to_string()
}

/// A server that sends back what it gets, until the other side shuts down.
fn echo(control: &Control, host: HostId) {
    let serve = async {
        let listener = TcpListener::bind("0.0.0.0:4437").await.expect("a free port");
        loop {
            let (mut stream, _) = listener.accept().await.expect("a listener");
            drop(rt::spawn("echo", async move {
                let mut buf = vec![0; 4 * 1024];
                loop {
                    match stream.read(&mut buf).await {
                        Ok(0) | Err(_) => break,
                        Ok(read) => {
                            if stream.write_all(&buf[..read]).await.is_err() {
                                break;
                            }
                        }
                    }
                }
                let _ = stream.shutdown().await;
            }));
        }
    };
    drop(control.spawn_on(host, "echo server", serve));
}

impl Environment {
    /// Runs a future on host a, after servers have had time to listen.
    fn on_a<T: Send + 'static>(&mut self, future: impl Future<Output = T> + Send + 'static) -> T {
        self.engine.run_for(millis(20)).expect("a run");
        let task = self.engine.spawn_on(self.a, "test", future);
        self.engine
            .run_until(task)
            .unwrap_or_else(|halt| panic!("{halt}"))
            .expect("no panic")
    }

    fn handles(&self) -> (Control, Net, HostId, HostId) {
        (self.engine.control(), self.net.clone(), self.a, self.b)
    }
}

async fn round_trip(stream: &mut TcpStream, word: &[u8]) -> std::io::Result<Vec<u8>> {
    stream.write_all(word).await?;
    let mut answer = vec![0; word.len()];
    stream.read_exact(&mut answer).await?;
    Ok(answer)
}

#[test]
fn bytes_arrive_in_order_and_in_pieces_followed_by_the_end() {
    for seed in 0..50 {
        let mut two_hosts = two_hosts(seed);
        echo(&two_hosts.engine, two_hosts.b);
        let to = address(two_hosts.b);
        let sent: Vec<u8> = (0..100_000_u32).map(|n| (n % 251) as u8).collect();
        let expected = sent.clone();
        let got = two_hosts.on_a(async move {
            let stream = TcpStream::connect(&to).await.expect("a connection");
            assert_eq!(stream.peer_addr().expect("an address").to_string(), to);
            let (mut reads, mut writes) = tokio::io::split(stream);
            let writing = rt::spawn("write", async move {
                writes.write_all(&sent).await.expect("an open connection");
                writes.shutdown().await.expect("an open connection");
                writes
            });
            let mut got = Vec::new();
            reads.read_to_end(&mut got).await.expect("an open connection");
            drop(writing.await);
            got
        });
        assert!(got == expected, "seed {seed}");
        two_hosts.engine.run_for(secs(1)).expect("a run");
        assert_eq!(two_hosts.net.connection_count(), 0, "it is closed");
    }
}

#[test]
fn the_same_seed_delivers_the_same_packets() {
    let run = |seed| {
        let mut two_hosts = two_hosts(seed);
        echo(&two_hosts.engine, two_hosts.b);
        let to = address(two_hosts.b);
        two_hosts.on_a(async move {
            let mut stream = TcpStream::connect(&to).await.expect("a connection");
            for _ in 0..50 {
                round_trip(&mut stream, b"hello").await.expect("an open connection");
            }
        });
        (two_hosts.engine.hash(), two_hosts.engine.now_ns())
    };
    assert_eq!(run(1), run(1));
    assert_ne!(run(1), run(2));
}

#[test]
fn a_port_without_a_listener_refuses_and_a_used_one_is_taken() {
    let mut two_hosts = two_hosts(1);
    let to = address(two_hosts.b);
    let (refused, taken, foreign) = two_hosts.on_a(async move {
        let refused = TcpStream::connect(&to).await.err().map(|error| error.kind());
        let _first = TcpListener::bind("10.0.0.1:80").await.expect("a free port");
        let taken = TcpListener::bind("0.0.0.0:80").await.err().map(|error| error.kind());
        let foreign = TcpListener::bind("10.0.0.2:80").await.err().map(|error| error.kind());
        (refused, taken, foreign)
    });
    assert_eq!(refused, Some(ErrorKind::ConnectionRefused));
    assert_eq!(taken, Some(ErrorKind::AddrInUse));
    assert_eq!(foreign, Some(ErrorKind::AddrNotAvailable));
}

#[test]
fn a_writer_waits_for_a_reader_that_does_not_read() {
    let mut two_hosts = two_hosts(2);
    let control = two_hosts.engine.control();
    drop(control.spawn_on(two_hosts.b, "silent server", async {
        let listener = TcpListener::bind("0.0.0.0:4437").await.expect("a free port");
        let held = listener.accept().await;
        std::future::pending::<()>().await;
        drop(held);
    }));
    let to = address(two_hosts.b);
    let written = Arc::new(AtomicUsize::new(0));
    let counted = Arc::clone(&written);
    two_hosts.on_a(async move {
        let mut stream = TcpStream::connect(&to).await.expect("a connection");
        let flood = async {
            loop {
                let taken = stream.write(&[7; 10_000]).await.expect("an open connection");
                counted.fetch_add(taken, Ordering::Relaxed);
            }
        };
        assert!(rt::timeout(secs(5), flood).await.is_err());
    });
    assert_eq!(written.load(Ordering::Relaxed), 256 * 1024);
}

#[test]
fn packets_have_the_latency_of_their_link() {
    let mut two_hosts = two_hosts(3);
    echo(&two_hosts.engine, two_hosts.b);
    let (_, net, a, b) = two_hosts.handles();
    let to = address(two_hosts.b);
    let (quick, slow) = two_hosts.on_a(async move {
        let mut stream = TcpStream::connect(&to).await.expect("a connection");
        let began = Instant::now();
        round_trip(&mut stream, b"hello").await.expect("an open connection");
        let quick = began.elapsed();
        net.set_link(
            a,
            b,
            Link {
                latency: millis(100),
                ..Link::default()
            },
        );
        let began = Instant::now();
        round_trip(&mut stream, b"hello").await.expect("an open connection");
        (quick, began.elapsed())
    });
    assert!(quick < millis(20), "{quick:?}");
    assert!(slow > millis(200) && slow < millis(220), "{slow:?}");
}

#[test]
fn a_link_with_limited_bandwidth_is_slow_for_many_bytes() {
    let mut two_hosts = two_hosts(4);
    echo(&two_hosts.engine, two_hosts.b);
    let (_, net, a, b) = two_hosts.handles();
    net.set_link_one_way(
        a,
        b,
        Link {
            bandwidth: Some(100_000),
            ..Link::default()
        },
    );
    let to = address(two_hosts.b);
    let took = two_hosts.on_a(async move {
        let mut stream = TcpStream::connect(&to).await.expect("a connection");
        let began = Instant::now();
        round_trip(&mut stream, &[1; 50_000]).await.expect("an open connection");
        began.elapsed()
    });
    assert!(took > millis(500) && took < millis(600), "{took:?}");
}

#[test]
fn a_delayed_accept_leaves_the_connection_open_until_then_or_the_heal() {
    let mut two_hosts = two_hosts(5);
    echo(&two_hosts.engine, two_hosts.b);
    let (_, net, _, b) = two_hosts.handles();
    let to = address(two_hosts.b);
    let times = two_hosts.on_a(async move {
        let mut times = Vec::new();
        for is_late in [true, false] {
            if is_late {
                net.accept_late(b, millis(300));
            } else {
                net.heal_all();
            }
            let began = Instant::now();
            let mut stream = TcpStream::connect(&to).await.expect("a connection");
            let open = began.elapsed();
            assert_eq!(round_trip(&mut stream, b"word").await.expect("an answer"), b"word");
            times.push((open, began.elapsed()));
        }
        times
    });
    let [(late_open, late), (open, usual)] = times[..] else {
        panic!("{times:?}")
    };
    assert!(late_open < millis(20) && late >= millis(300), "{times:?}");
    assert!(open < millis(20) && usual < millis(50), "{times:?}");
}

#[test]
fn a_delayed_connection_is_not_accepted_after_a_restart() {
    for how in [Down::Crash, Down::PowerLoss] {
        let mut two_hosts = two_hosts(5);
        echo(&two_hosts.engine, two_hosts.b);
        let (control, net, _, b) = two_hosts.handles();
        let to = address(b);
        two_hosts.on_a(async move {
            net.accept_late(b, millis(300));
            let _stream = TcpStream::connect(&to).await.expect("a connection");
            control.kill(b, how);
            control.boot(b);
            let accepts = control.spawn_on(b, "server", async {
                let listener = TcpListener::bind("0.0.0.0:4437").await.expect("a free port");
                rt::timeout(secs(5), listener.accept()).await.is_ok()
            });
            assert!(!accepts.await.expect("no panic"), "{how:?}");
        });
    }
}

#[test]
fn a_lossy_link_is_slow_and_sometimes_fatal() {
    let mut died = 0;
    let mut stalled = 0;
    for seed in 0..40 {
        let mut two_hosts = two_hosts(seed);
        echo(&two_hosts.engine, two_hosts.b);
        let (_, net, a, b) = two_hosts.handles();
        let to = address(two_hosts.b);
        let ended = two_hosts.on_a(async move {
            let mut stream = TcpStream::connect(&to).await.expect("a connection");
            net.set_link(
                a,
                b,
                Link {
                    loss: 0.3,
                    ..Link::default()
                },
            );
            let began = Instant::now();
            for n in 0..30_u8 {
                let answer = rt::timeout(secs(60), round_trip(&mut stream, &[n; 10])).await??;
                assert_eq!(answer, [n; 10], "order is kept");
            }
            Ok::<_, std::io::Error>(began.elapsed())
        });
        match ended {
            Ok(took) if took > secs(1) => stalled += 1,
            Ok(_) => {}
            Err(error) => {
                assert!(
                    matches!(error.kind(), ErrorKind::TimedOut | ErrorKind::ConnectionReset),
                    "{error}"
                );
                died += 1;
            }
        }
    }
    assert!(died > 0 && stalled > 10, "{died} died, {stalled} stalled");
}

#[test]
fn a_link_that_resets_breaks_a_message_in_the_middle() {
    let mut broken = 0;
    for seed in 0..20 {
        let mut two_hosts = two_hosts(seed);
        echo(&two_hosts.engine, two_hosts.b);
        let (_, net, a, b) = two_hosts.handles();
        let to = address(two_hosts.b);
        let ended = two_hosts.on_a(async move {
            let mut stream = TcpStream::connect(&to).await.expect("a connection");
            net.set_link(
                a,
                b,
                Link {
                    reset: 0.02,
                    ..Link::default()
                },
            );
            for _ in 0..30 {
                round_trip(&mut stream, &[1; 10]).await?;
            }
            Ok::<_, std::io::Error>(())
        });
        broken += usize::from(
            ended.is_err_and(|error| matches!(error.kind(), ErrorKind::ConnectionReset | ErrorKind::UnexpectedEof)),
        );
    }
    assert!(broken > 5, "{broken}");
}
