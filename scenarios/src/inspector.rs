//! The inspector: runs the commands that judge damaged data, on copies of a node's data and of the backup.

use std::time::Duration;

use async_trait::async_trait;
use rand::RngExt;
use sim::actor::{Actor, Violation};
use sim::cluster::checks::{backup_verification, salvage};

use crate::execution::{Context, Feature};

/// Each round replays all data several times, so there are few.
const ROUNDS: usize = 3;

const SALVAGED: &str = "salvaged stream compared";
const UNRESTORABLE: &str = "damaged backup failed to restore";

pub(crate) static FEATURE: Feature = Feature {
    rare_events: &[SALVAGED, UNRESTORABLE],
    ..Feature::new("inspector", |context| Box::new(Inspector(context)))
};

struct Inspector(Context);

#[async_trait(?Send)]
impl Actor for Inspector {
    async fn run(&mut self) -> Result<(), Violation> {
        let Context { cluster, state, .. } = &self.0;
        let mut rng = cluster.random_stream("inspector");
        for _ in (0..ROUNDS).take_while(|_| !state.is_stopped()) {
            cluster.sleep(Duration::from_millis(rng.random_range(1000..5000))).await;
            let salvaged = salvage::check_salvage(cluster).await;
            if salvaged.map_err(|error| Violation::new(salvage::NAME, error.to_string()))? {
                self.0.count(SALVAGED);
            }
            let verified = backup_verification::check_verification(cluster).await;
            if verified.map_err(|error| Violation::new(backup_verification::NAME, error.to_string()))? {
                self.0.count(UNRESTORABLE);
            }
        }
        Ok(())
    }
}
