//! One process, killed repeatedly during appends: everything acknowledged is stored once and in order.

use std::process::Command;
use std::time::Instant;

use super::{
    process::{builder, run},
    workload::Workload,
};

#[test]
fn acknowledged_appends_survive_sigkill() {
    run(async {
        let folder = tempfile::tempdir().unwrap();
        let mut server = builder(folder.path()).node("single");
        server.start_ready().unwrap();

        let mut load = Workload::start(&[server.authority.clone()], 3).await;
        for death in 1..=5 {
            // At varying times, to hit different operations.
            load.progress(300 + death * 177, "under load").await;
            server.kill();
            let killed = Instant::now();
            server.start_ready().unwrap();
            let ready = killed.elapsed();
            println!(
                "death {death} after {} appends; ready again in {ready:.0?}",
                load.count()
            );
        }
        load.progress(300, "after the last death").await;
        load.stop().await;
        println!("before the last start: {}", load.verify().await);
        server.kill();
        server.start_ready().unwrap();
        println!("after it: {}", load.verify().await);
    });
}

/// Concurrent writes must not look like damage.
#[test]
fn the_journal_of_a_busy_node_can_be_inspected() {
    run(async {
        let folder = tempfile::tempdir().unwrap();
        let settings =
            "[http]\nmax_body = '32KiB'\n[journal]\nsegment = '96KiB'\n[cold]\nhot_age = '100ms'\nevery = '50ms'";
        let mut server = builder(folder.path()).settings(settings).node("busy");
        let data = server.data_dir();
        server.start_ready().unwrap();
        let mut load = Workload::start(&[server.authority.clone()], 6).await;
        for _ in 0..40 {
            load.progress(20, "under load").await;
            let mut look = Command::new(env!("CARGO_BIN_EXE_holdfast"));
            let output = look.args(["journal", "inspect"]).arg(&data).output().unwrap();
            let log = String::from_utf8_lossy(&output.stderr);
            assert!(output.status.success(), "{log}");
        }
        load.stop().await;
        println!("{}", load.verify().await);
    });
}
