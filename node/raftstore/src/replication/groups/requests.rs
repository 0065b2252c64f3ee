//! Raft messages of other nodes: checked against this node's history, then passed to their group.

use bytes::Bytes;
use node_membership::peer::{Message, NotExecuted};
use node_model::ids::GroupId;

use super::Groups;
use crate::replication::{
    error::{GroupError, RequestError},
    placement::announcements,
};

impl Groups {
    /// Responds to a Raft message of another node.
    ///
    /// # Errors
    /// If the request is rejected. It had no effect then.
    pub async fn respond(&self, message: Message, group: GroupId, payload: Bytes) -> Result<Vec<Bytes>, NotExecuted> {
        if group.0 >= self.count() {
            return Err(RequestError::NoSuchGroup(group).into());
        }
        if let Some(reason) = self.shared.fatal.reason() {
            return Err(RequestError::from(GroupError::Failed { reason }).into());
        }
        let group = self.group(group);
        let checked = match message {
            Message::AppendEntries => self.check_append(group, &payload).await,
            Message::SnapshotPiece => self.check_snapshot(group, &payload).await,
            Message::Compare => {
                let answer = self.shared.comparisons.answer(group, &payload).await;
                return Ok(answer.map_err(RequestError::from)?);
            }
            Message::Clock => return Ok(self.shared.clock.answer()),
            Message::Announce => {
                announcements::receive(self.all(), &payload).map_err(RequestError::from)?;
                return Ok(Vec::new());
            }
            // Boxed to keep the future of every message small.
            Message::Release => return Ok(Box::pin(group.confirm_release(&payload)).await?),
            Message::Refill => return Ok(Box::pin(group.refill(&payload)).await?),
            _ => Ok(()),
        };
        checked.map_err(|contradiction| RequestError::from(self.stop_for_good(contradiction)))?;
        Ok(group.handle(message, payload).await?)
    }
}
