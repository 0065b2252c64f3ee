//! Procedures that change the members: `docs/clusters.md`, and "A node is lost" in `docs/operations.md`.

use node::config::ColdBackend;
use node::ids::NodeId;
use node::operations::AdminRequest;

use super::{Cluster, Outcome, Target, VOTERS, require};
use crate::engine::Down;

impl Cluster {
    /// Starts spare machines until the cluster has so many nodes. `without_routes`: a single node gets no `cluster.routes` at first.
    pub(crate) async fn grow(self, nodes: u32, without_routes: bool) -> Outcome {
        let members = self.deployed();
        let spare = (1..=self.0.shape.nodes).filter(|id| !members.contains(id));
        let joining: Vec<u32> = spare.take((nodes as usize).saturating_sub(members.len())).collect();
        require(!joining.is_empty(), "the cluster already has that many nodes")?;
        let single = members.first().copied().filter(|_| members.len() == 1);
        if let Some(single) = single {
            self.shut_down(single).await;
            self.change_deployment(|deployment| {
                deployment.is_clustered = true;
                deployment.bootstrap_node = single;
                deployment.without_routes = without_routes.then_some(single);
                if deployment.backend == ColdBackend::Local {
                    deployment.backend = ColdBackend::None;
                }
            });
        }
        for id in &joining {
            self.renew(self.machine(*id));
            self.machine(*id).state().is_spare = false;
        }
        single.iter().chain(&joining).for_each(|id| self.release(*id));
        if let Some(single) = single.filter(|_| without_routes) {
            self.expose_admission_without_routes(single, &joining).await;
            self.add_routes(single).await;
        }
        Ok(())
    }

    /// Removes a node. `is_lost`: its machine is gone before.
    pub(crate) async fn shrink(self, target: Target, is_lost: bool) -> Outcome {
        let (mut members, storage) = (self.deployed(), self.storage_nodes());
        members.retain(|id| storage != [*id] && self.voters() != [*id]);
        require(!members.is_empty(), "the cluster has only one node")?;
        let id = self.one_of(&members, &target);
        if storage.len() <= VOTERS {
            self.scrub().await;
        }
        let is_lost = is_lost && storage.len() >= VOTERS;
        if is_lost {
            self.retire(id);
        }
        self.remove(id, is_lost).await;
        Ok(())
    }

    /// Orders the removal of a node until it is done, and wipes its machine.
    pub(super) async fn remove(&self, id: u32, lost: bool) {
        self.state().lifecycle.may_exit.insert(id);
        let order = AdminRequest::Remove {
            node: NodeId(id.into()),
            lost,
        };
        let has_forgotten = |other: u32| {
            let node = self.machine(other).node();
            node.is_some_and(|node| !node.status().membership.members.contains(&NodeId(id.into())))
        };
        while !self.deployed().into_iter().all(|it| it == id || has_forgotten(it)) {
            if self.open_operation().is_none() {
                self.place_order(id, &order).await;
            }
            self.wait_for(format!("n{id} is still a member")).await;
        }
        if !lost {
            self.retire(id);
        }
    }

    /// Takes a machine out of the deployment, and wipes it.
    pub(super) fn retire(&self, id: u32) {
        self.lose_directory(id);
        self.machine(id).state().is_spare = true;
    }

    pub(super) fn lose_directory(&self, id: u32) {
        self.kill(id, Down::PowerLoss);
        self.keep_former_member(id);
        self.renew(self.machine(id));
    }

    /// A node loses its disk, and an empty one takes its place. `without_routes`: it first starts as a bootstrap node without routes.
    pub(crate) async fn replace_node(self, target: Target, without_routes: bool) -> Outcome {
        self.require_redundancy()?;
        let id = self.member_for(&target);
        // Only a storage node can be a bootstrap node.
        if without_routes && self.storage_nodes().contains(&id) {
            self.wipe_bootstrap_node_without_routes(id).await;
        } else {
            self.lose_directory(id);
        }
        self.replace_directory(id).await;
        Ok(())
    }

    /// Starts a node with an empty directory, and orders its replacement until it is a member.
    async fn replace_directory(&self, id: u32) {
        self.release(id);
        while !self.has_joined(id) {
            self.wait_for(format!("n{id} has not rejoined")).await;
            if self.open_operation().is_none() {
                self.place_order(
                    id,
                    &AdminRequest::Replace {
                        node: NodeId(id.into()),
                    },
                )
                .await;
            }
        }
    }

    /// A node loses its index, or any bit of its journal flips. It repairs that, or quarantines its directory and is rebuilt from its peers.
    pub(crate) async fn rebuild_node(self, target: Target) -> Outcome {
        self.require_redundancy()?;
        let id = self.member_for(&target);
        if self.chance(0.5) {
            self.lose_index(id);
        } else {
            self.scrub().await;
            self.corrupt_journal(id);
        }
        self.await_rebuild(id).await
    }

    /// The same with a page of the journal that the disk cannot read until all of it is written.
    pub(crate) async fn make_journal_unreadable(self, target: Target) -> Outcome {
        self.require_redundancy()?;
        let id = self.member_for(&target);
        self.scrub().await;
        if let Some((path, offset)) = self.corrupt_journal(id) {
            self.machine(id).disk.make_unreadable(&path, offset);
        }
        self.await_rebuild(id).await
    }

    async fn await_rebuild(&self, id: u32) -> Outcome {
        self.release(id);
        self.settle().await;
        self.scrub().await;
        self.delete_quarantine(id).await;
        Ok(())
    }

    pub(super) async fn delete_quarantine(&self, id: u32) {
        while let Err(error) = self.remove_set_aside(id).await {
            self.wait_for(format!("the quarantined data of n{id} cannot be deleted: {error}"))
                .await;
        }
    }

    pub(super) fn lose_index(&self, id: u32) {
        self.kill(id, Down::PowerLoss);
        self.machine(id).index.lose();
        self.record_corruption();
        self.expect_corrupt_data(id);
    }

    /// Returns the file and the offset of the flipped bit.
    fn corrupt_journal(&self, id: u32) -> Option<(String, u64)> {
        self.kill(id, Down::PowerLoss);
        self.state().corruption.machines.insert(id);
        self.expect_corrupt_data(id);
        self.machine(id).disk.rot_somewhere("journal")
    }

    pub(super) fn expect_corrupt_data(&self, id: u32) {
        let mut state = self.state();
        state.rebuilding.insert(id);
        state.lifecycle.may_exit.insert(id);
    }
}
