//! Values and files as people type and save them.

use std::fs;

use super::{Running, run, stderr_of};

#[test]
fn files_of_windows_powershell_work_and_readings_are_stated() {
    let directory = tempfile::tempdir().unwrap();
    let save = |name: &str, text: &str| {
        let text = format!("\u{feff}{}", text.replace('\n', "\r\n"));
        let path = directory.path().join(name);
        fs::write(
            &path,
            text.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<_>>(),
        )
        .unwrap();
        path.to_str().unwrap().to_owned()
    };
    let rules = save("rules", "# Größe\n");
    let created = run(&[
        "token",
        "create",
        "a",
        "--rights",
        "read,create,delete,subscribe,operate",
        "--file",
        &rules,
    ]);
    assert!(created.status.success(), "{created:?}");
    let token = save("token", str::from_utf8(&created.stdout).unwrap());
    save("rules", &fs::read_to_string(&rules).unwrap().replace('\r', ""));
    let config = save(
        "config",
        &format!("[access]\nrules = '{rules}'\n[cold]\nhot_age = '1M'\n"),
    );
    let node = Running::start(&directory.path().join("data"), &["--config", &config]);
    assert!(
        node.server
            .log_since_start()
            .contains("cold.hot_age: the unit M is read as months")
    );

    let names = save("names", "chat/1 \n  \n");
    let archive = format!("{names}.tar");
    for (command, message) in [
        (
            &["stream", "create", "chat/1", "--retention-age", "6m"][..],
            "is read as 6 minutes",
        ),
        (
            &["export", &archive, "--names", &names],
            "spaces around names are ignored",
        ),
    ] {
        let output = run(&[command, &["--url", &node.server.authority, "--token-file", &token]].concat());
        assert!(
            output.status.success() && stderr_of(&output).contains(message),
            "{output:?}"
        );
    }
}
