//! Where the roster is stored: as the last line of the stream `__ds/cluster`, whose path clients cannot name.
//!
//! So it is replicated, synced and backed up like everything else, and programs of earlier versions carry it, too. `Stream-Seq` is the
//! version: of two changes that are based on the same version, the state machine takes one.

use std::sync::Arc;

use bytes::Bytes;
use net::rt::Instant;

use super::error::RosterError;
use crate::ids::GroupId;
use crate::{
    cluster::roster::Roster,
    service::{ReadError, Service, WriteError, buckets::Missing},
    stream::{
        Append, Command, Create, Lifetime, Offset, Op, Outcome, Refusal, Retention, StreamName, StreamRow, Trim,
        group_of,
    },
};

const CONTENT_TYPE: &str = "application/x-ndjson";

/// Reads and changes the roster.
pub(super) struct RosterStore {
    service: Arc<Service>,
    stream: StreamName,
}

fn unreadable(cause: impl ToString) -> RosterError {
    RosterError::Read(cause.to_string())
}

fn unwritable(cause: impl ToString) -> RosterError {
    RosterError::Write(cause.to_string())
}

/// The append that stores a version of the roster, and its body.
fn append_of(roster: &Roster) -> serde_json::Result<(Op, Bytes)> {
    let line = serde_json::to_string(roster)? + "\n";
    let append = Append {
        content_type: Some(CONTENT_TYPE.into()),
        close: false,
        producer: None,
        // With leading zeros, because sequences are compared as text.
        seq: Some(format!("{:020}", roster.version)),
        if_match: None,
    };
    Ok((Op::Append(append), line.into()))
}

/// The commands that make `roster` the successor of what the stream with this row holds, without reading it.
pub(crate) fn replacement_of(row: &StreamRow, roster: Roster) -> serde_json::Result<[Command; 2]> {
    let stored = row.last_seq.as_deref().and_then(|seq| seq.parse().ok()).unwrap_or(0);
    let version = roster.version.max(stored) + 1;
    let (append, body) = append_of(&Roster { version, ..roster })?;
    let trim = Trim {
        incarnation: row.incarnation,
        below: row.tail,
    };
    Ok([
        Command::new(StreamName::roster(), append, body),
        Command::new(StreamName::roster(), Op::Trim(trim), Bytes::new()),
    ])
}

impl RosterStore {
    pub(super) fn new(service: Arc<Service>) -> Self {
        let stream = StreamName::roster();
        Self { service, stream }
    }

    /// The group whose leader carries out operations.
    pub(super) fn group(&self) -> GroupId {
        group_of(&self.stream, self.service.groups.count())
    }

    /// The row of the stream on this node, or on any replica if it has none. It changes with each version.
    pub(super) async fn row(&self, deadline: Instant) -> Result<Option<Arc<StreamRow>>, RosterError> {
        let view = self.service.views.of(self.group()).until(deadline);
        let row = view.row(&self.stream).await;
        row.map_err(|broken| unreadable(ReadError::from(broken)))
    }

    /// Whether an earlier version has tiered the roster, so that it cannot be read without the object store.
    pub(super) fn is_tiered(&self) -> Result<bool, RosterError> {
        if self.service.cold.is_none() {
            return Ok(false);
        }
        let view = self.service.views.of(self.group());
        let is_cold = view.locally(|replica| match replica.row(&self.stream)? {
            Some(row) => replica.is_cold(row.incarnation, row.earliest),
            None => Ok(false),
        });
        is_cold.unwrap_or(Ok(false)).map_err(unreadable)
    }

    /// The newest roster, or the newest that this node has. A cluster that never had one has that of its bootstrap.
    pub(super) async fn read(&self, local: bool, deadline: Instant) -> Result<Roster, RosterError> {
        self.stored(local, deadline).await?.map_or_else(|| self.first(), Ok)
    }

    /// The same, but none if none is stored, or only one from before this node was added.
    pub(super) async fn stored(&self, local: bool, deadline: Instant) -> Result<Option<Roster>, RosterError> {
        let (first, membership) = (self.first()?, &self.service.membership);
        let line = self.service.reader.last_line(&self.stream, local, deadline).await;
        let Some(line) = line.map_err(unreadable)? else {
            return Ok(None);
        };
        let stored: Roster = serde_json::from_slice(&line).map_err(unreadable)?;
        Ok(stored.for_member(membership.member_id(), membership.status().data, first))
    }

    /// The roster of the members that this node knows without a stored one.
    fn first(&self) -> Result<Roster, RosterError> {
        let membership = &self.service.membership;
        if membership.pending_recovery().is_some() {
            return Err(RosterError::Recovering);
        }
        let mut first = membership.first_roster().ok_or(RosterError::NoCluster)?;
        let known = self.service.peers.known();
        for node in first.nodes.values_mut() {
            let own = (node.member == membership.member_id()).then(|| self.service.config.advertised().to_owned());
            if let Some(address) = own.or_else(|| known.get(&node.member).cloned()) {
                node.address = address;
            }
        }
        Ok(first)
    }

    /// Stores the next version of a roster. `false`: another change came first.
    pub(super) async fn write(&self, roster: &Roster, deadline: Instant) -> Result<bool, RosterError> {
        let (append, body) = append_of(roster).map_err(unwritable)?;
        let len = body.len() as u64;
        loop {
            match self.submit(append.clone(), body.clone(), deadline).await {
                Ok(Outcome::Appended { position, .. }) => {
                    let trim = Trim {
                        incarnation: position.incarnation,
                        below: Offset(position.tail.0 - len),
                    };
                    // Earlier versions are of no use. If they stay, the next change deletes them.
                    let _trimmed = self.submit(Op::Trim(trim), Bytes::new(), deadline).await;
                    return Ok(true);
                }
                Ok(Outcome::Refused(Refusal::StreamSeq { .. })) => return Ok(false),
                Ok(Outcome::Refused(Refusal::NotFound)) => self.create(deadline).await?,
                Ok(outcome) => return Err(unwritable(format!("unexpected outcome of the append: {outcome:?}"))),
                Err(WriteError::Unknown { .. }) => return Ok(self.read(false, deadline).await? == *roster),
                Err(error) => return Err(unwritable(error)),
            }
        }
    }

    async fn create(&self, deadline: Instant) -> Result<(), RosterError> {
        let create = Op::Create(Create {
            content_type: CONTENT_TYPE.into(),
            closed: false,
            if_match: None,
            lifetime: Lifetime::default(),
            retention: Retention::default(),
            retention_default: Retention::default(),
            registry_index: 0,
        });
        match self.submit(create, Bytes::new(), deadline).await {
            Ok(Outcome::Created { .. } | Outcome::Exists { .. }) => Ok(()),
            Ok(outcome) => Err(unwritable(format!(
                "unexpected outcome of creating its stream: {outcome:?}"
            ))),
            Err(error) => Err(unwritable(error)),
        }
    }

    async fn submit(&self, op: Op, body: Bytes, deadline: Instant) -> Result<Outcome, WriteError> {
        let command = Command::new(self.stream.clone(), op, body);
        self.service.write(command, Missing::Made, deadline).await
    }
}
