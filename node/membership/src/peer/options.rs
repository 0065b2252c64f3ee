//! Bounds and intervals of connections between nodes.

use std::{sync::Arc, time::Duration};

use net::encryption::Encryption;

use super::Resolver;

/// Bounds and intervals. The defaults suit nodes in one region.
#[derive(Clone, Debug)]
pub struct PeerOptions {
    /// The largest payload of one frame, bytes.
    pub payload_bytes_max: usize,
    /// Payload bytes that may wait to be sent to one peer, in each class of calls: urgent, ordinary and bulk. A single
    /// larger payload is allowed. Transfers are not rejected, but limit themselves: see [`Peers::is_backlogged`](super::Peers::is_backlogged).
    pub queue_bytes_max: usize,
    /// Calls that may wait for answers of one peer, in each of these classes.
    pub calls_max: usize,
    /// Request bytes of one peer that may be executing here, in each class: short, long and bulk requests. A single
    /// larger request is allowed.
    pub serving_bytes_max: usize,
    /// Requests of one peer that may be executing here, in each of these classes.
    pub serving_calls_max: usize,
    /// Long-polls ([`Message::Wait`](super::Message::Wait)) to one peer, and of one peer. They are a class of their own on both sides.
    pub long_polls_max: usize,
    /// Deadline for connecting to one address, for the TLS handshake, and for each step of the handshake after that.
    pub handshake: Duration,
    /// How often a silent peer is pinged.
    pub ping_every: Duration,
    /// After how many silent checks in a row a connection is given up. The side that accepted it waits three times as
    /// long.
    pub silent_pings_max: u32,
    /// The pause after the first failed attempt to connect. It doubles with each further one, and has jitter.
    pub backoff_min: Duration,
    /// The longest pause between attempts.
    pub backoff_max: Duration,
    /// Encryption of the connections.
    pub encryption: Option<Arc<dyn Encryption>>,
    /// Resolves the addresses of peers.
    pub resolver: Resolver,
}

impl Default for PeerOptions {
    fn default() -> PeerOptions {
        PeerOptions {
            payload_bytes_max: 65 << 20,
            queue_bytes_max: 32 << 20,
            calls_max: 4096,
            serving_bytes_max: 32 << 20,
            serving_calls_max: 4096,
            long_polls_max: 1 << 17,
            handshake: Duration::from_secs(2),
            ping_every: Duration::from_secs(1),
            silent_pings_max: 3,
            backoff_min: Duration::from_millis(20),
            backoff_max: Duration::from_secs(1),
            encryption: None,
            resolver: Resolver::default(),
        }
    }
}

impl PeerOptions {
    /// The defaults, with frames that are large enough for a request with a body of `body_bytes_max` bytes.
    pub fn for_bodies_up_to(body_bytes_max: usize) -> PeerOptions {
        // Room for names, the headers of a command, and the Raft message around them.
        let payload_bytes_max = body_bytes_max.clamp(64 << 20, 1 << 30) + (1 << 20);
        PeerOptions {
            payload_bytes_max,
            ..PeerOptions::default()
        }
    }
}
