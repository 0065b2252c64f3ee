//! Request bodies, read within limits.
//!
//! A body is held in memory until its append is answered, so there are three limits: the length of one body (413), how long
//! nothing of it arrives (408), and the bytes of all bodies held at once, over all connections (503 `backpressure`). Bytes
//! count when they arrive, not when a `Content-Length` announces them, and after decoding. The whole body may take any time: a
//! model's answer that is sent word by word is one append.
//!
//! The connection reads and drops what is left of a refused body ([`net::serve::RequestBody`]).
//!
//! | file | contents |
//! |---|---|
//! | `budget` | the bytes that all bodies may hold |
//! | `coding` | `Content-Encoding: gzip` |

mod budget;
mod coding;

use std::{
    future::poll_fn,
    pin::{Pin, pin},
    sync::Arc,
    task::Poll,
    time::Duration,
};

use bytes::{Bytes, BytesMut};
use http::HeaderMap;
use http_body::Body;
use net::{
    rt::{self, Either, Instant},
    serve::AbortSignal,
};
use node_model::stream::UPLOADS_MAX;
use node_policy::budget::Holder;
use node_policy::config;

use super::errors::{ApiError, ErrorCode};
pub(super) use budget::{Budget, Reservation, Share};
use coding::{Coding, Decoder};

/// What the request bodies of a node share: their budget and limits.
pub(super) struct Bodies {
    pub(super) budget: Arc<Budget>,
    /// By group: the snapshot uploads through this node.
    pub(super) uploads: Vec<Arc<node_policy::budget::Budget>>,
    max_bytes: u64,
    stall_timeout: Duration,
}

impl Bodies {
    pub(super) fn new(config: &config::Http, groups: u32) -> Self {
        Self {
            budget: Budget::new(config.max_inflight),
            uploads: (0..groups)
                .map(|_| node_policy::budget::Budget::new(UPLOADS_MAX as u64, budget::IDLE_AFTER))
                .collect(),
            max_bytes: config.max_body,
            stall_timeout: config.stall_timeout,
        }
    }

    /// The limits of a request with these headers.
    pub(super) fn limits(&self, headers: &HeaderMap) -> Limits {
        Limits {
            max_bytes: self.max_bytes,
            stall_timeout: self.stall_timeout,
            coding: Coding::of(headers),
            remedy: "split it into several appends",
        }
    }
}

/// The limits of one body.
#[derive(Debug, Clone, Copy)]
pub(super) struct Limits {
    /// The longest body, in bytes.
    pub(super) max_bytes: u64,
    /// How long nothing of it may arrive.
    pub(super) stall_timeout: Duration,
    pub(super) coding: Coding,
    /// What a client can do about a longer body; it ends the message of the error.
    pub(super) remedy: &'static str,
}

impl Limits {
    /// Checks what the head says of a body.
    ///
    /// # Errors
    /// 413 or 415.
    pub(super) fn check<B: Body>(&self, body: &B) -> Result<(), ApiError> {
        if self.coding == Coding::Unsupported {
            return Err(coding::unsupported());
        }
        if body.size_hint().lower() > self.max_sent() {
            return Err(self.too_large());
        }
        Ok(())
    }

    /// The most bytes that may be sent. Small pieces can be longer after compression than before.
    fn max_sent(&self) -> u64 {
        match self.coding {
            Coding::Gzip => self.max_bytes.saturating_mul(2).saturating_add(64 * 1024),
            _ => self.max_bytes,
        }
    }

    pub(super) fn too_large(&self) -> ApiError {
        let max_bytes = self.max_bytes;
        ErrorCode::BodyTooLarge
            .with_message(format!(
                "request body exceeds the limit of {max_bytes} bytes; {}",
                self.remedy
            ))
            .with_field("max_bytes", max_bytes)
    }
}

/// Shorter bodies are copied out of the connection's read buffer: they would keep several times their size in memory for as
/// long as the tail cache keeps them.
const COPY_BELOW_BYTES: usize = 8 * 1024;

/// An upload makes progress when so many bytes have arrived. A trickle does not keep it from being idle.
const PROGRESS_BYTES: u64 = 4 * 1024;

/// Reads a whole body within its limits. The bytes count on the budget until the [`Reservation`] is dropped.
///
/// # Errors
/// 413, 415, 408 or 503 by the limit that was exceeded; 400 for a body that broke off or is damaged.
pub(super) async fn collect(
    body: impl Body<Data = Bytes>,
    limits: Limits,
    budget: Share<'_>,
) -> Result<(Bytes, Reservation), ApiError> {
    let body = pin!(body);
    limits.check(&*body)?;
    let started = Instant::now();
    let mut held = budget.reserve();
    let mut whole = Pieces::default();
    let mut reader = BodyReader::new(body, limits);
    while let Some(data) = reader.next(None, budget, &mut held).await? {
        if started.elapsed() > limits.stall_timeout {
            held.mark_slow(budget);
        }
        held.grow(data.len()).await?;
        whole.add(data);
    }
    held.mark_complete();
    Ok((whole.join(), held))
}

/// Reads one body within its limits.
pub(super) struct BodyReader<'a, B> {
    body: Pin<&'a mut B>,
    limits: Limits,
    /// Bytes received.
    received: u64,
    /// Bytes after decoding.
    decoded: u64,
    /// Since when this has waited for bytes without getting any.
    silent_since: Option<Instant>,
    /// Created when this first waits with reserved bytes.
    holder: Option<Arc<Holder>>,
    /// The value of `received` that counts as the next progress.
    progress_at: u64,
    /// Created with the first bytes of a gzip body.
    decoder: Option<Decoder>,
    /// Decoded bytes that belong to the next part.
    rest: Bytes,
    ended: bool,
}

impl<'a, B: Body<Data = Bytes>> BodyReader<'a, B> {
    pub(super) fn new(body: Pin<&'a mut B>, limits: Limits) -> Self {
        Self {
            body,
            limits,
            received: 0,
            decoded: 0,
            silent_since: None,
            holder: None,
            progress_at: 0,
            decoder: None,
            rest: Bytes::new(),
            ended: false,
        }
    }

    /// The same for an upload that has further claims.
    pub(super) fn held_by(self, holder: Arc<Holder>) -> Self {
        Self {
            holder: Some(holder),
            ..self
        }
    }

    /// The next decoded bytes; none at the end, or if none arrive before `until`.
    ///
    /// # Errors
    /// 413, 408 or 503 by the limit that was exceeded; 400 for a body that broke off or is damaged.
    async fn next(
        &mut self,
        until: Option<Instant>,
        budget: Share<'_>,
        held: &mut Reservation,
    ) -> Result<Option<Bytes>, ApiError> {
        let data = loop {
            if let Some(decoder) = &mut self.decoder
                && !decoder.is_drained()
            {
                let data = decoder.step()?;
                if !decoder.is_drained() && rt::may_others_run() {
                    rt::yield_now().await;
                }
                if !data.is_empty() {
                    break data;
                }
                continue;
            }
            match self.receive(until, budget, held).await? {
                Received::Data(data) if self.limits.coding == Coding::Gzip => {
                    let decoder = match &mut self.decoder {
                        Some(decoder) => decoder,
                        none => none.insert(Decoder::new(budget).await?),
                    };
                    decoder.feed(data);
                }
                Received::Data(data) => break data,
                Received::Nothing => return Ok(None),
                Received::End => {
                    let rest = self.decoder.take().map(|mut decoder| decoder.finish()).transpose()?;
                    match rest {
                        Some(rest) if !rest.is_empty() => break rest,
                        _ => return Ok(None),
                    }
                }
            }
        };
        self.decoded += data.len() as u64;
        if self.decoded > self.limits.max_bytes {
            return Err(self.limits.too_large());
        }
        Ok(Some(data))
    }

    /// Lets other requests revoke what this one holds while it waits for its client.
    fn make_interruptible(&mut self, held: &mut Reservation, waiting_since: Instant) {
        if held.is_empty() && self.decoder.is_none() && self.holder.is_none() {
            return;
        }
        let holder = self.holder.get_or_insert_default();
        if self.received >= self.progress_at {
            self.progress_at = self.received + PROGRESS_BYTES;
            holder.set_waiting(Some(waiting_since));
        }
        held.set_holder(holder);
        if let Some(decoder) = &mut self.decoder {
            decoder.held.set_holder(holder);
        }
    }

    /// What the client sends next.
    async fn receive(
        &mut self,
        until: Option<Instant>,
        budget: Share<'_>,
        held: &mut Reservation,
    ) -> Result<Received, ApiError> {
        while !self.ended {
            // Most bodies have arrived already.
            let frame = match poll_fn(|cx| Poll::Ready(self.body.as_mut().poll_frame(cx))).await {
                Poll::Ready(frame) => frame,
                Poll::Pending => {
                    let silent_since = *self.silent_since.get_or_insert_with(Instant::now);
                    let deadline = silent_since + self.limits.stall_timeout;
                    self.make_interruptible(held, silent_since);
                    let frame = poll_fn(|cx| match &self.holder {
                        Some(holder) if holder.poll_aborted(cx).is_ready() => Poll::Ready(Err(budget::exhausted())),
                        _ => self.body.as_mut().poll_frame(cx).map(Ok),
                    });
                    let frame = rt::timeout_at(until.map_or(deadline, |until| until.min(deadline)), frame);
                    match rt::race(frame, budget.shutdown_grace_over()).await {
                        Either::Left(Ok(frame)) => frame?,
                        Either::Left(Err(_elapsed)) if Instant::now() < deadline => return Ok(Received::Nothing),
                        Either::Left(Err(_elapsed)) => return Err(too_slow()),
                        Either::Right(()) => return Err(shutting_down()),
                    }
                }
            };
            self.silent_since = None;
            let frame = match frame {
                Some(Ok(frame)) => frame,
                None => {
                    self.ended = true;
                    break;
                }
                Some(Err(_broken)) => {
                    let message = "request body is truncated; resend the whole request";
                    return Err(ErrorCode::BodyIncomplete.with_message(message));
                }
            };
            // Trailers are ignored.
            let Ok(data) = frame.into_data() else { continue };
            self.received += data.len() as u64;
            if let Some(holder) = self.holder.as_ref().filter(|_| self.received >= self.progress_at) {
                holder.set_waiting(None);
            }
            if self.received > self.limits.max_sent() {
                return Err(self.limits.too_large());
            }
            return Ok(Received::Data(data));
        }
        Ok(Received::End)
    }

    /// The next `bytes` of the body in one buffer, none at its end. Of a slow body they are what arrives in half the stall
    /// timeout: the leader sees parts only, and gives up an upload that makes no progress. They count on the budget until the
    /// [`Reservation`] is dropped.
    ///
    /// # Errors
    /// As [`collect`].
    pub(super) async fn part(
        &mut self,
        bytes: usize,
        budget: Share<'_>,
    ) -> Result<Option<(Bytes, Reservation)>, ApiError> {
        let mut held = budget.reserve();
        let mut part = BytesMut::new();
        let soon = Instant::now() + self.limits.stall_timeout / 2;
        while part.len() < bytes && (part.is_empty() || Instant::now() < soon) {
            if self.rest.is_empty() {
                let until = (!part.is_empty()).then_some(soon);
                match self.next(until, budget, &mut held).await? {
                    Some(data) => self.rest = data,
                    None => break,
                }
            }
            let piece = self.rest.split_to(self.rest.len().min(bytes - part.len()));
            held.grow(piece.len()).await?;
            part.extend_from_slice(&piece);
        }
        held.mark_complete();
        Ok((!part.is_empty()).then(|| (part.freeze(), held)))
    }
}

/// What a client sent.
enum Received {
    Data(Bytes),
    /// Nothing in the given time.
    Nothing,
    End,
}

/// The pieces of a body. Most bodies are one.
#[derive(Default)]
struct Pieces {
    first: Bytes,
    rest: Vec<Bytes>,
    /// The last short pieces, joined: each alone would take many times the memory that is counted.
    short: BytesMut,
    len: u64,
}

impl Pieces {
    fn add(&mut self, data: Bytes) {
        self.len += data.len() as u64;
        if self.first.is_empty() {
            self.first = if data.len() < COPY_BELOW_BYTES {
                Bytes::copy_from_slice(&data)
            } else {
                data
            };
        } else if data.len() < COPY_BELOW_BYTES {
            self.short.extend_from_slice(&data);
        } else {
            let short = self.taken_short();
            self.rest.extend(short);
            self.rest.push(data);
        }
    }

    fn taken_short(&mut self) -> Option<Bytes> {
        let short = std::mem::take(&mut self.short);
        (!short.is_empty()).then(|| short.freeze())
    }

    /// One buffer.
    fn join(mut self) -> Bytes {
        let short = self.taken_short();
        self.rest.extend(short);
        let Self { first, rest, len, .. } = self;
        if rest.is_empty() {
            return first;
        }
        let mut whole = BytesMut::with_capacity(usize::try_from(len).expect("a body within its bound fits memory"));
        whole.extend_from_slice(&first);
        for piece in rest {
            whole.extend_from_slice(&piece);
        }
        whole.freeze()
    }
}

fn too_slow() -> ApiError {
    ErrorCode::BodyTimeout.with_message(
        "timed out waiting for the request body (http.stall_timeout); nothing was stored, resend the request",
    )
}

fn shutting_down() -> ApiError {
    ErrorCode::ShuttingDown
        .with_message("this node shut down before the request body arrived; nothing was stored, retry on another node")
}

#[cfg(test)]
mod tests;
