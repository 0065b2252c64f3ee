//! Outages, timeouts, stale listings, wrong clocks and credentials.

use super::*;

#[test]
fn calls_end_in_time_in_every_kind_of_outage_and_succeed_afterwards() {
    for outage in Outage::ALL {
        for seed in 0..4 {
            run_with_seed(seed, |environment| async move {
                let cold = environment.cold();
                cold.put_if_absent("before", text("one")).await.unwrap();
                environment.s3.out(outage);
                let start = rt::Instant::now();
                let error = io_error(cold.put_if_absent("meanwhile", text("one")).await);
                assert!(
                    start.elapsed() < Duration::from_secs(21),
                    "{outage:?}: {:?}",
                    start.elapsed()
                );
                assert!(!stored(&environment, "meanwhile"), "{outage:?}: {error}");
                io_error(cold.get_range("before", 0..1).await);
                io_error(cold.list("", None, 1).await);
                io_error(cold.delete("before").await);
                rt::sleep(Duration::from_secs(180)).await;
                environment.s3.repair();
                rt::sleep(Duration::from_secs(1)).await;
                cold.put_if_absent("after", text("one")).await.unwrap();
                assert_eq!(cold.list("", None, 9).await.unwrap(), ["after", "before"]);
            });
        }
    }
}

#[test]
fn a_put_that_timed_out_may_still_take_effect() {
    run(|environment| async move {
        environment
            .s3
            .change(|faults| faults.slow_first_byte = Duration::from_secs(5));
        let mut landed_late = 0;
        for key in ["a", "b", "c", "d", "e", "f", "g", "h"] {
            let error = io_error(environment.once().put_if_absent(key, text("one")).await);
            assert_eq!(error.kind(), io::ErrorKind::TimedOut, "{error}");
            let at_once = stored(&environment, key);
            rt::sleep(Duration::from_secs(6)).await;
            assert!(stored(&environment, key), "it was received");
            landed_late += u32::from(!at_once);
        }
        assert!(landed_late > 0);
        environment
            .s3
            .change(|faults| faults.slow_first_byte = Duration::from_secs(1));
        assert_eq!(environment.cold().get_range("a", 0..9).await.unwrap(), "one");
    });
}

#[test]
fn a_stale_listing_shows_an_earlier_state() {
    run(|environment| async move {
        let cold = environment.cold();
        cold.put_if_absent("old", text("one")).await.unwrap();
        rt::sleep(Duration::from_secs(5)).await;
        environment.s3.change(|faults| faults.list_lag_chance = 1.0);
        cold.put_if_absent("new", text("one")).await.unwrap();
        cold.delete("old").await.unwrap();
        let mut seen = std::collections::BTreeSet::new();
        for _ in 0..40 {
            seen.insert(cold.list("", None, 9).await.unwrap());
        }
        assert!(seen.contains(&vec!["old".to_owned()]), "{seen:?}");
        rt::sleep(Duration::from_secs(5)).await;
        assert_eq!(cold.list("", None, 9).await.unwrap(), ["new"]);
    });
}

/// The SDK learns the store's time from the date of the error response, and signs the retry with that.
#[test]
fn a_clock_that_is_far_off_is_reported_unless_a_retry_corrects_it() {
    run(|environment| async move {
        let cold = environment.cold();
        cold.put_if_absent("a", text("one")).await.unwrap();
        for by_ms in [-16 * 60_000, 16 * 60_000] {
            environment.clock.skew(by_ms);
            let error = io_error(environment.once().get_range("a", 0..1).await);
            assert!(error.to_string().contains("by more than 15 minutes"), "{error}");
            let asked = environment.s3.requests();
            environment.cold().get_range("a", 0..1).await.unwrap();
            assert_eq!(environment.s3.requests() - asked, 2);
        }
        environment.clock.skew(14 * 60_000);
        environment.once().get_range("a", 0..1).await.unwrap();
        environment.clock.repair();
        cold.get_range("a", 0..1).await.unwrap();
    });
}

#[test]
fn a_clock_jump_during_a_transfer_does_no_harm() {
    for (seed, by_ms) in [-3_600_000, -2_000, 2_000, 3_600_000].into_iter().enumerate() {
        run_with_seed(seed as u64, |environment| async move {
            let cold = Arc::new(environment.cold());
            let whole = 900_000;
            cold.put_if_absent("a", vec![Bytes::from(vec![7; whole])])
                .await
                .unwrap();
            let mut link = environment.net.link(environment.s3.host(), environment.host);
            link.bandwidth = Some(1_000_000);
            environment.net.set_link(environment.s3.host(), environment.host, link);
            let reader = cold.clone();
            let read = rt::spawn("reads", async move { reader.get_range("a", 0..whole as u64).await });
            rt::sleep(Duration::from_millis(400)).await;
            environment.clock.jump(by_ms);
            let read = read.await.expect("no panic");
            assert_eq!(read.unwrap().len(), whole);
        });
    }
}

#[test]
fn wrong_keys_secrets_and_buckets_are_refused() {
    run(|environment| async move {
        let with = |change: fn(&mut S3Options)| environment.cold_with(change);
        let refused = [
            (
                with(|o| o.access_key_id = Some("AKIAOTHER".into())),
                "unknown access key id",
            ),
            (
                with(|o| o.secret_access_key = Some("guessed".to_owned().into())),
                "signature mismatch",
            ),
            (with(|o| o.bucket = "other".into()), "S3 bucket other does not exist"),
        ];
        for (cold, words) in refused {
            let error = io_error(cold.put_if_absent("a", text("one")).await);
            assert!(error.to_string().contains(words), "{error}");
        }
        assert!(!stored(&environment, "a"));
    });
}

#[test]
fn a_client_stops_with_its_machine() {
    let mut engine = Engine::new(3, Options::default());
    let control = engine.control();
    let environment = Environment::new(&control);
    let cold = Arc::new(environment.cold());
    let asking = environment.control.spawn_on(environment.host, "asks", async move {
        loop {
            // It may fail, and is repeated.
            let _ = cold.put_if_absent("a", text("one")).await;
        }
    });
    engine.run_for(Duration::from_secs(2)).unwrap();
    control.kill(environment.host, sim::engine::Down::PowerLoss);
    engine.run_for(Duration::from_secs(60)).unwrap();
    assert!(asking.is_finished());
    let asked = environment.s3.requests();
    engine.run_for(Duration::from_secs(60)).unwrap();
    assert_eq!(environment.s3.requests(), asked);
    assert_eq!(
        environment.net.connection_count(),
        0,
        "the server has closed dead connections"
    );
}

#[test]
fn the_same_seed_gives_the_same_run_also_after_others() {
    let scenario = |seed| {
        run_with_seed(seed, |environment| async move {
            environment.s3.change(|faults| {
                faults.internal_error_chance = 0.1;
                faults.slow_down_chance = 0.2;
                faults.reset_before_chance = 0.1;
                faults.reset_after_chance = 0.2;
                faults.conflict_chance = 0.2;
                faults.truncate_chance = 0.1;
                faults.corrupt_chance = 0.1;
            });
            let cold = environment.cold();
            for round in 0..30 {
                let key = format!("k/{}", round % 10);
                // The results don't matter.
                let _ = cold.put_if_absent(&key, text("some bytes")).await;
                let _ = cold.get_range(&key, 0..5).await;
                let _ = cold.list("k", None, 3).await;
                let _ = cold.delete(&key).await;
            }
            assert!(
                environment.s3.occurrences(RequestFault::SlowDown) > 0
                    && environment.s3.occurrences(RequestFault::ResetAfter) > 0
            );
        })
    };
    let first = scenario(1);
    let other = scenario(2);
    assert_eq!(scenario(1), first);
    assert_ne!(first, other);
}
