//! What a salvage cannot save.

use std::fmt;

use node_model::ids::GroupId;
use node_model::stream::StreamName;
use serde::Serialize;

/// Something that is or may be lost.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Loss {
    /// The group, unless it may concern any.
    pub group: Option<GroupId>,
    /// The path of the stream, if that is known.
    pub stream: Option<String>,
    /// What is lost, in words.
    pub what: String,
    /// What a rewrite does to the stream because of it.
    pub effect: Option<String>,
}

impl Loss {
    pub(super) fn anywhere(what: &str) -> Self {
        Self {
            group: None,
            stream: None,
            what: what.to_owned(),
            effect: None,
        }
    }

    pub(super) fn in_group(group: GroupId, what: &str) -> Self {
        Self {
            group: Some(group),
            ..Self::anywhere(what)
        }
    }

    pub(super) fn of_stream(group: GroupId, stream: &StreamName, what: &str) -> Self {
        Self {
            stream: Some(stream.path()),
            ..Self::in_group(group, what)
        }
    }

    pub(super) fn so(self, effect: impl Into<String>) -> Self {
        let effect = Some(effect.into());
        Self { effect, ..self }
    }
}

impl fmt::Display for Loss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (&self.stream, self.group) {
            (Some(stream), _) => write!(f, "{stream}: ")?,
            (None, Some(group)) => write!(f, "group {group}: ")?,
            (None, None) => {}
        }
        f.write_str(&self.what)?;
        self.effect.iter().try_for_each(|effect| write!(f, ", so {effect}"))
    }
}
