//! Cues for aiming clients: right after a write is acknowledged, they use its stream through the node that knows least of it.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use http::{Method, Request};
use jepsen::workload::Cue;
use net::rt;
use net::serve::Client;
use node::stream::{StreamName, group_of};
use rand::RngExt;

use super::SimTransport;

/// One of so many writes has lookups of its stream beside it.
const LOOKUPS_ONE_IN: u32 = 8;

/// The most of these lookups, and the timeout of each.
const LOOKUPS_MAX: usize = 6;
const LOOKUP_TIMEOUT: Duration = Duration::from_millis(500);

/// A write in flight.
pub(super) struct Write {
    stream: Arc<str>,
    group: u32,
    /// The node that is looking its stream up.
    node: Option<u32>,
    has_ended: Arc<AtomicBool>,
}

impl Drop for Write {
    fn drop(&mut self) {
        self.has_ended.store(true, Ordering::Relaxed);
    }
}

impl SimTransport {
    /// Notes a request if it writes to a stream, and clients aim. Sometimes another node looks the stream up again and again meanwhile,
    /// so that a read after the write finds an older request in flight, whose result it must not share.
    pub(super) fn begin_write(&self, request: &Request<Bytes>) -> Option<Write> {
        self.cues
            .as_ref()
            .filter(|_| ![Method::GET, Method::HEAD].contains(request.method()))?;
        let path = request.uri().path();
        let stream = path.strip_prefix("/v1/stream/")?;
        let group = group_of(&StreamName::flat(stream).ok()?, self.cluster.shape().groups).0;
        let has_lookups = crate::lock(&self.rng).random_ratio(1, LOOKUPS_ONE_IN);
        let write = Write {
            stream: stream.into(),
            group,
            node: has_lookups.then(|| self.cluster.least_informed(group)).flatten(),
            has_ended: Arc::default(),
        };
        if let Some(id) = write.node {
            let mut lookup = Request::head(format!("http://{}{path}", self.cluster.authority(id as usize - 1)));
            if let Some(token) = request.headers().get("authorization") {
                lookup = lookup.header("authorization", token);
            }
            let (lookup, has_ended) = (lookup.body(Bytes::new()).ok()?, write.has_ended.clone());
            drop(rt::spawn("lookups", async move {
                let client: Client = Client::default();
                for _ in (0..LOOKUPS_MAX).take_while(|_| !has_ended.load(Ordering::Relaxed)) {
                    let _ignored = client.call(lookup.clone().map(Into::into), LOOKUP_TIMEOUT).await;
                }
            }));
        }
        Some(write)
    }

    /// Cues the clients after a write has succeeded.
    pub(super) fn end_write(&self, write: &Write) {
        let least_informed = write.node.or_else(|| self.cluster.least_informed(write.group));
        if let Some((cues, id)) = self.cues.as_ref().zip(least_informed) {
            let (stream, now_ns) = (write.stream.clone(), self.world.now_ns());
            cues.cue(Cue::after_write(stream, id as usize - 1, now_ns));
        }
    }
}
