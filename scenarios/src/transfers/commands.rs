//! Runs the commands of `node-transfer` as an operator does: with any options, interrupted, and until they succeed.

use std::time::Duration;

use futures_util::future::join_all;
use jepsen::transport::Transport;
use net::rt;
use node_transfer::archive::{Archive, ArchiveWriter, MemoryArchive};
use node_transfer::backup::{Moment, Undo, UndoRequest};
use node_transfer::{Failure, Remote, Selection, ServerSource, Transfer};
use sim::actor::Violation;
use sim::cluster::Exemption;
use sim::cluster::access::READER;

use super::round::{Kind, Round};
use super::{COMPLETION, COPIER, INTERRUPTED, client::Connection};
use crate::finding::{Excuse, Finding};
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
        let clock = self.client.cluster.scratch().clock;
        Transfer::new(selection(&self.source), clock, self.client.clone())
    }

    /// Deletes streams by mistake, and mostly opens the backup to undo that.
    pub(super) async fn delete(&self, paths: &[&String]) -> Result<Option<Undo>, Violation> {
        let (client, cluster) = (&self.client, &self.client.cluster);
        let since_ms = cluster.true_time_ms();
        client.pause(1..20).await;
        join_all(paths.iter().map(|path| client.delete(path))).await;
        if !cluster.retains_backups() || client.one_in(5) {
            return Ok(None);
        }
        let is_backed_up = cluster.check_backup_on_request().await;
        let Some((config, cold, id)) = cluster.backup_since(since_ms).await.filter(|_| is_backed_up) else {
            // An operator whose backup does not cover the deletion imports an export instead.
            cluster.exempt(Exemption::UndoWithoutBackup);
            return Ok(None);
        };
        let request = UndoRequest {
            config: &config,
            cold,
            cluster: id,
            scratch: &|| Ok(cluster.scratch()),
            moment: Moment::DeletedSince(since_ms),
            transfer: &self.transfer(),
            // The store is a copy, which a further backup would not reach.
            destination: None,
        };
        let undo = Box::pin(Undo::open(request, &mut ())).await;
        undo.map(Some)
            .map_err(|failure| Violation::new(COMPLETION, failure.to_string()))
    }

    /// Runs a command once, and interrupts it after `limit_ms`. `None` if it had not ended by then.
    pub(super) async fn attempt(&self, command: &Command<'_>, dry_run: bool, limit_ms: u64) -> Option<Outcome> {
        let (client, mut transfer) = (&self.client, self.transfer());
        if !matches!(command, Command::Export(_)) {
            transfer.renamed = selection(&self.destination);
        }
        (transfer.dry_run, transfer.verify, transfer.jobs) = (dry_run, client.one_in(4), client.one_of(&[1, 2, 8]));
        // No round reverses a transfer, and no data is old enough for its retention, so these change nothing.
        (transfer.allow_reverse, transfer.restarts_retention) = (client.one_in(4), client.one_in(4));
        client.notices.take();
        let limit = Duration::from_millis(limit_ms);
        let result = rt::timeout(limit, Box::pin(self.execute(command, &transfer))).await;
        self.omitted.borrow_mut().extend(transfer.report.totals().omitted);
        result.ok()
    }

    async fn execute(&self, command: &Command<'_>, transfer: &Transfer) -> Outcome {
        let remote = |token| Remote::new(Box::new(Connection(self.client.clone(), token)), self.client.clone());
        // The positions of subscriptions need more than read access.
        let from = remote(if self.kind == Kind::Undelete { COPIER } else { READER });
        let to = remote(self.token);
        match command {
            Command::Copy => transfer.copy(&from, &to).await,
            Command::Mirror => transfer.mirror(&from, &to, &mut |_| Ok(!transfer.dry_run)).await,
            Command::Export(file) => {
                let writer = ArchiveWriter::in_memory(file, &transfer.report)?;
                let source = ServerSource::open(&from, transfer).await?;
                transfer.run(source, &writer).await?;
                writer.finish()
            }
            Command::Import(file) => transfer.import(Archive::from_bytes(file.bytes())?, &to).await,
            Command::Undo(undo) => transfer.import(undo.source(transfer)?, &to).await,
        }
    }

    /// Runs a command that must not fail without a fault. Returns whether it has succeeded.
    pub(super) async fn pass(&self, command: &Command<'_>) -> bool {
        let (client, began_ns) = (&self.client, self.client.transport.now_ns());
        let limit_ms = client.one_of(&[client.draw(0..60), client.draw(0..400), UNLIMITED_MS, UNLIMITED_MS]);
        match self.attempt(command, false, limit_ms).await {
            Some(Ok(())) => return true,
            Some(Err(failure)) => {
                client.notices.borrow_mut().push(failure.to_string());
                client.transport.report(Finding {
                    property: COMPLETION,
                    because: format!("{:?} of {}: {:?}", self.kind, self.source, client.notices.borrow()),
                    period: began_ns..client.transport.now_ns(),
                    excuse: Excuse::UnlessDue(Needs::UNDISTURBED),
                });
            }
            None => client.context.count(INTERRUPTED),
        }
        // Its last requests arrive meanwhile.
        client.pause(300..900).await;
        false
    }
}
