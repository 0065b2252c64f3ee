//! The engine of tests fulfils the contract of `rt`, and turns panics of tasks and hangs into failures.

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use net::rt::{self, Instant};
use net_testkit::{TestClock, run};

const MINUTE: Duration = Duration::from_secs(60);

#[test]
fn the_engine_and_its_clock_fulfil_the_contract() {
    run(crate::contract::all("127.0.0.1:0".to_owned(), Arc::new(TestClock)));
}

#[test]
fn a_sleep_takes_exactly_its_duration() {
    run(async {
        let began = Instant::now();
        rt::sleep(MINUTE).await;
        assert_eq!(began.elapsed(), MINUTE);
    });
}

#[test]
#[should_panic(expected = "in a task")]
fn a_panic_of_a_detached_task_fails_the_test() {
    run(async {
        drop(rt::spawn("panics", async { panic!("in a task") }));
        rt::sleep(MINUTE).await;
    });
}

#[test]
#[should_panic(expected = "deadlock")]
fn a_deadlock_fails_the_test() {
    run(pending::<()>());
}

#[test]
#[should_panic(expected = "did not finish")]
fn endless_polling_fails_the_test() {
    run(async {
        loop {
            rt::sleep(MINUTE).await;
        }
    });
}
