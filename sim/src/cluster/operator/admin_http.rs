//! The admin API over HTTP, as `holdfast cluster` uses it.

use std::time::Duration;

use bytes::Bytes;
use http::header::AUTHORIZATION;
use http::{Request, request};
use net::serve::Client;

use super::Operator;
use super::operations::PAUSE;
use crate::cluster::Cluster;
use crate::cluster::access::OPERATOR;
use crate::engine::HostId;

/// Longer than a node works on any admin request.
const TIMEOUT: Duration = Duration::from_secs(20);

/// The status and the body of a response; `None` if there was none.
pub(crate) type Reply = Option<(u16, String)>;

/// The head of a request to a node. `line` is the method and the path below `/cluster/`.
pub(super) fn admin_request(cluster: &Cluster, id: u32, line: &str) -> request::Builder {
    let (method, path) = line.split_once(' ').expect("a method and a path");
    let uri = format!("http://{}/cluster/{path}", cluster.machine(id).authority());
    let request = Request::builder().method(method).uri(uri);
    match cluster.settings().access.has_rules() {
        true => request.header(AUTHORIZATION, format!("Bearer {OPERATOR}")),
        false => request,
    }
}

pub(super) async fn send_from(cluster: &Cluster, host: HostId, head: request::Builder, body: &str) -> Reply {
    let request = head.body(Bytes::from(body.to_owned()).into()).expect("a valid request");
    let call = async move {
        let client: Client = Client::default();
        client.call(request, TIMEOUT).await
    };
    let response = cluster.engine().spawn_on(host, "admin", call).await.ok()?.ok()?;
    let body = String::from_utf8_lossy(response.body()).trim_end().to_owned();
    Some((response.status().as_u16(), body))
}

/// Sends an admin request to a node from its own machine.
pub(super) async fn admin(cluster: &Cluster, id: u32, line: &str, body: &str) -> Reply {
    let host = cluster.machine(id).node().map(|_| cluster.machine(id).host)?;
    send_from(cluster, host, admin_request(cluster, id, line), body).await
}

/// Pauses the open operation, or else the next one.
pub(crate) fn pause_operation(operator: &Operator) {
    operator.agenda().pauses_next_operation = true;
    if let Some(open) = operator.known_operation() {
        pause_if_planned(operator, open.number);
    }
}

/// Pauses an operation for a while, if [`pause_operation`] asks for that.
pub(super) fn pause_if_planned(operator: &Operator, number: u64) {
    if !std::mem::take(&mut operator.agenda().pauses_next_operation) {
        return;
    }
    let [delay, lasts] = [0..400, 100..3000].map(|ms| operator.draw_ms(ms));
    operator.agenda().restarts += 1;
    operator.spawn(|operator| async move {
        operator.sleep(delay).await;
        control_operation(&operator, number, "pause").await;
        operator.sleep(lasts).await;
        // Also after a failure: the pause may have taken effect.
        while !control_operation(&operator, number, "resume").await {
            operator.sleep(PAUSE).await;
        }
        operator.agenda().restarts -= 1;
    });
}

/// Pauses or resumes an operation through a random node. Returns whether that succeeded, or the operation has ended or was lost in a restore.
async fn control_operation(cluster: &Cluster, number: u64, action: &str) -> bool {
    let id = cluster.choose(&cluster.deployed()).unwrap_or(1);
    let reply = admin(cluster, id, &format!("POST operations/{number}/{action}"), "").await;
    cluster.tell(0x0bdd, format_args!("{action} of operation {number}: {reply:?}"));
    reply.is_some_and(|(status, _)| matches!(status, 200 | 409) || status == 404 && !cluster.rollbacks().is_empty())
}
