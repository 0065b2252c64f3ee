//! Cues: moments at which a request is likely to meet a race, such as right after an acknowledgement or a change of leaders.
//!
//! Only the test harness knows them. A cue ends the pause of several clients at once, and sends them to the same node and stream.

use std::future::poll_fn;
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Poll, Waker};

/// A moment, and where to send requests then.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cue {
    /// `None` after a change in the cluster.
    pub(super) stream: Option<Arc<str>>,
    pub(super) node: usize,
    at_ns: u64,
}

impl Cue {
    /// A write to a stream was acknowledged at this time of the run.
    #[must_use]
    pub fn after_write(stream: Arc<str>, node: usize, at_ns: u64) -> Self {
        let stream = Some(stream);
        Self { stream, node, at_ns }
    }

    /// The cluster has changed: it has another leader, for example.
    #[must_use]
    pub fn after_change(node: usize) -> Self {
        Self {
            stream: None,
            node,
            at_ns: u64::MAX,
        }
    }
}

/// The cues of a run. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct Cues(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    /// How many there have been.
    count: u64,
    latest: Option<Cue>,
    waiting: Vec<Waker>,
}

impl Cues {
    /// Gives a cue to the clients that are waiting for one.
    pub fn cue(&self, cue: Cue) {
        let waiting = {
            let mut state = self.state();
            state.count += 1;
            state.latest = Some(cue);
            std::mem::take(&mut state.waiting)
        };
        waiting.into_iter().for_each(Waker::wake);
    }

    /// The next change in the cluster or, if `after_writes`, the next cue of any kind. A write that was acknowledged at `now_ns` counts:
    /// it is the caller's own.
    pub(super) async fn next(&self, after_writes: bool, now_ns: u64) -> Cue {
        let seen = self.state().count;
        poll_fn(|cx| {
            let mut state = self.state();
            let is_new = |cue: &&Cue| state.count > seen || cue.at_ns == now_ns;
            match state.latest.as_ref().filter(is_new) {
                Some(cue) if after_writes || cue.stream.is_none() => Poll::Ready(cue.clone()),
                _ => {
                    state.waiting.push(cx.waker().clone());
                    Poll::Pending
                }
            }
        })
        .await
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().expect("no client panics while it holds the lock")
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn a_client_takes_later_cues_of_its_kind_and_its_own_write() {
        let (cues, write) = (Cues::default(), Cue::after_write("log-0".into(), 1, 5));
        cues.cue(write.clone());
        assert_eq!(cues.next(true, 5).now_or_never(), Some(write.clone()));
        let (mut any, mut change) = (pin!(cues.next(true, 6)), pin!(cues.next(false, 6)));
        assert_eq!(
            (any.as_mut().now_or_never(), change.as_mut().now_or_never()),
            (None, None)
        );
        cues.cue(write.clone());
        assert_eq!(
            (any.now_or_never(), change.as_mut().now_or_never()),
            (Some(write), None)
        );
        cues.cue(Cue::after_change(2));
        assert_eq!(change.now_or_never(), Some(Cue::after_change(2)));
    }
}
