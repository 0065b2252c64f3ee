//! TLS between real processes: a cluster changes over without an interruption, and certificates are replaced while a node runs.

use std::{
    fs,
    path::{Path, PathBuf},
    sync::Arc,
};

use harness::{Server, start_all};
use net::rt::TcpStream;
use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer, KeyPair};
use tokio::io::AsyncWriteExt;
use tokio_rustls::{
    TlsConnector,
    rustls::{
        ClientConfig, RootCertStore,
        crypto::ring,
        pki_types::{CertificateDer, ServerName, pem::PemObject},
    },
};

use super::{
    process::{authorities, builder, cluster, ensure, eventually, fetch, holdfast, run},
    workload::Workload,
};

/// Replaces the settings for encryption between nodes.
fn configure(server: &mut Server, settings: &str) {
    let remaining = server.settings.unset("cluster.secret").unset("cluster.plain");
    remaining.merge(&format!("[cluster]\n{settings}"));
}

/// Restarts a node that the others must reject, and waits until it reports this reason for each of them.
async fn assert_rejected_after_restart(server: &mut Server, reason: &str) {
    server.stop().unwrap();
    server.start().unwrap();
    server.wait_for_path("/readyz/local").unwrap();
    eventually("both peers reject the node", async || {
        let (_, status) = fetch(server, "/cluster/status").await.unwrap();
        let status: serde_json::Value = serde_json::from_str(&status).expect("JSON");
        let peers = status["peers"].as_array().expect("peers");
        assert!(peers.iter().all(|peer| peer["state"] != "connected"), "{status}");
        let rejected = peers.iter().filter(|peer| peer.to_string().contains(reason));
        ensure(rejected.count() == 2, &status["peers"])
    })
    .await;
}

#[test]
fn a_cluster_changes_over_to_a_shared_secret_under_load() {
    run(async {
        let folder = tempfile::tempdir().unwrap();
        let mut servers = cluster(folder.path(), "access.required = false");
        start_all(&mut servers).unwrap();
        let authorities = authorities(&servers);
        let mut load = Workload::start(&authorities, 4).await;
        let secret = "secret = \"$KILL9_CLUSTER_SECRET\"\n";
        // The rules let the load continue without a token.
        let rules = folder.path().join("access.toml");
        let rights = "['read', 'append', 'create', 'delete', 'metrics']";
        fs::write(&rules, format!("[anonymous]\non = 'all'\nrights = {rights}")).unwrap();
        for server in &mut servers {
            server.settings.set("access.rules", &rules);
        }
        // What a rolling restart checks before it stops the first node.
        for (more, step) in [("", "cluster.secret: required"), (secret, "set cluster.plain")] {
            configure(&mut servers[0], more);
            holdfast(&["config", "check", &servers[0].write_config().unwrap()])
                .await
                .assert(2, &[step]);
        }
        for more in [&format!("{secret}plain = \"accept\"\n"), secret] {
            for server in &mut servers {
                configure(server, more);
                holdfast(&["config", "check", &server.write_config().unwrap()])
                    .await
                    .assert(0, &[]);
                assert_eq!(server.stop().unwrap().code(), Some(0));
                server.start_ready().unwrap();
                load.progress(50, "two nodes, or three").await;
            }
            // Already after the first round.
            eventually("a plain peer is rejected", async || {
                let mut peer = TcpStream::connect(&servers[0].authority).await.unwrap();
                peer.write_all(node::peer::MAGIC).await.unwrap();
                let log = servers[0].log_since_start();
                ensure(log.contains("a peer connected without cluster.secret"), log)
            })
            .await;
        }
        load.stop().await;
        println!("the cluster has changed over: {}", load.verify().await);

        // A node without the secret, or with another one, is not let in, and says why.
        servers[2].settings.unset("access.rules");
        for (more, because) in [
            ("", "closed the connection"),
            ("secret = \"$KILL9_OTHER_SECRET\"\n", "cluster.secret"),
        ] {
            configure(&mut servers[2], more);
            assert_rejected_after_restart(&mut servers[2], because).await;
        }
        servers[0].wait_ready().unwrap();
    });
}

/// A certificate authority of the test.
pub(crate) struct Authority {
    issuer: Issuer<'static, KeyPair>,
    pub(crate) pem: String,
}

impl Authority {
    pub(crate) fn new() -> Self {
        let mut params = CertificateParams::new(Vec::new()).expect("no names");
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let key = KeyPair::generate().expect("a key");
        let pem = params.self_signed(&key).expect("a certificate").pem();
        let issuer = Issuer::new(params, key);
        Self { issuer, pem }
    }

    /// Writes a certificate for this machine, and its key.
    pub(crate) fn issue(&self, folder: &Path, name: &str, is_expired: bool) -> [PathBuf; 2] {
        let mut params = CertificateParams::new(["localhost".to_owned(), "127.0.0.1".to_owned()]).expect("names");
        if is_expired {
            params.not_after = rcgen::date_time_ymd(2020, 1, 1);
        }
        let key = KeyPair::generate().expect("a key");
        let certificate = params.signed_by(&key, &self.issuer).expect("a certificate");
        let files = [format!("{name}.pem"), format!("{name}.key")].map(|file| folder.join(file));
        fs::write(&files[0], certificate.pem()).unwrap();
        fs::write(&files[1], key.serialize_pem()).unwrap();
        files
    }

    /// The certificate that a server presents now.
    pub(crate) async fn presented_by(&self, server: &Server) -> CertificateDer<'static> {
        presented_by(server, &self.pem, "localhost").await
    }
}

/// The certificate of a server, which must be valid for `name` under the root in `ca`.
pub(crate) async fn presented_by(server: &Server, ca: &str, name: &'static str) -> CertificateDer<'static> {
    let mut trusted = RootCertStore::empty();
    let ca = CertificateDer::from_pem_slice(ca.as_bytes()).expect("a certificate");
    trusted.add(ca).expect("it is valid");
    #[expect(deprecated, reason = "the server uses ring, too")]
    let config = ClientConfig::builder_with_provider(ring::default_provider().into())
        .with_safe_default_protocol_versions()
        .expect("versions of TLS")
        .with_root_certificates(trusted)
        .with_no_client_auth();
    let io = TcpStream::connect(&server.authority).await.expect("a connection");
    let name = ServerName::try_from(name).expect("a name");
    let stream = TlsConnector::from(Arc::new(config))
        .connect(name, io)
        .await
        .expect("a secure connection");
    let (_, session) = stream.get_ref();
    session.peer_certificates().expect("certificates")[0]
        .clone()
        .into_owned()
}

#[test]
fn nodes_prove_by_certificates_that_they_belong_to_the_cluster() {
    run(async {
        let folder = tempfile::tempdir().unwrap();
        let (authority, stranger) = (Authority::new(), Authority::new());
        let ca = folder.path().join("ca.pem");
        fs::write(&ca, &authority.pem).unwrap();
        let own = authority.issue(folder.path(), "own", false);
        let strange = stranger.issue(folder.path(), "strange", false);
        let tls = |[certificate, key]: [PathBuf; 2]| format!("tls.certificate = {certificate:?}\ntls.key = {key:?}\n");
        let settings = format!("cluster.ca = {ca:?}\ntls.plain = 'accept'\n{}", tls(own));
        let mut servers = cluster(folder.path(), &settings);
        start_all(&mut servers).unwrap();
        servers[2].settings.merge(&tls(strange));
        let checked = holdfast(&["config", "check", &servers[2].write_config().unwrap()]).await;
        checked.assert(2, &["does not lead to a certificate in cluster.ca"]);
        // Only node 3 trusts the stranger.
        fs::write(
            folder.path().join("both.pem"),
            format!("{}{}", authority.pem, stranger.pem),
        )
        .unwrap();
        servers[2].settings.set("cluster.ca", folder.path().join("both.pem"));
        assert_rejected_after_restart(&mut servers[2], "alert").await;
    });
}

#[test]
fn a_certificate_is_replaced_while_the_node_runs() {
    run(async {
        let folder = tempfile::tempdir().unwrap();
        let authority = Authority::new();
        let [certificate, key] = authority.issue(folder.path(), "node", false);
        let mut server = builder(folder.path()).node("node");
        server
            .settings
            .set("tls.certificate", &certificate)
            .set("tls.key", &key);
        server.start().unwrap();
        server.wait_for_listener().unwrap();
        let first = authority.presented_by(&server).await;

        // Half a file, then a certificate without its key: the former one stays.
        let whole = fs::read(&certificate).unwrap();
        fs::write(&certificate, &whole[..whole.len() / 2]).unwrap();
        server.wait_for_log("the previous ones remain in use").unwrap();
        assert_eq!(authority.presented_by(&server).await, first);
        authority.issue(folder.path(), "other", false);
        fs::copy(folder.path().join("other.pem"), &certificate).unwrap();
        server
            .wait_for_log("tls.key is not the key of tls.certificate")
            .unwrap();
        assert_eq!(authority.presented_by(&server).await, first);
        fs::copy(folder.path().join("other.key"), &key).unwrap();
        server.wait_for_log("reloaded the certificates").unwrap();
        assert_ne!(authority.presented_by(&server).await, first);

        server.stop().unwrap();
        authority.issue(folder.path(), "node", true);
        server.start().unwrap();
        assert_eq!(server.wait_exit().unwrap().code(), Some(2));
        assert!(server.log_tail().contains("expired on"), "{}", server.log_tail());
    });
}
