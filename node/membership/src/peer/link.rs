//! The calls to one peer: they wait here until they are sent and answered, whether or not there is a connection.
//!
//! While a connection is open or being opened, calls are queued. After a failed attempt, they fail at once, until the
//! next attempt begins. A call that has left the queue may have reached the peer.

use std::{
    collections::{BTreeMap, VecDeque},
    mem,
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use futures_util::task::AtomicWaker;
use net::rt::{self, Instant, Mutex, MutexGuard};
use node_model::ids::{GroupId, MemberId};
use tokio::sync::{Notify, oneshot};

use super::{
    BULK, HandshakePolicy, Message, PeerError, PeerErrorKind, PeerOptions, PeerState, PeerStatus,
    connection::Channel,
    frame::{Batch, FrameHeader, FrameType},
    progress::{Progress, Sign},
};

/// Calls to one node.
pub(super) struct Link {
    pub(super) to: MemberId,
    pub(super) options: PeerOptions,
    pub(super) policy: Arc<dyn HandshakePolicy>,
    state: Mutex<LinkState>,
    /// Wake the tasks that drive the connections, by channel.
    wakers: [AtomicWaker; 2],
    /// Ends the pause before the next attempt to connect.
    pub(super) reconnect: Notify,
}

struct LinkState {
    phase: PeerState,
    address: String,
    reason: Option<String>,
    /// By class, in the order in which they are sent.
    queues: [Queue; CLASSES],
    /// Bytes that have overtaken the first call of the class [`SNAPSHOT`].
    overtaken: usize,
    /// The connection that carries urgent calls.
    urgent_channel: Channel,
    /// Of the main connection.
    progress: Progress,
    /// Every call without an answer, queued or sent.
    waiting: BTreeMap<u64, Waiting>,
    next_id: u64,
    round_trip: Option<Duration>,
    answered_at: Option<Instant>,
    refused_at: Option<Instant>,
}

#[derive(Default)]
struct Queue {
    calls: VecDeque<Call>,
    bytes: usize,
    /// Calls of this class without an answer, queued or sent.
    waiting: usize,
}

struct Call {
    header: FrameHeader,
    parts: Vec<Bytes>,
    bytes: usize,
}

struct Waiting {
    answer: oneshot::Sender<Result<Bytes, PeerError>>,
    class: usize,
    sent: bool,
    /// When it was sent, if its round-trip time is measured.
    sent_at: Option<Instant>,
    /// Its number, if it was sent on the main connection.
    number: Option<u64>,
    /// For [`Progress::last`].
    arrived_at: Option<Instant>,
}

/// The class of calls that are sent before all others.
const URGENT: usize = 0;

/// The class of calls that the peer holds for long. There is one for each mirrored stream, and they must not crowd out others.
const LONG_POLL: usize = 3;

/// The class of Raft snapshots. Clients wait for the calls of the other classes, so it comes last.
const SNAPSHOT: usize = 4;

const CLASSES: usize = 5;

/// Other classes may send so many bytes for each byte of a waiting Raft snapshot. Its receiver would discard one that is starved.
const OVERTAKEN_MAX: usize = 3;

/// The class of a call: urgent, ordinary, bulk, long-poll or Raft snapshot.
fn class(kind: u8, is_urgent: bool) -> usize {
    match kind {
        _ if kind == Message::Wait.kind() => LONG_POLL,
        _ if kind == Message::SnapshotPiece.kind() || kind == Message::SnapshotOffer.kind() => SNAPSHOT,
        BULK.. => 2,
        _ if is_urgent => URGENT,
        _ => 1,
    }
}

fn is_transfer(kind: u8, class: usize) -> bool {
    let is_it = |message: &Message| message.kind() == kind && message.is_transfer();
    class != URGENT && Message::ALL.iter().any(is_it)
}

impl LinkState {
    fn channel_of(&self, class: usize) -> Channel {
        match class {
            URGENT => self.urgent_channel,
            _ => Channel::Main,
        }
    }

    /// The class whose first call a connection sends next.
    fn next_class(&self, channel: Channel) -> Option<usize> {
        let is_ready = |class: &usize| self.channel_of(*class) == channel && !self.queues[*class].calls.is_empty();
        let first = (0..CLASSES).find(is_ready)?;
        let snapshot = self.queues[SNAPSHOT].calls.front();
        let is_starved = snapshot.is_some_and(|call| self.overtaken > OVERTAKEN_MAX * call.bytes);
        Some(if is_starved && first != URGENT { SNAPSHOT } else { first })
    }

    fn note_progress(&mut self, sign: Sign, now: Instant) {
        self.progress.note(sign, now, |id, at| {
            if let Some(waiting) = self.waiting.get_mut(&id) {
                waiting.arrived_at = Some(at);
            }
        });
    }
}

fn saturated(number: u128) -> u64 {
    u64::try_from(number).unwrap_or(u64::MAX)
}

impl Link {
    pub(super) fn new(to: MemberId, address: String, options: PeerOptions, policy: Arc<dyn HandshakePolicy>) -> Link {
        let state = LinkState {
            phase: PeerState::Connecting,
            address,
            reason: None,
            queues: Default::default(),
            overtaken: 0,
            urgent_channel: Channel::Main,
            progress: Progress::default(),
            waiting: BTreeMap::new(),
            next_id: 1,
            round_trip: None,
            answered_at: None,
            refused_at: None,
        };
        Link {
            to,
            options,
            policy,
            state: Mutex::new(state),
            wakers: Default::default(),
            reconnect: Notify::new(),
        }
    }

    #[track_caller]
    fn state(&self) -> MutexGuard<'_, LinkState> {
        let state = self.state.lock();
        state.expect("nothing panics while it holds the state of a link")
    }

    pub(super) fn waker(&self, channel: Channel) -> &AtomicWaker {
        &self.wakers[channel as usize]
    }

    pub(super) async fn call(
        &self,
        kind: u8,
        group: GroupId,
        parts: Vec<Bytes>,
        deadline: Duration,
        is_urgent: bool,
    ) -> Result<Bytes, PeerError> {
        let (sender, mut answer) = oneshot::channel();
        let class = class(kind, is_urgent);
        let mut call = PendingCall {
            link: self,
            id: self.enqueue(kind, group, parts, sender, class)?,
            ended: false,
        };
        let mut since = Instant::now();
        let answered = loop {
            let answered = rt::timeout_at(since + deadline, &mut answer).await;
            if answered.is_ok() || !is_transfer(kind, class) {
                break answered;
            }
            let progress_at = self.last_progress(call.id);
            if progress_at <= since {
                break answered;
            }
            since = progress_at;
        };
        match answered {
            Ok(Ok(answer)) => {
                call.ended = true;
                answer
            }
            // Only `forget` drops a sender without an answer.
            Ok(Err(_)) | Err(rt::Elapsed) => {
                call.ended = true;
                Err(PeerError {
                    sent: self.forget(call.id),
                    kind: PeerErrorKind::Deadline,
                })
            }
        }
    }

    fn last_progress(&self, id: u64) -> Instant {
        let state = self.state();
        let arrived_at = state.waiting.get(&id).and_then(|waiting| waiting.arrived_at);
        state.progress.last(arrived_at)
    }

    /// Notes a sign of progress. Transfers use only the main connection.
    pub(super) fn note_progress(&self, channel: Channel, sign: Sign) {
        if channel == Channel::Main {
            self.state().note_progress(sign, Instant::now());
        }
    }

    /// Whether the queue of this message is a quarter full.
    pub(super) fn is_backlogged(&self, message: Message) -> bool {
        self.state().queues[class(message.kind(), false)].bytes > self.options.queue_bytes_max / 4
    }

    fn enqueue(
        &self,
        kind: u8,
        group: GroupId,
        parts: Vec<Bytes>,
        answer: oneshot::Sender<Result<Bytes, PeerError>>,
        class: usize,
    ) -> Result<u64, PeerError> {
        let bytes = parts.iter().map(Bytes::len).sum();
        if bytes > self.options.payload_bytes_max {
            return Err(PeerError::unsent(PeerErrorKind::TooLarge(bytes)));
        }
        let mut state = self.state();
        match state.phase {
            PeerState::Connecting | PeerState::Connected => {}
            PeerState::Closed => return Err(PeerError::unsent(PeerErrorKind::Closed)),
            PeerState::Unreachable => {
                let reason = state.reason.clone().unwrap_or_default();
                return Err(PeerError::unsent(PeerErrorKind::NotConnected(reason)));
            }
        }
        let queue = &state.queues[class];
        let calls_max = match class {
            LONG_POLL => self.options.long_polls_max,
            _ => self.options.calls_max,
        };
        let is_full = queue.bytes > 0 && queue.bytes + bytes > self.options.queue_bytes_max;
        if queue.waiting >= calls_max || (is_full && !is_transfer(kind, class)) {
            return Err(PeerError::unsent(PeerErrorKind::Overloaded));
        }
        let id = state.next_id;
        state.next_id += 1;
        let waiting = Waiting {
            answer,
            class,
            sent: false,
            sent_at: None,
            number: None,
            arrived_at: None,
        };
        state.waiting.insert(id, waiting);
        // A connection that left calls in a queue returns to them by itself.
        let channel = state.channel_of(class);
        let is_idle = state.next_class(channel).is_none();
        let queue = &mut state.queues[class];
        queue.waiting += 1;
        queue.bytes += bytes;
        let header = FrameHeader {
            frame_type: FrameType::Request,
            kind,
            group,
            id,
        };
        queue.calls.push_back(Call { header, parts, bytes });
        drop(state);
        if is_idle {
            self.waker(channel).wake();
        }
        Ok(id)
    }

    /// Removes a call whose caller does not wait any more, and returns whether it was sent.
    fn forget(&self, id: u64) -> bool {
        let mut state = self.state();
        let Some(waiting) = state.waiting.remove(&id) else {
            // It was answered or failed at this very moment.
            return true;
        };
        let queue = &mut state.queues[waiting.class];
        queue.waiting -= 1;
        if !waiting.sent
            && let Ok(at) = queue.calls.binary_search_by_key(&id, |call| call.header.id)
            && let Some(call) = queue.calls.remove(at)
        {
            queue.bytes -= call.bytes;
        }
        waiting.sent
    }

    /// Whether calls wait to be sent on a connection.
    pub(super) fn has_queued(&self, channel: Channel) -> bool {
        self.state().next_class(channel).is_some()
    }

    /// Moves the queued calls of a connection into the batch until it holds `bytes_max`. `false` once the link is closed.
    pub(super) fn take_queued(&self, channel: Channel, batch: &mut Batch, bytes_max: usize) -> bool {
        let state = &mut *self.state();
        while batch.bytes() < bytes_max
            && let Some(class) = state.next_class(channel)
            && let Some(call) = state.queues[class].calls.pop_front()
        {
            state.queues[class].bytes -= call.bytes;
            let overtakes = class != SNAPSHOT && !state.queues[SNAPSHOT].calls.is_empty();
            state.overtaken = if overtakes { state.overtaken + call.bytes } else { 0 };
            let FrameHeader { id, kind, .. } = call.header;
            if let Some(waiting) = state.waiting.get_mut(&id) {
                waiting.sent = true;
                // Other calls may wait for a disk before they are answered.
                waiting.sent_at = (class == URGENT).then(Instant::now);
                waiting.number = (channel == Channel::Main).then(|| state.progress.write(id, is_transfer(kind, class)));
                batch.push(call.header, call.parts);
            }
        }
        state.phase != PeerState::Closed
    }

    /// Passes an answer to the caller that waits for it.
    pub(super) fn answer(&self, id: u64, answer: Result<Bytes, PeerError>) {
        let now = Instant::now();
        let mut state = self.state();
        state.answered_at = Some(now);
        let Some(waiting) = state.waiting.remove(&id) else {
            return; // its deadline has passed
        };
        if let Some(number) = waiting.number {
            state.note_progress(Sign::Answered(number), now);
        }
        if let Some(sent_at) = waiting.sent_at {
            state.round_trip = Some(now.saturating_duration_since(sent_at));
        }
        state.queues[waiting.class].waiting -= 1;
        drop(state);
        drop(waiting.answer.send(answer));
    }

    /// Notes the answer to a ping.
    pub(super) fn note_pong(&self, round_trip: Duration) {
        let mut state = self.state();
        state.answered_at = Some(Instant::now());
        state.round_trip = Some(round_trip);
    }

    /// Urgent calls use their own connection from now on.
    pub(super) fn open_urgent(&self) {
        self.state().urgent_channel = Channel::Urgent;
    }

    /// The urgent connection has ended. The calls that were sent on it fail, and the main connection takes over.
    pub(super) fn close_urgent(&self, reason: &str) {
        let mut state = self.state();
        state.urgent_channel = Channel::Main;
        let is_lost = |_: &u64, call: &mut Waiting| call.sent && call.number.is_none();
        let lost: Vec<_> = state.waiting.extract_if(.., is_lost).collect();
        state.queues[URGENT].waiting -= lost.len();
        drop(state);
        self.waker(Channel::Main).wake();
        for (_, call) in lost {
            let kind = PeerErrorKind::Lost(reason.to_owned());
            drop(call.answer.send(Err(PeerError { sent: true, kind })));
        }
    }

    /// Changes the phase. The end of a connection fails all calls that wait.
    pub(super) fn set_phase(&self, phase: PeerState, reason: Option<String>) {
        let mut state = self.state();
        if state.phase == PeerState::Closed {
            return;
        }
        state.phase = phase;
        match phase {
            PeerState::Connecting => return,
            PeerState::Connected => {
                state.reason = None;
                return;
            }
            PeerState::Unreachable => state.reason.clone_from(&reason),
            PeerState::Closed => {}
        }
        state.queues = Default::default();
        (state.urgent_channel, state.progress) = (Channel::Main, Progress::default());
        let waiting = mem::take(&mut state.waiting);
        drop(state);
        let reason = reason.unwrap_or_default();
        for call in waiting.into_values() {
            let kind = match (phase, call.sent) {
                (PeerState::Closed, _) => PeerErrorKind::Closed,
                (_, true) => PeerErrorKind::Lost(reason.clone()),
                (_, false) => PeerErrorKind::NotConnected(reason.clone()),
            };
            drop(call.answer.send(Err(PeerError { sent: call.sent, kind })));
        }
    }

    /// Fails all calls, from now on as well: this node is shutting down.
    pub(super) fn close(&self) {
        self.set_phase(PeerState::Closed, None);
        self.waker(Channel::Main).wake();
        self.reconnect.notify_one();
    }

    /// Sets the address for the next attempts to connect.
    pub(super) fn set_address(&self, address: &str) {
        let mut state = self.state();
        if state.address != address {
            address.clone_into(&mut state.address);
            drop(state);
            self.reconnect_now();
        }
    }

    /// Ends the pause before the next attempt, since the peer has been heard or has moved.
    pub(super) fn reconnect_now(&self) {
        if self.state().phase == PeerState::Unreachable {
            self.reconnect.notify_one();
        }
    }

    /// Records that the peer's host refused a connection.
    pub(super) fn note_refused(&self) {
        self.state().refused_at = Some(Instant::now());
    }

    /// Calls that are counted or kept although no caller waits for them, and bytes that are counted although they are not queued.
    pub(super) fn leaked(&self) -> (usize, usize) {
        let state = self.state();
        let awaited = state.waiting.values().filter(|call| !call.answer.is_closed()).count();
        let counted: usize = state.queues.iter().map(|queue| queue.waiting).sum();
        let queued = state.queues.iter().flat_map(|queue| &queue.calls);
        let needed = queued.filter(|call| state.waiting.contains_key(&call.header.id));
        let needed: usize = needed.map(|call| call.bytes).sum();
        let bytes: usize = state.queues.iter().map(|queue| queue.bytes).sum();
        (
            counted.abs_diff(awaited) + (state.waiting.len() - awaited),
            bytes.abs_diff(needed),
        )
    }

    pub(super) fn refused_at(&self) -> Option<Instant> {
        self.state().refused_at
    }

    pub(super) fn address(&self) -> String {
        self.state().address.clone()
    }

    pub(super) fn status(&self, calls_us: bool) -> PeerStatus {
        let state = self.state();
        PeerStatus {
            member_id: self.to,
            address: state.address.clone(),
            state: state.phase,
            calls_us,
            reason: state.reason.clone(),
            waiting: state.waiting.len(),
            queued_bytes: state.queues.iter().map(|queue| queue.bytes).sum(),
            round_trip_us: state.round_trip.map(|time| saturated(time.as_micros())),
            last_answer_ms: state.answered_at.map(|at| saturated(at.elapsed().as_millis())),
        }
    }

    pub(super) fn is_connected(&self) -> bool {
        self.state().phase == PeerState::Connected
    }

    pub(super) fn is_closed(&self) -> bool {
        self.state().phase == PeerState::Closed
    }
}

/// A call whose caller waits. If the caller is dropped, the call is withdrawn.
struct PendingCall<'a> {
    link: &'a Link,
    id: u64,
    ended: bool,
}

impl Drop for PendingCall<'_> {
    fn drop(&mut self) {
        if !self.ended {
            self.link.forget(self.id);
        }
    }
}
