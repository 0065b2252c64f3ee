//! Discovery of the clusters in a store: a skip scan over names that begin with 32 hexadecimal digits and a slash.

use std::collections::BTreeSet;

use node_membership::identity::UniqueId;

use super::calls::PAGE;
use super::error::StoreError;
use super::store::Store;

const DIGITS: &str = "0123456789abcdef";
const ID_LEN: usize = 32;

/// What follows the cluster id in the name of an object, sorted.
const DIRECTORIES: [&str; 4] = ["/alive", "/group-", "/owner", "/record"];

impl Store {
    /// The clusters with objects in this store. Each cluster and each unrelated directory costs at most one page.
    ///
    /// # Errors
    /// If the object store is unreachable, or rejects the request.
    pub async fn clusters(&self) -> Result<Vec<UniqueId>, StoreError> {
        let (mut found, mut after, limit) = (BTreeSet::new(), None::<String>, PAGE.get());
        loop {
            let page = self
                .retry_listing(|| self.backend.list_unfiltered(after.as_deref(), limit))
                .await?;
            found.extend(page.iter().filter_map(|name| cluster_of(name)));
            let next = page.last().filter(|_| page.len() >= limit).and_then(|last| skip(last));
            match next {
                None => return Ok(found.into_iter().collect()),
                Some(_) if next > after => after = next,
                Some(_) => {
                    return Err(StoreError::failed(
                        "the object store does not list keys in lexicographic order",
                    ));
                }
            }
        }
    }
}

/// Splits a name after the leading digits that could belong to a cluster id.
fn split(name: &str) -> (&str, &str) {
    name.split_at(name.chars().take(ID_LEN).take_while(|it| DIGITS.contains(*it)).count())
}

fn cluster_of(name: &str) -> Option<UniqueId> {
    let (digits, rest) = split(name);
    digits
        .parse()
        .ok()
        .filter(|_| DIRECTORIES.iter().any(|directory| rest.starts_with(directory)))
}

/// The position after `name` at which another cluster could begin, if there is one.
fn skip(name: &str) -> Option<String> {
    let (digits, rest) = split(name);
    if digits.len() == ID_LEN
        && cluster_of(name).is_none()
        && let Some(directory) = DIRECTORIES.iter().find(|directory| **directory > rest)
    {
        return Some(format!("{digits}{directory}"));
    }
    (0..=digits.len().min(ID_LEN - 1)).rev().find_map(|len| {
        let (kept, replaced) = name.split_at(len);
        let digit = DIGITS.chars().find(|digit| Some(*digit) > replaced.chars().next())?;
        Some(format!("{kept}{digit}"))
    })
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use node_policy::config::Cold;
    use storage::{cold::ColdStore, memory::MemoryColdStore};

    use super::*;
    use crate::objects::Options;

    #[test]
    fn a_skip_advances_and_passes_no_other_cluster() {
        let ids = [0, 9, 10, 0xab << 120, (0xac << 120) - 1, u128::MAX].map(|id| UniqueId(id).to_string());
        let objects = Vec::from_iter(ids.iter().flat_map(|id| DIRECTORIES.map(|it| format!("{id}{it}/1"))));
        for start in ids.iter().flat_map(|id| (0..=ID_LEN).map(|len| &id[..len])) {
            for end in ["", " ", ".x", "/", "/b", "/owner/1", "/z", "0", ":", "A", "g", "é"] {
                let name = format!("{start}{end}");
                let next = skip(&name);
                assert!(next.as_ref().is_none_or(|next| *next > name), "{name}");
                for object in objects
                    .iter()
                    .filter(|it| **it > name && cluster_of(it) != cluster_of(&name))
                {
                    assert!(next.as_ref().is_some_and(|next| next < object), "{name} skips {object}");
                }
            }
        }
    }

    #[test]
    fn the_cost_does_not_grow_with_unrelated_objects() {
        let clusters = [UniqueId(7), UniqueId(0xc << 124)];
        let listings = [1000, 4000].map(|count| {
            net_testkit::run(async move {
                let backend = Arc::new(MemoryColdStore::default());
                let unrelated = (0..count).flat_map(|n| ["2026/", "backup-", "logs/"].map(|it| format!("{it}{n}")));
                for key in unrelated.chain(clusters.map(|id| format!("{id}/owner/0"))) {
                    backend.put_if_absent(&key, Vec::new()).await.unwrap();
                }
                let store = Store::new(backend, Options::of(&Cold::default()));
                assert_eq!(store.clusters().await.unwrap(), clusters);
                store.traffic().now().lists
            })
        });
        assert_eq!(listings, [3, 3]);
    }
}
