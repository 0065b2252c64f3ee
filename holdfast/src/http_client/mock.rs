//! A scripted HTTP server for tests of clients.

use std::sync::{Arc, Mutex};

use net::rt::{self, TcpListener};
use rustls::{
    ServerConfig,
    pki_types::{CertificateDer, PrivatePkcs8KeyDer},
};
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader};
use tokio_rustls::TlsAcceptor;

/// Answers one request per connection, and then closes it without TLS's `close_notify`.
pub(crate) struct MockServer {
    /// Host and port.
    pub(crate) address: String,
    requests: Arc<Mutex<Vec<String>>>,
}

/// A self-signed certificate.
pub(crate) struct Identity {
    pub(crate) certificate: CertificateDer<'static>,
    pub(crate) pem: String,
    pub(crate) acceptor: TlsAcceptor,
}

impl Identity {
    pub(crate) fn new(host: &str) -> Self {
        let made = rcgen::generate_simple_self_signed([host.to_owned()]).unwrap();
        let key = PrivatePkcs8KeyDer::from(made.signing_key.serialize_der());
        let config = ServerConfig::builder_with_provider(crate::crypto::provider())
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_no_client_auth()
            .with_single_cert(vec![made.cert.der().clone()], key.into())
            .unwrap();
        Self {
            certificate: made.cert.der().clone(),
            pem: made.cert.pem(),
            acceptor: TlsAcceptor::from(Arc::new(config)),
        }
    }
}

/// A response. `head` is the status, followed by header lines.
pub(crate) fn response(head: &str, body: impl AsRef<[u8]>) -> Vec<u8> {
    let body = body.as_ref();
    let head = head.replace('\n', "\r\n");
    let head = format!(
        "HTTP/1.1 {head}\r\nContent-Length: {}\r\nConnection: close\r\n\r\n",
        body.len()
    );
    [head.as_bytes(), body].concat()
}

impl MockServer {
    /// Sends these responses in turn, and repeats the last.
    pub(crate) async fn start(tls: Option<&Identity>, responses: Vec<Vec<u8>>) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let requests = Arc::<Mutex<Vec<String>>>::default();
        let acceptor = tls.map(|identity| identity.acceptor.clone());
        let log = requests.clone();
        drop(rt::spawn("mock server", async move {
            while let Ok((stream, _)) = listener.accept().await {
                // The client reports a failed exchange.
                let _ = match &acceptor {
                    None => serve(stream, &responses, &log).await,
                    Some(acceptor) => async { serve(acceptor.accept(stream).await?, &responses, &log).await }.await,
                };
            }
        }));
        Self { address, requests }
    }

    /// The heads of the requests so far, in lower case.
    pub(crate) fn requests(&self) -> Vec<String> {
        self.requests.lock().unwrap().clone()
    }
}

async fn serve(
    stream: impl AsyncRead + AsyncWrite + Unpin,
    responses: &[Vec<u8>],
    log: &Mutex<Vec<String>>,
) -> std::io::Result<()> {
    let mut stream = BufReader::new(stream);
    let mut head = String::new();
    while stream.read_line(&mut head).await? > 2 {}
    let head = head.to_ascii_lowercase();
    let length = head
        .lines()
        .find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
    stream.read_exact(&mut vec![0; length.unwrap_or(0)]).await?;
    let turn = {
        let mut log = log.lock().unwrap();
        log.push(head);
        log.len().min(responses.len()) - 1
    };
    stream.write_all(&responses[turn]).await?;
    stream.flush().await
}
