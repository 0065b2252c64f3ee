//! A webhook receiver on loopback.

use net::rt::{TcpListener, TcpStream};
use serde_json::Value;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

pub(super) struct Receiver(TcpListener);

/// A webhook that is not answered yet.
pub(super) struct Webhook {
    connection: TcpStream,
    pub(super) signature: String,
    pub(super) bytes: Vec<u8>,
    pub(super) body: Value,
}

impl Receiver {
    pub(super) async fn start() -> Self {
        Self(TcpListener::bind("127.0.0.1:0").await.expect("a port"))
    }

    pub(super) fn url(&self) -> String {
        format!("http://{}/hook", self.0.local_addr().expect("an address"))
    }

    /// Waits for the next webhook.
    pub(super) async fn next(&self) -> Webhook {
        let (mut connection, _) = self.0.accept().await.expect("a connection");
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            head.push(connection.read_u8().await.expect("a request head").into());
        }
        assert!(head.starts_with("POST /hook HTTP/1.1\r\n"), "{head}");
        let header = |wanted: &str| {
            let mut fields = head.lines().filter_map(|line| line.split_once(": "));
            let field = fields.find(|(name, _)| name.eq_ignore_ascii_case(wanted));
            field.expect(wanted).1
        };
        let mut bytes = vec![0; header("content-length").parse().expect("a length")];
        connection.read_exact(&mut bytes).await.expect("a request body");
        Webhook {
            connection,
            signature: header("webhook-signature").to_owned(),
            body: crate::server::parsed(&bytes),
            bytes,
        }
    }
}

impl Webhook {
    /// Responds, and returns the body of the webhook.
    pub(super) async fn respond(self, status: u16, body: &str) -> Value {
        self.respond_with(status, "connection: close", body).await
    }

    /// The same, with this header line.
    pub(super) async fn respond_with(mut self, status: u16, header: &str, body: &str) -> Value {
        let length = body.len();
        let response = format!("HTTP/1.1 {status} Status\r\n{header}\r\ncontent-length: {length}\r\n\r\n{body}");
        self.connection
            .write_all(response.as_bytes())
            .await
            .expect("a response");
        self.body
    }
}
