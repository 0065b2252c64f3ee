//! A random sequence of the operator's procedures and mistakes.

use rand::{Rng, RngExt};
use sim::cluster::Shape;
use sim::fault::{Fault, Target};

use super::{Nemesis, Round, in_rounds};

/// Chooses procedures that apply to the cluster as the earlier ones have left it.
pub(crate) fn procedures(shape: &Shape) -> Box<dyn Nemesis> {
    let mut cluster = Cluster::of(shape);
    let description = "a sequence of operator procedures and mistakes";
    in_rounds(description.into(), move |rng| cluster.plan(rng))
}

/// What the procedures so far have made of the cluster.
struct Cluster {
    machines: u32,
    nodes: u32,
    /// Whether more than three nodes vote, as they do only if the cluster was bootstrapped with them.
    has_many_voters: bool,
    can_add_bucket: bool,
    has_backup: bool,
    has_former_member: bool,
    is_first: bool,
}

impl Cluster {
    fn of(shape: &Shape) -> Self {
        let nodes = if shape.begins_alone { 1 } else { shape.nodes };
        let has_backup = shape.config.cold.has_backup();
        Self {
            machines: shape.nodes,
            nodes,
            has_many_voters: nodes.min(shape.voters()) > 3,
            can_add_bucket: !has_backup && shape.config.s3.bucket.is_some(),
            has_backup,
            has_former_member: false,
            is_first: true,
        }
    }

    /// The procedures, each with its weight; 0 if it does not apply.
    fn choices(&self, rng: &mut dyn Rng) -> Vec<(u32, Fault)> {
        let Self { machines, nodes, .. } = *self;
        let when = |applies: bool, weight: u32| if applies { weight } else { 0 };
        let anyone = || Target::Anyone;
        let grown = rng.random_range((nodes + 1).max(3).min(machines)..=machines);
        let restored = [1, 3, machines, machines][rng.random_range(0..4)].min(machines);
        let shrink = Fault::Shrink {
            target: anyone(),
            lost: rng.random_bool(0.4),
        };
        let grow = Fault::Grow {
            nodes: grown,
            without_routes: nodes == 1 && rng.random_bool(0.15),
        };
        let replace = Fault::ReplaceNode {
            target: anyone(),
            without_routes: rng.random_bool(0.25),
        };
        let is_redundant = nodes >= 3;
        vec![
            (when(nodes < machines, if is_redundant { 2 } else { 30 }), grow),
            (when(nodes > 1, if is_redundant { 3 } else { 15 }), shrink),
            (when(is_redundant, 6), replace),
            (when(is_redundant, 2), Fault::RebuildNode(anyone())),
            (when(is_redundant, 2), Fault::CorruptIndex(anyone())),
            (2, Fault::Reconfigure),
            (when(self.can_add_bucket, 2), Fault::AddBucket),
            (when(self.has_backup, 3), Fault::Restore { nodes: restored }),
            (when(nodes > 1, 3), Fault::ForceRecovery(anyone())),
            (when(self.has_backup, 1), Fault::RestartEmpty),
            (when(self.has_backup, 1), Fault::LoseObjects),
            (when(is_redundant && self.has_backup, 1), Fault::StartRestoredCopy),
            (1, Fault::Misconfigure(anyone())),
            (when(is_redundant, 2), Fault::CloneNode(anyone())),
            (when(self.has_former_member, 4), Fault::StartFormerMember),
            (when(is_redundant, 1), Fault::KillWhenHealthy(anyone())),
            (
                when(is_redundant, if self.has_many_voters { 15 } else { 1 }),
                Fault::StrandLeader,
            ),
            (when(nodes > 3, 3), Fault::InterruptRemoval(anyone())),
            (when(is_redundant, 1), Fault::ChangeTimeouts(anyone())),
            (when(is_redundant && self.has_backup, 1), Fault::OtherStore(anyone())),
            (when(is_redundant && self.has_backup, 1), Fault::JoinWithOtherStore),
            (when(is_redundant, 1), Fault::StartStranger),
            (when(is_redundant, 1), Fault::WipeFirstNodes),
            (when(is_redundant, 1), Fault::StartRenamedNode(anyone())),
            (when(is_redundant, 1), Fault::RecoverStaleNode(anyone())),
            (when(is_redundant && nodes < machines, 2), Fault::ImpedeJoin),
        ]
    }

    fn follow(&mut self, procedure: &Fault) {
        match procedure {
            Fault::Grow { nodes, .. } => self.nodes = *nodes,
            Fault::ImpedeJoin => self.nodes = self.machines.min(self.nodes + 2),
            Fault::Shrink { .. } | Fault::InterruptRemoval(_) => {
                self.nodes -= 1;
                self.has_many_voters = false;
                self.has_former_member = true;
            }
            Fault::ReplaceNode { .. } => self.has_former_member = true,
            Fault::Restore { nodes } => {
                self.has_former_member = self.nodes >= 3;
                self.has_many_voters = *nodes > 3;
                self.nodes = *nodes;
            }
            Fault::RestartEmpty => self.follow(&Fault::Restore { nodes: self.nodes }),
            Fault::ForceRecovery(_) => {
                self.has_former_member = true;
                self.has_many_voters = false;
                self.nodes = 1;
            }
            Fault::AddBucket => {
                self.can_add_bucket = false;
                self.has_backup = true;
            }
            Fault::Reconfigure | Fault::StartFormerMember | Fault::RecoverStaleNode(_) => {
                self.has_former_member = false
            }
            _ => {}
        }
    }

    fn plan(&mut self, rng: &mut dyn Rng) -> Round {
        let choices = self.choices(rng);
        let mut drawn = rng.random_range(0..choices.iter().map(|(weight, _)| weight).sum::<u32>());
        let chosen = choices.into_iter().find(|(weight, _)| {
            let is_chosen = drawn < *weight;
            drawn = drawn.saturating_sub(*weight);
            is_chosen
        });
        let (_, fault) = chosen.expect("some procedure always applies");
        self.follow(&fault);
        // The status matters most while a node catches up.
        let has_follow_up = matches!(fault, Fault::ReplaceNode { .. } | Fault::RebuildNode(_)) && rng.random_bool(0.3);
        let is_first = std::mem::take(&mut self.is_first);
        let mut round = vec![(if is_first { 500..3000 } else { 2000..5000 }, fault)];
        round.extend(has_follow_up.then_some((0..500, Fault::KillWhenHealthy(Target::Anyone))));
        round
    }
}

#[cfg(test)]
mod tests {
    use net::rng::RngSource;

    use super::*;

    #[test]
    fn the_cluster_keeps_a_node_and_is_restored() {
        let mut cluster = Cluster::of(&Shape::of(5, 4).with_cold());
        let (mut rng, mut is_restored) = (RngSource::from_seed(1).stream("test"), false);
        for _ in 0..500 {
            is_restored |= matches!(cluster.plan(&mut rng)[0].1, Fault::Restore { .. });
            assert!((1..=5).contains(&cluster.nodes));
        }
        assert!(is_restored);
    }
}
