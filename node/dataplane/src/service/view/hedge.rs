//! Hedged calls: a target that is slow to respond does not keep the next one from being called.

use std::{collections::VecDeque, pin::Pin, time::Duration};

use futures_util::future::select_all;
use net::rt;

/// Calls to interchangeable targets, in their order of preference. Dropping it cancels the calls in flight.
pub(super) struct Hedged<T, C, F> {
    uncalled: VecDeque<T>,
    call: C,
    delay: Duration,
    in_flight: Vec<(T, Pin<Box<F>>)>,
}

/// A call that has ended.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Ended<T, O> {
    pub(super) target: T,
    pub(super) output: O,
    /// The targets that were called earlier, and have not responded.
    pub(super) overtaken: Vec<T>,
}

impl<T: Copy, C: FnMut(T) -> F, F: Future> Hedged<T, C, F> {
    pub(super) fn new(targets: Vec<T>, delay: Duration, call: C) -> Self {
        Self {
            uncalled: targets.into(),
            call,
            delay,
            in_flight: Vec::new(),
        }
    }

    /// Calls one more target, and another after each delay, until any call ends. `None`: all calls have ended.
    pub(super) async fn next(&mut self) -> Option<Ended<T, F::Output>> {
        loop {
            if let Some(target) = self.uncalled.pop_front() {
                self.in_flight.push((target, Box::pin((self.call)(target))));
            }
            if self.in_flight.is_empty() {
                return None;
            }
            let first = select_all(self.in_flight.iter_mut().map(|(_, call)| call));
            let ended = match self.uncalled.is_empty() {
                true => Ok(first.await),
                false => rt::timeout(self.delay, first).await,
            };
            let Ok((output, at, _)) = ended else { continue };
            return Some(Ended {
                target: self.in_flight.remove(at).0,
                output,
                overtaken: self.in_flight[..at].iter().map(|(target, _)| *target).collect(),
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn a_prompt_target_is_the_only_one_called() {
        let mut called = Vec::new();
        let mut calls = Hedged::new(vec![1, 2], Duration::from_secs(1), |target| {
            called.push(target);
            ready(())
        });
        assert_eq!(calls.next().now_or_never().unwrap().unwrap().target, 1);
        assert_eq!(called, [1]);
    }

    #[test]
    fn each_target_is_called_once() {
        let mut calls = Hedged::new(vec![1, 2], Duration::from_secs(1), ready);
        let outputs = [(); 3].map(|()| calls.next().now_or_never().unwrap().map(|ended| ended.output));
        assert_eq!(outputs, [Some(1), Some(2), None]);
    }

    #[test]
    fn silent_targets_are_overtaken() {
        let mut calls = Hedged::new(vec![1, 2, 3, 4], Duration::from_millis(1), |target| async move {
            if target < 3 {
                pending::<()>().await;
            }
        });
        let ended = net_testkit::run(calls.next()).unwrap();
        assert_eq!((ended.target, ended.overtaken), (3, vec![1, 2]));
    }
}
