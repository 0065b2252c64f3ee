//! Holds at lock sites: they expose a race at a site that is reached once, end with their event, and take a bounded share of time.

use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use net::rt::{self, Instant, JoinHandle};
use sim::engine::{Engine, HostId, Options};

const HOLD_MAX: Duration = Duration::from_millis(200);

/// When the second of two tasks updates a number.
const RIVAL_AFTER: Duration = Duration::from_millis(50);

fn engine(seed: u64, hold_max: Duration) -> (Engine, HostId) {
    let options = Options {
        suspend: f64::MIN_POSITIVE,
        defer: 0.0,
        hold_max,
        ..Options::default()
    };
    let engine = Engine::new(seed, options);
    let host = engine.host("n1");
    (engine, host)
}

/// Only tasks that a host starts itself are suspended.
fn spawn<T: Send + 'static>(
    engine: &Engine,
    host: HostId,
    task: impl Future<Output = T> + Send + 'static,
) -> JoinHandle<T> {
    engine.spawn_on(host, "starter", async move {
        rt::spawn("task", task).await.expect("no panic")
    })
}

/// Whether an update in two critical sections overwrites a later one, and how many holds a conflict ended.
fn race(seed: u64, hold_max: Duration) -> (bool, u64) {
    let (mut engine, host) = engine(seed, hold_max);
    let number = Arc::new(rt::Mutex::new(0));
    let (first, second) = (number.clone(), number.clone());
    let split = spawn(&engine, host, async move {
        let before = *first.lock().expect("no panic");
        *first.lock().expect("no panic") = before + 1;
    });
    let rival = spawn(&engine, host, async move {
        rt::sleep(RIVAL_AFTER).await;
        *second.lock().expect("no panic") += 1;
    });
    let both = engine.run_until(futures_util::future::join(split, rival));
    assert!(matches!(both, Ok((Ok(()), Ok(())))));
    let is_lost = *number.lock().expect("no panic") != 2;
    (is_lost, engine.hold_coverage().events.values().sum())
}

#[test]
fn a_hold_exposes_a_race_at_a_site_that_is_reached_once() {
    assert!((0..200).all(|seed| race(seed, Duration::ZERO) == (false, 0)));
    let runs: Vec<_> = (0..200).map(|seed| race(seed, HOLD_MAX)).collect();
    let lost = runs.iter().filter(|(is_lost, _)| *is_lost).count();
    assert!(lost >= 50, "in {lost} seeds");
    assert!(runs.iter().any(|(_, ended)| *ended > 0), "no conflict ended a hold");
}

#[test]
fn holds_end_at_their_limit_and_take_a_quarter_of_the_time_at_most() {
    let (mut engine, host) = engine(1, HOLD_MAX);
    let busy = spawn(&engine, host, async {
        let (number, began, mut held) = (rt::Mutex::new(0), Instant::now(), Duration::ZERO);
        while began.elapsed() < Duration::from_secs(60) {
            rt::sleep(Duration::from_millis(10)).await;
            for _ in 0..2 {
                let before = Instant::now();
                *number.lock().expect("no panic") += 1;
                assert!(before.elapsed() < HOLD_MAX + Duration::from_millis(1));
                held += before.elapsed();
            }
        }
        held
    });
    let held = engine.run_until(busy).expect("a run").expect("no panic");
    let bounds = HOLD_MAX..Duration::from_secs(15) + HOLD_MAX * 2;
    assert!(bounds.contains(&held), "{held:?}");
    assert_eq!(engine.hold_coverage().sites.len(), 1);
}

#[test]
fn a_task_that_wakes_itself_before_two_holds_is_polled_again() {
    for seed in 0..200 {
        let (mut engine, host) = engine(seed, HOLD_MAX);
        let task = spawn(&engine, host, async {
            let number = rt::Mutex::new(0);
            std::future::poll_fn(|context| {
                context.waker().wake_by_ref();
                *number.lock().expect("no panic") += 1;
                let count = *number.lock().expect("no panic");
                if count < 3 { Poll::Pending } else { Poll::Ready(()) }
            })
            .await;
            rt::sleep(RIVAL_AFTER).await;
        });
        assert!(matches!(engine.run_until(task), Ok(Ok(()))), "seed {seed}");
    }
}
