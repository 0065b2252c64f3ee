//! A node loses its peers, but not its live readers. It must send them away, so that they continue on another node.

use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use http::{Request, header::AUTHORIZATION};
use net::{rt, serve::Client};

use crate::cluster::access::USER;
use crate::cluster::fault::{Fault, Target};
use crate::cluster::operator::admin_http::send_from;
use crate::cluster::operator::{Operator, Outcome, require};

/// Long enough for the requests to wait for data.
const CUT_AFTER: Duration = Duration::from_secs(1);

/// With six election timeouts, the time in which a node must notice its loss.
const NOTICES_WITHIN: Duration = Duration::from_secs(12);

pub(crate) async fn cut_off_readers(operator: Operator, target: Target) -> Outcome {
    operator.require_redundancy()?;
    operator.quiesce().await;
    let id = operator.member_for(&target);
    let is_replicated = (0..operator.shape().groups).all(|group| operator.voters_of(group).len() > 1);
    require(is_replicated, "a group needs no peer")?;
    let (host, stream) = (operator.machine(id).host, format!("cut-off/{}", operator.now_ns()));
    let request = |method: &str, target: &str| {
        let uri = format!("http://{}{target}", operator.machine(id).authority());
        let request = Request::builder().method(method).uri(uri);
        request.header(AUTHORIZATION, format!("Bearer {USER}"))
    };
    let create = request("PUT", &format!("/v1/stream/{stream}")).header("stream-ttl", "60");
    let created = send_from(&operator, host, create, "").await;
    require(matches!(created, Some((201, _))), "the stream was not created")?;

    let patience = CUT_AFTER + NOTICES_WITHIN + operator.settings().raft.election_max * 6;
    let targets = [
        format!("/v1/stream/{stream}?offset=now&live=sse"),
        format!("/v1/stream/{stream}?offset=now&live=long-poll"),
        format!("/v1/follow?offset=now&stream={stream}"),
        "/v1/follow?offset=now&prefix=cut-off/".to_owned(),
    ];
    let reads = targets.map(|target| {
        let request = request("GET", &target).body(Bytes::new().into());
        async move {
            let client: Client = Client::default();
            let whole_response = client.call(request.expect("a valid request"), patience * 2);
            rt::timeout(patience, whole_response).await.is_err().then_some(target)
        }
    });
    let reading = operator.engine().spawn_on(host, "live readers", join_all(reads));
    operator.sleep(CUT_AFTER).await;
    operator.perform(Fault::Isolate(Target::node(id)));
    for target in reading.await.into_iter().flatten().flatten() {
        operator.report(
            "live-reads-end",
            format!("n{id} has no peers, and still serves {target}"),
        );
    }
    operator.repair_network();
    Ok(())
}
