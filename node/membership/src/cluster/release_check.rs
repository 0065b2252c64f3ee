//! Finds the release of another member.
//!
//! A hello names its release from 0.7.0 on. Those of 0.5.0 and 0.6.0 are alike, so such a member is asked for its
//! health report, which has the version. Earlier ones show their age by their log format.

use node_model::stream::LOG_FORMAT_MIN;
use serde::Deserialize;
use serde_json::json;

use super::release::{TooOld, check_hello, check_release};
use super::{ClusterMembership, startup::Peer};
use crate::peer::{self, Message};

impl ClusterMembership {
    /// Rejects a member that is too old, or whose release is not known yet.
    pub(super) async fn admit_release(&self, peer: &Peer) -> Result<(), String> {
        check_hello(&peer.hello, &peer.extension).map_err(|why| why.to_string())?;
        let release = self.release_of(peer).await?;
        check_release(&peer.hello, &release).map_err(|why| why.to_string())
    }

    /// Fails if a running member is too old, and none is upgraded yet. That is found before the data is opened, so the
    /// upgrade can be undone.
    pub(super) async fn check_running_members(&self) -> Result<(), TooOld> {
        let identity = self.identity().clone();
        // Only releases that this one talks to agree on a later format.
        let Some(record) = identity
            .bootstrap
            .filter(|_| identity.log_format <= Some(LOG_FORMAT_MIN))
        else {
            return Ok(());
        };
        let others = record.members.values().filter(|member| member.data != identity.data);
        let responses = self
            .probe_all(others.map(|member| member.address.clone()).collect())
            .await;
        let running = responses.values().flatten();
        let members: Vec<_> = running
            .filter(|peer| record.member_with(peer.hello.data).is_some())
            .collect();
        // The upgrade has begun then, and an exit would let one old node keep all others from restarting.
        if members.iter().any(|peer| peer.extension.release.is_some()) {
            return Ok(());
        }
        // First, because a member that is asked learns the formats of this node, and may raise that of its cluster.
        members
            .iter()
            .try_for_each(|peer| check_hello(&peer.hello, &peer.extension))?;
        for peer in members {
            // One that does not respond now is checked when it connects.
            if let Ok(release) = self.release_of(peer).await {
                check_release(&peer.hello, &release)?;
            }
        }
        Ok(())
    }

    async fn release_of(&self, peer: &Peer) -> Result<String, String> {
        #[derive(Deserialize)]
        struct Report {
            version: String,
        }

        if let Some(release) = &peer.extension.release {
            return Ok(release.clone());
        }
        // Held while asking, because a second connection to a member would end the first one.
        let mut reported = self.0.releases.lock().await;
        let (hello, start) = (&peer.hello, peer.extension.start);
        if let Some((_, release)) = reported.get(&hello.data).filter(|(known, _)| *known == start) {
            return Ok(release.clone());
        }
        let unknown = |cause: &dyn std::error::Error| {
            format!(
                "node {} has not reported its release yet: {cause}",
                hello.member_id.node()
            )
        };
        let (options, request) = (self.options().clone(), json!({ "committed": [] }).to_string());
        let report = peer::ask(self, &hello.advertise, Message::Health, request.into(), &options).await;
        let report = report.map_err(|error| unknown(&error))?;
        let Report { version } = serde_json::from_slice(&report).map_err(|error| unknown(&error))?;
        reported.insert(hello.data, (start, version.clone()));
        Ok(version)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use bytes::Bytes;
    use futures_util::future::BoxFuture;
    use net::rng::RngSource;
    use net::rt::{self, TcpListener};
    use node_model::ids::{GroupId, MemberId, NodeId};
    use storage::memory::MemoryDisk;
    use tokio::io::AsyncReadExt;

    use super::*;
    use crate::cluster::{IdentityError, MembershipSettings, identity_file::Identity, release::RELEASE};
    use crate::identity::{BootstrapRecord, Hello, LogFormats, UniqueId};
    use crate::peer::{Handler, HandshakePolicy, HandshakeRefusal, PeerOptions, Peers, Reply};

    /// A node whose hello names no release.
    struct Silent {
        hello: Hello,
        version: &'static str,
        reports: AtomicUsize,
    }

    impl HandshakePolicy for Silent {
        fn hello(&self) -> Hello {
            self.hello.clone()
        }

        fn admit<'a>(&'a self, _: &'a Hello, _: &'a [u8]) -> BoxFuture<'a, Result<(), HandshakeRefusal>> {
            Box::pin(async { Ok(()) })
        }
    }

    impl Handler for Silent {
        fn handle(&self, _: MemberId, kind: u8, _: GroupId, _: Bytes) -> Reply {
            assert_eq!(kind, Message::Health.kind());
            self.reports.fetch_add(1, Ordering::Relaxed);
            let report = json!({ "version": self.version }).to_string();
            Box::pin(async { Ok(vec![report.into()]) })
        }
    }

    /// Node 1, and the other member of its cluster.
    async fn beside(version: &'static str, supported: u8) -> (ClusterMembership, Arc<Silent>) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let settings = MembershipSettings::alone(NodeId(1), "127.0.0.1:1");
        let mut identity = Identity::new(&settings);
        let own = identity.hello(&settings);
        let mut hello = Hello {
            member_id: MemberId(2),
            data: UniqueId(2),
            advertise: listener.local_addr().unwrap().to_string(),
            formats: LogFormats { supported, agreed: 0 },
            ..own.clone()
        };
        let members = [&own, &hello].map(|it| (it.member_id, it.member())).into();
        let cluster = UniqueId(7);
        identity.bootstrap = Some(BootstrapRecord { cluster, members });
        hello.bootstrap.clone_from(&identity.bootstrap);
        let disk = Arc::new(MemoryDisk::new());
        identity.write(disk.clone()).await.unwrap();

        let reports = AtomicUsize::new(0);
        let other = Arc::new(Silent {
            hello,
            version,
            reports,
        });
        let peers = Peers::start(other.clone(), PeerOptions::default(), &RngSource::from_seed(1));
        let handler = other.clone();
        drop(rt::spawn("listener", async move {
            while let Ok((mut io, _)) = listener.accept().await {
                io.read_exact(&mut [0; peer::MAGIC.len()]).await.unwrap();
                peers.serve(io, handler.clone()).await;
            }
        }));
        (ClusterMembership::open(disk, settings).await.unwrap(), other)
    }

    #[test]
    fn a_member_before_the_previous_release_is_rejected_at_the_start_and_in_each_handshake() {
        for (version, log_format, rejection, reports) in [
            ("0.6.0", 12, None, 1),
            ("0.6.1", 12, None, 1),
            ("0.5.0", 12, Some("node 2 runs 0.5.0"), 1),
            ("0.6.0", 11, Some("node 2 runs with log format 11"), 0),
        ] {
            net_testkit::run(async move {
                let (node, other) = beside(version, log_format).await;
                let at_start = match node.check_before_opening().await {
                    Err(IdentityError::TooOld(why)) => Some(why.to_string()),
                    other => other.map(|()| None).unwrap(),
                };
                node.persist().await.unwrap();
                let in_handshake = node.admit(&other.hello, b"{}").await.err().map(|it| it.reason);
                assert_eq!(at_start, in_handshake);
                assert_eq!(at_start.as_deref().and_then(|why| why.split(',').next()), rejection);
                assert_eq!(other.reports.load(Ordering::Relaxed), reports);
                assert_eq!(node.hello().formats.agreed, rejection.map_or(12, |_| 0));
            });
        }
    }

    #[test]
    fn only_a_node_that_names_its_release_may_join() {
        net_testkit::run(async {
            let (node, other) = beside("0.6.0", 12).await;
            for (release, may_join) in [(Some(RELEASE), true), (None, false)] {
                let peer = Peer::new(
                    other.hello.clone(),
                    json!({ "release": release }).to_string().as_bytes(),
                );
                let conflict = node.join_request(&peer.hello, &peer.extension).conflict;
                assert_eq!(!conflict.is_some_and(|why| why.contains("earlier release")), may_join);
            }
        });
    }

    #[test]
    fn a_release_that_is_named_is_compared_by_its_numbers() {
        for (release, is_accepted) in [
            (RELEASE, true),
            ("0.10.0", true),
            ("1.0.0-rc.1", true),
            ("0.5.9", false),
        ] {
            let extension = json!({ "release": release }).to_string();
            let peer = Peer::new(Hello::of_new_node(2, 2), extension.as_bytes());
            assert_eq!(
                check_hello(&peer.hello, &peer.extension).is_ok(),
                is_accepted,
                "{release}"
            );
        }
    }
}
