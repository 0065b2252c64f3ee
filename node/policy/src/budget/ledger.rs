//! What each client holds of a budget, and which claim is revoked next:
//!
//! 1. The largest idle claim. A client with less than half of an equal share keeps its idle claims, so that a greedy
//!    one cannot end a small upload that has paused.
//! 2. A claim of the client that holds the most, if that is more than the requester would hold (max-min fairness).

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    num::NonZeroU64,
    sync::Arc,
    time::Duration,
};

use net::rt::Instant;

use super::holder::{ClientId, Holder};

/// The least time between two scans for idle claims, so that a rejection does not cost a scan.
const SCAN_INTERVAL: Duration = Duration::from_millis(100);

/// How many of a client's newest claims are compared.
const CANDIDATES_MAX: usize = 256;

pub(super) type EntryId = NonZeroU64;

type Key = (ClientId, EntryId);

#[derive(Debug)]
pub(super) struct Entry {
    amount: usize,
    holder: Option<Arc<Holder>>,
}

impl Entry {
    fn waiting_since(&self) -> Option<Instant> {
        self.holder.as_ref()?.waiting_since()
    }
}

#[derive(Debug)]
pub(super) struct Ledger {
    capacity: usize,
    idle_after: Duration,
    entries: BTreeMap<Key, Entry>,
    last_id: EntryId,
    totals: BTreeMap<ClientId, usize>,
    by_total: BTreeSet<(usize, ClientId)>,
    /// The result of the last scan. The next victim is last.
    idle: Vec<Key>,
    scanned_at: Option<Instant>,
    /// The sum of the claims that are revoked, and not yet released.
    pub(super) revoked: usize,
    pub(super) revocations: u64,
}

impl Ledger {
    pub(super) fn new(capacity: usize, idle_after: Duration) -> Self {
        Self {
            capacity,
            idle_after,
            entries: BTreeMap::new(),
            last_id: EntryId::MIN,
            totals: BTreeMap::new(),
            by_total: BTreeSet::new(),
            idle: Vec::new(),
            scanned_at: None,
            revoked: 0,
            revocations: 0,
        }
    }

    pub(super) fn contains(&self, key: Key) -> bool {
        self.entries.contains_key(&key)
    }

    pub(super) fn insert(&mut self, client: ClientId, amount: usize, holder: Option<Arc<Holder>>) -> EntryId {
        self.last_id = self.last_id.saturating_add(1);
        self.entries.insert((client, self.last_id), Entry { amount, holder });
        self.set_total(client, self.total(client) + amount);
        self.last_id
    }

    pub(super) fn remove(&mut self, key @ (client, _): Key) -> Option<Entry> {
        let entry = self.entries.remove(&key)?;
        self.set_total(client, self.total(client) - entry.amount);
        Some(entry)
    }

    fn total(&self, client: ClientId) -> usize {
        self.totals.get(&client).copied().unwrap_or(0)
    }

    fn set_total(&mut self, client: ClientId, total: usize) {
        if let Some(previous) = self.totals.remove(&client) {
            self.by_total.remove(&(previous, client));
        }
        if total > 0 {
            self.totals.insert(client, total);
            self.by_total.insert((total, client));
        }
    }

    /// Revokes one claim for a client that needs `more`. Returns `false` if none gives way.
    pub(super) fn revoke_for(&mut self, client: ClientId, more: usize, now: Instant) -> bool {
        let victim = self
            .pop_idle(now)
            .or_else(|| self.claim_of_largest(self.total(client) + more));
        let Some(Entry { amount, holder }) = victim.and_then(|key| self.remove(key)) else {
            return false;
        };
        self.revoked += amount;
        self.revocations += 1;
        if let Some(holder) = holder {
            holder.revoke();
        }
        true
    }

    fn is_idle(&self, client: ClientId, entry: &Entry, now: Instant) -> bool {
        entry
            .waiting_since()
            .is_some_and(|since| since + self.idle_after <= now)
            && self.total(client).saturating_mul(2) >= self.capacity / self.totals.len()
    }

    fn pop_idle(&mut self, now: Instant) -> Option<Key> {
        if self.scanned_at.is_none_or(|at| at + SCAN_INTERVAL <= now) {
            let idle = self
                .entries
                .iter()
                .filter(|(key, entry)| self.is_idle(key.0, entry, now));
            let ranked =
                idle.map(|(key, entry)| (entry.amount, self.total(key.0), Reverse(entry.waiting_since()), *key));
            let mut ranked: Vec<_> = ranked.collect();
            ranked.sort_unstable();
            self.idle = ranked.into_iter().map(|(.., key)| key).collect();
            self.scanned_at = Some(now);
        }
        loop {
            let key = self.idle.pop()?;
            if self
                .entries
                .get(&key)
                .is_some_and(|entry| self.is_idle(key.0, entry, now))
            {
                return Some(key);
            }
        }
    }

    /// A claim of the client that holds the most, if that exceeds `floor`. Prefers one that is released at once, and
    /// then one whose holder waits for the client.
    fn claim_of_largest(&self, floor: usize) -> Option<Key> {
        let (_, client) = *self.by_total.last().filter(|(total, _)| *total > floor)?;
        let claims = self.entries.range((client, EntryId::MIN)..=(client, EntryId::MAX));
        let ranked = claims.rev().take(CANDIDATES_MAX).map(|(key, entry)| {
            (
                entry.holder.is_some(),
                entry.waiting_since().is_some(),
                entry.amount,
                *key,
            )
        });
        ranked.max().map(|(.., key)| key)
    }
}
