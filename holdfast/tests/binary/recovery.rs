//! What an interrupted `holdfast recover` leaves.

use std::{collections::BTreeSet, path::Path, sync::Arc};

use net::rt;
use node::{
    cluster::{ClusterMembership, MembershipSettings},
    identity::{Restore, UniqueId},
};
use storage::local::LocalDisk;

use super::Running;

/// Records that a recovery has begun and has written no group. A signal would rarely arrive at that moment.
async fn begin_recovery(data: &Path) {
    let disk = Arc::new(LocalDisk::open(data).unwrap());
    let settings = MembershipSettings::of(&node::config::Config::default());
    let membership = ClusterMembership::open(disk, settings).await.unwrap();
    let restore = Restore {
        count: 1,
        origin: UniqueId(1),
    };
    membership
        .recover(restore, 0, &[], Some(BTreeSet::new()))
        .await
        .unwrap();
}

#[test]
fn a_start_after_an_interrupted_recovery_fails_with_exit_code_1() {
    let directory = tempfile::tempdir().unwrap();
    let data = directory.path().join("data");
    assert_eq!(Running::start(&data, &[]).terminate(), Some(0));
    rt::block_on(begin_recovery(&data)).unwrap();

    let mut running = Running::new(&data, "warn", &[]);
    running.server.start().unwrap();
    let status = running.server.wait_exit().unwrap();
    let log = running.server.log_since_start();
    assert_eq!(status.code(), Some(1), "{log}");
    assert!(log.contains("`holdfast recover` was interrupted"), "{log}");
}
