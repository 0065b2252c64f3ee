//! Uploads ahead of the log: large bodies go to the object store first, and the log carries only where they are.
//!
//! The leader uploads the body of a command under a name of its own, and proposes the command without it. If the command is not
//! committed, the object is garbage like any other that nothing refers to. If the store does not take the body in time, it goes
//! through the log: appends go on while the store is unavailable.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use net::rt::{self, Instant, Mutex, MutexGuard};
use node_membership::cluster::ClusterMembership;
use node_model::ids::GroupId;
use node_model::stream::{Command, ExternalBody, FrameLen, NEW_INCARNATION, Op, Outcome, PIECE_BYTES, SnapshotOp};
use node_policy::config::Config;
use node_raftstore::objects::{Directory, Name, Names, Packed, Put, RunEntry, Store, count, frame::Encoder, key_of};
use node_raftstore::replication::ProposeError;

use super::leaders::Leaders;

/// How long large bodies go through the log after the store did not take one in time.
const BREAK: Duration = Duration::from_secs(5);

/// Uploads of large bodies, with a circuit breaker.
pub(super) struct Uploads {
    store: Arc<Store>,
    names: Names,
    membership: ClusterMembership,
    /// The shortest body that is uploaded.
    len_min: u64,
    /// No uploads until then.
    broken_until: Mutex<Option<Instant>>,
}

/// A command whose body is uploaded.
pub(crate) struct Ahead {
    /// The command without it.
    pub(crate) command: Command,
    name: Name,
}

impl Ahead {
    /// The log has answered, or the outcome is unknown.
    pub(crate) fn answered(self, answer: &Result<Outcome, ProposeError>) {
        if !matches!(answer, Err(ProposeError::Unknown(_))) {
            self.name.close();
        }
    }
}

impl Uploads {
    /// Uploads to this store; `None` if there is none, or nothing is to be uploaded ahead.
    pub(super) fn new(
        config: &Config,
        store: Option<Arc<Store>>,
        names: Names,
        membership: ClusterMembership,
    ) -> Option<Self> {
        Some(Self {
            len_min: config.cold.external_body_min()?,
            store: store?,
            names,
            membership,
            broken_until: Mutex::default(),
        })
    }

    #[track_caller]
    fn broken_until(&self) -> MutexGuard<'_, Option<Instant>> {
        self.broken_until.acquire()
    }

    /// Whether a body is long enough for [`Uploads::send_ahead`].
    pub(crate) fn is_long(&self, command: &Command) -> bool {
        command.body.len() as u64 >= self.len_min
    }

    /// Uploads the body of a command, if it is large, this node leads the group, and the store takes it in half the time that
    /// is left.
    pub(crate) async fn send_ahead(
        &self,
        leaders: &Leaders,
        group: GroupId,
        command: &Command,
        deadline: Instant,
    ) -> Option<Ahead> {
        let (store, groups) = (&self.store, &leaders.groups);
        if self.broken_until().is_some_and(|until| Instant::now() < until) {
            return None;
        }
        let without_store = self
            .membership
            .member_without_store(&leaders.reachable(), groups.has_objects());
        if command.stream.is_reserved() || !store.is_verified() || without_store.is_some() {
            return None;
        }
        let (cluster, term) = (store.cluster()?, groups.leading_term(group)?);
        let view = groups.view(group);
        let (incarnation, start) = match &command.op {
            Op::Create(_) => {
                // Of one that is there already nothing is stored.
                if view.row(&command.stream).ok()?.is_some() {
                    return None;
                }
                (view.applied_next() | NEW_INCARNATION, 0)
            }
            Op::Append(_) => {
                let row = view.row(&command.stream).ok()??;
                if row.closed.is_some() {
                    return None;
                }
                (row.incarnation, row.tail.0)
            }
            Op::Snapshot(SnapshotOp::Part { blob, at }) => (*blob, *at),
            _ => return None,
        };
        let until = Instant::now() + deadline.saturating_duration_since(Instant::now()) / 2;
        let body = command.body.clone();
        let encoding = rt::blocking(move || (pieces(&body), stored_form(body)));
        let (pieces, (data, frame_lens)) = encoding.await.ok()?;
        loop {
            let name = self.names.open(group, term)?;
            let directory = directory((cluster, group), &name, (incarnation, start), &pieces);
            let packed = Packed::framed(directory, &frame_lens, data.clone());
            let key = key_of(cluster, group, name.object);
            match store.put(&key, &packed, until).await {
                Ok(Put::Stored) => {
                    count(&store.traffic().ahead, 1);
                    let external_body = ExternalBody {
                        object: name.object,
                        incarnation,
                        at: packed.head.len() as u64,
                        len: command.body.len() as u64,
                        crc32c: pieces.iter().map(|(_, crc32c)| *crc32c).collect(),
                        frame_lens,
                    };
                    let command = Command {
                        external_body: Some(Arc::new(external_body)),
                        body: Bytes::new(),
                        ..command.clone()
                    };
                    return Some(Ahead { command, name });
                }
                Ok(Put::Taken) => name.close(),
                Err(because) => {
                    tracing::debug!(key, %because, "object store upload failed; writing the body to the log");
                    *self.broken_until() = Some(Instant::now() + BREAK);
                    name.close();
                    return None;
                }
            }
        }
    }
}

/// The pieces of a body: how long each is, and its checksum.
fn pieces(body: &[u8]) -> Vec<(u32, u32)> {
    let piece = |piece: &[u8]| (piece.len() as u32, crc32c::crc32c(piece));
    body.chunks(PIECE_BYTES).map(piece).collect()
}

/// The bytes to upload for a body, and its [`ExternalBody::frame_lens`].
fn stored_form(body: Bytes) -> (Vec<Bytes>, Vec<FrameLen>) {
    let mut encoder = Encoder::default();
    let mut data: Vec<Bytes> = body.chunks(PIECE_BYTES).map(|piece| body.slice_ref(piece)).collect();
    let frame_lens: Vec<FrameLen> = data.iter_mut().map(|piece| encoder.replace(piece)).collect();
    if frame_lens.iter().any(Option::is_some) {
        return (data, frame_lens);
    }
    (vec![body], Vec::new())
}

/// What the object says of itself. An append may end up further behind than where the stream ends now.
fn directory(
    (cluster, group): (u128, GroupId),
    name: &Name,
    (incarnation, mut start): (u64, u64),
    pieces: &[(u32, u32)],
) -> Directory {
    let whole: u32 = pieces.iter().map(|(len, _)| len).sum();
    let run = |(at, (len, crc32c)): (usize, &(u32, u32))| {
        let ends = at + 1 == pieces.len();
        let run = RunEntry {
            incarnation,
            start,
            len: *len,
            crc32c: *crc32c,
            lens: if ends { vec![whole] } else { Vec::new() },
        };
        start += u64::from(*len);
        run
    };
    Directory {
        cluster,
        group,
        object: name.object,
        nonce: name.nonce,
        runs: pieces.iter().enumerate().map(run).collect(),
    }
}
