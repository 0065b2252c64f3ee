//! The crates of which `node` consists.

/// Their directories, lowest first. Each may depend only on those before it.
pub const LAYERS: &[&str] = &[
    "node/model",
    "node/policy",
    "node/membership",
    "node/raftstore",
    "node/dataplane",
    "node/subscriptions",
    "node/coldstorage",
    "node/controlplane",
    "node/api",
];

/// The names of their packages, and `node`.
pub fn packages() -> impl Iterator<Item = String> {
    LAYERS.iter().chain(&["node"]).map(|layer| layer.replace('/', "-"))
}
