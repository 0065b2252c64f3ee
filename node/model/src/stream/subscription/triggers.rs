//! Which data of a stream causes wakes, and so where its link starts.

use serde::{Deserialize, Serialize};

use super::extension::End;
use crate::stream::offset::Offset;

/// What causes wakes besides new appends. It is fixed when the subscription is created.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "StoredTriggers", into = "StoredTriggers")]
pub struct Triggers {
    /// Whether the data from before a link is pending.
    pub existing_data: bool,
    /// Whether the close of a stream is pending until it is acknowledged.
    pub closes: bool,
    /// Whether the link of a fork starts after the data that it shares with its source. That needs log format 12.
    pub skips_inherited: bool,
}

impl Triggers {
    /// Where the link of a stream starts that is watched from one offset on, and inherits the data below another.
    #[must_use]
    pub fn link_start(self, watched_from: Offset, inherited: Offset) -> Offset {
        let start = if self.existing_data { Offset(0) } else { watched_from };
        if self.skips_inherited {
            start.max(inherited)
        } else {
            start
        }
    }
}

/// The encoding of [`Triggers`]. A `bool` is encoded like an `Option<()>`, so `closes` can be extended.
#[derive(Serialize, Deserialize)]
struct StoredTriggers(bool, End<(), (), ()>);

impl From<Triggers> for StoredTriggers {
    fn from(triggers: Triggers) -> Self {
        let end = End::new(
            triggers.closes.then_some(()),
            triggers.skips_inherited.then_some(()),
            (),
        );
        Self(triggers.existing_data, end)
    }
}

impl From<StoredTriggers> for Triggers {
    fn from(StoredTriggers(existing_data, end): StoredTriggers) -> Self {
        let (closes, skips_inherited, ()) = end.into_fields();
        Self {
            existing_data,
            closes: closes.is_some(),
            skips_inherited,
        }
    }
}
