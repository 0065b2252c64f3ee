//! Archives of every release are imported and updated.

use std::{fs, io, path::Path};

use node::copy_api::{PAGE_APPENDS_MAX, PAGE_PRODUCERS_MAX, Page};
use node_testkit::server::{Server, header, with_server};
use node_transfer::{
    ServerSource, Totals, Transfer,
    archive::{Archive, ArchiveWriter, OnDamage},
};
use serde_json::{Value, json};

use super::{golden, items, members, pack_with_checksums};
use crate::client::{call, everything, remote, send, transfer};

async fn import(server: &Server, bytes: Vec<u8>) {
    everything()
        .import(Archive::from_bytes(bytes.into()).unwrap(), &remote(server))
        .await
        .unwrap();
}

/// Returns the totals, and the items of the streams of `chat`.
async fn export(server: &Server, path: &Path) -> (Totals, Vec<String>) {
    let (transfer, remote) = (everything(), remote(server));
    let writer = ArchiveWriter::create(path, Some(7), &transfer.report).unwrap();
    transfer
        .run(ServerSource::open(&remote, &transfer).await.unwrap(), &writer)
        .await
        .unwrap();
    writer.check_nothing_lost().and_then(|()| writer.finish()).unwrap();
    let archive = Archive::open(path, &mut io::empty(), OnDamage::Reject, &everything().report).unwrap();
    assert_eq!(archive.exported_ms(), Some(7));
    let mut items = items(archive);
    items.retain(|item| item.starts_with("chat/"));
    items.sort();
    (transfer.report.totals(), items)
}

#[test]
fn the_archive_of_each_release_is_imported_and_updated() {
    for version in [1, 2] {
        with_server(async |server| {
            import(server, golden(version)).await;
            assert_eq!(call(server, "GET chat/a?offset=4", "").await, json!([3, 44]));
            assert_eq!(call(server, "GET /v1/snapshot/chat/a?offset=6", "").await, "state");
            assert_eq!(
                header(send(server, "HEAD chat/b", "").await.headers(), "stream-closed"),
                "true"
            );
            let jobs = call(server, "GET __ds/subscriptions/jobs", "").await;
            assert_eq!(
                jobs["streams"][0]["acked_offset"]
                    .as_str()
                    .and_then(node::stream::byte_offset),
                Some(6)
            );
            let fenced = send(server, "POST chat/a producer-id=p producer-epoch=4 producer-seq=0", "5").await;
            assert_eq!(fenced.status(), if version == 1 { 200 } else { 403 });

            // As if this cluster had written the archive, so that an update may reuse its data.
            let head = send(server, "HEAD chat/a", "").await;
            let mut members = members(&golden(version));
            for (_, content) in members
                .iter_mut()
                .filter(|(path, _)| version == 1 && path.ends_with("stream.json"))
            {
                let mut record: Value = serde_json::from_slice(content).unwrap();
                record["incarnation"] = header(head.headers(), "stream-incarnation").into();
                *content = record.to_string().into();
            }
            let directory = tempfile::tempdir().unwrap();
            let (updated, fresh) = (directory.path().join("updated"), directory.path().join("fresh"));
            fs::write(&updated, pack_with_checksums(members)).unwrap();
            export(server, &updated).await;

            call(
                server,
                "POST chat/a producer-id=q producer-epoch=0 producer-seq=0",
                "666",
            )
            .await;
            call(server, "PUT /v1/retention/chat/a?offset=6", "").await;
            let (totals, items) = export(server, &updated).await;
            assert_eq!((totals.copied, totals.bytes, totals.unchanged), (1, 4, 2));
            assert_eq!(items, export(server, &fresh).await.1);
        });
    }
}

/// The golden archive, in which `chat/a` has a retention of an hour, and so many appends from 1970.
fn outdated(count: usize) -> Archive {
    let mut edited = members(&golden(2));
    let (path, _) = edited
        .iter()
        .find(|(path, _)| path.ends_with("producers.jsonl"))
        .unwrap();
    let directory = path.replace("producers.jsonl", "");
    for (path, content) in &mut edited {
        let text = match path.strip_prefix(&directory) {
            Some("stream.json") => {
                let mut record: Value = serde_json::from_slice(content).unwrap();
                record["tail_offset"] = (4 + 2 * count).into();
                record["retention"]["age_seconds"] = 3600.into();
                record["writer"]["created_at_ms"] = 1.into();
                record["writer"]["last_write_at_ms"] = 1000.into();
                record.to_string()
            }
            Some("data") => "1\n".repeat(count),
            Some("appends.jsonl") => "[2,1000]\n".repeat(count),
            _ => continue,
        };
        *content = text.into();
    }
    Archive::from_bytes(pack_with_checksums(edited).into()).unwrap()
}

#[test]
fn data_that_is_older_than_its_retention_is_imported_with_its_times() {
    with_server(async |server| {
        let import = async |count: usize| {
            let transfer = Transfer {
                restarts_retention: true,
                ..transfer("chat/a")
            };
            transfer.import(outdated(count), &remote(server)).await.unwrap();
            let page = send(server, "GET /v1/copy/chat/a", "").await;
            let (page, ..) = Page::decode(page.body()).unwrap();
            assert_eq!(page.appends, vec![(2, 1000).into(); count]);
            page.stream.retention_age_seconds
        };
        for count in [3, 3, 4] {
            assert_eq!(import(count).await, Some(3600));
        }
        // A retention that the user has removed stays removed.
        call(server, "PATCH chat/a stream-retention-age=none", "").await;
        assert_eq!(import(5).await, None);
    });
}

#[test]
fn more_appends_and_producers_than_fit_in_a_page_survive_a_round_trip() {
    let count = PAGE_APPENDS_MAX + 10;
    let appends: Vec<_> = (0..count).map(|number| format!("[2,{}]\n", 1000 + number)).collect();
    let mut edited = members(&golden(2));
    let (path, producer) = edited
        .iter()
        .find(|(path, _)| path.ends_with("producers.jsonl"))
        .unwrap()
        .clone();
    let (directory, producer) = (
        path.replace("producers.jsonl", ""),
        String::from_utf8(producer).unwrap(),
    );
    let renamed = |number| producer.replace(r#""p""#, &format!(r#""p{number:04}""#));
    let producers: Vec<_> = (0..PAGE_PRODUCERS_MAX + 10).map(renamed).collect();
    for (path, content) in &mut edited {
        let tail = format!(r#""tail_offset":{}"#, 4 + 2 * count);
        let text = match path.strip_prefix(&directory) {
            Some("stream.json") => String::from_utf8_lossy(content).replace(r#""tail_offset":9"#, &tail),
            Some("data") => "1\n".repeat(count),
            Some("appends.jsonl") => appends.concat(),
            Some("producers.jsonl") => producers.concat(),
            _ => continue,
        };
        *content = text.into();
    }
    with_server(async |server| {
        import(server, pack_with_checksums(edited)).await;
        let file = tempfile::NamedTempFile::new().unwrap();
        // The second export takes the appends from the first.
        for _ in 0..2 {
            export(server, file.path()).await;
            let members = members(&fs::read(file.path()).unwrap());
            for lines in [&appends, &producers] {
                assert!(
                    members.iter().any(|(_, content)| content == lines.concat().as_bytes()),
                    "{}",
                    lines[0]
                );
            }
        }
    });
}
