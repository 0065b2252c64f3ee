//! Exchange of usage: nodes tell each other what was taken from limits, and count what limited streams hold.
//!
//! ```text
//! request   u8 version | postcard(Vec<(Account, Usage)>)
//! ```
//! The answer is empty. Nodes of earlier versions refuse the request, and know no limits.

use std::{io, sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::future::join_all;
use net::rt::{self, Instant};

use crate::{
    access::{Account, Limits, Scope, Usage},
    peer::NotExecuted,
    replication::GroupView,
    service::Service,
};

/// The kind of request that carries usage.
pub(crate) const USAGE: u8 = 0x43;

const VERSION: u8 = 1;

/// How often nodes tell each other: often enough that all together stay within a tenth of a limit over some seconds.
const TELL_EVERY: Duration = Duration::from_millis(200);

/// How long a peer may take to answer.
const ANSWER: Duration = Duration::from_secs(1);

/// How often streams are counted at most. If that takes long, it is done less often.
const MEASURE_EVERY: Duration = Duration::from_secs(2);
const MEASURE_SHARE: u32 = 50;

/// Streams that are read at once.
const ROWS: usize = 1000;

/// Takes what another node has used.
///
/// # Errors
/// If the message is of an unknown version.
pub(super) fn answer(service: &Service, from: u64, message: &Bytes) -> Result<Vec<Bytes>, NotExecuted> {
    let usage = match message.split_first() {
        Some((&VERSION, usage)) => postcard::from_bytes::<Vec<(Account, Usage)>>(usage).ok(),
        _ => None,
    };
    let usage = usage.ok_or_else(|| NotExecuted("the usage is of an unknown version".into()))?;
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
        let Ok(encoded) = postcard::to_stdvec(&usage) else {
            continue;
        };
        let message = [Bytes::from_static(&[VERSION]), encoded.into()];
        let peers = &service.peers;
        let telling = peers.known().into_keys().map(|node| {
            let message = message.to_vec();
            // A node that doesn't answer allows too much for a while.
            async move { drop(peers.call_urgent(node, USAGE, 0, message, ANSWER).await) }
        });
        join_all(telling).await;
    }
}

/// Counts the streams and bytes of limited accounts, in the groups that this node leads.
pub(super) async fn measure(service: Arc<Service>) {
    let mut pause = MEASURE_EVERY;
    loop {
        rt::sleep(pause).await;
        let began = Instant::now();
        for (account, limits, scopes) in service.access.measured() {
            let groups = (0..service.groups.count()).filter(|group| service.groups.leading_term(*group).is_some());
            let views: Vec<GroupView> = groups.map(|group| service.groups.view(group)).collect();
            let measured = rt::blocking(move || measure_scopes(&views, &scopes, &limits)).await;
            match measured.map_err(io::Error::other).flatten() {
                Ok((streams, stored)) => service.access.accounts.count(&account, streams, stored),
                Err(error) => tracing::warn!(?account, %error, "limited streams cannot be counted"),
            }
        }
        pause = MEASURE_EVERY.max(began.elapsed() * MEASURE_SHARE);
    }
}

/// How many streams the scopes have in these groups, and, if that is limited, how many bytes.
fn measure_scopes(views: &[GroupView], scopes: &[Scope], limits: &Limits) -> io::Result<(u64, u64)> {
    let (mut streams, mut stored) = (0, 0);
    for (view, scope) in views
        .iter()
        .flat_map(|view| scopes.iter().map(move |scope| (view, scope)))
    {
        // A bucket has a counter of its streams.
        if scope.prefix.is_empty() && limits.stored.is_none() {
            streams += view.streams_in(&scope.bucket)?;
            continue;
        }
        let mut after: Option<String> = None;
        loop {
            let rows = view.list(&scope.bucket, &scope.prefix, after.as_deref(), ROWS)?;
            streams += rows.len() as u64;
            stored += rows.iter().map(|(_, row)| row.tail.0 - row.earliest.0).sum::<u64>();
            match rows.last() {
                Some((name, _)) if rows.len() == ROWS => after = Some(name.clone()),
                _ => break,
            }
        }
    }
    Ok((streams, stored))
}
