//! What it takes to find a race: five seeded ones, with each way in which the engine can vary the order of tasks. The
//! table is printed by `cargo test --features sim --test races -- --nocapture`.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use net::rng::RngSource;
use net::rt::{self, Either};
use sim::disk::{SimulatedDisk, Timing};
use sim::engine::{Engine, Options};
use sim::events::EventSink;
use tokio::sync::{Notify, mpsc};

/// How many seeds are tried.
const SEEDS: u64 = 1000;

/// What decides the order of tasks.
#[derive(Clone)]
enum Scheduler {
    Ours(Options),
    Turmoil,
    #[cfg(madsim)]
    Madsim,
}

impl Scheduler {
    fn run<T: Send + 'static>(self, seed: u64, future: impl Future<Output = T> + Send + 'static) -> T {
        let ended = match self {
            Self::Ours(options) => Engine::new(seed, options).run_until(future),
            Self::Turmoil => sim::turmoil::Engine::new(seed, sim::net::Link::default()).run_until(future),
            #[cfg(madsim)]
            Self::Madsim => sim::madsim::Engine::new(seed, sim::net::Link::default()).run_until(future),
        };
        ended.expect("a run without trouble")
    }
}

/// A race: whether the bug showed with this seed.
type Race = fn(u64, Scheduler, Timing) -> bool;

const RACES: [(&str, Race); 5] = [
    ("two add to a number that neither holds", lost_update),
    ("one looks, and then waits for what has happened meanwhile", lost_wakeup),
    ("an old value is written after a newer one", overtaken),
    ("two append to a file where each saw its end", overwritten),
    ("one ends when told to, and leaves what came just before", left_behind),
];

fn micros(us: u64) -> Duration {
    Duration::from_micros(us)
}

/// Waits for a random time, up to so many microseconds.
async fn random_start(within_us: u64) {
    rt::sleep(micros(rt::random_u64() % within_us)).await;
}

fn lost_update(seed: u64, scheduler: Scheduler, _: Timing) -> bool {
    let number = Arc::new(AtomicU64::new(0));
    let add = |number: Arc<AtomicU64>| async move {
        random_start(500).await;
        let before = number.load(Relaxed);
        rt::yield_now().await;
        number.store(before + 1, Relaxed);
    };
    let both = [Arc::clone(&number), Arc::clone(&number)].map(add);
    scheduler.run(seed, async move {
        for adding in both.map(|adding| rt::spawn("add", adding)) {
            adding.await.expect("no panic");
        }
    });
    number.load(Relaxed) < 2
}

fn lost_wakeup(seed: u64, scheduler: Scheduler, _: Timing) -> bool {
    let (done, notified) = (Arc::new(AtomicBool::new(false)), Arc::new(Notify::new()));
    let worker = {
        let (done, notified) = (Arc::clone(&done), Arc::clone(&notified));
        async move {
            random_start(500).await;
            done.store(true, Relaxed);
            notified.notify_waiters();
        }
    };
    scheduler.run(seed, async move {
        drop(rt::spawn("worker", worker));
        random_start(500).await;
        if !done.load(Relaxed) {
            rt::yield_now().await;
            return rt::timeout(Duration::from_secs(1), notified.notified()).await.is_err();
        }
        false
    })
}

fn overtaken(seed: u64, scheduler: Scheduler, _: Timing) -> bool {
    let kept = Arc::new(AtomicU64::new(0));
    let newest = Arc::clone(&kept);
    scheduler.run(seed, async move {
        let mut keeping = Vec::new();
        for value in 1..=4 {
            let kept = Arc::clone(&kept);
            keeping.push(rt::spawn("keep", async move { kept.store(value, Relaxed) }));
            rt::sleep(micros(20)).await;
        }
        for keeping in keeping {
            keeping.await.expect("no panic");
        }
    });
    newest.load(Relaxed) != 4
}

fn overwritten(seed: u64, scheduler: Scheduler, timing: Timing) -> bool {
    let disk = SimulatedDisk::new(&RngSource::from_seed(seed), EventSink::none()).with_timing(timing);
    let mounted = disk.mount();
    let end = Arc::new(Mutex::new(0));
    scheduler.run(seed, async move {
        let file = mounted.create("log").await.expect("a healthy disk");
        let append = |byte: u8| {
            let (file, end) = (Arc::clone(&file), Arc::clone(&end));
            rt::spawn("append", async move {
                random_start(500).await;
                let at = *end.lock().expect("no panic");
                let written = file.write_at(at, vec![Bytes::from(vec![byte; 8])]).await;
                written.expect("a healthy disk");
                *end.lock().expect("no panic") = at + 8;
            })
        };
        for appending in [append(1), append(2)] {
            appending.await.expect("no panic");
        }
    });
    disk.written("log").is_some_and(|bytes| bytes.len() < 16)
}

fn left_behind(seed: u64, scheduler: Scheduler, _: Timing) -> bool {
    let (sender, mut messages) = mpsc::unbounded_channel();
    let end = Arc::new(Notify::new());
    let notified = Arc::clone(&end);
    let taken = async move { matches!(rt::race(messages.recv(), notified.notified()).await, Either::Left(_)) };
    scheduler.run(seed, async move {
        let taking = rt::spawn("take", taken);
        random_start(500).await;
        sender.send("the last").expect("a listener");
        end.notify_one();
        !taking.await.expect("no panic")
    })
}

#[test]
fn every_seeded_race_is_found_with_default_options() {
    let usual = Options::default;
    let in_order = Options {
        any_order: false,
        any_branch: false,
        defer: 0.0,
        ..usual()
    };
    let by_dice = Options {
        any_order: true,
        ..in_order.clone()
    };
    let either = Options {
        any_branch: true,
        ..in_order.clone()
    };
    let often = Options {
        defer: 0.2,
        ..by_dice.clone()
    };
    let ticking = Options {
        tick: Duration::from_millis(1),
        ..usual()
    };
    let settings = [
        ("as it is set", Scheduler::Ours(usual()), Timing::default()),
        ("as woken", Scheduler::Ours(in_order.clone()), Timing::none()),
        ("any order", Scheduler::Ours(by_dice), Timing::none()),
        ("either branch", Scheduler::Ours(either), Timing::none()),
        ("put off 1 in 5", Scheduler::Ours(often), Timing::none()),
        ("disks take time", Scheduler::Ours(in_order), Timing::default()),
        ("by whole milliseconds", Scheduler::Ours(ticking), Timing::default()),
        ("turmoil", Scheduler::Turmoil, Timing::default()),
        #[cfg(madsim)]
        ("madsim", Scheduler::Madsim, Timing::default()),
    ];
    let names: Vec<&str> = settings.iter().map(|(name, ..)| *name).collect();
    println!("| race | {} |", names.join(" | "));
    for (race, shows) in RACES {
        let first = settings.iter().map(|(_, scheduler, timing)| {
            let mut seeds = 0..SEEDS;
            seeds.find(|seed| shows(*seed, scheduler.clone(), timing.clone()))
        });
        let first: Vec<Option<u64>> = first.collect();
        let words = first
            .iter()
            .map(|seed| seed.map_or_else(|| "never".to_owned(), |seed| seed.to_string()));
        let words: Vec<String> = words.collect();
        println!("| {race} | {} |", words.join(" | "));
        assert!(first[0].is_some(), "{race}: not in {SEEDS} seeds");
    }
}
