//! Brings a backup up to date, and says what it cannot tell.

use std::collections::BTreeMap;

use http::Request;
use node_coldstorage::backup::restore::{Deletions, History, PastStream};
use node_model::stream::{IncarnationToken, StreamName, copy::fingerprint};
use node_model::timestamp;

use super::{Moment, UndoRequest, unreadable};
use crate::{
    Failure, Remote, Selection,
    client::{
        listing::{StreamPages, buckets},
        remote::{LINEARIZABLE, found},
        response::header,
        target,
    },
};

/// A commit time may be this far ahead of the local clock before that is reported.
const CLOCK_SKEW_MS: u64 = 60_000;

/// A search, and how the destination relates to its backup.
pub(super) struct Coverage<'a> {
    pub(super) search: Deletions,
    /// The destination, if it is known to be the cluster that writes the backup.
    pub(super) owner: Option<&'a Remote>,
    /// Whether the backup has all that preceded the command.
    pub(super) is_current: bool,
}

impl<'a> Coverage<'a> {
    pub(super) async fn open(request: &UndoRequest<'a>, since_ms: u64) -> Result<Self, Failure> {
        let open = async || {
            let now_ms = request.transfer.clock.now_ms();
            let search = Deletions::open(request.config, request.cold.clone(), request.cluster, since_ms, now_ms);
            Box::pin(search).await.map_err(unreadable)
        };
        let search = open().await?;
        let owner = owner(request.destination, search.found.cluster.0).await?;
        let mut coverage = Self {
            search,
            owner,
            is_current: false,
        };
        // Without a restorable period, a backup can make the deletion final.
        if let Some(remote) = owner.filter(|_| coverage.search.has_period) {
            let url = target::stream(remote.url(), "/cluster/backup")?;
            match remote.call(|| Request::post(&url)).await {
                Ok(_) => (coverage.search, coverage.is_current) = (open().await?, true),
                // Only a complete backup has the last states. For a time, it merely adds the latest acknowledgements.
                Err(failure) if failure.is_transient() && !matches!(request.moment, Moment::At(_)) => {
                    let hint = "repeat the command later, or use --at with a time from `holdfast backup deletions`";
                    return Err(failure.about("cannot complete the backup").with_hint(hint));
                }
                Err(failure) => request
                    .transfer
                    .report
                    .warn(&format!("cannot complete the backup: {failure}")),
            }
        }
        Ok(coverage)
    }
}

/// The destination, if it is known to be this cluster.
pub(super) async fn owner(destination: Option<&Remote>, cluster: u128) -> Result<Option<&Remote>, Failure> {
    let Some(remote) = destination else { return Ok(None) };
    let theirs = remote.capabilities().await?.map(|server| server.cluster);
    Ok((theirs == Some(fingerprint(&cluster))).then_some(remote))
}

/// Streams of a cluster, with their incarnation tokens if it tells them.
pub(super) struct Existing(BTreeMap<StreamName, Option<u64>>);

impl Existing {
    /// Whether the cluster has this very stream, and not only another one with its name.
    pub(super) fn has(&self, stream: &PastStream) -> bool {
        let token = IncarnationToken::of(&stream.name, &stream.row, stream.restores());
        (self.0.get(&stream.name)).is_some_and(|found| found.is_none_or(|found| found == u64::from(token)))
    }

    pub(super) fn has_name(&self, name: &StreamName) -> bool {
        self.0.contains_key(name)
    }
}

/// The selected streams that a server has.
pub(super) async fn existing(remote: &Remote, selection: &Selection) -> Result<Existing, Failure> {
    let mut names = BTreeMap::new();
    let (buckets, prefix) = match selection {
        Selection::All => (buckets(remote).await?, ""),
        Selection::Prefix { bucket, prefix } => (vec![bucket.clone()], prefix.as_str()),
        Selection::Names(given) => {
            for name in given.keys() {
                let url = target::with_query(&remote.stream_url(name)?, &[LINEARIZABLE])?;
                if let Some(head) = found(remote.call(|| Request::head(&url)).await)? {
                    let token = header(head.headers(), "stream-incarnation").and_then(|token| token.parse().ok());
                    names.insert(name.clone(), token);
                }
            }
            return Ok(Existing(names));
        }
    };
    for bucket in buckets {
        let mut pages = StreamPages::new(remote, &bucket, prefix)?.with_versions()?;
        while let Some(page) = pages.next(remote).await? {
            for entry in page {
                let token = entry.version.map(|version| version.incarnation);
                names.insert(StreamName::from_parts(&bucket, &entry.stream_id), token);
            }
        }
    }
    Ok(Existing(names))
}

/// Warnings about the times whose deletions a search cannot see or place. `since_ms` is what the user asked for.
pub fn blind_spots(search: &Deletions, history: &History, since_ms: Option<u64>, now_ms: u64) -> Vec<String> {
    let (mut warnings, since) = (search.found.warnings.clone(), timestamp::format(search.since_ms));
    if !search.has_period {
        warnings.push(format!(
            "the backup has no restorable period (`cold.backup_retention`): it may lack deletions before {since}, and \
             drops deleted data at any time"
        ));
    } else if since_ms.is_some_and(|since_ms| since_ms < search.since_ms) {
        warnings.push(format!("the restorable period begins at {since}"));
    }
    for (group, gap) in &search.gaps {
        let [from, to] = [gap.0, gap.1].map(timestamp::format);
        warnings.push(format!(
            "the backup of group {group} has a gap from {from} to {to}, whose deletions are unknown"
        ));
    }
    for first in search.restores_ms.values().copied().map(timestamp::format) {
        warnings.push(format!(
            "a restore or recovery was first backed up at {first}: deletions just before that are unknown, and earlier \
             ones may be from a history that it has discarded; --at extracts the state at a time"
        ));
    }
    let latest_ms = history.deletions.iter().map(|deletion| deletion.at_ms).max();
    if let Some(latest) = latest_ms
        .filter(|ms| *ms > now_ms + CLOCK_SKEW_MS)
        .map(timestamp::format)
    {
        warnings.push(format!(
            "a clock was ahead: deletions have times up to {latest}, and may be older than --since"
        ));
    }
    warnings
}

/// The latest time of any group in the backup.
pub(super) fn end_ms(search: &Deletions) -> u64 {
    search.found.groups.iter().map(|group| group.at_ms).max().unwrap_or(0)
}

/// Says that a backup lags behind its cluster, and how to complete it where that is safe.
pub fn lag(search: &Deletions) -> String {
    let remedy = match search.has_period {
        true => "`holdfast backup now` updates it",
        false => "do not run `holdfast backup now`, which can make a deletion final",
    };
    let end = timestamp::format(end_ms(search));
    format!("the backup ends at {end}, and may lack recent deletions, writes and acknowledgements; {remedy}")
}

/// The prefix that a user may have meant by a name, such as `chat/` for `chat`, with its spelling.
pub fn prefix_for(selection: &Selection) -> Option<(Selection, String)> {
    let Selection::Names(names) = selection else {
        return None;
    };
    let text = format!("{}/", names.keys().next()?.path());
    Some((Selection::prefix(&text).ok()?, text))
}

/// Selects the streams of a selection and of its [`prefix_for`], so that one replay also finds what to suggest.
pub fn surroundings(selection: &Selection) -> impl Fn(&StreamName) -> bool + Sync {
    let prefix = prefix_for(selection);
    move |name| selection.contains(name) || prefix.as_ref().is_some_and(|(prefix, _)| prefix.contains(name))
}
