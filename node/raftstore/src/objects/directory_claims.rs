//! Claims of the object store by data directories; see `service::store_check::custody`.
//!
//! ```text
//! CLUSTER/owner/claim-DATA-GENERATION-NUMBER     the token of the start that has made it
//! ```
//!
//! They are among the generations, so that each check of the [owner](Store::owner) also shows a later claim.

use net::rt::Instant;
use node_membership::identity::UniqueId;

use super::calls::Put;
use super::envelope::Kind;
use super::error::{ColdReadError, StoreError};
use super::owner::{number_in, owner_prefix, packed};
use super::store::Store;

const CLAIM: Kind = Kind {
    magic: b"HFCL",
    version: 1,
    name: "claim",
};

/// The claims of one directory in one generation of its cluster. Each is conditional on the one before.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClaimChain {
    prefix: String,
}

/// The last claim of a chain.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LastClaim {
    pub number: u64,
    /// The token of the start that has made it; `None` if the object is corrupt.
    pub start: Option<u64>,
}

impl ClaimChain {
    #[must_use]
    pub fn of(cluster: UniqueId, data: UniqueId, generation: u64) -> Self {
        let prefix = format!("{}claim-{data}-{generation:x}-", owner_prefix(cluster.0));
        Self { prefix }
    }

    fn key_of(&self, number: u64) -> String {
        format!("{}{number:016x}", self.prefix)
    }

    fn numbers_in<'a>(&'a self, names: &'a [String]) -> impl Iterator<Item = u64> + 'a {
        names.iter().filter_map(|name| number_in(&self.prefix, name))
    }
}

impl Store {
    /// The last claim of a chain, if it has any. `own` is a claim that need not be read.
    ///
    /// # Errors
    /// If the object store is unreachable, or the claim has just been replaced.
    pub async fn last_claim(
        &self,
        chain: &ClaimChain,
        own: Option<LastClaim>,
    ) -> Result<Option<LastClaim>, StoreError> {
        let names = self.names(&chain.prefix, None).await?;
        let Some(number) = chain.numbers_in(&names).max() else {
            return Ok(None);
        };
        if own.is_some_and(|own| own.number == number) && names.len() == 1 {
            return Ok(own);
        }
        for earlier in chain
            .numbers_in(&names)
            .filter(|earlier| own.is_some() && *earlier < number)
        {
            // Otherwise the next renewal deletes it.
            let _removed = self.remove(&chain.key_of(earlier)).await;
        }
        let start = match self.small_file(CLAIM, &chain.key_of(number)).await {
            Err(ColdReadError::Bad { .. }) => None,
            start => Some(start?),
        };
        Ok(Some(LastClaim { number, start }))
    }

    /// Puts a claim, and deletes the one before. `false`: another process has this number.
    ///
    /// # Errors
    /// When it is unknown whether it is stored.
    pub async fn put_claim(&self, chain: &ClaimChain, number: u64, start: u64) -> Result<bool, StoreError> {
        *self.own_claim.acquire() = Some((chain.prefix.clone(), number));
        let until = Instant::now() + self.options.patience;
        if self
            .put_unowned(&chain.key_of(number), &packed(CLAIM, &start), until)
            .await?
            == Put::Taken
        {
            return Ok(false);
        }
        if let Some(before) = number.checked_sub(1) {
            let _removed = self.remove_unowned(&chain.key_of(before)).await;
        }
        Ok(true)
    }

    /// Stops all changes of objects if these names show that a copy of this node's directory has taken over.
    pub(super) fn check_own_claim(&self, names: &[String]) {
        let own = self.own_claim.acquire().clone();
        if own.is_some_and(|(prefix, own)| ClaimChain { prefix }.numbers_in(names).any(|number| number > own)) {
            self.set_verified(false);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use node_policy::config::Cold;
    use storage::memory::MemoryColdStore;

    use super::*;
    use crate::objects::Options;

    #[test]
    fn each_number_is_claimed_once_and_a_later_claim_stops_the_earlier_holder() {
        net_testkit::run(async {
            let backend = Arc::new(MemoryColdStore::default());
            let [one, other] = [(); 2].map(|()| Store::new(backend.clone(), Options::of(&Cold::default())));
            let chain = ClaimChain::of(UniqueId(7), UniqueId(1), 0);
            assert_eq!(one.put_claim(&chain, 0, 300).await, Ok(true));
            assert_eq!(other.put_claim(&chain, 0, 301).await, Ok(false));
            assert_eq!((one.owner(7).await, one.is_verified()), (Ok(None), true));
            assert_eq!(other.put_claim(&chain, 1, 301).await, Ok(true));
            let (number, start) = (1, Some(301));
            assert_eq!(
                one.last_claim(&chain, None).await,
                Ok(Some(LastClaim { number, start }))
            );
            assert_eq!((one.owner(7).await, one.is_verified()), (Ok(None), false));
            // Golden.
            let key = format!("{:032x}/owner/claim-{:032x}-0-0000000000000001", 7, 1);
            assert_eq!(one.names("", None).await, Ok(vec![key]));
            let head = packed(CLAIM, &300_u64).head;
            assert_eq!((&head[..5], &head[13..]), (&b"HFCL\x01"[..], &[0xac, 0x02][..]));
        });
    }
}
