//! When a response with server-sent events sends a heartbeat, and when it ends.

use std::{
    pin::Pin,
    task::{Context, Poll, ready},
    time::Duration,
};

use bytes::Bytes;
use net::{
    rt::{self, Instant},
    serve::InputEnd,
};

/// A comment, which readers ignore.
const HEARTBEAT: Bytes = Bytes::from_static(b":\n\n");

/// The first pause between heartbeats to a reader that has closed its sending side; each is twice as long as the one before.
const FIRST_PAUSE: Duration = Duration::from_millis(50);

/// The timer of one response.
pub(in crate::http) struct Heartbeats {
    interval: Duration,
    /// The pause after the next heartbeat.
    pause: Duration,
    /// The end of the client's sending side, until it is reached. From then on only heartbeats show whether the reader is gone.
    input_end: Option<InputEnd>,
    ends: Instant,
    /// Wakes at the next heartbeat or at the end.
    timer: rt::Sleep,
}

impl Heartbeats {
    pub(in crate::http) fn new(
        now: Instant,
        lifetime: Duration,
        interval: Duration,
        input_end: Option<InputEnd>,
    ) -> Self {
        Self {
            interval,
            pause: interval,
            input_end,
            ends: now + lifetime,
            timer: rt::sleep_until(now + lifetime.min(interval)),
        }
    }

    /// Makes a heartbeat due when the client closes its sending side.
    pub(in crate::http) fn watch_input(&mut self, cx: &mut Context<'_>) {
        if self.input_end.take_if(|end| end.poll_reached(cx).is_ready()).is_some() {
            self.pause = FIRST_PAUSE;
            self.timer.reset(Instant::now());
        }
    }

    /// The next heartbeat; `None` at the end of the lifetime.
    pub(in crate::http) fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<Option<Bytes>> {
        ready!(Pin::new(&mut self.timer).poll(cx));
        let now = Instant::now();
        if now >= self.ends {
            return Poll::Ready(None);
        }
        self.timer.reset(self.ends.min(now + self.pause));
        self.pause = self.interval.min(self.pause * 2);
        Poll::Ready(Some(HEARTBEAT))
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;

    use super::*;

    #[test]
    fn a_shortened_pause_doubles_up_to_the_interval() {
        let ms = Duration::from_millis;
        net_testkit::run(async {
            let mut heartbeats = Heartbeats::new(Instant::now(), Duration::from_secs(3600), ms(7), None);
            heartbeats.pause = ms(1);
            for pause in [2, 4, 7, 7] {
                assert_eq!(poll_fn(|cx| heartbeats.poll_next(cx)).await, Some(HEARTBEAT));
                assert_eq!(heartbeats.pause, ms(pause));
            }
        });
    }
}
