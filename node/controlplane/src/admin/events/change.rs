//! Rate limit for log events about a value that changes.

use std::time::Duration;

use net::rt::Instant;

/// Most events about one value in a [`WINDOW`]. Later changes wait for its end, and are one event.
const EVENTS_MAX: u32 = 6;
const WINDOW: Duration = Duration::from_secs(60);

/// A value, and what was logged of it.
pub(super) struct Change<T> {
    logged: T,
    seen: T,
    /// Changes since the last event.
    changes: u64,
    /// Events in this window.
    events: u32,
    window_ends: Instant,
}

/// A change to be logged.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Changed<T> {
    /// As of the last event.
    pub(super) from: T,
    pub(super) to: T,
    /// How many changes the event stands for, if several.
    pub(super) changes: Option<u64>,
}

impl<T: Copy + PartialEq> Change<T> {
    /// Starts with a value that is not logged.
    pub(super) fn new(value: T) -> Self {
        Self {
            logged: value,
            seen: value,
            changes: 0,
            events: 0,
            window_ends: Instant::from_nanos(0),
        }
    }

    /// Takes the present value, and returns what is to be logged.
    pub(super) fn update(&mut self, value: T, now: Instant) -> Option<Changed<T>> {
        if self.seen != value {
            self.seen = value;
            self.changes += 1;
        }
        if now >= self.window_ends {
            (self.events, self.window_ends) = (0, now + WINDOW);
        }
        if self.changes == 0 || self.events == EVENTS_MAX {
            return None;
        }
        self.events += 1;
        let changes = std::mem::take(&mut self.changes);
        Some(Changed {
            from: std::mem::replace(&mut self.logged, value),
            to: value,
            changes: (changes > 1).then_some(changes),
        })
    }

    /// The value of the last [`Change::update`].
    pub(super) fn seen(&self) -> T {
        self.seen
    }

    /// When to update again though nothing changes: an event waits for the end of the window.
    pub(super) fn due(&self) -> Option<Instant> {
        (self.changes > 0).then_some(self.window_ends)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_that_flaps_is_logged_a_few_times_and_then_counted() {
        let at = |ms: u64| Instant::from_nanos(ms * 1_000_000);
        let mut change = Change::new(0);
        assert_eq!((change.update(0, at(5)), change.due()), (None, None));
        let first = Changed {
            from: 0,
            to: 1,
            changes: None,
        };
        assert_eq!(
            change.update(1, at(10)),
            Some(first),
            "the first change is logged at once"
        );
        let events = (2..1000)
            .filter(|value| change.update(*value, at(10 + value)).is_some())
            .count();
        assert_eq!(events, 5);
        let due = change.due().expect("the rest waits");
        assert!(due <= at(10) + WINDOW && change.update(999, at(2000)).is_none());
        let last = Changed {
            from: 6,
            to: 999,
            changes: Some(993),
        };
        assert_eq!(change.update(999, due), Some(last));
        assert_eq!(change.due(), None);
    }
}
