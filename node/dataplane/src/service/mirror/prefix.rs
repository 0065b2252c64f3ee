//! The task that reports the streams that are created with a prefix in groups without a local replica.
//!
//! Its first call asks for all streams, and each later one for those created since. So it reports a superset of what a follower's
//! listing lacks, whenever it started. Followers look up every name.

use std::{
    collections::BTreeMap,
    sync::{Arc, Weak},
    time::Duration,
};

use futures_util::future::join_all;
use net::rt::{self, Either, MutexGuard};
use node_model::ids::GroupId;
use node_model::stream::StreamName;
use node_raftstore::replication::Observer as _;

use super::{
    Mirrors,
    upstream::Upstream,
    wire::{PrefixNews, Request, Subject},
};

/// The pause between two calls. Each makes the replica list the prefix, so creations are batched.
const PAUSE: Duration = Duration::from_millis(20);

/// A prefix is mirrored until all clones of this are dropped.
pub(crate) struct PrefixMirror {
    mirrors: Arc<Mirrors>,
    /// The bucket and the prefix.
    key: (String, String),
    task: rt::JoinHandle<()>,
}

impl Drop for PrefixMirror {
    fn drop(&mut self) {
        self.task.abort();
        let mut prefixes = self.mirrors.prefixes();
        // There may be a new one by now.
        if prefixes.get(&self.key).is_some_and(|other| other.strong_count() == 0) {
            prefixes.remove(&self.key);
        }
    }
}

impl Mirrors {
    #[track_caller]
    fn prefixes(&self) -> MutexGuard<'_, BTreeMap<(String, String), Weak<PrefixMirror>>> {
        self.prefixes.acquire()
    }

    /// Mirrors a prefix, with one task for all of its followers. `None` while every group has a replica here; when that ends, all
    /// prefix watches are invalidated.
    pub(crate) fn mirror_prefix(self: &Arc<Self>, bucket: &str, prefix: &str) -> Option<Arc<PrefixMirror>> {
        let groups = &self.leaders.groups;
        if groups.ids().all(|group| groups.is_local(group)) {
            return None;
        }
        let key = (bucket.to_owned(), prefix.to_owned());
        let mut prefixes = self.prefixes();
        if let Some(shared) = prefixes.get(&key).and_then(Weak::upgrade) {
            return Some(shared);
        }
        let mirrors = self.clone();
        let (bucket, prefix) = key.clone();
        let task = rt::spawn("mirror a prefix", async move {
            let groups = mirrors.leaders.groups.ids();
            join_all(groups.map(|group| mirrors.report_creations(group, &bucket, &prefix))).await;
        });
        let shared = Arc::new(PrefixMirror {
            mirrors: self.clone(),
            key: key.clone(),
            task,
        });
        prefixes.insert(key, Arc::downgrade(&shared));
        Some(shared)
    }

    /// Reports the creations in one group whenever it has no replica here, until it is dropped.
    async fn report_creations(&self, group: GroupId, bucket: &str, prefix: &str) {
        let groups = &self.leaders.groups;
        let mut upstream = Upstream::new(self, group);
        let mut since = 0;
        loop {
            let epoch = groups.local_epoch(group);
            if epoch.is_some() {
                groups.local_epoch_changed(group, epoch).await;
                continue;
            }
            let request = Request {
                minimum: since,
                subject: Subject::Prefix {
                    bucket: bucket.to_owned(),
                    prefix: prefix.to_owned(),
                    since,
                },
            };
            let call = upstream.call(&request, PrefixNews::decode);
            let Either::Left(Some(news)) = rt::race(call, groups.local_epoch_changed(group, epoch)).await else {
                continue;
            };
            // Before the followers wake: they look these streams up.
            groups.raise_read_floor(group, news.applied_next);
            match news.names {
                Some(names) => {
                    for name in names {
                        self.waiters.created(&StreamName::from_parts(bucket, &name));
                    }
                }
                None => self.waiters.invalidate_prefix(bucket, prefix),
            }
            since = news.since;
            rt::sleep(PAUSE).await;
        }
    }
}
