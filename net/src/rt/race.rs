//! Race of two futures, whose winner a simulation chooses at random when both are ready.

use std::pin::Pin;
use std::task::{Context, Poll};

pub use futures_util::future::Either;
use pin_project_lite::pin_project;

use super::engine;

/// Waits for the future that is ready first, and drops the other. The side of the output says which one it was.
///
/// If both are ready, the first one wins in production. With slightly different timing it could have been the other, so an
/// engine chooses at random which one is polled first: a simulation covers both.
pub fn race<A: Future, B: Future>(one: A, other: B) -> Race<A, B> {
    Race {
        one,
        other,
        other_first: None,
    }
}

pin_project! {
    /// The future that [`race`] returns.
    #[derive(Debug)]
    #[must_use = "futures do nothing unless they are awaited"]
    pub struct Race<A, B> {
        #[pin]
        one: A,
        #[pin]
        other: B,
        // Chosen at the first poll, and kept: a long wait is polled often.
        other_first: Option<bool>,
    }
}

impl<A: Future, B: Future> Future for Race<A, B> {
    type Output = Either<A::Output, B::Output>;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let this = self.project();
        let choose = || engine::with(|engine| engine.is_some_and(|engine| engine.asks_the_other_first()));
        if *this.other_first.get_or_insert_with(choose) {
            match this.other.poll(cx) {
                Poll::Ready(output) => Poll::Ready(Either::Right(output)),
                Poll::Pending => this.one.poll(cx).map(Either::Left),
            }
        } else {
            match this.one.poll(cx) {
                Poll::Ready(output) => Poll::Ready(Either::Left(output)),
                Poll::Pending => this.other.poll(cx).map(Either::Right),
            }
        }
    }
}
