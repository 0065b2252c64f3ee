//! One request and its response on a new HTTP/1.1 connection: direct, through a proxy, or through a proxy's tunnel.

use std::{
    io::{self, Read},
    time::Duration,
};

use bytes::Bytes;
use flate2::read::{MultiGzDecoder, ZlibDecoder};
use http::{HeaderMap, HeaderValue, Request, Response, Uri, header};
use http_body_util::{BodyExt, Full};
use hyper::client::conn::http1;
use hyper_rustls::HttpsConnector;
use hyper_util::client::{
    legacy::connect::{HttpConnector, proxy::Tunnel},
    proxy::matcher::Intercept,
};
use net::rt;
use rustls::ClientConfig;
use tower_service::Service;

use super::{
    error::{BoxError, root_cause},
    host_and_port, redirect,
};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// The largest response body, both as it is sent and decompressed.
pub(super) const BODY_BYTES_MAX: usize = 1 << 20;

/// Sends a request whose URI is absolute, and returns the response with its body decompressed.
pub(super) async fn exchange(
    mut request: Request<Bytes>,
    proxy: Option<&Intercept>,
    tls: &ClientConfig,
) -> Result<Response<Bytes>, BoxError> {
    let url = request.uri().clone();
    let host = host_and_port(&url);
    request.headers_mut().insert(header::HOST, HeaderValue::try_from(host)?);
    *request.uri_mut() = redirect::origin_form(&url).parse()?;
    let mut tcp = HttpConnector::new();
    tcp.enforce_http(false);
    tcp.set_nodelay(true);
    tcp.set_connect_timeout(Some(CONNECT_TIMEOUT));
    let direct = HttpsConnector::from((tcp, tls.clone()));
    match proxy {
        None => send(direct, url, request).await,
        Some(proxy) if redirect::is_https(&url) => {
            let mut tunnel = Tunnel::new(proxy.uri().clone(), direct);
            if let Some(credentials) = proxy.basic_auth() {
                tunnel = tunnel.with_auth(credentials.clone());
            }
            send(HttpsConnector::from((tunnel, tls.clone())), url, request).await
        }
        Some(proxy) => {
            *request.uri_mut() = format!("http://{host}{}", request.uri()).parse()?;
            if let Some(credentials) = proxy.basic_auth() {
                request
                    .headers_mut()
                    .insert(header::PROXY_AUTHORIZATION, credentials.clone());
            }
            send(direct, proxy.uri().clone(), request).await
        }
    }
}

async fn send<C>(mut connector: C, to: Uri, request: Request<Bytes>) -> Result<Response<Bytes>, BoxError>
where
    C: Service<Uri, Error = BoxError>,
    C::Response: hyper::rt::Read + hyper::rt::Write + Unpin + Send + 'static,
{
    std::future::poll_fn(|context| connector.poll_ready(context)).await?;
    let stream = connector.call(to).await?;
    let (mut sender, connection) = http1::Builder::new()
        .title_case_headers(true)
        .allow_spaces_after_header_name_in_responses(true)
        .allow_obsolete_multiline_headers_in_responses(true)
        .ignore_invalid_headers_in_responses(true)
        .handshake(stream)
        .await?;
    // It ends when the sender and the body are dropped, and reports its errors through them.
    drop(rt::spawn("http client", async move { drop(connection.await) }));
    let (head, mut body) = sender.send_request(request.map(Full::new)).await?.into_parts();
    let mut received = Vec::new();
    while let Some(frame) = body.frame().await {
        match frame {
            Ok(frame) => received.extend_from_slice(&frame.into_data().unwrap_or_default()),
            Err(error) if ends_at_close(&head.headers) && is_unexpected_eof(&error) => break,
            Err(error) => return Err(error.into()),
        }
        check_size(&received)?;
    }
    let body = decompress(&head.headers, received)?;
    Ok(Response::from_parts(head, body.into()))
}

/// Whether the end of the connection delimits the body. Servers that send such bodies often omit TLS's `close_notify`.
fn ends_at_close(headers: &HeaderMap) -> bool {
    !headers.contains_key(header::CONTENT_LENGTH) && !headers.contains_key(header::TRANSFER_ENCODING)
}

fn is_unexpected_eof(error: &hyper::Error) -> bool {
    let cause = root_cause(error).downcast_ref::<io::Error>();
    cause.is_some_and(|cause| cause.kind() == io::ErrorKind::UnexpectedEof)
}

fn check_size(body: &[u8]) -> Result<(), BoxError> {
    if body.len() > BODY_BYTES_MAX {
        return Err(format!("the response exceeds {} MiB", BODY_BYTES_MAX >> 20).into());
    }
    Ok(())
}

/// Recognizes gzip by its magic number: static file servers often omit or misstate `Content-Encoding`.
fn decompress(headers: &HeaderMap, body: Vec<u8>) -> Result<Vec<u8>, BoxError> {
    let coding = headers.get(header::CONTENT_ENCODING);
    let is_deflate = coding.is_some_and(|coding| coding.as_bytes().eq_ignore_ascii_case(b"deflate"));
    let limit = BODY_BYTES_MAX as u64 + 1;
    let mut decoded = Vec::new();
    let read = match body[..] {
        [0x1f, 0x8b, ..] => MultiGzDecoder::new(&body[..]).take(limit).read_to_end(&mut decoded),
        [_, ..] if is_deflate => ZlibDecoder::new(&body[..]).take(limit).read_to_end(&mut decoded),
        _ => return Ok(body),
    };
    read.map_err(|error| format!("the compressed response is corrupt: {error}"))?;
    check_size(&decoded)?;
    Ok(decoded)
}
