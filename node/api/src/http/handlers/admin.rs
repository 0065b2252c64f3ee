//! Health, status, metrics and the API description of this node.

use http::Response;
use node_controlplane::admin;

use super::context::Context;
use crate::http::{response, response_body::ResponseBody, routes::AdminEndpoint};

pub(super) async fn report(cx: &Context, endpoint: AdminEndpoint) -> Response<ResponseBody> {
    let report = match endpoint {
        AdminEndpoint::Health => admin::health(),
        AdminEndpoint::ReadyLocal => admin::ready_local(&cx.node),
        AdminEndpoint::ReadyCluster => admin::ready_cluster(&cx.node).await,
        AdminEndpoint::ReadyServing => admin::ready_serving(&cx.node, cx.operations.followed().as_deref()),
        AdminEndpoint::Status => admin::status(&cx.node, &cx.process),
        AdminEndpoint::TierSizes => admin::tier_sizes(&cx.node),
        AdminEndpoint::Metrics => {
            let mut page = String::new();
            cx.counts.write(&mut page);
            cx.process.write_metrics(&mut page);
            admin::metrics::write(&cx.node, &cx.subscriptions, &mut page);
            cx.operations.write_metrics(&mut page);
            return response::metrics(page);
        }
        AdminEndpoint::OpenApi => return response::openapi(),
    };
    response::report(report.ok, &report.body)
}
