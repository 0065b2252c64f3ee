//! Runs the commands of `node-transfer` as an operator does: with any options, interrupted, and until they succeed.

use std::time::Duration;

use futures_util::{FutureExt, future::join_all};
use jepsen::transport::Transport;
use net::rt;
use node::{access::Digest, admin_api::TokenRevoked};
use node_transfer::archive::{Archive, ArchiveWriter, MemoryArchive};
use node_transfer::backup::{Moment, Undo, UndoRequest};
use node_transfer::{Failure, Remote, Selection, ServerSource, Transfer};
use sim::actor::Violation;
use sim::cluster::Exemption;
use sim::cluster::access::READER;
use sim::cluster::checks::backup_history::{backup_since, check_backup_on_request};

use super::connection::{Connection, Server};
use super::round::{KEPT, Kind, Round, Scope};
use super::worker::Worker;
use super::{COMPLETION, COPIER, FIDELITY, INTERRUPTED, ISOLATION};
use crate::finding::Excuse;
use crate::liveness::Needs;

/// Longer than any run.
pub(super) const UNLIMITED_MS: u64 = 3_600_000;

type Outcome = Result<(), Failure>;

pub(super) enum Command<'a> {
    Copy,
    Mirror,
    Export(&'a MemoryArchive),
    Import(&'a MemoryArchive),
    Undo(&'a Undo),
}

fn selection(prefix: &str) -> Selection {
    Selection::parse(&format!("{prefix}/")).expect("a valid prefix")
}

impl Round {
    fn transfer(&self) -> Transfer {
        let names = KEPT.map(|name| format!("{}/{name}", self.source));
        let selected = match self.scope {
            Scope::Prefix | Scope::Bucket => selection(&self.source),
            Scope::Names => Selection::names(names.iter().map(String::as_str)).expect("valid names"),
            Scope::Cluster => Selection::All,
        };
        let mut transfer = Transfer::new(selected, self.client.cluster.scratch().clock, self.client.clone());
        if matches!(self.scope, Scope::Prefix | Scope::Bucket) {
            transfer.renamed = selection(&self.destination);
        }
        transfer.subscriptions = self.scope == Scope::Cluster;
        transfer
    }

    fn is_move(&self) -> bool {
        self.kind != Kind::Undelete && matches!(self.scope, Scope::Names | Scope::Cluster)
    }

    /// Before a move, revokes a token that its commands must then revoke too, or name.
    pub(super) async fn revoke(&self) {
        if self.is_move() && self.from == Server::Current {
            let (digest, token) = (Digest::of("leaked").to_string(), format!("Bearer {COPIER}"));
            let (headers, body) = ([("authorization", &*token)], format!(r#"{{"name":"{digest}"}}"#));
            let response = self.client.send("POST /cluster/revoke-token", &headers, &body).await;
            let revoked = serde_json::from_slice::<TokenRevoked>(response.body());
            let is_everywhere = revoked.is_ok_and(|revoked| revoked.pending.is_empty());
            self.revoked.replace(is_everywhere.then_some(digest));
        }
    }

    /// The connections to the source and the destination.
    fn connections(&self) -> [Connection; 2] {
        let connection = |url, token, server, name: &String| Connection {
            client: self.client.clone(),
            url,
            token,
            server,
            alias: self.is_move().then(|| [self.source.clone(), name.clone()]),
        };
        // The positions of subscriptions need more than read access.
        let reader = if self.has_worker() { COPIER } else { READER };
        [
            connection("http://source", reader, self.from, &self.source),
            connection("http://destination", self.token, self.to, &self.destination),
        ]
    }

    /// Deletes streams by mistake, and mostly opens the backup to undo that.
    pub(super) async fn delete(
        &self,
        paths: &[&String],
        mut worker: Option<&mut Worker<'_>>,
    ) -> Result<Option<Undo>, Violation> {
        let (client, since_ms) = (&self.client, self.client.cluster.true_time_ms());
        client.pause(1..20).await;
        let deletion = || join_all(paths.iter().map(|path| client.delete(path))).then(|_| client.pause(0..400));
        worker = worker.filter(|_| client.cluster.retains_backups() && !client.one_in(3));
        match &mut worker {
            Some(worker) => worker.work_during(deletion()).await?,
            None => deletion().await,
        }
        let moment = client.one_of(&[Moment::DeletedSince, Moment::RemovedSince, Moment::At])(since_ms);
        let mut undo = self.open_backup(since_ms, moment).await?;
        // An operator deletes what an attempt has left, and begins again with a later backup.
        if let Some(first) = undo.take_if(|_| client.one_in(3)) {
            self.pass(&Command::Undo(&first)).await;
            first.shutdown().await;
            deletion().await;
            undo = self.open_backup(since_ms, moment).await?;
        }
        // An import repeats the jobs that were finished after its export.
        if let (Some(worker), None) = (worker, &undo) {
            worker.progress.values_mut().for_each(|(finished, _)| *finished = 0);
        }
        Ok(undo)
    }

    /// Mostly opens the backup, if it has every time from `since_ms` on.
    pub(super) async fn open_backup(&self, since_ms: u64, moment: Moment) -> Result<Option<Undo>, Violation> {
        let (client, cluster) = (&self.client, &self.client.cluster);
        let [_, to] = self.connections().map(Connection::remote);
        if !cluster.retains_backups() || client.one_in(5) {
            return Ok(None);
        }
        let is_backed_up = check_backup_on_request(cluster).await;
        let Some((config, cold, id)) = backup_since(cluster, since_ms).await.filter(|_| is_backed_up) else {
            // An operator whose backup does not cover the deletion imports an export instead.
            cluster.exempt(Exemption::UndoWithoutBackup);
            return Ok(None);
        };
        let request = UndoRequest {
            config: &config,
            cold,
            cluster: id,
            scratch: &|| Ok(cluster.scratch()),
            moment,
            transfer: &self.transfer(),
            // The other moments ask for a further backup, which would not reach this copy of the store.
            destination: (moment == Moment::Latest).then_some(&to),
        };
        match Box::pin(Undo::open(request, &mut ())).await {
            Ok(undo) => Ok(Some(undo)),
            Err(failure) if failure.is_transient() => Ok(None),
            Err(failure) => Err(Violation::new(COMPLETION, format!("{moment:?}: {failure}"))),
        }
    }

    /// Runs a command once, and interrupts it after `limit_ms`. `None` if it had not ended by then.
    pub(super) async fn attempt(&self, command: &Command<'_>, dry_run: bool, limit_ms: u64) -> Option<Outcome> {
        let (client, mut transfer) = (&self.client, self.transfer());
        if matches!(command, Command::Export(_)) {
            transfer.renamed = transfer.selection.clone();
        }
        (transfer.dry_run, transfer.verify, transfer.jobs) = (dry_run, client.one_in(4), client.one_of(&[1, 2, 8]));
        // No round reverses a transfer, and only one kind has data that is old enough for its retention.
        transfer.allow_reverse = client.one_in(4);
        transfer.restarts_retention = self.kind == Kind::Outdated || client.one_in(4);
        // The others cannot tell how both sides are protected, or may not revoke tokens.
        let is_faithful = self.token == COPIER && [self.from, self.to] == [Server::Current; 2];
        transfer.allow_unprotected = !is_faithful || matches!(command, Command::Undo(_));
        client.notices.take();
        let limit = Duration::from_millis(limit_ms);
        let remotes = self.connections().map(Connection::remote);
        let result = rt::timeout(limit, Box::pin(self.execute(command, &transfer, remotes))).await;
        self.omitted.borrow_mut().extend(transfer.report.totals().omitted);
        let is_announced = |digest: &String| {
            let announces = |notice: &String| notice.contains(digest) || notice.contains("access rules are omitted");
            client.notices.borrow().iter().any(announces)
        };
        let is_stored = matches!(result, Ok(Ok(()))) && !matches!(command, Command::Export(_));
        if is_stored && !self.revoked.borrow().iter().all(is_announced) {
            let because = format!(
                "{}: a revoked token is not named: {:?}",
                self.title,
                client.notices.borrow()
            );
            client.report(FIDELITY, because, client.context.now_ns(), Excuse::Never);
        }
        result.ok()
    }

    async fn execute(&self, command: &Command<'_>, transfer: &Transfer, [from, to]: [Remote; 2]) -> Outcome {
        match command {
            Command::Copy => transfer.copy(&from, &to).await,
            Command::Mirror => transfer.mirror(&from, &to, &mut |_| Ok(!transfer.dry_run)).await,
            Command::Export(file) => {
                let writer = ArchiveWriter::in_memory(file, &transfer.report)?;
                let source = ServerSource::open(&from, transfer).await?;
                transfer.run(source, &writer).await?;
                self.replace_archive(file, writer).await
            }
            Command::Import(file) => transfer.import(Archive::from_bytes(file.bytes())?, &to).await,
            Command::Undo(undo) => transfer.import(undo.source(transfer)?, &to).await,
        }
    }

    /// Runs a command that must be rejected, once the copies exist. The caller checks that it has changed nothing.
    pub(super) async fn make_mistake(&self) -> Result<(), Violation> {
        let (source, copies) = (&self.source, format!("{}/kept", self.destination));
        let file = MemoryArchive::default();
        let mistakes = [
            ("overlapping names", Command::Mirror, "kept/", source, None),
            ("no streams", Command::Mirror, "none/", &copies, None),
            ("no streams", Command::Copy, "none/", &copies, None),
            ("a missing stream", Command::Export(&file), "none", source, None),
            ("no listing", Command::Copy, "kept/", &copies, Some(0)),
            ("another server", Command::Copy, "kept/", &copies, Some(1)),
        ];
        let (mistake, command, selected, renamed, foreign) = self.client.one_of(&mistakes.each_ref());
        let (mut transfer, mut sides) = (self.transfer(), self.connections());
        transfer.selection = Selection::parse(&format!("{source}/{selected}")).expect("a valid selection");
        (transfer.renamed, transfer.subscriptions) = (selection(renamed), false);
        foreign.inspect(|side| sides[*side].server = Server::Foreign);
        let remotes = sides.map(|side| Connection { alias: None, ..side }.remote());
        match Box::pin(self.execute(command, &transfer, remotes)).await {
            Ok(()) => Err(Violation::new(ISOLATION, format!("it succeeds with {mistake}"))),
            Err(_) => Ok(()),
        }
    }

    /// Deletes the empty copies that a mirror cannot tell from other streams, as it advises. Returns whether there
    /// were any.
    async fn delete_empty_copies(&self) -> bool {
        let (client, mut has_deleted) = (&self.client, false);
        for name in KEPT {
            let (source, copy) = (
                format!("{}/{name}:", self.source),
                format!("{}/{name}", self.destination),
            );
            let rejects = |notice: &String| notice.starts_with(&source) && notice.contains("not from the source");
            if self.is_faithful() || !client.notices.borrow().iter().any(rejects) {
                continue;
            }
            let is_empty = client.observe(&copy).await.is_some_and(|it| it["content"][2] == "");
            if client.cluster.exempt_if(is_empty, Exemption::EmptyCopyKept) {
                client.delete(&copy).await;
                has_deleted = true;
            }
        }
        has_deleted
    }

    /// Runs a command that must not fail without a fault. Returns whether it has succeeded.
    pub(super) async fn pass(&self, command: &Command<'_>) -> bool {
        let (client, began_ns) = (&self.client, self.client.transport.now_ns());
        let limit_ms = client.one_of(&[client.draw(0..60), client.draw(0..400), UNLIMITED_MS, UNLIMITED_MS]);
        match self.attempt(command, false, limit_ms).await {
            Some(Ok(())) => return true,
            Some(Err(_)) if self.delete_empty_copies().await => {}
            Some(Err(failure)) => {
                client.notices.borrow_mut().push(failure.to_string());
                let because = format!("{}: {:?}", self.title, client.notices.borrow());
                client.report(COMPLETION, because, began_ns, Excuse::UnlessDue(Needs::UNDISTURBED));
            }
            None => client.context.count(INTERRUPTED),
        }
        // Its last requests arrive meanwhile.
        client.pause(300..900).await;
        false
    }
}
