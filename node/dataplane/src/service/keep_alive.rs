//! Keep-alive: a read prolongs the lifetime of a stream whose time to live slides. That goes through the log, but not for each read.
//!
//! The state machine stretches each lifetime a little ([`Lifetime::slack_ms`]), so that a read must be written to the log only when the
//! last one written is older than that. Reads that come meanwhile share its outcome; one whose own time it doesn't cover sends the next.
//! All times are the leader's.

use std::{
    sync::{Arc, Weak},
    time::Duration,
};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use net::rt::{self, Instant};
use node_model::stream::{Command, Lifetime, Op, Outcome, Refusal, RenewTtl, StreamName, StreamRow};

use super::{
    error::{ReadError, WriteError},
    reader::Reader,
    renewals::{KeepAlive, RenewError, Renewed, Sending},
};
use crate::expect_outcome;

/// How long a renewal is tried that no read waits for.
const BACKGROUND_DEADLINE: Duration = Duration::from_secs(5);

/// The shortest pause between two renewals for live readers.
const KEEP_EVERY_MIN: Duration = Duration::from_millis(50);

impl Reader {
    /// Keeps a stream alive until all that hold the result have dropped it; `None` if its lifetime doesn't slide. One task serves all
    /// live readers of a stream on this node.
    pub fn keep_alive(self: &Arc<Self>, stream: &StreamName, lifetime: Lifetime) -> Option<Arc<KeepAlive>> {
        let every = (Duration::from_millis(lifetime.ttl_ms()?) / 4).max(KEEP_EVERY_MIN);
        let shared = self.keep_alives.kept().get(stream).and_then(Weak::upgrade);
        // One for an earlier stream of this name may have ended with it, or renew too seldom for this one.
        if shared
            .as_ref()
            .is_some_and(|shared| shared.every <= every && !shared.task.is_finished())
        {
            return shared;
        }
        let (reader, renewed) = (Arc::downgrade(self), stream.clone());
        let task = rt::spawn("keep a stream alive", async move {
            loop {
                rt::sleep(every).await;
                let Some(reader) = reader.upgrade() else { return };
                let deadline = Instant::now() + every.max(BACKGROUND_DEADLINE);
                match reader.renew_now(&renewed, deadline).await {
                    // The next attempt may come in time.
                    Ok(()) | Err(ReadError::Unavailable { .. }) => {}
                    Err(_) => return,
                }
            }
        });
        let shared = Arc::new(KeepAlive {
            registry: Arc::downgrade(&self.keep_alives),
            stream: stream.clone(),
            every,
            task,
        });
        self.keep_alives.kept().insert(stream.clone(), Arc::downgrade(&shared));
        Some(shared)
    }

    /// Renews the lifetime of a stream as of now. When it returns, the stream will not expire before a whole lifetime has passed.
    async fn renew_now(&self, stream: &StreamName, deadline: Instant) -> Result<(), ReadError> {
        let (_, row, now_ms) = self.row(stream, false, deadline).await?;
        self.renew(stream, &row, now_ms, deadline).await
    }

    /// Renews the lifetime of a stream that was read at this time of the leader's, if it must be.
    pub(super) async fn renew(
        &self,
        stream: &StreamName,
        row: &StreamRow,
        now_ms: u64,
        deadline: Instant,
    ) -> Result<(), ReadError> {
        if !row.needs_ttl_renewal(now_ms) {
            return Ok(());
        }
        // The first renewal may have been sent before the read. The second suffices, even if the leader's clock has been set back.
        for _ in 0..2 {
            // Boxed: it is large and rare, and every read would carry the room for it.
            match Box::pin(self.renew_ttl(stream, row.incarnation, deadline)).await {
                Ok(Some(last_used_ms)) if last_used_ms.saturating_add(row.lifetime.slack_ms()) >= now_ms => {
                    return Ok(());
                }
                Ok(Some(_)) => {}
                Ok(None) => return Err(ReadError::of_expired(row)),
                Err(error) => {
                    return Err(ReadError::Unavailable {
                        because: error.to_string(),
                    });
                }
            }
        }
        Ok(())
    }

    /// Renews the lifetime of a stream in the background, if it must be.
    pub(super) fn renew_later(self: &Arc<Self>, stream: &StreamName) {
        let (reader, stream) = (self.clone(), stream.clone());
        drop(rt::spawn("renew a lifetime", async move {
            if let Err(error) = reader.renew_now(&stream, Instant::now() + BACKGROUND_DEADLINE).await {
                tracing::debug!(%stream, %error, "failed to renew TTL after local read");
            }
        }));
    }

    async fn renew_ttl(&self, stream: &StreamName, incarnation: u64, deadline: Instant) -> Renewed {
        let keep_alives = &self.keep_alives;
        let incarnation = (stream.clone(), incarnation);
        loop {
            if let Some(receiver) = keep_alives.join(&incarnation) {
                match rt::timeout_at(deadline, receiver).await {
                    Ok(Ok(renewed)) => return renewed,
                    // The read that sent it was dropped: another one does.
                    Ok(Err(_)) => continue,
                    Err(rt::Elapsed) => return Err(RenewError::Timeout),
                }
            }
            let sending = Sending {
                keep_alives,
                incarnation: &incarnation,
            };
            let renew = RenewTtl {
                incarnation: incarnation.1,
            };
            let renew = Command::new(stream.clone(), Op::RenewTtl(renew), Bytes::new());
            let renewed = self.propose(renew, deadline).await.and_then(|outcome| {
                expect_outcome!(
                    outcome,
                    Outcome::Alive { last_used_ms, .. } => Some(last_used_ms),
                    Outcome::Refused(Refusal::NotFound | Refusal::Gone) => None,
                )
            });
            let renewed = renewed.map_err(RenewError::Write);
            for waiting in sending.keep_alives.take(&incarnation) {
                // A read whose client hung up doesn't receive it.
                drop(waiting.send(renewed.clone()));
            }
            return renewed;
        }
    }

    /// Writes an idempotent command. The future's type is erased, or every read would nest that of a write beyond the compiler's
    /// recursion limit.
    fn propose(&self, command: Command, deadline: Instant) -> BoxFuture<'_, Result<Outcome, WriteError>> {
        Box::pin(async move { self.writer.repeat(command, deadline).await.0 })
    }

    /// Expires a stream through the log, if its time has come; `true` if it hasn't expired after all.
    pub(super) async fn expire(&self, stream: &StreamName, deadline: Instant) -> Result<bool, ReadError> {
        let expire = Command::new(stream.clone(), Op::Expire, Bytes::new());
        match self.propose(expire, deadline).await {
            Ok(outcome) => Ok(matches!(outcome, Outcome::Alive { .. })),
            Err(error) => Err(ReadError::Unavailable {
                because: error.to_string(),
            }),
        }
    }
}
