//! Name resolution and TLS for webhook deliveries: the system's resolver and trust store.

use std::{
    io,
    net::{IpAddr, ToSocketAddrs},
    sync::Arc,
};

use futures_util::future::BoxFuture;
use net::rt::{self, TcpStream};
use node::webhook::Webhooks;
use rustls::{CertificateError, ClientConfig, pki_types::ServerName};
use tokio::sync::{OnceCell, Semaphore};
use tokio_rustls::TlsConnector;

use crate::http_client::{tls_error, verifier};

/// A lookup cannot be cancelled, and occupies a thread of the pool that also reads the disk. This leaves most threads to that.
const LOOKUPS_MAX: usize = 128;

pub(crate) struct SystemWebhooks {
    lookups: Arc<Semaphore>,
    /// Loaded on first use: a node without webhooks needs no trust store.
    tls: OnceCell<Arc<ClientConfig>>,
}

impl SystemWebhooks {
    pub(crate) fn new() -> Self {
        Self {
            lookups: Arc::new(Semaphore::new(LOOKUPS_MAX)),
            tls: OnceCell::new(),
        }
    }
}

impl Webhooks for SystemWebhooks {
    fn resolve<'a>(&'a self, name: &'a str) -> BoxFuture<'a, io::Result<Vec<IpAddr>>> {
        Box::pin(async move {
            let permit = self.lookups.clone().acquire_owned().await.map_err(io::Error::other)?;
            let name = name.to_owned();
            let lookup = rt::blocking(move || {
                let _permit = permit;
                (name, 0).to_socket_addrs()
            });
            let found = lookup.await.map_err(io::Error::other)??;
            Ok(found.map(|address| address.ip()).collect())
        })
    }

    fn encrypt<'a>(&'a self, host: &'a str, io: TcpStream) -> BoxFuture<'a, io::Result<TcpStream>> {
        Box::pin(async move {
            let connector = TlsConnector::from(self.tls.get_or_try_init(load_trust_store).await?.clone());
            let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
            let addresses = (io.local_addr()?, io.peer_addr()?);
            let stream = connector.connect(name, io).await.map_err(without_presented_names)?;
            Ok(holdfast_hot_path::connected(stream, addresses))
        })
    }
}

async fn load_trust_store() -> io::Result<Arc<ClientConfig>> {
    let loading = rt::blocking(|| verifier::trusting(Some(verifier::system_certificates()?)));
    let builder = loading.await.map_err(io::Error::other)?.map_err(io::Error::other)?;
    Ok(Arc::new(builder.with_no_client_auth()))
}

/// The error is shown to the subscriber, who must not learn the names in another server's certificate.
fn without_presented_names(error: io::Error) -> io::Error {
    match tls_error(&error) {
        Some(rustls::Error::InvalidCertificate(CertificateError::NotValidForNameContext { .. })) => {
            io::Error::other("the certificate is not valid for the webhook host")
        }
        _ => error,
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use futures_util::future::join;
    use net::rt::TcpListener;
    use node::webhook::{AddressPolicy, Reply, Sender};
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;
    use crate::http_client::mock::Identity;

    /// Posts to a receiver on loopback that has a self-signed certificate for `name`.
    async fn post(name: &str, is_trusted: bool) -> Result<Reply, String> {
        let (receiver, other) = (Identity::new(name), Identity::new(name));
        let trusted = if is_trusted { &receiver } else { &other };
        let client = verifier::trusting(Some(vec![trusted.certificate.clone()])).unwrap();
        let webhooks = SystemWebhooks::new();
        webhooks.tls.set(Arc::new(client.with_no_client_auth())).unwrap();

        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let receive = async {
            let (io, _) = listener.accept().await.unwrap();
            let Ok(mut io) = receiver.acceptor.accept(io).await else {
                return;
            };
            let mut request = Vec::new();
            while !request.ends_with(b"{}") {
                assert_ne!(io.read_buf(&mut request).await.unwrap(), 0);
            }
            // The body ends with the connection, without `close_notify`.
            io.write_all(b"HTTP/1.0 200 OK\r\n\r\n{\"done\":true}").await.unwrap();
            io.flush().await.unwrap();
        };
        let policy = AddressPolicy::new(vec!["127.0.0.1/32".parse().unwrap()]);
        let sender = Sender::new(
            policy,
            node::config::Config::default().subscriptions.delivery_limits(),
            Arc::new(webhooks),
        );
        let url = format!("https://localhost:{}/", listener.local_addr().unwrap().port());
        let url = sender.check_url(&url).unwrap();
        let (reply, ()) = join(sender.post(&url, "t=1", Bytes::from_static(b"{}"), 0), receive).await;
        reply.map_err(|error| error.to_string())
    }

    #[test]
    fn a_receiver_needs_a_trusted_certificate_for_its_host() {
        rt::block_on(async {
            assert_eq!(post("localhost", true).await, Ok(Reply::Done));
            let untrusted = post("localhost", false).await.unwrap_err();
            assert!(untrusted.contains("invalid peer certificate"), "{untrusted}");
            let misnamed = post("internal.example", true).await.unwrap_err();
            assert!(misnamed.ends_with("not valid for the webhook host"), "{misnamed}");
        })
        .unwrap();
    }

    #[test]
    fn the_system_resolves_localhost() {
        let found = rt::block_on(SystemWebhooks::new().resolve("localhost"))
            .unwrap()
            .unwrap();
        assert!(!found.is_empty() && found.iter().all(IpAddr::is_loopback), "{found:?}");
    }
}
