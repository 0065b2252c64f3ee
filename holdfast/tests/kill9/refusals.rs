//! Data directories that a node refuses at start: with exit code 2 and a message that says what to do.

use std::{fs, path::Path, time::Duration};

use bytes::Bytes;
use harness::Server;
use http::Request;
use http_body_util::Full;
use net::rt;

use super::process::{builder, client, fetch_json, holdfast, run};

/// A node with the data directory `data` and additional settings.
fn node(folder: &Path, name: &str, settings: &str) -> Server {
    let mut server = builder(folder).settings(settings).node(name);
    server.settings.set("server.data_dir", folder.join("data"));
    server
}

/// Creates the data directory of a single node.
fn used(folder: &Path) {
    let mut server = node(folder, "first", "");
    server.start_ready().unwrap();
    server.kill();
}

fn refuses(mut server: Server, because: &[&str]) {
    server.start().unwrap();
    let status = server.wait_exit().unwrap();
    let log = server.log_tail();
    assert_eq!(status.code(), Some(2), "its log:\n{log}");
    for words in because {
        assert!(log.contains(words), "missing {words:?}; its log:\n{log}");
    }
    println!("refused: {}", log.lines().last().unwrap_or_default());
}

#[test]
fn a_directory_in_use_is_refused() {
    let folder = tempfile::tempdir().unwrap();
    let mut first = node(folder.path(), "first", "");
    first.start_ready().unwrap();
    refuses(node(folder.path(), "second", ""), &["in use by another process"]);
    first.wait_ready().unwrap();
}

#[test]
fn a_directory_of_another_node_is_refused() {
    let folder = tempfile::tempdir().unwrap();
    used(folder.path());
    let mut second = node(folder.path(), "second", "");
    second.arguments.extend(["--node-id".into(), "2".into()]);
    refuses(second, &["belongs to node 1", "set `server.node_id = 1`"]);
}

#[test]
fn a_directory_of_another_cluster_is_refused() {
    let folder = tempfile::tempdir().unwrap();
    let config = |name: &str, more: &str| format!("[cluster]\nname = '{name}'\n{more}");
    used(folder.path());
    // Only the node that begins a cluster can bring the data of a single node.
    let settings = config(
        "other",
        "bootstrap_node_id = 2\nroutes = [\"127.0.0.1:1\"]\n[server]\nadvertise = \"127.0.0.1:2\"",
    );
    let second = node(folder.path(), "second", &settings);
    refuses(second, &["belongs to a single node", "cluster `other`"]);

    let settings = config("first", "bootstrap_node_id = 1");
    let mut third = node(folder.path(), "third", &settings);
    third.start_ready().unwrap();
    third.kill();
    let settings = config("other", "bootstrap_node_id = 1");
    let fourth = node(folder.path(), "fourth", &settings);
    refuses(fourth, &["belongs to cluster `first`", "cluster `other`"]);
}

#[test]
fn a_directory_with_another_number_of_groups_is_refused() {
    let folder = tempfile::tempdir().unwrap();
    let config = |groups| format!("[cluster]\nname = 'c'\nbootstrap_node_id = 1\ngroups = {groups}");
    let settings = config(4);
    let mut first = node(folder.path(), "first", &settings);
    first.start_ready().unwrap();
    first.kill();
    let settings = config(8);
    refuses(
        node(folder.path(), "second", &settings),
        &["created with 4 groups", "cluster.groups = 4"],
    );
}

#[test]
fn a_directory_that_requires_access_control_is_refused_without_it() {
    let folder = tempfile::tempdir().unwrap();
    let with = |settings: &str| node(folder.path(), "node", settings);
    let rules = "access.jwt_secret = '$KILL9_CLUSTER_SECRET'\naccess.jwt_issuer = 'i'\naccess.jwt_audience = 'a'";
    refuses(with("access.required = true"), &["access control is not configured"]);
    with(rules).start_ready().unwrap();
    refuses(with(""), &["requires access control", "`access.required = false`"]);
    run(async {
        let checked = holdfast(&["config", "check", &with("").write_config().unwrap()]).await;
        checked.assert(2, &["requires access control"]);
    });
    with("access.required = false").start_ready().unwrap();
    with("").start_ready().unwrap();
    with(rules).start_ready().unwrap();
    refuses(with(""), &["requires access control"]);
}

#[test]
fn a_directory_of_a_newer_version_is_refused() {
    let folder = tempfile::tempdir().unwrap();
    used(folder.path());
    let file = folder.path().join("data/identity");
    let identity = fs::read_to_string(&file).unwrap();
    let (header, rest) = identity.split_once('\n').unwrap();
    assert!(header.starts_with("holdfast identity "));
    fs::write(&file, format!("holdfast identity 99\n{rest}")).unwrap();
    refuses(
        node(folder.path(), "second", ""),
        &["written by a newer version of Holdfast"],
    );
}

#[test]
fn a_damaged_identity_is_refused() {
    let folder = tempfile::tempdir().unwrap();
    used(folder.path());
    let file = folder.path().join("data/identity");
    let mut identity = fs::read(&file).unwrap();
    let at = identity.len() / 2;
    identity[at] ^= 1;
    fs::write(&file, identity).unwrap();
    refuses(node(folder.path(), "second", ""), &["`identity`", "corrupt"]);
}

/// The header of a segment has the version at byte 8, and the checksum of the first 60 bytes at byte 60.
#[test]
fn a_journal_of_a_newer_version_is_refused() {
    let folder = tempfile::tempdir().unwrap();
    used(folder.path());
    let mut segments = 0;
    for entry in fs::read_dir(folder.path().join("data/journal")).unwrap() {
        let path = entry.unwrap().path();
        let mut bytes = fs::read(&path).unwrap();
        if bytes.starts_with(b"HOLDJRNL") {
            bytes[8] += 1;
            let crc = crc32c::crc32c(&bytes[..60]);
            bytes[60..64].copy_from_slice(&crc.to_le_bytes());
            fs::write(&path, bytes).unwrap();
            segments += 1;
        }
    }
    assert!(segments > 0);
    refuses(node(folder.path(), "second", ""), &["journal", "version 2"]);
}

#[test]
fn a_directory_that_lost_its_identity_is_refused() {
    let folder = tempfile::tempdir().unwrap();
    used(folder.path());
    fs::remove_file(folder.path().join("data/identity")).unwrap();
    refuses(
        node(folder.path(), "second", ""),
        &["contains a journal but no file `identity`"],
    );
}

/// After a purge, the journal lacks what only the index holds.
#[test]
fn an_index_that_was_removed_after_a_purge_is_refused() {
    run(async {
        let folder = tempfile::tempdir().unwrap();
        let settings = "[raft]\nsnapshot_entries = 10\nkeep_entries = 0\n[index]\nflush_interval = '100ms'";
        let mut first = node(folder.path(), "first", settings);
        first.start_ready().unwrap();
        let client = client();
        let put = Request::put(format!("http://{}/v1/stream/s", first.authority)).header("content-type", "text/plain");
        let put = put.body(Full::new(Bytes::from_static(b"kept"))).unwrap();
        assert_eq!(client.call(put, Duration::from_secs(10)).await.unwrap().status(), 201);
        loop {
            let status = fetch_json(&first, "/cluster/status").await.unwrap();
            let groups = status["groups"].as_array().expect("groups");
            if groups.iter().any(|group| group["purged"].is_object()) {
                break;
            }
            rt::sleep(Duration::from_millis(50)).await;
        }
        // The next sync records the purge in the journal.
        let post =
            Request::post(format!("http://{}/v1/stream/s", first.authority)).header("content-type", "text/plain");
        let post = post.body(Full::new(Bytes::from_static(b"more"))).unwrap();
        assert_eq!(client.call(post, Duration::from_secs(10)).await.unwrap().status(), 204);
        first.kill();
        fs::remove_dir_all(folder.path().join("data/index")).unwrap();
        let second = node(folder.path(), "second", settings);
        refuses(
            second,
            &["the index does not belong to this journal", "holdfast recover"],
        );
    });
}
