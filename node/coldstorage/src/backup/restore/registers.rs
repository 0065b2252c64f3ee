//! The registers of groups that no node serves yet: reads them, and writes what is carried forward.

use crate::erasure_report::Erasure;
use bytes::Bytes;
use node_dataplane::service::{
    register::Register,
    revocations::{self, Stored},
};
use node_membership::cluster::Carried;
use node_model::stream::{Offset, StreamName, group_of};
use node_policy::access::Revoked;
use node_raftstore::replication::{GroupView, Groups};
use serde::Deserialize;

use super::{FilledGroups, RestoreError};

/// The value of a register, with its line break, if it has one.
pub(super) async fn read(groups: &Groups, register: &StreamName) -> Result<Option<String>, RestoreError> {
    read_in(&groups.view(group_of(register, groups.count())), register).await
}

async fn read_in(view: &GroupView, register: &StreamName) -> Result<Option<String>, RestoreError> {
    let Some(row) = view.row(register).map_err(RestoreError::Index)? else {
        return Ok(None);
    };
    let (mut text, mut from) = (Vec::new(), row.earliest);
    while from < row.tail {
        text.extend(view.read(row.incarnation, from, row.tail).await?.concat());
        from = Offset(row.earliest.0 + text.len() as u64);
    }
    Ok(String::from_utf8_lossy(&text)
        .lines()
        .last()
        .map(|line| format!("{line}\n")))
}

/// Whether the groups record that their cluster has had access rules.
pub(super) fn was_protected(groups: &Groups) -> Result<bool, RestoreError> {
    revocations::was_protected(&groups.view(revocations::group(groups.count()))).map_err(RestoreError::Index)
}

/// The tokens in the register of revocations.
pub(super) async fn revoked(groups: &Groups) -> Result<Revoked, RestoreError> {
    revoked_in(&groups.view(revocations::group(groups.count()))).await
}

/// The same, in the group of that register.
pub(super) async fn revoked_in(view: &GroupView) -> Result<Revoked, RestoreError> {
    match read_in(view, &StreamName::revocations()).await? {
        Some(line) => Ok(serde_json::from_str::<Stored>(&line)?.sha256),
        None => Ok(Revoked::new()),
    }
}

/// The part of the register of erasures that tells which deletions they cover.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct ErasureRecord {
    pub(super) erasure: Erasure,
    pub(super) cuts: Vec<u64>,
}

/// The latest erasure, if one was requested.
pub(super) async fn erasure(groups: &Groups) -> Result<Option<ErasureRecord>, RestoreError> {
    let line = read(groups, &StreamName::erasure()).await?;
    Ok(line.map(|line| serde_json::from_str(&line)).transpose()?)
}

/// Writes carried state. The reconciliation must follow, since it creates the registers' bucket if that is missing.
pub(super) async fn carry(groups: &Groups, filled: &mut FilledGroups, carried: Carried) -> Result<(), RestoreError> {
    if !carried.revoked.is_empty() {
        let stored = match revoked(groups).await {
            // The carried set is then the best copy.
            Err(error) if error.is_damage() => Revoked::new(),
            stored => stored?,
        };
        if !carried.revoked.is_subset(&stored) {
            let stream = StreamName::revocations();
            let (version, sha256) = (version_of(groups, &stream)? + 1, &stored | &carried.revoked);
            let line = serde_json::to_string(&Stored { version, sha256 })? + "\n";
            write(groups, filled, stream, version, line).await?;
        }
    }
    if let Some(line) = carried.webhook_keys
        && let Some(ring) = node_policy::webhook::KeyRing::from_line(line.trim_end().as_bytes())
    {
        write(groups, filled, StreamName::webhook_keys(), ring.version(), line).await?;
    }
    Ok(())
}

fn version_of(groups: &Groups, register: &StreamName) -> Result<u64, RestoreError> {
    let row = groups.view(group_of(register, groups.count())).row(register);
    let version = row
        .map_err(RestoreError::Index)?
        .and_then(|row| row.last_seq.as_ref()?.parse().ok());
    Ok(version.unwrap_or(0))
}

/// Stores a version, unless the register has it or a later one.
async fn write(
    groups: &Groups,
    filled: &mut FilledGroups,
    stream: StreamName,
    version: u64,
    line: String,
) -> Result<(), RestoreError> {
    let (group, is_new) = (
        group_of(&stream, groups.count()),
        version_of(groups, &stream)? < version,
    );
    let Some(restoration) = filled.get_mut(&group).filter(|_| is_new) else {
        return Ok(());
    };
    let earlier = groups.view(group).row(&stream).map_err(RestoreError::Index)?;
    let register = Register(stream);
    let mut command = register.create();
    if let Some(create) = command.create_mut() {
        // No bucket is being deleted concurrently, so the group's seal does not matter.
        create.registry_index = u64::MAX;
    }
    restoration.add_command(&command);
    restoration.add_command(&register.append(version, Bytes::from(line)));
    if let Some(earlier) = earlier {
        restoration.add_command(&register.trim(earlier.incarnation, earlier.tail));
    }
    restoration.wait_applied_all().await?;
    debug_assert!(
        !version_of(groups, &register.0).is_ok_and(|stored| stored != version),
        "a carried value was rejected"
    );
    Ok(())
}
