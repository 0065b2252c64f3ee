//! Watch channel: keeps the last value, and wakes its receivers in the order in which they began to wait.
//!
//! The watch channel of tokio wakes in an order that the operating system seeds, so a simulation would not be reproducible.

use std::ops::Deref;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard};

use openraft::async_runtime::watch::{RecvError, SendError, Watch, WatchReceiver, WatchSender};
use openraft::{OptionalSend, OptionalSync};
use tokio::sync::{Notify, OnceCell};

/// The channel for openraft.
#[derive(Debug)]
pub(crate) struct FifoWatch;

impl Watch for FifoWatch {
    type Sender<T: OptionalSend + OptionalSync> = Sender<T>;
    type Receiver<T: OptionalSend + OptionalSync> = Receiver<T>;
    type Ref<'a, T: OptionalSend + 'a> = Ref<'a, T>;

    fn channel<T: OptionalSend + OptionalSync>(init: T) -> (Sender<T>, Receiver<T>) {
        channel(init)
    }
}

/// A sender, and a receiver that has seen the first value.
fn channel<T>(init: T) -> (Sender<T>, Receiver<T>) {
    let shared = Arc::new(Shared {
        value: RwLock::new(init),
        version: AtomicU64::new(0),
        senders: AtomicUsize::new(1),
        receivers: AtomicUsize::new(1),
        changed: Notify::new(),
        filter: OnceCell::new(),
    });
    (Sender { shared: shared.clone() }, Receiver { shared, seen: 0 })
}

struct Shared<T> {
    value: RwLock<T>,
    /// Counts the values sent.
    version: AtomicU64,
    senders: AtomicUsize,
    receivers: AtomicUsize,
    /// Notified after each value, and when the last sender is dropped. Wakes in the order of waiting.
    changed: Notify,
    filter: OnceCell<Filter<T>>,
}

/// See [`Receiver::ignore_modifications`].
struct Filter<T> {
    clone: fn(&T) -> T,
    is_ignored: fn(T, &T) -> bool,
}

impl<T> Shared<T> {
    fn read(&self) -> Ref<'_, T> {
        Ref(self.value.read().unwrap_or_else(PoisonError::into_inner))
    }

    fn announce(&self) {
        self.version.fetch_add(1, Ordering::AcqRel);
        self.changed.notify_waiters();
    }
}

/// A borrowed value. Holds a read lock, so it must not be kept across an await.
pub(crate) struct Ref<'a, T>(RwLockReadGuard<'a, T>);

impl<T> Deref for Ref<'_, T> {
    type Target = T;
    fn deref(&self) -> &T {
        &self.0
    }
}

/// The sending half.
pub(crate) struct Sender<T> {
    shared: Arc<Shared<T>>,
}

impl<T> Clone for Sender<T> {
    fn clone(&self) -> Self {
        self.shared.senders.fetch_add(1, Ordering::Relaxed);
        let shared = self.shared.clone();
        Self { shared }
    }
}

impl<T> Drop for Sender<T> {
    fn drop(&mut self) {
        if self.shared.senders.fetch_sub(1, Ordering::AcqRel) == 1 {
            self.shared.changed.notify_waiters();
        }
    }
}

impl<T: OptionalSend + OptionalSync> WatchSender<FifoWatch, T> for Sender<T> {
    fn send(&self, value: T) -> Result<(), SendError<T>> {
        if self.shared.receivers.load(Ordering::Acquire) == 0 {
            return Err(SendError(value));
        }
        let old = std::mem::replace(
            &mut *self.shared.value.write().unwrap_or_else(PoisonError::into_inner),
            value,
        );
        self.shared.announce();
        drop(old);
        Ok(())
    }

    fn send_if_modified<F: FnOnce(&mut T) -> bool>(&self, modify: F) -> bool {
        let mut value = self.shared.value.write().unwrap_or_else(PoisonError::into_inner);
        let filtered = self.shared.filter.get().map(|filter| (filter, (filter.clone)(&value)));
        let modified = modify(&mut value);
        let is_announced = modified && !filtered.is_some_and(|(filter, old)| (filter.is_ignored)(old, &value));
        drop(value);
        if is_announced {
            self.shared.announce();
        }
        modified
    }

    fn borrow_watched(&self) -> Ref<'_, T> {
        self.shared.read()
    }

    fn subscribe(&self) -> Receiver<T> {
        self.shared.receivers.fetch_add(1, Ordering::AcqRel);
        Receiver {
            seen: self.shared.version.load(Ordering::Acquire),
            shared: self.shared.clone(),
        }
    }
}

/// The receiving half.
pub(crate) struct Receiver<T> {
    shared: Arc<Shared<T>>,
    seen: u64,
}

impl<T: Clone> Receiver<T> {
    /// From now on, `send_if_modified` notifies no receiver of this channel if `is_ignored` holds for the old and the
    /// new value. The new value is still stored. Only the first call has an effect.
    pub(crate) fn ignore_modifications(&self, is_ignored: fn(T, &T) -> bool) {
        let clone = T::clone;
        let _first_or_not = self.shared.filter.set(Filter { clone, is_ignored });
    }
}

impl<T> Clone for Receiver<T> {
    fn clone(&self) -> Self {
        self.shared.receivers.fetch_add(1, Ordering::AcqRel);
        Self {
            shared: self.shared.clone(),
            seen: self.seen,
        }
    }
}

impl<T> Drop for Receiver<T> {
    fn drop(&mut self) {
        self.shared.receivers.fetch_sub(1, Ordering::AcqRel);
    }
}

impl<T: OptionalSend + OptionalSync> WatchReceiver<FifoWatch, T> for Receiver<T> {
    async fn changed(&mut self) -> Result<(), RecvError> {
        loop {
            // Created first: it completes if a value is sent from here on.
            let changed = self.shared.changed.notified();
            // Before the version: the last value must be seen, also if the sender is dropped right after it.
            let has_ended = self.shared.senders.load(Ordering::Acquire) == 0;
            let version = self.shared.version.load(Ordering::Acquire);
            if version != self.seen {
                self.seen = version;
                return Ok(());
            }
            if has_ended {
                return Err(RecvError(()));
            }
            changed.await;
        }
    }

    fn borrow_watched(&self) -> Ref<'_, T> {
        self.shared.read()
    }

    fn borrow_and_update(&mut self) -> Ref<'_, T> {
        // The lock first: otherwise a value that is sent in between would count as seen.
        let value = self.shared.read();
        self.seen = self.shared.version.load(Ordering::Acquire);
        value
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn a_value_is_seen_once() {
        let (sender, mut receiver) = channel(1);
        assert!(receiver.changed().now_or_never().is_none());
        sender.send(2).unwrap();
        sender.send(3).unwrap();
        assert_eq!(receiver.changed().now_or_never(), Some(Ok(())));
        assert_eq!(*receiver.borrow_watched(), 3);
        assert!(receiver.changed().now_or_never().is_none());
    }

    #[test]
    fn a_value_sent_before_the_sender_is_dropped_is_seen() {
        let (sender, mut receiver) = channel(1);
        sender.send(2).unwrap();
        drop(sender);
        assert_eq!(receiver.changed().now_or_never(), Some(Ok(())));
        assert_eq!(receiver.changed().now_or_never(), Some(Err(RecvError(()))));
    }

    #[test]
    fn a_value_sent_by_another_thread_just_before_it_ends_is_seen() {
        for _ in 0..1_000 {
            let (sender, mut receiver) = channel(1);
            let changed = std::thread::scope(|scope| {
                scope.spawn(move || sender.send(2).unwrap());
                loop {
                    if let Some(changed) = receiver.changed().now_or_never() {
                        break changed;
                    }
                }
            });
            assert_eq!(changed, Ok(()));
        }
    }

    #[test]
    fn an_ignored_modification_is_stored_without_a_notification() {
        let (sender, mut receiver) = channel(10);
        receiver.ignore_modifications(|old, new| old / 10 == new / 10);
        for (value, is_notified) in [(11, false), (20, true), (21, false)] {
            sender.send_if_different(value);
            assert_eq!(receiver.changed().now_or_never().is_some(), is_notified, "{value}");
            assert_eq!(*receiver.borrow_watched(), value);
        }
    }

    #[test]
    fn a_send_without_receivers_is_an_error() {
        let (sender, receiver) = channel(1);
        drop(receiver);
        assert!(sender.send(2).is_err());
        assert!(sender.send_if_modified(|value| {
            *value = 3;
            true
        }));
        let mut late = sender.subscribe();
        assert_eq!(*late.borrow_watched(), 3);
        assert!(late.changed().now_or_never().is_none());
    }

    #[test]
    fn receivers_wake_in_the_order_in_which_they_wait() {
        use std::sync::Mutex;
        use std::task::{Context, Wake, Waker};

        struct Note(Arc<Mutex<Vec<usize>>>, usize, AtomicUsize);
        impl Wake for Note {
            fn wake(self: Arc<Self>) {
                self.2.fetch_add(1, Ordering::Relaxed);
                self.0.lock().unwrap().push(self.1);
            }
        }
        let order = Arc::new(Mutex::new(Vec::new()));
        let (sender, receiver) = channel(0);
        let mut receivers = vec![receiver; 5];
        let mut waits: Vec<_> = receivers
            .iter_mut()
            .map(|receiver| Box::pin(receiver.changed()))
            .collect();
        for (number, wait) in waits.iter_mut().enumerate() {
            let waker = Waker::from(Arc::new(Note(order.clone(), number, AtomicUsize::new(0))));
            assert!(wait.as_mut().poll(&mut Context::from_waker(&waker)).is_pending());
        }
        drop(waits.remove(2));
        sender.send(1).unwrap();
        assert_eq!(*order.lock().unwrap(), [0, 1, 3, 4]);
    }
}
