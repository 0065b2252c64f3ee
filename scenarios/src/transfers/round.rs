//! One transfer with streams of its own: passes beside writers, a last pass at rest, and the checks.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::rc::Rc;

use futures_util::future::{join, join_all};
use jepsen::workload::WorkloadKind;
use node_transfer::{Failure, archive::MemoryArchive, backup::Moment};
use serde_json::Value;
use sim::actor::Violation;
use sim::cluster::Exemption;
use sim::cluster::access::USER;

use super::commands::{Command, UNLIMITED_MS};
use super::{COMPARED, COPIER, FIDELITY, ISOLATION, UNDONE, client::Client, connection::Server, worker::Worker};

/// The streams that are compared. No writer deletes the first, so that the selection is never empty.
pub(super) const KEPT: [&str; 3] = ["kept/a", "kept/b", "kept/c"];
/// They change by themselves, so a transfer only has to complete beside them.
const VOLATILE: [&str; 2] = ["expiring", "retained"];
/// Longer than all jumps of the clocks in a round.
const CENTURY_S: &str = "3153600000";
/// The longest idle timeout. Only the jumps to the deadlines of clients add up to that.
const YEAR_S: &str = "31536000";
pub(super) const RETENTION_AGE: &str = "stream-retention-age";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Copy,
    Mirror,
    /// An export, and its import under other names.
    Archive,
    /// The streams are deleted, and brought back from the backup or an export.
    Undelete,
    /// See [`super::outdated`].
    Outdated,
    /// See [`super::occupied`].
    Occupied,
}

/// What the commands select. With the last two, the destination is another cluster, except for an undeletion.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Scope {
    Prefix,
    Bucket,
    Names,
    /// Everything, with its subscriptions.
    Cluster,
}

pub(super) struct Round {
    pub(super) client: Rc<Client>,
    pub(super) title: String,
    pub(super) kind: Kind,
    pub(super) scope: Scope,
    pub(super) from: Server,
    pub(super) to: Server,
    /// The prefixes, without their last slash.
    pub(super) source: String,
    pub(super) destination: String,
    /// For the destination. That of the users lacks the privilege of a faithful copy.
    pub(super) token: &'static str,
    /// What any of its commands has reported as omitted.
    pub(super) omitted: RefCell<BTreeSet<&'static str>>,
    /// The SHA-256 of a token that only the source has revoked.
    pub(super) revoked: RefCell<Option<String>>,
}

impl Round {
    pub(super) fn new(client: Rc<Client>, number: u64, kind: Kind) -> Self {
        use Scope::{Bucket, Cluster, Names, Prefix};
        let (is_in_place, is_special) = (kind == Kind::Undelete, matches!(kind, Kind::Outdated | Kind::Occupied));
        let scope = match kind {
            _ if is_special => Prefix,
            Kind::Undelete => client.one_of(&[Prefix, Prefix, Names]),
            Kind::Copy => client.one_of(&[Prefix, Bucket, Names, Names, Cluster]),
            _ => client.one_of(&[Prefix, Prefix, Bucket, Names, Cluster, Cluster]),
        };
        let is_proxied = || !is_in_place && !is_special && client.one_in(4);
        let mut servers = [Server::Current; 2].map(|it| if is_proxied() { Server::Proxied } else { it });
        if (kind, scope) == (Kind::Copy, Names) && !client.one_in(4) {
            servers[0] = Server::Foreign;
        }
        let [source, destination] = match (kind, scope) {
            (Kind::Undelete | Kind::Occupied, _) => ["originals/"; 2],
            (Kind::Outdated, _) => ["originals/outdated-", "copies/outdated-"],
            (_, Prefix) => ["originals/", "copies/"],
            _ => ["old-site-", "new-site-"],
        };
        Self {
            title: format!("{kind:?} {number} of {scope:?} between {servers:?}"),
            kind,
            scope,
            from: servers[0],
            to: servers[1],
            source: format!("{source}{number:02}"),
            destination: format!("{destination}{number:02}"),
            token: if !is_in_place && client.one_in(3) { USER } else { COPIER },
            omitted: RefCell::default(),
            revoked: RefCell::default(),
            client,
        }
    }

    pub(super) fn has_worker(&self) -> bool {
        self.kind == Kind::Undelete || self.scope == Scope::Cluster
    }

    pub(super) async fn run(&self) -> Result<(), Violation> {
        match self.kind {
            Kind::Outdated if self.client.one_in(4) => return self.import_old_data().await,
            Kind::Outdated => return self.outdate().await,
            Kind::Occupied => return self.undo_beside_writers().await,
            _ => self.revoke().await,
        }
        let (client, format) = (&*self.client, self.client.one_of(&["tar", "tar", "gz", "zst"]));
        let file = MemoryArchive::named(&format!("all.{format}"));
        let [sources, copies] = [&self.source, &self.destination].map(|to| KEPT.map(|name| format!("{to}/{name}")));
        let [expiring, retained] = VOLATILE.map(|name| format!("{}/{name}", self.source));
        // Two names just outside of the selection, and one within it that is no copy.
        let mut others = vec![beside(&self.source, "base"), beside(&self.destination, "near")];
        let has_own = self.scope == Scope::Prefix || client.one_in(3);
        others.extend(has_own.then(|| format!("{}/own", self.destination)));
        join_all(others.iter().map(|path| client.create(path, "text/plain", &[]))).await;
        let untouched = self.versions(&others).await;
        let ttl = client.draw(1..10).to_string();
        client.create(&expiring, "text/plain", &[("stream-ttl", &ttl)]).await;
        let last_use = async || Some(client.state(&expiring).await?.writer.last_use_at_ms);
        let created = last_use().await;

        let mut command = match self.kind {
            Kind::Copy | Kind::Outdated | Kind::Occupied => Command::Copy,
            Kind::Mirror => Command::Mirror,
            Kind::Archive | Kind::Undelete => Command::Export(&file),
        };
        // The offsets of another server are not preserved, so its streams must not be trimmed.
        self.change(&sources, self.from != Server::Foreign).await;
        // The streams so far lack this default, so their copies must not inherit it.
        let has_bucket = matches!(self.scope, Scope::Bucket | Scope::Cluster);
        if has_bucket {
            let line = format!("PATCH /{}?resource=bucket", self.source);
            client.send(&line, &[(RETENTION_AGE, CENTURY_S)], "").await;
        }
        let (cluster, mut worker) = (&client.cluster, None);
        if self.has_worker() {
            worker = Some(Worker::subscribe(self).await);
        }
        // A plain copy rejects a destination that is no prefix of its source.
        let may_remove = self.kind != Kind::Copy;
        if may_remove {
            let limit = ("stream-retention-bytes", "40");
            client.create(&retained, "text/plain", &[limit]).await;
        }
        for _ in 0..client.draw(0..3) {
            let writers = join(self.change(&sources, may_remove), client.append(&retained, false));
            join(writers, self.pass(&command)).await;
        }
        if let Some(worker) = &mut worker {
            if self.kind == Kind::Mirror {
                worker.reconfigure("changed").await;
            }
            for _ in 0..client.draw(1..4) {
                worker.work().await?;
                let path = &sources[client.draw(0..3) as usize];
                client.append(path, client.one_in(6)).await;
            }
        }

        let expected = join_all(sources.iter().map(|path| client.observe(path))).await;
        let read = self.versions(&sources).await;
        while !self.pass(&command).await {}
        self.expect_unchanged(&sources, &read, "it was read").await?;
        // Only the copy route has a read that leaves the TTL alone.
        let keeps_ttl = self.from == Server::Current;
        if let Some(used) = last_use().await.filter(|used| keeps_ttl && Some(*used) != created) {
            return self.fail(ISOLATION, &[&expiring], format!("its TTL was renewed at {used}"));
        }
        let mut undo = None;
        if self.kind == Kind::Undelete {
            let deleted = sources.iter().filter(|path| **path == sources[0] || !client.one_in(4));
            let deleted = Vec::from_iter(deleted.chain([&expiring, &retained]));
            undo = self.delete(&deleted, worker.as_mut()).await?;
        } else if self.kind == Kind::Archive && self.scope != Scope::Cluster {
            undo = self.open_backup(cluster.true_time_ms(), Moment::Latest).await?;
        }
        if matches!(command, Command::Export(_)) {
            let violation = |failure: Failure| Violation::new(FIDELITY, failure.to_string());
            self.narrow_archive(&file).await.map_err(violation)?;
            for _ in 0..3 {
                self.damage_archive(&file, format != "tar").await.map_err(violation)?;
            }
            command = undo.as_ref().map_or(Command::Import(&file), Command::Undo);
            if client.one_in(3) {
                self.rehearse(&command, &copies, &expected).await?;
            }
            let worker = worker.as_mut().filter(|_| self.kind == Kind::Undelete);
            self.bring_back(&command, worker).await?;
        }
        for ((source, copy), expected) in sources.iter().zip(&copies).zip(expected) {
            let found = client.observe(copy).await;
            let is_empty = found.as_ref().is_some_and(|found| found["content"][2] == "");
            let is_kept = self.kind == Kind::Mirror && expected.is_none() && is_empty && !self.is_faithful();
            if !cluster.exempt_if(is_kept, Exemption::EmptyCopyKept) {
                self.compare(&[source, copy], expected, found).await?;
            }
        }
        if has_bucket {
            let line = format!("GET /{}?resource=bucket&consistency=linearizable", self.destination);
            let bucket = client.send(&line, &[], "").await;
            // An import gives a default only to a bucket that it creates.
            if bucket.headers().contains_key(RETENTION_AGE) == (has_own && self.kind == Kind::Archive) {
                return Err(Violation::new(FIDELITY, format!("wrong default retention: {bucket:?}")));
            }
        }
        if let Some(old) = worker.take_if(|_| self.scope == Scope::Cluster) {
            worker = old.moved(self).await?;
        }

        // Clients have moved to the copies. A repeated command may fail, but must keep their writes and positions.
        for copy in &copies {
            client.append(copy, false).await;
        }
        if let Some(worker) = &mut worker {
            worker.work().await?;
        }
        let written = self.versions(&copies).await;
        self.attempt(&command, false, UNLIMITED_MS).await;
        if self.kind != Kind::Undelete {
            self.make_mistake().await?;
            self.expect_unchanged(&sources, &read, "by mistake").await?;
        }
        self.expect_unchanged(&copies, &written, "repeated").await?;
        if let Some(worker) = &mut worker {
            worker.drain(&copies).await?;
        }
        self.expect_unchanged(&others, &untouched, "it is not selected").await?;
        // Now the sources differ from their copies, which only a mirror that is no dry run may replace.
        if self.kind != Kind::Undelete {
            self.change(&sources, self.kind == Kind::Mirror).await;
            self.attempt(&command, self.kind == Kind::Mirror, UNLIMITED_MS).await;
            self.expect_unchanged(&copies, &written, "diverged").await?;
        }
        if let Some(undo) = undo {
            undo.shutdown().await;
            client.context.count(UNDONE);
        }
        Ok(())
    }

    /// Creates a stream or a fork with any options that outlast the round.
    async fn create(&self, path: &str) {
        let (client, base) = (&self.client, format!("/v1/stream/{}", beside(&self.source, "base")));
        let is_fork = client.one_in(5);
        let lifetimes = [("stream-ttl", CENTURY_S), ("stream-expires-at", "2999-01-01T00:00:00Z")];
        let may_idle = !client.context.has_clients(WorkloadKind::DeadlineClients);
        let options = [
            (is_fork, ("stream-forked-from", &*base)),
            (client.one_in(2), client.one_of(&lifetimes)),
            (client.one_in(3) && may_idle, ("stream-idle-timeout", YEAR_S)),
            (client.one_in(4), (RETENTION_AGE, CENTURY_S)),
            // Three records.
            (
                client.one_in(6) && !is_fork && self.from != Server::Foreign,
                ("stream-start-offset", "39"),
            ),
            (client.one_in(12), ("stream-closed", "true")),
        ];
        let options = Vec::from_iter(
            options
                .into_iter()
                .filter_map(|(is_sent, header)| is_sent.then_some(header)),
        );
        let is_text = is_fork || client.one_in(2);
        let content_type = if is_text { "text/plain" } else { "application/json" };
        client.create(path, content_type, &options).await;
    }

    /// Takes some random steps on each stream, and creates it if necessary.
    async fn change(&self, paths: &[String], may_remove: bool) {
        let client = &self.client;
        // A command fails if a stream that it names is missing. A server without the copy route does not tell which streams
        // are copies, so a mirror deletes none there.
        let may_delete = self.scope != Scope::Names && (self.kind, self.to) != (Kind::Mirror, Server::Proxied);
        let change = async |path: &String| {
            for _ in 0..client.draw(2..6) {
                match client.draw(0..12) {
                    _ if client.state(path).await.is_none() => self.create(path).await,
                    0 | 1 if may_remove => client.trim(path).await,
                    2 | 3 if may_remove && may_delete && *path != paths[0] => client.delete(path).await,
                    _ => client.append(path, client.one_in(12)).await,
                }
                client.pause(0..40).await;
            }
        };
        join_all(paths.iter().map(change)).await;
    }

    /// A dry run of an import changes nothing, and the plan of an undo names each stream that will come back.
    async fn rehearse(&self, command: &Command<'_>, copies: &[String], all: &[Option<Value>]) -> Result<(), Violation> {
        let before = self.versions(copies).await;
        self.attempt(command, true, UNLIMITED_MS).await;
        for (at, after) in self.versions(copies).await.into_iter().enumerate() {
            let is_named = |step: &String| step.contains(KEPT[at]);
            let is_unplanned = matches!(command, Command::Undo(undo) if !undo.plan("").steps.iter().any(is_named));
            if after != before[at] || is_unplanned && after.is_null() && all[at].is_some() {
                let what = format!("it is {after} after a dry run; the plan lacks it: {is_unplanned}");
                self.fail(ISOLATION, &[&copies[at]], what)?;
            }
        }
        Ok(())
    }

    /// Repeats a command until it succeeds, while the worker takes every job that it can get.
    async fn bring_back(&self, command: &Command<'_>, mut worker: Option<&mut Worker<'_>>) -> Result<(), Violation> {
        let is_done = Cell::new(false);
        let passes = async {
            while !self.pass(command).await {}
            is_done.set(true);
        };
        let work = async {
            while let Some(worker) = worker.as_mut().filter(|_| !is_done.get()) {
                worker.work().await?;
            }
            Ok(())
        };
        join(passes, work).await.1
    }

    pub(super) fn is_faithful(&self) -> bool {
        !self
            .omitted
            .borrow()
            .iter()
            .any(|what| what.contains("commit times") || what.contains("boundaries"))
    }

    async fn compare(&self, paths: &[&String], source: Option<Value>, copy: Option<Value>) -> Result<(), Violation> {
        let (cluster, mut parts) = (&self.client.cluster, vec!["content"]);
        let is_faithful = self.is_faithful();
        if is_faithful && source.is_some() {
            self.client.context.count(COMPARED);
        }
        let (source, copy) = (source.unwrap_or_default(), copy.unwrap_or_default());
        if is_faithful {
            parts.extend(["writers", "boundaries", "public fencing"]);
            // A destination lowers a time that is in its future, and raises one that decreases, as it may in a fork.
            let times =
                |stream: &Value| Vec::from_iter(stream["times"].as_array().into_iter().flatten().map(Value::as_u64));
            let (original, copied) = (times(&source), times(&copy));
            // The inherited records may have been trimmed since.
            let inherited = match original == copied {
                true => Vec::new(),
                false => times(
                    &self
                        .client
                        .observe(&beside(&self.source, "base"))
                        .await
                        .unwrap_or_default(),
                ),
            };
            let earlier = |at: usize| inherited.iter().chain(original.iter().take(at + 1));
            let is_bounded = (0..copied.len()).all(|at| earlier(at).any(|time| copied[at] <= *time));
            let is_adjusted = original != copied && is_bounded;
            if !cluster.exempt_if(
                is_adjusted && !cluster.has_right_clocks(),
                Exemption::CopyWithWrongClocks,
            ) {
                parts.push("times");
                parts.push("public read");
            }
        }
        match parts.into_iter().find(|part| source[part] != copy[part]) {
            Some(it) => self.fail(FIDELITY, paths, format!("{it}: {} became {}", source[it], copy[it])),
            None => Ok(()),
        }
    }

    async fn versions(&self, paths: &[String]) -> Vec<Value> {
        join_all(paths.iter().map(|path| self.client.version(path))).await
    }

    async fn expect_unchanged(&self, paths: &[String], before: &[Value], context: &str) -> Result<(), Violation> {
        let mut all = paths.iter().zip(before).zip(self.versions(paths).await);
        match all.find(|((_, before), after)| !before.is_null() && *before != after) {
            // A late `PUT` does not change a stream that exists.
            Some(((path, before), after)) => Err(Violation::new(
                ISOLATION,
                format!("{path}: {context}: {before} became {after}"),
            )),
            None => Ok(()),
        }
    }

    fn fail(&self, property: &'static str, paths: &[&String], what: String) -> Result<(), Violation> {
        let in_doubt = self.client.in_doubt.borrow();
        let is_in_doubt = |path: &&String| in_doubt.contains(&format!("/v1/stream/{path}"));
        let cluster = &self.client.cluster;
        match cluster.exempt_if(paths.iter().any(is_in_doubt), Exemption::TransferBeforeLateCreation) {
            true => Ok(()),
            false => Err(Violation::new(property, format!("{paths:?}: {what}"))),
        }
    }
}

/// A stream outside of a prefix. Beside a bucket it would be in `_default`, which other clients list.
fn beside(prefix: &str, suffix: &str) -> String {
    format!("{prefix}-{suffix}").replace("-site-", "-neighbours/")
}
