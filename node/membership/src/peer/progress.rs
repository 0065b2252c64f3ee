//! Progress of a connection, from which the deadline of a transfer is measured.
//!
//! A request waits behind those of all other groups, in the queue and in the buffers of the network, so its size says nothing about when it
//! arrives. Until it has, any progress of the connection extends its deadline. Afterwards only responses that arrive slowly do, since its own may
//! be among them. So a peer that receives requests and does not execute them is detected, however busy the connection is.

use std::{collections::VecDeque, mem};

use net::rt::Instant;

/// What is known about the requests on one connection. They are numbered from 1, in the order in which they are written.
#[derive(Default)]
pub(super) struct Progress {
    written: u64,
    /// How many requests the peer is known to have received.
    received: u64,
    /// The numbers and ids of the transfers after those.
    in_transit: VecDeque<(u64, u64)>,
    /// When requests last advanced.
    sending_at: Instant,
    /// When a part of a response last arrived.
    receiving_at: Instant,
}

/// A sign of progress.
#[derive(Clone, Copy, Debug)]
pub(super) enum Sign {
    /// The socket was full, and has taken bytes again.
    Drained,
    /// The peer has received this many requests, and a part of the next one.
    Reported(u64),
    /// The request with this number was answered, so all before it have arrived.
    Answered(u64),
    /// A part of a response has arrived.
    Receiving,
}

impl Progress {
    /// Records that a request is written, and returns its number.
    pub(super) fn write(&mut self, id: u64, is_transfer: bool) -> u64 {
        self.written += 1;
        if is_transfer {
            self.in_transit.push_back((self.written, id));
        }
        self.written
    }

    /// Records a sign. `arrived` gets the id of each transfer that is now known to have arrived, and the last progress before that.
    pub(super) fn note(&mut self, sign: Sign, now: Instant, mut arrived: impl FnMut(u64, Instant)) {
        let received = match sign {
            Sign::Receiving => {
                self.receiving_at = now;
                return;
            }
            Sign::Answered(number) if number <= self.received => return,
            Sign::Drained => self.received,
            Sign::Reported(number) | Sign::Answered(number) => number,
        };
        self.received = self.received.max(received);
        let before = mem::replace(&mut self.sending_at, now);
        while let Some((_, id)) = self.in_transit.pop_front_if(|(number, _)| *number <= received) {
            arrived(id, before);
        }
    }

    /// The last progress that counts for a transfer. `arrived_at` is what [`Progress::note`] has reported for it.
    pub(super) fn last(&self, arrived_at: Option<Instant>) -> Instant {
        arrived_at.unwrap_or(self.sending_at).max(self.receiving_at)
    }
}

#[cfg(test)]
mod tests {
    use super::Sign::{Answered, Drained, Receiving, Reported};
    use super::*;

    #[test]
    fn only_progress_that_a_transfer_may_be_waiting_for_counts() {
        // Signs at the times 1, 2 and so on, and the last one that counts for the third of five requests.
        let table: [(&[Sign], u64); 8] = [
            (&[], 0),
            (&[Drained, Drained], 2),
            (&[Answered(1), Answered(2)], 2),
            (&[Answered(2), Answered(1)], 1),
            (&[Reported(2), Reported(2), Reported(2)], 3),
            (&[Reported(2), Reported(3), Reported(4), Drained], 1),
            (&[Drained, Answered(4), Answered(5)], 1),
            (&[Answered(4), Receiving, Drained], 2),
        ];
        for (signs, expected) in table {
            let mut progress = Progress::default();
            for id in 1..=5 {
                assert_eq!(progress.write(id * 10, id == 3), id);
            }
            let mut arrived_at = None;
            for (at, sign) in (1..).zip(signs) {
                progress.note(*sign, Instant::from_nanos(at), |id, at| {
                    assert_eq!((id, arrived_at.replace(at)), (30, None));
                });
            }
            assert_eq!(progress.last(arrived_at).as_nanos(), expected, "{signs:?}");
        }
    }
}
