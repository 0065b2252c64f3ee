//! `holdfast restore`: what an interruption leaves.

use std::{fs, net::TcpListener, thread, time::Duration};

use harness::Signal;

use super::Running;

#[test]
fn an_interrupted_restore_removes_its_rehearsal() {
    let directory = tempfile::tempdir().unwrap();
    let (data, config) = (directory.path().join("data"), directory.path().join("node.toml"));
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
    restore.arguments = arguments.into_iter().map(Into::into).collect();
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
    assert!(restore.log_since_start().contains("repeat the command"));
    assert!(!data.join("rehearsal").exists());
}
