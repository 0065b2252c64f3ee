//! Installs, confirms and removes watches, and checks those that were never confirmed.
//!
//! Every step is idempotent and names its version, so a request and the leader may take the same steps concurrently.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures_util::future::join_all;
use net::rt::{self, Instant};
use node_dataplane::expect_outcome;
use node_dataplane::service::leftovers::Leftovers;
use node_model::ids::GroupId;
use node_model::stream::subscription::{
    Action, BATCH_MAX, Limit, Phase, Registration, Settlement, Subscription, SubscriptionId, SubscriptionOp,
    SubscriptionOutcome, Target, UNCONFIRMED_WATCH_MS, Watch, WatchAction, WatchResult, WatchStep,
};

use super::{
    Subscriptions,
    error::SubscriptionError,
    queries::{Unsettled, Verdicts},
    router::by_group,
};

/// How long the leader leaves the watches of a subscription to the request that changed them.
const TAKEOVER_AFTER: Duration = Duration::from_secs(1);

/// The pause between two rounds over the unconfirmed watches.
const CHECK_EVERY: Duration = Duration::from_secs(1);

/// The results of steps, by the position of the step. An entry is missing where a group failed.
type Results = Vec<BTreeMap<GroupId, WatchResult>>;

impl Subscriptions {
    /// The leader's task for a subscription that has watches to install or remove or streams to link, or is deleted.
    pub(super) async fn take_over(self: Arc<Self>, id: SubscriptionId) -> Result<(), SubscriptionError> {
        // A later change is left to its own request, which could not tell its client the limit that has undone it.
        let applied = self.leaders.groups.applied(self.router.home_of(&id));
        let is_left_over = |version: u64| applied.is_some_and(|applied| version <= applied.index);
        rt::sleep(TAKEOVER_AFTER).await;
        let is_selected = |registration: &Registration| is_left_over(registration.version);
        self.settle_all(&id, is_selected, || self.step_deadline()).await?;
        let row = self.row(&id)?.filter(|row| is_left_over(row.incarnation));
        if row.is_some_and(|row| row.backfill().is_some()) {
            Box::pin(self.backfill(&id, || self.step_deadline())).await?;
        }
        Ok(())
    }

    /// Settles the selected registrations of a subscription, and then purges it if it is deleted. `deadline` gives that of
    /// each page.
    pub(super) async fn settle_all(
        &self,
        id: &SubscriptionId,
        is_selected: impl Fn(&Registration) -> bool,
        deadline: impl Fn() -> Instant,
    ) -> Result<(), SubscriptionError> {
        let mut after = None;
        let mut result = Ok(());
        let row = loop {
            let Some((row, mut page)) = self.unsettled(id, after.as_ref(), deadline()).await? else {
                return Ok(());
            };
            let Some(last) = page.last() else { break row };
            after = Some(last.target.clone());
            page.retain(&is_selected);
            if !page.is_empty() {
                // The streams of the next page may be in groups that are available.
                result = result.and(self.settle(&row, &page, deadline()).await.map(drop));
            }
        };
        result?;
        if row.phase == Phase::Deleting && row.unsettled == 0 {
            for _ in 0..=row.links / BATCH_MAX as u64 {
                let purged = self.router.act(id, Action::Purge, deadline()).await?;
                if purged == (SubscriptionOutcome::Purged { is_finished: true }) {
                    break;
                }
            }
        }
        Ok(())
    }

    /// A subscription in any phase, and a page of its registrations that are being installed or removed.
    pub(super) async fn unsettled(
        &self,
        id: &SubscriptionId,
        after: Option<&Target>,
        deadline: Instant,
    ) -> Result<Option<(Subscription, Vec<Registration>)>, SubscriptionError> {
        let query = Unsettled {
            id: id.clone(),
            after: after.cloned(),
        };
        Ok(self.router.read(self.router.home_of(id), query, deadline).await?)
    }

    /// Installs or removes the watches of these registrations, and records that in the subscription's group. Returns the
    /// limit that an installation exceeded, if one did.
    ///
    /// # Errors
    /// If a group failed. The watches in the other groups are settled nevertheless.
    pub(super) async fn settle(
        &self,
        row: &Subscription,
        registrations: &[Registration],
        deadline: Instant,
    ) -> Result<Option<Limit>, SubscriptionError> {
        let steps: Vec<WatchStep> = registrations.iter().map(|one| one.step(row)).collect();
        // An unavailable group must leave time to record the results of the others.
        let reserve = deadline.saturating_duration_since(Instant::now()) / 4;
        let (results, failure) = self.take_steps(&steps, Instant::now() + reserve * 3).await;

        let mut settled = Vec::new();
        let mut settlements = Vec::new();
        for (step, results) in steps.iter().zip(&results) {
            if let Some(result) = combine(results, self.groups_of(&step.target).len()) {
                settled.push((step, results));
                settlements.push(Settlement {
                    target: step.target.clone(),
                    version: step.version,
                    result,
                });
            }
        }
        if settlements.is_empty() {
            return Err(failure.unwrap_or_else(SubscriptionError::unexpected));
        }
        let settle = Action::Settle {
            incarnation: row.incarnation,
            settlements: settlements.clone(),
        };
        let outcome = self.router.act(&row.id, settle, deadline).await?;
        let wanted = expect_outcome!(outcome, SubscriptionOutcome::Settled { wanted } => wanted)?;
        let confirmations = settled.into_iter().zip(&wanted).filter(|(_, is_wanted)| **is_wanted);
        let confirmations = confirmations.flat_map(|((step, results), _)| confirmations_of(step, results));
        self.confirm(confirmations.collect(), deadline).await;

        // A concurrent attempt may have installed what this one could not.
        let mut unwanted = settlements.iter().zip(&wanted).filter(|(_, is_wanted)| !**is_wanted);
        let exceeded = unwanted.find_map(|(settlement, _)| match settlement.result {
            WatchResult::Rejected(limit) => Some(limit),
            _ => None,
        });
        match failure {
            Some(error) if exceeded.is_none() => Err(error),
            _ => Ok(exceeded),
        }
    }

    /// The groups that hold the watch of a target.
    fn groups_of(&self, target: &Target) -> Vec<GroupId> {
        match target {
            Target::Stream(stream) => vec![self.router.group_of(stream)],
            Target::Pattern(_) => self.router.groups().collect(),
        }
    }

    /// Takes each step in all groups of its target, in one command per group. Also returns the error of a group that failed.
    async fn take_steps(&self, steps: &[WatchStep], deadline: Instant) -> (Results, Option<SubscriptionError>) {
        let mut batches = BTreeMap::<GroupId, Vec<usize>>::new();
        for (position, step) in steps.iter().enumerate() {
            for group in self.groups_of(&step.target) {
                batches.entry(group).or_default().push(position);
            }
        }
        let mut proposals = Vec::new();
        for (group, positions) in &batches {
            let batch = positions.iter().map(|position| steps[*position].clone()).collect();
            proposals.push(self.router.propose(*group, SubscriptionOp::Watch(batch), deadline));
        }
        let outcomes = join_all(proposals).await;

        let mut results = vec![BTreeMap::new(); steps.len()];
        let mut failure = None;
        for ((group, positions), outcome) in batches.into_iter().zip(outcomes) {
            match outcome {
                Ok(SubscriptionOutcome::Watched(watched)) => {
                    for (position, result) in positions.into_iter().zip(watched) {
                        results[position].insert(group, result);
                    }
                }
                Ok(_) => failure = Some(SubscriptionError::unexpected()),
                Err(error) => failure = Some(error),
            }
        }
        (results, failure)
    }

    /// Confirms watches. A failure only means that [`Subscriptions::check_watches`] does it later.
    async fn confirm(&self, confirmations: Vec<(GroupId, WatchStep)>, deadline: Instant) {
        let mut proposals = Vec::new();
        for (group, batch) in by_group(confirmations, |(group, _)| *group) {
            let steps = batch.into_iter().map(|(_, step)| step).collect();
            proposals.push(self.router.propose(group, SubscriptionOp::Watch(steps), deadline));
        }
        for error in join_all(proposals).await.into_iter().filter_map(Result::err) {
            tracing::debug!(%error, "failed to confirm watches; will retry");
        }
    }

    /// The leader's task for a group with unconfirmed watches. A late installation may have stored a watch after its
    /// removal, and no subscription would remove it again.
    pub(super) async fn check_watches(self: Arc<Self>, group: GroupId) -> Result<(), SubscriptionError> {
        let view = self.leaders.groups.view(group);
        let mut leftovers = Leftovers::default();
        loop {
            let mut watches: Vec<Watch> = view.subscription_catalog(|catalog| catalog.unconfirmed().cloned().collect());
            if watches.is_empty() {
                return Ok(());
            }
            leftovers.next_round();
            watches.retain(|watch| {
                let age = leftovers.age((watch.subscription.clone(), watch.target.clone(), watch.index));
                age >= Duration::from_millis(UNCONFIRMED_WATCH_MS)
            });
            let mut checks = Vec::new();
            for (home, watches) in by_group(watches, |watch| self.router.home_of(&watch.subscription.id)) {
                checks.push(self.check(group, home, watches));
            }
            for error in join_all(checks).await.into_iter().filter_map(Result::err) {
                tracing::debug!(group = group.0, %error, "failed to check unconfirmed watches; will retry");
            }
            rt::sleep(CHECK_EVERY).await;
        }
    }

    /// Confirms or removes watches of `group` whose subscriptions belong to `home`.
    async fn check(&self, group: GroupId, home: GroupId, watches: Vec<Watch>) -> Result<(), SubscriptionError> {
        for page in watches.chunks(BATCH_MAX) {
            let deadline = self.step_deadline();
            let reading = self.router.read(home, Verdicts(page.to_vec()), deadline);
            let verdicts = SubscriptionOp::Watch(reading.await?);
            self.router.propose(group, verdicts, deadline).await?;
        }
        Ok(())
    }
}

/// The result of a step that was taken in so many groups: a rejection by any, or else a result once all have one.
fn combine(results: &BTreeMap<GroupId, WatchResult>, groups: usize) -> Option<WatchResult> {
    let rejection = results.values().find(|one| matches!(one, WatchResult::Rejected(_)));
    let unanimous = results.values().next().filter(|_| results.len() == groups);
    rejection.or(unanimous).copied()
}

/// The confirmation of an installation in each of its groups.
fn confirmations_of(step: &WatchStep, results: &BTreeMap<GroupId, WatchResult>) -> Vec<(GroupId, WatchStep)> {
    let mut confirmations = Vec::new();
    for (group, result) in results {
        if let WatchResult::Installed { index, .. } = *result {
            let action = WatchAction::Confirm { index };
            confirmations.push((*group, WatchStep { action, ..step.clone() }));
        }
    }
    confirmations
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pattern_is_settled_by_all_groups_or_by_one_rejection() {
        let installed = WatchResult::Installed { index: 7, start: None };
        let rejected = WatchResult::Rejected(Limit::Patterns);
        let table: [(&[WatchResult], Option<WatchResult>); 5] = [
            (&[], None),
            (&[installed, installed], None),
            (&[installed, installed, installed], Some(installed)),
            (&[installed, rejected], Some(rejected)),
            (&[installed, installed, rejected], Some(rejected)),
        ];
        for (results, expected) in table {
            let by_group = (0..).map(GroupId).zip(results.iter().copied()).collect();
            assert_eq!(combine(&by_group, 3), expected, "{results:?}");
        }
    }
}
