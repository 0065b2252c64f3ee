//! A configuration selects the same storage wherever it is used, or is rejected.

use std::{fs, process::Command};

use super::{BINARY, access::check};

#[test]
fn the_paths_of_a_file_are_relative_to_it_and_those_of_flags_are_not() {
    let directory = tempfile::tempdir().unwrap();
    let root = directory.path().canonicalize().unwrap();
    fs::create_dir(root.join("etc")).unwrap();
    fs::write(root.join("etc/rules"), "").unwrap();
    let beside = format!("data_dir = \"{}/etc/data\"", root.display());
    for (setting, flags, expected) in [
        ("server.data_dir = 'data'", &[][..], &*beside),
        ("", &[], &beside),
        ("", &["--data-dir=data"], "data_dir = \"data\""),
    ] {
        fs::write(root.join("etc/node.toml"), format!("access.rules = 'rules'\n{setting}")).unwrap();
        let mut command = Command::new(BINARY);
        command.args(["config", "check", "etc/node.toml"]).args(flags);
        let output = command.current_dir(&root).output().unwrap();
        assert!(String::from_utf8_lossy(&output.stdout).contains(expected), "{output:?}");
    }
    fs::create_dir_all(root.join("data/journal")).unwrap();
    let (code, said) = check(&root, &["etc/node.toml"], &[]);
    assert!(
        code == Some(2) && said.contains("only in the working directory"),
        "{said}"
    );
}

#[test]
fn a_stray_character_selects_no_new_data_directory() {
    let directory = tempfile::tempdir().unwrap();
    for path in ["\"data\"", "~/data", "$HOME/data", "data\u{200b}"] {
        let variables = [("HOLDFAST_SERVER_DATA_DIR", path)];
        let (code, said) = check(directory.path(), &[], &variables);
        assert!(code == Some(2) && said.contains("server.data_dir"), "{path}: {said}");
        fs::create_dir_all(directory.path().join(path).join("journal")).unwrap();
        assert_eq!(check(directory.path(), &[], &variables).0, Some(0), "{path} is in use");
    }
}

#[test]
fn an_s3_bucket_is_not_left_unused() {
    let directory = tempfile::tempdir().unwrap();
    let (code, said) = check(directory.path(), &[], &[("HOLDFAST_S3_BUCKET", "streams")]);
    assert!(code == Some(2) && said.contains("cold.backend"), "{said}");
}
