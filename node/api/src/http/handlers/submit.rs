//! The path of every client command to the service.

use http::request::Parts;
use net::rt::Instant;
use node_dataplane::service::{buckets::Missing, quotas::Admission};
use node_model::stream::{Command, Op, Outcome};
use node_policy::access::Quota;

use super::{context::Context, quotas};
use crate::{
    http::{errors::ApiError, refusal, request::SharedOptions, routes::bucket_of},
    traces::Recorder,
};

/// What all commands of one write have in common.
#[derive(Clone, Copy)]
pub(super) struct Scope<'a> {
    pub(super) cx: &'a Context,
    /// For an item, that of the enclosing request. It tells how the write arrived, but not what it does.
    pub(super) head: &'a Parts,
    pub(super) quotas: &'a [Quota],
    pub(super) options: &'a SharedOptions,
}

/// Checks the quotas, and carries a client's command to the leader.
pub(super) async fn submit(
    cx: &Context,
    head: &Parts,
    quotas: &[Quota],
    command: &mut Command,
) -> Result<Outcome, ApiError> {
    // A PUT with a token creates nothing, not even a bucket.
    let missing = match (&command.op, command.options.incarnation) {
        (Op::Create(_) | Op::SequencedCreate(_), None) if bucket_of(head, &cx.node.config).is_none() => Missing::Made,
        _ => Missing::Refused,
    };
    let _reservation = match quotas {
        [] => None,
        // Boxed to keep the future small: most writes have no quota.
        _ => match Box::pin(quotas::admit(cx, quotas, command)).await? {
            Admission::Execute(reservation) => reservation,
            Admission::Fail(refusal) => return Ok(Outcome::Refused(refusal)),
        },
    };
    let trace = head
        .extensions
        .get::<Recorder>()
        .map(|recorder| (recorder, Instant::now()));
    let written = cx
        .node
        .write_routed(command, missing, cx.routing(head), cx.deadline())
        .await;
    if let Some((recorder, began)) = trace {
        trace_write(cx, recorder, began);
    }
    written.map_err(|error| refusal::write_failed(error, head))
}

/// Traces how long a majority took to store a command, and the sync of the journal here that came first after it began.
fn trace_write(cx: &Context, recorder: &Recorder, began: Instant) {
    let now = Instant::now();
    recorder.step("replicate", began, now);
    let within = now.saturating_duration_since(began);
    if let Some((ago, took)) = cx.node.groups.journal().first_sync(within) {
        recorder.step("sync the journal", now - ago, now - ago + took);
    }
}
