//! Names with bidirectional control characters, which would reorder the text around them.

use std::{fs, os::unix::fs::PermissionsExt};

use harness::Builder;

use super::{BINARY, run, stderr_of};

const OVERRIDE: char = '\u{202e}';

#[test]
fn bidirectional_controls_are_escaped_in_output_and_logs() {
    for format in ["text", "json"] {
        let directory = tempfile::tempdir().unwrap();
        // The log names the data directory in a notice, and in the warning about its permissions.
        let data = directory.path().join(format!("no{OVERRIDE}de"));
        fs::create_dir(&data).unwrap();
        fs::set_permissions(&data, fs::Permissions::from_mode(0o755)).unwrap();
        let mut server = Builder::new(BINARY, directory.path()).node("node");
        server.settings.set("server.data_dir", &data);
        server.settings.set("log.filter", "info").set("log.format", format);
        server.start_ready().unwrap();
        // Returns standard output.
        let holdfast = |words: &[&str], code: i32| {
            let output = run(&[words, &["--url", server.authority.as_str()]].concat());
            let errors = stderr_of(&output);
            assert_eq!(output.status.code(), Some(code), "{words:?}: {errors}");
            let printed = String::from_utf8(output.stdout).unwrap();
            assert!(
                !printed.contains(OVERRIDE) && !errors.contains(OVERRIDE),
                "{words:?}: {printed:?} {errors:?}"
            );
            printed
        };
        let (name, id) = (format!("chat/a{OVERRIDE}txt"), format!("jobs{OVERRIDE}"));
        holdfast(&["stream", "create", &name], 0);
        holdfast(&["stream", "copy", &format!("{name}-missing"), "other"], 1);
        holdfast(&["stream", "rm", "--prefix", "chat/", "--dry-run"], 0);
        holdfast(
            &[
                "subscription",
                "create",
                &id,
                "--start=now",
                "--stream",
                &name,
                "--wake-stream",
                "wakes",
            ],
            0,
        );
        assert!(holdfast(&["subscription", "show", &id], 0).contains(r"chat/a\u202etxt"));
        let entry: serde_json::Value = serde_json::from_str(&holdfast(&["stream", "ls", "chat", "--json"], 0)).unwrap();
        assert_eq!(entry["stream_id"], format!("a{OVERRIDE}txt"));
        let listed = holdfast(&["stream", "ls", "chat"], 0);
        holdfast(&["stream", "rm", listed.trim_end()], 0);
        let log = server.log_since_start();
        assert!(log.contains(r"no\u202ede") && !log.contains(OVERRIDE), "{log}");
    }
}
