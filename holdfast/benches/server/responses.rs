//! Finished AI responses: interleaved streams of tokens that are closed, and replayed later.

use std::time::Duration;

use futures_util::future::join_all;
use harness::Server;

use crate::subscriber::TOKEN_BYTES;
use crate::tokens::{self, Writer};

/// Per response.
pub(crate) const TOKENS: u64 = 1000;

/// The length of a replayed response.
pub(crate) const ARRAY_BYTES: usize = TOKENS as usize * (TOKEN_BYTES + 1) + 1;

/// A node joins the appends of a closed stream within this time.
pub(crate) const JOIN_DELAY: Duration = Duration::from_secs(60);

const TOKENS_PER_SECOND: f64 = 5000.0;

/// Streams so many responses at once, and closes them.
pub(crate) async fn write(servers: &[Server], responses: usize) {
    // Readers reconnect after each part, before a server ends their responses.
    const PARTS: u64 = 10;
    let writers = tokens::create_writers(servers, responses).await;
    let span = Duration::from_secs_f64((responses as u64 * TOKENS / PARTS) as f64 / TOKENS_PER_SECOND);
    for _ in 0..PARTS {
        tokens::run(servers, &writers, TOKENS / PARTS, span).await;
    }
    join_all(writers.iter().map(Writer::close)).await;
}
