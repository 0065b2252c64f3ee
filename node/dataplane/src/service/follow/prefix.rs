//! Following a prefix: finds its streams, and keeps them within the limits.

use std::{collections::BTreeMap, sync::Arc};

use node_model::stream::{StreamName, StreamRow};

use super::{
    FollowError, Follower, Selection,
    discovery::{Closed, Discovery, POSITIONS_BYTES_MAX, bytes_of},
};
use crate::service::{
    error::ReadError,
    listing::{self, Listing},
    waiters::Created,
};

/// The streams of a prefix by name, each with its row if it is closed and the limit exempts it.
type Found = BTreeMap<String, Option<Arc<StreamRow>>>;

impl Follower {
    /// Starts to watch for new streams, if the selection is a prefix.
    pub(super) async fn watch_prefix(&mut self, exempts_closed: bool) -> Result<(), FollowError> {
        if let Selection::Prefix { bucket, prefix } = &self.selection.clone() {
            self.claim_slots(1).await?;
            self.discovery = Some(Discovery {
                waiter: self.mirrors.waiters.wait_for_prefix(bucket, prefix, self.limit()),
                mirror: self.mirrors.mirror_prefix(bucket, prefix),
                names: BTreeMap::new(),
                is_incomplete: false,
                closed: exempts_closed.then(Closed::default),
            });
        }
        Ok(())
    }

    /// Adds the streams that were created with the prefix.
    ///
    /// # Errors
    /// If there are too many, or the index fails.
    pub async fn discover(&mut self) -> Result<(), FollowError> {
        let mut capacity = self.limit().saturating_sub(self.stream_count());
        let (Some(discovery), Selection::Prefix { bucket, prefix }) = (&mut self.discovery, self.selection.clone())
        else {
            return Ok(());
        };
        let found = match discovery.waiter.take() {
            Created::Names(names)
                if !discovery.is_incomplete && names.len() <= capacity && discovery.admits(&bucket, names.iter()) =>
            {
                names.into_iter().map(|name| (name, None)).collect()
            }
            // Only a listing shows how many streams exist: some of the created and followed ones may be deleted.
            _ => {
                // A replica may have been released.
                discovery.mirror = self.mirrors.mirror_prefix(&bucket, &prefix);
                let mut found = self.list(&bucket, &prefix).await?;
                self.omit_finished(&bucket, &mut found);
                found
            }
        };
        self.claim_memory(0, 0).await?;
        let mut is_incomplete = false;
        for (name, closed_row) in found {
            let key = self.discovery.as_ref().and_then(|discovery| discovery.names.get(&name));
            if let Some(stream) = key.and_then(|key| self.streams.get_mut(key)) {
                stream.discovered_at = self.mirrors.floor(stream.waiter.group());
            } else if capacity > 0 || closed_row.is_some() {
                capacity -= usize::from(closed_row.is_none());
                self.claim_slots(1).await?;
                self.add(&StreamName::from_parts(&bucket, &name), closed_row, None);
            } else {
                is_incomplete = true;
            }
        }
        if is_incomplete {
            for key in self.streams.keys() {
                self.ready.push(*key);
            }
        }
        if let Some(discovery) = &mut self.discovery {
            discovery.is_incomplete = is_incomplete;
        }
        Ok(())
    }

    /// Stops following the closed streams whose last item is sent. Their keys become invalid.
    pub fn retire_finished(&mut self) {
        let Some(discovery) = &mut self.discovery else { return };
        let finishing = discovery
            .closed
            .as_mut()
            .map(|closed| std::mem::take(&mut closed.finishing));
        for key in finishing.into_iter().flatten() {
            // A stream that has changed since is still queued, or has been reported as deleted.
            let Some(stream) = self.streams.get(&key) else { continue };
            let Some(position) = stream.position.as_ref().filter(|position| position.is_at_end()) else {
                continue;
            };
            let name = stream.waiter.stream().name();
            discovery.remove(name);
            discovery.insert_finished(name, position.incarnation, position.token);
            self.streams.remove(&key);
        }
        self.release_unused();
    }

    /// Removes the finished streams from a listing, and reports those that it lacks as deleted.
    fn omit_finished(&mut self, bucket: &str, found: &mut Found) {
        let Some(closed) = self.discovery.as_mut().and_then(|discovery| discovery.closed.as_mut()) else {
            return;
        };
        closed.finished.retain(|name, (incarnation, token)| {
            let row = found.get(name).and_then(Option::as_ref);
            let exists = row.is_some_and(|row| row.incarnation == *incarnation);
            if exists {
                found.remove(name);
            } else {
                self.deleted.push((*token, Some(StreamName::from_parts(bucket, name))));
            }
            exists
        });
    }

    /// The streams with a prefix, as of the read floors.
    pub(super) async fn list(&mut self, bucket: &str, prefix: &str) -> Result<Found, FollowError> {
        let groups = &self.reader.leaders.groups;
        let views: Vec<_> = groups.ids().map(|group| (self.reader.views.of(group), 0)).collect();
        let limit = self.limit();
        let exempts_closed = self.discovery.as_ref().is_some_and(Discovery::exempts_closed);
        let mut listing = Listing {
            prefix: prefix.to_owned(),
            after: None,
            limit: limit + 1,
            local: true,
            only: None,
        };
        let (mut found, mut counted, mut bytes) = (Found::new(), 0, 0);
        loop {
            let page = Box::pin(listing::gather(&views, bucket, &listing)).await;
            let page = page.map_err(ReadError::from)?;
            for (name, row) in page.streams {
                let is_exempt = exempts_closed && row.closed.is_some();
                counted += usize::from(!is_exempt);
                bytes += bytes_of(bucket, &name);
                found.insert(name, is_exempt.then(|| Arc::new(row)));
            }
            if counted > limit {
                return Err(FollowError::TooManyStreams);
            }
            if exempts_closed && bytes > POSITIONS_BYTES_MAX {
                return Err(FollowError::TooManyPositions);
            }
            if self.lacks_turn(found.len()) {
                // Any number of followers may wait, and no budget covers what they hold.
                (found, counted, bytes, listing.after) = (Found::new(), 0, 0, None);
                self.await_turn().await?;
                continue;
            }
            self.claim_memory(found.len(), bytes).await?;
            if !page.has_more {
                break;
            }
            listing.after = found.last_key_value().map(|(name, _)| name.clone());
        }
        if let Some(closed) = self.discovery.as_mut().and_then(|discovery| discovery.closed.as_mut()) {
            closed.request_bytes = bytes;
        }
        Ok(found)
    }
}
