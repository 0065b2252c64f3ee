//! Subscriptions in a transfer: finished jobs stay finished, and unfinished ones run.
//!
//! A worker writes its result before it acknowledges. So positions are read before the streams, and take effect after
//! them: no job is acknowledged without its result, and none runs before the streams that it needs have arrived.
//!
//! | file | holds |
//! |---|---|
//! | `reader`, `writer` | the source; the destination |
//! | `definition` | creating a paused subscription |
//! | `api`, `links` | reading a subscription; changing its positions |

mod api;
mod definition;
mod links;
mod reader;
mod writer;

use node_model::stream::{Offset, StreamName, copy::fingerprint, subscription::BATCH_MAX};
use serde::{Deserialize, Serialize};

use crate::{Selection, Transfer};
use definition::Definition;

pub(crate) use reader::{Scope, SubscriptionReader};
pub(crate) use writer::SubscriptionWriter;

const EXPLICIT: &str = "explicit";

/// A part of a subscription. Its JSON is part of the archive format.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SubscriptionItem {
    /// Its settings. Only a transfer of all streams has them.
    Definition(Definition),
    /// One page of its positions.
    Positions {
        /// The subscription.
        id: String,
        /// At most [`BATCH_MAX`].
        streams: Vec<Position>,
        /// `None` if the source does not report them.
        #[serde(default)]
        fences: Option<Fences>,
    },
}

/// The fences of the source. Copied streams may have them as their `Stream-Seq`, so new wakes need higher ones.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Fences {
    /// Tells the subscription from others with its id.
    created_at: String,
    fence_epoch: u32,
}

/// How far a subscription has processed a stream.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Position {
    path: String,
    link_type: String,
    acked_offset: String,
    /// Other servers and archives of version 1 have neither this nor the next field.
    #[serde(default)]
    incarnation: Option<String>,
    #[serde(default)]
    close_acked: Option<bool>,
}

impl Position {
    /// A position in whichever incarnation the source provides.
    pub(crate) fn new(path: String, is_explicit: bool, acked: Offset, is_close_acked: bool) -> Self {
        Self {
            path,
            link_type: if is_explicit { EXPLICIT } else { "glob" }.to_owned(),
            acked_offset: acked.to_string(),
            incarnation: None,
            close_acked: Some(is_close_acked),
        }
    }

    fn acked(&self) -> Option<u64> {
        node_model::stream::byte_offset(&self.acked_offset)
    }

    fn stream(&self) -> Option<StreamName> {
        StreamName::flat(&self.path).ok()
    }
}

impl SubscriptionItem {
    /// The items for these positions.
    pub(crate) fn pages(id: &str, positions: &[Position], fences: Option<&Fences>) -> Vec<Self> {
        let page = |streams: &[Position]| Self::Positions {
            id: id.to_owned(),
            streams: streams.to_vec(),
            fences: fences.cloned(),
        };
        positions.chunks(BATCH_MAX).map(page).collect()
    }

    /// The id of its subscription.
    pub fn id(&self) -> &str {
        match self {
            Self::Definition(Definition { id, .. }) | Self::Positions { id, .. } => id,
        }
    }

    /// Tells the subscription from others with its id.
    pub(crate) fn created_at(&self) -> Option<&str> {
        match self {
            Self::Definition(definition) => definition.created_at.as_deref(),
            Self::Positions { fences, .. } => Some(&fences.as_ref()?.created_at),
        }
    }

    /// The fingerprint of its settings, under no stream; or the acknowledged offset of each of its streams.
    pub(crate) fn parts(&self) -> Vec<(Option<StreamName>, u64)> {
        let part = |position: &Position| Some((Some(position.stream()?), position.acked()?));
        match self {
            Self::Definition(definition) => vec![(None, fingerprint(&definition.settings))],
            Self::Positions { streams, .. } => streams.iter().filter_map(part).collect(),
        }
    }

    /// The item as the destination of a transfer gets it: with the selected streams, under their new names.
    pub(crate) fn selected(self, transfer: &Transfer) -> Self {
        let Transfer { selection, renamed, .. } = transfer;
        let (id, streams, fences) = match self {
            _ if *selection == Selection::All => return self,
            Self::Definition(definition) => (definition.id.clone(), definition.initial_positions(), None),
            Self::Positions { id, streams, fences } => (id, streams, fences),
        };
        let rename = |position: Position| {
            let name = position.stream().filter(|name| selection.contains(name))?;
            let path = selection.map(&name, renamed).ok()?.path();
            Some(Position { path, ..position })
        };
        let streams = streams.into_iter().filter_map(rename).collect();
        Self::Positions { id, streams, fences }
    }
}
