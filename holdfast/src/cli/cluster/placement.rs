//! Placement in the output of `holdfast cluster`, and the argument of `holdfast cluster set`.

use std::str::FromStr;

use node::admin_api::{MoveReport, NodeReport, NodeRole, PlacementReport, Role};

use super::{printable, size, table};

/// A setting of the whole cluster, as `NAME=VALUE`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Setting {
    /// The number of voters of each group. The server checks its range.
    Voters(usize),
}

/// Why an argument is not a [`Setting`].
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum SettingError {
    #[error("expected voters=N, such as voters=5")]
    Unknown,
    #[error("the number of groups is fixed when a cluster is bootstrapped; only voters=N can be set")]
    Groups,
}

impl FromStr for Setting {
    type Err = SettingError;

    fn from_str(text: &str) -> Result<Self, SettingError> {
        match text.split_once('=') {
            Some(("voters", count)) => count.parse().map(Self::Voters).map_err(|_| SettingError::Unknown),
            Some(("groups", _)) => Err(SettingError::Groups),
            _ => Err(SettingError::Unknown),
        }
    }
}

/// The lines of `holdfast cluster status` about placement.
pub(super) fn describe(placement: &PlacementReport, nodes: &[NodeReport]) -> Vec<String> {
    let mut lines = Vec::new();
    if placement.placed {
        let state = match placement.moves[..] {
            [] if placement.balanced => "settled",
            [] => "not settled",
            _ => "rebalancing",
        };
        let spread = spread(nodes);
        lines.push(format!("placement   voters={}   {spread}   {state}", placement.voters));
    }
    lines.extend(table(placement.moves.iter().map(move_cells).collect()));
    let unsatisfied = placement.unsatisfied.iter();
    lines.extend(unsatisfied.map(|text| format!("unsatisfied: {}", printable(text))));
    lines
}

/// The fewest and the most replicas of an active storage node.
fn spread(nodes: &[NodeReport]) -> String {
    let is_storage = |node: &NodeReport| node.kind.as_ref().is_some_and(|kind| *kind == NodeRole::Storage);
    let active = nodes
        .iter()
        .filter(|node| node.role == Role::Active && is_storage(node));
    let replicas = active.map(|node| node.replicas);
    let least = replicas.clone().min().unwrap_or_default();
    match replicas.max().unwrap_or_default() {
        most if most == least => format!("replicas per node {most}"),
        most => format!("replicas per node {least} to {most}"),
    }
}

fn move_cells(step: &MoveReport) -> Vec<String> {
    let from = step.from.map(|node| format!("from node {node}"));
    let to = step.to.map(|node| format!("to node {node}"));
    let action = match (&from, &to) {
        (None, _) => "adding",
        (_, None) => "removing",
        _ => "moving",
    };
    let nodes: Vec<String> = from.into_iter().chain(to).collect();
    let nodes = format!("{} ({})", nodes.join(" "), step.reason);
    let mut cells = vec![format!("{action} group {}", step.group), nodes];
    if step.to.is_some() {
        cells.push(match step.bytes_remaining.zip(step.bytes) {
            Some((remaining, bytes)) => format!("{} of {} remaining", size(remaining), size(bytes)),
            None => "progress unknown".to_owned(),
        });
    }
    cells
}

/// The moves in progress in one line. `None`: the groups are not placed.
pub(super) fn progress(placement: &PlacementReport) -> Option<String> {
    let moves = placement.moves.iter().map(|step| move_cells(step).join(" "));
    let line = moves.reduce(|line, next| format!("{line}; {next}"));
    line.or_else(|| placement.placed.then(|| "no replica is moving".to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_number_of_voters_can_be_set() {
        assert_eq!("voters=5".parse(), Ok(Setting::Voters(5)));
        assert_eq!("groups=8".parse::<Setting>(), Err(SettingError::Groups));
        for text in ["", "5", "voters", "voters=", "voters=-1", "voters=five", "zone=a"] {
            assert_eq!(text.parse::<Setting>(), Err(SettingError::Unknown), "{text}");
        }
    }
}
