//! A node that starts without the access rules of an earlier start.

use super::{Running, run, stderr_of};

const WARNING: &str = "has run with access rules, and now has none";

#[test]
fn a_node_that_has_lost_its_access_rules_warns_until_that_is_confirmed() {
    let directory = tempfile::tempdir().unwrap();
    let path = |name: &str| directory.path().join(name).to_str().unwrap().to_owned();
    let (rules, config) = (path("access.toml"), path("holdfast.toml"));
    std::fs::write(&rules, "[anonymous]\non = \"all\"\nrights = [\"metrics\"]\n").unwrap();
    let with_rules = format!("access.rules = '{rules}'");
    // The settings of successive starts, and whether the node warns.
    let table = [
        ("", false),
        (with_rules.as_str(), false),
        ("", true),
        ("", true),
        (with_rules.as_str(), false),
        ("access.required = false", false),
        ("", false),
    ];
    for (row, (settings, warns)) in table.into_iter().enumerate() {
        std::fs::write(&config, format!("version = 1\n{settings}\n")).unwrap();
        let mut node = Running::start(&directory.path().join("data"), &["--config", &config]);
        node.server.wait_ready().unwrap();
        let status = run(&["cluster", "status", "--url", &node.server.authority]);
        assert!(status.status.success(), "row {row}: {}", stderr_of(&status));
        let (log, status) = (node.server.log_since_start(), String::from_utf8(status.stdout).unwrap());
        assert_eq!(log.contains(WARNING), warns, "row {row}: {log}");
        assert_eq!(status.contains(WARNING), warns, "row {row}: {status}");
        assert_eq!(node.terminate(), Some(0), "row {row}");
    }
}
