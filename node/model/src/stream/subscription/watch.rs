//! A stream's group: watches, and the outbox.
//!
//! The entry that changes a watched stream also writes its [`Change`]. That row is deleted only after the subscription
//! has committed the stream's present state, so no change is lost, whichever leader fails.

use super::id::SubscriptionRef;
use super::key::Key;
use super::limits::{LINKS_PER_STREAM_MAX, Limit, PATTERNS_MAX};
use super::op::{Receipt, WatchAction, WatchStep};
use super::operands::StreamTail;
use super::outcome::WatchResult;
use super::row::{Change, SubscriptionRow, Target, Watch};
use super::transaction::Transaction;
use super::view::RowSource;
use crate::stream::name::StreamName;
use crate::stream::offset::Offset;

impl Watch {
    /// [`Change::from`] for the appends from `watched_from` on, to a stream that inherits the data below `inherited`.
    fn link_start(&self, watched_from: Offset, inherited: Offset) -> Offset {
        self.triggers
            .map_or(watched_from, |triggers| triggers.link_start(watched_from, inherited))
    }
}

impl<S: RowSource> Transaction<'_, S> {
    /// Records for each matching watch that this entry has made a stream grow, or has deleted it. Patterns ignore the
    /// growth by a wake event. `inherited` is the end of the data that the stream now shares with a source.
    ///
    /// # Errors
    /// When the storage fails, or a row is corrupt. The group must stop then.
    pub fn stream_changed(
        mut self,
        stream: &StreamName,
        before: Option<StreamTail>,
        after: Option<StreamTail>,
        inherited: Offset,
        is_wake_event: bool,
    ) -> Result<(), S::Error> {
        let incarnation_after = after.map(|after| after.incarnation);
        let continued = before.filter(|before| Some(before.incarnation) == incarnation_after);
        let from = continued.map_or(Offset(0), |before| before.tail);
        let (incarnation, from, includes_patterns) = match (before, after) {
            (_, Some(after)) if after.tail > from => (after.incarnation, from, !is_wake_event),
            (Some(deleted), _) if continued.is_none() => (deleted.incarnation, deleted.tail, true),
            _ => return Ok(()),
        };
        let is_concerned = |watch: &Watch| includes_patterns || matches!(watch.target, Target::Stream(_));
        for change in self.changes(stream, (incarnation, from), inherited, is_concerned)? {
            self.record_change(change)?;
        }
        self.commit()
    }

    /// Records for each matching watch that reports closes that this entry has closed a stream. It follows
    /// [`Self::stream_changed`].
    ///
    /// # Errors
    /// When the storage fails, or a row is corrupt. The group must stop then.
    pub fn stream_closed(mut self, stream: &StreamName, end: StreamTail, inherited: Offset) -> Result<(), S::Error> {
        for change in self.changes(stream, (end.incarnation, end.tail), inherited, |watch| {
            watch.reports_closes
        })? {
            self.record_close(change)?;
        }
        self.commit()
    }

    /// The entry of the outbox for each selected watch that matches a stream.
    fn changes(
        &self,
        stream: &StreamName,
        (incarnation, from): (u64, Offset),
        inherited: Offset,
        is_selected: impl Fn(&Watch) -> bool,
    ) -> Result<Vec<Change>, S::Error> {
        let explicit = match self.catalog.stream_watches {
            0 => Vec::new(),
            _ => self.view().watches_of(stream)?,
        };
        let watches = explicit.iter().chain(self.catalog.patterns.matching(stream));
        Ok(watches
            .filter(|watch| is_selected(watch))
            .map(|watch| self.change_for(watch, stream, (incarnation, watch.link_start(from, inherited))))
            .collect())
    }

    fn change_for(&self, watch: &Watch, stream: &StreamName, (incarnation, from): (u64, Offset)) -> Change {
        Change {
            subscription: watch.subscription.clone(),
            stream: stream.clone(),
            incarnation,
            from,
            version: watch.version,
            index: self.index,
            since_ms: self.now_ms,
        }
    }

    /// The entry of the outbox that already covers the appends of a change.
    fn recorded(&self, change: &Change) -> Result<Option<Change>, S::Error> {
        let found = self.view().change(&change.subscription, &change.stream)?;
        Ok(found.filter(|found| found.incarnation == change.incarnation))
    }

    fn record_change(&mut self, change: Change) -> Result<(), S::Error> {
        if self.recorded(&change)?.is_none() {
            self.put(SubscriptionRow::Change(change));
        }
        Ok(())
    }

    /// The entry gets a new index, so the receipt of an earlier notification does not clear it.
    fn record_close(&mut self, mut change: Change) -> Result<(), S::Error> {
        if let Some(earlier) = self.recorded(&change)? {
            (change.from, change.since_ms) = (earlier.from, earlier.since_ms);
        }
        self.put(SubscriptionRow::Closure(change));
        Ok(())
    }

    /// Deletes an entry of the outbox if the stream is as it was reported. Otherwise the rest is still to be reported.
    pub(super) fn clear_change(&mut self, receipt: &Receipt) -> Result<(), S::Error> {
        let found = self.view().change(&receipt.subscription, &receipt.stream)?;
        let Some(change) = found.filter(|change| change.index == receipt.index) else {
            return Ok(());
        };
        if self.view().tail(&change)? == receipt.tail {
            self.remove(Key::change(&receipt.subscription, &receipt.stream));
        } else if let Some(from) = receipt.tail.filter(|tail| *tail > change.from) {
            let since_ms = self.now_ms;
            self.put(SubscriptionRow::Change(Change {
                from,
                since_ms,
                ..change
            }));
        }
        Ok(())
    }

    pub(super) fn step_watches(&mut self, steps: &[WatchStep]) -> Result<Vec<WatchResult>, S::Error> {
        // The catalog lacks the steps of this entry.
        let mut patterns = self.catalog.pattern_watches;
        steps.iter().map(|step| self.step_watch(step, &mut patterns)).collect()
    }

    fn step_watch(&mut self, step: &WatchStep, patterns: &mut u64) -> Result<WatchResult, S::Error> {
        let is_pattern = matches!(step.target, Target::Pattern(_));
        let found = self.view().watch(&step.subscription, &step.target)?;
        let triggers = step.action.triggers();
        let mut watch = match (&step.action, found) {
            (_, Some(later)) if later.version > step.version => return Ok(WatchResult::Removed),
            (WatchAction::Remove, Some(_)) => {
                *patterns -= u64::from(is_pattern);
                self.remove(Key::watch(&step.subscription, &step.target));
                return Ok(WatchResult::Removed);
            }
            (WatchAction::Confirm { index }, Some(watch)) if watch.version == step.version => Watch {
                is_confirmed: watch.is_confirmed || watch.index == *index,
                ..watch
            },
            (WatchAction::Remove | WatchAction::Confirm { .. }, _) => return Ok(WatchResult::Removed),
            (_, Some(watch)) if watch.version == step.version => watch,
            (
                WatchAction::Install { excluded }
                | WatchAction::InstallWithCloses { excluded, .. }
                | WatchAction::InstallWithTriggers { excluded, .. },
                earlier,
            ) => {
                if earlier.is_none() {
                    if let Some(limit) = self.reached_limit(&step.target, *patterns)? {
                        return Ok(WatchResult::Rejected(limit));
                    }
                    *patterns += u64::from(is_pattern);
                }
                Watch {
                    subscription: step.subscription.clone(),
                    target: step.target.clone(),
                    version: step.version,
                    excluded: excluded.clone(),
                    index: self.index,
                    installed_ms: self.now_ms,
                    is_confirmed: false,
                    reports_closes: triggers.closes,
                    triggers: triggers.skips_inherited.then_some(triggers),
                    start: match &step.target {
                        Target::Stream(stream) => self.start_watching(&step.subscription, stream)?,
                        Target::Pattern(_) => None,
                    },
                }
            }
        };
        if triggers.existing_data && watch.index == self.index {
            self.report_existing(&mut watch)?;
        }
        let result = WatchResult::Installed {
            index: watch.index,
            start: watch.start,
        };
        self.put(SubscriptionRow::Watch(watch));
        Ok(result)
    }

    /// Reports what an explicit stream had before its new watch, as far as [`Watch::start`] cannot express it.
    fn report_existing(&mut self, watch: &mut Watch) -> Result<(), S::Error> {
        let (Target::Stream(stream), Some((incarnation, from))) = (&watch.target, watch.start) else {
            return Ok(());
        };
        let start = (incarnation, watch.link_start(from, self.source.inherited(stream)?));
        debug_assert!(
            start.1 <= from,
            "a fork is never watched from within its inherited data"
        );
        watch.start = Some(start);
        let change = self.change_for(watch, stream, start);
        if watch.reports_closes && self.source.is_closed(stream)? {
            self.record_close(change)?;
        } else if start.1 < from {
            // The result of the installation has one offset, so the tail follows in a notification.
            self.record_change(change)?;
        }
        Ok(())
    }

    /// The limit that one more watch would exceed.
    fn reached_limit(&self, target: &Target, patterns: u64) -> Result<Option<Limit>, S::Error> {
        Ok(match target {
            Target::Pattern(_) => (patterns >= PATTERNS_MAX as u64).then_some(Limit::Patterns),
            Target::Stream(stream) => {
                (self.view().watches_of(stream)?.len() >= LINKS_PER_STREAM_MAX).then_some(Limit::LinksPerStream)
            }
        })
    }

    /// Where an explicit link starts: at the tail, or before the appends that the subscription's pattern has matched and
    /// not reported yet.
    fn start_watching(
        &mut self,
        subscription: &SubscriptionRef,
        stream: &StreamName,
    ) -> Result<Option<(u64, Offset)>, S::Error> {
        let matching = self.catalog.patterns.matching(stream);
        let is_matched = matching.iter().any(|watch| watch.subscription == *subscription);
        let mut unreported = self.view().change(subscription, stream)?;
        // One that an earlier link has left would absorb new appends, and be ignored for its version.
        if unreported.take_if(|_| !is_matched).is_some() {
            self.remove(Key::change(subscription, stream));
        }
        Ok(self.source.stream(stream)?.map(|current| {
            let unreported = unreported.filter(|change| change.incarnation == current.incarnation);
            (
                current.incarnation,
                unreported.map_or(current.tail, |change| change.from),
            )
        }))
    }
}
