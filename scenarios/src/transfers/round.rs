//! One transfer with streams of its own: passes beside writers, a last pass at rest, and the checks.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::rc::Rc;

use futures_util::future::{join, join_all};
use node::stream::LOG_FORMAT;
use node_transfer::archive::MemoryArchive;
use serde_json::Value;
use sim::actor::Violation;
use sim::cluster::Exemption;
use sim::cluster::access::USER;

use super::commands::{Command, UNLIMITED_MS};
use super::{COMPARED, COPIER, FIDELITY, ISOLATION, UNDONE, client::Client, worker::Worker};

/// The streams that are compared. No writer deletes the first, so that the selection is never empty.
const KEPT: [&str; 3] = ["kept/a", "kept/b", "kept/c"];
/// They change by themselves, so a transfer only has to complete beside them.
const VOLATILE: [&str; 2] = ["expiring", "retained"];
const YEAR_S: &str = "31536000";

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
}

pub(super) struct Round {
    pub(super) client: Rc<Client>,
    pub(super) kind: Kind,
    /// The prefixes, without their last slash.
    pub(super) source: String,
    pub(super) destination: String,
    /// For the destination. That of the users lacks the privilege of a faithful copy.
    pub(super) token: &'static str,
    /// What any of its commands has reported as omitted.
    pub(super) omitted: RefCell<BTreeSet<&'static str>>,
    is_upgraded: bool,
}

impl Round {
    pub(super) fn new(client: Rc<Client>, number: u64, kind: Kind) -> Self {
        let is_in_place = kind == Kind::Undelete;
        let number = format!("{}{number}", if kind == Kind::Outdated { "outdated-" } else { "" });
        Self {
            kind,
            source: format!("originals/{number}"),
            destination: format!("{}/{number}", if is_in_place { "originals" } else { "copies" }),
            token: if !is_in_place && client.one_in(3) { USER } else { COPIER },
            omitted: RefCell::default(),
            is_upgraded: client.cluster.log_format() == LOG_FORMAT,
            client,
        }
    }

    pub(super) async fn run(&self, number: u64) -> Result<(), Violation> {
        if self.kind == Kind::Outdated {
            return self.outdate().await;
        }
        let (client, file) = (&*self.client, MemoryArchive::default());
        let [sources, copies] = [&self.source, &self.destination].map(|to| KEPT.map(|name| format!("{to}/{name}")));
        let [expiring, retained] = VOLATILE.map(|name| format!("{}/{name}", self.source));
        // Two names just outside of the selection, and one within it that only a mirror may delete.
        let mut others = vec![format!("{}-base", self.source), format!("{}-near", self.destination)];
        others.extend((self.kind != Kind::Mirror).then(|| format!("{}/own", self.destination)));
        join_all(others.iter().map(|path| client.create(path, "text/plain", &[]))).await;
        let untouched = self.versions(&others).await;
        let ttl = client.draw(1..10).to_string();
        client.create(&expiring, "text/plain", &[("stream-ttl", &ttl)]).await;
        let last_use = async || Some(client.state(&expiring).await?.writer.last_use_at_ms);
        let created = last_use().await;

        let mut command = match self.kind {
            Kind::Copy | Kind::Outdated => Command::Copy,
            Kind::Mirror => Command::Mirror,
            Kind::Archive | Kind::Undelete => Command::Export(&file),
        };
        self.change(&sources, true).await;
        // A plain copy rejects a destination that is no prefix of its source.
        let may_remove = self.kind != Kind::Copy;
        if may_remove {
            client
                .create(&retained, "text/plain", &[("stream-retention-bytes", "40")])
                .await;
        }
        for _ in 0..client.draw(0..3) {
            let writers = join(self.change(&sources, may_remove), client.append(&retained, false));
            join(writers, self.pass(&command)).await;
        }
        let mut worker = None;
        if self.kind == Kind::Undelete
            && !client
                .cluster
                .exempt_if(!self.is_upgraded, Exemption::ActorDuringUpgrade)
        {
            let worker = worker.insert(Worker::subscribe(client, number).await);
            for _ in 0..client.draw(1..4) {
                worker.work().await?;
                client
                    .append(&sources[client.draw(0..3) as usize], client.one_in(6))
                    .await;
            }
        }

        let expected = join_all(sources.iter().map(|path| client.observe(path))).await;
        let read = self.versions(&sources).await;
        while !self.pass(&command).await {}
        self.expect_unchanged(&sources, &read, "it was read").await?;
        // Earlier versions have no read that leaves the TTL alone.
        if let Some(used) = last_use()
            .await
            .filter(|used| self.is_upgraded && Some(*used) != created)
        {
            return self.fail(ISOLATION, &[&expiring], format!("its TTL was renewed at {used}"));
        }
        let mut undo = None;
        if self.kind == Kind::Undelete {
            let deleted = sources.iter().filter(|path| **path == sources[0] || !client.one_in(4));
            undo = self
                .delete(&Vec::from_iter(deleted.chain([&expiring, &retained])))
                .await?;
        }
        if matches!(command, Command::Export(_)) {
            command = undo.as_ref().map_or(Command::Import(&file), Command::Undo);
            self.bring_back(&command, worker.as_mut()).await?;
        }
        for ((source, copy), expected) in sources.iter().zip(&copies).zip(expected) {
            self.compare(&[source, copy], expected, client.observe(copy).await)?;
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
        let (client, base) = (&self.client, format!("/v1/stream/{}-base", self.source));
        let is_fork = client.one_in(5);
        let lifetimes = [("stream-ttl", YEAR_S), ("stream-expires-at", "2999-01-01T00:00:00Z")];
        let options = [
            (is_fork, ("stream-forked-from", &*base)),
            (client.one_in(2), client.one_of(&lifetimes)),
            (client.one_in(3), ("stream-idle-timeout", YEAR_S)),
            (client.one_in(4) && self.is_upgraded, ("stream-retention-age", YEAR_S)),
            // Three records.
            (
                client.one_in(6) && self.is_upgraded && !is_fork,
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
        let change = async |path: &String| {
            for _ in 0..client.draw(2..6) {
                match client.draw(0..12) {
                    _ if client.state(path).await.is_none() => self.create(path).await,
                    0 | 1 if may_remove => client.trim(path).await,
                    2 | 3 if may_remove && *path != paths[0] => client.delete(path).await,
                    _ => client.append(path, client.one_in(12)).await,
                }
                client.pause(0..40).await;
            }
        };
        join_all(paths.iter().map(change)).await;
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

    fn compare(&self, paths: &[&String], source: Option<Value>, copy: Option<Value>) -> Result<(), Violation> {
        let (cluster, mut parts) = (&self.client.cluster, vec!["content"]);
        let is_faithful = self.omitted.borrow().iter().all(|what| what.contains("subscription"));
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
            let is_bounded = (0..copied.len()).all(|at| original.iter().take(at + 1).any(|time| copied[at] <= *time));
            let is_adjusted = original != copied && is_bounded;
            if !cluster.exempt_if(
                is_adjusted && !cluster.has_right_clocks(),
                Exemption::CopyWithWrongClocks,
            ) {
                parts.push("times");
                // Old log formats store no times.
                parts.extend(self.is_upgraded.then_some("public read"));
            }
        }
        match parts.into_iter().find(|part| source[part] != copy[part]) {
            Some(part) => self.fail(
                FIDELITY,
                paths,
                format!("{part}: {} became {}", source[part], copy[part]),
            ),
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
        let is_late = paths
            .iter()
            .any(|path| in_doubt.contains(&format!("/v1/stream/{path}")));
        match self
            .client
            .cluster
            .exempt_if(is_late, Exemption::TransferBeforeLateCreation)
        {
            true => Ok(()),
            false => Err(Violation::new(property, format!("{paths:?}: {what}"))),
        }
    }
}
