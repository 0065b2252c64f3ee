//! Coalescing of identical concurrent calls.
//!
//! A caller never takes the result of a call that began before it arrived, because that may be stale. It waits for that call to end, and
//! shares the next one with all that have arrived meanwhile.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use net::rt::{Mutex, MutexGuard};

/// The calls in flight, by what they ask for.
pub struct Coalescer<K, V> {
    slots: Mutex<Slots<K, V>>,
}

/// Each with the number of its callers.
type Slots<K, V> = BTreeMap<K, (usize, Arc<Slot<V>>)>;

struct Slot<V> {
    /// How many calls have begun.
    begun: AtomicU64,
    /// The number and the result of the last call. Locked during a call, and granted in the order of arrival.
    last: tokio::sync::Mutex<Option<(u64, V)>>,
}

/// Removes a slot when its last caller leaves.
struct Caller<'a, K: Ord, V> {
    coalescer: &'a Coalescer<K, V>,
    key: K,
}

impl<K: Ord, V> Drop for Caller<'_, K, V> {
    fn drop(&mut self) {
        let mut slots = self.coalescer.slots();
        if let Some((callers, _)) = slots.get_mut(&self.key) {
            *callers -= 1;
            if *callers == 0 {
                slots.remove(&self.key);
            }
        }
    }
}

impl<K, V> Default for Coalescer<K, V> {
    fn default() -> Self {
        let slots = Mutex::new(BTreeMap::new());
        Self { slots }
    }
}

impl<K, V> Coalescer<K, V> {
    #[track_caller]
    fn slots(&self) -> MutexGuard<'_, Slots<K, V>> {
        self.slots.acquire()
    }

    /// How many different calls are in flight.
    pub fn in_flight(&self) -> u64 {
        self.slots().len() as u64
    }
}

impl<K: Ord + Clone, V: Clone> Coalescer<K, V> {
    /// The result of a call for `key` that begins after this one: of `call`, or of another caller's. If a caller is dropped during its
    /// call, the next one makes its own.
    pub async fn share(&self, key: K, call: impl Future<Output = V>) -> V {
        let slot = self.enter(key.clone());
        let _caller = Caller { coalescer: self, key };
        let begun_before = slot.begun.load(Ordering::SeqCst);
        let mut last = slot.last.lock().await;
        if let Some((number, result)) = &*last
            && *number > begun_before
        {
            return result.clone();
        }
        let number = slot.begun.fetch_add(1, Ordering::SeqCst) + 1;
        let result = call.await;
        *last = Some((number, result.clone()));
        result
    }

    fn enter(&self, key: K) -> Arc<Slot<V>> {
        let mut slots = self.slots();
        let (callers, slot) = slots.entry(key).or_insert_with(|| {
            let begun = AtomicU64::new(0);
            let last = tokio::sync::Mutex::new(None);
            (0, Arc::new(Slot { begun, last }))
        });
        *callers += 1;
        slot.clone()
    }
}

#[cfg(test)]
mod tests {
    use futures_util::{FutureExt, future::join_all};
    use net::rt;

    use super::*;

    async fn numbered(calls: &AtomicU64) -> u64 {
        let number = calls.fetch_add(1, Ordering::SeqCst) + 1;
        rt::sleep(std::time::Duration::from_millis(5)).await;
        number
    }

    #[test]
    fn callers_share_the_next_call_and_never_the_one_in_flight() {
        net_testkit::run(async {
            let (coalescer, calls) = (Coalescer::default(), AtomicU64::new(0));
            let callers = ["a", "a", "b", "a", "a"].map(|key| coalescer.share(key, numbered(&calls)));
            assert_eq!(join_all(callers).await, [1, 3, 2, 3, 3]);
            assert_eq!(coalescer.in_flight(), 0);
        });
    }

    #[test]
    fn a_dropped_caller_leaves_the_call_to_the_next() {
        net_testkit::run(async {
            let coalescer = Coalescer::default();
            let mut first = Box::pin(coalescer.share((), std::future::pending()));
            let mut second = Box::pin(coalescer.share((), async { 2 }));
            assert_eq!((&mut first).now_or_never(), None);
            assert_eq!((&mut second).now_or_never(), None);
            drop(first);
            assert_eq!(second.await, 2);
            assert_eq!(coalescer.in_flight(), 0);
        });
    }
}
