//! What the allocator changes in the process.

use std::fs;

use harness::Builder;

use super::BINARY;

/// Children inherit the setting, so it would also apply to the commands of `subscription work`.
#[test]
fn transparent_huge_pages_stay_as_they_were_inherited() {
    let setting = |process: &str| {
        let status = fs::read_to_string(format!("/proc/{process}/status")).unwrap();
        let line = status.lines().find(|line| line.starts_with("THP_enabled:"));
        line.unwrap().to_owned()
    };
    let directory = tempfile::tempdir().unwrap();
    let mut server = Builder::new(BINARY, directory.path()).node("node");
    server.start().unwrap();
    server.wait_for_log("listening on").unwrap();
    assert_eq!(setting(&server.pid().unwrap().to_string()), setting("self"));
}
