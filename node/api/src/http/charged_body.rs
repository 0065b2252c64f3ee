//! Response bodies that count against `http.max_read_memory`, and that end when one of their claims is revoked.
//!
//! A connection may still hold a frame after it has dropped the body, so a large frame keeps its claim alive.

use std::{
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use http::Response;
use http_body::{Body, Frame, SizeHint};
use net::{rt::Instant, serve::Abort};
use node_dataplane::service::ReadFailure;
use node_policy::budget::{Budget, Claim, ClientId, Exhausted, Holder};

use super::response_body::ResponseBody;

/// Up to this size, a response or an event costs no more than the buffers of its connection, and is not charged.
pub(super) const FREE_BYTES: usize = 16 * 1024;

/// How a body is charged.
pub(super) enum Charge {
    /// With the most that it holds at a time.
    Whole(Arc<Claim>),
    /// With each large frame, but at least with `piece`, which was read for it. An idle event stream is free.
    PerFrame {
        budget: Arc<Budget>,
        client: ClientId,
        piece: usize,
    },
}

struct ChargedBody {
    body: ResponseBody,
    charge: Charge,
    holder: Arc<Holder>,
    /// The frame that waits for its claim.
    charging: Option<BoxFuture<'static, Result<Bytes, Exhausted>>>,
    /// Whether it is an event stream that has sent all that it had, and so can end without an error.
    can_end: bool,
}

struct ChargedFrame {
    bytes: Bytes,
    _claim: Arc<Claim>,
}

impl AsRef<[u8]> for ChargedFrame {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

fn with_claim(bytes: Bytes, claim: Arc<Claim>) -> Bytes {
    Bytes::from_owner(ChargedFrame { bytes, _claim: claim })
}

impl Charge {
    pub(super) fn apply(self, mut response: Response<ResponseBody>, holder: Arc<Holder>) -> Response<ResponseBody> {
        response.extensions_mut().insert(Abort::on(&holder));
        holder.set_waiting(Some(Instant::now()));
        response.map(|body| {
            ResponseBody::Boxed(Box::pin(ChargedBody {
                body,
                charge: self,
                holder,
                charging: None,
                can_end: false,
            }))
        })
    }
}

fn exhausted() -> ReadFailure {
    ReadFailure::of("response aborted: http.max_waiters or http.max_read_memory is exhausted")
}

impl ChargedBody {
    fn poll_bytes(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Bytes, ReadFailure>>> {
        loop {
            if let Some(charging) = &mut self.charging {
                let charged = ready!(charging.as_mut().poll(cx));
                self.charging = None;
                return Poll::Ready(Some(charged.map_err(|Exhausted| exhausted())));
            }
            let polled = Pin::new(&mut self.body).poll_frame(cx);
            self.can_end = polled.is_pending() && matches!(self.charge, Charge::PerFrame { .. });
            let Some(frame) = ready!(polled?) else {
                return Poll::Ready(None);
            };
            let bytes = frame.into_data().unwrap_or_default();
            match &self.charge {
                Charge::Whole(claim) if bytes.len() > FREE_BYTES => {
                    return Poll::Ready(Some(Ok(with_claim(bytes, claim.clone()))));
                }
                // The events that readers share have their own limit.
                Charge::PerFrame { budget, client, piece } if bytes.len() > FREE_BYTES && bytes.is_unique() => {
                    let (mut claim, amount) = (budget.claim(*client).held_by(&self.holder), bytes.len().max(*piece));
                    self.charging = Some(Box::pin(async move {
                        claim.resize(amount).await?;
                        Ok(with_claim(bytes, Arc::new(claim)))
                    }));
                }
                _ => return Poll::Ready(Some(Ok(bytes))),
            }
        }
    }
}

impl Body for ChargedBody {
    type Data = Bytes;
    type Error = ReadFailure;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, ReadFailure>>> {
        let this = self.get_mut();
        // The connection wakes this task for a revocation.
        if this.holder.is_revoked() {
            return Poll::Ready((!this.can_end).then(|| Err(exhausted())));
        }
        this.holder.set_waiting(None);
        let bytes = ready!(this.poll_bytes(cx));
        this.holder.set_waiting(Some(Instant::now()));
        Poll::Ready(bytes).map_ok(Frame::data)
    }

    fn is_end_stream(&self) -> bool {
        self.charging.is_none() && self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
