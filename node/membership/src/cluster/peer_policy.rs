//! This node's side of handshakes: what it tells other nodes, and which of them it accepts.

use std::{collections::BTreeSet, io, time::Duration};

use futures_util::future::BoxFuture;
use net::rt;
use node_model::ids::{MemberId, NodeId};

use super::{
    ClusterMembership,
    extension::HelloExtension,
    handshake_result::{HandshakeResult, evaluate},
    identity_file::Identity,
    object_stores::{DeclaredStore, StoreName},
    protection::ProtectionError,
    rejection::{Excluded, Rejection},
    release::RELEASE,
    shared_settings::SharedSettings,
    starts::StartCheck,
    startup::Peer,
};
use crate::identity::{Exclusion, Hello, Mark};
use crate::peer::{self, HandshakePolicy, HandshakeRefusal, PeerOptions};

/// Most other nodes to remember something about. A peer may claim any node id.
const NODES_MAX: usize = 1000;

/// Most reasons for rejected join requests in one hello, whose size is limited.
const NOT_ADMITTED_MAX: usize = 16;

/// Most obstacles to the bootstrap in one hello.
const OBSTACLES_MAX: usize = 8;

/// How long each step of a probe may take after the name lookup. A startup waits this long where its old address drops packets.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

impl ClusterMembership {
    /// Asks the node at an address who it is.
    pub(super) async fn identify(&self, address: &str) -> Result<Peer, String> {
        let options = self.options().clone();
        self.identify_with(address, &options).await
    }

    async fn identify_with(&self, address: &str, options: &PeerOptions) -> Result<Peer, String> {
        let identified = peer::identify(self, address, options).await;
        let (hello, extension) = identified.map_err(|error| error.to_string())?;
        Ok(Peer::new(hello, &extension))
    }

    /// The same for an address where usually no process runs.
    pub(super) async fn probe(&self, address: &str) -> Result<Peer, String> {
        let options = self.options().clone();
        self.probe_with(address, options).await
    }

    pub(super) async fn probe_with(&self, address: &str, mut options: PeerOptions) -> Result<Peer, String> {
        options.handshake = PROBE_TIMEOUT;
        self.identify_with(address, &options).await
    }

    /// Notes a warning about a node. `false`: it is the same as the latest one, and need not be logged again.
    fn is_new_warning(&self, node: NodeId, warning: &str) -> bool {
        let warnings = &mut self.observed().warnings;
        if warnings.get(&node).is_some_and(|latest| latest == warning) {
            return false;
        }
        if warnings.len() >= NODES_MAX {
            warnings.clear();
        }
        warnings.insert(node, warning.to_owned());
        true
    }

    /// The address at which an earlier start of a member is still running, if `peer` shows a new one.
    async fn running_original(&self, peer: &Peer) -> Option<String> {
        let (data, shown) = (peer.hello.data, peer.extension.start?);
        let last = {
            let starts = self.0.starts.lock().await;
            starts
                .last(data)
                .filter(|_| starts.check(data, &shown) == StartCheck::New)?
        };
        let met_at = self.observed().addresses.get(&data).cloned();
        let address =
            met_at.or_else(|| Some(self.bootstrap_record()?.members.remove(&peer.hello.member_id)?.address))?;
        let there = self.probe(&address).await.ok()?;
        (there.hello.data == data && there.extension.start == Some(last)).then_some(address)
    }

    /// Rejects a member whose data directory is an older copy, or the copy of a running one, and records the start of any other.
    async fn check_start(&self, peer: &Peer) -> Result<(), HandshakeRefusal> {
        let Some(start) = peer.extension.start else {
            // The extension did not fit into the frame.
            self.record_declarations(peer);
            return Ok(());
        };
        let (node, data) = (peer.hello.member_id.node(), peer.hello.data);
        let original = self.running_original(peer).await;
        let mut starts = self.0.starts.lock().await;
        let found = match original {
            Some(_) => StartCheck::Older,
            None => starts.check(data, &start),
        };
        let mut noted = starts.clone();
        noted.note(data, start, found);
        if noted != *starts {
            // Stored first: after a restart this node must find the same.
            let storing = rt::offload(noted.clone().store(self.0.disk.clone())).await;
            let stored = storing.map_err(io::Error::other).flatten();
            stored.map_err(|error| format!("failed to write the file `starts`: {error}"))?;
            *starts = noted;
        }
        match found {
            StartCheck::Older => Err(HandshakeRefusal {
                reason: match original {
                    Some(address) => Rejection::AlreadyRunning { node, address }.to_string(),
                    None => Excluded::OlderCopy { node }.to_string(),
                },
                exclusion: Some(Exclusion::IsOlderCopy),
            }),
            StartCheck::Late => Err("stale connection from an earlier run of the node".to_owned().into()),
            StartCheck::Known | StartCheck::New => {
                self.observed().addresses.insert(data, peer.hello.advertise.clone());
                // With `starts` locked, so that a late handshake of an earlier start cannot overwrite them.
                self.record_declarations(peer);
                Ok(())
            }
        }
    }

    /// Records the settings of a member on which this node relies.
    fn record_declarations(&self, peer: &Peer) {
        let (member, extension) = (peer.hello.member_id, &peer.extension);
        self.promises().update(rt::Instant::now(), |promises| {
            promises.insert(member, extension.settings.promise());
        });
        self.observed().settings.insert(member, extension.settings.clone());
        let stores = &mut self.observed().stores;
        stores.remove(&member);
        stores.extend(extension.store.clone().map(|store| (member, store)));
    }

    /// Takes over what an accepted member reports.
    async fn accept(&self, peer: &Peer) -> Result<(), HandshakeRefusal> {
        self.admit_release(peer).await?;
        self.check_start(peer).await?;
        let met = self.meet_protection_of(&peer.extension.settings).await;
        met.map_err(|error| ProtectionError::Marker(error).to_string())?;
        if let (None, restore @ Some(_)) = (self.last_restore(), peer.extension.restore) {
            // This node joined while it, or the node that it asked, ran an earlier version.
            let stored = self.replace(|identity| Identity { restore, ..identity }).await;
            stored.map_err(unwritable)?;
        }
        let theirs = &peer.hello;
        match peer.extension.profile.zone.clone() {
            Some(zone) => self.observed().zones.insert(theirs.member_id, zone),
            None => self.observed().zones.remove(&theirs.member_id),
        };
        if !self.agreement().note(theirs.member_id, theirs.formats) {
            let (node, format) = (theirs.member_id, theirs.formats.supported);
            tracing::warn!(
                node = node.0,
                format,
                "a member does not support the log format in use; upgrade it, or raise its `raft.log_format`"
            );
        }
        self.update_log_format();
        Ok(())
    }

    /// Logs the settings in which a member differs from this node.
    fn compare_settings(&self, member: &Hello, settings: &SharedSettings) {
        let (node, address) = (member.member_id.node(), &member.advertise);
        let differences = self.shared_settings().differences(settings).join(", ");
        if !differences.is_empty() && self.is_new_warning(node, &differences) {
            tracing::warn!(
                event = "settings_differ",
                node = node.0,
                address,
                differences,
                "a member's settings differ from this node's; use the same values on all nodes and perform a rolling restart"
            );
        }
    }

    /// The mark of this start.
    pub fn mark(&self) -> Mark {
        Mark {
            data: self.identity().data,
            start: self.start().token,
        }
    }

    /// Tells peers that the mark of this start is in its object store.
    pub fn set_marked(&self) {
        self.observed().is_marked = true;
    }

    /// The other members that may hold replicas, and so need the object store, with what they have declared.
    pub fn store_users(&self) -> Vec<(MemberId, DeclaredStore)> {
        let (record, me) = (self.bootstrap_record(), self.member_id());
        let observed = self.observed();
        let ours = observed.store.as_ref().unwrap_or(&StoreName::Private);
        let members = record.into_iter().flat_map(|record| record.members.into_keys());
        let others = members.filter(|member| *member != me && !observed.admission.is_edge(*member));
        others
            .map(|member| (member, ours.compare(observed.stores.get(&member))))
            .collect()
    }

    /// A running member that has no object store, and would exit at the first entry that refers to an object. One that
    /// has not reported its store is trusted if the cluster has objects already.
    pub fn member_without_store(&self, reachable: &BTreeSet<MemberId>, has_objects: bool) -> Option<NodeId> {
        let lacks = |(member, store): &(MemberId, DeclaredStore)| {
            reachable.contains(member) && (*store == DeclaredStore::None || !store.is_bucket() && !has_objects)
        };
        self.store_users()
            .into_iter()
            .find(lacks)
            .map(|(member, _)| member.node())
    }
}

fn unwritable(error: io::Error) -> String {
    format!("failed to write the file `identity`: {error}")
}

impl HandshakePolicy for ClusterMembership {
    fn hello(&self) -> Hello {
        let hello = self.identity().hello(&self.0.settings);
        let formats = self.agreement().mine();
        Hello { formats, ..hello }
    }

    fn admit<'a>(&'a self, theirs: &'a Hello, extension: &'a [u8]) -> BoxFuture<'a, Result<(), HandshakeRefusal>> {
        Box::pin(async move {
            if self.persisted_start().is_none() {
                return Err("this node is still starting".to_owned().into());
            }
            if self.observed().admission.has_left(theirs.data) {
                return Err(self.former_directory(theirs.data).to_string().into());
            }
            let peer = Peer::new(theirs.clone(), extension);
            if let HandshakeResult::Join(_) = evaluate(&self.hello(), theirs) {
                self.join(&peer).await.map_err(unwritable)?;
            }
            match evaluate(&self.hello(), theirs) {
                _ if self.must_start_again() => Err("this node is restarting to join the cluster".to_owned().into()),
                HandshakeResult::Accepted => self.accept(&peer).await,
                HandshakeResult::Join(_) | HandshakeResult::NotBootstrapped => {
                    Err("the cluster is not bootstrapped yet".to_owned().into())
                }
                HandshakeResult::Rejected(why) | HandshakeResult::NotAdmitted(why) => Err(why.into()),
            }
        })
    }

    fn needs_plain_peers(&self) -> bool {
        !self.has_outlived_plain_peers()
    }

    fn exclusion(&self, theirs: &Hello) -> Option<Exclusion> {
        let has_left = self.observed().admission.has_left(theirs.data);
        has_left.then_some(Exclusion::HasLeft)
    }

    fn extension(&self, exclusion: Option<Exclusion>) -> Vec<u8> {
        let (settings, is_member) = (self.shared_settings(), self.is_member());
        let not_admitted = self.not_admitted().into_iter().take(NOT_ADMITTED_MAX).collect();
        let (store, is_marked, witnesses) = {
            let observed = self.observed();
            let witnesses = (!is_member).then(|| observed.witnesses.addresses());
            (
                observed.store.clone(),
                observed.is_marked,
                witnesses.unwrap_or_default(),
            )
        };
        let obstacles = match !is_member && self.0.settings.bootstrap_node_id == self.0.settings.node_id {
            true => self
                .observed()
                .waiting_for
                .iter()
                .take(OBSTACLES_MAX)
                .cloned()
                .collect(),
            false => Vec::new(),
        };
        let profile = self.profile();
        let is_closed = self.is_closed();
        let identity = self.identity();
        let extension = HelloExtension {
            settings,
            release: Some(RELEASE.to_owned()),
            start: self.persisted_start(),
            replaces: identity.replaces(),
            restore: identity.restore,
            store,
            is_marked: Some(is_marked),
            witnesses,
            not_admitted,
            obstacles,
            profile,
            layout: identity.first_layout().cloned(),
            is_closed,
            exclusion,
        };
        extension.to_bytes()
    }

    fn observe(&self, theirs: &Hello, extension: &[u8]) {
        let peer = Peer::new(theirs.clone(), extension);
        let mine = self.hello();
        if peer.shows_cluster(&mine.cluster_name) {
            self.observed().witnesses.record(theirs);
        }
        self.record_join_request(theirs, &peer.extension);
        self.stop_if_excluded_by(&peer);
        if evaluate(&mine, theirs) == HandshakeResult::Accepted {
            self.observed().admission.forget_request(theirs.member_id.node());
            self.compare_settings(theirs, &peer.extension.settings);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use storage::memory::MemoryDisk;

    use super::*;
    use crate::cluster::MembershipSettings;

    #[test]
    fn a_warning_is_logged_unless_it_repeats_the_latest_one_about_its_node() {
        let settings = MembershipSettings::alone(NodeId(1), "127.0.0.1:0");
        let opening = ClusterMembership::open(Arc::new(MemoryDisk::new()), settings);
        let membership = net_testkit::run(opening).unwrap();
        for (node, warning, is_new) in [
            (2, "a", true),
            (2, "a", false),
            (3, "a", true),
            (2, "b", true),
            (2, "a", true),
            (3, "a", false),
        ] {
            assert_eq!(
                membership.is_new_warning(NodeId(node), warning),
                is_new,
                "{node} {warning}"
            );
        }
    }
}
