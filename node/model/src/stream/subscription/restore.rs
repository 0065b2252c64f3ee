//! Repairs after groups were restored from different moments. These are the only transitions that move a link backwards.

use super::id::SubscriptionId;
use super::key::Key;
use super::op::RestoreStep;
use super::operands::StreamTail;
use super::row::{Close, Link, Phase, Subscription, SubscriptionRow, Target, Watch};
use super::transaction::Transaction;
use super::view::RowSource;
use crate::stream::name::StreamName;
use crate::stream::offset::Offset;

impl<S: RowSource> Transaction<'_, S> {
    pub(super) fn restore(&mut self, step: &RestoreStep) -> Result<(), S::Error> {
        match step {
            RestoreStep::ClearWatches => {
                for table in [Key::watches(), Key::changes()] {
                    for row in self.view().page(&table, None, usize::MAX)? {
                        self.remove(Key::of(&row));
                    }
                }
            }
            RestoreStep::PutWatch {
                subscription,
                target,
                version,
                excluded,
            } => {
                let current = match target {
                    Target::Stream(stream) => self.source.stream(stream)?,
                    Target::Pattern(_) => None,
                };
                self.put(SubscriptionRow::Watch(Watch {
                    subscription: subscription.clone(),
                    target: target.clone(),
                    version: *version,
                    excluded: excluded.clone(),
                    index: self.index,
                    installed_ms: self.now_ms,
                    is_confirmed: true,
                    start: current.map(|current| (current.incarnation, current.tail)),
                    reports_closes: false,
                    triggers: None,
                }));
            }
            RestoreStep::WatchCloses { subscription, target } => {
                if let Some(mut watch) = self.view().watch(subscription, target)? {
                    watch.reports_closes = true;
                    self.put(SubscriptionRow::Watch(watch));
                }
            }
            RestoreStep::WatchTriggers {
                subscription,
                target,
                triggers,
            } => {
                if let Some(mut watch) = self.view().watch(subscription, target)? {
                    watch.triggers = Some(*triggers);
                    self.put(SubscriptionRow::Watch(watch));
                }
            }
            RestoreStep::CloseLink { id, stream } => {
                if let (Some(mut subscription), Some(old)) = (self.restored(id)?, self.view().link(id, stream)?) {
                    let close = Some(Close::Pending);
                    self.replace_link(&mut subscription, Some(&old), Some(Link { close, ..old.clone() }))?;
                    self.save(subscription)?;
                }
            }
            RestoreStep::Reset { id, secret, generation } => {
                if let Some(mut subscription) = self.restored(id)? {
                    subscription.secret = *secret;
                    subscription.generation = subscription.generation.max(*generation);
                    self.cancel_leases(&mut subscription)?;
                    subscription.resume();
                    subscription.last_error = None;
                    self.discard_wake(&mut subscription);
                    self.save(subscription)?;
                }
            }
            RestoreStep::SetLink {
                id,
                stream,
                current,
                acked,
            } => {
                if let Some(mut subscription) = self.restored(id)? {
                    self.set_link(&mut subscription, stream, *current, *acked)?;
                    self.save(subscription)?;
                }
            }
        }
        Ok(())
    }

    /// A subscription that is not being deleted.
    fn restored(&self, id: &SubscriptionId) -> Result<Option<Subscription>, S::Error> {
        Ok(self
            .view()
            .subscription(id)?
            .filter(|found| found.phase != Phase::Deleting))
    }

    fn set_link(
        &mut self,
        subscription: &mut Subscription,
        stream: &StreamName,
        current: Option<StreamTail>,
        acked: Offset,
    ) -> Result<(), S::Error> {
        let old = self.view().link(&subscription.id, stream)?;
        if old.is_some() || subscription.config.matches(stream) {
            let blank = Link {
                explicit: old.as_ref().and_then(|old| old.explicit),
                ..Link::new(subscription, stream, self.index)
            };
            let incarnation = current.map_or(0, |current| current.incarnation);
            let link = blank.updated(incarnation, acked, current.map(|current| current.tail), self.index);
            self.replace_link(subscription, old.as_ref(), Some(link))?;
        }
        Ok(())
    }
}
