//! Suspension of tasks within a poll: before a task takes a lock, others may run, as if it had lost its core there.
//!
//! Such a poll has a stack of its own. A task is suspended only while it holds no [`Mutex`](rt::Mutex), so no other waits for it.

#![expect(
    deprecated,
    reason = "the scope of the successors of `yield_with` can't be passed through the code of nodes"
)]

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::task::{Context, Poll};
use std::thread;

use generator::{Generator, Gn};
use generator::{get_yield, yield_, yield_with};
#[cfg(doc)]
use net::rt;
use net::rt::engine::Acquisition;
use rand::Rng;

use super::slots::Key;
use super::stalls::Stalls;
use super::timer_queue::Due;
use super::{Job, Shared, nanos, scaled};
use crate::engine::ready::Entry;

/// Size of a stack, in words of 8 bytes. Pages are only used when they are touched.
const STACK_WORDS: usize = 1 << 17;

enum Outcome {
    Polled(Job, thread::Result<Poll<()>>),
    Suspended,
    /// It is suspended until this time.
    Stalled(u64),
    /// It is held until an event, or else this time.
    Held(u64),
}

/// A stack on which futures are polled, one after the other.
pub(super) struct Stack(Generator<'static, Job, Outcome>);

impl Stack {
    fn new() -> Self {
        Self(Gn::new_opt(STACK_WORDS, || {
            let mut job = get_yield::<Job>();
            while let Some((mut future, waker)) = job {
                let poll = || future.as_mut().poll(&mut Context::from_waker(&waker));
                let polled = catch_unwind(AssertUnwindSafe(poll));
                job = yield_::<Job, Outcome>(Outcome::Polled((future, waker), polled));
            }
            Outcome::Suspended
        }))
    }
}

/// What an engine needs for it.
#[derive(Default)]
pub(super) struct Stacks {
    idle: Vec<Stack>,
    /// How many locks the running task holds.
    locks: u32,
    stalls: Stalls,
}

impl Shared {
    /// Polls a task on a stack of its own, or lets it go on where it was suspended.
    pub(super) fn poll_on_stack(&self, key: Key, name: &'static str, job: Option<Job>) {
        let mut stack = {
            let mut state = self.state();
            let suspended = state.tasks.get_mut(key).and_then(|task| {
                if job.is_some() {
                    task.taken_locks.clear();
                    task.poll_locks.clear();
                }
                task.suspended.take()
            });
            match suspended {
                Some(stack) => stack,
                None => state.stacks.idle.pop().unwrap_or_else(Stack::new),
            }
        };
        let outcome = match job {
            Some(job) => stack.0.raw_send(Some(job)),
            None => stack.0.resume(),
        };
        let mut state = self.state();
        let (future, waker, polled) = match outcome {
            Some(Outcome::Polled((future, waker), polled)) => (future, waker, polled),
            Some(Outcome::Suspended | Outcome::Stalled(_) | Outcome::Held(_)) | None => {
                state.running = None;
                let host = state.host;
                let Some(task) = state.tasks.get_mut(key) else {
                    // Its host went down, or it removed itself.
                    state.removed_stacks.push((host, stack));
                    return;
                };
                task.suspended = Some(stack);
                task.shared.suspend();
                let sample = state.suspensions.next_u64();
                if let Some(Outcome::Stalled(until)) = outcome {
                    state.timer_queue.at(until, Due::Deferred(key));
                } else if let Some(Outcome::Held(limit)) = outcome {
                    state.timer_queue.at(limit, Due::HoldLimit(key));
                } else if sample & 1 == 0 {
                    self.ready.borrow_mut().push(Entry::Task(key));
                } else {
                    let at = self.now_ns() + 1 + scaled(sample, nanos(self.options.defer_max));
                    state.timer_queue.at(at, Due::Deferred(key));
                }
                return;
            }
        };
        state.stacks.idle.push(stack);
        if let Err(panic) = &polled {
            state.panicked(name, &**panic);
        }
        let shared = state.tasks.get_mut(key).map(|task| task.shared.clone());
        drop(state);
        let is_done = polled.is_ok_and(|polled| polled.is_ready());
        self.finish_poll(key, future, waker, is_done);
        if let Some(shared) = shared {
            shared.go_on();
        }
    }

    /// Suspends the running task by chance before it takes a lock, unless it holds one.
    pub(super) fn may_suspend(&self, lock: Acquisition) {
        if generator::is_generator()
            && !thread::panicking()
            && let Some(suspension) = self.draw_suspension(lock)
        {
            yield_with(suspension);
        }
    }

    fn draw_suspension(&self, lock: Acquisition) -> Option<Outcome> {
        let state = &mut *self.state();
        let key = state.running?;
        let task = state.tasks.get_mut(key)?;
        if !task.may_suspend || state.stacks.locks > 0 {
            return None;
        }
        let (hold_max, poll) = (nanos(self.options.hold_max), &mut task.poll_locks);
        if hold_max > 0
            && let Some((limit, event)) = state.holds.visit((key, task.host), poll, lock, self.now_ns(), hold_max)
        {
            if let Some(trace) = &mut state.trace {
                let line = format_args!("holds task {} at {}; awaited event: {event}", task.name, lock.site);
                trace.line(self.now_ns(), &state.hosts[task.host.index()].name, line);
            }
            return Some(Outcome::Held(limit));
        }
        let (longest, rng) = (self.options.stall_max, &mut state.suspensions);
        if !longest.is_zero()
            && let Some(place) = task.taken_locks.add(task.name, lock.type_name)
            && let Some(until) = state.stacks.stalls.until(place, self.now_ns(), longest, rng)
        {
            return Some(Outcome::Stalled(until));
        }
        let chance = (rng.next_u64() >> 11) as f64 / (1u64 << 53) as f64;
        (chance <= self.options.suspend).then_some(Outcome::Suspended)
    }

    /// The running task takes a lock now: resumes the tasks that are held until then.
    pub(super) fn end_holds(&self, lock: Acquisition) {
        if self.options.hold_max.is_zero() {
            return;
        }
        let state = &mut *self.state();
        let task = state.running.and_then(|key| state.tasks.get_mut(key));
        if let Some(task) = task.filter(|task| task.may_suspend) {
            let resume = |key| self.ready.borrow_mut().push(Entry::Task(key));
            state
                .holds
                .observe(task.host, &mut task.poll_locks, lock, self.now_ns(), resume);
        }
    }

    pub(super) fn count_lock(&self, taken: bool) {
        let locks = &mut self.state().stacks.locks;
        *locks = if taken { *locks + 1 } else { locks.saturating_sub(1) };
    }
}
