//! Limits on deliveries in flight. The limit per receiver keeps a slow one from taking the slots of all others.

use std::{collections::BTreeMap, sync::Arc};

use net::rt::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::url::{Host, WebhookUrl};

const PER_NODE: usize = 256;
const PER_RECEIVER: usize = 32;

/// Host and port.
type Receiver = (Host, u16);

/// The receivers for which slots are held or awaited.
type Receivers = Arc<Mutex<BTreeMap<Receiver, Usage>>>;

struct Usage {
    semaphore: Arc<Semaphore>,
    registrations: usize,
}

pub(super) struct Slots {
    node: Arc<Semaphore>,
    receivers: Receivers,
}

/// The permission for one delivery. Dropping it frees the slot.
#[must_use = "the slot is freed when it is dropped"]
pub struct Slot {
    _permits: [OwnedSemaphorePermit; 2],
    _registration: Registration,
}

/// Keeps a receiver in the map.
struct Registration {
    receivers: Receivers,
    receiver: Receiver,
}

impl Drop for Registration {
    fn drop(&mut self) {
        let mut receivers = self.receivers.acquire();
        if let Some(usage) = receivers.get_mut(&self.receiver) {
            usage.registrations -= 1;
            if usage.registrations == 0 {
                receivers.remove(&self.receiver);
            }
        }
    }
}

impl Slots {
    pub(super) fn new() -> Self {
        Self {
            node: Arc::new(Semaphore::new(PER_NODE)),
            receivers: Receivers::default(),
        }
    }

    pub(super) async fn acquire(&self, url: &WebhookUrl) -> Slot {
        let (registration, semaphore) = self.register(url);
        // In this order, so that those who wait for a slow receiver hold no permit of the node.
        let of_receiver = semaphore.acquire_owned().await;
        let of_node = self.node.clone().acquire_owned().await;
        Slot {
            _permits: [of_receiver, of_node].map(|permit| permit.expect("the semaphores are never closed")),
            _registration: registration,
        }
    }

    fn register(&self, url: &WebhookUrl) -> (Registration, Arc<Semaphore>) {
        let receiver = (url.host.clone(), url.port);
        let mut receivers = self.receivers.acquire();
        let usage = receivers.entry(receiver.clone()).or_insert_with(|| Usage {
            semaphore: Arc::new(Semaphore::new(PER_RECEIVER)),
            registrations: 0,
        });
        usage.registrations += 1;
        let registration = Registration {
            receivers: self.receivers.clone(),
            receiver,
        };
        (registration, usage.semaphore.clone())
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    fn url(host: usize) -> WebhookUrl {
        format!("https://host{host}.example/").parse().unwrap()
    }

    fn take_all(slots: &Slots, url: &WebhookUrl) -> Vec<Slot> {
        std::iter::from_fn(|| slots.acquire(url).now_or_never()).collect()
    }

    #[test]
    fn waiting_for_a_slow_receiver_takes_nothing_from_others() {
        let slots = Slots::new();
        let slow = url(0);
        let mut held = take_all(&slots, &slow);
        assert_eq!(held.len(), PER_RECEIVER);
        let mut waiting: Vec<_> = (0..PER_NODE).map(|_| Box::pin(slots.acquire(&slow))).collect();
        assert!(waiting.iter_mut().all(|waiter| waiter.now_or_never().is_none()));

        let others: Vec<_> = (1..100).flat_map(|host| take_all(&slots, &url(host))).collect();
        assert_eq!(others.len(), PER_NODE - PER_RECEIVER);

        held.pop();
        assert!((&mut waiting[1]).now_or_never().is_none());
        assert!((&mut waiting[0]).now_or_never().is_some());
    }

    #[test]
    fn freed_slots_and_cancelled_waiters_leave_nothing() {
        let slots = Slots::new();
        let held: Vec<_> = (0..100).flat_map(|host| take_all(&slots, &url(host))).collect();
        drop(held);
        assert!(slots.receivers.lock().unwrap().is_empty());
        assert_eq!(slots.node.available_permits(), PER_NODE);
    }
}
