//! A connection's claim on `http.max_connections`. It counts for the latest token that it carried, or else for its
//! address. It is idle while no request is in flight.

use std::{
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
};

use bytes::Bytes;
use http_body::{Body, Frame, SizeHint};
use net::rt::{Instant, Mutex};
use node_dataplane::service::ReadFailure;
use node_policy::budget::{Claim, ClientId, Holder};
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};

use crate::http::ResponseBody;

#[derive(Default)]
pub(super) struct Slot {
    pub(super) holder: Arc<Holder>,
    /// Notified when the connection gets its claim.
    pub(super) filled: Notify,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    requests: usize,
    /// The permit is released first, so that it is free for the next claim.
    held: Option<(OwnedSemaphorePermit, Claim)>,
}

impl Slot {
    /// Admits the connection. Returns `false` if a shutdown has taken the permits.
    pub(super) fn fill(&self, claim: Claim, permits: &Arc<Semaphore>) -> bool {
        let Ok(permit) = permits.clone().try_acquire_owned() else {
            return false;
        };
        let mut state = self.state.acquire();
        state.held = Some((permit, claim.held_by(&self.holder)));
        self.holder.set_waiting((state.requests == 0).then(Instant::now));
        self.filled.notify_one();
        true
    }

    pub(super) fn is_filled(&self) -> bool {
        self.state.acquire().held.is_some()
    }

    /// Releases the claim of a closed connection, whose HTTP/2 requests may still be running.
    pub(super) fn release(&self) {
        self.state.acquire().held = None;
    }

    pub(super) fn begin_request(self: &Arc<Self>) -> InFlight {
        self.state.acquire().requests += 1;
        self.holder.set_waiting(None);
        InFlight(self.clone())
    }

    pub(super) fn attribute_to(&self, client: ClientId) {
        if let Some((_, claim)) = &mut self.state.acquire().held {
            claim.transfer(client);
        }
    }
}

/// A request, until the end of its response.
pub(super) struct InFlight(pub(super) Arc<Slot>);

impl InFlight {
    pub(super) fn until_end_of(self, body: ResponseBody) -> InFlightBody {
        InFlightBody { body, _request: self }
    }
}

impl Drop for InFlight {
    fn drop(&mut self) {
        let mut state = self.0.state.acquire();
        state.requests -= 1;
        if state.requests == 0 {
            self.0.holder.set_waiting(Some(Instant::now()));
        }
    }
}

pub(super) struct InFlightBody {
    body: ResponseBody,
    _request: InFlight,
}

impl Body for InFlightBody {
    type Data = Bytes;
    type Error = ReadFailure;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, ReadFailure>>> {
        Pin::new(&mut self.body).poll_frame(cx)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
