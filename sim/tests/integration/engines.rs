//! The adapter for other engines: hosts that go down, freeze and restart, and what their peers notice. Each test runs
//! with turmoil and with madsim.

use std::io::ErrorKind;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use net::rt::{self, Instant, TcpListener, TcpStream};
use sim::cluster::links::Links;
use sim::engine::{Down, Halt, HaltReason, HostId};
use sim::environment::EngineHandle;
use sim::net::{Link, Net};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

const PORT: u16 = 80;

/// What all engines provide.
trait Environment: Sized {
    /// Whether packets lost on a cut link are retransmitted when it heals.
    const RETRANSMITS: bool;
    fn new(seed: u64) -> Self;
    fn handle(&self) -> EngineHandle;
    fn links(&self) -> Arc<dyn Links>;
    fn run_until(&mut self, future: impl Future<Output = ()> + Send + 'static) -> Result<(), Halt>;
}

macro_rules! over {
    ($engine:ident, sends_again: $sends_again:literal, $($test:ident)*) => {
        impl Environment for sim::$engine::Engine {
            const RETRANSMITS: bool = $sends_again;

            fn new(seed: u64) -> Self {
                Self::new(seed, Link::default())
            }

            fn handle(&self) -> EngineHandle {
                self.handle()
            }

            fn links(&self) -> Arc<dyn Links> {
                self.links()
            }

            fn run_until(&mut self, future: impl Future<Output = ()> + Send + 'static) -> Result<(), Halt> {
                self.run_until(future)
            }
        }

        mod $engine {
            $(#[test]
            fn $test() {
                super::$test::<sim::$engine::Engine>();
            })*
        }
    };
}

macro_rules! contract {
    ($($test:ident)*) => {
        over!(turmoil, sends_again: false, $($test)*);
        #[cfg(madsim)]
        over!(madsim, sends_again: true, $($test)*);
    };
}

contract! {
    a_killed_host_stops_and_comes_back_without_tasks
    a_frozen_host_stops_and_goes_on
    a_connection_over_a_cut_link_is_silent_until_the_heal
    peers_learn_of_a_crash_but_not_of_a_power_loss
    clocks_drift_as_set_and_timers_follow_them
    a_panic_ends_the_run_with_its_host_and_task
}

/// A simulation with two hosts.
fn two_hosts<W: Environment>(seed: u64) -> (W, EngineHandle, Arc<dyn Links>, [HostId; 2]) {
    let engine = W::new(seed);
    let (handle, wires) = (engine.handle(), engine.links());
    let hosts = [handle.host("a".into()), handle.host("b".into())];
    (engine, handle, wires, hosts)
}

fn ms(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

/// Sends back what it receives, on all connections.
fn echo(handle: &EngineHandle, host: HostId) {
    let serve = async move {
        let listener = TcpListener::bind(&Net::addr(host, PORT).to_string()).await;
        let listener = listener.expect("the port is free");
        loop {
            let (mut stream, _) = listener.accept().await.expect("a connection");
            drop(rt::spawn("echo", async move {
                let mut buf = [0; 64];
                while let Ok(read @ 1..) = stream.read(&mut buf).await {
                    if stream.write_all(&buf[..read]).await.is_err() {
                        return;
                    }
                }
            }));
        }
    };
    drop(handle.spawn_on(host, "server", serve));
}

async fn connect(to: HostId) -> TcpStream {
    let connected = TcpStream::connect(&Net::addr(to, PORT).to_string()).await;
    connected.expect("a listener")
}

/// Sends a word and waits for it to come back.
async fn round_trip(stream: &mut TcpStream) -> std::io::Result<()> {
    stream.write_all(b"word").await?;
    let mut received = [0; 4];
    stream.read_exact(&mut received).await?;
    assert_eq!(&received, b"word");
    Ok(())
}

/// Counts as long as its host runs.
fn count(handle: &EngineHandle, host: HostId) -> Arc<AtomicU64> {
    let counted = Arc::new(AtomicU64::new(0));
    let count = Arc::clone(&counted);
    drop(handle.spawn_on(host, "counter", async move {
        loop {
            rt::sleep(ms(1)).await;
            count.fetch_add(1, Relaxed);
        }
    }));
    counted
}

fn a_killed_host_stops_and_comes_back_without_tasks<W: Environment>() {
    let (mut engine, handle, _, [a, _]) = two_hosts::<W>(1);
    let counted = count(&handle, a);
    let ended = engine.run_until(async move {
        handle.sleep(ms(50)).await;
        handle.kill(a, Down::Crash);
        let before = counted.load(Relaxed);
        assert!(before > 10 && !handle.is_up(a));
        let late = count(&handle, a);
        handle.sleep(ms(50)).await;
        handle.boot(a);
        let again = count(&handle, a);
        handle.sleep(ms(50)).await;
        assert_eq!((counted.load(Relaxed), late.load(Relaxed)), (before, 0));
        assert!(again.load(Relaxed) > 10);
    });
    ended.expect("it runs to the end");
}

fn a_frozen_host_stops_and_goes_on<W: Environment>() {
    let (mut engine, handle, _, [a, _]) = two_hosts::<W>(2);
    let counted = count(&handle, a);
    let ended = engine.run_until(async move {
        handle.sleep(ms(50)).await;
        handle.freeze(a);
        let before = counted.load(Relaxed);
        handle.sleep(ms(50)).await;
        assert_eq!(counted.load(Relaxed), before);
        handle.thaw(a);
        handle.sleep(ms(50)).await;
        assert!(counted.load(Relaxed) > before + 10);
    });
    ended.expect("it runs to the end");
}

fn a_connection_over_a_cut_link_is_silent_until_the_heal<W: Environment>() {
    let (mut engine, handle, wires, [a, b]) = two_hosts::<W>(3);
    echo(&handle, b);
    let control = handle.clone();
    let ended = engine.run_until(async move {
        let client = control.spawn_on(a, "client", async move {
            rt::sleep(ms(10)).await;
            let mut stream = connect(b).await;
            round_trip(&mut stream).await.expect("all is well");
            wires.cut(a, b);
            assert!(rt::timeout(ms(500), round_trip(&mut stream)).await.is_err());
            wires.heal_all();
            if W::RETRANSMITS {
                let mut late = [0; 4];
                stream.read_exact(&mut late).await.expect("what was lost is sent again");
                assert_eq!(&late, b"word");
            } else {
                let error = round_trip(&mut stream)
                    .await
                    .expect_err("what was lost is not sent again");
                assert_eq!(error.kind(), ErrorKind::ConnectionReset);
            }
            rt::sleep(ms(10)).await;
            round_trip(&mut connect(b).await).await.expect("all is well again");
        });
        client.await.expect("it ends");
    });
    ended.expect("it runs to the end");
}

fn peers_learn_of_a_crash_but_not_of_a_power_loss<W: Environment>() {
    for (how, is_heard) in [(Down::Crash, true), (Down::PowerLoss, false)] {
        let (mut engine, handle, _, [a, b]) = two_hosts::<W>(4);
        echo(&handle, b);
        let control = handle.clone();
        let ended = engine.run_until(async move {
            let client = control.clone().spawn_on(a, "client", async move {
                rt::sleep(ms(10)).await;
                let mut stream = connect(b).await;
                round_trip(&mut stream).await.expect("all is well");
                control.kill(b, how);
                let received = rt::timeout(ms(500), stream.read_u8()).await;
                assert_eq!(received.is_ok(), is_heard, "{how:?}: {received:?}");
                control.boot(b);
                echo(&control, b);
                rt::sleep(ms(10)).await;
                round_trip(&mut connect(b).await).await.expect("the port is free again");
            });
            client.await.expect("it ends");
        });
        ended.expect("it runs to the end");
    }
}

fn clocks_drift_as_set_and_timers_follow_them<W: Environment>() {
    let (mut engine, handle, _, [a, b]) = two_hosts::<W>(5);
    handle.set_drift(a, 500_000);
    let ended = engine.run_until(async move {
        let slept = |host| {
            let began = handle.now_ns();
            let sleeper = handle.spawn_on(host, "sleeper", async {
                let before = Instant::now();
                rt::sleep(ms(300)).await;
                assert!(before.elapsed() >= ms(300));
            });
            let handle = handle.clone();
            async move {
                sleeper.await.expect("it ends");
                (handle.now_ns() - began) / 1_000_000
            }
        };
        let (fast, usual) = (slept(a).await, slept(b).await);
        assert!((200..210).contains(&fast), "{fast}");
        assert!((300..310).contains(&usual), "{usual}");
    });
    ended.expect("it runs to the end");
}

fn a_panic_ends_the_run_with_its_host_and_task<W: Environment>() {
    let (mut engine, handle, _, [a, _]) = two_hosts::<W>(6);
    drop(handle.spawn_on(a, "unlucky", async {
        assert!(Instant::now().as_nanos() == 0, "so it goes")
    }));
    let ended = engine.run_until(async move { handle.sleep(ms(1_000)).await });
    let why = ended.expect_err("it panics").why;
    let (host, message) = ("a".to_owned(), "so it goes".to_owned());
    assert_eq!(
        why,
        HaltReason::Panic {
            host,
            task: "unlucky",
            message
        }
    );
}
