//! Console: pages that show the streams and the cluster in a browser. `GET /` answers other programs with a short description in JSON.

use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Method, Response, StatusCode, header};
use serde_json::json;

use super::{
    errors::ApiError,
    request::not_allowed,
    response::{self, full},
    response_body::ResponseBody,
};

/// Only files of the console itself run in it, whatever streams contain.
const CONTENT_SECURITY_POLICY: HeaderValue = HeaderValue::from_static(
    "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self' data:; connect-src 'self'; base-uri 'none'; \
     form-action 'none'; frame-ancestors 'none'",
);

/// The document may do anything but act as a page of this node.
const SANDBOX: HeaderValue =
    HeaderValue::from_static("sandbox allow-scripts allow-forms allow-popups allow-modals allow-downloads");

/// The files beside the page, each at `/cluster/` and its name.
const FILES: [(&str, &[u8]); 12] = [
    ("buckets.js", include_bytes!("console/buckets.js")),
    ("cluster.js", include_bytes!("console/cluster.js")),
    ("console.css", include_bytes!("console/console.css")),
    ("console.js", include_bytes!("console/console.js")),
    ("content.js", include_bytes!("console/content.js")),
    ("formats.js", include_bytes!("console/formats.js")),
    ("forms.js", include_bytes!("console/forms.js")),
    ("page.js", include_bytes!("console/page.js")),
    ("rates.js", include_bytes!("console/rates.js")),
    ("reader.js", include_bytes!("console/reader.js")),
    ("server.js", include_bytes!("console/server.js")),
    ("stream.js", include_bytes!("console/stream.js")),
];

/// A file of the console.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ConsoleFile {
    /// `/`
    Page,
    /// One of [`FILES`], by its place there.
    Other(usize),
}

impl ConsoleFile {
    /// The file of a path.
    pub(super) fn at(path: &str) -> Option<Self> {
        if path == "/" {
            return Some(Self::Page);
        }
        let name = path.strip_prefix("/cluster/")?;
        FILES.iter().position(|(file, _)| *file == name).map(Self::Other)
    }

    /// Checks the method.
    pub(super) fn check(self, method: &Method) -> Result<Self, ApiError> {
        match *method {
            Method::GET | Method::HEAD => Ok(self),
            _ => Err(not_allowed("GET, HEAD, OPTIONS")),
        }
    }

    fn content(self) -> (&'static str, &'static [u8]) {
        match self {
            Self::Page => ("text/html; charset=utf-8", include_bytes!("console/index.html")),
            Self::Other(at) => match FILES[at] {
                ("console.css", content) => ("text/css; charset=utf-8", content),
                (_, content) => ("text/javascript; charset=utf-8", content),
            },
        }
    }

    /// The response to a request with these headers.
    pub(super) fn response(self, request: &HeaderMap) -> Response<ResponseBody> {
        let mut response = if self == Self::Page && !accepts_html(request) {
            let description = json!({
                "server": "holdfast",
                "version": env!("CARGO_PKG_VERSION"),
                "streams": "/v1/stream/{path}",
                "status": "/cluster/status",
                "description": "/openapi.json",
            });
            response::json(StatusCode::OK, &description)
        } else {
            let (content_type, content) = self.content();
            full(StatusCode::OK, content_type, Bytes::from_static(content))
        };
        let headers = response.headers_mut();
        headers.insert(header::CONTENT_SECURITY_POLICY, CONTENT_SECURITY_POLICY);
        headers.insert(header::REFERRER_POLICY, HeaderValue::from_static("no-referrer"));
        // The next version of the program may have other files.
        headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-cache"));
        if self == Self::Page {
            headers.append(header::VARY, HeaderValue::from_static("accept"));
        }
        response
    }
}

/// Gives documents in streams an origin of their own: scripts in them must not read the token that the console keeps in that of the node.
/// That holds for every content type, because browsers run scripts in more of them than a list would name.
pub(super) fn isolate_documents(headers: &mut HeaderMap) {
    headers.entry(header::CONTENT_SECURITY_POLICY).or_insert(SANDBOX);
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
            let response = ConsoleFile::Page.response(&headers);
            assert_eq!(response.headers()["content-type"], expected, "{accept:?}");
            assert_eq!(response.headers()["vary"], "accept");
        }
    }
}
