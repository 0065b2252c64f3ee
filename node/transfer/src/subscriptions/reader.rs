//! The subscriptions of a server that is the source of a transfer.

use std::collections::VecDeque;

use serde::Deserialize;

use super::{
    Definition, Fences, SubscriptionItem,
    api::{self, Api, is_denied, is_unsupported},
};
use crate::{Failure, Remote, Selection, Transfer};

/// The subscriptions that a transfer reads.
pub(crate) enum Scope {
    /// The positions of all; and their definitions, if all streams are selected.
    All,
    /// The positions of those with these ids.
    Positions(Vec<String>),
}

impl Scope {
    /// Without `--subscriptions`, only those matter that would deliver the copied data at the destination.
    pub(crate) async fn of_copy(destination: &Remote, transfer: &Transfer) -> Result<Self, Failure> {
        if transfer.subscriptions {
            return Ok(Self::All);
        }
        api::or_denied(api::list(destination, usize::MAX).await).map(Self::Positions)
    }
}

pub(crate) struct SubscriptionReader<'a> {
    remote: &'a Remote,
    transfer: &'a Transfer,
    has_definitions: bool,
    /// Those that are still to be read; `None` before they are listed.
    ids: Option<VecDeque<String>>,
    items: VecDeque<SubscriptionItem>,
}

impl<'a> SubscriptionReader<'a> {
    pub(crate) fn new(remote: &'a Remote, transfer: &'a Transfer, scope: Scope) -> Self {
        let ids = match scope {
            Scope::All => None,
            Scope::Positions(ids) => Some(ids.into()),
        };
        let has_definitions = ids.is_none() && transfer.selection == Selection::All;
        Self {
            remote,
            transfer,
            has_definitions,
            ids,
            items: VecDeque::new(),
        }
    }

    /// The caller reads all items before it lists the streams.
    pub(crate) async fn next(&mut self) -> Result<Option<SubscriptionItem>, Failure> {
        if self.ids.is_none() {
            self.ids = Some(self.if_permitted(api::list(self.remote, usize::MAX).await)?.into());
        }
        while self.items.is_empty()
            && let Some(id) = self.ids.as_mut().and_then(VecDeque::pop_front)
        {
            let api = Api {
                remote: self.remote,
                id: &id,
            };
            let Some(described) = self.if_permitted(api.describe(&self.transfer.selection).await)? else {
                continue;
            };
            if self.has_definitions {
                self.items
                    .push_back(SubscriptionItem::Definition(Definition::of(&id, &described)));
            }
            let fences = Fences::deserialize(&described.fields).ok();
            self.items
                .extend(SubscriptionItem::pages(&id, &described.positions, fences.as_ref()));
        }
        Ok(self.items.pop_front())
    }

    /// Read access suffices for a transfer, unless the user has asked for the subscriptions.
    fn if_permitted<T: Default>(&self, result: Result<T, Failure>) -> Result<T, Failure> {
        match result {
            Err(failure) if !self.transfer.subscriptions && is_denied(&failure) => {
                let why = "reading them takes the permissions `metrics` and `subscribe` at the source";
                self.transfer.report.omit("subscriptions", why);
                Ok(T::default())
            }
            Err(failure) if !self.transfer.subscriptions && is_unsupported(&failure) => Ok(T::default()),
            result => result,
        }
    }
}
