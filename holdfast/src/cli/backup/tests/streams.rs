//! Which streams come back, and in which state.

use std::sync::Arc;

use net::clock::Clock;
use node_testkit::time::until;

use super::*;

#[test]
fn one_extract_brings_back_each_deleted_stream_in_its_last_state() {
    with_site(async |site| {
        site.script("PUT /chat stream-retention-bytes=100000; PUT chat/old < 0; DELETE chat/old")
            .await;
        site.script("PUT other/source < [1,2]; PUT chat/fork stream-forked-from=/v1/stream/other/source")
            .await;
        let since = Moment::DeletedSince(site.now_ms().await);
        site.script("PUT chat/1 < 1; POST chat/1 producer-id=p producer-epoch=2 producer-seq=0 < 2")
            .await;
        site.script("PUT /v1/snapshot/chat/1?offset=2 < 7; POST chat/fork < 3; DELETE other/source")
            .await;
        let page = async || {
            node::copy_api::Page::decode(
                site.call("GET /v1/copy/chat/1?producers=&snapshot=true", "")
                    .await
                    .body(),
            )
            .unwrap()
        };
        let before = page().await;
        site.script("DELETE chat/1; PUT chat/2 < 1; DELETE chat/2; PUT chat/2 < 2; DELETE chat/2")
            .await;
        site.script("PUT chat/2; DELETE chat/2; DELETE chat/fork; PUT chat/ttl stream-ttl=1 < 5")
            .await;
        until("the bucket is deleted", async || {
            site.call("DELETE /chat", "").await.status() == 204
        })
        .await;

        let unselected = site.extract("chat", since).await.unwrap_err().to_string();
        assert!(unselected.contains("did you mean the prefix chat/"), "{unselected}");
        site.extract("chat/", since).await.unwrap();
        site.assert_said("expired data of 1 stream (chat/ttl)");
        site.assert_said("earlier incarnations of 1 stream (chat/2)");
        let after = page().await;
        assert_eq!(
            (after.0.appends, after.0.producers, after.1, after.2),
            (before.0.appends, before.0.producers, before.1, before.2)
        );
        assert_eq!(site.read("chat/2").await, json!([2]));
        assert_eq!(site.read("chat/fork").await, json!([1, 2, 3]));
        for path in ["chat/old", "chat/ttl"] {
            assert_eq!(site.read(path).await, 404);
        }
        assert_eq!(
            site.call("GET /chat", "").await.headers()["stream-retention-bytes"],
            "100000"
        );
        site.extract("chat/ttl", since).await.unwrap();
        assert_eq!(site.read("chat/ttl").await, json!([5]));
    });
}

#[test]
fn a_recreated_stream_and_the_bucket_stay_as_they_are() {
    with_site(async |site| {
        site.script("PUT /chat stream-retention-bytes=100000; PUT chat/1 < 1; PUT chat/2 < 2")
            .await;
        let at_ms = site.now_ms().await;
        site.script("DELETE chat/1; DELETE chat/2; PUT chat/1 < 9; PATCH /chat stream-retention-bytes=none")
            .await;
        for moment in [Moment::DeletedSince(at_ms), Moment::At(at_ms)] {
            assert_eq!(site.extract("chat/", moment).await.unwrap_err().code(), "incomplete");
            site.assert_said("--as");
            assert_eq!(
                [site.read("chat/1").await, site.read("chat/2").await],
                [json!([9]), json!([2])]
            );
            assert_eq!(
                site.call("GET /chat", "").await.headers().get("stream-retention-bytes"),
                None
            );
        }
    });
}

#[test]
fn a_last_incarnation_that_has_only_a_snapshot_is_not_passed_over() {
    with_site(async |site| {
        let since = Moment::DeletedSince(site.now_ms().await);
        site.script("PUT a < 1; DELETE a; PUT a < 2; PUT /v1/snapshot/a?offset=2 < 7")
            .await;
        site.script("PUT /v1/retention/a?offset=2; DELETE a").await;
        site.extract("a", since).await.unwrap();
        assert_eq!(site.http("GET /v1/snapshot/a?offset=2", "").await, 7);
    });
}

#[test]
fn data_that_retention_has_removed_comes_back_without_the_age_limit() {
    with_site(async |site| {
        site.script("PUT log stream-retention-age=1 < 1").await;
        let at = Moment::At(site.now_ms().await);
        until("the data is trimmed", async || site.read("log").await != json!([1])).await;
        site.extract("log old", at).await.unwrap();
        site.assert_said("without the age limit");
        rt::sleep(Duration::from_secs(3)).await;
        assert_eq!(site.read("old").await, json!([1]));
    });
}

#[test]
fn the_age_limit_is_also_dropped_if_the_cluster_is_ahead_of_the_local_clock() {
    struct StoppedClock(u64);

    impl Clock for StoppedClock {
        fn now_ms(&self) -> u64 {
            self.0
        }
    }

    with_site(async |site| {
        site.script("PUT log stream-retention-age=1 < 1").await;
        let at_ms = site.now_ms().await;
        until("the data is trimmed", async || site.read("log").await != json!([1])).await;
        site.script("PUT other < 2").await;
        let (mut transfer, remote) = (site.transfer("log old"), site.remote());
        transfer.clock = Arc::new(StoppedClock(at_ms));
        let undo = site.open(&transfer, Moment::At(at_ms), Some(&remote)).await.unwrap();
        let import = transfer.import(undo.source(&transfer).unwrap(), &remote);
        Box::pin(import).await.unwrap();
        undo.shutdown().await;
        site.assert_said("without the age limit");
        rt::sleep(Duration::from_secs(3)).await;
        assert_eq!(site.read("old").await, json!([1]));
    });
}

#[test]
fn by_default_a_deletion_is_undone_after_it_is_backed_up() {
    within(async {
        let site = Site::start(None).await;
        site.script("PUT chat/1 < 1; POST /cluster/backup").await;
        until("the restorable period has begun", async || {
            let report = site.http("GET /cluster/nodes", "").await.to_string();
            report.contains("restorable_since_ms")
        })
        .await;
        let since = Moment::DeletedSince(site.now_ms().await);
        site.script("POST chat/1 < 2; DELETE chat/1; POST /cluster/backup")
            .await;
        site.extract("chat/", since).await.unwrap();
        assert_eq!(site.read("chat/1").await, json!([1, 2]));
        site.stop().await;
    });
}

#[test]
fn without_a_period_a_deletion_is_undone_before_it_is_backed_up() {
    within(async {
        let site = Site::start(Some(Duration::ZERO)).await;
        site.script("PUT chat/1 < 1; PUT chat/2 < 2; POST /cluster/backup")
            .await;
        let since = Moment::DeletedSince(site.now_ms().await);
        site.script("DELETE chat/1").await;
        site.extract("chat/", since).await.unwrap();
        site.assert_said("lacks the deletion of 1 stream (chat/1)");
        assert_eq!(site.read("chat/1").await, json!([1]));
        site.stop().await;
    });
}

#[test]
fn without_a_period_a_recreated_name_does_not_hide_its_deletion() {
    within(async {
        let site = Site::start(Some(Duration::ZERO)).await;
        site.script("PUT chat/used < 1; PUT chat/kept < 2; POST /cluster/backup")
            .await;
        let since = Moment::DeletedSince(site.now_ms().await);
        site.script("DELETE chat/used; PUT chat/used < 3").await;
        for (selection, name) in [("chat/ old/", "old/used"), ("chat/used named", "named")] {
            site.extract(selection, since).await.unwrap();
            site.assert_said("lacks the deletion of 1 stream (chat/used)");
            assert_eq!(site.read(name).await, json!([1]));
        }
        site.stop().await;
    });
}

#[test]
fn a_deleted_copy_without_the_snapshot_does_not_hide_its_original() {
    with_site(async |site| {
        site.script("PUT chat/1 < 1").await;
        let before_ms = site.now_ms().await;
        site.script("PUT /v1/snapshot/chat/1?offset=2 < 777; DELETE chat/1")
            .await;
        // It leaves the same as an undo that is interrupted before the snapshot.
        site.extract("chat/1", Moment::At(before_ms)).await.unwrap();
        site.script("DELETE chat/1").await;
        site.extract("chat/1", Moment::DeletedSince(before_ms)).await.unwrap();
        let page = site.call("GET /v1/copy/chat/1?snapshot=true", "").await;
        assert!(page.body().ends_with(b"777"), "{page:?}");
    });
}

#[test]
fn the_return_of_erased_data_is_announced() {
    with_site(async |site| {
        site.script("PUT users/ann < 1; PUT users/bob < 2; PUT users/eve < 3")
            .await;
        let at_ms = site.now_ms().await;
        site.script("DELETE users/ann; POST /cluster/erasure").await;
        until("the erasure is complete", async || {
            site.http("GET /cluster/erasure", "").await["erased_before_ms"].is_u64()
        })
        .await;
        site.script("DELETE users/bob").await;
        for moment in [Moment::DeletedSince(at_ms), Moment::At(at_ms)] {
            site.extract("users/", moment).await.unwrap();
            site.assert_said("erased data of 1 stream (users/ann)");
        }
        for (exported_ms, is_announced) in [(None, true), (Some(at_ms), true), (Some(site.now_ms().await), false)] {
            let warning = node_transfer::erasure::warning(&site.remote(), exported_ms).await;
            assert_eq!(warning.is_some(), is_announced);
        }
    });
}

#[test]
fn a_source_comes_back_with_the_data_that_no_fork_inherited() {
    with_site(async |site| {
        site.script("PUT users/ann < [1,2,3]; POST users/ann < 4").await;
        let fork = "stream-forked-from=/v1/stream/users/ann stream-fork-offset=00000000000000000002";
        site.script(&format!("PUT shared/1 {fork}")).await;
        let since = Moment::DeletedSince(site.now_ms().await);
        site.script("DELETE users/ann; POST /cluster/erasure").await;
        until("the erasure is complete", async || {
            site.http("GET /cluster/erasure", "").await["erased_before_ms"].is_u64()
        })
        .await;
        site.extract("users/ann undone", since).await.unwrap();
        assert_eq!(site.read("undone").await, json!([1, 2, 3, 4]));
        assert_eq!(site.read("shared/1").await, json!([1]));
    });
}

#[test]
fn an_extract_across_a_rollback_revives_none_of_the_discarded_writes() {
    within(async {
        let site = Site::start(Some(Duration::from_secs(3600))).await;
        let since = Moment::DeletedSince(site.now_ms().await);
        site.script("PUT a/before < 1; DELETE a/before; PUT a/after < 1; PUT a/twice < 1; PUT a/replaced < 1")
            .await;
        site.script("PUT a/expired stream-ttl=5 < 1; PUT a/undone < 1").await;
        let at_ms = site.now_ms().await;
        for name in ["twice", "replaced", "expired", "undone"] {
            site.script(&format!("POST a/{name} < 666; DELETE a/{name}")).await;
        }
        site.script("PUT a/replaced < [1,666]; DELETE a/replaced").await;

        let (site, prepared_ms) = site.roll_back(at_ms).await;
        site.script("POST a/after < 2; DELETE a/after; POST a/twice < 2; DELETE a/twice")
            .await;
        rt::sleep(Duration::from_secs(10)).await;
        site.extract("a/", since).await.unwrap();
        for (name, expected) in [
            ("before", json!([1])),
            ("after", json!([1, 2])),
            ("twice", json!([1, 2])),
            ("replaced", json!([1])),
            ("undone", json!([1])),
            ("expired", json!(404)),
        ] {
            assert_eq!(site.read(&format!("a/{name}")).await, expected, "{name}");
        }
        site.assert_said("rolled-back deletions of 4 streams (a/expired, a/replaced, a/twice, a/undone)");
        site.assert_said("a restore or recovery was first backed up at");
        site.extract("a/after old", Moment::At(prepared_ms)).await.unwrap();
        site.assert_said("between a restore or recovery and its first backup");
        let later = Moment::DeletedSince(site.now_ms().await);
        site.script("DELETE a/after").await;
        site.extract("a/", later).await.unwrap();
        assert_eq!(site.notices.take(), "");
        site.stop().await;
    });
}
