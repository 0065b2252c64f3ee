//! Cursors that a copy, an import or an undo brings along with its streams.
//!
//! Copied data looks like new appends, and the results of its jobs may arrive later, in other streams. So a transfer
//! *suspends* a link before it writes the stream, and *releases* it at the source's cursor after all streams. A cursor
//! never passes the data, so an interrupted transfer loses no job: its links stay parked until it is repeated.

use crate::stream::name::StreamName;
use crate::stream::subscription::transaction::{Attempt, refuse};
use crate::stream::subscription::{
    BATCH_MAX, BadRequest, Close, CopiedCursor, Link, LinkStep, RowSource, StreamTail, Subscription,
    SubscriptionRefusal, Transaction, Transfers,
};

/// The [`Link::since_index`] of a suspended link. It is newer than every wake, so none can acknowledge it.
const SUSPENDED: u64 = u64::MAX;

/// What operators are told about a suspended link.
pub(super) const SUSPENSION: &str =
    "suspended by a copy, import or extract; if that has failed, repeat it, or use `holdfast subscription seek`";

impl Link {
    /// Whether a transfer keeps it out of wakes. That needs log format 12.
    #[must_use]
    pub fn is_suspended(&self) -> bool {
        self.since_index == SUSPENDED
    }

    /// The link with a copied cursor, unless its stream has been replaced since.
    fn with_cursor(self, cursor: CopiedCursor, may_rewind: bool, has_closes: bool, index: u64) -> Self {
        let StreamTail { incarnation, tail } = cursor.current;
        let acked = cursor.acked.min(tail);
        let mut link = self.updated(incarnation, acked, Some(tail), index);
        if link.incarnation != incarnation || link.is_missing {
            return link;
        }
        link.acked = if may_rewind { acked } else { acked.max(link.acked) };
        let is_final = !may_rewind && link.close == Some(Close::Acknowledged);
        if let Some(close) = cursor.close.filter(|_| has_closes && !is_final) {
            link.close = Some(if link.acked < link.tail { Close::Pending } else { close });
        }
        link
    }
}

impl Subscription {
    /// What transfers have left in it.
    #[must_use]
    pub fn transfers(&self) -> Transfers {
        let stored = self.control.as_ref().and_then(|control| control.transfers);
        stored.unwrap_or_default()
    }

    /// The most significant part of its fences, in a cluster whose last restore has this number.
    #[must_use]
    pub fn fence_epoch(&self, restores: u64) -> u32 {
        ((restores >> 32) as u32).saturating_add(self.transfers().fence_offset)
    }
}

impl<S: RowSource> Transaction<'_, S> {
    pub(super) fn transfer(
        &mut self,
        subscription: &mut Subscription,
        wanted: Transfers,
        steps: &[(StreamName, LinkStep)],
    ) -> Attempt<S, ()> {
        let before = subscription.transfers();
        if steps.len() > BATCH_MAX {
            return refuse(SubscriptionRefusal::Invalid(BadRequest::TooManyStreams));
        }
        if wanted.round != before.round {
            return refuse(SubscriptionRefusal::Fenced);
        }
        for (stream, step) in steps {
            self.step_link(subscription, stream, *step)?;
        }
        subscription.control.get_or_insert_default().transfers = Some(Transfers {
            round: before.round + u64::from(steps.iter().any(|(_, step)| *step != LinkStep::Suspend)),
            fence_offset: before.fence_offset.max(wanted.fence_offset),
        });
        Ok(())
    }

    fn step_link(
        &mut self,
        subscription: &mut Subscription,
        stream: &StreamName,
        step: LinkStep,
    ) -> Result<(), S::Error> {
        let old = self.view().link(&subscription.id, stream)?;
        if old.is_none() && !subscription.config.matches(stream) {
            return Ok(());
        }
        let link = old.clone().unwrap_or_else(|| Link {
            is_missing: true,
            ..Link::new(subscription, stream, self.index)
        });
        let (index, has_closes) = (self.index, subscription.triggers().closes);
        let (link, since_index) = match step {
            LinkStep::Suspend => (link, SUSPENDED),
            LinkStep::Set(cursor) => (link.with_cursor(cursor, true, has_closes, index), index),
            _ if !link.is_suspended() => return Ok(()),
            LinkStep::Cancel if link.is_pending() => return Ok(()),
            LinkStep::Cancel | LinkStep::Release(None) => (link, index),
            LinkStep::Release(Some(cursor)) => (link.with_cursor(cursor, false, has_closes, index), index),
        };
        debug_assert!(link.acked <= link.tail, "a copied cursor never passes the data");
        self.replace_link(subscription, old.as_ref(), Some(Link { since_index, ..link }))
    }
}
