//! A set of background tasks, of which at most one runs for each key.

use std::{collections::BTreeMap, fmt::Debug, time::Duration};

use net::rt::{self, JoinHandle};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};

use super::error::SubscriptionError;

/// How long a failed task keeps its key, so that it is not started again at once.
const RETRY_PAUSE: Duration = Duration::from_millis(250);

/// Running tasks by key. Dropping the set aborts them.
pub(super) struct Jobs<K> {
    /// Each task with its serial number.
    running: BTreeMap<K, (u64, JoinHandle<()>)>,
    started: u64,
    /// The keys and serial numbers of finished tasks.
    finished: UnboundedReceiver<(K, u64)>,
    on_finish: UnboundedSender<(K, u64)>,
}

impl<K: Ord + Clone + Debug + Send + 'static> Jobs<K> {
    pub(super) fn new() -> Self {
        let (on_finish, finished) = unbounded_channel();
        Self {
            running: BTreeMap::new(),
            started: 0,
            finished,
            on_finish,
        }
    }

    pub(super) fn count(&self) -> usize {
        self.running.len()
    }

    /// Whether a task has this key. A finished one has until it is reaped.
    pub(super) fn is_running(&self, key: &K) -> bool {
        self.running.contains_key(key)
    }

    /// Starts a task for a key that has none.
    pub(super) fn start(
        &mut self,
        key: K,
        name: &'static str,
        job: impl Future<Output = Result<(), SubscriptionError>> + Send + 'static,
    ) {
        let on_finish = self.on_finish.clone();
        let job = Box::pin(job);
        let own_key = key.clone();
        self.started += 1;
        let serial = self.started;
        let task = rt::spawn(name, async move {
            if let Err(error) = job.await {
                tracing::debug!(task = name, key = ?own_key, %error, "subscription task failed; will retry");
                rt::sleep(RETRY_PAUSE).await;
            }
            // Fails only if the set is dropped.
            on_finish.send((own_key, serial)).ok();
        });
        let replaced = self.running.insert(key, (serial, task));
        debug_assert!(replaced.is_none(), "two tasks `{name}` run for one key");
    }

    /// Aborts the tasks whose keys are not selected.
    pub(super) fn retain(&mut self, is_kept: impl Fn(&K) -> bool) {
        self.running.retain(|key, (_, task)| {
            let is_kept = is_kept(key);
            if !is_kept {
                task.abort();
            }
            is_kept
        });
    }

    /// Frees a key, unless its task was aborted and another has taken it.
    fn free(&mut self, (key, serial): (K, u64)) {
        if self.running.get(&key).is_some_and(|(running, _)| *running == serial) {
            self.running.remove(&key);
        }
    }

    /// Frees the keys of finished tasks.
    pub(super) fn reap(&mut self) {
        while let Ok(task) = self.finished.try_recv() {
            self.free(task);
        }
    }

    /// Waits until a task has finished, and frees its key. Cancel-safe.
    pub(super) async fn finished(&mut self) {
        if let Some(task) = self.finished.recv().await {
            self.free(task);
        }
    }
}

impl<K> Drop for Jobs<K> {
    fn drop(&mut self) {
        self.running.values().for_each(|(_, task)| task.abort());
    }
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use tokio::sync::oneshot;

    use super::*;

    #[test]
    fn a_key_is_taken_until_its_task_finishes_and_dropping_aborts_the_rest() {
        net_testkit::run(async {
            let (held, dropped) = oneshot::channel::<()>();
            let mut jobs = Jobs::new();
            jobs.start(1, "endless", async move {
                let _held = held;
                pending().await
            });
            jobs.start(2, "brief", async { Ok(()) });
            assert!(jobs.is_running(&2));
            jobs.finished().await;
            assert!(jobs.is_running(&1) && !jobs.is_running(&2));
            drop(jobs);
            assert!(dropped.await.is_err(), "the endless task is aborted");
        });
    }
}
