//! An established connection, on the side that accepted it: requests go to the handler in the order of their arrival,
//! answers go back as soon as they are ready.

use std::{
    mem,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    task::{Context, Poll},
};

use bytes::Bytes;
use futures_util::{Stream, future::BoxFuture, stream::FuturesUnordered, task::AtomicWaker};
use node_model::ids::{GroupId, MemberId};
use tokio::io::{AsyncRead, AsyncWrite};

use super::{
    BULK, Message, NotExecuted, PeerOptions,
    batching::Batching,
    connection::{Connection, Disconnect, FRAMES_PER_TURN},
    frame::{FrameHeader, FrameType, PROGRESS_REPORT},
    handshake::FrameReader,
};

/// While more bytes of answers than this wait for the socket, no further requests are read or run.
const UNSENT_BYTES_MAX: usize = 1 << 20;

/// The future answer to a request. It is dropped when the connection ends.
pub type Reply = BoxFuture<'static, Result<Vec<Bytes>, NotExecuted>>;

/// Answers the requests of other nodes.
pub trait Handler: Send + Sync + 'static {
    /// Answers one request of node `from`.
    ///
    /// This is called in the order in which the peer sent the requests of one kind and lane, and the returned
    /// futures are first polled in that order. One task drives all futures of a connection, so none may compute for
    /// long. The payload keeps up to 64 KiB of neighbouring frames in memory.
    fn handle(&self, from: MemberId, kind: u8, group: GroupId, payload: Bytes) -> Reply;
}

/// Ends an inbound connection from outside.
#[derive(Default)]
pub(super) struct InboundHandle {
    ended: AtomicBool,
    waker: AtomicWaker,
    /// Requests and bytes that counted against the limits at the last check, although they were not being served.
    pub(super) leaked: AtomicUsize,
}

impl InboundHandle {
    pub(super) fn end(&self) {
        self.ended.store(true, Ordering::Release);
        self.waker.wake();
    }
}

/// Drives a connection. Resolves to the reason why it has ended.
pub(super) struct InboundConnection<'a, IO> {
    connection: Connection<IO>,
    from: MemberId,
    handler: Arc<dyn Handler>,
    handle: &'a InboundHandle,
    options: &'a PeerOptions,
    running: FuturesUnordered<Running>,
    /// Requests and their bytes in `running`, by class.
    load: [(usize, usize); 4],
    batching: Batching,
    /// How many requests have arrived.
    received: u64,
}

impl<'a, IO: AsyncRead + AsyncWrite + Unpin> InboundConnection<'a, IO> {
    pub(super) fn new(
        frames: FrameReader<IO>,
        from: MemberId,
        handler: Arc<dyn Handler>,
        handle: &'a InboundHandle,
        options: &'a PeerOptions,
    ) -> Self {
        Self {
            connection: Connection::new(frames, options.ping_every),
            from,
            handler,
            handle,
            options,
            running: [Running::forever()].into_iter().collect(),
            load: [(0, 0); 4],
            batching: Batching::default(),
            received: 0,
        }
    }

    /// Reads requests. `true`: there may be more.
    fn receive(&mut self, cx: &mut Context<'_>) -> Result<bool, Disconnect> {
        for _ in 0..FRAMES_PER_TURN.get() {
            if self.connection.batch.bytes() > UNSENT_BYTES_MAX {
                return Ok(false);
            }
            let Some((header, payload)) = self.connection.read(cx)? else {
                self.report_progress();
                return Ok(false);
            };
            match header.frame_type {
                FrameType::Ping => {
                    let pong = FrameHeader::bare(FrameType::Pong);
                    self.connection.batch.push(pong, Vec::new());
                }
                FrameType::Request => self.admit(header, payload),
                FrameType::Answer | FrameType::Refusal | FrameType::Pong => {
                    return Err(Disconnect::UnexpectedFrame(header.frame_type));
                }
            }
        }
        Ok(true)
    }

    /// The sender cannot see its bytes advance through the buffers of the network and of proxies.
    fn report_progress(&mut self) {
        if mem::take(&mut self.connection.is_receiving) {
            let report = FrameHeader {
                kind: PROGRESS_REPORT,
                id: self.received,
                ..FrameHeader::bare(FrameType::Pong)
            };
            self.connection.batch.push(report, Vec::new());
        }
    }

    /// Passes a request to the handler, unless too many of its class are running.
    fn admit(&mut self, header: FrameHeader, payload: Bytes) {
        self.received += 1;
        let bytes = payload.len();
        let class = class(header.kind, bytes);
        let (calls, held) = &mut self.load[class];
        let calls_max = match class {
            LONG_POLL => self.options.long_polls_max,
            _ => self.options.serving_calls_max,
        };
        if *calls >= calls_max || (*held > 0 && *held + bytes > self.options.serving_bytes_max) {
            return self.refuse(header, super::error::OVERLOADED);
        }
        *calls += 1;
        *held += bytes;
        let reply = self.handler.handle(self.from, header.kind, header.group, payload);
        self.running.push(Running {
            reply,
            header,
            class,
            bytes,
        });
    }

    fn refuse(&mut self, request: FrameHeader, reason: &str) {
        let reason = Bytes::copy_from_slice(reason.as_bytes());
        self.push(request, FrameType::Refusal, vec![reason]);
    }

    /// Queues the response to a request.
    fn push(&mut self, request: FrameHeader, frame_type: FrameType, parts: Vec<Bytes>) {
        let header = FrameHeader { frame_type, ..request };
        self.connection.batch.push(header, parts);
    }

    /// Runs the handlers. `true`: there may be something to send.
    fn run(&mut self, cx: &mut Context<'_>) -> bool {
        let mut answered = false;
        while self.connection.batch.bytes() <= UNSENT_BYTES_MAX {
            let Poll::Ready(Some(done)) = Pin::new(&mut self.running).poll_next(cx) else {
                break;
            };
            let (calls, held) = &mut self.load[done.class];
            *calls -= 1;
            *held -= done.bytes;
            answered = true;
            match done.answer {
                Ok(parts) => {
                    let bytes: usize = parts.iter().map(Bytes::len).sum();
                    if bytes > self.options.payload_bytes_max {
                        // It was executed, so it cannot be refused: the caller will reach its deadline.
                        let kind = done.header.kind;
                        tracing::error!(kind, bytes, "dropping a response that exceeds the maximum frame size");
                        continue;
                    }
                    self.push(done.header, FrameType::Answer, parts);
                }
                Err(NotExecuted(reason)) => self.refuse(done.header, &reason),
            }
        }
        answered
    }

    /// Checks whether the peer is alive: it sends at least a ping between two checks of its own.
    fn check(&mut self, cx: &mut Context<'_>) -> Result<bool, Disconnect> {
        let connection = &mut self.connection;
        if !connection.is_check_due(cx) {
            return Ok(false);
        }
        if connection.count_silence() > 3 * self.options.silent_pings_max {
            return Err(Disconnect::Silent);
        }
        self.handle.leaked.store(self.leaked(), Ordering::Relaxed);
        Ok(true)
    }

    /// The difference between the load that is counted and the requests that are running.
    fn leaked(&self) -> usize {
        let calls: usize = self.load.iter().map(|(calls, _)| calls).sum();
        let held: usize = self.load.iter().map(|(_, held)| held).sum();
        let running: usize = self.running.iter().map(|request| request.bytes).sum();
        // One of `running` is `Running::forever`.
        calls.abs_diff(self.running.len() - 1) + held.abs_diff(running)
    }

    /// Writes, reads and runs once. `true`: there may be more to do at once.
    fn turn(&mut self, yields: bool, cx: &mut Context<'_>) -> Result<bool, Disconnect> {
        if !yields && self.connection.write(cx)? {
            self.connection.flush(cx)?;
        }
        let more = self.receive(cx)?;
        let answered = self.run(cx);
        let checked = self.check(cx)?;
        // `receive` may have added pongs and refusals to the batch. If the socket is full, it wakes this task.
        let unsent = self.connection.batch.bytes() > 0 && !self.connection.is_unflushed && !yields;
        Ok(more || answered || checked || unsent)
    }
}

impl<IO: AsyncRead + AsyncWrite + Unpin> Future for InboundConnection<'_, IO> {
    type Output = Disconnect;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Disconnect> {
        let this = &mut *self;
        this.handle.waker.register(cx.waker());
        let mut yields = false;
        loop {
            if this.handle.ended.load(Ordering::Acquire) {
                return Poll::Ready(Disconnect::Replaced);
            }
            let has_answers = !this.connection.is_unflushed && this.connection.batch.bytes() > 0;
            yields = yields || this.batching.should_yield(has_answers, cx);
            match this.turn(yields, cx) {
                Ok(true) => {}
                Ok(false) => return Poll::Pending,
                Err(reason) => return Poll::Ready(reason),
            }
        }
    }
}

/// The class of requests that wait for a stream to change.
const LONG_POLL: usize = 3;

/// The class of a request, each with bounds of its own: short, long, bulk or long-poll. Entries that take long to be
/// stored must not keep heartbeats and votes out.
fn class(kind: u8, bytes: usize) -> usize {
    const SHORT_BYTES: usize = 1024;
    match kind {
        _ if kind == Message::Wait.kind() => LONG_POLL,
        BULK.. => 2,
        _ => usize::from(bytes > SHORT_BYTES),
    }
}

/// A request that the handler is executing.
struct Running {
    reply: Reply,
    header: FrameHeader,
    class: usize,
    bytes: usize,
}

struct Done {
    answer: Result<Vec<Bytes>, NotExecuted>,
    header: FrameHeader,
    class: usize,
    bytes: usize,
}

impl Running {
    /// A request that never ends. When a [`FuturesUnordered`] has polled all its futures, it wakes its task again, to
    /// be fair to others. With one request at a time, that would cost a useless turn for each; a future that is never
    /// woken prevents it.
    fn forever() -> Running {
        Running {
            reply: Box::pin(std::future::pending()),
            header: FrameHeader::bare(FrameType::Request),
            class: 0,
            bytes: 0,
        }
    }
}

impl Future for Running {
    type Output = Done;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Done> {
        let this = &mut *self;
        this.reply.as_mut().poll(cx).map(|answer| Done {
            answer,
            header: this.header,
            class: this.class,
            bytes: this.bytes,
        })
    }
}
