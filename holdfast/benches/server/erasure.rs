//! The rate of appends during an erasure, relative to the rate before and after it.

use std::time::{Duration, Instant};

use bytes::Bytes;
use http::{Method, Request};
use http_body_util::Full;
use net::rt;
use node::admin_api::Erasure;
use serde_json::json;

use crate::load::{Load, connection, send};
use crate::{KIB, processes, report, write_large};

/// The lowest ratio that passes.
const RATIO_MIN: f64 = 0.8;

/// Writes `mib` streams of 1 MiB, and deletes every eighth, so that all segments are rewritten.
///
/// # Panics
/// If an append fails, or the ratio is below [`RATIO_MIN`].
pub(crate) async fn appends_during_erasure(mib: usize, load: &Load) {
    let folder = tempfile::tempdir().expect("a folder");
    let servers = processes::start(folder.path(), "erasure", 1, "cold.backend = 'none'");
    let (authorities, url) = (processes::authorities(&servers), servers[0].url());
    for number in 0..mib {
        write_large(&authorities[0], &format!("old-{number}"), 1, 64 * KIB).await;
    }
    for number in (0..mib).step_by(8) {
        let request = Request::delete(format!("{url}/v1/stream/old-{number}"));
        send(&connection(), request, Bytes::new()).await.expect("a deletion");
    }
    let before = load.append(&authorities).await;
    let began = Instant::now();
    let erasing = async {
        let number = call(Method::POST, &url).await.requested;
        while !call(Method::GET, &url).await.completes(number) {
            rt::sleep(Duration::from_millis(200)).await;
        }
    };
    let during = load.append_during(&authorities, erasing).await;
    let seconds = began.elapsed().as_secs_f64();
    let after = load.append(&authorities).await;
    let ratio = 2.0 * during.per_second() / (before.per_second() + after.per_second());
    report(
        "erasure",
        &format!(
            "{mib} MiB in {seconds:.1} s: {} · ratio {ratio:.2}, at least {RATIO_MIN}",
            during.sentence()
        ),
        during.figures(Some(json!({ "mib": mib, "erasure_seconds": seconds, "ratio": ratio }))),
    );
    assert_eq!(during.failures(), 0, "appends failed during the erasure");
    assert!(ratio >= RATIO_MIN, "the erasure slows down appends too much");
}

async fn call(method: Method, url: &str) -> Erasure {
    let request = Request::builder().method(method).uri(format!("{url}/cluster/erasure"));
    let request = request.body(Full::new(Bytes::new())).expect("a request");
    let response = connection()
        .call(request, Duration::from_secs(30))
        .await
        .expect("a response");
    assert!(response.status().is_success(), "{response:?}");
    serde_json::from_slice(response.body()).expect("an erasure")
}
