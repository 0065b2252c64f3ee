//! The default engine: determinism, random order of ready tasks, host faults, reporting of failures, and freeing of
//! memory.

use std::collections::BTreeSet;
use std::future::pending;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::try_join_all;
use net::rt::{self, Instant};
use sim::engine::{Down, Engine, HaltReason, HostId, Options};
use sim::trace::{TraceBuffer, TraceWriter};
use tokio::sync::{Notify, mpsc};

use crate::support::{millis, secs, timed};

fn engine(seed: u64) -> Engine {
    Engine::new(seed, Options::default())
}

fn engine_with(seed: u64, change: impl FnOnce(&mut Options)) -> Engine {
    let mut options = Options::default();
    change(&mut options);
    Engine::new(seed, options)
}

/// Hosts whose tasks use channels, timers and random numbers.
fn busy(engine: &mut Engine) -> u64 {
    let (sender, mut receiver) = mpsc::channel::<u64>(4);
    for n in 0..5 {
        let host = engine.host(format!("n{n}"));
        let sender = sender.clone();
        drop(engine.spawn_on(host, "talker", async move {
            for _ in 0..20 {
                rt::sleep(Duration::from_micros(rt::random_u64() % 5_000)).await;
                let _ = sender.send(n).await;
            }
        }));
    }
    drop(sender);
    let order = engine.run_until(async move {
        let mut order = 0_u64;
        while let Some(n) = receiver.recv().await {
            order = order.wrapping_mul(7).wrapping_add(n);
        }
        order
    });
    order.expect("a run without trouble")
}

#[test]
fn the_same_seed_is_the_same_run_and_another_is_another() {
    let run = |seed| {
        let mut engine = engine(seed);
        let order = busy(&mut engine);
        (order, engine.hash(), engine.now_ns(), engine.steps())
    };
    assert_eq!(run(1), run(1));
    assert_ne!(run(1).1, run(2).1);
    assert_ne!(run(1).0, run(2).0);
}

/// Two tasks increment a number without a lock. In most orders no increment is lost.
fn racy(seed: u64, defer: f64) -> u64 {
    let mut engine = engine_with(seed, |options| options.defer = defer);
    let number = Arc::new(AtomicU64::new(0));
    let adding = async {
        let add = |number: Arc<AtomicU64>, after: u64| async move {
            rt::sleep(Duration::from_micros(after)).await;
            let before = number.load(Ordering::Relaxed);
            rt::yield_now().await;
            number.store(before + 1, Ordering::Relaxed);
        };
        let one = rt::spawn("add", add(Arc::clone(&number), 0));
        let two = rt::spawn("add", add(Arc::clone(&number), 40));
        one.await.expect("no panic");
        two.await.expect("no panic");
    };
    engine.run_until(adding).expect("a run without trouble");
    number.load(Ordering::Relaxed)
}

#[test]
fn a_seeded_race_is_found_because_ready_tasks_are_deferred() {
    let lost = |defer| (0..300).filter(|seed| racy(*seed, defer) == 1).count();
    assert!(lost(0.05) > 0);
    assert_eq!(lost(0.0), 0, "two sleeps 40 µs apart do not meet by chance");
}

#[test]
fn every_order_of_ready_tasks_occurs() {
    let order = |seed| {
        let order = Arc::new(Mutex::new(Vec::new()));
        let record = |n: u8| {
            let order = Arc::clone(&order);
            rt::spawn("n", async move { order.lock().expect("one thread").push(n) })
        };
        let ended = engine(seed).run_until(async { try_join_all([0, 1, 2].map(record)).await });
        ended.expect("a run without trouble").expect("no panic");
        order.lock().expect("one thread").clone()
    };
    assert_eq!(BTreeSet::from_iter((0..200).map(order)).len(), 6);
}

#[test]
fn timers_fire_in_order_and_not_early() {
    let mut engine = engine(3);
    let ended = engine.run_until(async {
        let began = Instant::now();
        let sleep = |ms| async move {
            rt::sleep(millis(ms)).await;
            began.elapsed()
        };
        let (first, second) = (rt::spawn("first", sleep(50)), rt::spawn("second", sleep(100)));
        assert!((millis(100)..millis(110)).contains(&second.await.expect("no panic")));
        assert!((millis(50)..millis(60)).contains(&first.await.expect("no panic")));
        let none = rt::timeout(millis(5), pending::<()>()).await;
        assert!(none.is_err());
        assert_eq!(rt::timeout(millis(5), async { 7 }).await, Ok(7));
        let mut sleep = rt::sleep(secs(3_600));
        sleep.reset(Instant::now() + millis(1));
        sleep.await;
        began.elapsed()
    });
    assert!(ended.expect("a run without trouble") < millis(200));
}

#[test]
fn a_fast_clock_sleeps_shorter_and_a_slow_one_longer() {
    let mut engine = engine(4);
    let (fast, slow) = (engine.host("fast"), engine.host("slow"));
    let control = engine.control();
    let sleep_on = async |host| {
        let began = control.now_ns();
        let sleeping = control.spawn_on(host, "sleeper", timed(async { rt::sleep(secs(10)).await }));
        // The drift changes while it sleeps: the timer is moved.
        rt::sleep(millis(1)).await;
        control.set_drift(fast, 100_000);
        control.set_drift(slow, -100_000);
        let ((), felt) = sleeping.await.expect("no panic");
        assert!(felt >= secs(10));
        control.now_ns() - began
    };
    let ended = engine.run_until(async { (sleep_on(fast).await, sleep_on(slow).await) });
    let (fast, slow) = ended.expect("a run");
    assert!((9_000_000_000..9_200_000_000).contains(&fast), "{fast}");
    assert!((11_000_000_000..11_200_000_000).contains(&slow), "{slow}");
}

#[test]
fn a_frozen_host_runs_nothing_and_goes_on_when_thawed() {
    let mut engine = engine(5);
    let host = engine.host("n1");
    let ticks = Arc::new(AtomicUsize::new(0));
    let ticking = Arc::clone(&ticks);
    drop(engine.spawn_on(host, "ticker", async move {
        loop {
            rt::sleep(millis(10)).await;
            ticking.fetch_add(1, Ordering::Relaxed);
        }
    }));
    engine.run_for(millis(105)).expect("a run");
    let before = ticks.load(Ordering::Relaxed);
    assert!(before > 5);
    engine.freeze(host);
    engine.run_for(secs(10)).expect("a run");
    assert_eq!(ticks.load(Ordering::Relaxed), before);
    engine.thaw(host);
    engine.run_for(millis(105)).expect("a run");
    assert!(ticks.load(Ordering::Relaxed) > before + 5);
}

struct DropRecorder(Arc<Mutex<Vec<&'static str>>>, &'static str);

impl Drop for DropRecorder {
    fn drop(&mut self) {
        // Spawned by a destructor on a dead host: it never runs.
        let record = Arc::clone(&self.0);
        drop(rt::spawn("too late", async move {
            record.lock().expect("one thread").push("ran after death")
        }));
        self.0.lock().expect("one thread").push(self.1);
    }
}

#[test]
fn killing_a_host_drops_its_tasks_at_once_and_in_a_fixed_order() {
    let run = || {
        let mut engine = engine(6);
        let (host, other) = (engine.host("n1"), engine.host("n2"));
        let dead = Arc::new(Mutex::new(Vec::new()));
        for name in ["a", "b", "c"] {
            let recorder = DropRecorder(Arc::clone(&dead), name);
            drop(engine.spawn_on(host, name, async move {
                // Child tasks belong to the same host.
                let child = rt::spawn("child", async move {
                    let _stone = recorder;
                    pending::<()>().await;
                });
                child.await.expect("not while we live");
            }));
        }
        let survivor = engine.spawn_on(other, "survivor", async {
            rt::sleep(millis(100)).await;
            7
        });
        engine.run_for(millis(50)).expect("a run");
        assert_eq!(engine.task_count(), 7);
        engine.kill(host, Down::Crash);
        let order = dead.lock().expect("one thread").clone();
        assert_eq!(order.len(), 3);
        assert_eq!((engine.task_count(), engine.is_up(host)), (1, false));
        let late = engine.spawn_on(host, "late", async {});
        let ended = engine.run_until(async move { (late.await.is_err(), survivor.await) });
        assert_eq!(ended.expect("a run"), (true, Ok(7)));
        assert_eq!(dead.lock().expect("one thread").len(), 3, "nothing runs on a dead host");
        engine.boot(host);
        assert_eq!(engine.incarnation(host), 2);
        let restarted = engine.spawn_on(host, "reborn", async { 8 });
        assert_eq!(engine.run_until(restarted).expect("a run"), Ok(8));
        order
    };
    assert_eq!(run(), run());
}

#[test]
fn a_host_may_kill_itself_in_the_middle_of_a_step() {
    let mut engine = engine(7);
    let host = engine.host("n1");
    let control = engine.control();
    let after = Arc::new(AtomicUsize::new(0));
    let steps = Arc::clone(&after);
    drop(engine.spawn_on(host, "suicide", async move {
        control.kill(host, Down::PowerLoss);
        steps.fetch_add(1, Ordering::Relaxed);
        rt::yield_now().await;
        steps.fetch_add(1, Ordering::Relaxed);
    }));
    engine.run_for(millis(10)).expect("a run");
    assert_eq!(after.load(Ordering::Relaxed), 1, "the step ends, and no other begins");
    assert_eq!(engine.task_count(), 0);
}

#[test]
fn an_aborted_task_is_dropped_and_returns_an_error() {
    let mut engine = engine(8);
    let kept = Arc::new(());
    let held = Arc::clone(&kept);
    let ended = engine.run_until(async move {
        let task = rt::spawn("waits for ever", async move {
            let _held = held;
            pending::<()>().await;
        });
        rt::sleep(millis(1)).await;
        task.abort();
        task.await
    });
    assert!(ended.expect("a run").is_err_and(|error| !error.is_panic()));
    assert_eq!(Arc::strong_count(&kept), 1);
}

#[test]
fn a_panic_ends_the_run_with_the_name_of_the_task() {
    let mut engine = engine(9);
    let host = engine.host("n3");
    drop(engine.spawn_on(host, "apply", async {
        rt::sleep(millis(1)).await;
        panic!("index {} is not there", 41);
    }));
    let halt = engine.run_until(pending::<()>()).expect_err("a panic");
    let (host, task, message) = ("n3".to_owned(), "apply", "index 41 is not there".to_owned());
    assert_eq!(halt.why, HaltReason::Panic { host, task, message });
    assert!(halt.to_string().starts_with("seed 9, at 0.00"), "{halt}");
}

#[test]
fn a_deadlock_and_a_busy_loop_are_reported_with_their_tasks() {
    let mut stuck = engine(10);
    drop(stuck.spawn_on(HostId::WORLD, "waits", pending::<()>()));
    let halt = stuck.run_until(pending::<()>()).expect_err("a deadlock");
    assert_eq!(halt.why, HaltReason::Deadlock);
    assert!(halt.running[0].starts_with("world/waits"), "{halt}");

    let mut looping = engine_with(10, |options| options.steps_max = 1_000);
    let spin = async {
        loop {
            rt::yield_now().await;
        }
    };
    drop(looping.spawn_on(HostId::WORLD, "spins", spin));
    let halt = looping.run_until(pending::<()>()).expect_err("too many steps");
    assert!(matches!(halt.why, HaltReason::Steps(_)), "{halt}");
    assert!(halt.running[0].starts_with("world/spins"), "{halt}");
}

#[test]
fn work_that_blocks_runs_in_place() {
    let mut engine = engine(11);
    let ended = engine.run_until(async {
        let blocking = rt::blocking(|| 1).await.expect("no panic");
        let offloaded = rt::offload(async { 2 }).await.expect("no panic");
        let done = Arc::new(Notify::new());
        let tell = Arc::clone(&done);
        drop(rt::dedicated("loop", async move { tell.notify_one() }));
        done.notified().await;
        blocking + offloaded
    });
    assert_eq!(ended.expect("a run"), 3);
}

#[test]
fn events_are_traced_and_the_hash_is_the_same_without_a_trace() {
    let run = |writes: bool, word| {
        let (engine, lines) = (engine(12), TraceBuffer::default());
        if writes {
            engine.set_trace(Some(Box::new(TraceWriter::new(lines.clone()))));
        }
        let host = engine.host("n1");
        engine.tell(host, word, format_args!("became leader of {}", 3));
        (engine.hash(), lines.text())
    };
    assert_eq!(run(true, 1).1, "   0.000000000 n1     became leader of 3\n");
    assert_eq!(run(true, 1).0, run(false, 1).0);
    assert_ne!(run(true, 1).0, run(true, 2).0);
}

#[test]
fn three_hundred_simulations_are_freed() {
    let alive = Arc::new(());
    for seed in 0..300 {
        let mut engine = engine(seed);
        let control = engine.control();
        let host = engine.host("n1");
        for _ in 0..20 {
            let (alive, control) = (Arc::clone(&alive), control.clone());
            // A task that holds the engine by a timer and a handle, and a channel whose ends wait for each other.
            drop(engine.spawn_on(host, "holder", async move {
                let (sender, mut receiver) = mpsc::channel::<Arc<()>>(1);
                let waits = rt::spawn("waits", async move { receiver.recv().await });
                rt::sleep(secs(3_600)).await;
                drop((control, sender.send(alive).await, waits.await));
            }));
        }
        engine.run_for(millis(5)).expect("a run");
    }
    assert_eq!(Arc::strong_count(&alive), 1);
}

/// Whether a task overwrites, under a second lock, what another one stores 20 ms after the first.
fn loses_an_update(seed: u64, stall_max: Duration) -> bool {
    let mut engine = engine_with(seed, |it| (it.suspend, it.stall_max) = (0.5, stall_max));
    let host = engine.host("n1");
    let number = Arc::new(rt::Mutex::new(0));
    let add_after = |ms| {
        let number = number.clone();
        let add = async move {
            rt::sleep(millis(ms)).await;
            let before = *number.lock().expect("no panic");
            *number.lock().expect("no panic") = before + 1;
        };
        // Only tasks that a host starts itself are suspended.
        engine.spawn_on(host, "starter", async move { rt::spawn("adder", add).await })
    };
    let both = futures_util::future::join(add_after(0), add_after(20));
    let (first, second) = engine.run_until(both).expect("a run without trouble");
    assert!(matches!((first, second), (Ok(Ok(())), Ok(Ok(())))));
    *number.lock().expect("no panic") != 2
}

#[test]
fn a_stall_between_two_locks_shows_a_race_that_short_suspensions_miss() {
    let found = |stall_max| (0..200).filter(|seed| loses_an_update(*seed, stall_max)).count();
    assert_eq!(found(Duration::ZERO), 0);
    assert!(found(millis(100)) >= 5, "in {} seeds", found(millis(100)));
}
