//! What the leader has to tell its followers at once: new entries, and commits that a request waits for. See `transport::piggyback`.

use std::task::Waker;

use net::rt::{Mutex, MutexGuard};

/// What a follower must be sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum News {
    /// New entries.
    Entries,
    /// The latest commit, and new entries if there are any.
    Commit,
}

/// The news of one log.
#[derive(Default)]
pub(crate) struct LogNews(Mutex<State>);

#[derive(Default)]
struct State {
    /// One past the last entry that was appended.
    end: u64,
    /// The commit of the entries below this index must not be delayed.
    awaited_below: u64,
    /// At most one for each follower.
    wakers: Vec<Waker>,
}

impl LogNews {
    #[track_caller]
    fn state(&self) -> MutexGuard<'_, State> {
        self.0.acquire()
    }

    /// Records that the log now ends before this index.
    pub(crate) fn appended(&self, end: u64) {
        let mut state = self.state();
        state.end = end;
        state.wakers.drain(..).for_each(Waker::wake);
    }

    /// Requests that followers learn at once of the commit of all entries that the log has now.
    pub(crate) fn announce_commits(&self) {
        let mut state = self.state();
        if state.awaited_below < state.end {
            state.awaited_below = state.end;
            state.wakers.drain(..).for_each(Waker::wake);
        }
    }

    /// The news for a follower that was sent the entries below `sent`, and the commit of those below `committed`. If there is none,
    /// the waker is woken when there may be.
    pub(crate) fn after(&self, sent: u64, committed: u64, waker: &Waker) -> Option<News> {
        let mut state = self.state();
        if committed < state.awaited_below {
            return Some(News::Commit);
        }
        if sent < state.end {
            return Some(News::Entries);
        }
        if !state.wakers.iter().any(|known| known.will_wake(waker)) {
            state.wakers.push(waker.clone());
        }
        None
    }
}
