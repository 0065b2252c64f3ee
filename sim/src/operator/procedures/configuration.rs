//! Procedures that change the configuration: "Restart and upgrade" and "Add an object store" in `docs/operations.md`.

use node::config::ColdBackend;

use super::{Cluster, Outcome, require};

impl Cluster {
    /// Restarts all nodes with other settings, and some at another address.
    pub(crate) async fn reconfigure(self) -> Outcome {
        self.change_deployment(|deployment| deployment.is_retuned = !deployment.is_retuned);
        // It would not find the nodes that move.
        self.state().lifecycle.former_member = None;
        self.restart_each(0.2).await;
        Ok(())
    }

    /// Gives an S3 bucket to a cluster that had none.
    pub(crate) async fn add_bucket(self) -> Outcome {
        let backend = self.deployment().backend;
        require(backend != ColdBackend::S3, "the cluster already has an S3 bucket")?;
        require(self.0.shape.config.s3.bucket.is_some(), "no S3 bucket is configured")?;
        if backend == ColdBackend::Local {
            self.change_deployment(|deployment| deployment.backend = ColdBackend::None);
            self.restart_each(0.0).await;
        }
        self.change_deployment(|deployment| deployment.backend = ColdBackend::S3);
        self.restart_each(0.0).await;
        Ok(())
    }

    /// Restarts the nodes one after the other.
    async fn restart_each(&self, move_chance: f64) {
        for id in self.shuffled(self.deployed()) {
            self.shut_down(id).await;
            if self.chance(move_chance) {
                self.machine(id).state().moves += 1;
            }
            self.release(id);
            self.settle().await;
        }
    }
}
