//! Lists the selection at the source and the destination, and sorts its streams by what they need.
//!
//! A listing shows the version of each stream, and of a copy also the version that it was made from. So the last pass
//! of a move sends no request for a stream that has not changed.

use std::{
    cell::RefCell,
    cmp::Ordering,
    collections::{BTreeSet, VecDeque},
};

use futures_util::{StreamExt, TryStreamExt, future::try_join, stream};
use node_dataplane::copy_api::{CopyStatus, Version};
use node_model::stream::StreamName;

use crate::{
    BucketInfo, Failure, Notice, Remote, Selection, Transfer,
    client::listing::{self, Entry, StreamPages},
    lineage::{Direction, Side},
    server_bucket::bucket_retention,
    text::counted,
};

/// A queue of names that needs only their bytes, because a cluster may have millions.
#[derive(Default)]
pub(crate) struct Names {
    /// Buckets and names, each followed by a NUL, which none contains.
    text: String,
    start: usize,
    pub(crate) added: u64,
}

impl Names {
    pub(crate) fn push(&mut self, name: &StreamName) {
        self.text.extend([name.bucket(), "\0", name.name(), "\0"]);
        self.added += 1;
    }

    pub(crate) fn first(&self) -> Option<StreamName> {
        let (bucket, rest) = self.text[self.start..].split_once('\0')?;
        Some(StreamName::from_parts(bucket, rest.split_once('\0')?.0))
    }
}

impl Iterator for Names {
    type Item = StreamName;

    fn next(&mut self) -> Option<StreamName> {
        let name = self.first()?;
        self.start += name.bucket().len() + name.name().len() + 2;
        Some(name)
    }
}

/// The selected streams, by their names at the source.
#[derive(Default)]
pub(crate) struct Survey {
    /// Those that are selected as a whole.
    pub(crate) buckets: VecDeque<BucketInfo>,
    /// They are to be copied.
    pub(crate) pending: Names,
    /// Their copies are up to date.
    pub(crate) current: Names,
    /// The incarnation of each of `current`.
    pub(crate) incarnations: Vec<Option<u64>>,
    /// For a mirror: it may have to replace or trim them.
    pub(crate) doubtful: Names,
    /// For a mirror: the streams that only the destination has, by their names there.
    pub(crate) surplus: Vec<(StreamName, Option<Version>)>,
    /// Without the doubtful streams.
    pub(crate) direction: Direction,
    /// Whether the destination has any selected stream.
    pub(crate) is_occupied: bool,
}

impl Survey {
    /// How many streams the source has.
    pub(crate) fn total(&self) -> u64 {
        self.pending.added + self.current.added + self.doubtful.added
    }

    pub(crate) fn add_current(&mut self, name: &StreamName, incarnation: Option<u64>) {
        self.current.push(name);
        self.incarnations.push(incarnation);
    }
}

/// The listing of one bucket at one side.
#[derive(Default)]
struct Cursor<'a> {
    /// `None` after the last page.
    pages: Option<(&'a Remote, StreamPages)>,
    entries: VecDeque<Entry>,
    prefix: &'a str,
    cluster: Option<u64>,
}

impl<'a> Cursor<'a> {
    async fn new(remote: &'a Remote, (bucket, prefix): (&str, &'a str), with_versions: bool) -> Result<Self, Failure> {
        let cluster = remote.capabilities().await?.map(|server| server.cluster);
        let pages = StreamPages::new(remote, bucket, prefix)?;
        let pages = if with_versions && cluster.is_some() {
            pages.with_versions()?
        } else {
            pages
        };
        Ok(Self {
            pages: Some((remote, pages)),
            entries: VecDeque::new(),
            prefix,
            cluster,
        })
    }

    fn is_drained(&self) -> bool {
        self.entries.is_empty() && self.pages.is_some()
    }

    /// Fetches a page also if a few entries are left, so that both sides fetch theirs at the same time.
    async fn fill(&mut self) -> Result<(), Failure> {
        if let Some((remote, pages)) = self.pages.as_mut().filter(|_| self.entries.len() < listing::PAGE.get()) {
            match pages.next(remote).await? {
                Some(entries) => self.entries.extend(entries),
                None => self.pages = None,
            }
        }
        Ok(())
    }

    /// The part of the next name that is the same at both sides.
    fn key(&self) -> Option<&str> {
        let name = &self.entries.front()?.stream_id;
        Some(name.strip_prefix(self.prefix).unwrap_or(name))
    }

    /// Removes the next entry if `is_next`.
    fn take(&mut self, is_next: bool) -> (Option<Entry>, Side) {
        let entry = if is_next { self.entries.pop_front() } else { None };
        let version = entry.as_ref().and_then(|entry| entry.version);
        let side = Side {
            cluster: self.cluster,
            incarnation: version.map(|version| version.incarnation),
            origin: version.and_then(|version| version.origin),
        };
        (entry, side)
    }
}

/// What the listings show about a stream that both sides have.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Likeness {
    Current,
    /// The destination is an earlier state of the source.
    Behind,
    Unknown,
}

pub(crate) struct Surveyor<'a> {
    pub(crate) transfer: &'a Transfer,
    pub(crate) from: &'a Remote,
    /// `None` for an archive.
    pub(crate) to: Option<&'a Remote>,
    pub(crate) is_mirror: bool,
}

impl Surveyor<'_> {
    pub(crate) async fn survey(&self) -> Result<Survey, Failure> {
        let survey = RefCell::default();
        self.list(&survey).await.map_err(|failure| match failure.code() {
            "no_list" => failure.with_hint("name its streams with --names"),
            _ => failure,
        })?;
        let survey = survey.into_inner();
        self.transfer.report.set_total(survey.total());
        Ok(survey)
    }

    async fn list(&self, survey: &RefCell<Survey>) -> Result<(), Failure> {
        match (&self.transfer.selection, &self.transfer.renamed) {
            (Selection::Names(names), _) => {
                let survey = &mut *survey.borrow_mut();
                let list = if self.is_mirror {
                    &mut survey.doubtful
                } else {
                    &mut survey.pending
                };
                names.keys().for_each(|name| list.push(name));
                Ok(())
            }
            (
                Selection::Prefix { bucket, prefix },
                Selection::Prefix {
                    bucket: new_bucket,
                    prefix: new_prefix,
                },
            ) => self.bucket((bucket, prefix), (new_bucket, new_prefix), survey).await,
            (selection, renamed) => {
                assert!(
                    *selection == Selection::All && selection == renamed,
                    "a prefix is renamed to a prefix"
                );
                let mut buckets = BTreeSet::from_iter(listing::buckets(self.from).await?);
                if let Some(to) = self.to.filter(|_| self.is_mirror) {
                    buckets.extend(listing::buckets(to).await?);
                }
                let buckets = stream::iter(&buckets).map(Ok);
                buckets
                    .try_for_each_concurrent(self.transfer.jobs, |name| self.bucket((name, ""), (name, ""), survey))
                    .await
            }
        }
    }

    /// Merges the two listings of a bucket and a prefix.
    async fn bucket(&self, old: (&str, &str), new: (&str, &str), survey: &RefCell<Survey>) -> Result<(), Failure> {
        let mut ours = Cursor::new(self.from, old, self.to.is_some()).await?;
        let mut theirs = match self.to {
            Some(to) => Cursor::new(to, new, true).await?,
            None => Cursor::default(),
        };
        // Only a mirror needs the rest of the destination.
        while self.is_mirror || ours.pages.is_some() || !ours.entries.is_empty() {
            if ours.is_drained() || theirs.is_drained() {
                try_join(ours.fill(), self.fill_destination(&mut theirs)).await?;
                let progress = format!("listed {}", counted(survey.borrow().total(), "stream"));
                self.transfer.report.console.notice(Notice::Progress(&progress));
                continue;
            }
            let order = match (ours.key(), theirs.key()) {
                (None, None) => break,
                (Some(ours), Some(theirs)) => ours.cmp(theirs),
                (Some(_), None) => Ordering::Less,
                (None, Some(_)) => Ordering::Greater,
            };
            let ((source, source_side), (existing, existing_side)) =
                (ours.take(order.is_le()), theirs.take(order.is_ge()));
            let survey = &mut *survey.borrow_mut();
            survey.is_occupied |= existing.is_some();
            if let Some(source) = source {
                let name = StreamName::from_parts(old.0, &source.stream_id);
                match existing.map(|existing| self.likeness(&source, &existing)) {
                    Some(Likeness::Current) => survey.add_current(&name, source_side.incarnation),
                    Some(Likeness::Unknown) if self.is_mirror => {
                        survey.doubtful.push(&name);
                        continue;
                    }
                    _ => survey.pending.push(&name),
                }
            } else if let Some(existing) = existing.filter(|_| self.is_mirror) {
                survey
                    .surplus
                    .push((StreamName::from_parts(new.0, &existing.stream_id), existing.version));
            }
            survey.direction.add(source_side, existing_side);
        }
        if old.1.is_empty()
            && let Some(retention) = bucket_retention(self.from, old.0).await?
        {
            let name = old.0.to_owned();
            survey.borrow_mut().buckets.push_back(BucketInfo { name, retention });
        }
        Ok(())
    }

    /// Without a mirror, this listing only saves requests, so the access token need not permit it.
    async fn fill_destination(&self, cursor: &mut Cursor<'_>) -> Result<(), Failure> {
        match cursor.fill().await {
            Err(failure) if failure.is_client_error() && !self.is_mirror => cursor.pages = None,
            result => result?,
        }
        Ok(())
    }

    fn likeness(&self, source: &Entry, existing: &Entry) -> Likeness {
        // Versions do not cover trims. Only a mirror repeats those of the source.
        let has_same_start = existing.earliest_offset == source.earliest_offset
            || (existing.earliest_offset < source.earliest_offset && !self.is_mirror);
        let versions = source.version.zip(existing.version);
        let Some((ours, theirs)) = versions.filter(|_| has_same_start && !self.transfer.verify) else {
            return Likeness::Unknown;
        };
        let origin = theirs
            .origin
            .filter(|origin| origin.source.incarnation == ours.incarnation);
        match origin.map(|origin| origin.status) {
            _ if theirs.is_current_copy_of(&ours) => Likeness::Current,
            Some(CopyStatus::Partial | CopyStatus::Complete) => Likeness::Behind,
            _ => Likeness::Unknown,
        }
    }
}
