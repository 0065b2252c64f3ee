//! Parser of the query of `GET /v1/copy/{path}`.

use http::Uri;
use node_dataplane::copy_api::ProducerPage;
use node_dataplane::service::copy::PageRequest;
use node_model::stream::{NAME_BYTES_MAX, Offset};

use crate::http::{
    errors::{ApiError, ErrorCode},
    query,
};

/// The default of `max_bytes`.
const PAGE_BYTES: u64 = 1 << 20;

pub(super) fn page(uri: &Uri) -> Result<PageRequest, ApiError> {
    let names = ["offset", "before", "max_bytes", "producers", "snapshot"];
    let [offset, before, max_bytes, producers, snapshot] = query::parameters(uri, names)?;
    let number = |name: &str, text: Option<&str>, default| {
        let number = text.map_or(Some(default), query::number);
        number.ok_or_else(|| ErrorCode::BadQuery.with_message(format!("{name} must be a non-negative integer")))
    };
    // A cursor becomes part of an index key, like a name.
    let is_cursor = |text: &str| text.len() <= NAME_BYTES_MAX && ProducerPage::first_row(text).is_some();
    if !producers.as_deref().is_none_or(is_cursor) {
        return Err(ErrorCode::BadQuery.with_message("producers must be empty, or the cursor of the previous page"));
    }
    let start = number("offset", offset.as_deref(), 0)?;
    let end = number("before", before.as_deref(), u64::MAX)?;
    Ok(PageRequest {
        range: Offset(start)..Offset(end),
        max_bytes: number("max_bytes", max_bytes.as_deref(), PAGE_BYTES)?,
        producers: producers.map(String::from),
        has_snapshot: query::flag("snapshot", snapshot.as_deref())?,
    })
}
