//! Cost of replacing the disk of a node while clients append.

use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use harness::Server;
use serde_json::json;

use crate::load::Load;
use crate::processes::start;
use crate::{KIB, report, write_large};

/// So many streams hold the data, so that every group has some.
const STREAMS: usize = 16;

/// Three nodes hold so many MiB, and the third loses them. Clients append to the two others: before, meanwhile and afterwards.
pub(crate) async fn replace(mib: usize, load: &Load) {
    let folder = tempfile::tempdir().expect("a folder");
    let mut servers = start(folder.path(), "data", 3, "");
    for stream in 0..STREAMS {
        write_large(
            &servers[0].authority,
            &format!("large-{stream}"),
            mib / STREAMS,
            4 * KIB * KIB,
        )
        .await;
    }
    let others = [0, 1].map(|at| servers[at].authority.clone());
    let before = load.append(&others).await;

    servers[2].kill();
    std::fs::remove_dir_all(servers[2].data_dir()).expect("the data directory");
    servers[2].start().unwrap();
    // The order is refused until the others have seen the empty directory.
    let lost = Instant::now();
    while !operate(&servers[0], &["replace", "3"]).await {
        assert!(lost.elapsed() < Duration::from_secs(30), "the replacement is refused");
        net::rt::sleep(Duration::from_millis(200)).await;
    }
    let began = Instant::now();
    let replaced = async {
        assert!(
            operate(&servers[0], &["operations", "--wait", "1"]).await,
            "the replacement fails"
        );
    };
    let meanwhile = load.append_during(&others, replaced).await;
    let took = began.elapsed().as_secs_f64();

    let after = load.append(&others).await;
    let share = 2.0 * meanwhile.per_second() / (before.per_second() + after.per_second());
    let sentence = format!(
        "{mib} MiB in {took:.1} s · meanwhile {} · {share:.2} of the rate before and afterwards",
        meanwhile.sentence()
    );
    let more = json!({ "seconds": took, "share": share, "before": before.figures(None), "after": after.figures(None) });
    report("replace", &sentence, meanwhile.figures(Some(more)));
}

/// Runs `holdfast cluster …`; whether it succeeds.
async fn operate(server: &Server, arguments: &[&str]) -> bool {
    let mut command = Command::new(env!("CARGO_BIN_EXE_holdfast"));
    let url = server.url();
    command.arg("cluster").args(arguments).args(["--url", &url]);
    let status = net::rt::blocking(move || command.stdout(Stdio::null()).stderr(Stdio::null()).status());
    status.await.expect("a thread").expect("the program starts").success()
}
