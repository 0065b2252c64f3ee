//! Deferred streams: listed streams whose start could not be resolved with the others, and is retried in the background.
//!
//! Only a client that tracks its positions and accepts inline errors has any. Another would conclude from the first event that the
//! stream does not exist, and resume it from its beginning.

use std::sync::Arc;

use net::rt::{self, Instant};
use node_model::stream::StreamName;
use tokio::sync::Semaphore;

use super::{Deferred, Follower, Key, Resolved, Start, Update, resolve::CONCURRENCY, retry_pause};
use crate::service::error::ReadError;

/// Whether an error is about the state of the cluster, and not about the request.
pub(super) fn is_outage(error: &ReadError) -> bool {
    matches!(error, ReadError::Unavailable { .. } | ReadError::Failed(_))
}

impl Follower {
    /// Defers streams whose slots are claimed, and enqueues them.
    pub(super) fn defer(&mut self, start: Start, streams: Vec<(StreamName, ReadError)>) {
        debug_assert!(
            self.discovery.is_none() && matches!(start, Start::Positions(_)),
            "the client cannot resume a deferred stream"
        );
        let (start, turns) = (Arc::new(start), Arc::new(Semaphore::new(CONCURRENCY.get())));
        let timeout = self.reader.leaders.config.http.request_deadline;
        for (stream, cause) in streams {
            let key = self.new_key();
            let ((_, expected), ..) = start.of(0, &stream, None);
            let (resolver, name, start, turns) = (self.resolver(), stream.clone(), start.clone(), turns.clone());
            let resolving = self.in_background(key, async move {
                let mut failures = 0;
                loop {
                    let attempt = async {
                        let selected = resolver.select_alone(&start, &name, Instant::now() + timeout).await?;
                        // After the barrier, so that a group without a quorum takes no turn.
                        let _turn = turns.acquire().await;
                        Ok((
                            selected.token(),
                            resolver.resolve(&selected, Instant::now() + timeout).await?,
                        ))
                    };
                    match attempt.await {
                        Err(error) if is_outage(&error) => rt::sleep(retry_pause(failures)).await,
                        result => return result,
                    }
                    failures += 1;
                }
            });
            self.deferred.insert(
                key,
                Deferred {
                    stream,
                    expected,
                    cause: Some(cause),
                    resolving,
                },
            );
            self.ready.push(key);
        }
    }

    /// The update of a deferred stream. Once its start is resolved, it is followed under the same key.
    pub(super) fn update_deferred(&mut self, key: Key) -> Option<Update> {
        let deferred = self.deferred.get_mut(&key)?;
        if let Some(cause) = deferred.cause.take() {
            // This visit may have consumed the wakeup of the task.
            self.ready.push(key);
            return Some(Update::Unavailable(cause));
        }
        let result = deferred.resolving.take()?;
        let Deferred { stream, expected, .. } = self.deferred.remove(&key)?;
        match result {
            Ok((current, Resolved { row, position })) if current.or(expected).is_some() => {
                self.add_as(key, &stream, row, position);
                expected.filter(|_| expected != current).map(Update::Deleted)
            }
            // Only a first event can say that a stream does not exist, and only a status that a position is invalid.
            _ => Some(Update::Reconnect),
        }
    }
}
