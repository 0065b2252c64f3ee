//! Reads the headers and the JSON body of a response.

use http::HeaderMap;
use serde::de::DeserializeOwned;

use crate::Failure;

/// Decodes the JSON body of a response.
pub fn parse<T: DeserializeOwned>(body: &[u8]) -> Result<T, Failure> {
    serde_json::from_slice(body).map_err(|error| {
        let defect = if error.is_data() {
            "has unexpected fields"
        } else {
            "is not JSON"
        };
        Failure::invalid_response(&format!(
            "the response {defect}: check that --url points to a Holdfast node"
        ))
    })
}

/// A header's value, if it is text.
pub fn header<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    headers.get(name)?.to_str().ok()
}

/// Whether a header says `true`.
pub fn is_true(headers: &HeaderMap, name: &str) -> bool {
    header(headers, name) == Some("true")
}

/// Whether a response is about a stream of JSON messages.
pub fn is_json(headers: &HeaderMap) -> bool {
    header(headers, "content-type").is_some_and(node_model::stream::is_json)
        || header(headers, "stream-mode") == Some("json")
}

/// Where the stream continues after this response.
pub fn next_offset(headers: &HeaderMap) -> Result<String, Failure> {
    let offset = header(headers, "stream-next-offset").map(str::to_owned);
    offset.ok_or_else(|| {
        Failure::invalid_response(
            "the response lacks Stream-Next-Offset: unless the path is that of a bucket, check that --url names a Durable \
             Streams server",
        )
    })
}
