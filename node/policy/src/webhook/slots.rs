//! Limits on deliveries in flight. The limit per receiver keeps a slow one from taking the slots of all others.
//! *Additional* deliveries, whose subscription already has one in flight, share half of each limit.

use std::{collections::BTreeMap, sync::Arc};

use net::rt::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::url::Host;

/// The most deliveries in flight.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DeliveryLimits {
    /// To all receivers.
    pub per_node: usize,
    /// To one host and port.
    pub per_receiver: usize,
}

/// One limit.
#[derive(Clone)]
struct Capacity {
    all: Arc<Semaphore>,
    additional: Arc<Semaphore>,
}

impl Capacity {
    fn new(limit: usize) -> Self {
        Self {
            all: Arc::new(Semaphore::new(limit)),
            additional: Arc::new(Semaphore::new(limit / 2)),
        }
    }
}

/// Host and port.
type Receiver = (Host, u16);

/// The receivers for which slots are held or awaited.
type Receivers = Arc<Mutex<BTreeMap<Receiver, Usage>>>;

struct Usage {
    capacity: Capacity,
    registrations: usize,
}

pub(super) struct Slots {
    node: Capacity,
    per_receiver: usize,
    receivers: Receivers,
}

/// The permission for one delivery. Dropping it frees the slot.
#[must_use = "the slot is freed when it is dropped"]
pub struct Slot {
    _permits: Vec<OwnedSemaphorePermit>,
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
    pub(super) fn new(limits: DeliveryLimits) -> Self {
        Self {
            node: Capacity::new(limits.per_node),
            per_receiver: limits.per_receiver,
            receivers: Receivers::default(),
        }
    }

    pub(super) async fn acquire(&self, receiver: Receiver, is_additional: bool) -> Slot {
        let (registration, of_receiver) = self.register(receiver);
        let of_node = self.node.clone();
        // In this order, so that those who wait for a slow receiver, or as additional deliveries, take nothing from the others.
        let additional = [of_receiver.additional, of_node.additional]
            .into_iter()
            .filter(|_| is_additional);
        let semaphores: Vec<_> = additional.chain([of_receiver.all, of_node.all]).collect();
        let mut permits = Vec::with_capacity(semaphores.len());
        for semaphore in semaphores {
            permits.push(
                semaphore
                    .acquire_owned()
                    .await
                    .expect("the semaphores are never closed"),
            );
        }
        Slot {
            _permits: permits,
            _registration: registration,
        }
    }

    fn register(&self, receiver: Receiver) -> (Registration, Capacity) {
        let mut receivers = self.receivers.acquire();
        let usage = receivers.entry(receiver.clone()).or_insert_with(|| Usage {
            capacity: Capacity::new(self.per_receiver),
            registrations: 0,
        });
        usage.registrations += 1;
        let registration = Registration {
            receivers: self.receivers.clone(),
            receiver,
        };
        (registration, usage.capacity.clone())
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    const PER_NODE: usize = 24;
    const PER_RECEIVER: usize = 8;

    fn slots() -> Slots {
        Slots::new(DeliveryLimits {
            per_node: PER_NODE,
            per_receiver: PER_RECEIVER,
        })
    }

    fn receiver(host: usize) -> Receiver {
        (Host::Name(format!("host{host}.example")), 443)
    }

    fn take_all(slots: &Slots, host: usize, is_additional: bool) -> Vec<Slot> {
        std::iter::from_fn(|| slots.acquire(receiver(host), is_additional).now_or_never()).collect()
    }

    #[test]
    fn additional_deliveries_leave_half_of_each_limit() {
        let slots = slots();
        let mut additional = take_all(&slots, 0, true);
        assert_eq!(additional.len(), PER_RECEIVER / 2);
        additional.extend((1..100).flat_map(|host| take_all(&slots, host, true)));
        assert_eq!(additional.len(), PER_NODE / 2);
        assert_eq!(take_all(&slots, 0, false).len(), PER_RECEIVER / 2);
    }

    #[test]
    fn waiting_for_a_slow_receiver_takes_nothing_from_others() {
        let slots = slots();
        let mut held = take_all(&slots, 0, false);
        assert_eq!(held.len(), PER_RECEIVER);
        let mut waiting: Vec<_> = (0..PER_NODE)
            .map(|_| Box::pin(slots.acquire(receiver(0), false)))
            .collect();
        assert!(waiting.iter_mut().all(|waiter| waiter.now_or_never().is_none()));

        let others: Vec<_> = (1..100).flat_map(|host| take_all(&slots, host, false)).collect();
        assert_eq!(others.len(), PER_NODE - PER_RECEIVER);

        held.pop();
        assert!((&mut waiting[1]).now_or_never().is_none());
        assert!((&mut waiting[0]).now_or_never().is_some());
    }

    #[test]
    fn freed_slots_and_cancelled_waiters_leave_nothing() {
        let slots = slots();
        let held: Vec<_> = (0..100).flat_map(|host| take_all(&slots, host, false)).collect();
        drop(held);
        assert!(slots.receivers.lock().unwrap().is_empty());
        assert_eq!(slots.node.all.available_permits(), PER_NODE);
    }
}
