//! `holdfast subscription list`: the state of all subscriptions of a cluster.

use http::Request;
use node::admin_api::{SubscriptionPage, SubscriptionReport};
use serde_json::Value;

use super::status::{age, optional};
use crate::cli::{
    IoStreams,
    client::{Server, parse},
    failure::Failure,
    listing::PAGE_MAX,
    retry,
    table::{printable, table},
    target,
};

const HEADINGS: [&str; 7] = ["ID", "TYPE", "STATUS", "BACKLOG", "AGE", "LEASE HOLDER", "LAST ERROR"];

pub(super) async fn run(server: &Server, limit: Option<usize>, io: &mut IoStreams) -> Result<(), Failure> {
    let url = target::stream(&server.url, "/cluster/subscriptions")?;
    let mut left = limit.unwrap_or(usize::MAX);
    let mut after = None::<String>;
    while left > 0 {
        let page_len = left.min(PAGE_MAX).to_string();
        let mut query = vec![("limit", page_len.as_str())];
        query.extend(after.as_deref().map(|after| ("after", after)));
        let target = target::with_query(&url, &query)?;
        let response = retry::call(server, || Request::get(&target), io).await?;
        let page: SubscriptionPage = parse(response.body())?;
        if let groups @ [_, ..] = &page.unavailable_groups[..] {
            let groups: Vec<_> = groups.iter().map(ToString::to_string).collect();
            io.warn(format_args!(
                "subscriptions may be missing or out of date, because these groups have no leader: {}",
                groups.join(", ")
            ));
        }
        if server.json {
            // Including the fields that this version does not know.
            let raw: Value = parse(response.body())?;
            for entry in raw["subscriptions"].as_array().into_iter().flatten() {
                io.print(entry)?;
            }
        } else {
            let headings = after.is_none().then(|| HEADINGS.map(str::to_owned).to_vec());
            let rows = headings.into_iter().chain(page.subscriptions.iter().map(cells));
            for line in table(rows.collect()) {
                io.print(line)?;
            }
        }
        left = left.saturating_sub(page.subscriptions.len());
        // A cursor that does not advance would cause an endless loop.
        if !page.has_more || page.next_cursor.is_none() || page.next_cursor == after {
            break;
        }
        after = page.next_cursor;
    }
    Ok(())
}

fn cells(report: &SubscriptionReport) -> Vec<String> {
    vec![
        printable(&report.id),
        report.kind.to_string(),
        report.status.to_string(),
        report.pending_streams.to_string(),
        optional(report.backlog_age_ms.map(age).as_deref()),
        optional(report.lease_holder.as_deref()),
        optional(report.last_error.as_deref()),
    ]
}
