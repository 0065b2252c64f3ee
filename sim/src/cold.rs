//! Simulated cold store: one for all nodes, durable at once, with the latency of S3 and its faults: it is slow or out,
//! or a call fails before or after it took effect, which the caller can't tell apart.

use std::{
    fmt,
    ops::Range,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use bytes::Bytes;
use futures_util::FutureExt;
use net::{
    rng::{RngSource, RngStream},
    rt,
};
use rand::RngExt;
use storage::{
    cold::{ColdStore, ObjectInfo},
    disk::Fut,
    error::ColdError,
    memory::MemoryColdStore,
};

use crate::events::{EventSink, word_of};

/// Shorter responses are not truncated: the same length twice in a row would look like a truncated object.
const TRUNCATED_BYTES_MIN: usize = 64;

/// The faults of a cold store. The default is a healthy one.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ColdFaults {
    /// How likely a call fails without effect, 0 to 1.
    pub fail_before_chance: f64,
    /// How likely a call fails after it took effect, 0 to 1.
    pub fail_after_chance: f64,
    /// Added to every call.
    pub slow: Duration,
    /// How likely a read returns data with one bit flipped or its end cut off, 0 to 1. The stored object stays intact.
    pub flip_chance: f64,
    /// Every call fails, without effect.
    pub out: bool,
}

/// A simulated cold store. Clones are the same store.
#[derive(Clone)]
pub struct SimulatedColdStore {
    objects: Arc<MemoryColdStore>,
    state: Arc<Mutex<State>>,
}

struct State {
    latency: Range<Duration>,
    faults: ColdFaults,
    rng: RngStream,
    events: EventSink,
    puts: u64,
    compressed_puts: u64,
    reads: u64,
    bytes_read: u64,
    flipped: u64,
}

/// What happens to a call, decided when it begins.
struct CallPlan {
    time: Duration,
    /// Whether it takes effect at the beginning of its time, not at the end.
    early: bool,
    fails_before: bool,
    fails_after: bool,
}

impl SimulatedColdStore {
    /// An empty, healthy store with a latency of 5 to 50 ms. It uses the random stream `cold`.
    pub fn new(rng: &RngSource, events: EventSink) -> SimulatedColdStore {
        let latency = Duration::from_millis(5)..Duration::from_millis(50);
        let state = State {
            latency,
            faults: ColdFaults::default(),
            rng: rng.stream("cold"),
            events,
            puts: 0,
            compressed_puts: 0,
            reads: 0,
            bytes_read: 0,
            flipped: 0,
        };
        SimulatedColdStore {
            objects: Arc::new(MemoryColdStore::new()),
            state: Arc::new(Mutex::new(state)),
        }
    }

    /// The same store with another latency. An empty range means its start, and zero that no call waits.
    #[must_use]
    pub fn with_latency(self, latency: Range<Duration>) -> SimulatedColdStore {
        self.lock().latency = latency;
        self
    }

    /// The store for a node.
    pub fn mount(&self) -> Arc<dyn ColdStore> {
        Arc::new(self.clone())
    }

    /// Changes the faults, from the next call on.
    pub fn change(&self, change: impl FnOnce(&mut ColdFaults)) {
        change(&mut self.lock().faults);
    }

    /// Ends all faults.
    pub fn repair(&self) {
        self.change(|faults| *faults = ColdFaults::default());
    }

    /// Its content, without latency or faults, for invariants.
    pub fn objects(&self) -> &MemoryColdStore {
        &self.objects
    }

    /// How many objects were put, except the marks with which nodes verify the store.
    pub fn puts(&self) -> u64 {
        self.lock().puts
    }

    /// How many of them were compressed.
    pub fn compressed_puts(&self) -> u64 {
        self.lock().compressed_puts
    }

    /// How many reads there were.
    pub fn reads(&self) -> u64 {
        self.lock().reads
    }

    /// How many bytes they returned.
    pub fn bytes_read(&self) -> u64 {
        self.lock().bytes_read
    }

    /// How many reads returned a flipped bit, or were truncated.
    pub fn flipped(&self) -> u64 {
        self.lock().flipped
    }

    /// Counts an object that was put, also by way of S3.
    pub(crate) fn count_put(&self, key: &str) {
        self.lock().puts += u64::from(!key.contains(node::objects::MARK_PREFIX));
        if let Some(Ok(head)) = self.objects.get_range(key, 0..5).now_or_never() {
            self.lock().compressed_puts += u64::from(head == b"HFOB\x02"[..]);
        }
    }

    /// Counts a read by way of S3 that returned a flipped bit.
    #[cfg(feature = "sdk")]
    pub(crate) fn count_flip(&self) {
        self.lock().flipped += 1;
    }

    /// The present faults.
    #[cfg(feature = "sdk")]
    pub(crate) fn faults(&self) -> ColdFaults {
        self.lock().faults.clone()
    }

    /// Flips a bit or truncates the response, at random.
    fn corrupt(&self, bytes: Bytes) -> Bytes {
        let state = &mut *self.lock();
        let chance = state.faults.flip_chance;
        if chance <= 0.0 || bytes.is_empty() || !state.rng.random_bool(chance) {
            return bytes;
        }
        let mut bytes = bytes.to_vec();
        let at = state.rng.random_range(0..bytes.len());
        if bytes.len() >= TRUNCATED_BYTES_MIN && state.rng.random_bool(0.25) {
            bytes.truncate(at);
        } else {
            bytes[at] ^= 1 << state.rng.random_range(0..8);
        }
        state.flipped += 1;
        bytes.into()
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        // A poisoned lock means that a test has failed already.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn plan(&self) -> CallPlan {
        let State {
            latency, faults, rng, ..
        } = &mut *self.lock();
        let distance = if latency.is_empty() {
            latency.start
        } else {
            rng.random_range(latency.clone())
        };
        let mut sample = |chance: f64| chance > 0.0 && rng.random_bool(chance);
        CallPlan {
            time: distance + faults.slow,
            fails_before: faults.out || sample(faults.fail_before_chance),
            fails_after: sample(faults.fail_after_chance),
            early: sample(0.5),
        }
    }

    async fn call<T>(
        &self,
        name: &'static str,
        key: &str,
        effect: impl Future<Output = Result<T, ColdError>>,
    ) -> Result<T, ColdError> {
        let plan = self.plan();
        let fails = |when: &str| {
            let word = word_of([name, key, when].map(str::as_bytes));
            self.lock().events.record(
                word,
                format_args!("object store {name} of {key} fails {when} taking effect"),
            );
            Err(ColdError::Io(std::io::Error::other("object store gave no response")))
        };
        let wait = async {
            if !plan.time.is_zero() {
                rt::sleep(plan.time).await;
            }
        };
        if plan.fails_before {
            wait.await;
            return fails("before");
        }
        let result = if plan.early {
            let result = effect.await;
            wait.await;
            result
        } else {
            wait.await;
            effect.await
        };
        if plan.fails_after { fails("after") } else { result }
    }
}

impl ColdStore for SimulatedColdStore {
    fn put_if_absent(&self, key: &str, pieces: Vec<Bytes>) -> Fut<'_, Result<(), ColdError>> {
        let key = key.to_owned();
        let put = async move {
            let effect = async {
                let put = self.objects.put_if_absent(&key, pieces).await;
                put.inspect(|()| self.count_put(&key))
            };
            self.call("put", &key, effect).await
        };
        Box::pin(put)
    }

    fn get_range(&self, key: &str, range: Range<u64>) -> Fut<'_, Result<Bytes, ColdError>> {
        self.lock().reads += 1;
        let key = key.to_owned();
        Box::pin(async move {
            let bytes = self.call("get", &key, self.objects.get_range(&key, range)).await?;
            self.lock().bytes_read += bytes.len() as u64;
            Ok(self.corrupt(bytes))
        })
    }

    fn list(&self, prefix: &str, after: Option<&str>, limit: usize) -> Fut<'_, Result<Vec<String>, ColdError>> {
        let (prefix, after) = (prefix.to_owned(), after.map(str::to_owned));
        Box::pin(async move {
            self.call("list", &prefix, self.objects.list(&prefix, after.as_deref(), limit))
                .await
        })
    }

    fn list_objects(
        &self,
        prefix: &str,
        after: Option<&str>,
        limit: usize,
    ) -> Fut<'_, Result<Vec<ObjectInfo>, ColdError>> {
        let (prefix, after) = (prefix.to_owned(), after.map(str::to_owned));
        Box::pin(async move {
            let listing = self.objects.list_objects(&prefix, after.as_deref(), limit);
            self.call("list", &prefix, listing).await
        })
    }

    fn delete(&self, key: &str) -> Fut<'_, Result<(), ColdError>> {
        let key = key.to_owned();
        Box::pin(async move { self.call("delete", &key, self.objects.delete(&key)).await })
    }
}

impl fmt::Debug for SimulatedColdStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SimulatedColdStore")
            .field("faults", &self.lock().faults)
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use storage::contract;

    use super::*;
    use crate::engine::{Engine, Options};

    fn cold() -> SimulatedColdStore {
        SimulatedColdStore::new(&RngSource::from_seed(1), EventSink::none())
            .with_latency(Duration::ZERO..Duration::ZERO)
    }

    fn now<T>(call: impl Future<Output = T>) -> T {
        call.now_or_never().expect("without latency nothing waits")
    }

    #[test]
    fn satisfies_the_contract() {
        now(contract::cold::all(&|| cold().mount()));
    }

    #[test]
    fn a_failed_call_has_its_effect_only_if_it_fails_after_that() {
        for (before, after, has_effect) in [(1.0, 0.0, false), (0.0, 1.0, true)] {
            let cold = cold();
            cold.change(|faults| (faults.fail_before_chance, faults.fail_after_chance) = (before, after));
            assert!(matches!(now(cold.put_if_absent("a", vec![])), Err(ColdError::Io(_))));
            cold.repair();
            let again = (now(cold.put_if_absent("a", vec![])), has_effect);
            assert!(matches!(again, (Ok(()), false) | (Err(ColdError::Exists), true)));
        }
    }

    #[test]
    fn a_flipped_bit_is_in_the_response_and_not_in_the_object() {
        let cold = cold();
        now(cold.put_if_absent("a", vec![Bytes::from_static(b"abc")])).unwrap();
        cold.change(|faults| faults.flip_chance = 1.0);
        assert_ne!(now(cold.get_range("a", 0..3)).unwrap(), "abc");
        cold.repair();
        assert_eq!(now(cold.get_range("a", 0..3)).unwrap(), "abc");
        assert_eq!((cold.puts(), cold.flipped()), (1, 1));
    }

    #[test]
    fn in_an_outage_every_call_fails() {
        let cold = cold();
        now(cold.put_if_absent("a", vec![])).unwrap();
        cold.change(|faults| faults.out = true);
        now(cold.put_if_absent("b", vec![])).unwrap_err();
        now(cold.get_range("a", 0..1)).unwrap_err();
        now(cold.list("", None, 1)).unwrap_err();
        now(cold.delete("a")).unwrap_err();
        cold.repair();
        assert_eq!(now(cold.list("", None, 9)).unwrap(), ["a"]);
    }

    #[test]
    fn a_slow_store_takes_longer() {
        let test = async {
            let cold = cold();
            cold.change(|faults| faults.slow = Duration::from_millis(30));
            let start = rt::Instant::now();
            cold.put_if_absent("a", vec![]).await.unwrap();
            assert!(start.elapsed() >= Duration::from_millis(30));
        };
        Engine::new(1, Options::default()).run_until(test).unwrap();
    }
}
