//! Commands applied to a state machine without a group.

use std::sync::Arc;

use bytes::Bytes;
use net::rt;
use node_model::ids::GroupId;
use node_model::stream::{
    Append, Create, ExternalBody, LOG_FORMAT, Lifetime, ObjectId, Offset, ProducerTuple, Retention, Tiered, TieredRun,
};
use openraft::entry::RaftEntry;
use openraft::storage::{IOFlushed, RaftLogStorage};
use storage::index::Index;
use storage::journal::Journal;
use storage::memory::{MemoryDisk, MemoryIndex};

use super::*;
use crate::replication::{
    Observer,
    adapter::types::{Envelope, log_id},
    log::GroupLog,
    state_machine::Limits,
    tail_cache::TailCache,
    tests,
};

struct NoObserver;
impl Observer for NoObserver {
    fn changed(&self, _: GroupId, _: &StreamName, _: Option<&StreamRow>) {}
    fn replaced(&self, _: GroupId) {}
}

impl StateMachine {
    /// Writes rows that no command would.
    pub(crate) fn write_rows(&self, batch: storage::index::Batch) {
        let state = &mut *self.state();
        let mut changes = Changes::new(self.rows(state));
        changes.batch = batch;
        changes.commit(state).unwrap();
    }

    /// Whether the transfer of a Raft snapshot has begun that is not installed.
    pub(crate) fn has_unused_generation(&self) -> bool {
        let state = self.state();
        state.generation_max > state.generation
    }
}

/// Runs a test on a state machine with this index, and on the entries of a log with these commands.
pub(crate) fn with_log<T>(
    index: Arc<dyn Index>,
    commands: &[Command],
    test: impl FnOnce(&Arc<StateMachine>, &[Entry]) -> T,
) -> T {
    with_log_async(index, commands, async |machine, entries| test(machine, entries))
}

/// The same for a test that waits.
pub(crate) fn with_log_async<T>(
    index: Arc<dyn Index>,
    commands: &[Command],
    test: impl AsyncFnOnce(&Arc<StateMachine>, &[Entry]) -> T,
) -> T {
    let tested = async {
        let opened = Journal::open(Arc::new(MemoryDisk::new()), "journal", Default::default(), &mut |_| {})
            .await
            .unwrap();
        let (journal, commit_loop) = (opened.journal.clone(), opened.commit_loop);
        let running = rt::dedicated("journal", async move { commit_loop.run().await.unwrap() });
        let mut log = GroupLog::new(GroupId(0), opened.journal, 1 << 20, Default::default());
        let limits = Limits {
            flush_entries: 1000,
            hold_bytes: u64::MAX,
            rows: 16,
            log_format: LOG_FORMAT,
            hot_max: u64::MAX,
        };
        let tail = Arc::new(TailCache::new(1 << 20));
        let (observer, due) = (Arc::new(NoObserver), Arc::default());
        let machine = StateMachine::open(log.clone(), index, tail, observer, due, None, limits).unwrap();
        let entry = |(index, command): (u64, &Command)| {
            let (meta, body) = command.encode();
            Entry::new(log_id(1, index), Payload::Normal(Envelope { meta, body }))
        };
        let entries: Vec<Entry> = (0..).zip(commands).map(entry).collect();
        log.append(entries.clone(), IOFlushed::noop()).await.unwrap();
        log.wait_synced(entries.len().saturating_sub(1) as u64).await.unwrap();
        let result = test(&Arc::new(machine), &entries).await;
        journal.close();
        running.await.unwrap();
        result
    };
    net_testkit::run(tested)
}

/// A command on the stream `log`.
pub(crate) fn command(now_ms: u64, op: Op, body: &'static [u8]) -> Command {
    Command {
        now_ms,
        stream: StreamName::flat("log").unwrap(),
        op,
        options: node_model::stream::WriteOptions::default(),
        external_body: None,
        body: Bytes::from_static(body),
    }
}

/// An append of one byte.
pub(crate) fn append(now_ms: u64, id: &str, epoch: u64, seq: u64) -> Command {
    let producer = ProducerTuple {
        id: id.to_owned(),
        epoch,
        seq,
    };
    let append = Append {
        content_type: Some("text/plain".into()),
        close: false,
        producer: Some(producer),
        seq: None,
        if_match: None,
    };
    command(now_ms, Op::Append(append), b"x")
}

/// Golden, computed independently from the first release. Replicas of different versions compare these numbers: if they differed for the
/// same log, a healthy node would count as diverged.
#[test]
fn the_digest_of_a_log_is_the_same_in_all_versions() {
    let create = Create {
        content_type: "text/plain".into(),
        closed: false,
        if_match: None,
        lifetime: Lifetime::Forever,
        retention: Retention::default(),
        retention_default: Retention::default(),
        registry_index: 0,
    };
    let commands = [
        command(1_000, Op::Create(create), b""),
        // Stored, repeated, and refused in each way that a producer can be.
        append(1_000, "p", 0, 7),
        append(1_000, "p", 0, 0),
        append(1_000, "p", 0, 0),
        append(1_000, "p", 0, 5),
        append(1_000, "p", 1, 3),
    ];
    let digest = with_log(Arc::new(MemoryIndex::new()), &commands, |machine, entries| {
        // The digest covers the bytes of an entry, so these are the ones that the first release wrote.
        let as_written = |(entry, command): (&Entry, &Command)| {
            let mut meta = vec![1];
            postcard::to_extend(command, &mut meta).unwrap();
            let (meta, body) = (meta.into(), command.body.clone());
            Entry::new(entry.log_id, Payload::Normal(Envelope { meta, body }))
        };
        let entries = Vec::from_iter(entries.iter().zip(&commands).map(as_written));
        machine.apply(&entries).unwrap();
        machine.state().position.digest
    });
    assert_eq!(digest, 0xdb55_6710_e94a_86b9);
}

#[test]
fn a_batch_that_has_failed_is_not_flushed_and_frees_no_segment() {
    let commands = [0, 1, 2].map(|seq| append(1_000, "p", 0, seq));
    with_log(Arc::new(MemoryIndex::new()), &commands, |machine, entries| {
        // The first entry is applied in memory before the gap is noticed.
        machine.apply(&[entries[0].clone(), entries[2].clone()]).unwrap_err();
        assert_eq!(machine.flush_point().applied, None);
        assert!(machine.needs_segment(u64::MAX));
    });
}

#[test]
fn an_entry_that_refers_to_an_object_changes_no_row_without_a_cold_store() {
    let object = ObjectId { term: 1, sequence: 0 };
    let run = TieredRun {
        incarnation: 0,
        start: Offset(0),
        len: 5,
        at: 0,
        crc32c: 0,
        frame_len: None,
    };
    let tiered = Tiered {
        object,
        bytes: 5,
        runs: vec![run],
    };
    let external_body = ExternalBody {
        object,
        incarnation: 0,
        at: 0,
        len: 5,
        crc32c: vec![0],
        frame_lens: Vec::new(),
    };
    let external = Command {
        external_body: Some(Arc::new(external_body)),
        ..tests::append("log", b"")
    };
    for refers in [command(0, Op::Tiered(tiered), b""), external] {
        let commands = [tests::create("log", b"bytes"), refers];
        with_log(Arc::new(MemoryIndex::new()), &commands, |machine, entries| {
            let rows = || machine.index.scan(&[], &[0xff], usize::MAX).unwrap();
            machine.apply(&entries[..1]).unwrap();
            let before = rows();
            let error = machine.apply(&entries[1..]).unwrap_err().to_string();
            assert!(error.contains("copy the directory `cold`"), "{error}");
            assert_eq!(rows(), before);
        });
    }
}
