//! The files of the console, which shows the streams and the cluster in a browser.

use http::{HeaderMap, HeaderValue, Method, header};

use super::errors::{ApiError, not_allowed};

/// The document may do anything but act as a page of this node.
const SANDBOX: HeaderValue =
    HeaderValue::from_static("sandbox allow-scripts allow-forms allow-popups allow-modals allow-downloads");

macro_rules! embedded {
    ($($name:literal),* $(,)?) => { &[$(($name, include_bytes!(concat!("console/", $name)))),*] };
}

/// The files beside the page, each at `/cluster/` and its name.
const FILES: &[(&str, &[u8])] = embedded![
    "append.js",
    "buckets.js",
    "cluster.js",
    "console.css",
    "console.js",
    "content.js",
    "download.js",
    "finder.js",
    "formats.js",
    "forms.js",
    "health.js",
    "matrix.js",
    "overview.js",
    "page.js",
    "position.js",
    "problems.js",
    "rates.js",
    "reader.js",
    "records.js",
    "rows.js",
    "search.js",
    "server.js",
    "session.js",
    "signin.js",
    "stream.js",
    "subscription.js",
    "subscription-actions.js",
    "subscriptions.js",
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

    /// The content type and the content.
    pub(super) fn content(self) -> (&'static str, &'static [u8]) {
        match self {
            Self::Page => ("text/html; charset=utf-8", include_bytes!("console/index.html")),
            Self::Other(at) => match FILES[at] {
                ("console.css", content) => ("text/css; charset=utf-8", content),
                (_, content) => ("text/javascript; charset=utf-8", content),
            },
        }
    }
}

/// Gives documents in streams an origin of their own: scripts in them must not read the token that the console keeps in that of the node.
/// That holds for every content type, because browsers run scripts in more of them than a list would name.
pub(super) fn isolate_documents(headers: &mut HeaderMap) {
    headers.entry(header::CONTENT_SECURITY_POLICY).or_insert(SANDBOX);
}
