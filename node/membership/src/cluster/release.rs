//! Which releases may be members of one cluster: this one and the previous one.

use std::collections::BTreeMap;

use node_model::ids::NodeId;
use node_model::stream::LOG_FORMAT_MIN;

use super::extension::{HelloExtension, Start};
use crate::identity::{Hello, UniqueId};

pub(super) const RELEASE: &str = env!("CARGO_PKG_VERSION");

/// The major and minor version of the oldest release that this one talks to.
const PREVIOUS: [u64; 2] = [0, 6];

/// Why a node cannot be a member beside this one.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "node {node} runs {runs}, but {RELEASE} works only beside {0}.{1}.0 with log format {LOG_FORMAT_MIN}. Either stop all \
     nodes and start them all with {RELEASE}, or first upgrade them all to {0}.{1}.0 without `raft.log_format`",
    PREVIOUS[0],
    PREVIOUS[1]
)]
pub struct TooOld {
    node: NodeId,
    runs: String,
}

/// The versions in the health reports of members, with the start that has reported each.
pub(super) type ReportedReleases = tokio::sync::Mutex<BTreeMap<UniqueId, (Option<Start>, String)>>;

/// Checks what the hello of a peer shows.
pub(super) fn check_hello(hello: &Hello, extension: &HelloExtension) -> Result<(), TooOld> {
    if hello.formats.supported < LOG_FORMAT_MIN {
        let node = hello.member_id.node();
        let runs = format!("with log format {}", hello.formats.supported);
        return Err(TooOld { node, runs });
    }
    let named = extension.release.as_deref();
    named.map_or(Ok(()), |release| check_release(hello, release))
}

pub(super) fn check_release(hello: &Hello, release: &str) -> Result<(), TooOld> {
    // A later release decides itself whether this one is too old.
    let numbers = release.split('.').map_while(|number| number.parse::<u64>().ok());
    if numbers.ge(PREVIOUS) {
        return Ok(());
    }
    let (node, runs) = (hello.member_id.node(), release.to_owned());
    Err(TooOld { node, runs })
}
