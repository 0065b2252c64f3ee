//! Values that the commands of all log formats carry.

use serde::{Deserialize, Serialize};

use super::{config::Config, extension::extended, row::Link, token::Secret};
use crate::stream::{name::StreamName, offset::Offset, row::StreamRow};

/// [`Action::Create`](super::Action::Create).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CreateSubscription {
    /// The configuration.
    pub config: Config,
    /// The explicit streams, in any order.
    pub streams: Vec<StreamName>,
    /// The beginning of the callback URL.
    pub base_url: String,
    /// A new secret. A retry of the same command is recognized by it, and has the outcome `Created` again.
    pub secret: Secret,
}

/// The new cursor of a stream.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ack {
    /// The stream.
    pub stream: StreamName,
    /// Where the next read starts.
    pub offset: Offset,
    /// The stream, read linearizably after the request arrived; `None` if it is missing.
    pub current: Option<StreamTail>,
}

/// What subscriptions need to know of a stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct StreamTail {
    /// Its incarnation.
    pub incarnation: u64,
    /// Its tail.
    pub tail: Offset,
}

impl StreamTail {
    /// That of a row; `None` for a tombstone. A stream counts until its expiry is applied: no clock may drop a link.
    #[must_use]
    pub fn of(row: &StreamRow) -> Option<Self> {
        (!row.is_tombstone).then_some(Self {
            incarnation: row.incarnation,
            tail: row.tail,
        })
    }
}

/// A fact about one incarnation of a stream. It stays true however late it arrives.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Observation {
    /// The stream.
    pub stream: StreamName,
    /// The incarnation.
    pub incarnation: u64,
    /// It has reached this tail; `None`: it is deleted.
    #[serde(skip)]
    pub tail: Option<Offset>,
    /// Whether it is closed at that tail. Only subscriptions that are woken by closes are told.
    #[serde(skip)]
    pub is_closed: bool,
    /// The end of the data that it inherits. Only the backfill of a subscription that skips such data is told.
    #[serde(skip)]
    pub inherited: Option<Offset>,
}

extended!(Observation, tail, is_closed, inherited);

impl Observation {
    /// What a linearizable read of a link's stream has found. The read must begin after the link was read.
    #[must_use]
    pub fn of(link: &Link, current: Option<StreamTail>) -> Self {
        Self {
            stream: link.stream.clone(),
            incarnation: current.map_or(link.incarnation, |current| current.incarnation),
            tail: current.map(|current| current.tail),
            is_closed: false,
            inherited: None,
        }
    }
}
