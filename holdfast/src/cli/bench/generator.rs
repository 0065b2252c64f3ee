//! The load generator: concurrent clients, closed loops, fixed rates, and their measurements.
//!
//! The caller supplies the requests. `holdfast/benches/server` includes this file, so it uses nothing else of this crate.

use std::time::Duration;

use futures_util::future::join_all;
use hdrhistogram::Histogram;
use net::rt::{self, Instant, JoinError};

/// The delay after a failure, so that an unavailable server does not get thousands of requests.
const FAILURE_DELAY: Duration = Duration::from_millis(100);

/// Measurements of one client, or of all. `E` is the error of a request.
pub(crate) struct Measurements<E> {
    latencies_us: Histogram<u64>,
    pub(crate) bytes: u64,
    /// The duration of the whole run. Only [`run_clients`] sets it.
    pub(crate) elapsed: Duration,
    pub(crate) failures: u64,
    pub(crate) first_failure: Option<E>,
}

impl<E> Measurements<E> {
    pub(crate) fn new() -> Self {
        Self {
            latencies_us: Histogram::new(3).expect("three significant digits are supported"),
            bytes: 0,
            elapsed: Duration::ZERO,
            failures: 0,
            first_failure: None,
        }
    }

    pub(crate) fn record(&mut self, latency: Duration, bytes: u64) {
        // The histogram resizes itself.
        let _ = self
            .latencies_us
            .record(u64::try_from(latency.as_micros()).unwrap_or(u64::MAX));
        self.bytes += bytes;
    }

    pub(crate) fn record_failure(&mut self, failure: E) {
        self.failures += 1;
        self.first_failure.get_or_insert(failure);
    }

    fn merge(&mut self, other: Self) {
        // Both histograms have the same precision, and resize themselves.
        let _ = self.latencies_us.add(&other.latencies_us);
        self.bytes += other.bytes;
        self.failures += other.failures;
        self.first_failure = self.first_failure.take().or(other.first_failure);
    }

    /// The number of successful requests.
    pub(crate) fn count(&self) -> u64 {
        self.latencies_us.len()
    }

    /// The rate of an amount over the whole run.
    pub(crate) fn per_second(&self, amount: u64) -> f64 {
        amount as f64 / self.elapsed.as_secs_f64().max(f64::MIN_POSITIVE)
    }

    /// A percentile of the latency in µs. 100 is the maximum.
    pub(crate) fn latency_us(&self, percentile: f64) -> u64 {
        self.latencies_us.value_at_percentile(percentile)
    }
}

/// Runs numbered clients as concurrent tasks, and merges their measurements. Fails if one panics.
pub(crate) async fn run_clients<E, F>(clients: usize, client: impl Fn(usize) -> F) -> Result<Measurements<E>, JoinError>
where
    E: Send + 'static,
    F: Future<Output = Measurements<E>> + Send + 'static,
{
    let started = Instant::now();
    let running: Vec<_> = (0..clients).map(|number| rt::spawn("bench", client(number))).collect();
    let mut all = Measurements::new();
    for measurements in join_all(running).await {
        all.merge(measurements?);
    }
    all.elapsed = started.elapsed();
    Ok(all)
}

/// A client with one request in flight, until `next` returns `None`. A request returns the number of bytes that it transferred.
pub(crate) async fn closed_loop<E, F>(mut next: impl FnMut() -> Option<F>) -> Measurements<E>
where
    F: Future<Output = Result<u64, E>>,
{
    let mut measurements = Measurements::new();
    while let Some(request) = next() {
        let sent = Instant::now();
        match request.await {
            Ok(bytes) => measurements.record(sent.elapsed(), bytes),
            Err(failure) => {
                measurements.record_failure(failure);
                rt::sleep(FAILURE_DELAY).await;
            }
        }
    }
    measurements
}

/// A client that sends `rate` requests per second, until `next` returns `None` or a request fails. After a delay it catches up.
pub(crate) async fn paced<E, F>(rate: u32, mut next: impl FnMut() -> Option<F>) -> Result<(), E>
where
    F: Future<Output = Result<u64, E>>,
{
    let mut due = Instant::now();
    while let Some(request) = next() {
        request.await?;
        due += Duration::from_secs(1) / rate;
        rt::sleep_until(due).await;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    #[test]
    fn successes_and_failures_of_all_clients_are_merged() {
        let client = |_| {
            let mut results = [Ok(10), Err("rejected"), Ok(5)].into_iter();
            super::closed_loop(move || results.next().map(std::future::ready))
        };
        let all = net::rt::block_on(super::run_clients(3, client)).unwrap().unwrap();
        assert_eq!((all.count(), all.bytes, all.failures), (6, 45, 3));
        assert_eq!(all.first_failure, Some("rejected"));
    }
}
