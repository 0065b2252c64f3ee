//! The format of `rows.toml` and `scenarios.toml`.

use std::collections::BTreeMap;

use serde::Deserialize;

use super::hooks::Hook;

/// A row, a named scenario, or an optional part of either. Its values are [templates](super::template). Times are milliseconds.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Row {
    /// The description of a row.
    pub(super) about: String,
    /// In how many of 100 runs it is drawn, of those that have what it needs and nothing that it excludes.
    pub(super) share: u32,
    /// Whether every scenario draws it, and not only the swarm.
    pub(super) is_variation: bool,
    /// Whether this scenario draws all rows.
    pub(super) draws_all: bool,
    /// Earlier rows without which it would have no effect. A scenario pins them.
    pub(super) needs: Vec<String>,
    /// Rows that it cannot be combined with, separated by commas, and the reason.
    pub(super) excludes: BTreeMap<String, String>,
    /// A scenario whose pins this scenario has, too.
    pub(super) extends: Option<String>,
    /// Parts of which exactly one applies.
    pub(super) one_of: Vec<Row>,
    /// Parts that apply independently, each with its share.
    pub(super) maybe: Vec<Row>,
    /// `key = value`: a setting of the nodes, or a key of the [parameters](crate::parameters). `nodes` counts only the storage nodes.
    pub(super) set: Vec<String>,
    /// [Clients](crate::client_group). Several kinds can share a pace, which is optional: `2 appenders + 1 readers every 1..9ms`.
    pub(super) clients: Vec<String>,
    /// Faults that are injected and healed at a pace that the seed draws, at least once.
    pub(super) faults: Vec<String>,
    /// Faults that are injected and healed at a given pace: `HEALTHY FAULTY [DELAY]: fault, other fault`.
    pub(super) cycles: Vec<String>,
    /// Steps that repeat in this order: `PAUSE: fault, other fault`.
    pub(super) repeat: Vec<String>,
    /// Steps that happen once, in this order: `PAUSE: fault; PAUSE: next fault`.
    pub(super) once: Vec<String>,
    /// Procedures, which are shuffled with those of the other rows. A semicolon keeps two in their order.
    pub(super) procedures: Vec<String>,
    /// What only code can express.
    pub(super) hooks: Vec<Hook>,
}
