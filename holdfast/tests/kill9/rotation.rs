//! A cluster of `cluster init` gets new certificates, a new cluster secret and a new JWT secret, as the manual says.
//! Meanwhile every append must succeed, and a node without the secret must stay out.

use std::{
    cell::{Cell, RefCell},
    fs,
    path::Path,
};

use futures_util::future::{join, join_all};
use harness::Server;
use tokio_rustls::rustls::pki_types::{CertificateDer, pem::PemObject};

use super::{
    encryption::presented_by,
    process::{Finished, authorities, builder, ensure, eventually, holdfast, holdfast_with, run},
};

/// A user of the command line.
#[derive(Clone)]
struct User {
    urls: Vec<String>,
    ca: String,
    token: String,
}

impl User {
    /// Runs a command, which tries this node first.
    async fn run(&self, node: usize, command: &str, input: &str) -> Finished {
        let urls = [&self.urls[node..], &self.urls[..node]].concat().join(",");
        let variables = [
            ("HOLDFAST_URL", urls.as_str()),
            ("HOLDFAST_CA", &self.ca),
            ("HOLDFAST_TOKEN", &self.token),
        ];
        holdfast_with(&command.split(' ').collect::<Vec<_>>(), &variables, input).await
    }

    /// Writes a JWT secret, and returns a user whose token it has signed.
    async fn with_jwt(&self, file: &Path, letter: &str) -> Self {
        fs::write(file, letter.repeat(32)).unwrap();
        let (scope, file) = ("read append", file.to_str().unwrap());
        let signed = holdfast(&[
            "token",
            "sign",
            "--issuer=i",
            "--audience=a",
            "--scope",
            scope,
            "--secret-file",
            file,
        ])
        .await;
        Self {
            token: signed.assert(0, &[]).stdout.clone(),
            ..self.clone()
        }
    }

    async fn rotate_secret(&self, directory: &Path, flags: &str) -> Finished {
        let command = format!("cluster rotate-secret --dir {}{flags}", directory.display());
        self.run(0, &command, "").await
    }

    async fn until_healthy(&self) {
        eventually("the cluster is healthy", async || {
            let status = self.run(0, "cluster status --json", "").await;
            ensure(status.code == Some(0), format!("{status:?}"))?;
            assert_eq!(status.json()["nodes"].as_array().unwrap().len(), 3);
            Ok(())
        })
        .await;
    }

    async fn restart(&self, servers: &[Server]) {
        for server in servers {
            server.write_config().unwrap();
        }
        let accepted = self.run(0, "cluster restart --json", "").await;
        let wait = format!(
            "cluster operations --wait {}",
            accepted.assert(0, &[]).json()["operation"]
        );
        self.run(0, &wait, "").await.assert(0, &["done"]);
        self.until_healthy().await;
    }
}

/// [`Server::wait_for_log`] would block the writers.
async fn until_logged(server: &Server, text: &str) {
    eventually(text, async || {
        ensure(server.log_since_start().contains(text), server.log_tail())
    })
    .await;
}

/// Starts a node with this secret, which the cluster must reject.
async fn assert_rejected(outsider: &mut Server, secret: &str) {
    outsider.kill();
    outsider.settings.set("cluster.secret", secret);
    outsider.start().unwrap();
    until_logged(outsider, "different cluster.secret").await;
}

async fn renew_certificates(directory: &Path, servers: &[Server]) {
    let root = || fs::read_to_string(directory.join("ca.pem")).unwrap();
    let (previous, dir) = (root(), directory.to_str().unwrap());
    holdfast(&[
        "cluster",
        "renew",
        "--dir",
        dir,
        "--authority",
        "--add-name",
        "lb.example",
    ])
    .await
    .assert(0, &[]);
    assert_ne!(root(), previous);
    for server in servers {
        until_logged(server, "reloaded the certificates").await;
        let renewed = CertificateDer::from_pem_file(server.settings.get("tls.certificate").unwrap()).unwrap();
        for root in [&previous, &root()] {
            assert_eq!(presented_by(server, root, "lb.example").await, renewed);
        }
    }
}

/// Adds a new cluster secret. One node gets the two secrets as two settings, as without the files of `init`.
async fn begin_rotation(admin: &User, directory: &Path, by_settings: &mut Server, old_secret: &str) {
    admin.rotate_secret(directory, "").await.assert(0, &[]);
    let too_early = admin.rotate_secret(directory, " --finish").await;
    too_early.assert(1, &["does not run with the new secret"]);
    let both = fs::read_to_string(directory.join("node1/cluster.secret")).unwrap();
    let file = directory.join("new.secret");
    fs::write(&file, both.lines().next().unwrap()).unwrap();
    let new_secret = format!("file:{}", file.display());
    by_settings
        .settings
        .set("cluster.secret", &new_secret)
        .set("cluster.previous_secret", old_secret);
}

/// While the nodes run with two secrets, the files move on to a third, which no node has.
async fn assert_later_rotation_cannot_finish(admin: &User, directory: &Path) {
    let both = fs::read_to_string(directory.join("node1/cluster.secret")).unwrap();
    let write = |text: &str| {
        for node in 1..=4 {
            fs::write(directory.join(format!("node{node}/cluster.secret")), text).unwrap();
        }
    };
    write(both.lines().next().unwrap());
    admin.rotate_secret(directory, "").await.assert(0, &[]);
    let too_early = admin.rotate_secret(directory, " --finish").await;
    too_early.assert(1, &["does not run with the new secret"]);
    write(&both);
}

/// Three members and a further node, none of them running, and their administrator.
async fn init(directory: &Path) -> (Vec<Server>, User) {
    let (builder, dir) = (builder(directory.parent().unwrap()), directory.to_str().unwrap());
    let mut servers: Vec<Server> = (1..=4).map(|node| builder.node(&format!("node{node}"))).collect();
    let hosts = authorities(&servers);
    holdfast(&["cluster", "init", "--dir", dir, &hosts[0], &hosts[1], &hosts[2]])
        .await
        .assert(0, &[]);
    holdfast(&["cluster", "init", "--dir", dir, "--add", &hosts[3]])
        .await
        .assert(0, &[]);
    for (node, server) in (1..).zip(&mut servers) {
        let own = format!("{dir}/node{node}");
        let written = fs::read_to_string(format!("{own}/holdfast.toml")).unwrap();
        server.settings.merge(&written.replace("{config_dir}", &own));
    }
    let variables = fs::read_to_string(directory.join("admin.env")).unwrap();
    let admin = User {
        urls: hosts[..3].iter().map(|host| format!("https://{host}")).collect(),
        ca: format!("{dir}/ca.pem"),
        token: variables
            .lines()
            .find_map(|line| line.strip_prefix("export HOLDFAST_TOKEN="))
            .unwrap()
            .to_owned(),
    };
    (servers, admin)
}

#[test]
fn all_credentials_are_replaced_under_load() {
    run(async {
        let root = tempfile::tempdir().unwrap();
        let directory = root.path().join("cluster");
        let (mut servers, admin) = init(&directory).await;
        let mut outsider = servers.pop().unwrap();
        let old_secret = root.path().join("old.secret");
        fs::copy(directory.join("node1/cluster.secret"), &old_secret).unwrap();
        let old_secret = format!("file:{}", old_secret.display());
        let files = ["old", "new"].map(|name| root.path().join(name));
        let (old_user, new_user) = (
            admin.with_jwt(&files[0], "o").await,
            admin.with_jwt(&files[1], "n").await,
        );
        let [old_jwt, new_jwt] = files.map(|file| format!("file:{}", file.display()));
        for server in &mut servers {
            server
                .settings
                .set("access.jwt_secret", &old_jwt)
                .set("access.jwt_issuer", "i")
                .set("access.jwt_audience", "a");
            server.start().unwrap();
        }
        admin.until_healthy().await;

        let (user, is_done) = (Cell::new(&old_user), Cell::new(false));
        let acknowledged = RefCell::new([const { Vec::<String>::new() }; 3]);
        let write = async |node: usize| {
            admin
                .run(node, &format!("stream create log-{node} -t text"), "")
                .await
                .assert(0, &[]);
            while !is_done.get() {
                let line = format!("{}\n", acknowledged.borrow()[node].len());
                user.get()
                    .run(node, &format!("stream append log-{node}"), &line)
                    .await
                    .assert(0, &[]);
                acknowledged.borrow_mut()[node].push(line);
            }
        };
        // Two more appends of each writer, so that one has begun after the call.
        let progress = async || {
            let counts = || acknowledged.borrow().each_ref().map(Vec::len);
            let before = counts();
            eventually("all writers append", async || {
                ensure((0..3).all(|node| counts()[node] >= before[node] + 2), "they stall")
            })
            .await;
        };
        let rotate = async {
            assert_rejected(&mut outsider, "$KILL9_OTHER_SECRET").await;
            progress().await;
            renew_certificates(&directory, &servers).await;
            begin_rotation(&admin, &directory, &mut servers[0], &old_secret).await;
            for server in &mut servers {
                server
                    .settings
                    .set("access.jwt_secret", &new_jwt)
                    .set("access.jwt_previous_secret", &old_jwt);
            }
            admin.restart(&servers).await;
            outsider.kill();
            // With access rules, it would not even start.
            outsider.settings.unset("cluster.secret").unset("access.rules");
            outsider.settings.set("access.required", false);
            outsider.start().unwrap();
            until_logged(&servers[0], "a peer connected without cluster.secret").await;
            progress().await;
            user.set(&new_user);
            progress().await;
            assert_later_rotation_cannot_finish(&admin, &directory).await;
            admin.rotate_secret(&directory, " --finish").await.assert(0, &[]);
            for server in &mut servers {
                server
                    .settings
                    .unset("cluster.previous_secret")
                    .unset("access.jwt_previous_secret");
            }
            admin.restart(&servers).await;
            assert_rejected(&mut outsider, &old_secret).await;
            progress().await;
            is_done.set(true);
        };
        join(rotate, join_all((0..3).map(write))).await;

        admin.until_healthy().await;
        for (node, lines) in acknowledged.take().iter().enumerate() {
            let read = format!("stream read log-{node}");
            assert_eq!(
                new_user.run((node + 1) % 3, &read, "").await.assert(0, &[]).stdout,
                lines.concat()
            );
            old_user
                .run(node, &read, "")
                .await
                .assert(1, &["does not match access.jwt_secret"]);
            println!("log-{node}: {} appends acknowledged and stored", lines.len());
        }
        admin
            .run(0, "token revoke admin", "")
            .await
            .assert(1, &["last token with the permission operate"]);
    });
}
