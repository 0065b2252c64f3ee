//! Server-sent events: the answer to a catch-up read as one `data` event and one `control` event, after which the server ends it.

use base64::prelude::{BASE64_STANDARD, Engine};
use bytes::Bytes;
use http::Response;
use jepsen::transport::Pieces;

/// An answer in events; an error stays as it is.
pub(crate) fn stream(answer: Response<Bytes>) -> Response<Box<dyn Pieces>> {
    let (mut head, body) = answer.into_parts();
    if head.status != 200 {
        return Response::from_parts(head, Box::new(Some(body)));
    }
    let header = |name: &str| head.headers.get(name).and_then(|value| value.to_str().ok());
    let is_binary = header("Content-Type") == Some("application/octet-stream");
    let data = if is_binary {
        BASE64_STANDARD.encode(&body)
    } else {
        String::from_utf8_lossy(&body).replace('\n', "\ndata: ")
    };
    let control = format!(
        "event: control\ndata: {{\"streamNextOffset\":\"{}\",\"upToDate\":{},\"streamClosed\":{}}}\n\n",
        header("Stream-Next-Offset").unwrap_or_default(),
        header("Stream-Up-To-Date").is_some(),
        header("Stream-Closed").is_some(),
    );
    if is_binary {
        let encoding = http::HeaderValue::from_static("base64");
        head.headers.insert("Stream-SSE-Data-Encoding", encoding);
    }
    let events = if body.is_empty() {
        control
    } else {
        format!("event: data\ndata: {data}\n\n{control}")
    };
    Response::from_parts(head, Box::new(Some(Bytes::from(events))))
}
