//! Changes of the configuration: `config check`, SIGHUP, and the check before a rolling restart.

use std::{fs, os::unix::fs::symlink, path::PathBuf};

use harness::{Server, Settings, Signal};
use tempfile::TempDir;

use super::{
    encryption::Authority,
    process::{Finished, builder, ensure, eventually, fetch, holdfast, run},
};

/// A single node whose configuration a test rewrites.
struct Node {
    server: Server,
    config: PathBuf,
    folder: TempDir,
}

impl Node {
    fn new() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let mut server = builder(folder.path()).node("node");
        // A flag must keep its precedence when the file is reloaded.
        server
            .arguments
            .extend(["--listen".into(), server.authority.clone().into()]);
        let config = server.write_config().unwrap().into();
        let mut node = Self { server, config, folder };
        node.configure("");
        node
    }

    /// Replaces the configuration file. `DIR` stands for the directory of the test.
    fn configure(&mut self, settings: &str) {
        let text = format!("version = 1\nserver.data_dir = 'DIR/data'\n{settings}");
        self.server.settings = Settings::default();
        self.server
            .settings
            .merge(&text.replace("DIR", self.folder.path().to_str().unwrap()));
        self.server.write_config().unwrap();
    }

    fn start(&mut self) {
        self.server.start().unwrap();
        self.server.wait_for_log("listening on").unwrap();
    }

    async fn command(&self, line: &str) -> Finished {
        let line = format!("{line} --url http://{}", self.server.authority);
        holdfast(&line.split(' ').collect::<Vec<_>>()).await
    }

    async fn until_status(&self, holds: impl Fn(&str) -> bool) {
        let check = async || {
            let (_, status) = fetch(&self.server, "/cluster/status").await?;
            ensure(holds(&status), status)
        };
        eventually("the status changes", check).await;
    }
}

#[test]
fn config_check_and_serve_reject_the_same_configurations() {
    run(async {
        let mut node = Node::new();
        node.start();
        node.server.kill();
        let authority = Authority::new();
        for (name, is_expired) in [("a", false), ("b", false), ("old", true)] {
            authority.issue(node.folder.path(), name, is_expired);
        }
        let tls = |certificate, key| format!("tls.certificate = 'DIR/{certificate}.pem'\ntls.key = 'DIR/{key}.key'\n");
        let s3 = "cold.backend = 's3'\ns3.bucket = 'b'\ns3.endpoint = 'https://127.0.0.1:1'\ns3.access_key_id = 'a'\n\
                  s3.secret_access_key = '$KILL9_SECRET'\n";
        for (settings, cause) in [
            (tls("missing", "a"), "missing.pem cannot be read"),
            (tls("a", "b"), "tls.key is not the key of tls.certificate"),
            (tls("old", "old"), "expired on"),
            (
                tls("a", "a") + "tls.client_ca = 'DIR/a.key'",
                "tls.client_ca has no certificate",
            ),
            ("access.rules = 'DIR/a.pem'".into(), "access.rules"),
            (
                "access = { jwt_keys = 'DIR/node.toml', jwt_issuer = 'i', jwt_audience = 'a' }".into(),
                "access.jwt_keys",
            ),
            ("traces.endpoint = 'localhost'".into(), "traces.endpoint"),
            (format!("{s3}s3.ca_file = 'DIR/a.key'"), "a.key"),
            ("server.node_id = 2".into(), "belongs to node 1"),
            (
                "cluster = { name = 'c', bootstrap_node_id = 1, secret = '$KILL9_SECRET' }".into(),
                "cluster.secret",
            ),
        ] {
            node.configure(&settings);
            let checked = holdfast(&["config", "check", node.config.to_str().unwrap()]).await;
            checked.assert(2, &[cause]);
            node.server.start().unwrap();
            assert_eq!(node.server.wait_exit().unwrap().code(), Some(2), "{settings}");
            assert!(
                node.server.log_since_start().contains(cause),
                "{}",
                node.server.log_tail()
            );
        }
    });
}

#[test]
fn a_reload_applies_a_changed_setting_or_names_it() {
    run(async {
        let mut node = Node::new();
        let authority = Authority::new();
        for name in ["a", "b"] {
            authority.issue(node.folder.path(), name, false);
        }
        let tls =
            |name| format!("tls = {{ certificate = 'DIR/{name}.pem', key = 'DIR/{name}.key', plain = 'accept' }}\n");
        node.configure(&tls("a"));
        node.start();
        let first = authority.presented_by(&node.server).await;

        node.configure(&tls("missing"));
        node.server.signal(Signal::HUP);
        node.until_status(|status| status.contains("missing.pem")).await;
        assert_eq!(authority.presented_by(&node.server).await, first);

        fs::write(node.folder.path().join("access.toml"), "").unwrap();
        node.configure(&(tls("b") + "access.rules = 'DIR/access.toml'\nhttp.max_body = '1MiB'"));
        node.server.signal(Signal::HUP);
        let named = "restarted: access.rules, http.max_body; access control remains disabled until then";
        node.until_status(|status| status.contains(named)).await;
        node.server.wait_for_log("restart_required").unwrap();
        assert_ne!(authority.presented_by(&node.server).await, first);

        node.configure(&tls("a"));
        node.server.signal(Signal::HUP);
        node.until_status(|status| !status.contains("warnings")).await;
        assert_eq!(authority.presented_by(&node.server).await, first);
    });
}

#[test]
fn a_rolling_restart_does_not_stop_a_node_that_would_not_start() {
    run(async {
        let mut node = Node::new();
        let (working, link) = (node.server.program.clone(), node.folder.path().join("holdfast"));
        let install = |binary: &std::path::Path| {
            fs::remove_file(&link).unwrap();
            symlink(binary, &link).unwrap();
        };
        symlink(&working, &link).unwrap();
        node.server.program = link.clone();
        node.server.start_ready().unwrap();
        let resume_and_wait = async |node: &Node| {
            node.command("cluster operations --resume 1").await.assert(0, &[]);
            node.command("cluster operations --wait 1").await
        };

        node.configure("access.rules = 'DIR/missing.toml'");
        node.command("cluster restart").await.assert(0, &[]);
        let waited = node.command("cluster operations --wait 1").await;
        waited.assert(1, &["paused", "node 1 was not stopped", "missing.toml"]);

        fs::write(
            &node.config,
            format!("server.data_dir = {:?}", node.folder.path().join("empty")),
        )
        .unwrap();
        resume_and_wait(&node).await.assert(1, &["server.data_dir has changed"]);

        node.configure("");
        install(&node.config);
        resume_and_wait(&node).await.assert(1, &["version` failed"]);
        assert!(!node.server.log_tail().contains("as part of a rolling restart"));

        install(&working);
        let done = resume_and_wait(&node).await;
        assert!(!done.assert(0, &["done"]).stdout.contains("not stopped"));
        assert_eq!(node.server.log_tail().matches("listening on").count(), 2);
    });
}

#[test]
fn probes_need_no_client_certificate() {
    run(async {
        let mut node = Node::new();
        let authority = Authority::new();
        let [certificate, key] = authority.issue(node.folder.path(), "a", false);
        let ca = node.folder.path().join("ca.pem");
        fs::write(&ca, &authority.pem).unwrap();
        let anonymous = format!("--url https://{} --ca {}", node.server.authority, ca.display());
        let certified = format!("{anonymous} --cert {} --key {}", certificate.display(), key.display());
        let succeeds = async |line: String| holdfast(&line.split(' ').collect::<Vec<_>>()).await.code == Some(0);
        for (exempt, expected) in [
            ("probes", [true, false, false]),
            ("admin", [true, true, false]),
            ("none", [false, false, false]),
        ] {
            node.configure(&format!(
                "[tls]\ncertificate = 'DIR/a.pem'\nkey = 'DIR/a.key'\nclient_ca = 'DIR/ca.pem'\nclient_ca_exempt = '{exempt}'"
            ));
            node.server.start().unwrap();
            let is_ready = async || ensure(succeeds(format!("health {certified}")).await, node.server.log_tail());
            eventually("the node is ready", is_ready).await;
            let found = [
                // With the URL of a node without TLS, as in the container image.
                node.command("health").await.code == Some(0),
                succeeds(format!("cluster operations {anonymous}")).await,
                succeeds(format!("stream create s {anonymous}")).await,
            ];
            assert_eq!(found, expected, "{exempt}");
            assert!(succeeds(format!("stream create s {certified}")).await);
            node.server.kill();
        }
        assert!(node.server.log_tail().contains("reason=\"client_certificate\""));
    });
}
