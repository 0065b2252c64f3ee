//! Dialer: keeps the connections to one peer open, and reconnects with exponential backoff.

use std::{sync::Arc, time::Duration};

use net::{
    rng::RngStream,
    rt::{self, Instant, TcpStream},
};
use rand::RngExt;

use super::{
    ConnectError, PeerState,
    connection::Channel,
    handshake::{self, FrameReader, Purpose},
    link::Link,
    outbound::OutboundConnection,
};

/// The longest pause between attempts to open the urgent connection.
const URGENT_BACKOFF_MAX: Duration = Duration::from_secs(60);

impl Link {
    /// Keeps the main connection open, until the link is closed.
    pub(super) async fn run(self: Arc<Self>, mut rng: RngStream) {
        let mut logged = None;
        let mut pause = self.options.backoff_min;
        while !self.is_closed() {
            self.set_phase(PeerState::Connecting, None);
            let address = self.address();
            let reason = match self.connect(&address, Purpose::Connect).await {
                Ok(frames) => {
                    let since = Instant::now();
                    self.set_phase(PeerState::Connected, None);
                    tracing::info!(peer = self.to.node().0, address, "connected to peer");
                    let urgent = rt::spawn("peer: urgent", self.clone().run_urgent(address.clone()));
                    let reason = OutboundConnection::new(&self, Channel::Main, frames, &self.options).await;
                    urgent.abort();
                    // It must not touch the calls of the next connection.
                    let _aborted = urgent.await;
                    // A connection that breaks at once counts as a failed attempt.
                    if since.elapsed() > self.options.backoff_max {
                        logged = None;
                        pause = self.options.backoff_min;
                    }
                    reason.to_string()
                }
                Err(error) => {
                    if error.is_refused() {
                        self.note_refused();
                    }
                    error.to_string()
                }
            };
            if self.is_closed() {
                return;
            }
            // A repeated reason is logged once; the status always shows it.
            if logged.as_ref() != Some(&reason) {
                tracing::warn!(peer = self.to.node().0, address, reason, "peer is unreachable");
                logged = Some(reason.clone());
            }
            self.set_phase(PeerState::Unreachable, Some(reason));
            self.wait_to_reconnect(pause, &mut rng).await;
            pause = (pause * 2).min(self.options.backoff_max);
        }
    }

    /// Keeps the urgent connection open, until it is aborted.
    async fn run_urgent(self: Arc<Self>, address: String) {
        let mut pause = self.options.backoff_min;
        loop {
            let reason = match self.connect(&address, Purpose::Urgent).await {
                Ok(frames) => {
                    let since = Instant::now();
                    self.open_urgent();
                    let ended = OutboundConnection::new(&self, Channel::Urgent, frames, &self.options).await;
                    self.close_urgent(&ended.to_string());
                    if since.elapsed() > self.options.backoff_max {
                        pause = self.options.backoff_min;
                    }
                    ended.to_string()
                }
                Err(error) => error.to_string(),
            };
            tracing::debug!(
                peer = self.to.node().0,
                reason,
                "urgent requests use the main connection"
            );
            rt::sleep(pause).await;
            pause = (pause * 2).min(URGENT_BACKOFF_MAX);
        }
    }

    /// Waits for about `pause`, with jitter. [`Link::reconnect_now`] shortens it, at most to the shortest pause.
    async fn wait_to_reconnect(&self, pause: Duration, rng: &mut RngStream) {
        let shortest = self.options.backoff_min.mul_f64(rng.random_range(0.5..1.0));
        let rest = pause.mul_f64(rng.random_range(0.5..1.0)).saturating_sub(shortest);
        rt::sleep(shortest).await;
        let _either = rt::timeout(rest, self.reconnect.notified()).await;
    }

    async fn connect(&self, address: &str, purpose: Purpose) -> Result<FrameReader<TcpStream>, ConnectError> {
        let connecting = handshake::connect(&*self.policy, address, purpose, &self.options);
        let (mut frames, welcome, extension) = connecting.await?;
        if let Some(refusal) = welcome.refusal {
            return Err(ConnectError::Rejected(refusal));
        }
        let node = welcome.hello.member_id;
        if node != self.to {
            return Err(ConnectError::WrongNode {
                address: address.to_owned(),
                expected: self.to,
                found: node,
            });
        }
        self.policy.admit(&welcome.hello, &extension).await?;
        handshake::allow_payloads(&mut frames, self.options.payload_bytes_max);
        Ok(frames)
    }
}
