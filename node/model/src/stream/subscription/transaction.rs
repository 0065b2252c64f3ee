//! Applying a command: its writes are staged, and take effect together unless it is refused.

use super::catalog::{Direction, SubscriptionCatalog};
use super::id::SubscriptionId;
use super::key::Key;
use super::op::{Action, SubscriptionOp};
use super::outcome::{SubscriptionOutcome, SubscriptionRefusal};
use super::pool_op::{ControlAction, PoolAction};
use super::row::{Phase, Subscription, SubscriptionRow};
use super::view::{RowSource, RowWrites, View};

/// The effect of one log entry on the subscription rows of its group.
#[derive(Debug)]
pub struct Transaction<'a, S> {
    pub(super) source: &'a S,
    /// As before this entry.
    pub(super) catalog: &'a mut SubscriptionCatalog,
    batch: &'a mut RowWrites,
    staged: RowWrites,
    /// Log index of the entry.
    pub(super) index: u64,
    /// The group's time at the entry.
    pub(super) now_ms: u64,
}

/// Why an action stops early.
pub(super) enum Stop<E> {
    Refused(SubscriptionRefusal),
    Storage(E),
}

impl<E> From<E> for Stop<E> {
    fn from(error: E) -> Self {
        Self::Storage(error)
    }
}

/// The result of an action, or of a part of one that may refuse it.
pub(super) type Attempt<S, T = SubscriptionOutcome> = Result<T, Stop<<S as RowSource>::Error>>;

/// Refuses the action.
pub(super) fn refuse<T, E>(refusal: SubscriptionRefusal) -> Result<T, Stop<E>> {
    Err(Stop::Refused(refusal))
}

impl<'a, S: RowSource> Transaction<'a, S> {
    /// Begins the entry at `index`, at the group's time `now_ms`. `batch` holds the writes that `source` lacks, and
    /// `catalog` includes them.
    #[must_use]
    pub fn new(
        source: &'a S,
        catalog: &'a mut SubscriptionCatalog,
        batch: &'a mut RowWrites,
        index: u64,
        now_ms: u64,
    ) -> Self {
        Self {
            source,
            catalog,
            batch,
            staged: RowWrites::default(),
            index,
            now_ms,
        }
    }

    /// Applies a command. Total: every command has an outcome, whatever the rows.
    ///
    /// # Errors
    /// When the storage fails, or a row is corrupt. The group must stop then.
    pub fn apply(mut self, op: &SubscriptionOp) -> Result<SubscriptionOutcome, S::Error> {
        let mut outcome = SubscriptionOutcome::Done;
        match op {
            SubscriptionOp::Act(id, action) => match self.act(id, action) {
                Ok(acted) => outcome = acted,
                Err(Stop::Refused(refusal)) => return Ok(SubscriptionOutcome::Refused(refusal)),
                Err(Stop::Storage(error)) => return Err(error),
            },
            SubscriptionOp::Notify(notifications) => self.notify(notifications)?,
            SubscriptionOp::Notified(receipts) => receipts.iter().try_for_each(|receipt| self.clear_change(receipt))?,
            SubscriptionOp::Watch(steps) => outcome = SubscriptionOutcome::Watched(self.step_watches(steps)?),
            SubscriptionOp::Restore(steps) => steps.iter().try_for_each(|step| self.restore(step))?,
        }
        self.commit()?;
        Ok(outcome)
    }

    fn act(&mut self, id: &SubscriptionId, action: &Action) -> Attempt<S> {
        let found = self.view().subscription(id)?;
        let mut subscription = match (action, found) {
            (Action::Create(create), found) => return self.create(id, create, None, None, found.as_ref()),
            (Action::Pool(PoolAction::Create { create, limits, origin }), found) => {
                return self.create(id, create, Some((*limits, origin)), None, found.as_ref());
            }
            (
                Action::Control(ControlAction::Create {
                    create,
                    limits,
                    origin,
                    triggers,
                }),
                found,
            ) => {
                return self.create(id, create, Some((*limits, origin)), Some(*triggers), found.as_ref());
            }
            (Action::Control(ControlAction::CreatePaused(create, limits, origin, triggers)), found) => {
                let outcome = self.create(id, create, Some((*limits, origin)), Some(*triggers), found.as_ref())?;
                if let Some(mut created) = self.view().subscription(id)?.filter(|_| found.is_none()) {
                    created.control.get_or_insert_default().is_paused = true;
                    self.save(created)?;
                }
                return Ok(outcome);
            }
            (Action::Purge, found) => return Ok(self.purge(found)?),
            (Action::Settle { .. }, Some(found)) => found,
            (_, Some(found)) if found.phase != Phase::Deleting => found,
            (Action::Delete, _) => return Ok(SubscriptionOutcome::Done),
            _ => return refuse(SubscriptionRefusal::NotFound),
        };
        if action.needs_pool() && subscription.pool.is_none() {
            let is_direct = matches!(action, Action::Pool(PoolAction::Upgrade { is_direct: true }));
            self.upgrade(&mut subscription, is_direct)?;
        }
        if action.needs_control() {
            subscription.control.get_or_insert_default();
        }
        let outcome = self.act_on(&mut subscription, action)?;
        self.save(subscription)?;
        Ok(outcome)
    }

    fn act_on(&mut self, subscription: &mut Subscription, action: &Action) -> Attempt<S> {
        match action {
            // These need no live subscription, and are applied by the caller.
            Action::Create(_) | Action::Purge => {}
            Action::Delete => self.delete(subscription)?,
            Action::Link { streams } => return self.link(subscription, streams),
            Action::Unlink { stream } => self.unlink(subscription, stream)?,
            Action::Settle {
                incarnation,
                settlements,
            } => return self.settle(subscription, *incarnation, settlements),
            _ if subscription.pool.is_some() => return self.act_in_pool(subscription, action),
            _ => return self.act_on_single_wake(subscription, action),
        }
        Ok(SubscriptionOutcome::Done)
    }

    /// The rows, including what this entry has written so far.
    pub(super) fn view(&self) -> View<'_, S> {
        View::layered(self.source, [Some(&self.staged), Some(&*self.batch)])
    }

    pub(super) fn put(&mut self, row: SubscriptionRow) {
        self.staged.0.insert(Key::of(&row), Some(row));
    }

    pub(super) fn remove(&mut self, key: Key) {
        self.staged.0.insert(key, None);
    }

    /// Whether this entry has deleted a row.
    pub(super) fn has_removed(&self, key: &Key) -> bool {
        self.staged.0.get(key).is_some_and(Option::is_none)
    }

    /// Writes a subscription.
    pub(super) fn save(&mut self, mut subscription: Subscription) -> Result<(), S::Error> {
        if subscription.pool.is_some() {
            self.tidy_pool(&mut subscription)?;
        } else if subscription.pending_links == 0 {
            // A worker that finds no work consumes the wake event. The next append needs a new one.
            subscription.wake.take_if(|wake| wake.lease_deadline_ms.is_none());
        }
        self.put(SubscriptionRow::Subscription(Box::new(subscription)));
        Ok(())
    }

    /// Moves the staged writes to the batch, and updates the catalog.
    pub(super) fn commit(self) -> Result<(), S::Error> {
        for (key, row) in self.staged.0 {
            if key.is_cataloged() {
                let old = match &row {
                    // The lookup of a missing key would search every level of the index.
                    Some(SubscriptionRow::Lease(lease)) if !self.catalog.has_lease(lease) => None,
                    _ => View::layered(self.source, [Some(&*self.batch), None]).get(&key)?,
                };
                if old == row {
                    continue;
                }
                if let Some(old) = &old {
                    self.catalog.record(old, Direction::Remove);
                }
                if let Some(row) = &row {
                    self.catalog.record(row, Direction::Add);
                }
            }
            self.batch.0.insert(key, row);
        }
        Ok(())
    }
}
