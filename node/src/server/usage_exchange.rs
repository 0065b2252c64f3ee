//! Exchange of usage: nodes tell each other what was taken from limits.
//!
//! ```text
//! request   u8 version | postcard(Vec<(Account, Usage)>)
//! ```
//! The answer is empty.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::future::join_all;
use net::rt::{self, Instant};
use node_dataplane::service::Service;
use node_membership::peer::{Message, NotExecuted};
use node_model::ids::{GroupId, MemberId};
use node_policy::access::{Account, Usage};

const VERSION: u8 = 1;

/// How often nodes tell each other: often enough that all together stay within a tenth of a limit over some seconds.
const TELL_EVERY: Duration = Duration::from_millis(200);

/// How long a peer may take to answer.
const ANSWER: Duration = Duration::from_secs(1);

/// Takes what another node has used.
///
/// # Errors
/// If the message is of an unknown version.
pub(super) fn answer(service: &Service, from: MemberId, message: &Bytes) -> Result<Vec<Bytes>, NotExecuted> {
    let usage = match message.split_first() {
        Some((&VERSION, usage)) => postcard::from_bytes::<Vec<(Account, Usage)>>(usage).ok(),
        _ => None,
    };
    let usage = usage.ok_or_else(|| NotExecuted("unsupported version of the usage report".into()))?;
    let (access, now) = (&service.access, Instant::now());
    for (account, usage) in usage {
        if let Some(limits) = access.limits_of(&account) {
            access.accounts.note(from, &account, &limits, usage, now);
        }
    }
    Ok(Vec::new())
}

/// Tells the other nodes what was used here, as long as there are limits.
pub(super) async fn tell(service: Arc<Service>) {
    loop {
        rt::sleep(TELL_EVERY).await;
        let usage = service.access.accounts.report(Instant::now());
        if usage.is_empty() {
            continue;
        }
        let Ok(encoded) = postcard::to_vec(&usage) else {
            continue;
        };
        let message = [Bytes::from_static(&[VERSION]), encoded.into()];
        let peers = &service.peers;
        let telling = peers.known().into_keys().map(|node| {
            let message = message.to_vec();
            // A node that doesn't answer allows too much for a while.
            async move { drop(peers.request(node, Message::Usage, GroupId(0), message, ANSWER).await) }
        });
        join_all(telling).await;
    }
}
