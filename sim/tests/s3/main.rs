//! The real cold store client, with the AWS SDK, against the simulated S3: it satisfies the contract, and handles each
//! fault of S3.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use bytes::Bytes;
use net::rt;
use sim::clock::SimulatedClock;
use sim::cold::SimulatedColdStore;
use sim::engine::{Control, Engine, HostId, Options};
use sim::events::EventSink;
use sim::net::{Net, NetOptions};
use sim::s3::{Outage, RequestFault, SimulatedS3};
use storage::cold::ColdStore;
use storage::contract;
use storage::error::ColdError;
use storage_s3::{S3ColdStore, S3Options};

mod outages;

/// A simulated S3 and a machine that uses it. Clones are the same.
#[derive(Clone)]
struct Environment {
    control: Control,
    net: Net,
    host: HostId,
    objects: SimulatedColdStore,
    s3: SimulatedS3,
    clock: SimulatedClock,
}

impl Environment {
    fn new(control: &Control) -> Self {
        let net = Net::new(control, NetOptions::default());
        let rng = control.rng();
        let objects = SimulatedColdStore::new(&rng, EventSink::none());
        let s3 = SimulatedS3::new(control, &net, &objects, &rng);
        let engine_clock = control.clone();
        Self {
            control: control.clone(),
            host: control.host("n1"),
            s3,
            net,
            objects,
            clock: SimulatedClock::new(move || engine_clock.now_ns(), EventSink::none()),
        }
    }

    fn options(&self) -> S3Options {
        S3Options {
            connect_timeout: Duration::from_secs(1),
            attempt_timeout: Duration::from_secs(3),
            operation_timeout: Duration::from_secs(20),
            ..self.s3.options()
        }
    }

    fn cold(&self) -> S3ColdStore {
        self.cold_with(|_| {})
    }

    /// A client with changed options.
    fn cold_with(&self, change: impl FnOnce(&mut S3Options)) -> S3ColdStore {
        let mut options = self.options();
        change(&mut options);
        self.s3.open(options, self.clock.mount())
    }

    /// A client without retries, so that each fault is seen.
    fn once(&self) -> S3ColdStore {
        self.cold_with(|options| options.attempts = 1)
    }
}

/// Runs a test on the machine, and returns the hash of all events.
fn run_with_seed<F>(seed: u64, scenario: impl FnOnce(Environment) -> F) -> u64
where
    F: Future<Output = ()> + Send + 'static,
{
    let mut engine = Engine::new(seed, Options::default());
    let control = engine.control();
    let environment = Environment::new(&control);
    let (host, scenario) = (environment.host, scenario(environment));
    let ended = engine.run_until(async move { control.spawn_on(host, "test", scenario).await });
    match ended {
        Ok(result) => result.expect("it is not aborted"),
        Err(halt) => panic!("{halt}"),
    }
    engine.hash()
}

fn run<F>(scenario: impl FnOnce(Environment) -> F)
where
    F: Future<Output = ()> + Send + 'static,
{
    run_with_seed(7, scenario);
}

fn text(text: &'static str) -> Vec<Bytes> {
    vec![Bytes::from_static(text.as_bytes())]
}

fn io_error<T: std::fmt::Debug>(ended: Result<T, ColdError>) -> io::Error {
    match ended {
        Err(ColdError::Io(error)) => error,
        other => panic!("{other:?}"),
    }
}

fn stored(environment: &Environment, key: &str) -> bool {
    environment.objects.objects().keys().contains(key)
}

#[test]
fn the_real_cold_store_client_satisfies_the_contract_over_the_simulated_network() {
    for seed in 0..4 {
        let mut engine = Engine::new(seed, Options::default());
        let environment = Environment::new(&engine.control());
        // Each test of the suite needs an empty store, and there is one bucket: each has a prefix of its own.
        let parts = AtomicU32::new(0);
        let make = || -> Arc<dyn ColdStore> {
            let part = parts.fetch_add(1, Ordering::Relaxed);
            Arc::new(environment.cold_with(|options| options.prefix = format!("part/{part}")))
        };
        engine.run_until(contract::cold::all(&make)).unwrap();
    }
}

#[test]
fn the_probe_at_start_succeeds_and_cleans_up() {
    run(|environment| async move {
        environment.cold().probe("p").await.unwrap();
        assert!(environment.objects.objects().keys().is_empty());
    });
}

/// An object of several parts, and a client that uploads it so.
fn large(environment: &Environment) -> (S3ColdStore, Vec<Bytes>) {
    let pieces = (0..7).map(|piece| Bytes::from(vec![piece; 500])).collect();
    (environment.cold_with(|options| options.part = 1000), pieces)
}

#[test]
fn a_large_object_is_uploaded_in_parts_and_never_overwritten() {
    run(|environment| async move {
        let (cold, pieces) = large(&environment);
        cold.probe_multipart("p").await.unwrap();
        let before = environment.s3.requests();
        cold.put_if_absent("a", pieces.clone()).await.unwrap();
        assert_eq!(
            environment.s3.requests() - before,
            1 + 4 + 1,
            "it begins, four parts, it is completed"
        );
        assert_eq!(cold.get_range("a", 0..9000).await.unwrap(), pieces.concat());
        let again = cold.put_if_absent("a", pieces).await;
        assert!(matches!(again, Err(ColdError::Exists)), "{again:?}");
        assert_eq!(environment.s3.uploads(), 0, "a failed upload is aborted");
    });
}

#[test]
fn an_upload_in_parts_succeeds_after_any_single_fault() {
    run(|environment| async move {
        let (cold, pieces) = large(&environment);
        for (number, fault) in [
            RequestFault::SlowDown,
            RequestFault::ResetBefore,
            RequestFault::InternalErrorAfter,
            RequestFault::Conflict,
        ]
        .into_iter()
        .enumerate()
        {
            let key = format!("a{number}");
            environment.s3.next([fault]);
            cold.put_if_absent(&key, pieces.clone()).await.unwrap();
            assert_eq!(
                (environment.s3.occurrences(fault), stored(&environment, &key)),
                (1, true),
                "{fault:?}"
            );
        }
    });
}

#[test]
fn a_completed_upload_whose_response_was_lost_finds_its_own_object() {
    run(|environment| async move {
        let (cold, pieces) = large(&environment);
        let put = cold.put_if_absent("a", pieces.clone());
        let lost = async {
            while environment.s3.requests() < 1 + 4 {
                rt::sleep(Duration::from_millis(1)).await;
            }
            environment.s3.next([RequestFault::ResetAfter]);
        };
        let (put, ()) = futures_util::join!(put, lost);
        assert!(matches!(put, Err(ColdError::Exists)), "{put:?}");
        assert_eq!(cold.get_range("a", 0..9000).await.unwrap(), pieces.concat());
    });
}

#[test]
fn a_put_whose_response_was_lost_finds_its_own_object() {
    run(|environment| async move {
        environment.s3.next([RequestFault::ResetAfter]);
        let put = environment.cold().put_if_absent("a", text("one")).await;
        assert!(matches!(put, Err(ColdError::Exists)), "{put:?}");
        assert_eq!(
            (
                environment.s3.occurrences(RequestFault::ResetAfter),
                environment.s3.requests()
            ),
            (1, 2)
        );
        assert_eq!(environment.cold().get_range("a", 0..9).await.unwrap(), "one");
    });
}

#[test]
fn a_put_reset_before_its_effect_is_retried() {
    run(|environment| async move {
        environment.s3.next([RequestFault::ResetBefore]);
        environment.cold().put_if_absent("a", text("one")).await.unwrap();
        assert_eq!(
            (
                environment.s3.occurrences(RequestFault::ResetBefore),
                environment.s3.requests()
            ),
            (1, 2)
        );
    });
}

#[test]
fn without_a_retry_the_outcome_of_a_reset_put_is_unknown() {
    run(|environment| async move {
        environment
            .s3
            .next([RequestFault::ResetBefore, RequestFault::ResetAfter]);
        for (key, there) in [("before", false), ("after", true)] {
            let error = io_error(environment.once().put_if_absent(key, text("one")).await);
            assert!(error.to_string().contains("closed the connection"), "{error}");
            assert_eq!(stored(&environment, key), there);
        }
    });
}

#[test]
fn an_internal_error_is_retried_whether_the_put_took_effect_or_not() {
    run(|environment| async move {
        environment.s3.next([RequestFault::InternalErrorBefore]);
        environment.cold().put_if_absent("a", text("one")).await.unwrap();
        environment.s3.next([RequestFault::InternalErrorAfter]);
        let put = environment.cold().put_if_absent("b", text("one")).await;
        assert!(matches!(put, Err(ColdError::Exists)), "{put:?}");
        environment.s3.next([RequestFault::InternalErrorAfter]);
        let error = io_error(environment.once().put_if_absent("c", text("one")).await);
        assert!(
            error.to_string().contains("internal error of the object store"),
            "{error}"
        );
        assert!(stored(&environment, "c"));
    });
}

#[test]
fn slow_down_responses_cause_a_pause() {
    run(|environment| async move {
        environment.s3.next([RequestFault::SlowDown, RequestFault::SlowDown]);
        let start = rt::Instant::now();
        environment.cold().put_if_absent("a", text("one")).await.unwrap();
        assert_eq!(environment.s3.occurrences(RequestFault::SlowDown), 2);
        assert!(start.elapsed() > Duration::from_millis(100), "{:?}", start.elapsed());
        environment.s3.change(|faults| faults.slow_down_chance = 1.0);
        let error = io_error(environment.cold().get_range("a", 0..1).await);
        assert_eq!(error.kind(), io::ErrorKind::ResourceBusy, "{error}");
    });
}

#[test]
fn expired_credentials_are_reported_and_not_retried() {
    run(|environment| async move {
        environment.s3.next([RequestFault::Expired]);
        let error = io_error(environment.cold().put_if_absent("a", text("one")).await);
        assert_eq!(error.kind(), io::ErrorKind::PermissionDenied, "{error}");
        assert!(error.to_string().contains("renew them"), "{error}");
        assert_eq!(environment.s3.requests(), 1);
    });
}

#[test]
fn a_conflict_between_two_puts_is_retried() {
    run(|environment| async move {
        environment.s3.next([RequestFault::Conflict; 2]);
        environment.cold().put_if_absent("a", text("one")).await.unwrap();
        assert_eq!(environment.s3.occurrences(RequestFault::Conflict), 2);
        environment.s3.change(|faults| faults.conflict_chance = 1.0);
        let error = io_error(environment.cold().put_if_absent("b", text("one")).await);
        assert_eq!(error.kind(), io::ErrorKind::ResourceBusy, "{error}");
        assert!(error.to_string().contains("concurrent write"), "{error}");
    });
}

#[test]
fn a_truncated_body_is_an_error() {
    for seed in 0..10 {
        run_with_seed(seed, |environment| async move {
            let cold = environment.cold();
            cold.put_if_absent("a", vec![Bytes::from(vec![7; 50_000])])
                .await
                .unwrap();
            environment.s3.next([RequestFault::Truncated]);
            let error = io_error(cold.get_range("a", 0..50_000).await);
            assert!(error.to_string().contains("GetObject of a"), "{error}");
            assert_eq!(environment.s3.occurrences(RequestFault::Truncated), 1);
            assert_eq!(cold.get_range("a", 0..50_000).await.unwrap().len(), 50_000);
        });
    }
}

#[test]
fn a_flipped_bit_in_a_response_leaves_the_object_intact() {
    run(|environment| async move {
        let cold = environment.cold();
        cold.put_if_absent("a", text("one")).await.unwrap();
        environment.s3.next([RequestFault::Corrupted]);
        let flipped = cold.get_range("a", 0..3).await.unwrap();
        assert_eq!(flipped.len(), 3);
        assert_ne!(flipped, "one");
        assert_eq!(environment.objects.flipped(), 1);
        assert_eq!(cold.get_range("a", 0..3).await.unwrap(), "one");
    });
}
