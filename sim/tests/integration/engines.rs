//! The adapter for other engines: hosts that go down, freeze and restart, and what their peers notice. Each test runs
//! with turmoil and with madsim.

use std::io::ErrorKind;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use net::rt::{self, Instant};
use sim::cluster::links::Links;
use sim::engine::{Down, Halt, HaltReason};
use sim::environment::EngineHandle;
use sim::net::Link;
use tokio::io::AsyncReadExt;

use crate::support::*;

/// What all engines provide.
trait Environment {
    /// Whether packets lost on a cut link are retransmitted when it heals.
    const RETRANSMITS: bool;

    /// Runs a test in a simulation with two hosts.
    fn run<F>(seed: u64, test: impl FnOnce(EngineHandle, Arc<dyn Links>) -> F) -> Result<(), Halt>
    where
        F: Future<Output = ()> + Send + 'static;
}

macro_rules! over {
    ($engine:ident, sends_again: $sends_again:literal, $($test:ident)*) => {
        impl Environment for sim::$engine::Engine {
            const RETRANSMITS: bool = $sends_again;

            fn run<F>(seed: u64, test: impl FnOnce(EngineHandle, Arc<dyn Links>) -> F) -> Result<(), Halt>
            where
                F: Future<Output = ()> + Send + 'static,
            {
                let mut engine = Self::new(seed, Link::default());
                let handle = engine.handle();
                assert_eq!([handle.host("client".into()), handle.host("server".into())], [CLIENT, SERVER]);
                engine.run_until(test(handle, engine.links()))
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

/// Counts as long as the client's host runs.
fn count(handle: &EngineHandle) -> Arc<AtomicU64> {
    let counted = Arc::new(AtomicU64::new(0));
    let count = Arc::clone(&counted);
    drop(handle.spawn_on(CLIENT, "counter", async move {
        loop {
            rt::sleep(millis(1)).await;
            count.fetch_add(1, Relaxed);
        }
    }));
    counted
}

/// Runs a test on the client's host, with a working connection to an echo server.
fn with_connection<W: Environment, F: Future<Output = ()> + Send + 'static>(
    seed: u64,
    test: impl FnOnce(EngineHandle, Arc<dyn Links>, rt::TcpStream) -> F + Send + 'static,
) {
    let ended = W::run(seed, |handle, links| {
        drop(handle.spawn_on(SERVER, "server", serve(echo)));
        let control = handle.clone();
        let client = async move {
            rt::sleep(millis(10)).await;
            let mut stream = connect().await;
            round_trip(&mut stream, b"word").await.expect("all is well");
            test(control, links, stream).await;
            rt::sleep(millis(10)).await;
            let again = round_trip(&mut connect().await, b"word").await;
            again.expect("all is well again");
        };
        async move { handle.spawn_on(CLIENT, "client", client).await.expect("it ends") }
    });
    ended.expect("it runs to the end");
}

fn a_killed_host_stops_and_comes_back_without_tasks<W: Environment>() {
    let ended = W::run(1, |handle, _| async move {
        let counted = count(&handle);
        handle.sleep(millis(50)).await;
        handle.kill(CLIENT, Down::Crash);
        let before = counted.load(Relaxed);
        assert!(before > 10 && !handle.is_up(CLIENT));
        let late = count(&handle);
        handle.sleep(millis(50)).await;
        handle.boot(CLIENT);
        let again = count(&handle);
        handle.sleep(millis(50)).await;
        assert_eq!((counted.load(Relaxed), late.load(Relaxed)), (before, 0));
        assert!(again.load(Relaxed) > 10);
    });
    ended.expect("it runs to the end");
}

fn a_frozen_host_stops_and_goes_on<W: Environment>() {
    let ended = W::run(2, |handle, _| async move {
        let counted = count(&handle);
        handle.sleep(millis(50)).await;
        handle.freeze(CLIENT);
        let before = counted.load(Relaxed);
        handle.sleep(millis(50)).await;
        assert_eq!(counted.load(Relaxed), before);
        handle.thaw(CLIENT);
        handle.sleep(millis(50)).await;
        assert!(counted.load(Relaxed) > before + 10);
    });
    ended.expect("it runs to the end");
}

fn a_connection_over_a_cut_link_is_silent_until_the_heal<W: Environment>() {
    with_connection::<W, _>(3, |_, links, mut stream| async move {
        links.cut(CLIENT, SERVER);
        let silence = rt::timeout(millis(500), round_trip(&mut stream, b"word")).await;
        assert!(silence.is_err());
        links.heal_all();
        if W::RETRANSMITS {
            receive(&mut stream, b"word").await.expect("it is sent again");
        } else {
            let reset = round_trip(&mut stream, b"word").await;
            assert_eq!(error_kind(reset), Some(ErrorKind::ConnectionReset));
        }
    });
}

fn peers_learn_of_a_crash_but_not_of_a_power_loss<W: Environment>() {
    for (how, is_heard) in [(Down::Crash, true), (Down::PowerLoss, false)] {
        with_connection::<W, _>(4, move |handle, _, mut stream| async move {
            handle.kill(SERVER, how);
            let received = rt::timeout(millis(500), stream.read_u8()).await;
            assert_eq!(received.is_ok(), is_heard, "{how:?}: {received:?}");
            handle.boot(SERVER);
            drop(handle.spawn_on(SERVER, "server", serve(echo)));
        });
    }
}

fn clocks_drift_as_set_and_timers_follow_them<W: Environment>() {
    let ended = W::run(5, |handle, _| async move {
        handle.set_drift(CLIENT, 500_000);
        for (host, expected_ms) in [(CLIENT, 200..210), (SERVER, 300..310)] {
            let began = handle.now_ns();
            let sleeper = handle.spawn_on(host, "sleeper", timed(async { rt::sleep(millis(300)).await }));
            assert!(sleeper.await.expect("it ends").1 >= millis(300));
            let slept_ms = (handle.now_ns() - began) / 1_000_000;
            assert!(expected_ms.contains(&slept_ms), "{slept_ms}");
        }
    });
    ended.expect("it runs to the end");
}

fn a_panic_ends_the_run_with_its_host_and_task<W: Environment>() {
    let ended = W::run(6, |handle, _| async move {
        let unlucky = async { assert!(Instant::now().as_nanos() == 0, "so it goes") };
        drop(handle.spawn_on(CLIENT, "unlucky", unlucky));
        handle.sleep(millis(1_000)).await;
    });
    let (host, task, message) = ("client".to_owned(), "unlucky", "so it goes".to_owned());
    let why = ended.expect_err("it panics").why;
    assert_eq!(why, HaltReason::Panic { host, task, message });
}
