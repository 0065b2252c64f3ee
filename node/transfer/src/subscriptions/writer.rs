//! The subscriptions of a server that is the destination of a transfer.
//!
//! One that the transfer defines is paused, and takes the source's positions. Any other keeps running: only the links
//! of the streams that are written are suspended, and their cursors only advance.

use std::{
    cell::{Cell, RefCell},
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
};

use node_model::stream::StreamName;
use tokio::sync::OnceCell;

use super::{
    Definition, Fences, Position, SubscriptionItem,
    api::{self, Api, Outline, is_denied, or_denied},
    links::{Action, Round, Step},
};
use crate::{Failure, Remote, Transfer, text::counted};

/// How many subscriptions of the destination are examined, to warn that they deliver copied data as new.
const STRANGERS_MAX: usize = 100;

pub(crate) struct SubscriptionWriter<'a> {
    remote: &'a Remote,
    transfer: &'a Transfer,
    may_replace: bool,
    /// The source's subscriptions; `None` for those that cannot be changed at the destination.
    shared: RefCell<BTreeMap<String, Option<Rc<Shared>>>>,
    strangers: OnceCell<Vec<Stranger>>,
    has_defined: Cell<bool>,
    /// The streams that this run has begun to write.
    written: RefCell<BTreeSet<StreamName>>,
    /// The streams that are complete at the destination, each with its incarnation at the source.
    copied: RefCell<BTreeMap<StreamName, Option<String>>>,
}

/// A subscription that both sides have.
struct Shared {
    id: String,
    outline: Outline,
    /// `None` in a dry run.
    round: Option<Round>,
    /// If the transfer has defined it: its earlier positions at the destination.
    replaced: Option<BTreeMap<StreamName, Position>>,
    positions: RefCell<BTreeMap<StreamName, Position>>,
    /// The epoch to which its fences are raised.
    fence_epoch: Cell<Option<u32>>,
}

/// A subscription for which the source has no positions.
struct Stranger {
    id: String,
    outline: Outline,
    is_reported: Cell<bool>,
}

impl Shared {
    fn covers(&self, stream: &StreamName) -> bool {
        self.outline.matches(stream) || self.positions.borrow().contains_key(stream)
    }

    /// What remains to be done for a stream that is complete.
    fn last_step(&self, stream: &StreamName, incarnation: Option<&String>, is_written: bool) -> Option<Step> {
        // A stream that was recreated after its position was read is delivered from its start.
        let is_current = |position: &Position| {
            position
                .incarnation
                .as_ref()
                .zip(incarnation)
                .is_none_or(|(a, b)| a == b)
        };
        let position = self.positions.borrow().get(stream).cloned().filter(is_current);
        let (action, is_needed) = match &self.replaced {
            // Also if it is unchanged: an interrupted run may have suspended it.
            None => (Action::Release, self.covers(stream)),
            Some(replaced) => {
                let state = |position: &Position| (position.acked(), position.close_acked);
                let wanted = state(position.as_ref()?);
                (
                    Action::Set,
                    is_written || replaced.get(stream).map(state) != Some(wanted),
                )
            }
        };
        is_needed.then(|| Step {
            stream: stream.clone(),
            action,
            position,
        })
    }
}

fn by_stream(positions: Vec<Position>) -> Result<BTreeMap<StreamName, Position>, Failure> {
    let entry = |position: Position| match position.stream().zip(position.acked()) {
        Some((stream, _)) => Ok((stream, position)),
        None => Err(Failure::invalid_response(&format!(
            "invalid position of {:?}",
            position.path
        ))),
    };
    positions.into_iter().map(entry).collect()
}

impl<'a> SubscriptionWriter<'a> {
    pub(crate) fn new(remote: &'a Remote, transfer: &'a Transfer, may_replace: bool) -> Self {
        Self {
            remote,
            transfer,
            may_replace,
            shared: RefCell::default(),
            strangers: OnceCell::new(),
            has_defined: Cell::new(false),
            written: RefCell::default(),
            copied: RefCell::default(),
        }
    }

    /// Takes a [selected](SubscriptionItem::selected) item. Positions take effect in [`Self::finish`].
    pub(crate) async fn write(&self, item: SubscriptionItem) -> Result<(), Failure> {
        match item {
            SubscriptionItem::Definition(definition) => self.define(&definition).await,
            SubscriptionItem::Positions { id, streams, fences } => self.record(&id, streams, fences).await.map(drop),
        }
    }

    /// Whether [`Self::write`] would delete a subscription for this item.
    pub(crate) async fn replaces(&self, item: &SubscriptionItem) -> Result<bool, Failure> {
        match item {
            SubscriptionItem::Definition(definition) if self.may_replace && self.transfer.subscriptions => {
                definition.replaces(self.api(&definition.id)).await
            }
            _ => Ok(false),
        }
    }

    async fn define(&self, definition: &Definition) -> Result<(), Failure> {
        let (id, report) = (&definition.id, &self.transfer.report);
        if !self.transfer.subscriptions {
            if !self.record(id, definition.initial_positions(), None).await? {
                report.omit("subscriptions", "to create them, add --subscriptions");
            }
            return Ok(());
        }
        match definition.install(self.api(id), self.transfer, self.may_replace).await {
            Ok(replaced) => self.attach(id, Some(by_stream(replaced)?)).await?,
            Err(failure) if failure.is_transient() => return Err(failure),
            // The streams are copied regardless, and the destination's own subscription must not repeat their jobs.
            Err(failure) => {
                return self
                    .record(id, definition.initial_positions(), None)
                    .await
                    .and(Err(failure));
            }
        }
        if !self.has_defined.replace(true) {
            report.warn("copied subscriptions are paused: start each with `holdfast subscription resume`");
        }
        Ok(())
    }

    /// Returns whether the destination has the subscription.
    async fn record(&self, id: &str, positions: Vec<Position>, fences: Option<Fences>) -> Result<bool, Failure> {
        let is_new = !self.shared.borrow().contains_key(id);
        if is_new {
            match self.attach(id, None).await {
                Err(failure) if is_denied(&failure) => {
                    self.warn_of_repetition(id, "the access token may not change it")
                }
                attached => attached?,
            }
        }
        let Some(shared) = self.shared.borrow().get(id).cloned().flatten() else {
            return Ok(false);
        };
        shared.positions.borrow_mut().extend(by_stream(positions)?);
        // The fences of the very same subscription increase anyway.
        if let Some(fences) = fences.filter(|fences| Some(&fences.created_at) != shared.outline.created_at.as_ref()) {
            shared.fence_epoch.set(Some(fences.fence_epoch.saturating_add(1)));
        }
        Ok(true)
    }

    async fn attach(&self, id: &str, replaced: Option<BTreeMap<StreamName, Position>>) -> Result<(), Failure> {
        self.shared.borrow_mut().insert(id.to_owned(), None);
        let Some(outline) = self.api(id).outline().await? else {
            return Ok(());
        };
        let round = match self.transfer.dry_run {
            true => None,
            false => match Round::current(self.api(id)).await {
                // It has just been deleted, unless a proxy hides the route: finished jobs would then run again.
                Err(failure) if failure.status() == Some(404) && self.api(id).outline().await?.is_none() => {
                    return Ok(());
                }
                round => Some(round?),
            },
        };
        let shared = Shared {
            id: id.to_owned(),
            outline,
            round,
            replaced,
            positions: RefCell::default(),
            fence_epoch: Cell::new(None),
        };
        self.shared.borrow_mut().insert(id.to_owned(), Some(Rc::new(shared)));
        Ok(())
    }

    /// Keeps workers from a stream that is about to be created, appended to or closed.
    pub(crate) async fn before_write(&self, stream: &StreamName) -> Result<(), Failure> {
        for stranger in self.strangers().await? {
            if stranger.outline.matches(stream) && !stranger.is_reported.replace(true) {
                self.warn_of_repetition(&stranger.id, &format!("the source has no position for {stream}"));
            }
        }
        let covering = self.covering(stream);
        if covering.is_empty() || !self.written.borrow_mut().insert(stream.clone()) {
            return Ok(());
        }
        let steps = [Step {
            stream: stream.clone(),
            action: Action::Suspend,
            position: None,
        }];
        for shared in covering.iter().filter(|shared| shared.replaced.is_none()) {
            if let Some(round) = &shared.round {
                round.apply(self.api(&shared.id), &steps).await?;
            }
        }
        Ok(())
    }

    /// Records that the destination has all of this incarnation of the source's stream.
    pub(crate) fn copied(&self, stream: &StreamName, incarnation: Option<&str>) {
        if self.shared.borrow().values().any(Option::is_some) {
            self.copied
                .borrow_mut()
                .insert(stream.clone(), incarnation.map(str::to_owned));
        }
    }

    /// Whether a running subscription of the destination appends its own events to the stream.
    pub(crate) async fn is_wake_stream(&self, stream: &StreamName) -> Result<bool, Failure> {
        let strangers = self.strangers().await?.iter().map(|stranger| &stranger.outline);
        let shared = self.shared.borrow();
        let running = shared.values().flatten().filter(|shared| shared.replaced.is_none());
        let mut outlines = running.map(|shared| &shared.outline).chain(strangers);
        Ok(outlines.any(|outline| outline.wake_stream.as_ref() == Some(stream)))
    }

    /// Sets the positions, after all streams.
    pub(crate) async fn finish(&self) -> Result<(), Failure> {
        if self.transfer.dry_run {
            return Ok(());
        }
        let (written, copied) = (self.written.take(), self.copied.take());
        for shared in self.shared.take().into_values().flatten() {
            let mut steps = Vec::new();
            for (stream, incarnation) in &copied {
                steps.extend(shared.last_step(stream, incarnation.as_ref(), written.contains(stream)));
            }
            let failed = written
                .iter()
                .filter(|stream| !copied.contains_key(stream) && shared.covers(stream));
            if let Err(failure) = self.conclude(&shared, steps, failed.cloned().collect()).await {
                let failure = failure.about(&format!("subscription {}", shared.id));
                if failure.is_transient() {
                    return Err(failure);
                }
                self.transfer.report.fail(&failure);
            }
        }
        Ok(())
    }

    async fn conclude(&self, shared: &Shared, mut steps: Vec<Step>, failed: Vec<StreamName>) -> Result<(), Failure> {
        let (api, round) = (self.api(&shared.id), shared.round.as_ref().expect("it is no dry run"));
        // First, because a released link gets its wake at once.
        if let Some(epoch) = shared.fence_epoch.get() {
            round.raise_fences(api, epoch).await?;
        }
        if let Some(first) = failed.first().filter(|_| shared.replaced.is_none()) {
            self.transfer.report.warn(&format!(
                "subscription {} parks any data of {} that failed, such as {first}: repeat the command, or use \
                 `holdfast subscription seek`",
                shared.id,
                counted(failed.len() as u64, "stream"),
            ));
            steps.extend(failed.into_iter().map(|stream| Step {
                stream,
                action: Action::Cancel,
                position: None,
            }));
        }
        round.apply(api, &steps).await
    }

    fn covering(&self, stream: &StreamName) -> Vec<Rc<Shared>> {
        let shared = self.shared.borrow();
        shared
            .values()
            .flatten()
            .filter(|shared| shared.covers(stream))
            .cloned()
            .collect()
    }

    async fn strangers(&self) -> Result<&Vec<Stranger>, Failure> {
        let find = async || {
            let mut ids = or_denied(api::list(self.remote, STRANGERS_MAX).await)?;
            ids.retain(|id| !self.shared.borrow().contains_key(id));
            let mut strangers = Vec::new();
            for id in ids {
                let outline = or_denied(self.api(&id).outline().await)?;
                strangers.extend(outline.map(|outline| Stranger {
                    id,
                    outline,
                    is_reported: Cell::new(false),
                }));
            }
            Ok::<_, Failure>(strangers)
        };
        self.strangers.get_or_try_init(find).await
    }

    fn warn_of_repetition(&self, id: &str, reason: &str) {
        let warning = format!("subscription {id} may deliver finished jobs again: {reason}");
        self.transfer.report.warn(&warning);
    }

    fn api<'b>(&'b self, id: &'b str) -> Api<'b> {
        Api {
            remote: self.remote,
            id,
        }
    }
}
