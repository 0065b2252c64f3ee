//! An update names everything that it would drop.

use node_testkit::server::{Server, with_server};
use node_transfer::{
    ServerSource,
    archive::{ArchiveWriter, MemoryArchive},
};

use crate::client::{call, remote, transfer};

const JOBS: &str = "__ds/subscriptions/jobs";

/// Updates the archive, and returns what that has dropped.
async fn export(server: &Server, file: &MemoryArchive, selection: &str) -> String {
    // Subscriptions learn of changes asynchronously.
    net::rt::sleep(std::time::Duration::from_secs(1)).await;
    let (export, from) = (transfer(selection), remote(server));
    let writer = ArchiveWriter::in_memory(file, &export.report).unwrap();
    let source = ServerSource::open(&from, &export).await.unwrap();
    export.run(source, &writer).await.unwrap();
    let lost = writer.lost().unwrap();
    assert_eq!(writer.check_nothing_lost().is_err(), lost.is_some());
    writer.finish().unwrap();
    lost.map(|lost| lost.names.join(", ")).unwrap_or_default()
}

#[test]
fn an_update_names_the_subscriptions_buckets_and_state_that_it_drops() {
    let create = |pattern| {
        format!(r#"PUT {JOBS} < {{"type":"pull-wake","pattern":"{pattern}","wake_stream":"w","start":"earliest"}}"#)
    };
    let (same, other) = (create("chat/*"), create("chat/**"));
    let seek = format!(r#"POST {JOBS}/seek < {{"stream":"chat/a","offset":"2"}}"#);
    let patch = format!(r#"PATCH {JOBS} < {{"description":"new"}}"#);
    let setup = format!("PUT w; PUT /empty; PUT chat/a < 1; PUT chat/b < 1; {same}; {seek}");
    let table = [
        (
            "*",
            format!("POST chat/a < 2; PATCH /empty stream-retention-age=9; {patch}"),
            "",
        ),
        ("*", format!("DELETE {JOBS}"), "subscription jobs"),
        ("chat/", format!("DELETE {JOBS}"), "subscription jobs"),
        ("*", format!("DELETE {JOBS}; {same}"), "subscription jobs"),
        ("*", format!("DELETE {JOBS}; {other}; {seek}"), "subscription jobs"),
        ("*", format!("DELETE {JOBS}; {same}; {seek}"), ""),
        ("*", "DELETE /empty".to_owned(), "bucket empty"),
        ("*", "DELETE chat/a".to_owned(), "chat/a"),
        // It has the data, but not its commit times.
        ("*", "DELETE chat/b; PUT chat/b < 1".to_owned(), "chat/b"),
    ];
    for (selection, change, expected) in &table {
        with_server(async |server| {
            let file = MemoryArchive::default();
            for (script, lost) in [(&setup, ""), (change, expected)] {
                for step in script.split("; ") {
                    let (line, body) = step.split_once(" < ").unwrap_or((step, ""));
                    call(server, line, body).await;
                    net::rt::sleep(std::time::Duration::from_millis(500)).await;
                }
                assert_eq!(export(server, &file, selection).await, lost, "{script}");
            }
            assert_eq!(export(server, &file, selection).await, "");
        });
    }
}
