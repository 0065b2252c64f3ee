//! The task that releases and refills the replicas of this node, and makes their groups local once they have caught up.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::future::join_all;
use net::rt;
use node_model::ids::MemberId;

use crate::replication::group::Group;

/// A replica that is catching up is checked this often in a heartbeat interval.
const CHECKS_PER_HEARTBEAT: u32 = 5;

/// What a replica needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Need {
    Nothing,
    /// It is a member, and the group is not local yet.
    CatchUp,
    Release {
        leader: MemberId,
    },
    Refill {
        leader: MemberId,
    },
}

/// Runs until it is aborted. `flush_asked` makes the next round of maintenance free segments.
pub(crate) async fn run(groups: Vec<Arc<Group>>, heartbeat: Duration, flush_asked: Arc<AtomicBool>) {
    join_all(
        groups
            .iter()
            .map(|group| group.follow_placement(heartbeat, &flush_asked)),
    )
    .await;
}

impl Group {
    async fn follow_placement(&self, heartbeat: Duration, flush_asked: &AtomicBool) {
        let group = self.number.0;
        loop {
            match self.need() {
                Need::Nothing => self.locality.attention.notified().await,
                Need::CatchUp => rt::sleep(heartbeat / CHECKS_PER_HEARTBEAT).await,
                Need::Release { leader } => match self.release(leader).await {
                    Ok(()) => {
                        tracing::info!(
                            event = "replica_released",
                            group,
                            "replica deleted; the group is stored on other nodes"
                        );
                        flush_asked.store(true, Ordering::Relaxed);
                        self.machine.maintenance_due.notify_one();
                    }
                    Err(error) => {
                        tracing::debug!(group, %error, "failed to release a replica; retrying");
                        rt::sleep(heartbeat).await;
                    }
                },
                Need::Refill { leader } => {
                    if let Err(error) = self.ask_for_refill(leader).await {
                        tracing::debug!(group, %error, "failed to refill a replica; retrying");
                    }
                    if self.machine.is_released() {
                        rt::sleep(heartbeat).await;
                    }
                }
            }
            self.update_locality();
        }
    }

    fn need(&self) -> Need {
        if self.locality.local_epoch().is_some() {
            return Need::Nothing;
        }
        let Some(announced) = self.locality.announced().clone() else {
            return Need::Nothing;
        };
        let (leader, is_member) = (announced.leader, announced.members.all.contains(&self.member_id));
        if self.machine.is_released() {
            return if is_member {
                Need::Refill { leader }
            } else {
                Need::Nothing
            };
        }
        if self.machine.log.state().last().is_none() && !is_member {
            return Need::Nothing;
        }
        if !is_member && self.locality.is_unwanted.load(Ordering::Relaxed) {
            return Need::Release { leader };
        }
        // Also if its addition was not announced: as a voter it would get no further announcement.
        Need::CatchUp
    }
}
