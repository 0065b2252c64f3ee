//! Comparison of media types.

/// Whether two `Content-Type` values are the same for a stream: type and subtype are compared, without case. Parameters
/// are ignored, as in the reference server: `fetch` adds `charset=UTF-8` to every text that it sends.
#[must_use]
pub fn same_content_type(one: &str, other: &str) -> bool {
    one == other || essence(one).eq_ignore_ascii_case(essence(other))
}

/// Type and subtype.
fn essence(content_type: &str) -> &str {
    let end = content_type.bytes().position(|byte| byte == b';');
    content_type[..end.unwrap_or(content_type.len())].trim()
}

/// Whether every stream of this type holds JSON messages rather than bytes. For a given stream, use
/// [`StreamRow::is_json`](super::StreamRow::is_json).
#[must_use]
pub fn is_json(content_type: &str) -> bool {
    essence(content_type).eq_ignore_ascii_case("application/json")
}

/// Whether the subtype ends in `+json` (RFC 6839). A stream of such a type holds JSON messages only in
/// [JSON mode](super::StreamRow::json_mode).
#[must_use]
pub fn has_json_suffix(content_type: &str) -> bool {
    let suffix = essence(content_type).as_bytes().last_chunk::<5>();
    suffix.is_some_and(|suffix| suffix.eq_ignore_ascii_case(b"+json"))
}
