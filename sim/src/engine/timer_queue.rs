//! Timer queue: a heap of due times, and the timers that tasks sleep on.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::task::Waker;

use super::hosts::HostId;
use super::slots::{Key, Slots};

/// Something due at a simulated time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Due {
    /// The timer of a sleeping task.
    Timer(Key),
    /// A ready task whose step was deferred becomes ready again.
    Deferred(Key),
    /// The hold of a task reaches its limit, unless it has ended.
    HoldLimit(Key),
    /// A part of the simulation asked to be called.
    Part { part: usize, kind: u32, token: u64 },
}

/// Due times in order; equal times in the order in which they were scheduled.
#[derive(Default)]
pub(super) struct TimerQueue {
    /// Due times are rounded up to multiples of this, if it is not 0.
    tick_ns: u64,
    heap: BinaryHeap<Reverse<(u64, u64, Due)>>,
    asked: u64,
    timers: Slots<Timer>,
    /// Entries of the heap whose timer was cancelled or moved.
    stale: usize,
}

/// A sleeping task.
pub(super) struct Timer {
    pub(super) host: HostId,
    /// When it wakes, by the clock of its host.
    pub(super) at_local: u64,
    waker: Option<Waker>,
    /// The heap entry that counts: others of this timer are stale.
    armed: Option<u64>,
}

impl TimerQueue {
    pub(super) fn of_ticks(tick_ns: u64) -> Self {
        Self {
            tick_ns,
            ..Self::default()
        }
    }

    pub(super) fn at(&mut self, at_ns: u64, due: Due) -> u64 {
        let at_ns = at_ns.checked_next_multiple_of(self.tick_ns).unwrap_or(at_ns);
        self.asked += 1;
        self.heap.push(Reverse((at_ns, self.asked, due)));
        self.asked
    }

    /// The time of the next entry.
    pub(super) fn next(&mut self) -> Option<u64> {
        loop {
            let Reverse((at, asked, due)) = *self.heap.peek()?;
            if is_live(&self.timers, asked, due) {
                return Some(at);
            }
            self.heap.pop();
            self.stale = self.stale.saturating_sub(1);
        }
    }

    /// Whether an entry is due, even if it is stale.
    pub(super) fn is_due(&self, now_ns: u64) -> bool {
        self.heap.peek().is_some_and(|Reverse((at, ..))| *at <= now_ns)
    }

    /// Takes the next entry, if it is due.
    pub(super) fn pop(&mut self, now_ns: u64) -> Option<Due> {
        if self.next()? > now_ns {
            return None;
        }
        self.heap.pop().map(|Reverse((_, _, due))| due)
    }

    /// Creates a timer. `at_ns` is `at_local` in simulated time.
    pub(super) fn arm(&mut self, host: HostId, at_local: u64, at_ns: u64, waker: Waker) -> Key {
        let key = self.timers.insert(Timer {
            host,
            at_local,
            waker: Some(waker),
            armed: None,
        });
        self.move_to(key, at_ns);
        key
    }

    /// Moves a timer to another time.
    pub(super) fn move_to(&mut self, key: Key, at_ns: u64) {
        let asked = self.at(at_ns, Due::Timer(key));
        if let Some(timer) = self.timers.get_mut(key)
            && timer.armed.replace(asked).is_some()
        {
            self.stale += 1;
        }
    }

    pub(super) fn timer(&self, key: Key) -> Option<&Timer> {
        self.timers.get(key)
    }

    /// The timer is due: returns its waker, to be woken.
    pub(super) fn take_waker(&mut self, key: Key) -> Option<Waker> {
        let timer = self.timers.get_mut(key)?;
        timer.armed = None;
        timer.waker.take()
    }

    /// Sets the task to wake; returns the old waker, to be dropped where no state is borrowed.
    pub(super) fn set_waker(&mut self, key: Key, waker: &Waker) -> Option<Waker> {
        let timer = self.timers.get_mut(key)?;
        if timer.waker.as_ref().is_some_and(|old| old.will_wake(waker)) {
            return None;
        }
        timer.waker.replace(waker.clone())
    }

    /// Whether the timer still has a due time.
    pub(super) fn is_armed(&self, key: Key) -> bool {
        self.timers.get(key).is_some_and(|timer| timer.armed.is_some())
    }

    /// Removes a timer; returns it, to be dropped where no state is borrowed.
    pub(super) fn cancel(&mut self, key: Key) -> Option<Timer> {
        let timer = self.timers.remove(key)?;
        if timer.armed.is_some() {
            self.stale += 1;
        }
        // Most deadlines are met, so most timers are cancelled: without this their entries would fill the heap.
        if self.stale > 1_024 && self.stale > self.heap.len() / 2 {
            let timers = &self.timers;
            self.heap
                .retain(|Reverse((_, asked, due))| is_live(timers, *asked, *due));
            self.stale = 0;
        }
        Some(timer)
    }

    /// The armed timers of a host, with their due time by its clock.
    pub(super) fn armed_of(&self, host: HostId) -> Vec<(Key, u64)> {
        let armed = self
            .timers
            .iter()
            .filter(|(_, it)| it.host == host && it.armed.is_some());
        armed.map(|(key, timer)| (key, timer.at_local)).collect()
    }

    /// Empties it; returns the timers, to be dropped where no state is borrowed.
    pub(super) fn clear(&mut self) -> Slots<Timer> {
        self.heap.clear();
        std::mem::take(&mut self.timers)
    }
}

/// Whether an entry of the heap still counts.
fn is_live(timers: &Slots<Timer>, asked: u64, due: Due) -> bool {
    match due {
        Due::Timer(key) => timers.get(key).is_some_and(|timer| timer.armed == Some(asked)),
        Due::Deferred(_) | Due::HoldLimit(_) | Due::Part { .. } => true,
    }
}
