//! Contract of the backends of `rt` and of wall clocks, as test bodies. They run on tokio here, and in the simulator by
//! `sim/tests/integration/rt_contract.rs`, so that a simulation allows nothing that production doesn't.

use std::future::{pending, poll_fn};
use std::io::ErrorKind;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Poll;
use std::time::Duration;

use net::clock::Clock;
use net::rt::{self, Either, Elapsed, Instant, TcpListener, TcpStream};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

fn millis(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

/// Runs the whole contract. `address` must be free.
pub(crate) async fn all(address: String, clock: Arc<dyn Clock>) {
    tasks_return_results_run_on_when_detached_and_can_be_aborted().await;
    a_dedicated_task_is_dropped_when_it_is_aborted().await;
    yielding_until_idle_lets_others_run_and_ends_beside_a_busy_task().await;
    blocking_work_returns_its_result().await;
    sleeps_can_be_reset_and_timeouts_fire().await;
    a_race_returns_the_ready_future_and_drops_the_other().await;
    instants_are_monotonic_and_saturate();
    assert_ne!(rt::random_u64(), rt::random_u64());
    the_wall_clock_advances(&*clock).await;
    tcp_transfers_bytes_and_the_end_of_input(&address).await;
}

async fn tasks_return_results_run_on_when_detached_and_can_be_aborted() {
    assert_eq!(rt::spawn("adds", async { 1 + 1 }).await, Ok(2));
    let (sender, receiver) = tokio::sync::oneshot::channel();
    drop(rt::spawn("alone", async move {
        rt::sleep(millis(10)).await;
        let _ = sender.send(3);
    }));
    assert_eq!(receiver.await, Ok(3));
    let endless = rt::spawn("endless", pending::<()>());
    assert!(!endless.is_finished());
    endless.abort();
    assert!(!endless.await.expect_err("aborted").is_panic());
}

async fn yielding_until_idle_lets_others_run_and_ends_beside_a_busy_task() {
    let has_yielded = Arc::new(AtomicBool::new(false));
    let awaited = has_yielded.clone();
    let busy = rt::spawn("busy", async move {
        while !awaited.load(Ordering::Acquire) {
            rt::yield_now().await;
        }
    });
    let yielding = rt::spawn("yielding", async move {
        let mut idle = pin!(rt::yield_until_idle());
        assert!(poll_fn(|cx| Poll::Ready(idle.as_mut().poll(cx))).await.is_pending());
        idle.await;
        rt::yield_until_idle().await;
        has_yielded.store(true, Ordering::Release);
    });
    assert_eq!(yielding.await, Ok(()));
    assert_eq!(busy.await, Ok(()));
}

struct OnDrop(Arc<AtomicBool>);

impl Drop for OnDrop {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Release);
    }
}

async fn a_dedicated_task_is_dropped_when_it_is_aborted() {
    let (sender, mut receiver) = tokio::sync::mpsc::channel(1);
    let working = rt::dedicated("worker", async move {
        // Tasks and timers work here, too.
        rt::sleep(millis(5)).await;
        let sending = rt::spawn("sender", async move { sender.send(7).await });
        sending.await.expect("no panic").expect("a receiver");
    });
    assert_eq!(receiver.recv().await, Some(7));
    assert_eq!(working.await, Ok(()));

    let dropped = Arc::new(AtomicBool::new(false));
    let on_drop = OnDrop(Arc::clone(&dropped));
    let endless = rt::dedicated("endless", async move {
        let _on_drop = on_drop;
        pending::<()>().await;
    });
    endless.abort();
    assert!(endless.await.is_err_and(|error| !error.is_panic()));
    assert!(dropped.load(Ordering::Acquire));
}

async fn blocking_work_returns_its_result() {
    assert_eq!(rt::blocking(|| 1).await, Ok(1));
    assert_eq!(rt::offload(async { 2 }).await, Ok(2));
}

async fn sleeps_can_be_reset_and_timeouts_fire() {
    let began = Instant::now();
    rt::sleep(millis(20)).await;
    assert!(began.elapsed() >= millis(20));

    let mut sleep = rt::sleep(Duration::MAX);
    assert_eq!(rt::timeout(millis(5), &mut sleep).await, Err(Elapsed));
    sleep.reset(Instant::now() + millis(5));
    sleep.await;

    let ready = rt::timeout(Duration::ZERO, async { 7 }).await;
    assert_eq!(ready, Ok(7), "an output that is ready is returned");
    let late = rt::timeout_at(Instant::now() + millis(5), pending::<()>()).await;
    assert_eq!(late, Err(Elapsed));
}

async fn a_race_returns_the_ready_future_and_drops_the_other() {
    for _ in 0..8 {
        let dropped = Arc::new(AtomicBool::new(false));
        let slow = OnDrop(Arc::clone(&dropped));
        let never = async move {
            let _slow = slow;
            pending::<()>().await;
        };
        let ready = rt::race(rt::sleep(millis(1)), never).await;
        assert!(matches!(ready, Either::Left(())));
        assert!(dropped.load(Ordering::Acquire));
        let ready = rt::race(pending::<()>(), async { 2 }).await;
        assert!(matches!(ready, Either::Right(2)));
        assert!([1, 2].contains(&rt::race(async { 1 }, async { 2 }).await.into_inner()));
    }
}

fn instants_are_monotonic_and_saturate() {
    let now = Instant::now();
    assert!(Instant::now() >= now);
    assert_eq!(now - (now + millis(1)), Duration::ZERO);
    assert_eq!((now + millis(3)) - now, millis(3));
    assert_eq!(now + Duration::MAX + millis(1), now + Duration::MAX);
    assert_eq!(Instant::from_nanos(now.as_nanos()), now);
}

async fn the_wall_clock_advances(clock: &dyn Clock) {
    let (began, before) = (Instant::now(), clock.now_ms());
    assert!(before > 1_577_836_800_000, "milliseconds since 1970, after 2020");
    rt::sleep(millis(50)).await;
    let passed = clock.now_ms() - before;
    let monotonic = began.elapsed();
    assert!(
        (millis(40)..monotonic * 2).contains(&millis(passed)),
        "{passed} ms passed in {monotonic:?}"
    );
}

async fn tcp_transfers_bytes_and_the_end_of_input(address: &str) {
    let listener = TcpListener::bind(address).await.expect("the port is free");
    let address = &listener.local_addr().expect("an address").to_string();
    let in_use = TcpListener::bind(address).await.err().expect("the address is in use");
    assert_eq!(in_use.kind(), ErrorKind::AddrInUse);
    let server = rt::spawn("server", async move {
        let (mut stream, from) = listener.accept().await.expect("a connection");
        assert_eq!(stream.peer_addr().expect("an address"), from);
        let mut got = Vec::new();
        stream.read_to_end(&mut got).await.expect("an open connection");
        stream.write_all(&got).await.expect("an open connection");
    });
    let mut stream = TcpStream::connect(address).await.expect("a connection");
    stream.set_nodelay(true).expect("an open connection");
    stream.write_all(b"hello").await.expect("an open connection");
    stream.shutdown().await.expect("an open connection");
    let mut back = Vec::new();
    stream.read_to_end(&mut back).await.expect("an open connection");
    assert_eq!(back, b"hello");
    server.await.expect("no panic");
    let refused = TcpStream::connect(address).await.err().expect("the listener is closed");
    assert_eq!(refused.kind(), ErrorKind::ConnectionRefused);
}
