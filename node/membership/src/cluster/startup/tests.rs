//! The startup decision: examples with their messages, and every combination of inputs against the rules.

use node_model::ids::{MemberId, NodeId};

use super::*;
use crate::cluster::identity_file::Refill;
use crate::identity::{RestoredCluster, UniqueId};

fn hello(node_id: u64) -> Hello {
    Hello::of_new_node(node_id, u128::from(node_id) * 11)
}

fn members(ids: &[u64]) -> BTreeMap<MemberId, Member> {
    ids.iter().map(|id| (MemberId(*id), hello(*id).member())).collect()
}

fn cluster(ids: &[u64]) -> BootstrapRecord {
    BootstrapRecord {
        cluster: UniqueId(7),
        members: members(ids),
    }
}

/// The hello of a node in the cluster of `ids`.
fn member_hello(node_id: u64, ids: &[u64]) -> Hello {
    Hello {
        bootstrap: Some(cluster(ids)),
        ..hello(node_id)
    }
}

fn identity(node_id: u64) -> Identity {
    Identity {
        data: hello(node_id).data,
        ..Identity::new(&settings(node_id))
    }
}

fn settings(node_id: u64) -> MembershipSettings {
    MembershipSettings {
        cluster_name: "prod".into(),
        bootstrap_node_id: NodeId(1),
        routes: vec!["r0:1".into(), "r1:1".into()],
        ..MembershipSettings::alone(NodeId(node_id), hello(node_id).advertise)
    }
}

fn peer(hello: Hello) -> Peer {
    Peer::new(hello, &[])
}

fn answers<const N: usize>(answers: [Result<Hello, String>; N]) -> Responses {
    let by_route = answers.into_iter().enumerate();
    Responses {
        asked: Some(
            by_route
                .map(|(at, answer)| (format!("r{at}:1"), answer.map(peer)))
                .collect(),
        ),
        has_listened: true,
        ..Responses::default()
    }
}

/// The step of a node whose data is open.
fn step(identity: Identity, responses: &Responses) -> Step {
    let settings = settings(identity.member_id.0);
    let data = Data::Open;
    decide(&Directory { identity, data }, &settings, responses)
}

fn restoring() -> Identity {
    let restored = Some(RestoredCluster {
        cluster: UniqueId(7),
        generation: 1,
    });
    Identity {
        restored,
        ..identity(1)
    }
}

fn silent() -> Result<Hello, String> {
    Err("connection refused".into())
}

fn waits_for(step: Step, expected: &str) {
    let Step::Wait(obstacles) = step else {
        panic!("{step:?}, expected to wait: {expected}")
    };
    assert!(
        obstacles.iter().any(|obstacle| obstacle.contains(expected)),
        "{obstacles:?}: {expected}"
    );
}

#[test]
fn the_bootstrap_node_creates_the_cluster_when_all_have_answered_and_none_has_one() {
    let all = answers([Ok(hello(2)), Ok(hello(3))]);
    assert_eq!(step(identity(1), &all), Step::Create(members(&[1, 2, 3])));
}

#[test]
fn only_a_restore_creates_a_cluster_before_the_search_for_a_backup() {
    let responses = Responses {
        may_have_backup: true,
        ..answers([Ok(hello(2)), Ok(hello(3))])
    };
    assert_eq!(step(identity(1), &responses), Step::CheckBackup);
    assert_eq!(step(restoring(), &responses), Step::Create(members(&[1, 2, 3])));
}

#[test]
fn a_route_may_lead_to_the_node_itself_and_two_routes_to_one_node() {
    let all = answers([Ok(hello(1)), Ok(hello(2)), Ok(hello(2)), Ok(hello(3))]);
    assert_eq!(step(identity(1), &all), Step::Create(members(&[1, 2, 3])));
}

#[test]
fn the_bootstrap_node_waits_until_every_obstacle_is_gone() {
    let changed = |node_id, change: fn(&mut Hello)| -> Result<Hello, String> {
        let mut hello = hello(node_id);
        change(&mut hello);
        Ok(hello)
    };
    let waits = |responses: Responses, expected: &str| waits_for(step(identity(1), &responses), expected);
    waits(
        answers([Ok(hello(2)), silent()]),
        "r1:1 is unreachable: connection refused",
    );
    let twin = changed(2, |it| it.data = UniqueId(9));
    waits(answers([Ok(hello(2)), twin]), "both have node id 2");
    let own_twin = changed(1, |it| it.data = UniqueId(9));
    waits(answers([Ok(hello(2)), own_twin]), "both have node id 1");
    let same_address = changed(3, |it| it.advertise = "n2:1".into());
    waits(answers([Ok(hello(2)), same_address]), "both advertise n2:1");
    let other_name = changed(2, |it| it.cluster_name = "test".into());
    waits(answers([other_name]), "belongs to cluster `test`");
    let other_groups = changed(2, |it| it.groups = 5);
    waits(answers([other_groups]), "5 groups");
    let other_bootstrap_node = changed(2, |it| it.bootstrap_node_id = NodeId(2));
    waits(answers([other_bootstrap_node]), "expects node 2 to bootstrap");
}

#[test]
fn the_bootstrap_node_waits_for_nodes_whose_settings_must_agree() {
    let mut responses = answers([Ok(hello(2)), Ok(hello(3))]);
    let mut step_with = |change: &dyn Fn(&mut HelloExtension)| {
        let asked = responses.asked.iter_mut().flat_map(BTreeMap::values_mut);
        change(&mut asked.flatten().last().unwrap().extension);
        step(identity(1), &responses)
    };
    waits_for(
        step_with(&|extension| extension.store = Some(StoreName::S3(None))),
        "node 3 is not admitted: only one of it and node 1 has `cold.backend",
    );
    let as_edge = step_with(&|extension| extension.profile.role = NodeRole::Edge);
    assert!(!format!("{as_edge:?}").contains("not admitted"), "{as_edge:?}");
}

#[test]
fn other_nodes_never_create_a_cluster() {
    waits_for(
        step(identity(2), &answers([Ok(hello(1)), Ok(hello(3))])),
        "node 1 has not bootstrapped",
    );
}

#[test]
fn a_node_that_receives_the_record_joins_even_while_others_do_not_answer() {
    let member = member_hello(1, &[1, 2, 3]);
    let some = answers([silent(), Ok(member)]);
    assert_eq!(step(identity(2), &some), Step::Join("r1:1".into()));
}

#[test]
fn a_node_that_restores_a_cluster_joins_no_other() {
    let member = member_hello(2, &[1, 2, 3]);
    let some = answers([Ok(member), silent()]);
    let Step::Refuse(why) = step(restoring(), &some) else {
        panic!("must refuse")
    };
    assert!(matches!(why, Rejection::RestoreByMember { .. }), "{why}");
}

#[test]
fn a_bootstrap_node_that_lost_its_disk_creates_no_cluster_and_waits() {
    let other = member_hello(2, &[1, 2, 3]);
    let empty = Identity {
        data: UniqueId(99),
        ..identity(1)
    };
    for some in [
        answers([Ok(other.clone()), silent()]),
        answers([Ok(hello(3)), Ok(other.clone())]),
    ] {
        waits_for(step(empty.clone(), &some), "node 1 is already a member of cluster");
    }
}

#[test]
fn a_node_that_is_no_member_waits_to_be_admitted() {
    let member = member_hello(1, &[1, 2]);
    waits_for(
        step(identity(3), &answers([Ok(member)])),
        "node 3 has requested to join",
    );
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Stored {
    Empty,
    Quarantined,
    Restoring,
    Bootstrapping,
    Member,
    SingleNode,
    OfAnotherNode,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Configured {
    SingleNode,
    BootstrapNodeWithoutRoutes,
    BootstrapNode,
    OtherNode,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Response {
    Silent,
    Empty,
    /// Empty, but a member has connected to it.
    Witnessed,
    Quarantined,
    MemberWithThisNode,
    MemberWithoutThisNode,
    OtherName,
    SameDirectory,
}

/// One combination of inputs, for node 1.
#[derive(Clone, Copy, Debug)]
struct Case {
    stored: Stored,
    data: Data,
    configured: Configured,
    /// The responses at the two addresses that are asked, if any were.
    asked: Option<[Response; 2]>,
    has_witness: bool,
    quorum: Option<bool>,
    waited: Duration,
}

impl Case {
    fn all() -> Vec<Self> {
        use {Configured as C, Response as R, Stored as S};
        let responses = [
            R::Silent,
            R::Empty,
            R::Witnessed,
            R::Quarantined,
            R::MemberWithThisNode,
            R::MemberWithoutThisNode,
            R::OtherName,
            R::SameDirectory,
        ];
        let pairs = responses.iter().flat_map(|a| responses.map(|b| Some([*a, b])));
        let asked: Vec<_> = pairs.chain([None]).collect();
        let corrupt = |has_quarantine| Data::Corrupt { has_quarantine };
        let mut cases = vec![Self {
            stored: S::Empty,
            data: Data::Open,
            configured: C::SingleNode,
            asked: None,
            has_witness: false,
            quorum: None,
            waited: Duration::ZERO,
        }];
        macro_rules! vary {
            ($field:ident, $values:expr) => {
                let varied = cases
                    .iter()
                    .flat_map(|case| $values.into_iter().map(|$field| Self { $field, ..*case }));
                cases = varied.collect();
            };
        }
        vary!(
            stored,
            [
                S::Empty,
                S::Quarantined,
                S::Restoring,
                S::Bootstrapping,
                S::Member,
                S::SingleNode,
                S::OfAnotherNode
            ]
        );
        vary!(data, [Data::Unopened, Data::Open, corrupt(false), corrupt(true)]);
        vary!(
            configured,
            [
                C::SingleNode,
                C::BootstrapNodeWithoutRoutes,
                C::BootstrapNode,
                C::OtherNode
            ]
        );
        vary!(asked, asked.clone());
        vary!(has_witness, [false, true]);
        vary!(quorum, [None, Some(false), Some(true)]);
        vary!(waited, [Duration::ZERO, CONFIRM_WITHIN / 2, CONFIRM_WITHIN]);
        cases
    }

    fn settings(self) -> MembershipSettings {
        match self.configured {
            Configured::SingleNode => MembershipSettings::alone(NodeId(1), "n1:1"),
            Configured::BootstrapNodeWithoutRoutes => MembershipSettings {
                routes: Vec::new(),
                ..settings(1)
            },
            Configured::BootstrapNode => settings(1),
            Configured::OtherNode => MembershipSettings {
                bootstrap_node_id: NodeId(2),
                ..settings(1)
            },
        }
    }

    fn identity(self) -> Identity {
        let member = |ids, bootstrapped| Identity {
            bootstrap: Some(cluster(ids)),
            bootstrapped,
            ..identity(1)
        };
        match self.stored {
            Stored::Empty => Identity {
                cluster_name: self.settings().cluster_name,
                ..identity(1)
            },
            Stored::Quarantined => Identity {
                refill: Some(Refill::Replaces(UniqueId(5))),
                ..identity(1)
            },
            Stored::Restoring => restoring(),
            Stored::Bootstrapping => member(&[1, 2, 3], false),
            Stored::Member => member(&[1, 2, 3], true),
            Stored::SingleNode => Identity {
                cluster_name: String::new(),
                ..member(&[1], true)
            },
            Stored::OfAnotherNode => Identity {
                member_id: MemberId(2),
                ..member(&[1, 2, 3], true)
            },
        }
    }

    fn response(self, node: u64, response: Response) -> Result<Peer, String> {
        let empty = Hello {
            bootstrap_node_id: self.settings().bootstrap_node_id,
            ..hello(node)
        };
        let member = |ids| Hello {
            bootstrap: Some(cluster(ids)),
            ..empty.clone()
        };
        let mut peer = peer(match response {
            Response::Silent => return Err("connection refused".into()),
            Response::Empty | Response::Witnessed | Response::Quarantined => empty.clone(),
            Response::MemberWithThisNode => member(&[1, 2, 3]),
            Response::MemberWithoutThisNode => member(&[2, 3]),
            Response::OtherName => Hello {
                cluster_name: "test".into(),
                ..member(&[2, 3])
            },
            Response::SameDirectory => hello(1),
        });
        peer.extension.replaces = (response == Response::Quarantined).then_some(UniqueId(6));
        let witness = (response == Response::Witnessed).then(|| (NodeId(5), "n5:1".to_owned()));
        peer.extension.witnesses.extend(witness);
        Ok(peer)
    }

    fn step(self) -> Step {
        let by_route = |asked: [Response; 2]| {
            let nodes = asked.into_iter().zip(2..);
            nodes
                .map(|(response, node)| (format!("r{node}:1"), self.response(node, response)))
                .collect()
        };
        let responses = Responses {
            asked: self.asked.map(by_route),
            witnesses: BTreeMap::from_iter(self.has_witness.then(|| (NodeId(4), "n4:1".to_owned()))),
            has_listened: !self.waited.is_zero(),
            quorum: self
                .quorum
                .map(|is_confirmed| is_confirmed.then_some(()).ok_or("no leader".into())),
            may_have_backup: false,
            waited: self.waited,
        };
        let directory = Directory {
            identity: self.identity(),
            data: self.data,
        };
        decide(&directory, &self.settings(), &responses)
    }

    fn heard(self, responses: &[Response]) -> bool {
        self.asked.iter().flatten().any(|response| responses.contains(response))
    }

    fn matches_configuration(self) -> bool {
        match self.stored {
            Stored::Empty => true,
            Stored::OfAnotherNode => false,
            Stored::SingleNode => self.configured != Configured::OtherNode,
            _ => self.configured != Configured::SingleNode,
        }
    }
}

/// Each rule states exactly when a step is taken, so that it fails both if the step is unsafe and if it is missing.
#[test]
fn every_combination_of_inputs_follows_the_rules() {
    use {Configured as C, Response as R, Stored as S};
    let mut steps = Vec::new();
    for case in Case::all() {
        let step = case.step();
        let rule =
            |name: &str, is_taken: bool, is_due: bool| assert_eq!(is_taken, is_due, "{name}: {case:?} gives {step:?}");
        if !steps.contains(&std::mem::discriminant(&step)) {
            steps.push(std::mem::discriminant(&step));
        }
        rule(
            "a mismatch is rejected",
            matches!(step, Step::Mismatch(_)),
            !case.matches_configuration(),
        );
        if !case.matches_configuration() {
            continue;
        }
        let is_open = case.data == Data::Open;
        let has_peers = matches!(case.stored, S::Bootstrapping | S::Member);
        let has_record = has_peers || case.stored == S::SingleNode;
        let is_named = case.configured != C::SingleNode;

        let all_routes_are_empty = match case.asked {
            None => matches!(case.configured, C::SingleNode | C::BootstrapNodeWithoutRoutes),
            Some(asked) => asked
                .iter()
                .all(|it| *it == R::SameDirectory || matches!(it, R::Empty | R::Witnessed) && is_named),
        };
        let has_witness = case.has_witness || case.heard(&[R::Witnessed]);
        let is_first = case.stored == S::Restoring || case.stored == S::Empty && !has_witness;
        let may_bootstrap = is_open && is_first && all_routes_are_empty && case.configured != C::OtherNode;
        let must_listen = is_named && case.stored == S::Empty && case.waited.is_zero();
        rule(
            "a cluster is bootstrapped at most once",
            matches!(step, Step::Create(_)),
            may_bootstrap && !must_listen,
        );
        rule(
            "it listens for members first",
            step == Step::Listen,
            may_bootstrap && must_listen,
        );

        let is_listed = is_named && case.heard(&[R::MemberWithThisNode]);
        let joins = is_open && is_listed && matches!(case.stored, S::Empty | S::Quarantined);
        rule("only a listed directory joins", matches!(step, Step::Join(_)), joins);
        rule(
            "a bootstrap resumes",
            matches!(step, Step::Initialise(_)),
            is_open && case.stored == S::Bootstrapping,
        );
        rule(
            "only a member serves",
            step == Step::Serve,
            is_open && matches!(case.stored, S::Member | S::SingleNode),
        );

        let is_clone = has_record && case.heard(&[R::SameDirectory]);
        let name_is_taken = case.heard(&[R::MemberWithThisNode, R::MemberWithoutThisNode, R::Quarantined]);
        let merges = case.stored == S::SingleNode && is_named && name_is_taken;
        let must_ask = has_record && is_named && case.asked.is_none();
        let opens = case.data == Data::Unopened && !is_clone && !merges && !must_ask;
        rule("a clone or a second history opens nothing", step == Step::Open, opens);

        let may_quarantine = has_peers && case.data == Data::Corrupt { has_quarantine: false };
        rule(
            "quarantine needs a quorum",
            step == Step::Quarantine,
            may_quarantine && case.quorum == Some(true),
        );
        let is_pending = case.quorum.is_none() || case.quorum == Some(false) && case.waited < CONFIRM_WITHIN;
        rule(
            "the wait for a quorum ends",
            step == Step::ConfirmQuorum,
            may_quarantine && is_pending,
        );
    }
    assert_eq!(steps.len(), 13, "every kind of step is reached");
}
