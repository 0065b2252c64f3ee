//! Copies that cannot be continued, because their idle timeout has closed them, or retention has left a gap behind them.
//!
//! A copy or an import may replace such a copy, but only if the source has all of its data and its snapshot.

use futures_util::future::join_all;
use node::copy_api::StreamState;
use node_transfer::archive::MemoryArchive;
use sim::{actor::Violation, cluster::Exemption};

use super::commands::{Command, UNLIMITED_MS};
use super::round::{RETENTION_AGE, Round};
use super::{FIDELITY, ISOLATION, KEPT_UNIQUE_DATA};

const STREAMS: usize = 3;

/// The limits that outdate a copy. The first append fits the retention, so a copy never loses data by itself.
const IDLE: (&str, &str) = ("stream-idle-timeout", "2");
const RETENTION: (&str, &str) = ("stream-retention-bytes", "39");

/// A stream, and the content of its snapshot.
type Contents = (StreamState, String);

/// Whether a source has all that a copy has, unless it has superseded that by a later snapshot.
fn can_restore((source, source_blob): &Contents, (copy, copy_blob): &Contents) -> bool {
    let has_data = source.earliest_offset <= copy.earliest_offset || copy.earliest_offset == copy.tail_offset;
    let [source_at, copy_at] = [source, copy].map(|it| it.snapshot.as_ref().map(|snapshot| snapshot.offset));
    has_data && (source_at > copy_at || source_at == copy_at && source_blob == copy_blob)
}

impl Round {
    pub(super) async fn outdate(&self) -> Result<(), Violation> {
        let client = &*self.client;
        let path = |prefix: &str, number| format!("{prefix}/{number}");
        let pairs = Vec::from_iter((0..STREAMS).map(|at| [path(&self.source, at), path(&self.destination, at)]));
        let create = async |[source, _]: &[String; 2]| {
            let limits = client.one_of(&[&[IDLE][..], &[IDLE], &[RETENTION], &[IDLE, RETENTION]]);
            client.create(source, "text/plain", limits).await;
        };
        join_all(pairs.iter().map(create)).await;
        // After a failure, a late request may still change the copies.
        if !self.transfer_once().await {
            return Ok(());
        }
        join_all(pairs.iter().map(|[source, copy]| self.diverge(source, copy))).await;
        // Mostly longer than the idle timeout.
        client.pause(1800..3200).await;

        let observe =
            async |[source, copy]: &[String; 2]| client.contents(source).await.zip(client.contents(copy).await);
        let before = join_all(pairs.iter().map(observe)).await;
        self.transfer_once().await;
        if client
            .notices
            .borrow()
            .iter()
            .any(|it| it.contains("cannot restore its data"))
        {
            client.context.count(KEPT_UNIQUE_DATA);
        }
        for ([_, path], before) in pairs.iter().zip(before) {
            let Some((source, copy)) = before.filter(|(source, copy)| !can_restore(source, copy)) else {
                continue;
            };
            let incarnation = client.state(path).await.map(|it| it.version.incarnation);
            if incarnation != Some(copy.0.version.incarnation) {
                let because = format!("{path} was deleted, although {source:?} cannot restore {copy:?}");
                return Err(Violation::new(ISOLATION, because));
            }
        }
        Ok(())
    }

    /// An import must restart a retention by age that would delete the data as it arrives.
    pub(super) async fn import_old_data(&self) -> Result<(), Violation> {
        let (client, cluster, file) = (&self.client, &self.client.cluster, MemoryArchive::default());
        let [source, copy] = [&self.source, &self.destination].map(|prefix| format!("{prefix}/aged"));
        client.create(&source, "text/plain", &[(RETENTION_AGE, "2")]).await;
        let is_exported = self.succeeds(Command::Export(&file)).await;
        let has_data = is_exported && client.state(&source).await.is_some_and(|it| it.earliest_offset == 0);
        client.pause(2100..2500).await;
        let began_ms = cluster.true_time_ms();
        let has_times = has_data && self.succeeds(Command::Import(&file)).await && self.is_faithful();
        let created_ms = client.state(&copy).await.map_or(began_ms, |it| it.writer.created_at_ms);
        let is_old = has_times && created_ms < began_ms;
        if is_old && !cluster.exempt_if(!cluster.has_right_clocks(), Exemption::CopyWithWrongClocks) {
            return Err(Violation::new(FIDELITY, format!("{copy} ages since {created_ms}")));
        }
        Ok(())
    }

    async fn succeeds(&self, command: Command<'_>) -> bool {
        matches!(self.attempt(&command, false, UNLIMITED_MS).await, Some(Ok(())))
    }

    /// Continues a source, and may give its copy something that the source lacks.
    async fn diverge(&self, source: &str, copy: &str) {
        let client = &self.client;
        // Neither counts as a write to the copy. Together they are two snapshots at one offset.
        for path in [source, copy].into_iter().filter(|_| client.one_in(3)) {
            client.publish(path).await;
        }
        for _ in 0..client.draw(1..4) {
            client.append(source, client.one_in(6)).await;
        }
        if client.one_in(3) {
            client.trim(source).await;
        }
    }

    /// Runs a copy, or an export and its import. Returns whether that has succeeded.
    async fn transfer_once(&self) -> bool {
        let file = MemoryArchive::default();
        match self.client.one_in(3) {
            true => self.succeeds(Command::Export(&file)).await && self.succeeds(Command::Import(&file)).await,
            false => self.succeeds(Command::Copy).await,
        }
    }
}
