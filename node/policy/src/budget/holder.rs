//! The client, and the request or connection, that a claim belongs to.

use std::{
    future::poll_fn,
    hash::{DefaultHasher, Hash, Hasher},
    net::IpAddr,
    sync::atomic::{AtomicBool, AtomicU64, Ordering},
    task::{Context, Poll},
};

use futures_util::task::AtomicWaker;
use net::{rt::Instant, serve::AbortSignal};

use crate::access::Account;

/// The unit of fairness: an account, or else a source address. A hash, so that requests allocate nothing for it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct ClientId(u64);

impl ClientId {
    /// The other nodes, whose requests serve their own clients.
    pub const PEERS: Self = Self(1);

    /// All requests that fail authentication, such as CORS preflights. Many addresses give them no larger share.
    pub const UNAUTHENTICATED: Self = Self(2);

    /// `None` for anonymous requests.
    pub fn of_account(account: &Account) -> Option<Self> {
        (*account != Account::Anonymous).then(|| Self::of(account))
    }

    /// One host may have a whole IPv6 /64 network.
    pub fn of_address(address: IpAddr) -> Self {
        match address.to_canonical() {
            IpAddr::V4(address) => Self::of(address),
            IpAddr::V6(address) => Self::of(address.to_bits() >> 64),
        }
    }

    fn of(identity: impl Hash) -> Self {
        let mut hasher = DefaultHasher::new();
        identity.hash(&mut hasher);
        Self(hasher.finish())
    }
}

/// A request or connection that ends when one of its claims is revoked. One task waits for that.
#[derive(Debug, Default)]
pub struct Holder {
    is_revoked: AtomicBool,
    task: AtomicWaker,
    /// In nanoseconds; 0 while it does not wait for its client.
    waiting_since: AtomicU64,
}

impl Holder {
    /// Records since when the client is expected to send or to read; `None` if it is not.
    pub fn set_waiting(&self, since: Option<Instant>) {
        let nanos = since.map_or(0, |since| since.as_nanos().max(1));
        self.waiting_since.store(nanos, Ordering::Relaxed);
    }

    pub(super) fn waiting_since(&self) -> Option<Instant> {
        let nanos = self.waiting_since.load(Ordering::Relaxed);
        (nanos > 0).then(|| Instant::from_nanos(nanos))
    }

    pub(super) fn revoke(&self) {
        self.is_revoked.store(true, Ordering::Release);
        self.task.wake();
    }

    pub fn is_revoked(&self) -> bool {
        self.is_revoked.load(Ordering::Acquire)
    }

    /// Waits until a claim is revoked.
    pub fn revoked(&self) -> impl Future<Output = ()> {
        poll_fn(|cx| self.poll_aborted(cx))
    }
}

impl AbortSignal for Holder {
    fn poll_aborted(&self, cx: &mut Context<'_>) -> Poll<()> {
        self.task.register(cx.waker());
        if self.is_revoked() {
            Poll::Ready(())
        } else {
            Poll::Pending
        }
    }
}
