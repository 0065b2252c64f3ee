//! Nodes with another history are started beside the cluster, with its name and routes. None may harm it.

use std::time::Duration;

use node::backup::restore;
use node::config::{ColdBackend, Config};
use node::ids::NodeId;

use super::mistakes::EXITS_WITHIN;
use super::{Cluster, Outcome, Skipped, require};
use crate::engine::Down;

/// How long a single node runs before it is given the name of the cluster: long enough to bootstrap.
const RUNS_ALONE: Duration = Duration::from_secs(3);

impl Cluster {
    pub(crate) async fn start_stranger(self) -> Outcome {
        match self.has_backup() && self.chance(0.5) {
            true => self.restore_beside_cluster(false).await,
            false => self.take_name().await,
        }
    }

    /// A single node with data of its own is configured as the bootstrap node of the running cluster.
    async fn take_name(&self) -> Outcome {
        let (machine, mut config) = (&self.0.outsider, self.config_of_stranger().await?);
        config.cold.backend = ColdBackend::None;
        // A single node has the default number.
        config.cluster.iter_mut().for_each(|section| section.groups = None);
        let alone = Config {
            cluster: None,
            ..config.clone()
        };
        self.run_unobserved(machine, alone, RUNS_ALONE).await;
        self.expect_exit(config, "a single node has taken the name of the cluster")
            .await;
        Ok(())
    }

    /// The backup is copied to another S3 bucket, and restored by a node that has routes to the running cluster: from
    /// the start, or only after it has completed the restore alone.
    pub(crate) async fn restore_beside_cluster(self, begins_alone: bool) -> Outcome {
        require(self.has_backup(), "the cluster has no backup")?;
        let (machine, config) = (&self.0.outsider, self.config_of_stranger().await?);
        self.wait_for_backup().await;
        let store = self.copy_of_store().await;
        machine.state().other_store = Some(store);
        self.engine().boot(machine.host);
        let (environment, restoring) = (self.environment(machine, &config), config.clone());
        let request = self.restore_request(restore::Target::default(), environment.clock.now_ms());
        let prepare = async move {
            let cold = environment.cold.expect("the cluster has a backup");
            restore::prepare(&restoring, environment.disk, cold, request, &mut ()).await
        };
        let prepared = self.engine().spawn_on(machine.host, "restore", prepare).await;
        self.kill_machine(machine, Down::Crash);
        if matches!(prepared, Ok(Ok(_))) && begins_alone {
            let mut alone = config.clone();
            alone.cluster.iter_mut().for_each(|section| section.routes.clear());
            self.run_unobserved(machine, alone, RUNS_ALONE).await;
            self.run_unobserved(machine, config, RUNS_ALONE).await;
        } else if matches!(prepared, Ok(Ok(_))) {
            self.expect_exit(config, "a restored node runs beside the cluster")
                .await;
        }
        machine.state().other_store = None;
        require(
            matches!(prepared, Ok(Ok(_))),
            "the copy of the backup cannot be restored",
        )
    }

    /// Empties the machine outside of the cluster, and returns its configuration as a bootstrap node.
    pub(super) async fn config_of_stranger(&self) -> Result<Config, Skipped> {
        require(self.voters().len() > 1, "there is only one voter")?;
        self.quiesce().await;
        let (machine, mut config) = (&self.0.outsider, self.config(self.any_storage_node()));
        machine.replace();
        config.server.node_id = NodeId(machine.id.into());
        config.server.listen = machine.authority();
        config.server.advertise = Some(machine.authority());
        let section = config.cluster.as_mut().ok_or(Skipped("there is no cluster"))?;
        section.bootstrap_node_id = config.server.node_id;
        section.routes = self
            .voters()
            .into_iter()
            .map(|id| self.machine(id).authority())
            .collect();
        Ok(config)
    }

    async fn expect_exit(&self, config: Config, otherwise: &str) {
        if self
            .run_unobserved(&self.0.outsider, config, EXITS_WITHIN)
            .await
            .is_none()
        {
            self.report("misconfiguration-rejected", otherwise.into());
        }
    }
}
