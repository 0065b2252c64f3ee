//! Every way in which protected data comes back, on a protected, a local and an open node.

use std::{sync::Arc, time::Duration};

use net::{clock::Clock, rt};
use net_testkit::TestClock;
use node::{
    Ending, Node,
    access::{
        Right::{Append, Create, Operate, Read},
        Rules,
    },
    backup::restore,
    cluster::quarantine,
    config::{AccessMode, Config, ExistingBackup},
    server::{Environment, request_quarantine},
};
use node_testkit::{ports::free_authorities, server::Server, three_nodes::member, time::until};
use node_transfer::{
    Failure, ServerSource, Transfer,
    archive::{Archive, OnDamage},
    backup::Moment,
};

use super::{
    fixture::{Deployment, config, environment, serve, serve_as, token_rule, until_ready},
    operations::{open_backup, recover_directory, request, salvage, stop, write_archive},
};
use crate::client::{TOKEN, call, observed, remote, send, send_as, transfer};

const STREAM: &str = "chat/secret";

/// Longer than a restore waits for heartbeats, and than a join takes.
const RETURNS_WITHIN: Duration = Duration::from_secs(30);

/// Who can read the data afterwards.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Readers {
    /// Those with a token that the source has not revoked.
    Authorized,
    Nobody,
    Everybody,
}

/// A node in each mode, with the same data directory and addresses.
fn in_mode(mode: AccessMode, mut config: Config, own: Environment) -> (Config, Environment) {
    config.access.rules = (mode == AccessMode::Protected).then(|| "access.toml".into());
    config.access.required = (mode == AccessMode::Open).then_some(false);
    // Never the old value, which has the revocations in memory.
    let access = if config.access.has_rules() {
        environment(9).access
    } else {
        Arc::default()
    };
    (config, Environment { access, ..own })
}

async fn fill(server: &Server) {
    call(server, &format!("PUT {STREAM}"), "1").await;
}

async fn revoke(server: &Server) {
    call(server, "POST /cluster/revoke-token", r#"{"name":"revoked-early"}"#).await;
}

/// A single node. Only for a protected successor does it revoke a token, which would be a record of its own.
async fn source(mode: AccessMode) -> Deployment {
    let source = Deployment::start(1).await;
    fill(&source.server).await;
    if mode == AccessMode::Protected {
        revoke(&source.server).await;
    }
    source
}

async fn readers_of(server: &Server) -> Readers {
    let read = async |token| send_as(server, token, &format!("GET {STREAM}"), "").await.status();
    let anonymous = async |query| server.call("GET", &format!("{STREAM}{query}"), &[], b"").await.status() == 200;
    if anonymous("").await || anonymous("?consistency=local").await {
        return Readers::Everybody;
    }
    if read(TOKEN).await != 200 {
        return Readers::Nobody;
    }
    assert_eq!(read("revoked-early").await, 401, "the revocation is lost");
    Readers::Authorized
}

/// Runs a node as a supervisor does, until it serves the data or has had enough time.
async fn start((config, environment): (Config, Environment)) -> Readers {
    let deadline = rt::Instant::now() + RETURNS_WITHIN;
    loop {
        let Ok(node) = Node::start(config.clone(), environment.clone()).await else {
            return Readers::Nobody;
        };
        let server = Server::of(node);
        let serving = async {
            while send(&server, "GET /readyz/cluster", "").await.status() != 200 && rt::Instant::now() < deadline {
                rt::sleep(Duration::from_millis(100)).await;
            }
            readers_of(&server).await
        };
        let ended = rt::race(server.node.fatal(), serving).await;
        server.node.shutdown(Duration::ZERO).await;
        match ended {
            rt::Either::Left(Ending::StartAgain(_)) => {}
            rt::Either::Left(Ending::Failed(_)) => return Readers::Nobody,
            rt::Either::Right(readers) => return readers,
        }
    }
}

/// `lost` are files of the directory. Each of the three records must suffice.
async fn restart(mode: AccessMode, lost: &[&str]) -> Readers {
    let source = source(mode).await;
    stop(&source.server).await;
    for name in lost {
        source.environment.disk.remove(name).await.unwrap();
    }
    start(in_mode(mode, config(), source.environment)).await
}

/// Node 3 of a protected cluster is quarantined, or else node 4 is new.
async fn join(mode: AccessMode, is_quarantined: bool) -> Readers {
    let addresses = free_authorities::<4>();
    let installed = |number: usize| {
        let config = member("protected", number as u64, &addresses[number - 1], &addresses[..3]);
        let own = Environment {
            cold: None,
            ..environment(number as u64)
        };
        in_mode(AccessMode::Protected, config, own)
    };
    let (members, mut servers) = ([1, 2, 3].map(installed), Vec::new());
    for (config, environment) in members.clone() {
        servers.push(Server::start(config, environment).await);
    }
    until("the cluster is healthy", async || {
        let report = send(&servers[0], "GET /cluster/nodes", "").await;
        serde_json::from_slice::<serde_json::Value>(report.body()).unwrap()["healthy"] == true
    })
    .await;
    fill(&servers[0]).await;
    revoke(&servers[0]).await;
    let (config, mut own) = if is_quarantined {
        members[2].clone()
    } else {
        installed(4)
    };
    if is_quarantined {
        servers.pop().unwrap().node.shutdown(Duration::ZERO).await;
        request_quarantine(&config, own.disk.clone(), None, &own.rng)
            .await
            .unwrap();
        quarantine::set_aside(own.disk.clone()).await.unwrap();
        own.index = environment(0).index;
    }
    let readers = start(in_mode(mode, config, own)).await;
    assert_eq!(
        readers_of(&servers[0]).await,
        Readers::Authorized,
        "the cluster is unaffected"
    );
    for server in servers {
        server.node.shutdown(Duration::ZERO).await;
    }
    readers
}

#[derive(Clone, Copy, PartialEq)]
enum Restore {
    /// The command has the configuration of the node.
    Command,
    /// The command has the rules, whatever the node has afterwards.
    CommandWithRules,
    /// To a time before the cluster had rules.
    BeforeRules,
    Clone,
    Automatic,
}

async fn restore(mode: AccessMode, how: Restore) -> Readers {
    let (original, mut at_ms) = (environment(1), None);
    let mut stage = in_mode(AccessMode::Local, config(), original.clone());
    if how != Restore::BeforeRules {
        stage = in_mode(AccessMode::Protected, stage.0, stage.1);
    }
    let mut server = serve_as(stage.clone()).await;
    fill(&server).await;
    if how == Restore::BeforeRules {
        rt::sleep(Duration::from_millis(10)).await;
        at_ms = Some(TestClock.now_ms());
        stop(&server).await;
        rt::sleep(Duration::from_millis(10)).await;
        server = serve_as(in_mode(AccessMode::Protected, stage.0, stage.1)).await;
    }
    if mode == AccessMode::Protected {
        revoke(&server).await;
    }
    stop(&server).await;
    let (backup, mut empty) = (original.cold.unwrap(), environment(2));
    if how != Restore::Clone {
        empty.cold = Some(backup.clone());
    }
    let (mut own, empty) = in_mode(mode, config(), empty);
    let (disk, store) = (empty.disk.clone(), empty.cold.clone().unwrap());
    let prepared = match how {
        Restore::Command | Restore::BeforeRules => restore::prepare(&own, disk, store, request(at_ms), &mut ()).await,
        Restore::CommandWithRules => restore::prepare(&config(), disk, store, request(None), &mut ()).await,
        Restore::Clone => {
            Box::pin(restore::prepare_clone(
                &own,
                disk,
                backup,
                store,
                request(None),
                &mut (),
            ))
            .await
        }
        Restore::Automatic => {
            own.cold.existing_backup = ExistingBackup::Restore;
            return start((own, empty)).await;
        }
    };
    match prepared {
        Ok(_) => start((own, empty)).await,
        Err(error) => {
            assert!(error.to_string().contains("requires access control"), "{error}");
            Readers::Nobody
        }
    }
}

/// The survivor has lost its own record, so that only its backup and its groups have one.
async fn recover(mode: AccessMode) -> Readers {
    let source = source(mode).await;
    stop(&source.server).await;
    for name in ["access.required", "starts"] {
        source.environment.disk.remove(name).await.unwrap();
    }
    let (config, own) = in_mode(mode, config(), source.environment);
    recover_directory(&config, &own).await;
    start((config, own)).await
}

#[derive(Clone, Copy)]
enum Carrier {
    Copy,
    Mirror,
    Archive,
    ArchiveWithoutManifest,
    Salvage,
    /// From a time before the revocation.
    Extract,
}

async fn carry(all: &Transfer, carrier: Carrier, mode: AccessMode, to: &Server) -> Result<(), Failure> {
    let source = Deployment::start(1).await;
    fill(&source.server).await;
    rt::sleep(Duration::from_millis(10)).await;
    let before_ms = TestClock.now_ms();
    rt::sleep(Duration::from_millis(10)).await;
    if mode == AccessMode::Protected {
        revoke(&source.server).await;
    }
    let (from, to, export) = (remote(&source.server), remote(to), transfer("*"));
    let exported = async || write_archive(&export, ServerSource::open(&from, &export).await.unwrap()).await;
    let result = match carrier {
        Carrier::Copy => all.copy(&from, &to).await,
        Carrier::Mirror => all.mirror(&from, &to, &mut |_| Ok(true)).await,
        Carrier::Archive => all.import(Archive::from_bytes(exported().await)?, &to).await,
        Carrier::ArchiveWithoutManifest => {
            let mut file = exported().await.to_vec();
            // Its content follows the first header.
            file[512..540].fill(b'x');
            all.import(Archive::in_memory(file.into(), OnDamage::Salvage)?, &to)
                .await
        }
        Carrier::Salvage => return all.import(Box::pin(salvage(source)).await, &to).await,
        Carrier::Extract => {
            call(&source.server, "POST /cluster/backup", "").await;
            let undo = open_backup(&source, &export, Moment::At(before_ms), None).await;
            let result = all.import(undo.source(all)?, &to).await;
            undo.shutdown().await;
            result
        }
    };
    stop(&source.server).await;
    result
}

async fn transfer_to(mode: AccessMode, carrier: Carrier) -> Readers {
    let destination = serve_as(in_mode(mode, config(), environment(2))).await;
    if let Err(failure) = Box::pin(carry(&transfer("*"), carrier, mode, &destination)).await {
        assert_eq!(failure.code(), "destination_unprotected", "{failure}");
    }
    let readers = readers_of(&destination).await;
    destination.node.shutdown(Duration::ZERO).await;
    readers
}

macro_rules! ways {
    ($( $test:ident: |$mode:ident| $way:expr => $expected:expr; )*) => {$(
        #[test]
        fn $test() {
            use Readers::*;
            let modes = [AccessMode::Protected, AccessMode::Local, AccessMode::Open];
            assert_eq!(modes.map(|$mode| net_testkit::run(Box::pin($way))), $expected, "{modes:?}");
        }
    )*};
}

// `access.required = false` opens the data of the node that has the setting, but not that of another cluster.
ways! {
    a_restart: |mode| restart(mode, &[]) => [Authorized, Nobody, Everybody];
    a_restart_of_a_directory_of_0_6_0: |mode| restart(mode, &["access.required"]) => [Authorized, Nobody, Everybody];
    a_restart_without_the_small_files: |mode| restart(mode, &["access.required", "starts"]) => [Authorized, Nobody, Everybody];
    a_join: |mode| join(mode, false) => [Authorized, Nobody, Nobody];
    a_quarantine: |mode| join(mode, true) => [Authorized, Nobody, Nobody];
    a_restore: |mode| restore(mode, Restore::Command) => [Authorized, Nobody, Everybody];
    a_start_after_a_restore: |mode| restore(mode, Restore::CommandWithRules) => [Authorized, Nobody, Everybody];
    a_restore_to_a_time_before_the_rules: |mode| restore(mode, Restore::BeforeRules) => [Authorized, Nobody, Everybody];
    an_automatic_restore: |mode| restore(mode, Restore::Automatic) => [Authorized, Nobody, Everybody];
    a_clone: |mode| restore(mode, Restore::Clone) => [Authorized, Nobody, Everybody];
    a_recovery: |mode| recover(mode) => [Authorized, Nobody, Everybody];
    a_copy: |mode| transfer_to(mode, Carrier::Copy) => [Authorized, Nobody, Nobody];
    a_mirror: |mode| transfer_to(mode, Carrier::Mirror) => [Authorized, Nobody, Nobody];
    an_import: |mode| transfer_to(mode, Carrier::Archive) => [Authorized, Nobody, Nobody];
    a_salvage: |mode| transfer_to(mode, Carrier::Salvage) => [Authorized, Nobody, Nobody];
    an_extract: |mode| transfer_to(mode, Carrier::Extract) => [Authorized, Nobody, Nobody];
    // Its revocations are lost.
    an_import_without_the_manifest: |mode| transfer_to(mode, Carrier::ArchiveWithoutManifest) => [Nobody; 3];
}

#[test]
fn the_user_can_accept_a_destination_without_rules() {
    net_testkit::run(Box::pin(async {
        let destination = serve_as(in_mode(AccessMode::Local, config(), environment(2))).await;
        let (mut all, notices) = observed("*");
        all.allow_unprotected = true;
        carry(&all, Carrier::Archive, AccessMode::Protected, &destination)
            .await
            .unwrap();
        assert!(notices.0.take().contains("access rules are omitted"));
        assert_eq!(readers_of(&destination).await, Readers::Everybody);
        destination.node.shutdown(Duration::ZERO).await;
    }));
}

#[test]
fn a_revocation_that_cannot_be_applied_stops_a_copy_and_a_dry_run_applies_none() {
    net_testkit::run(Box::pin(async {
        let destination = serve(environment(2)).await;
        let dry_run = Transfer {
            dry_run: true,
            ..transfer("*")
        };
        carry(&dry_run, Carrier::Copy, AccessMode::Protected, &destination)
            .await
            .unwrap();
        let status = async || {
            send_as(&destination, "revoked-early", &format!("GET {STREAM}"), "")
                .await
                .status()
        };
        assert_eq!(status().await, 404);

        // The token of the copy loses `operate`.
        let access = environment(2).access;
        let rules = [
            token_rule(TOKEN, &[Read, Append, Create]),
            token_rule("revoked-early", &[Read, Operate]),
        ];
        access.set_rules(Rules::parse(&rules.concat()).unwrap());
        let limited = Server::start(
            config(),
            Environment {
                access,
                ..environment(3)
            },
        )
        .await;
        until_ready(&limited).await;
        for all in [dry_run, transfer("*")] {
            let failure = carry(&all, Carrier::Copy, AccessMode::Protected, &limited)
                .await
                .unwrap_err();
            assert!(failure.to_string().contains("cannot apply 1 revocation"), "{failure}");
        }
        assert_eq!(readers_of(&limited).await, Readers::Nobody);
        for server in [destination, limited] {
            server.node.shutdown(Duration::ZERO).await;
        }
    }));
}

#[test]
fn a_source_that_was_opened_passes_its_revocations_on() {
    net_testkit::run(Box::pin(async {
        let source = source(AccessMode::Protected).await;
        stop(&source.server).await;
        let opened = serve_as(in_mode(AccessMode::Open, config(), source.environment)).await;
        let destination = serve(environment(2)).await;
        let (from, to) = (remote(&opened), remote(&destination));
        Box::pin(transfer("*").copy(&from, &to)).await.unwrap();
        assert_eq!(readers_of(&destination).await, Readers::Authorized);
        for server in [opened, destination] {
            server.node.shutdown(Duration::ZERO).await;
        }
    }));
}
