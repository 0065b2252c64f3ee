//! `holdfast stream …` with a server at `https://`: a node behind a TLS proxy.

use std::{io, path::PathBuf, time::Duration};

use net::rt::{self, TcpListener, TcpStream};
use tempfile::TempDir;

use super::{Finished, Output, any_bytes, run_command, until, with_server};
use crate::http_client::mock::Identity;

/// Terminates TLS for `localhost` in front of a node.
struct TlsProxy {
    port: u16,
    folder: TempDir,
    /// The proxy's certificate.
    ca_file: PathBuf,
}

impl TlsProxy {
    #[expect(
        clippy::disallowed_methods,
        reason = "the command reads a file of certificates, which belongs to no node"
    )]
    async fn start(node: &str) -> Self {
        let Identity { pem, acceptor, .. } = Identity::new("localhost");
        let folder = tempfile::tempdir().expect("a folder");
        let ca_file = folder.path().join("ca.pem");
        std::fs::write(&ca_file, pem).expect("written");
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let port = listener.local_addr().expect("its address").port();
        let node = node.to_owned();
        drop(rt::spawn("proxy", async move {
            while let Ok((client, _)) = listener.accept().await {
                let (acceptor, node) = (acceptor.clone(), node.clone());
                let forward = async move {
                    let mut tls = acceptor.accept(client).await?;
                    let mut plain_node = TcpStream::connect(&node).await?;
                    tokio::io::copy_bidirectional(&mut tls, &mut plain_node).await?;
                    io::Result::Ok(())
                };
                // The client reports a failed connection.
                drop(rt::spawn("tls connection", async move { drop(forward.await) }));
            }
        }));
        Self { port, folder, ca_file }
    }

    /// Runs a command that trusts the proxy's certificate.
    async fn run(&self, line: &str, input: &[u8], out: Output) -> Finished {
        let line = format!("{line} --ca {}", self.ca_file.display());
        run_command(&format!("https://localhost:{}", self.port), &line, input, out).await
    }
}

#[test]
fn a_read_over_tls_returns_the_appended_bytes() {
    with_server(async |server| {
        let proxy = TlsProxy::start(&server.config.server.listen).await;
        let bytes = any_bytes().repeat(3);
        for (line, input) in [("create raw", &b""[..]), ("append raw", &bytes[..])] {
            let finished = proxy.run(line, input, Output::default()).await;
            assert_eq!(finished.code, 0, "{line}: {}", finished.err);
        }
        let read = proxy.run("read raw", b"", Output::default()).await;
        assert!(read.code == 0 && read.out == bytes, "{}", read.err);
        // The node has stored them.
        assert!(server.succeed("read raw", b"").await == bytes);

        // Slow answers, and concurrent ones.
        let seen = Output::default();
        let tail = proxy.run("tail raw", b"", seen.clone());
        let writing = async {
            until("the tail", async || seen.bytes().is_empty()).await;
            rt::sleep(Duration::from_millis(200)).await;
            let lines = proxy.run("append raw --lines", b"a\nb\nc\n", Output::default()).await;
            assert_eq!(lines.code, 0, "{}", lines.err);
            until("the lines", async || seen.bytes() == b"a\nb\nc\n").await;
            proxy.run("close raw", b"", Output::default()).await
        };
        let (tail, closed) = futures_util::future::join(tail, writing).await;
        assert_eq!((tail.code, closed.code), (0, 0), "{} {}", tail.err, closed.err);
    });
}

#[test]
fn an_untrusted_server_is_refused_at_once() {
    with_server(async |server| {
        let proxy = TlsProxy::start(&server.config.server.listen).await;
        server.succeed("create log", b"").await;
        let system = format!("https://localhost:{}", proxy.port);
        let ca = format!("--ca {}", proxy.ca_file.display());
        // Another name than that of the certificate.
        let other_name = format!("https://127.0.0.1:{}", proxy.port);
        let plain = format!("https://{}", server.config.server.listen);
        for (url, more) in [(&system, ""), (&other_name, &ca[..]), (&plain, &ca)] {
            for line in ["append log", "tail log", "info log"] {
                let line = format!("{line} --json {more}");
                let command = run_command(url, &line, b"x", Output::default());
                // Other failures are retried: appends for half a minute, tails without end.
                let finished = rt::timeout(Duration::from_secs(10), command).await.expect("at once");
                let error: serde_json::Value = serde_json::from_str(&finished.err).expect(&finished.err);
                assert_eq!(
                    (finished.code, &error["code"]),
                    (1, &"not_trusted".into()),
                    "{url} {line}: {error}"
                );
            }
        }
        assert!(server.succeed("read log", b"").await.is_empty());
    });
}

#[test]
fn an_untrusted_node_is_skipped_if_another_is_listed() {
    with_server(async |server| {
        let proxy = TlsProxy::start(&server.config.server.listen).await;
        server.succeed("create log", b"").await;
        let line = format!("append log --json --ca {}", proxy.ca_file.display());
        // The certificate lacks this name.
        let untrusted = format!("https://127.0.0.1:{}", proxy.port);
        let urls = format!("{untrusted},https://localhost:{}", proxy.port);
        let appended = run_command(&urls, &line, b"x", Output::default()).await;
        assert_eq!(appended.code, 0, "{}", appended.err);

        let [stopped] = node_testkit::ports::free_authorities::<1>();
        let urls = format!("{untrusted},https://{stopped}");
        let failed = run_command(&urls, &line, b"y", Output::default()).await;
        assert!(failed.code == 1 && failed.err.contains("not_trusted"), "{}", failed.err);
        assert!(server.succeed("read log", b"").await == b"x");
    });
}

#[test]
fn a_ca_file_without_certificates_is_wrong_usage() {
    with_server(async |server| {
        let proxy = TlsProxy::start(&server.config.server.listen).await;
        let empty = proxy.folder.path().join("missing.pem");
        for file in [empty, PathBuf::from("/dev/null")] {
            let line = format!("info log --ca {}", file.display());
            server.expect(&line, b"", 2, "--ca").await;
        }
    });
}
