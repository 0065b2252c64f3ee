//! Budgets: resources of a node that its clients share, such as memory, reader slots and connections.
//!
//! One client may use a whole budget. When it is exhausted, a client that needs more revokes other [`Claim`]s if the
//! `ledger` allows that, and waits until they are released. The capacity is never exceeded.
//!
//! | file | contents |
//! |---|---|
//! | `holder` | the client, and the request or connection, that a claim belongs to |
//! | `ledger` | what each client holds, and which claim is revoked next |

mod holder;
mod ledger;

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::SeqCst},
    },
    time::Duration,
};

use net::rt::{self, Backoff, Instant, Mutex};
use tokio::sync::Notify;

pub use holder::{ClientId, Holder};
use ledger::{EntryId, Ledger};

/// While at most `1 / UNRECORDED_PART` of a budget is used, claims without a holder bypass the ledger and its lock.
const UNRECORDED_PART: usize = 16;

/// How long a claim waits for revoked ones. A write that is being replicated keeps its claim until it has an outcome.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(5);

/// The first and the longest pause of [`Claim::wait_for`].
const PAUSE_MIN: Duration = Duration::from_millis(5);
const PAUSE_MAX: Duration = Duration::from_millis(200);

/// See the [module](self).
#[derive(Debug)]
pub struct Budget {
    capacity: usize,
    /// The sum of all claims, including `promised`.
    used: AtomicUsize,
    /// What claims will get when the revoked ones are released.
    promised: AtomicUsize,
    ledger: Mutex<Ledger>,
    /// Notified of releases and revocations while `used` exceeds the capacity.
    changed: Notify,
}

/// The budget has no capacity for this client.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Exhausted;

impl Budget {
    /// A holder that has waited for its client for `idle_after` is idle.
    pub fn new(capacity: u64, idle_after: Duration) -> Arc<Self> {
        let capacity = usize::try_from(capacity).unwrap_or(usize::MAX);
        Arc::new(Self {
            capacity,
            used: AtomicUsize::new(0),
            promised: AtomicUsize::new(0),
            ledger: Mutex::new(Ledger::new(capacity, idle_after)),
            changed: Notify::new(),
        })
    }

    /// How much is taken.
    pub fn held(&self) -> usize {
        self.used.load(SeqCst).min(self.capacity)
    }

    /// How many claims were revoked.
    pub fn revocations(&self) -> u64 {
        self.ledger.acquire().revocations
    }

    /// An empty claim.
    pub fn claim(self: &Arc<Self>, client: ClientId) -> Claim {
        Claim {
            budget: self.clone(),
            client,
            amount: 0,
            holder: None,
            entry: None,
        }
    }

    fn take(&self, amount: usize, limit: usize) -> bool {
        let add = |used: usize| used.checked_add(amount).filter(|used| *used <= limit);
        self.used.try_update(SeqCst, SeqCst, add).is_ok()
    }
}

/// A part of a [`Budget`], which is released on drop.
#[derive(Debug)]
pub struct Claim {
    budget: Arc<Budget>,
    client: ClientId,
    amount: usize,
    holder: Option<Arc<Holder>>,
    /// The claim is revoked if the ledger lacks this entry.
    entry: Option<EntryId>,
}

/// A part of a claim that is not available yet. It is released on drop.
struct Promise<'a> {
    claim: &'a mut Claim,
    amount: usize,
}

impl Claim {
    pub fn amount(&self) -> usize {
        self.amount
    }

    /// The same after [`Claim::set_holder`].
    #[must_use]
    pub fn held_by(mut self, holder: &Arc<Holder>) -> Self {
        self.set_holder(Some(holder));
        self
    }

    /// Sets what is notified if the claim is revoked. Without a holder, a revoked claim only cannot grow.
    pub fn set_holder(&mut self, holder: Option<&Arc<Holder>>) {
        if self.holder.as_ref().map(Arc::as_ptr) != holder.map(Arc::as_ptr) {
            self.holder = holder.cloned();
            self.record_for(self.client);
        }
    }

    /// Attributes the claim to another client.
    pub fn transfer(&mut self, client: ClientId) {
        if client != self.client {
            self.record_for(client);
        }
    }

    fn record_for(&mut self, client: ClientId) {
        let budget = self.budget.clone();
        if self.amount > 0 {
            let mut ledger = budget.ledger.acquire();
            if self
                .entry
                .is_some_and(|entry| ledger.remove((self.client, entry)).is_none())
            {
                return self.holder.iter().for_each(|holder| holder.revoke());
            }
            self.entry = Some(ledger.insert(client, self.amount, self.holder.clone()));
        }
        self.client = client;
    }

    fn is_revoked(&self, ledger: &Ledger) -> bool {
        self.entry.is_some_and(|entry| !ledger.contains((self.client, entry)))
    }

    /// Changes the amount of a claim that is not revoked.
    fn record(&mut self, ledger: &mut Ledger, amount: usize) {
        if let Some(entry) = self.entry {
            ledger.remove((self.client, entry));
        }
        self.amount = amount;
        self.entry = (amount > 0).then(|| ledger.insert(self.client, amount, self.holder.clone()));
    }

    /// Changes the amount, unless that needs more than is free.
    #[must_use]
    pub fn try_resize(&mut self, amount: usize) -> bool {
        if amount <= self.amount {
            self.shrink_to(amount);
            return true;
        }
        let (more, capacity) = (amount - self.amount, self.budget.capacity);
        if self.entry.is_none() && self.holder.is_none() && self.budget.take(more, capacity / UNRECORDED_PART) {
            self.amount = amount;
            return true;
        }
        let budget = self.budget.clone();
        let mut ledger = budget.ledger.acquire();
        let is_taken = !self.is_revoked(&ledger) && budget.take(more, capacity);
        if is_taken {
            self.record(&mut ledger, amount);
        }
        is_taken
    }

    /// Changes the amount, and revokes other claims if necessary.
    ///
    /// # Errors
    /// If no other claim gives way, or this one is revoked. The amount is unchanged then.
    pub async fn resize(&mut self, amount: usize) -> Result<(), Exhausted> {
        if self.try_resize(amount) {
            return Ok(());
        }
        let promise = self.preempt(amount)?;
        // Boxed to keep the future small.
        let redeemed = Box::pin(rt::timeout(RELEASE_TIMEOUT, promise.redeem())).await;
        redeemed.unwrap_or(Err(Exhausted))
    }

    /// Repeats [`Claim::resize`]. The claim is empty meanwhile, so waiting claims cannot deadlock.
    ///
    /// # Errors
    /// At the deadline.
    pub async fn wait_for(&mut self, amount: usize, deadline: Instant) -> Result<(), Exhausted> {
        let mut backoff = Backoff::new(PAUSE_MIN, PAUSE_MAX, deadline);
        while self.resize(amount).await.is_err() {
            self.shrink_to(0);
            if !backoff.wait().await {
                return Err(Exhausted);
            }
        }
        Ok(())
    }

    fn preempt(&mut self, amount: usize) -> Result<Promise<'_>, Exhausted> {
        let (budget, more) = (self.budget.clone(), amount - self.amount);
        let mut ledger = budget.ledger.acquire();
        while amount <= budget.capacity && !self.is_revoked(&ledger) {
            if budget.take(more, budget.capacity.saturating_add(ledger.revoked)) {
                budget.promised.fetch_add(more, SeqCst);
                self.record(&mut ledger, amount);
                return Ok(Promise {
                    claim: self,
                    amount: more,
                });
            }
            if !ledger.revoke_for(self.client, more, Instant::now()) {
                break;
            }
            budget.changed.notify_waiters();
        }
        Err(Exhausted)
    }

    /// Releases all but `amount`.
    pub fn shrink_to(&mut self, amount: usize) {
        if amount >= self.amount {
            return;
        }
        if self.entry.is_none() {
            self.release(self.amount - amount);
            self.amount = amount;
            return;
        }
        let budget = self.budget.clone();
        self.shrink_recorded(&mut budget.ledger.acquire(), amount);
    }

    fn shrink_recorded(&mut self, ledger: &mut Ledger, amount: usize) {
        let released = self.amount - amount;
        if self.is_revoked(ledger) {
            ledger.revoked -= released;
            self.amount = amount;
            self.entry = self.entry.filter(|_| amount > 0);
        } else {
            self.record(ledger, amount);
        }
        self.release(released);
    }

    fn release(&self, amount: usize) {
        if self.budget.used.fetch_sub(amount, SeqCst) > self.budget.capacity {
            self.budget.changed.notify_waiters();
        }
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        self.shrink_to(0);
    }
}

impl Promise<'_> {
    /// Waits until the amount is free.
    async fn redeem(mut self) -> Result<(), Exhausted> {
        let budget = self.claim.budget.clone();
        loop {
            let changed = budget.changed.notified();
            {
                let ledger = budget.ledger.acquire();
                if self.claim.is_revoked(&ledger) {
                    return Err(Exhausted);
                }
                if budget.used.load(SeqCst) - budget.promised.load(SeqCst) + self.amount <= budget.capacity {
                    budget.promised.fetch_sub(std::mem::take(&mut self.amount), SeqCst);
                    return Ok(());
                }
            }
            changed.await;
        }
    }
}

impl Drop for Promise<'_> {
    fn drop(&mut self) {
        if self.amount > 0 {
            let budget = self.claim.budget.clone();
            let mut ledger = budget.ledger.acquire();
            budget.promised.fetch_sub(self.amount, SeqCst);
            self.claim.shrink_recorded(&mut ledger, self.claim.amount - self.amount);
        }
    }
}

#[cfg(test)]
mod tests;
