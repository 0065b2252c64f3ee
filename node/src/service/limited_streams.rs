//! Counts of the streams and stored bytes that limits concern.

use std::{io, sync::Arc, time::Duration};

use net::rt::{self, Instant};

use crate::{
    access::{Access, Account, Limits, Scope},
    replication::{GroupView, Groups},
};

/// How often the streams of buckets and of tokens in the rules are counted at most.
const COUNT_EVERY: Duration = Duration::from_secs(2);

/// The same for those of a JSON Web Token. Only by a count does a node learn what was written through others.
const COUNT_SCOPES_EVERY: Duration = Duration::from_millis(200);

/// The pause after a count is at least so many times as long as the count.
const PAUSE_FACTOR: u32 = 50;

/// Streams that are read at once.
const ROWS: usize = 1000;

/// Counts the streams of the accounts in the rules again and again, in the groups that this node leads.
pub(crate) async fn count_led(access: Arc<Access>, groups: Groups) {
    let mut pause = COUNT_EVERY;
    loop {
        rt::sleep(pause).await;
        let began = Instant::now();
        for (account, limits, scopes) in access.measured() {
            let led = (0..groups.count()).filter(|group| groups.leading_term(*group).is_some());
            match count(led.map(|group| groups.view(group)).collect(), scopes, limits).await {
                Ok((streams, stored)) => access.accounts.count(&account, streams, stored),
                Err(error) => tracing::warn!(?account, %error, "limited streams cannot be counted"),
            }
        }
        pause = COUNT_EVERY.max(began.elapsed() * PAUSE_FACTOR);
    }
}

/// Counts the streams of a JSON Web Token in all groups, unless that was done recently. Other accounts need nothing.
pub(crate) async fn count_scopes(access: &Access, groups: &Groups, account: &Account, limits: Limits) {
    let began = Instant::now();
    let Account::Scopes(scopes) = account else { return };
    if access.accounts.is_counted(account, began) {
        return;
    }
    let views = (0..groups.count()).map(|group| groups.view(group));
    match count(views.collect(), scopes.clone(), limits).await {
        Ok(counted) => {
            let holds = COUNT_SCOPES_EVERY.max(began.elapsed() * PAUSE_FACTOR);
            access.accounts.count_all(account, counted, Instant::now(), holds);
        }
        Err(error) => tracing::warn!(?account, %error, "limited streams cannot be counted"),
    }
}

async fn count(views: Vec<GroupView>, scopes: Vec<Scope>, limits: Limits) -> io::Result<(u64, u64)> {
    let counted = rt::blocking(move || count_in(&views, &scopes, &limits)).await;
    counted.map_err(io::Error::other).flatten()
}

/// How many streams the scopes have in these groups, and, if that is limited, how many bytes.
fn count_in(views: &[GroupView], scopes: &[Scope], limits: &Limits) -> io::Result<(u64, u64)> {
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
