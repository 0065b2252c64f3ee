//! Links: linking and unlinking streams, what a link learns of its stream, and the queue of pending links.
//!
//! A link only moves forward through the life of its stream's name: to a longer tail, to the deletion, or to a later
//! incarnation. So notifications and observations may arrive in any order, any number of times.

use super::catalog::Direction;
use super::key::Key;
use super::limits::{EXPLICIT_LINKS_MAX, Limit};
use super::op::Notification;
use super::operands::Observation;
use super::outcome::{SubscriptionOutcome, SubscriptionRefusal};
use super::row::{Close, Link, Phase, RegistrationState, Subscription, SubscriptionRow, Target};
use super::transaction::{Attempt, Transaction, refuse};
use super::view::RowSource;
use crate::stream::name::StreamName;
use crate::stream::offset::Offset;

impl Link {
    /// A link of a pattern, without a cursor.
    pub(super) fn new(subscription: &Subscription, stream: &StreamName, index: u64) -> Self {
        Self {
            id: subscription.id.clone(),
            stream: stream.clone(),
            incarnation: 0,
            is_missing: false,
            acked: Offset(0),
            tail: Offset(0),
            explicit: None,
            since_index: index,
            queued: None,
            progress: None,
            close: None,
        }
    }

    /// The link after the entry at `index` has reported the `tail` of an incarnation, or its deletion. The cursor in an
    /// incarnation that is new to the link starts at `from`.
    pub(super) fn updated(self, incarnation: u64, from: Offset, tail: Option<Offset>, index: u64) -> Self {
        if (incarnation, tail.is_none()) <= (self.incarnation, self.is_missing) {
            let is_current = incarnation == self.incarnation && !self.is_missing;
            let tail = tail
                .filter(|_| is_current)
                .map_or(self.tail, |tail| tail.max(self.tail));
            return Self { tail, ..self };
        }
        Self {
            incarnation,
            is_missing: tail.is_none(),
            acked: tail.map_or(Offset(0), |tail| from.min(tail)),
            tail: tail.unwrap_or_default(),
            since_index: if self.is_suspended() { self.since_index } else { index },
            close: None,
            ..self
        }
    }

    /// Whether it needs a row. A pattern links a stream again by its next append.
    fn is_needed(&self) -> bool {
        self.explicit.is_some() || self.is_suspended() || (self.has_cursor() && !self.is_missing)
    }
}

impl Subscription {
    fn count(&mut self, link: &Link, direction: Direction) {
        direction.count(&mut self.links, 1);
        direction.count(&mut self.pending_links, u64::from(link.is_pending()));
        direction.count(&mut self.pending_bytes, link.tail.0.saturating_sub(link.acked.0));
        if let Some(pool) = &mut self.pool {
            pool.count(link, direction);
        }
        match direction {
            Direction::Add => self.explicit_links += u32::from(link.explicit.is_some()),
            Direction::Remove => self.explicit_links -= u32::from(link.explicit.is_some()),
        }
    }
}

impl<S: RowSource> Transaction<'_, S> {
    pub(super) fn link(&mut self, subscription: &mut Subscription, streams: &[StreamName]) -> Attempt<S> {
        if let Err(bad) = subscription.config.check_streams(streams) {
            return refuse(SubscriptionRefusal::Invalid(bad));
        }
        for stream in streams {
            let old = self.view().link(&subscription.id, stream)?;
            let mut link = old
                .clone()
                .unwrap_or_else(|| Link::new(subscription, stream, self.index));
            if link.explicit.is_none() {
                link.explicit = Some(self.index);
                self.replace_link(subscription, old.as_ref(), Some(link))?;
                self.register(subscription, Target::Stream(stream.clone()))?;
            }
        }
        if subscription.explicit_links > EXPLICIT_LINKS_MAX {
            return refuse(SubscriptionRefusal::Limit(Limit::ExplicitLinks));
        }
        let incarnation = subscription.incarnation;
        Ok(SubscriptionOutcome::Linked { incarnation })
    }

    pub(super) fn unlink(&mut self, subscription: &mut Subscription, stream: &StreamName) -> Result<(), S::Error> {
        let target = Target::Stream(stream.clone());
        if let Some(registration) = self.view().registration(&subscription.id, &target)? {
            self.advance(subscription, registration, Some(RegistrationState::Removing));
        }
        if let Some(old) = self.view().link(&subscription.id, stream)? {
            let kept = subscription.config.matches(stream).then(|| Link {
                explicit: None,
                ..old.clone()
            });
            self.replace_link(subscription, Some(&old), kept)?;
        }
        Ok(())
    }

    /// Gives an explicit link the cursor at which its watch was installed, unless a notification has come first.
    pub(super) fn start_link(
        &mut self,
        subscription: &mut Subscription,
        stream: &StreamName,
        start: Option<(u64, Offset)>,
    ) -> Result<(), S::Error> {
        if let Some(old) = self.view().link(&subscription.id, stream)? {
            let (incarnation, from) = start.unwrap_or_default();
            let acked = subscription.start_offset(from);
            let link = old.clone().updated(incarnation, acked, start.map(|_| from), self.index);
            self.replace_link(subscription, Some(&old), Some(link))?;
        }
        Ok(())
    }

    pub(super) fn notify(&mut self, notifications: &[Notification]) -> Result<(), S::Error> {
        for run in notifications.chunk_by(|one, next| one.subscription == next.subscription) {
            let reference = &run[0].subscription;
            let found = self.view().subscription(&reference.id)?;
            let is_live =
                |found: &Subscription| found.incarnation == reference.incarnation && found.phase != Phase::Deleting;
            if let Some(mut subscription) = found.filter(is_live) {
                for notification in run {
                    self.notify_one(&mut subscription, notification)?;
                }
                self.save(subscription)?;
            }
        }
        Ok(())
    }

    fn notify_one(&mut self, subscription: &mut Subscription, notification: &Notification) -> Result<(), S::Error> {
        let stream = &notification.observed.stream;
        let old = self.view().link(&subscription.id, stream)?;
        // The watch of an earlier link to this stream reports appends from before the present one.
        let is_linked = old
            .as_ref()
            .is_some_and(|old| old.explicit == Some(notification.version));
        if is_linked || subscription.config.matches(stream) {
            self.update_link(subscription, old.as_ref(), &notification.observed, notification.from)?;
        }
        Ok(())
    }

    /// Updates a link that has a cursor. A later incarnation than it knows was created under its watch, so the cursor
    /// starts at 0 there.
    pub(super) fn observe(&mut self, subscription: &mut Subscription, observed: &Observation) -> Result<(), S::Error> {
        let found = self.view().link(&subscription.id, &observed.stream)?;
        if let Some(old) = found.filter(Link::has_cursor) {
            if observed.incarnation > old.incarnation && subscription.triggers().skips_inherited {
                // It may be a fork, and only its notification says where it starts. The link's incarnation is deleted.
                return self.update_link(subscription, Some(&old), &Observation::of(&old, None), Offset(0));
            }
            self.update_link(subscription, Some(&old), observed, Offset(0))?;
        }
        Ok(())
    }

    /// Creates or updates a link. `from` is the offset of the first append that its watch has reported.
    pub(super) fn update_link(
        &mut self,
        subscription: &mut Subscription,
        old: Option<&Link>,
        observed: &Observation,
        from: Offset,
    ) -> Result<(), S::Error> {
        let from = subscription.start_offset(from);
        let link = old
            .cloned()
            .unwrap_or_else(|| Link::new(subscription, &observed.stream, self.index));
        let mut link = link.updated(observed.incarnation, from, observed.tail, self.index);
        if observed.is_closed && link.incarnation == observed.incarnation && !link.is_missing {
            link.close.get_or_insert(Close::Pending);
        }
        self.replace_link(subscription, old, Some(link))
    }

    /// Writes or deletes a link, and updates the queues and the subscription's counts. A ready link without a place in the queue
    /// goes to its end.
    pub(super) fn replace_link(
        &mut self,
        subscription: &mut Subscription,
        old: Option<&Link>,
        new: Option<Link>,
    ) -> Result<(), S::Error> {
        let mut new = new.filter(Link::is_needed);
        if let Some(new) = &mut new {
            let is_ready = match &subscription.pool {
                Some(pool) => self.track(pool, old, new)?,
                None => new.is_pending(),
            };
            new.queued = is_ready.then(|| new.queued.unwrap_or(self.index));
        }
        if old == new.as_ref() {
            return Ok(());
        }
        if subscription.pending_links == 0 {
            subscription.queue_head = self.index;
        }
        self.reorder(subscription.pool.as_deref_mut(), old, new.as_ref());
        if let Some(old) = old {
            subscription.count(old, Direction::Remove);
            self.remove(Key::link(&old.id, &old.stream));
        }
        if let Some(new) = new {
            subscription.count(&new, Direction::Add);
            self.put(SubscriptionRow::Link(new));
        }
        Ok(())
    }
}
