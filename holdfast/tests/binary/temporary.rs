//! `holdfast serve --temporary`: what it deletes, and what it leaves alone.

use std::{fs, process::Command};

use net::rt;

use super::{BINARY, Running, assert_fails, run, stderr_of};

#[test]
fn only_its_own_directory_is_used_and_deleted() {
    let [temporary, configured] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    fs::write(configured.path().join("kept"), "").unwrap();
    let entries = || [&temporary, &configured].map(|directory| fs::read_dir(directory).unwrap().count());
    let mut node = Running::new(configured.path(), "warn", &[]);
    node.server.arguments = ["serve", "--temporary", "--listen", "127.0.0.1:0"]
        .into_iter()
        .map(Into::into)
        .collect();
    let variables = [
        ("TMPDIR", temporary.path()),
        ("HOLDFAST_SERVER_DATA_DIR", configured.path()),
        ("DS_STORAGE__DATA_DIR", configured.path()),
    ];
    node.server.start_with(|command| command.envs(variables)).unwrap();
    node.wait_for_address();
    let log = node.server.log_since_start();
    assert!(
        log.contains("durable-streams-server is ignored: set HOLDFAST_SERVER_DATA_DIR"),
        "{log}"
    );
    rt::block_on(node.call("PUT", b"data")).unwrap();

    let restart = run(&["cluster", "restart", "--wait", "--url", &node.server.authority]);
    assert!(stderr_of(&restart).contains("would delete its data"), "{restart:?}");
    assert_eq!(entries(), [1, 1]);
    assert_eq!(node.terminate(), Some(0));
    assert_eq!(entries(), [0, 1]);
}

#[test]
fn a_cluster_or_an_s3_bucket_is_rejected() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("node.toml");
    for (settings, cause) in [
        (
            "[cold]\nbackend = 's3'\n[s3]\nbucket = 'b'\nendpoint = 'invalid'",
            "with an S3 bucket",
        ),
        ("[cluster]\nname = 'a'\nbootstrap_node_id = 1", "with a cluster"),
    ] {
        fs::write(&file, settings).unwrap();
        let mut command = Command::new(BINARY);
        command.args(["serve", "--temporary", "--config"]).arg(&file);
        command.env("AWS_EC2_METADATA_DISABLED", "true");
        let output = command.env("TMPDIR", directory.path()).output().unwrap();
        assert_fails(&output, 2, cause);
        assert_eq!(fs::read_dir(&directory).unwrap().count(), 1);
    }
}
