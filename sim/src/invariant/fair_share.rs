//! A tenant within its share is served, however much of a node's budgets another one takes.

use super::{Violation, ensure};

/// The settings that the rejections for an exhausted budget name.
const BUDGETS: [&str; 4] = [
    "http.max_inflight",
    "http.max_read_memory",
    "http.max_waiters",
    "http.max_connections",
];

/// Checks the response to a tenant that sends one small request at a time.
///
/// # Errors
/// If it was rejected because of a budget.
pub fn fair_share(node: &str, request: &str, response: &str) -> Result<(), Violation> {
    BUDGETS.iter().try_for_each(|budget| {
        let because = format_args!("{node} rejected {request} of a tenant within its share of {budget}");
        ensure(!response.contains(budget), "fair-share", because)
    })
}
