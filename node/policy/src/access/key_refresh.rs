//! Coordinates requests whose token has an unknown key with the task that fetches the key set.

use net::rt::{Mutex, MutexGuard};
use tokio::sync::Notify;

/// The progress of key set fetches, which run one at a time and are numbered from 1.
#[derive(Default)]
pub(super) struct KeyRefresh {
    fetches: Mutex<Fetches>,
    wanted: Notify,
}

#[derive(Default)]
struct Fetches {
    started: u64,
    finished: u64,
    last_succeeded: u64,
}

impl KeyRefresh {
    /// Requests a fetch, and returns its number; `None` if nothing fetches keys.
    ///
    /// A fetch that is already in flight does not count: it may predate the key.
    pub(super) fn request(&self) -> Option<u64> {
        let started = self.fetches().started;
        self.wanted.notify_one();
        (started > 0).then_some(started + 1)
    }

    pub(super) async fn wanted(&self) {
        self.wanted.notified().await;
    }

    pub(super) fn start(&self) -> u64 {
        let mut fetches = self.fetches();
        fetches.started += 1;
        fetches.started
    }

    pub(super) fn finish(&self, fetch: u64, succeeded: bool) {
        let mut fetches = self.fetches();
        fetches.finished = fetch;
        if succeeded {
            fetches.last_succeeded = fetch;
        }
    }

    /// Whether this fetch or a later one succeeded; `None` until it has finished.
    pub(super) fn outcome(&self, fetch: u64) -> Option<bool> {
        let fetches = self.fetches();
        (fetches.finished >= fetch).then_some(fetches.last_succeeded >= fetch)
    }

    #[track_caller]
    fn fetches(&self) -> MutexGuard<'_, Fetches> {
        self.fetches.acquire()
    }
}
