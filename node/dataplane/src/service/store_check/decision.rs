//! Decisions from the responses of members: whether this node uses the cluster's object store, and whether a new node does. Pure.
//!
//! Members that are down have no say. Of the others, those with the highest [`Standing`] decide, by majority.

use std::collections::BTreeMap;

use node_membership::cluster::{DeclaredStore, JoinRequest, roster::list};
use node_model::ids::NodeId;
use serde::{Deserialize, Serialize};

/// How sure a node can be that its store is the cluster's.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Standing {
    /// It has no object of the cluster.
    #[default]
    Empty,
    /// It has objects of the cluster, as a copy would, too.
    HoldsCluster,
    /// It is verified.
    Verified,
}

/// The result of a member's search for a mark.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Search {
    /// It cannot tell: its store is unreachable, or it has just started.
    #[default]
    Unknown,
    /// It has no S3 bucket.
    NoStore,
    Found,
    Missing,
}

/// The response of a member. JSON, so that fields can be added.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Response {
    pub(super) search: Search,
    pub(super) standing: Standing,
    /// Whether its replicas refer to objects.
    pub(super) has_objects: bool,
    /// Whether its directory has yet to claim the store; see `custody`.
    pub(super) lacks_claim: bool,
}

impl Response {
    pub(super) fn can_tell(&self) -> bool {
        self.search != Search::Unknown
    }
}

/// The responses of the running members that may hold replicas, this node included.
pub(super) struct Poll(pub(super) BTreeMap<NodeId, Response>);

/// Whether a node may change the objects of its cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum StoreState {
    /// It has no S3 bucket.
    None,
    /// It may.
    Verified,
    /// That cannot be decided yet, for this reason.
    Pending(String),
    /// The members that the text names have verified another store.
    Wrong(String),
    /// They use another store, but none is verified.
    Disputed(String),
    /// The cluster has objects, but in no store that a running member uses.
    Empty,
    /// Its data directory is a copy, as the text explains.
    Copy(String),
}

impl StoreState {
    /// Why the node is certainly misconfigured, as the predicate of a sentence.
    pub fn fault(&self) -> Option<String> {
        let fault = match self {
            Self::Wrong(nodes) | Self::Disputed(nodes) => format!("uses another object store than {nodes}"),
            Self::Empty => "refers to objects, but its S3 bucket has no objects of this cluster".to_owned(),
            Self::Copy(reason) => return Some(format!("must not change objects, because {reason}")),
            Self::None | Self::Verified | Self::Pending(_) => return None,
        };
        Some(format!("{fault}; correct `s3.bucket`, `s3.prefix` or `s3.endpoint`"))
    }
}

/// Why a node may not join, or not yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Unfit {
    Rejected(String),
    Undecided(&'static str),
}

/// "node 1" or "nodes 1, 2".
pub fn named(nodes: &[NodeId]) -> String {
    format!("node{} {}", if nodes.len() == 1 { "" } else { "s" }, list(nodes))
}

impl Poll {
    fn nodes(&self, holds: impl Fn(&Response) -> bool) -> Vec<NodeId> {
        let matching = self.0.iter().filter(|(_, response)| holds(response));
        matching.map(|(node, _)| *node).collect()
    }

    /// The highest standing of the members that have searched.
    pub(super) fn standing(&self) -> Standing {
        let has_searched = |it: &&Response| matches!(it.search, Search::Found | Search::Missing);
        let standings = self.0.values().filter(has_searched).map(|it| it.standing);
        standings.max().unwrap_or_default()
    }

    /// The members of the highest standing that miss the mark, unless more of them have found it.
    fn dissenters(&self) -> Option<String> {
        let with = |search| self.nodes(|it| it.search == search && it.standing == self.standing());
        let missing = with(Search::Missing);
        (!missing.is_empty() && missing.len() >= with(Search::Found).len()).then(|| named(&missing))
    }

    /// The state of this node, whose mark was searched for. With [`Standing::Empty`], `Verified` means that it may claim its store.
    ///
    /// `has_quorum`: the members that could tell are a quorum of some group. `awaited`: a member that has just become unreachable, and
    /// is not known to have a store.
    pub(super) fn own_state(&self, has_quorum: bool, awaited: Option<NodeId>) -> StoreState {
        let standing = self.standing();
        let pending = |nodes: Vec<NodeId>, reason: &str| {
            (!nodes.is_empty()).then(|| StoreState::Pending(format!("{reason} {}", named(&nodes))))
        };
        if standing == Standing::Empty && self.0.values().any(|it| it.has_objects) {
            return StoreState::Empty;
        }
        if let Some(nodes) = self.dissenters() {
            return match standing {
                Standing::Verified => StoreState::Wrong(nodes),
                Standing::Empty | Standing::HoldsCluster => StoreState::Disputed(nodes),
            };
        }
        if standing < Standing::Verified && !has_quorum {
            return StoreState::Pending("too few members have responded".into());
        }
        if standing > Standing::Empty {
            return StoreState::Verified;
        }
        // The first use of a store, as when a rolling restart adds one: a running member without it could not read the objects.
        let mut unknown = self.nodes(|it| it.search == Search::Unknown);
        unknown.extend(awaited);
        pending(
            self.nodes(|it| it.search == Search::NoStore),
            "no S3 bucket is configured on",
        )
        .or_else(|| pending(unknown, "waiting for the confirmation of"))
        .unwrap_or(StoreState::Verified)
    }

    /// Whether the node may join whose mark was searched for.
    pub(super) fn admits(&self, request: &JoinRequest) -> Result<(), Unfit> {
        let rejected = |reason: &str| Err(Unfit::Rejected(reason.to_owned()));
        if !self.0.values().any(|it| it.standing == Standing::Verified) {
            let is_unused = |it: &Response| it.standing == Standing::Empty && !it.has_objects;
            let has_no_store = self.0.values().any(|it| it.search == Search::NoStore) && self.0.values().all(is_unused);
            let undecided = Unfit::Undecided("no member has verified the object store of the cluster");
            return has_no_store.then_some(()).ok_or(undecided);
        }
        match (request.store, request.mark) {
            (DeclaredStore::None, _) => rejected("the cluster uses an S3 bucket, but its `cold.backend` is not \"s3\""),
            (_, None | Some((_, false))) => Err(Unfit::Undecided("it has not reached its object store")),
            _ if self.standing() < Standing::Verified => Err(Unfit::Undecided("the object store is unreachable")),
            _ => match self.dissenters() {
                Some(nodes) => rejected(&format!(
                    "it uses another object store than {nodes} (see `s3.bucket`, `s3.prefix` and `s3.endpoint`)"
                )),
                None => Ok(()),
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use node_membership::cluster::roster::JoiningNode;
    use node_membership::identity::{Mark, Profile, UniqueId};

    /// One word for each node from 1: `+` found, `-` missing, `?` unknown, `0` no store; then `V` verified, `H` holds the cluster, `o` has
    /// objects.
    fn poll(words: &str) -> Poll {
        let response = |word: &str| Response {
            search: match &word[..1] {
                "+" => Search::Found,
                "-" => Search::Missing,
                "0" => Search::NoStore,
                _ => Search::Unknown,
            },
            standing: match word {
                _ if word.contains('V') => Standing::Verified,
                _ if word.contains('H') => Standing::HoldsCluster,
                _ => Standing::Empty,
            },
            has_objects: word.contains('o'),
            lacks_claim: false,
        };
        Poll((1..).map(NodeId).zip(words.split(' ').map(response)).collect())
    }

    #[test]
    fn the_members_of_the_highest_standing_decide() {
        let table = [
            // The responses, node 1 being this one; whether they are a quorum; part of the state.
            ("+", true, "Verified"),
            ("+o", true, "Empty"),
            ("+Ho", true, "Verified"),
            ("+ + +", true, "Verified"),
            ("+ + -", true, "Verified"),
            ("+ - -", true, "Disputed(\"nodes 2, 3\")"),
            ("+ -", true, "Disputed(\"node 2\")"),
            ("+ + 0", true, "no S3 bucket is configured on node 3"),
            ("+ + ?", true, "confirmation of node 3"),
            ("+ + +o", true, "Empty"),
            ("+H - -", true, "Verified"),
            ("+H 0 +H", true, "Verified"),
            ("+H", false, "too few members"),
            ("+H -H", true, "Disputed"),
            ("+H +H -H", true, "Verified"),
            ("+H +H -V", true, "Wrong(\"node 3\")"),
            ("+ +V", false, "Verified"),
            ("+o -V -V", true, "Wrong"),
            ("+V", false, "Verified"),
            ("+V -H -H", true, "Verified"),
            ("+V ?V 0", false, "Verified"),
            ("+V -V -V", true, "Wrong"),
        ];
        for (responses, has_quorum, expected) in table {
            let state = format!("{:?}", poll(responses).own_state(has_quorum, None));
            assert!(state.contains(expected), "{responses}: {state}");
        }
        let awaiting = |responses| poll(responses).own_state(true, Some(NodeId(3)));
        assert!(matches!(awaiting("+ +"), StoreState::Pending(_)));
        assert_eq!(awaiting("+H +H"), StoreState::Verified);
    }

    #[test]
    fn a_node_joins_only_with_the_verified_store() {
        use DeclaredStore as D;
        let table = [
            // The responses; its store; whether its mark is put; part of the result.
            ("+V +V", D::OtherName, Some(true), "Ok"),
            ("+V -H -H", D::Bucket, Some(true), "Ok"),
            (
                "-V -V +H",
                D::Bucket,
                Some(true),
                "another object store than nodes 1, 2",
            ),
            ("?V ?V", D::None, Some(false), "cold.backend"),
            ("?V ?V", D::Bucket, Some(false), "Undecided"),
            ("?V +H", D::Bucket, Some(true), "Undecided"),
            ("+H +H", D::Bucket, Some(true), "Undecided"),
            ("? ?", D::None, Some(false), "Undecided"),
            ("0 0", D::None, Some(false), "Ok"),
            ("0 +", D::Bucket, Some(true), "Ok"),
            ("0 ?H", D::None, Some(false), "Undecided"),
        ];
        for (responses, store, is_marked, expected) in table {
            let data = UniqueId(9);
            let request = JoinRequest {
                joining_node: JoiningNode {
                    data,
                    address: String::new(),
                    replaces: None,
                    profile: Profile::default(),
                },
                conflict: None,
                store,
                mark: is_marked.map(|is_marked| (Mark { data, start: 1 }, is_marked)),
            };
            let result = format!("{:?}", poll(responses).admits(&request));
            assert!(result.contains(expected), "{responses}, {store:?}: {result}");
        }
    }
}
