//! Membership of a node in its cluster, and the bootstrap of new clusters.
//!
//! A data directory has a random id, generated when it is first used. A cluster is created once, by the bootstrap node
//! that the configuration names, and only when all other nodes have answered and none belongs to a cluster. Its
//! [record](crate::identity::BootstrapRecord) names each member with the id of its data directory, and every member
//! stores it. So a node that comes back with an empty disk is recognised, by itself as well: it does not know any
//! more what it voted for and acknowledged, and must not vote again. It waits until an operator lets the new directory
//! take the old one's place. A node that the cluster doesn't know is added when it asks.
//!
//! | file | contents |
//! |---|---|
//! | `membership`, `peer_policy` | the membership of the running node: its identity; its side of handshakes |
//! | `identity_file`, `text_file`, `marker_file` | the file `identity` in the data directory; the form of such files; empty ones |
//! | `revocations_file` | this node's copy of the revoked access tokens |
//! | `starts` | tells a data directory from an older copy of it |
//! | `location`, `relocation` | the same where no peer can; its claims of the object store |
//! | `protection` | keeps protected data from being served without access rules |
//! | `plain_peers` | peers that do not authenticate, while a cluster adds its secret |
//! | `handshake_result` | the rules by which a node accepts or rejects another one; pure |
//! | `extension` | what a handshake carries besides the hello |
//! | `exclusion`, `rejection` | stops a node that can no longer be a member; the errors of such nodes |
//! | `startup` | whether a directory is opened, quarantined, bootstraps or joins a cluster; pure |
//! | `join` | takes these steps, searches for running members, and follows those that have moved |
//! | `discovery` | finds nodes outside the routes through DNS, before a bootstrap |
//! | `roster` | the nodes that the cluster wants, and operations that change them; pure |
//! | `layout` | the first placement of a new cluster; pure |
//! | `profiles` | zones and roles of the members, and the first roster |
//! | `admission`, `join_requests` | what a node makes of the roster, and of nodes that ask to join; their state |
//! | `recovery` | the identities of the directories of a forced recovery |
//! | `small_files` | `identity` and `starts` for a recovery, which finds them damaged |
//! | `lost_files` | the same for a member, which turns to its peers |
//! | `carried_file` | what a restore or a forced recovery must not roll back |
//! | `member_settings` | the settings of all members, for decisions that destroy data |
//! | `quarantine` | quarantine of corrupt data, after which the node is rebuilt from its peers |
//! | `witnesses` | nodes that show that the cluster exists |
//! | `object_stores` | what nodes say of their object stores in the handshake |
//! | `promises` | the election timeouts of the members, which limit the lease |
//! | `release`, `release_check` | which releases may be members beside this one, and which the others run |
//! | `stored` | the directories of earlier releases |
//! | `log_format` | negotiation of the format of commands in the log |
//! | `settings`, `shared_settings` | the node's settings; comparison of those that all members should share |

mod admission;
mod carried_file;
mod discovery;
mod exclusion;
mod extension;
mod handshake_result;
mod identity_file;
mod join;
mod join_requests;
mod layout;
mod location;
mod log_format;
mod lost_files;
mod marker_file;
mod member_settings;
mod membership;
mod object_stores;
mod peer_policy;
mod plain_peers;
mod profiles;
mod promises;
pub mod protection;
pub mod quarantine;
mod recovery;
mod rejection;
mod release;
mod release_check;
mod relocation;
mod revocations_file;
pub mod roster;
mod settings;
mod shared_settings;
mod small_files;
mod starts;
mod startup;
mod stored;
#[cfg(test)]
mod tests;
mod text_file;
mod witnesses;

pub use carried_file::Carried;
pub use identity_file::{IdentityError, Mismatch, NAME as IDENTITY, NEW_JOURNAL, PendingRecovery};
pub use join::{BootstrapError, GroupBootstrap, GroupError, Joined};
pub use join_requests::JoinRequest;
pub use membership::{ClusterMembership, MembershipStatus};
pub use object_stores::DeclaredStore;
pub use recovery::FormerMember;
pub use rejection::{Excluded, Rejection, not_admitted};
pub use revocations_file::revocations_in;
pub use settings::MembershipSettings;
pub use shared_settings::SharedSettings;
pub use small_files::{InferredIdentity, SmallFiles};
