//! Finished jobs stay finished, and unfinished ones run.

use node_transfer::{Item, ServerSource, Source};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::*;

/// The jobs that [`Site::half_done`] leaves: data, a close, and a new stream.
const UNFINISHED: [&str; 3] = ["orders/a/2 2..4", "orders/a/3 2..2", "orders/a/4 0..2"];
const DELETE_ALL: &str =
    "DELETE orders/a/0; DELETE orders/a/1; DELETE orders/a/2; DELETE orders/a/3; DELETE orders/a/4";

impl Site {
    /// Returns a time before the first jobs were done.
    async fn half_done(&self) -> u64 {
        self.script("PUT wakes; PUT orders/a/0 stream-closed=true < 1").await;
        self.now_ms().await;
        let mut settings = json!({ "type": "pull-wake", "wake_stream": "wakes", "wake_on_close": true });
        (settings["pattern"], settings["streams"]) = (json!("orders/**"), json!(["orders/a/2"]));
        self.http(&format!("PUT {SUBSCRIPTION}"), &settings.to_string()).await;
        self.script("PUT orders/a/1 stream-closed=true < 1; PUT orders/a/2 < 1; PUT orders/a/3 < 1")
            .await;
        let at_ms = self.now_ms().await;
        assert_eq!(self.work().await.len(), 3);
        self.script("POST orders/a/2 < 2; POST orders/a/3 stream-closed=true; PUT orders/a/4 < 1")
            .await;
        at_ms
    }

    /// Stops the worker that runs beside transfers, after the remaining jobs, and returns all of its jobs.
    async fn all_jobs(&self) -> Vec<String> {
        let mut jobs = self.work().await;
        jobs.extend(self.jobs.take().unwrap_or_default());
        jobs.sort();
        jobs
    }

    async fn export(self: &Rc<Self>, selection: &str) -> Archive {
        let (file, transfer, remote) = (MemoryArchive::default(), self.transfer(selection), self.remote());
        let writer = ArchiveWriter::in_memory(&file, &transfer.report).unwrap();
        let source = ServerSource::open(&remote, &transfer).await.unwrap();
        Box::pin(transfer.run(source, &writer)).await.unwrap();
        writer.finish().unwrap();
        Archive::from_bytes(file.bytes()).unwrap()
    }
}

#[test]
fn an_undo_that_is_interrupted_after_any_request_repeats_no_job() {
    with_site(async |site| {
        let since = Moment::DeletedSince(site.half_done().await);
        site.script(DELETE_ALL).await;
        site.script("DELETE wakes").await;
        let remote = site.remote();
        let undo = site.open(&site.transfer("*"), since, Some(&remote)).await.unwrap();
        site.jobs.replace(Some(Vec::new()));
        let mut successes = 0;
        for requests in 0.. {
            site.requests_left.set(requests);
            let transfer = Transfer {
                jobs: 1,
                ..site.transfer("*")
            };
            match Box::pin(transfer.import(undo.source(&transfer).unwrap(), &remote)).await {
                Ok(()) if successes > 0 => break,
                Ok(()) => successes += 1,
                Err(failure) => assert_eq!(site.requests_left.get(), 0, "{failure}: {:?}", site.notices),
            }
        }
        undo.shutdown().await;
        assert_eq!(site.all_jobs().await, UNFINISHED);
    });
}

#[test]
fn jobs_stay_finished_that_were_done_after_the_time_or_just_after_the_deletion() {
    with_site(async |site| {
        let at_ms = site.half_done().await;
        site.extract("orders/a/ orders/beside/", Moment::At(site.now_ms().await))
            .await
            .unwrap();
        let wake = site.claim().await.unwrap();
        site.script(DELETE_ALL).await;
        rt::sleep(Duration::from_millis(200)).await;
        let mut jobs = site.finish(&wake).await;
        site.extract("orders/a/ orders/then/", Moment::At(at_ms)).await.unwrap();
        site.extract("orders/a/", Moment::DeletedSince(at_ms)).await.unwrap();
        jobs.extend(site.work().await);
        jobs.sort();
        assert_eq!(jobs, UNFINISHED);
    });
}

#[test]
fn an_undo_fails_while_the_backup_is_failing_and_names_the_remedy() {
    with_site(async |site| {
        let since = Moment::DeletedSince(site.half_done().await);
        site.script(&format!("{DELETE_ALL}; POST /cluster/backup")).await;
        site.is_backup_failing.set(true);
        let failure = site.extract("orders/", since).await.unwrap_err().to_string();
        assert!(failure.contains("use --at"), "{failure}");
    });
}

#[test]
fn an_extract_at_a_time_keeps_jobs_finished_while_the_backup_is_failing() {
    with_site(async |site| {
        site.half_done().await;
        let at = Moment::At(site.now_ms().await);
        site.work().await;
        site.script(&format!("{DELETE_ALL}; POST /cluster/backup")).await;
        site.is_backup_failing.set(true);
        site.extract("orders/", at).await.unwrap();
        site.assert_said("cannot complete the backup");
        assert_eq!(site.read("orders/a/2").await, json!([1, 2]));
        assert_eq!(site.work().await, [""; 0]);
    });
}

#[test]
fn jobs_keep_their_state_if_a_rollback_follows_the_deletion() {
    within(async {
        let site = Site::start(Some(Duration::from_secs(3600))).await;
        let since = Moment::DeletedSince(site.half_done().await);
        site.script("DELETE orders/a/0; DELETE orders/a/1; DELETE orders/a/2")
            .await;
        let at_ms = site.now_ms().await;
        site.work().await;
        let (site, _) = site.roll_back(at_ms).await;
        site.script("DELETE orders/a/3; DELETE orders/a/4").await;
        site.extract("orders/", since).await.unwrap();
        assert_eq!(site.work().await, UNFINISHED);
        site.stop().await;
    });
}

#[test]
fn the_jobs_that_a_worker_has_skipped_because_of_the_deletion_run() {
    with_site(async |site| {
        let since = Moment::DeletedSince(site.half_done().await);
        let mut wake = site.claim().await.unwrap();
        site.script(DELETE_ALL).await;
        rt::sleep(Duration::from_millis(200)).await;
        wake["streams"] = json!([]);
        site.finish(&wake).await;
        site.extract("orders/", since).await.unwrap();
        assert_eq!(site.work().await, UNFINISHED);
    });
}

/// Deletes a stream with two jobs during its webhook, responds with this body, and undoes the deletion. Returns the
/// acknowledged offset at the next webhook.
async fn undo_after_response(site: &Rc<Site>, body: serde_json::Value) -> serde_json::Value {
    let receiver = rt::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}/hook", receiver.local_addr().unwrap());
    let settings = json!({ "type": "webhook", "pattern": "orders/*", "webhook": { "url": url } });
    site.http(&format!("PUT {SUBSCRIPTION}"), &settings.to_string()).await;
    let since = Moment::DeletedSince(site.now_ms().await);
    site.script("PUT orders/1 < [1,2]").await;
    let (mut connection, _) = receiver.accept().await.unwrap();
    site.script("DELETE orders/1").await;
    rt::sleep(Duration::from_millis(200)).await;
    let length = body.to_string().len();
    let response = format!("HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: {length}\r\n\r\n{body}");
    connection.write_all(response.as_bytes()).await.unwrap();
    connection.read_to_end(&mut Vec::new()).await.unwrap();
    rt::sleep(Duration::from_millis(200)).await;

    site.extract("orders/", since).await.unwrap();
    let subscription = site.http(&format!("GET {SUBSCRIPTION}"), "").await;
    receiver.accept().await.unwrap();
    node_testkit::server::parsed(subscription.to_string())["streams"][0]["acked_offset"].clone()
}

#[test]
fn the_jobs_that_a_webhook_receiver_may_have_skipped_run_and_are_announced() {
    with_site(async |site| {
        let acked = undo_after_response(site, json!({ "done": true })).await;
        assert_eq!(acked, "00000000000000000000");
        site.assert_said("subscription billing may repeat jobs of 1 stream (orders/1)");
    });
}

#[test]
fn the_jobs_that_a_worker_finishes_after_their_stream_is_recreated_stay_finished() {
    with_site(async |site| {
        site.script("PUT wakes").await;
        let settings = json!({ "type": "pull-wake", "wake_stream": "wakes", "pattern": "orders/*" });
        site.http(&format!("PUT {SUBSCRIPTION}"), &settings.to_string()).await;
        let since = Moment::DeletedSince(site.now_ms().await);
        site.script("PUT orders/1 < [1,2]").await;
        let wake = site.claim().await.unwrap();
        site.script("DELETE orders/1; PUT orders/1").await;
        site.finish(&wake).await;
        site.extract("orders/1 orders/old", since).await.unwrap();
        assert_eq!(site.read("orders/old").await, json!([1, 2]));
        assert_eq!(site.work().await, [""; 0]);
    });
}

#[test]
fn the_jobs_that_a_response_acknowledges_after_the_deletion_stay_finished() {
    with_site(async |site| {
        let acks = json!([{ "stream": "orders/1", "offset": "2" }]);
        let body = json!({ "done": true, "failed": [{ "stream": "orders/1" }], "acks": acks });
        assert_eq!(undo_after_response(site, body).await, "00000000000000000002");
    });
}

#[test]
fn positions_follow_their_streams_through_archives_and_new_names() {
    with_site(async |site| {
        let since = Moment::DeletedSince(site.half_done().await);
        let exported = site.export("orders/a/").await;
        site.script(&format!("{DELETE_ALL}; POST /cluster/backup")).await;
        let (file, transfer) = (MemoryArchive::default(), site.transfer("orders/a/ kept/"));
        let undo = site.open(&transfer, since, None).await.unwrap();
        let writer = ArchiveWriter::in_memory(&file, &transfer.report).unwrap();
        Box::pin(transfer.run(undo.source(&transfer).unwrap(), &writer))
            .await
            .unwrap();
        writer.finish().unwrap();
        undo.shutdown().await;
        for (archive, selection) in [
            (exported, "*"),
            (Archive::from_bytes(file.bytes()).unwrap(), "kept/ orders/a/"),
        ] {
            site.jobs.replace(Some(Vec::new()));
            Box::pin(site.transfer(selection).import(archive, &site.remote()))
                .await
                .unwrap();
            assert_eq!(site.all_jobs().await, UNFINISHED);
            site.script(DELETE_ALL).await;
        }
    });
}

#[test]
fn a_complete_export_moves_a_subscription_whose_fences_then_exceed_the_old_ones() {
    with_site(async |old| {
        old.half_done().await;
        let (archive, new) = (old.export("*").await, Site::start(None).await);
        let import = async |subscriptions| {
            let transfer = Transfer {
                subscriptions,
                ..new.transfer("*")
            };
            Box::pin(transfer.import(archive.clone(), &new.remote())).await
        };
        import(false).await.unwrap();
        new.assert_said("add --subscriptions");
        for requests in 0.. {
            new.requests_left.set(requests);
            let Err(failure) = import(true).await else { break };
            assert_eq!(new.requests_left.get(), 0, "{failure}: {:?}", new.notices);
        }
        assert_eq!(new.claim().await, None);
        new.script(&format!("POST {SUBSCRIPTION}/resume")).await;
        let wake = new.claim().await.unwrap();
        let epoch = |wake: &Value| wake["fence"].as_str().unwrap()[..9].to_owned();
        assert!(epoch(&wake) > epoch(&old.claim().await.unwrap()));
        new.jobs.replace(Some(new.finish(&wake).await));
        assert_eq!(new.all_jobs().await, UNFINISHED);
        new.stop().await;
    });
}

#[test]
fn an_export_has_the_positions_from_before_its_streams() {
    with_site(async |site| {
        site.half_done().await;
        let (transfer, remote) = (site.transfer("*"), site.remote());
        let mut source = ServerSource::open(&remote, &transfer).await.unwrap();
        while let Some(Item::Subscription(_)) = source.next().await.unwrap() {}
        while let Some(item) = source.next().await.unwrap() {
            assert!(!matches!(item, Item::Subscription(_)));
        }
    });
}
