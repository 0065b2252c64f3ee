//! TLS of a node: clients see its certificate; nodes prove to each other that they belong to the cluster.
//!
//! One port takes both. A node that connects names [`NODE_PROTOCOL`] in its first message (ALPN), and is then asked for its proof.

mod configs;
mod error;
pub(crate) mod secret_text;
mod shared_secret;
mod validation;

use std::{fmt, io, net::SocketAddr, ops::Range, sync::Arc};

use futures_util::future::BoxFuture;
use net::{
    clock::{Clock, SystemClock},
    conn::Replayed,
    encryption::{Encryption, Remote},
    rt::{Mutex, TcpStream},
};
use node::config::{ClientCaExempt, Cluster, Config, PlainConnections};
use rustls::{CertificateError, ServerConfig, pki_types::ServerName, server::Acceptor};
use tokio_rustls::{LazyConfigAcceptor, TlsConnector};

use crate::{Failure, reload::Source, settings::resolved_verbatim};
use configs::{NODE_PROTOCOL, PeerConfigs};
use error::TlsError;
use shared_secret::{SecretKeys, Secrets};
use validation::{Files, Validated};

/// TLS of a node.
struct Tls {
    active: Mutex<Arc<Active>>,
    secrets: Option<Arc<Secrets>>,
    plain_clients: bool,
    plain_nodes: bool,
    /// Whether a client may complete the handshake without the certificate that `tls.client_ca` asks for.
    admits_uncertified: bool,
    /// The host in `server.advertise`.
    advertised: Option<String>,
}

/// What new connections use.
#[derive(Default)]
struct Active {
    /// The certificate and the configuration for clients; none without `tls.certificate`.
    clients: Option<(Validated, Arc<ServerConfig>)>,
    /// With `cluster.ca`.
    peers: Option<PeerConfigs>,
}

/// Loads and validates certificates and keys. Their files join `sources`.
pub(crate) fn open(config: &Config, sources: &mut Vec<Source>) -> Result<Option<Arc<dyn Encryption>>, Failure> {
    let (tls, cluster) = (&config.tls, config.cluster.clone().unwrap_or_default());
    let secrets = secrets(&cluster)?;
    let encrypts_nodes = cluster.ca.is_some() || secrets.is_some();
    if tls.certificate.is_none() && !encrypts_nodes {
        return Ok(None);
    }
    let accepts_plain = |plain: PlainConnections| plain == PlainConnections::Accept;
    let opened = Arc::new(Tls {
        active: Mutex::default(),
        secrets: secrets.map(Arc::new),
        plain_clients: tls.certificate.is_none() || accepts_plain(tls.plain),
        plain_nodes: !encrypts_nodes || accepts_plain(cluster.plain),
        admits_uncertified: tls.client_ca_exempt != ClientCaExempt::None,
        advertised: config
            .server
            .advertise
            .as_deref()
            .map(|address| host(address).to_owned()),
    });
    if let (Some(certificate), Some(key)) = (&tls.certificate, &tls.key) {
        let mut files = vec![("tls.certificate", certificate.into()), ("tls.key", key.into())];
        let mut optional = |key, file: &Option<String>| {
            files.push((key, file.as_ref()?.into()));
            Some(files.len() - 1)
        };
        let client_ca = optional("tls.client_ca", &tls.client_ca);
        let cluster_ca = optional("cluster.ca", &cluster.ca);
        let tls = opened.clone();
        sources.push(Source::open("certificates", files, move |files| {
            Ok(tls.install(Files {
                certificate: &files[0],
                key: &files[1],
                client_ca: client_ca.map(|at| &files[at][..]),
                cluster_ca: cluster_ca.map(|at| &files[at][..]),
            })?)
        })?);
    }
    Ok(Some(opened))
}

/// The keys of `cluster.secret`, and of the previous secret in it or in `cluster.previous_secret`.
fn secrets(cluster: &Cluster) -> Result<Option<Secrets>, Failure> {
    const CURRENT: &str = "cluster.secret";
    const PREVIOUS: &str = "cluster.previous_secret";
    let keys = |key, text: &str| SecretKeys::new(text).map_err(|error| Failure::refused(format!("{key}: {error}")));
    let Some(setting) = &cluster.secret else {
        return Ok(None);
    };
    let text = resolved_verbatim(CURRENT, setting)?;
    let (current, included) = secret_text::split(&text);
    let current = keys(CURRENT, current)?;
    let previous = match (included, &cluster.previous_secret) {
        (None, None) => None,
        (Some(included), None) => Some(keys(CURRENT, included)?),
        (None, Some(setting)) => Some(keys(PREVIOUS, &resolved_verbatim(PREVIOUS, setting)?)?),
        (Some(_), Some(_)) => {
            return Err(Failure::refused(format!(
                "{CURRENT} includes a previous secret already: remove {PREVIOUS}"
            )));
        }
    };
    Ok(Some(Secrets { current, previous }))
}

/// The name by which the status of a node identifies its new secret during a rotation. `None` for an invalid secret.
pub(crate) fn secret_fingerprint(secret: &str) -> Option<String> {
    SecretKeys::new(secret).ok().map(|keys| keys.fingerprint())
}

impl Tls {
    fn active(&self) -> Arc<Active> {
        self.active.acquire().clone()
    }

    /// Uses these certificates for new connections, if they are valid.
    fn install(&self, files: Files<'_>) -> Result<(), TlsError> {
        let own = validation::validate(files, self.advertised.as_deref(), SystemClock.now_ms())?;
        let current = self.active();
        if let Some((current, _)) = &current.clients {
            validation::check_replacement(&current.chain, &own.chain)?;
            // Those of the first certificate are logged when the node starts.
            for warning in &own.warnings {
                tracing::warn!(event = "warning", "{warning}");
            }
        }
        let peers = own
            .cluster_roots
            .as_ref()
            .map(|roots| configs::for_peers(&own, roots))
            .transpose()?;
        let for_clients = configs::for_clients(&own, self.admits_uncertified)?;
        let clients = Some((own, for_clients));
        *self.active.acquire() = Arc::new(Active { clients, peers });
        Ok(())
    }

    fn of_certificate<T>(&self, property: impl FnOnce(&Validated) -> T) -> Option<T> {
        self.active().clients.as_ref().map(|(own, _)| property(own))
    }
}

impl fmt::Debug for Tls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Tls")
    }
}

impl Encryption for Tls {
    fn allows_plain_clients(&self) -> bool {
        self.plain_clients
    }

    fn allows_plain_nodes(&self) -> bool {
        self.plain_nodes
    }

    fn expires_ms(&self) -> Option<u64> {
        self.of_certificate(|own| own.expires_ms)
    }

    fn valid_from_ms(&self) -> Option<u64> {
        self.of_certificate(|own| own.valid_from_ms)
    }

    fn authorities(&self) -> Vec<(String, Range<u64>)> {
        self.of_certificate(|own| own.authorities.clone()).unwrap_or_default()
    }

    fn warnings(&self) -> Vec<String> {
        let mut warnings = self.of_certificate(|own| own.warnings.clone()).unwrap_or_default();
        if let Some(secrets) = self.secrets.as_ref().filter(|secrets| secrets.previous.is_some()) {
            warnings.push(format!(
                "{}: remove it when all nodes have the new one (fingerprint {}), or run `holdfast cluster \
                 rotate-secret --finish`",
                secret_text::ACCEPTS_PREVIOUS,
                secrets.current.fingerprint()
            ));
        }
        warnings
    }

    fn accept(&self, io: Replayed<TcpStream>) -> BoxFuture<'_, io::Result<(TcpStream, Remote)>> {
        Box::pin(async move {
            let addresses = addresses(io.get_ref())?;
            let started = LazyConfigAcceptor::new(Acceptor::default(), io).await?;
            let active = self.active();
            let for_peer = {
                let hello = started.client_hello();
                let offered: Vec<&[u8]> = hello.alpn().into_iter().flatten().collect();
                match &self.secrets {
                    _ if !offered.contains(&NODE_PROTOCOL) => None,
                    Some(secrets) => Some(secrets.server(&offered).map_err(io::Error::other)?),
                    None => active.peers.as_ref().map(|(config, _)| config.clone()),
                }
            };
            let (stream, remote) = match (for_peer, &active.clients) {
                (Some(config), _) => {
                    let stream = started.into_stream(config).await;
                    (stream.map_err(|error| explain_peer(&error))?, Remote::Node)
                }
                (_, Some((own, config))) => {
                    let stream = started.into_stream(config.clone()).await;
                    let stream = stream.map_err(|error| explain_client(&error))?;
                    let is_uncertified = own.client_roots.is_some() && stream.get_ref().1.peer_certificates().is_none();
                    (
                        stream,
                        if is_uncertified {
                            Remote::Uncertified
                        } else {
                            Remote::Client
                        },
                    )
                }
                _ => {
                    return Err(io::Error::other(
                        "the client started a TLS handshake, but tls.certificate is not set",
                    ));
                }
            };
            Ok((holdfast_hot_path::accepted(stream, addresses), remote))
        })
    }

    fn connect<'a>(&'a self, address: &'a str, io: TcpStream) -> BoxFuture<'a, io::Result<TcpStream>> {
        Box::pin(async move {
            let active = self.active();
            let config = match (&self.secrets, &active.peers) {
                (Some(secrets), _) => secrets.client().map_err(io::Error::other)?,
                (None, Some((_, config))) => config.clone(),
                (None, None) => return Ok(io),
            };
            let name = ServerName::try_from(host(address).to_owned()).map_err(io::Error::other)?;
            let addresses = addresses(&io)?;
            let stream = TlsConnector::from(config).connect(name, io).await;
            Ok(holdfast_hot_path::connected(
                stream.map_err(|error| explain_peer(&error))?,
                addresses,
            ))
        })
    }
}

/// The host of `host:port`, without the brackets of an IPv6 address.
fn host(address: &str) -> &str {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    host.trim_matches(['[', ']'])
}

/// Why the handshake with another node failed.
fn explain_peer(error: &io::Error) -> io::Error {
    let message = match error.get_ref().and_then(|cause| cause.downcast_ref()) {
        Some(rustls::Error::InvalidCertificate(CertificateError::ApplicationVerificationFailure)) => {
            "the peer has a different cluster.secret".to_owned()
        }
        Some(rustls::Error::InvalidMessage(_)) => {
            "the peer does not use TLS: configure it with the same cluster.secret or cluster.ca".to_owned()
        }
        Some(rustls::Error::InvalidCertificate(error)) => {
            format!(
                "invalid peer certificate: {}",
                validation::describe(error, "cluster.ca")
            )
        }
        Some(rustls::Error::AlertReceived(alert)) => {
            format!("the peer rejected this node's certificate or cluster.secret (alert {alert:?})")
        }
        _ => error.to_string(),
    };
    io::Error::new(error.kind(), message)
}

/// Why the handshake with a client failed.
fn explain_client(error: &io::Error) -> io::Error {
    let message = match error.get_ref().and_then(|cause| cause.downcast_ref()) {
        Some(rustls::Error::InvalidCertificate(error)) => {
            format!(
                "invalid client certificate: {}",
                validation::describe(error, "tls.client_ca")
            )
        }
        Some(rustls::Error::NoCertificatesPresented) => {
            "the client presented no certificate (tls.client_ca)".to_owned()
        }
        Some(rustls::Error::AlertReceived(alert)) => {
            format!("the client aborted the handshake; it may not trust tls.certificate (alert {alert:?})")
        }
        _ => error.to_string(),
    };
    io::Error::new(error.kind(), message)
}

fn addresses(io: &TcpStream) -> io::Result<(SocketAddr, SocketAddr)> {
    Ok((io.local_addr()?, io.peer_addr()?))
}
