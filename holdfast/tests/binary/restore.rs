//! `holdfast restore`: its warnings, and what an interruption leaves.

use std::{fs, net::TcpListener, path::Path, thread, time::Duration};

use harness::Signal;

use super::Running;

/// Interrupts a restore at its first request to the object store, and returns its log.
fn interrupt_restore(directory: &Path, options: &[&str]) -> String {
    let (data, config) = (directory.join("data"), directory.join("node.toml"));
    fs::create_dir_all(data.join("rehearsal/0")).unwrap();
    let store = TcpListener::bind("127.0.0.1:0").unwrap();
    let settings = format!(
        "version = 1\nserver.data_dir = '{}'\ncold.backend = 's3'\n[s3]\nbucket = 'bucket'\nregion = 'us-east-1'\n\
         endpoint = 'http://{}'\naddressing = 'path'\naccess_key_id = 'key'\nsecret_access_key = '$SECRET'\n",
        data.display(),
        store.local_addr().unwrap()
    );
    fs::write(&config, settings).unwrap();
    let mut running = Running::new(&data, "warn", &[]);
    let restore = &mut running.server;
    let arguments = ["restore", "--config", config.to_str().unwrap()];
    restore.arguments = arguments.iter().chain(options).copied().map(Into::into).collect();
    restore.start_with(|command| command.env("SECRET", "secret")).unwrap();

    // The request gets no response, so the command is still running.
    store.set_nonblocking(true).unwrap();
    let _request = loop {
        if let Ok(connection) = store.accept() {
            break connection;
        }
        assert_eq!(restore.try_wait(), None, "{}", restore.log_since_start());
        thread::sleep(Duration::from_millis(10));
    };
    restore.signal(Signal::INT);
    assert_eq!(restore.wait_exit().unwrap().code(), Some(1));
    restore.log_since_start()
}

#[test]
fn an_interrupted_restore_removes_its_rehearsal() {
    let directory = tempfile::tempdir().unwrap();
    assert!(interrupt_restore(directory.path(), &[]).contains("repeat the command"));
    assert!(!directory.path().join("data/rehearsal").exists());
}

#[test]
fn a_clone_warns_if_it_shares_the_prefix_of_its_source() {
    for (source, warns) in [("s3://bucket/", true), ("s3://bucket/production", false)] {
        let directory = tempfile::tempdir().unwrap();
        let log = interrupt_restore(directory.path(), &["--clone", "--from", source]);
        assert_eq!(log.contains("its own `s3.prefix`"), warns, "{source}: {log}");
    }
}
