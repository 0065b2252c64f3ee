//! The rules by which a node accepts or rejects another one in a handshake. Pure; the order of the rules matters.

use node_model::ids::NodeId;

use crate::identity::{BootstrapRecord, Hello};

/// What a node concludes from another node's hello.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum HandshakeResult {
    /// A member of the same cluster, even if it does not know that yet.
    Accepted,
    /// It belongs to a cluster that has this node, with this data directory, among its members.
    Join(BootstrapRecord),
    /// Neither belongs to a cluster yet, and they may bootstrap one together.
    NotBootstrapped,
    /// No connection to this node; the text says why.
    Rejected(String),
    /// The other's cluster exists, and this node is no member yet; the text says what that takes.
    NotAdmitted(String),
}

/// Evaluates the hello of another node.
pub(super) fn evaluate(mine: &Hello, theirs: &Hello) -> HandshakeResult {
    use HandshakeResult::{Accepted, Join, NotAdmitted, NotBootstrapped, Rejected};
    let (me, it) = (mine.member_id.node(), theirs.member_id.node());
    if theirs.cluster_name != mine.cluster_name {
        return Rejected(format!(
            "node {it} at {} belongs to cluster `{}`, but node {me} belongs to `{}`; `cluster.name` must be the \
             same on all nodes",
            theirs.advertise, theirs.cluster_name, mine.cluster_name
        ));
    }
    // A node that is yet to join takes over the number.
    if theirs.groups != mine.groups && mine.bootstrap.is_some() == theirs.bootstrap.is_some() {
        return Rejected(format!(
            "node {it} at {} is configured for {} groups, but node {me} for {}; `cluster.groups` must be the same on all nodes",
            theirs.advertise, theirs.groups, mine.groups
        ));
    }
    match (&mine.bootstrap, &theirs.bootstrap) {
        (Some(ours), Some(other)) if ours.cluster != other.cluster => Rejected(format!(
            "node {it} at {} belongs to cluster {}, but node {me} belongs to cluster {}: two clusters have the name `{}`",
            theirs.advertise, other.cluster, ours.cluster, mine.cluster_name
        )),
        (Some(_), _) | (None, None) if it == me => Rejected(format!(
            "the nodes at {} and {} both have node id {me}; `server.node_id` must be unique",
            mine.advertise, theirs.advertise
        )),
        (Some(ours), _) if ours.member_with(theirs.data) == Some(theirs.member_id) => Accepted,
        // It may know of changes that this node has missed.
        (Some(_), Some(known)) if has(known, theirs) && has(known, mine) => Accepted,
        (Some(ours), _) => Rejected(match ours.member_of(it) {
            Some(_) => other_directory(it, ours),
            None => format!(
                "node {it} at {} is not a member of cluster {}",
                theirs.advertise, ours.cluster
            ),
        }),
        (None, Some(theirs)) if theirs.member_with(mine.data).is_some() => Join(theirs.clone()),
        (None, Some(theirs)) => NotAdmitted(match theirs.member_of(me) {
            Some(_) => other_directory(me, theirs),
            None => format!("node {me} has requested to join cluster {}", theirs.cluster),
        }),
        (None, None) if theirs.bootstrap_node_id != mine.bootstrap_node_id => Rejected(format!(
            "node {it} at {} expects node {} to bootstrap the cluster, but node {me} expects node {}; \
             `cluster.bootstrap_node_id` must be the same on all nodes",
            theirs.advertise, theirs.bootstrap_node_id, mine.bootstrap_node_id
        )),
        (None, None) => NotBootstrapped,
    }
}

/// Whether a record lists a node under its id.
fn has(record: &BootstrapRecord, node: &Hello) -> bool {
    record.member_with(node.data) == Some(node.member_id)
}

/// The node has the number of a member of `cluster`, but another data directory.
fn other_directory(node: NodeId, cluster: &BootstrapRecord) -> String {
    format!(
        "node {node} is already a member of cluster {} with another data directory, and the current one lacks its votes and \
         acknowledged writes. Start the node with its previous directory or, if that is lost, run `holdfast cluster replace {node}` \
         against another member",
        cluster.cluster
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::identity::{Member, UniqueId};
    use node_model::ids::MemberId;

    fn cluster(cluster: u128, members: &[(u64, u128)]) -> Option<BootstrapRecord> {
        let member = |data| Member {
            address: "x:1".into(),
            data: UniqueId(data),
        };
        let members = members
            .iter()
            .map(|(id, data)| (MemberId(*id), member(*data)))
            .collect();
        Some(BootstrapRecord {
            cluster: UniqueId(cluster),
            members,
        })
    }

    fn text_of(result: &HandshakeResult) -> &str {
        match result {
            HandshakeResult::Accepted => "accepted",
            HandshakeResult::Join(_) => "join",
            HandshakeResult::NotBootstrapped => "not bootstrapped",
            HandshakeResult::Rejected(why) | HandshakeResult::NotAdmitted(why) => why,
        }
    }

    #[test]
    fn each_rule_accepts_or_rejects_a_hello() {
        let ours = || cluster(7, &[(1, 11), (2, 22)]);
        let me = Hello::of_new_node(1, 11);
        let it = Hello::of_new_node(2, 22);
        let with_record = |hello: &Hello, bootstrap| Hello {
            bootstrap,
            ..hello.clone()
        };
        let member = || with_record(&me, ours());
        let other_member = || with_record(&it, ours());
        let table = [
            // this node, the other one, part of the result
            (me.clone(), it.clone(), "not bootstrapped"),
            (
                me.clone(),
                Hello {
                    cluster_name: "test".into(),
                    ..it.clone()
                },
                "belongs to cluster `test`",
            ),
            (
                me.clone(),
                Hello {
                    groups: 8,
                    ..it.clone()
                },
                "configured for 8 groups",
            ),
            (
                me.clone(),
                Hello {
                    bootstrap_node_id: NodeId(2),
                    ..it.clone()
                },
                "expects node 2 to bootstrap",
            ),
            (me.clone(), Hello::of_new_node(1, 22), "both have node id 1"),
            (me.clone(), other_member(), "join"),
            (Hello::of_new_node(1, 12), other_member(), "already a member of cluster"),
            (
                Hello::of_new_node(3, 33),
                other_member(),
                "node 3 has requested to join",
            ),
            // It takes over the number of groups.
            (
                Hello {
                    groups: 9,
                    ..me.clone()
                },
                other_member(),
                "join",
            ),
            (member(), it.clone(), "accepted"),
            (member(), Hello::of_new_node(2, 23), "already a member of cluster"),
            (member(), Hello::of_new_node(3, 33), "not a member"),
            (member(), Hello::of_new_node(1, 12), "both have node id 1"),
            (member(), other_member(), "accepted"),
            (
                member(),
                with_record(&Hello::of_new_node(2, 23), ours()),
                "already a member of cluster",
            ),
            (
                member(),
                with_record(&it, cluster(8, &[(1, 11), (2, 22)])),
                "two clusters",
            ),
            // For members, the bootstrap node does not matter any more.
            (
                member(),
                Hello {
                    bootstrap_node_id: NodeId(2),
                    ..other_member()
                },
                "accepted",
            ),
        ];
        for (mine, theirs, expected) in table {
            let result = evaluate(&mine, &theirs);
            assert!(
                text_of(&result).contains(expected),
                "{mine:?}\nmeets {theirs:?}\ngives {result:?}"
            );
        }
    }

    /// Node 3 was replaced while node 2 was off.
    #[test]
    fn a_node_that_missed_changes_accepts_members_that_know_it() {
        let new_id = 1 << 32 | 3;
        let old = cluster(7, &[(1, 11), (2, 22), (3, 33)]);
        let new = cluster(7, &[(1, 11), (2, 22), (new_id, 99)]);
        let hello = |node_id, data, bootstrap: &Option<BootstrapRecord>| Hello {
            bootstrap: bootstrap.clone(),
            ..Hello::of_new_node(node_id, data)
        };
        let (behind, replaced) = (hello(2, 22, &old), hello(new_id, 99, &new));
        assert_eq!(evaluate(&behind, &replaced), HandshakeResult::Accepted);
        assert_eq!(evaluate(&replaced, &behind), HandshakeResult::Accepted);
        // The empty directory before it was admitted.
        let empty = Hello::of_new_node(3, 99);
        assert!(text_of(&evaluate(&behind, &empty)).contains("already a member of cluster"));
        assert!(text_of(&evaluate(&empty, &behind)).contains("cluster replace 3"));
        assert_eq!(evaluate(&empty, &replaced), HandshakeResult::Join(new.clone().unwrap()));
        // Another empty directory of the same node.
        let second = Hello::of_new_node(3, 100);
        assert!(text_of(&evaluate(&hello(1, 11, &new), &second)).contains("already a member of cluster"));
    }

    #[test]
    fn a_member_rejects_others_and_stays_one() {
        let me = Hello {
            bootstrap: cluster(7, &[(1, 11), (2, 22)]),
            ..Hello::of_new_node(1, 11)
        };
        for theirs in [
            Hello::of_new_node(2, 23),
            Hello {
                bootstrap: cluster(9, &[(2, 22)]),
                ..Hello::of_new_node(2, 22)
            },
        ] {
            assert!(matches!(evaluate(&me, &theirs), HandshakeResult::Rejected(_)));
        }
    }
}
