//! The authorization of a live read, which ends when its token expires, is revoked, or loses the read permission.

use std::{
    future::poll_fn,
    pin::{Pin, pin},
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use net::{clock::Clock, rt};
use node_dataplane::service::{Service, follow::Selection};
use node_membership::cluster::protection::RULES_MISSING;
use node_policy::access::{Access, Grant};
use node_policy::config::AccessMode;

use super::{
    super::errors::{ApiError, ErrorCode},
    denial,
    permissions::check_read,
};

/// The longest time between two readings of the wall clock. Timers do not notice when it is set.
const CLOCK_CHECK_MS: u64 = 15_000;

/// Resolves when the read is no longer authorized, to the error that a new request would get.
pub(in crate::http) struct Lease(Pin<Box<dyn Future<Output = ApiError> + Send + Sync>>);

impl Lease {
    /// For a read that `grant` authorizes under the rules and keys of `version`.
    pub(super) fn new(
        access: Arc<Access>,
        clock: Arc<dyn Clock>,
        token: Option<&str>,
        selection: Selection,
        mut version: u64,
        grant: &Grant,
    ) -> Self {
        let token = token.map(str::to_owned);
        let mut expires_ms = grant.expires_ms;
        Self(Box::pin(async move {
            loop {
                changed_or_expired(&access, version, &*clock, expires_ms).await;
                version = access.version();
                let grant = match access.grant(token.as_deref(), clock.now_ms()) {
                    Ok(grant) => grant,
                    Err(denied) => return denial::unauthenticated(denied),
                };
                if let Err(missing) = check_read(&grant, &selection) {
                    return denial::missing_permission(&missing, token.is_some());
                }
                expires_ms = grant.expires_ms;
            }
        }))
    }

    /// For a read on a local member, which ends once its cluster has access rules. It needs no wake-up: a lease is polled
    /// before anything is sent.
    pub(in crate::http) fn while_unprotected(node: &Service) -> Option<Self> {
        if node.config.cluster.is_none() || node.config.access.mode() != AccessMode::Local {
            return None;
        }
        let membership = node.membership.clone();
        Some(Self(Box::pin(poll_fn(move |_| {
            match membership.lacks_access_rules() {
                true => Poll::Ready(ErrorCode::AccessRulesMissing.with_message(RULES_MISSING)),
                false => Poll::Pending,
            }
        }))))
    }

    /// Runs `read` until the lease ends. The lease is polled after it, so that nothing is returned that was read after its end.
    pub(in crate::http) async fn guard<T>(&mut self, read: impl Future<Output = T>) -> Result<T, ApiError> {
        let mut read = pin!(read);
        poll_fn(|cx| {
            let result = read.as_mut().poll(cx);
            match Pin::new(&mut *self).poll(cx) {
                Poll::Ready(error) => Poll::Ready(Err(error)),
                Poll::Pending => result.map(Ok),
            }
        })
        .await
    }
}

impl Future for Lease {
    type Output = ApiError;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<ApiError> {
        self.0.as_mut().poll(cx)
    }
}

/// Waits until the rules or keys differ from `version`, or the wall clock reaches `expires_ms`.
async fn changed_or_expired(access: &Access, version: u64, clock: &dyn Clock, expires_ms: Option<u64>) {
    let mut changed = pin!(access.changed(version));
    let Some(expires_ms) = expires_ms else {
        return changed.await;
    };
    while let left_ms @ 1.. = expires_ms.saturating_sub(clock.now_ms()) {
        let pause = Duration::from_millis(left_ms.min(CLOCK_CHECK_MS));
        if rt::timeout(pause, &mut changed).await.is_ok() {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use tokio::sync::oneshot;

    use super::*;

    #[test]
    fn a_read_during_which_the_lease_ends_returns_nothing() {
        let (end, ended) = oneshot::channel();
        let mut lease = Lease(Box::pin(ended.map(|_| ErrorCode::Unauthorized.with_message("expired"))));
        assert!(matches!(lease.guard(async { "data" }).now_or_never(), Some(Ok("data"))));
        let slow_read = async { end.send(()).map(|()| "data") };
        assert!(matches!(lease.guard(slow_read).now_or_never(), Some(Err(_))));
    }
}
