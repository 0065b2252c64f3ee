//! Where the roster is stored: in the [`Register`] `__ds/cluster`, whose path clients cannot name.

use std::sync::Arc;

use bytes::Bytes;
use net::rt::Instant;
use node_dataplane::service::{
    ReadError, Service, WriteError,
    buckets::Missing,
    expect_outcome,
    register::{Register, Update},
};
use node_membership::cluster::roster::Roster;
use node_model::ids::GroupId;
use node_model::stream::{Command, Outcome, StreamName, StreamRow, group_of};

use super::error::RosterError;

/// Reads and changes the roster.
pub(super) struct RosterStore {
    service: Arc<Service>,
    register: Register,
}

fn unreadable(cause: impl ToString) -> RosterError {
    RosterError::Read(cause.to_string())
}

fn unwritable(cause: impl ToString) -> RosterError {
    RosterError::Write(cause.to_string())
}

fn line_of(roster: &Roster) -> serde_json::Result<Bytes> {
    Ok((serde_json::to_string(roster)? + "\n").into())
}

/// The commands that make `roster` the successor of what the stream with this row holds, without reading it.
pub(crate) fn replacement_of(row: &StreamRow, roster: Roster) -> serde_json::Result<[Command; 2]> {
    let stored = row.last_seq.as_deref().and_then(|seq| seq.parse().ok()).unwrap_or(0);
    let version = roster.version.max(stored) + 1;
    let (register, line) = (Register(StreamName::roster()), line_of(&Roster { version, ..roster })?);
    Ok([register.append(version, line), register.trim(row.incarnation, row.tail)])
}

impl RosterStore {
    pub(super) fn new(service: Arc<Service>) -> Self {
        let register = Register(StreamName::roster());
        Self { service, register }
    }

    /// The group whose leader carries out operations.
    pub(super) fn group(&self) -> GroupId {
        group_of(&self.register.0, self.service.groups.count())
    }

    /// The row of the stream on this node, or on any replica if it has none. It changes with each version.
    pub(super) async fn row(&self, deadline: Instant) -> Result<Option<Arc<StreamRow>>, RosterError> {
        let view = self.service.views.of(self.group()).until(deadline);
        let row = view.row(&self.register.0).await;
        row.map_err(|broken| unreadable(ReadError::from(broken)))
    }

    /// Whether an earlier version has tiered the roster, so that it cannot be read without the object store.
    pub(super) fn is_tiered(&self) -> Result<bool, RosterError> {
        if self.service.cold.is_none() {
            return Ok(false);
        }
        let view = self.service.views.of(self.group());
        let is_cold = view.locally(|replica| match replica.row(&self.register.0)? {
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
        let line = self.service.reader.last_line(&self.register.0, local, deadline).await;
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
        let mut first = membership
            .first_roster()
            .ok_or_else(|| RosterError::NoCluster(membership.why_not_a_member()))?;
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
        let line = line_of(roster).map_err(unwritable)?;
        loop {
            let outcome = match self
                .submit(self.register.append(roster.version, line.clone()), deadline)
                .await
            {
                Err(WriteError::Unknown { .. }) => return Ok(self.read(false, deadline).await? == *roster),
                result => result.map_err(unwritable)?,
            };
            match self.register.interpret(&outcome, &line) {
                Update::Stored(trim) => {
                    let _trimmed = self.submit(*trim, deadline).await;
                    return Ok(true);
                }
                Update::Conflict => return Ok(false),
                Update::NoStream => self.create(deadline).await?,
                Update::Unexpected => return Err(unwritable(format!("unexpected outcome of the append: {outcome:?}"))),
            }
        }
    }

    async fn create(&self, deadline: Instant) -> Result<(), RosterError> {
        let created = self
            .submit(self.register.create(), deadline)
            .await
            .map_err(unwritable)?;
        expect_outcome!(created, Outcome::Created { .. } | Outcome::Exists { .. } => ()).map_err(unwritable)
    }

    async fn submit(&self, command: Command, deadline: Instant) -> Result<Outcome, WriteError> {
        self.service.write(command, Missing::Made, deadline).await
    }
}
