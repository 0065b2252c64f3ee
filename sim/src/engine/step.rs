//! One step of a simulation: fires what is due, picks a ready task, polls it, and drops what was removed.

use std::any::Any;
use std::mem;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::Ordering;
use std::task::{Wake, Waker};

use futures_util::future::BoxFuture;
use rand::Rng;

use super::halt::{Halt, HaltReason};
use super::hosts::HostId;
use super::ready::Entry;
use super::slots::Key;
use super::timer_queue::Due;
use super::{Job, Shared, nanos, scaled};

/// What happens next.
pub(super) enum Pick {
    /// The run ends early.
    Halt(HaltReason),
    Main,
    Task {
        key: Key,
        name: &'static str,
        job: Job,
    },
    /// It was suspended within a poll, and goes on.
    Suspended {
        key: Key,
        name: &'static str,
    },
    Again,
    Nothing,
}

impl Shared {
    /// Fires everything that is due.
    pub(super) fn fire(&self) {
        let now_ns = self.now_ns();
        loop {
            let mut state = self.state();
            let Some(due) = state.timer_queue.pop(now_ns) else {
                return;
            };
            match due {
                Due::Timer(key) => {
                    let waker = state.timer_queue.take_waker(key);
                    drop(state);
                    if let Some(waker) = waker {
                        waker.wake();
                    }
                }
                Due::Deferred(key) => self.ready.borrow_mut().push(Entry::Task(key)),
                Due::HoldLimit(key) => {
                    if state.holds.expire(key, now_ns) {
                        self.ready.borrow_mut().push(Entry::Task(key));
                    }
                }
                Due::Part { part, kind, token } => {
                    state.host = HostId::WORLD;
                    let part = state.parts.get(part).cloned();
                    drop(state);
                    if let Some(part) = part {
                        part.fire(kind, token);
                    }
                }
            }
        }
    }

    /// No task can run: advances time to the next entry that is due. `false`: there is none.
    pub(super) fn advance(&self) -> bool {
        let next = self.state().timer_queue.next();
        if let Some(at) = next {
            self.now_ns.store(self.now_ns().max(at), Ordering::Relaxed);
        }
        next.is_some()
    }

    /// Fires what is due and drops what was removed; then picks a random ready task, and advances time by its step.
    pub(super) fn pick(&self) -> Pick {
        let mut state = self.state();
        if let Some(why) = state.failed.take() {
            return Pick::Halt(why);
        }
        if state.steps > self.options.steps_max {
            return Pick::Halt(HaltReason::Steps(state.steps));
        }
        if state.timer_queue.is_due(self.now_ns()) || !(state.removed.is_empty() && state.removed_stacks.is_empty()) {
            drop(state);
            self.fire();
            self.drop_removed();
            state = self.state();
        }
        let state = &mut *state;
        let sample;
        let entry = {
            let mut ready = self.ready.borrow_mut();
            if ready.is_empty() {
                return Pick::Nothing;
            }
            sample = state.rng.next_u64();
            if self.options.any_order {
                let at = scaled(sample, ready.len() as u64);
                ready.swap_remove(usize::try_from(at).expect("an index"))
            } else {
                ready.remove(0)
            }
        };
        state.steps += 1;
        // One random number serves all three decisions, from different bits.
        let options = &self.options;
        let spread = options.step_ns_max.saturating_sub(options.step_ns_min);
        let cost = u64::from(options.step_ns_min) + (sample & 0xffff) * u64::from(spread) / 0xffff;
        let now_ns = self.now_ns() + cost;
        self.now_ns.store(now_ns, Ordering::Relaxed);
        let key = match entry {
            Entry::Main => {
                state.host = HostId::WORLD;
                state.running = None;
                state.mix(u64::MAX, now_ns);
                return Pick::Main;
            }
            Entry::Task(key) => key,
        };
        let Some(task) = state.tasks.get_mut(key) else {
            return Pick::Again;
        };
        let host = &mut state.hosts[task.host.index()];
        if host.frozen {
            host.parked.push(entry);
            return Pick::Again;
        }
        let deferred = ((sample >> 16) & 0xffff) as f64 / 65_536.0 < options.defer;
        let is_suspended = task.suspended.is_some();
        if deferred && !is_suspended && !task.shared.is_aborted() {
            let at = now_ns + 1 + scaled(state.rng.next_u64(), nanos(options.defer_max));
            state.timer_queue.at(at, Due::Deferred(key));
            return Pick::Again;
        }
        if is_suspended && state.holds.is_held(key) {
            // It woke itself before it was held. That wake-up counts after its poll, and must not end the hold.
            task.shared.picked();
            task.shared.wake_by_ref();
            return Pick::Again;
        }
        if is_suspended {
            let name = task.name;
            state.host = task.host;
            state.running = Some(key);
            state.mix(key.pack(), now_ns);
            return Pick::Suspended { key, name };
        }
        task.shared.picked();
        task.steps += 1;
        let sleeping = task.sleeping.take();
        state.host = task.host;
        if task.shared.is_aborted() {
            task.shared.finish();
            let host = task.host;
            state.tasks.remove(key);
            state.removed.extend(sleeping.map(|(future, _)| (host, future)));
            return Pick::Again;
        }
        state.running = Some(key);
        let name = task.name;
        state.mix(key.pack(), now_ns);
        sleeping.map_or(Pick::Again, |job| Pick::Task { key, name, job })
    }

    /// A task was polled: its future is stored again, or dropped if it is done or its host went down.
    pub(super) fn finish_poll(&self, key: Key, future: BoxFuture<'static, ()>, waker: Waker, done: bool) {
        let mut state = self.state();
        state.running = None;
        let host = state.host;
        match state.tasks.get_mut(key) {
            Some(task) if !done => {
                task.sleeping = Some((future, waker));
                return;
            }
            Some(task) => {
                task.shared.finish();
                state.tasks.remove(key);
            }
            None => {}
        }
        state.removed.push((host, future));
    }

    /// Removes a task. Its future is dropped by [`Shared::drop_removed`].
    pub(super) fn remove_task(&self, key: Key) {
        let mut state = self.state();
        if let Some(task) = state.tasks.remove(key) {
            state.holds.forget(key);
            task.shared.finish();
            state.removed_stacks.extend(task.suspended.map(|it| (task.host, it)));
            state.removed.extend(task.sleeping.map(|job| (task.host, job.0)));
        }
    }

    /// Drops the futures of removed tasks, each as code of its host.
    pub(super) fn drop_removed(&self) {
        loop {
            let mut state = self.state();
            if state.removed.is_empty() && state.removed_stacks.is_empty() {
                return;
            }
            let before = state.host;
            let dead = mem::take(&mut state.removed);
            let stacks = mem::take(&mut state.removed_stacks);
            drop(state);
            for (host, stack) in stacks {
                self.state().host = host;
                // Its destructors run.
                self.catch_panic("a destructor", || drop(stack));
            }
            for (host, future) in dead {
                self.state().host = host;
                self.catch_panic("a destructor", || drop(future));
            }
            self.state().host = before;
        }
    }

    /// Runs foreign code. A panic ends the run.
    pub(super) fn catch_panic<T>(&self, task: &'static str, code: impl FnOnce() -> T) -> Option<T> {
        let ended = catch_unwind(AssertUnwindSafe(code));
        ended.map_err(|panic| self.state().panicked(task, &*panic)).ok()
    }

    pub(super) fn halt(&self, why: HaltReason) -> Halt {
        let state = self.state();
        let mut running = Vec::from_iter(state.tasks.iter().map(|(_, it)| (it.steps, it.host, it.name)));
        running.sort_by_key(|(steps, host, name)| (std::cmp::Reverse(*steps), *host, *name));
        running.truncate(12);
        let described = |(steps, host, name): &(u64, HostId, &str)| {
            let host = &state.hosts[host.index()];
            let frozen = if host.frozen { ", frozen" } else { "" };
            format!("{}/{name} ({steps} steps{frozen})", host.name)
        };
        Halt {
            seed: self.seed,
            at_ns: self.now_ns(),
            why,
            running: running.iter().map(described).collect(),
        }
    }
}

/// The message of a panic.
pub(crate) fn message(panic: &(dyn Any + Send)) -> String {
    match (panic.downcast_ref::<&str>(), panic.downcast_ref::<String>()) {
        (Some(text), _) => (*text).to_owned(),
        (_, Some(text)) => text.clone(),
        _ => "no message".to_owned(),
    }
}
