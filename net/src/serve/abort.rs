//! Abort of a response by its service. A body cannot do that itself: it is not polled while the client does not read.

use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::task::{Context, Poll};

use http::Response;

/// Decides when a response is aborted. It is polled by the task that polls the body.
pub trait AbortSignal: Send + Sync {
    /// Ready once the response must end.
    fn poll_aborted(&self, cx: &mut Context<'_>) -> Poll<()>;
}

/// An extension of a response. When its signal fires, the HTTP/1 connection is closed, or the HTTP/2 stream is reset.
/// The body is polled first if possible, and a signal that was dropped has no effect.
#[derive(Clone, Debug)]
pub struct Abort(Weak<dyn AbortSignal>);

impl Abort {
    /// Refers to a signal without keeping it alive.
    pub fn on<S: AbortSignal + 'static>(signal: &Arc<S>) -> Self {
        Self(Arc::<S>::downgrade(signal))
    }
}

/// The [`Abort`] of the response that is being sent.
#[derive(Debug, Default)]
pub(super) struct AbortSlot(Mutex<Option<Abort>>);

impl AbortSlot {
    pub(super) fn fill<B>(&self, response: &mut Response<B>) {
        if let Some(abort) = response.extensions_mut().remove() {
            *self.0.lock().unwrap_or_else(PoisonError::into_inner) = Some(abort);
        }
    }

    pub(super) fn is_aborted(&self, cx: &mut Context<'_>) -> bool {
        let abort = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let signal = abort.as_ref().and_then(|abort| abort.0.upgrade());
        signal.is_some_and(|signal| signal.poll_aborted(cx).is_ready())
    }
}
