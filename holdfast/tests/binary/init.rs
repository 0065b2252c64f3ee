//! `holdfast cluster init`. `ci/suites/guides/run` starts the cluster that it writes.

use std::{
    collections::BTreeMap,
    fs,
    net::TcpListener,
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
    process::Output,
    time::{Duration, UNIX_EPOCH},
};

use super::{assert_fails, run, stderr_of};

fn init(directory: &Path, arguments: &[&str]) -> Output {
    run(&[&["cluster", "init", "--dir", directory.to_str().unwrap()], arguments].concat())
}

/// The content of every file below a directory, all of which must be private.
fn files(directory: &Path) -> BTreeMap<PathBuf, String> {
    let mut all = BTreeMap::new();
    for path in fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path()) {
        assert_eq!(
            path.metadata().unwrap().permissions().mode() & 0o077,
            0,
            "{}",
            path.display()
        );
        if path.is_dir() {
            all.extend(files(&path));
        } else {
            all.insert(path.clone(), fs::read_to_string(path).unwrap());
        }
    }
    all
}

#[test]
fn a_node_is_added_with_the_settings_of_the_first_and_can_be_moved_anywhere() {
    let root = tempfile::tempdir().unwrap();
    let directory = root.path().join("it's mine");
    let output = init(
        &directory,
        &["a.example", "192.0.2.2:80", "[2001:db8::3]", "--name", "prod"],
    );
    assert!(output.status.success(), "{}", stderr_of(&output));
    assert!(String::from_utf8_lossy(&output.stdout).contains(r"it'\''s mine/node3' [2001:db8::3]:holdfast-node"));
    let first = directory.join("node1/holdfast.toml");
    let edited = fs::read_to_string(&first).unwrap() + "[http]\nmax_body = '8MB'\n";
    fs::write(&first, format!("\u{feff}{}", edited.replace('\n', "\r\n"))).unwrap();
    let before = files(&directory);

    assert!(stderr_of(&init(&directory, &["--add", "A.example:4437"])).contains("would be two nodes"));
    assert!(stderr_of(&init(&directory, &["d.example"])).contains("exists already"));
    assert_eq!(files(&directory), before);
    assert!(init(&directory, &["--add", "d.example"]).status.success());
    let after = files(&directory);
    assert!(before.iter().all(|(path, content)| after[path] == *content));

    let moved = root.path().join("etc");
    fs::rename(directory.join("node4"), &moved).unwrap();
    let checked = run(&["config", "check", moved.join("holdfast.toml").to_str().unwrap()]);
    assert!(checked.status.success(), "{}", stderr_of(&checked));
    let settings = String::from_utf8_lossy(&checked.stdout);
    let routes = r#"routes = ["a.example:4437", "192.0.2.2:80", "[2001:db8::3]:4437"]"#;
    for line in ["node_id = 4", r#"name = "prod""#, r#"max_body = "8000000B""#, routes] {
        assert!(settings.lines().any(|printed| printed == line), "{line}: {settings}");
    }
    assert!(!settings.contains(before[&directory.join("node1/cluster.secret")].trim()));
}

#[test]
fn flags_become_settings_and_the_groups_suffice() {
    let root = tempfile::tempdir().unwrap();
    let directory = root.path().join("cluster");
    let prints = |line: &str, expected: &str| {
        let output = init(&directory, &line.split(' ').collect::<Vec<_>>());
        assert!(String::from_utf8_lossy(&output.stdout).contains(expected), "{output:?}");
    };
    let has = |node: u32, lines: &[&str]| {
        let text = fs::read_to_string(directory.join(format!("node{node}/holdfast.toml"))).unwrap();
        for line in lines {
            assert!(text.replace('"', "").lines().any(|it| it == *line), "{line}: {text}");
        }
    };
    let flags = "--zones x,y,z --data-dir /srv/streams --s3 s3://bucket/a/b --s3-endpoint http://127.0.0.1:1";
    prints(&format!("a:5001 a:5002 b c d {flags}"), "can grow to 24 storage nodes");
    has(1, &["zone = x", "data_dir = /srv/streams/node1", "required = true"]);
    has(2, &["zone = y", "data_dir = /srv/streams/node2"]);
    has(4, &["zone = x", "data_dir = /srv/streams"]);
    prints("--add e --zones z", "ReadWritePaths=\"/srv/streams\"");
    has(6, &["zone = z", "data_dir = /srv/streams", "groups = 8"]);
    has(
        6,
        &["backend = s3", "bucket = bucket", "prefix = a/b", "addressing = path"],
    );
    prints("--add f", "--zones was not given");

    fs::remove_dir_all(&directory).unwrap();
    prints("a:5001 a:5002 b c --groups 1", "1 of the 4 nodes will store nothing");
    has(2, &["data_dir = {config_dir}/data"]);
    has(3, &["data_dir = /var/lib/holdfast"]);
}

#[test]
fn invalid_arguments_are_rejected_before_anything_is_written() {
    let root = tempfile::tempdir().unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let used = listener.local_addr().unwrap().to_string();
    let table: [(&[&str], &str); _] = [
        (&["a.example", "--zones", "a,b"], "more zones"),
        (&["a.example", "--zones", "a b"], "server.zone: invalid name"),
        (&["a.example", "--groups", "0"], "cluster.groups"),
        (&["a.example", "--data-dir", "data"], "absolute path"),
        (&["a.example", "--s3", "https://bucket"], "expected s3://"),
        (
            &["a.example", "--s3", "s3://bucket", "--s3-endpoint", "store"],
            "expected a URL",
        ),
        (&["a.example", "https://b.example"], "without a scheme"),
        (&["localhost:1", "127.0.0.1:1"], "would be two nodes"),
        (&["localhost:1", "a.example"], "cannot reach each other"),
        (&[&used], "is in use"),
        (&["a.example", "--name", "a\"b"], "cluster.name: invalid name"),
        (&["a.example", "--add"], "has no nodes"),
    ];
    for (arguments, expected) in table {
        let output = init(&root.path().join("cluster"), arguments);
        assert_fails(&output, 2, expected);
        assert_eq!(fs::read_dir(root.path()).unwrap().count(), 0);
    }
}

fn renew(directory: &Path, arguments: &[&str]) -> Output {
    run(&[&["cluster", "renew", "--dir", directory.to_str().unwrap()], arguments].concat())
}

#[test]
fn a_renewal_keeps_all_names_and_the_previous_files() {
    let root = tempfile::tempdir().unwrap();
    let directory = root.path().join("cluster");
    assert!(init(&directory, &["a.example", "b.example"]).status.success());
    for (previous, arguments, replaced) in [
        ("previous-1", &["--add-name", "lb.example"][..], 4),
        ("previous-2", &["--authority"], 7),
    ] {
        let mut before = files(&directory);
        let output = renew(&directory, arguments);
        assert!(output.status.success(), "{}", stderr_of(&output));
        let after = files(&directory);
        before.retain(|path, content| after[path] != *content);
        assert_eq!(before.len(), replaced);
        for (path, content) in before {
            assert_eq!(
                after[&directory.join(previous).join(path.strip_prefix(&directory).unwrap())],
                content
            );
        }
    }
    assert!(init(&directory, &["--add", "c.example"]).status.success());
    for (node, own) in [(1, "a.example"), (3, "c.example")] {
        let pem = fs::read(directory.join(format!("node{node}/node.pem"))).unwrap();
        let (_, pem) = x509_parser::pem::parse_x509_pem(&pem).unwrap();
        let der = String::from_utf8_lossy(&pem.contents);
        assert!(der.contains(own) && der.contains("lb.example"));
        assert_eq!(der.matches(".example").count(), 2);
    }

    fs::write(directory.join("node3/node.pem"), "truncated").unwrap();
    let before = files(&directory);
    for (arguments, expected) in [
        (&["--add-name", "https://lb"][..], "without a scheme"),
        (&[], "node3/node.pem is not"),
    ] {
        let output = renew(&directory, arguments);
        assert_fails(&output, 2, expected);
        assert_eq!(files(&directory), before);
    }
}

#[test]
fn white_space_at_the_end_of_a_secret_causes_a_warning() {
    let root = tempfile::tempdir().unwrap();
    let directory = root.path().join("cluster");
    assert!(init(&directory, &["a.example", "b.example"]).status.success());
    for (end, warns) in [("\r\n", false), (" \n", true), ("\t", true)] {
        fs::write(directory.join("node1/cluster.secret"), "s".repeat(32) + end).unwrap();
        let checked = run(&[
            "config",
            "check",
            directory.join("node1/holdfast.toml").to_str().unwrap(),
        ]);
        assert_eq!(
            stderr_of(&checked).contains("cluster.secret ends with white space"),
            warns,
            "{end:?}"
        );
    }
}

#[test]
fn a_ca_certificate_that_expires_soon_causes_a_warning_until_it_has_a_successor() {
    let root = tempfile::tempdir().unwrap();
    let directory = root.path().join("cluster");
    assert!(init(&directory, &["a.example", "b.example"]).status.success());
    let config = directory.join("node1/holdfast.toml");
    let text = fs::read_to_string(&config).unwrap();
    fs::write(
        &config,
        text.replace("[tls]", "[tls]\nclient_ca = '{config_dir}/clients.pem'"),
    )
    .unwrap();
    let mut roots = String::new();
    for (days, warns) in [(10, true), (100, false)] {
        let mut params = rcgen::CertificateParams::default();
        params.not_after =
            rcgen::date_time_ymd(1970, 1, 1) + UNIX_EPOCH.elapsed().unwrap() + Duration::from_hours(24 * days);
        roots += &params.self_signed(&rcgen::KeyPair::generate().unwrap()).unwrap().pem();
        fs::write(directory.join("node1/clients.pem"), &roots).unwrap();
        let checked = run(&["config", "check", config.to_str().unwrap()]);
        assert!(checked.status.success(), "{}", stderr_of(&checked));
        assert_eq!(
            stderr_of(&checked).contains("in tls.client_ca expires at"),
            warns,
            "{days} days"
        );
    }
}
