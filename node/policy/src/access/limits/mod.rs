//! Limits: how much the holder of a token or a bucket may use, over all nodes.
//!
//! Each node has the same account of every limited token and bucket. It grows with time, and each use takes from it. Nodes tell each other
//! several times a second what was used, so an account may go below zero: then nothing more is taken until time has made up for it. So the
//! average over some seconds is the limit, and no request waits for another node.

use std::{collections::BTreeMap, time::Duration};

use net::rt::{Instant, Mutex, MutexGuard};
use node_model::ids::MemberId;
use serde::{Deserialize, Serialize};

/// How many seconds' worth an account holds when nothing was used for a while.
const BURST_SECONDS: f64 = 0.5;

/// How long what another node told counts.
const HOLDS: Duration = Duration::from_secs(10);

/// When a live reader that was refused should try again.
const READER_RETRY: Duration = Duration::from_secs(5);

/// How much may be used. `None`: any amount.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Limits {
    /// Requests a second.
    pub requests: Option<u64>,
    /// Bytes of request and response bodies a second.
    pub bytes: Option<u64>,
    /// Readers that follow streams live.
    pub readers: Option<u64>,
    /// Streams in a bucket, or in the scopes of a token.
    pub streams: Option<u64>,
    /// Bytes stored in these streams.
    pub stored: Option<u64>,
    /// Subscriptions in the scopes of a token.
    pub subscriptions: Option<u64>,
    /// Streams that these link explicitly.
    pub links: Option<u64>,
}

impl Limits {
    /// Whether there are any on requests, their bytes, or readers.
    pub(super) fn limits_use(&self) -> bool {
        self.requests.or(self.bytes).or(self.readers).is_some()
    }

    /// Whether there are any on what is stored.
    pub(super) fn has_quota(&self) -> bool {
        self.streams.or(self.stored).is_some()
    }
}

/// Who uses something. A part of peer messages: variants are only added at the end.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Account {
    /// The holder of a token, by its name in the rules.
    Token(String),
    /// A bucket.
    Bucket(String),
    /// The holder of JSON Web Tokens, by their claim `sub`.
    Subject(String),
    /// All requests without a token.
    #[default]
    Anonymous,
}

impl Account {
    /// The identity that all access tokens of a client share; `None` if it is anonymous.
    #[must_use]
    pub fn client(&self) -> Option<String> {
        match self {
            Self::Token(name) => Some(format!("token:{name}")),
            Self::Subject(subject) => Some(format!("sub:{subject}")),
            Self::Bucket(_) | Self::Anonymous => None,
        }
    }
}

/// A limit that is reached.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LimitReached {
    /// What there is too much of.
    pub what: &'static str,
    /// The limit.
    pub limit: u64,
    /// After which time a request may succeed.
    pub retry_after: Duration,
}

/// What a node has used since it last told, and what it holds now. A peer message: fields are only added at the end.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
pub struct Usage {
    /// Requests since the last message.
    pub requests: u64,
    /// Bytes since the last message.
    pub bytes: u64,
    /// Live readers now.
    pub readers: u64,
}

/// Something that is used at a rate.
#[derive(Debug, Clone, Copy)]
struct Rate {
    limit: u64,
    /// What may be used now. Below zero after more was used than there was.
    left: f64,
    at: Instant,
}

impl Rate {
    /// Gives an account its present limit. What was used without a limit is no debt.
    fn set(rate: &mut Option<Self>, limit: Option<u64>, now: Instant) {
        *rate = limit.map(|limit| {
            let left = rate.as_mut().map_or(f64::MAX, |rate| rate.refill(now));
            let left = left.min(Self::burst(limit));
            Self { limit, left, at: now }
        });
    }

    /// What an idle account holds: at least one request.
    fn burst(limit: u64) -> f64 {
        (limit as f64 * BURST_SECONDS).max(1.0)
    }

    /// Adds what time has brought, and returns what may be used now.
    fn refill(&mut self, now: Instant) -> f64 {
        let passed = now.saturating_duration_since(self.at).as_secs_f64();
        self.left = (self.left + passed * self.limit as f64).min(Self::burst(self.limit));
        self.at = self.at.max(now);
        self.left
    }

    fn take(rate: &mut Option<Self>, amount: u64, now: Instant) {
        if let Some(rate) = rate {
            rate.left = rate.refill(now) - amount as f64;
        }
    }

    /// How long until something may be used, if not now.
    fn wait(&mut self, now: Instant) -> Option<Duration> {
        let missing = 1.0 - self.refill(now);
        // Rounded up.
        (missing > 0.0)
            .then(|| Duration::try_from_secs_f64(missing / self.limit as f64 + 0.001).unwrap_or(Duration::MAX))
    }
}

/// The use of one account.
#[derive(Debug, Default)]
struct Used {
    requests: Option<Rate>,
    bytes: Option<Rate>,
    /// Since the last message to the others, and held now.
    own: Usage,
    /// The last message.
    told: Usage,
    /// What other nodes hold, and when they told.
    others: BTreeMap<MemberId, (Usage, Instant)>,
}

impl Used {
    /// Live readers on all nodes.
    fn readers(&self, now: Instant) -> u64 {
        let others = self.others.values();
        let others = others.filter(|(_, told)| now.saturating_duration_since(*told) < HOLDS);
        self.own.readers + others.map(|(usage, _)| usage.readers).sum::<u64>()
    }

    /// Whether a new account would be the same.
    fn is_idle(&mut self, now: Instant) -> bool {
        let is_full = |rate: &mut Option<Rate>| {
            rate.as_mut()
                .is_none_or(|rate| rate.refill(now) >= Rate::burst(rate.limit))
        };
        is_full(&mut self.requests)
            && is_full(&mut self.bytes)
            && self.told == Usage::default()
            && self.readers(now) == 0
    }
}

/// The accounts of a node.
#[derive(Debug, Default)]
pub struct Accounts(Mutex<BTreeMap<Account, Used>>);

impl Accounts {
    #[track_caller]
    fn all(&self) -> MutexGuard<'_, BTreeMap<Account, Used>> {
        self.0.acquire()
    }

    fn with<T>(&self, account: &Account, change: impl FnOnce(&mut Used) -> T) -> T {
        let mut all = self.all();
        match all.get_mut(account) {
            Some(used) => change(used),
            None => change(all.entry(account.clone()).or_default()),
        }
    }

    /// Takes one request from an account.
    ///
    /// # Errors
    /// If a limit is reached; nothing is taken then.
    pub fn admit(&self, account: &Account, limits: &Limits, now: Instant) -> Result<(), LimitReached> {
        self.with(account, |used| {
            let rates = [
                ("requests per second", &mut used.requests, limits.requests),
                ("bytes per second", &mut used.bytes, limits.bytes),
            ];
            for (what, rate, limit) in rates {
                Rate::set(rate, limit, now);
                if let Some(rate) = rate
                    && let Some(retry_after) = rate.wait(now)
                {
                    let limit = rate.limit;
                    return Err(LimitReached {
                        what,
                        limit,
                        retry_after,
                    });
                }
            }
            Rate::take(&mut used.requests, 1, now);
            used.own.requests += 1;
            Ok(())
        })
    }

    /// Takes bytes from an account, also more than it holds: they have been sent or received. Returns how long it takes until there are some
    /// again, if there are none.
    pub fn take_bytes(&self, account: &Account, limits: &Limits, bytes: u64, now: Instant) -> Option<Duration> {
        self.with(account, |used| {
            // A response may last longer than an idle account is remembered.
            if used.bytes.is_none() {
                Rate::set(&mut used.bytes, limits.bytes, now);
            }
            Rate::take(&mut used.bytes, bytes, now);
            used.own.bytes += bytes;
            used.bytes.as_mut()?.wait(now)
        })
    }

    /// Adds a live reader to an account.
    ///
    /// # Errors
    /// If there are as many as there may be.
    pub fn add_reader(&self, account: &Account, limits: &Limits, now: Instant) -> Result<(), LimitReached> {
        self.with(account, |used| {
            if let Some(limit) = limits.readers.filter(|limit| used.readers(now) >= *limit) {
                return Err(LimitReached {
                    what: "live readers",
                    limit,
                    retry_after: READER_RETRY,
                });
            }
            used.own.readers += 1;
            Ok(())
        })
    }

    /// Removes a live reader.
    pub fn remove_reader(&self, account: &Account) {
        self.with(account, |used| used.own.readers = used.own.readers.saturating_sub(1));
    }

    /// The live readers on this node, over all accounts.
    pub fn readers(&self) -> u64 {
        self.all().values().map(|used| used.own.readers).sum()
    }

    /// What the other nodes have to know: the use since the last call, and what is held. Forgets idle accounts, of which JSON Web Tokens
    /// can make any number.
    pub fn report(&self, now: Instant) -> Vec<(Account, Usage)> {
        let mut reports = Vec::new();
        self.all().retain(|account, used| {
            // What is no longer held has to be told, too.
            if used.own != Usage::default() || used.told != Usage::default() {
                reports.push((account.clone(), used.own));
            }
            used.told = used.own;
            (used.own.requests, used.own.bytes) = (0, 0);
            !used.is_idle(now)
        });
        reports
    }

    /// Takes what another node has used of an account.
    pub fn note(&self, from: MemberId, account: &Account, limits: &Limits, usage: Usage, now: Instant) {
        self.with(account, |used| {
            Rate::set(&mut used.requests, limits.requests, now);
            Rate::set(&mut used.bytes, limits.bytes, now);
            Rate::take(&mut used.requests, usage.requests, now);
            Rate::take(&mut used.bytes, usage.bytes, now);
            used.others.insert(from, (usage, now));
        });
    }
}

#[cfg(test)]
mod tests;
