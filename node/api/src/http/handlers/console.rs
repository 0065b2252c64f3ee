//! Serves the console. For clients other than browsers, `GET /` returns a short description in JSON.

use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Response, StatusCode, header};
use serde_json::json;

use crate::http::{console::ConsoleFile, headers::vary, response, response_body::ResponseBody};

/// Only files of the console itself run in it, whatever streams contain.
const CONTENT_SECURITY_POLICY: HeaderValue = HeaderValue::from_static(
    "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self' data:; connect-src 'self'; base-uri 'none'; \
     form-action 'none'; frame-ancestors 'none'",
);

/// The response to a request with these headers.
pub(super) fn response(file: ConsoleFile, request: &HeaderMap) -> Response<ResponseBody> {
    let mut response = if file == ConsoleFile::Page && !accepts_html(request) {
        let description = json!({
            "server": "holdfast",
            "version": env!("CARGO_PKG_VERSION"),
            "streams": "/v1/stream/{path}",
            "status": "/cluster/status",
            "description": "/openapi.json",
        });
        response::json(StatusCode::OK, &description)
    } else {
        let (content_type, content) = file.content();
        response::full(StatusCode::OK, content_type, Bytes::from_static(content))
    };
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_SECURITY_POLICY, CONTENT_SECURITY_POLICY);
    headers.insert(header::REFERRER_POLICY, HeaderValue::from_static("no-referrer"));
    // The next version of the program may have other files.
    headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-cache"));
    if file == ConsoleFile::Page {
        vary(headers, HeaderValue::from_static("accept"));
    }
    response
}

/// Whether the client names HTML, as browsers do for a page. `*/*` alone is how programs ask.
fn accepts_html(request: &HeaderMap) -> bool {
    let accepted = request.get_all(header::ACCEPT).iter();
    let mut kinds = accepted
        .filter_map(|list| list.to_str().ok())
        .flat_map(|list| list.split(','));
    kinds.any(|kind| {
        let kind = kind.split(';').next().unwrap_or("").trim();
        kind.eq_ignore_ascii_case("text/html")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn browsers_get_a_page_and_programs_get_json() {
        let table = [
            (None, "application/json"),
            (Some("*/*"), "application/json"),
            (Some("application/json, text/plain;q=0.5"), "application/json"),
            (
                Some("text/html,application/xhtml+xml,application/xml;q=0.9,*/*;q=0.8"),
                "text/html; charset=utf-8",
            ),
            (
                Some("application/json;q=0.1, Text/HTML;level=1"),
                "text/html; charset=utf-8",
            ),
        ];
        for (accept, expected) in table {
            let mut headers = HeaderMap::new();
            if let Some(accept) = accept {
                headers.insert(header::ACCEPT, HeaderValue::from_static(accept));
            }
            let response = response(ConsoleFile::Page, &headers);
            assert_eq!(response.headers()["content-type"], expected, "{accept:?}");
            assert_eq!(response.headers()["vary"], "accept");
        }
    }
}
