//! Access control: authentication, permissions and limits.
//!
//! | file | holds |
//! |---|---|
//! | `grant`, `scope` | permissions; the streams that they apply to |
//! | `rules`, `policy`, `claim_rule`, `template`, `rules_error`, `revoke` | the rule file, its parts and errors, and edits to it |
//! | `token`, `jwt`, `claims` | static tokens; JSON Web Tokens and their keys; their payload |
//! | `key_refresh` | waiting for a rotated key |
//! | `limits`, `quota` | rate limits over all nodes; storage quotas |
//!
//! Nothing here reads files or knows HTTP. Without any rules everything is allowed.

mod claim_rule;
mod claims;
mod grant;
mod jwt;
mod key_refresh;
mod limits;
mod policy;
mod quota;
mod revoke;
mod rules;
mod rules_error;
mod scope;
mod template;
#[cfg(test)]
mod tests;
mod token;

use std::{ops::Range, sync::Arc, time::Duration};

use lru::LruCache;
use net::rt::{self, Mutex};
use node_model::stream::{StreamName, subscription::Owner};
use tokio::sync::Notify;

pub use claims::hint as scope_hint;
pub use grant::{Grant, MissingPermission, Right, UnknownRight};
pub use jwt::{JwtError, JwtOptions, KeyError, KeySetError, Secret, SecretError, SigningError, SigningKey};
use jwt::{KeySet, Verified};
use key_refresh::KeyRefresh;
pub use limits::{Account, Accounts, LimitReached, Limits, Usage};
pub use policy::Policy;
pub use quota::{Quota, SubscriptionQuota};
pub use revoke::{RevokeError, without_token};
pub use rules::{NewToken, Rules};
pub use rules_error::{EntryError, RulesError, TemplateError};
pub use scope::{Misspelling, Scope, ScopeError, Target};
pub use token::{Digest, Revoked, SECRET_BYTES, token_of};

use crate::config;

/// Size of the cache of verified tokens. Verifying a signature costs as much as an append.
const VERIFIED_MAX: usize = 10_000;

/// How long a request waits for a key set refresh.
const KEY_WAIT: Duration = Duration::from_secs(8);

/// Why a request is not authenticated.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Denied {
    /// It has no token.
    #[error("authentication required: send a token in the header Authorization: Bearer TOKEN")]
    NoToken,
    /// The rule file does not have this token.
    #[error("unknown token: it is not in the access rules of this node")]
    UnknownToken,
    /// The cluster has revoked this static token.
    #[error("the token was revoked: request a new one")]
    Revoked,
    /// The token has expired.
    #[error("the token has expired: request a new one")]
    Expired,
    /// The JSON Web Token is invalid.
    #[error(transparent)]
    Jwt(#[from] JwtError),
    /// The token may be valid, but the keys to verify it are unavailable.
    #[error("the token cannot be verified: the issuer's key set (access.jwt_keys) is unavailable; retry later")]
    KeysUnavailable,
}

impl Denied {
    /// Whether a newer key set could make the token valid. Issuers that omit or reuse `kid` cause more than unknown keys.
    #[must_use]
    pub fn may_be_stale_keys(&self) -> bool {
        matches!(
            self,
            Self::Jwt(JwtError::UnknownKey | JwtError::BadSignature | JwtError::KeyAlgorithm)
        )
    }
}

/// The access control of a node. Rules and keys can be replaced while it runs.
pub struct Access {
    /// Never changes: a lost rule file must not open a node.
    is_open: bool,
    jwt: Option<JwtOptions>,
    state: Mutex<Arc<State>>,
    /// Notified when `state` is replaced or a key fetch finishes.
    changed: Notify,
    key_refresh: KeyRefresh,
    /// Usage of each limit.
    pub accounts: Accounts,
}

/// Rules, keys and revocations, with the tokens that were verified under them.
struct State {
    version: u64,
    rules: Arc<Rules>,
    keys: Option<Arc<KeySet>>,
    revoked: Arc<Revoked>,
    verified: Mutex<LruCache<Digest, Verified>>,
}

impl State {
    fn new(version: u64, rules: Arc<Rules>, keys: Option<Arc<KeySet>>, revoked: Arc<Revoked>) -> Arc<Self> {
        Arc::new(Self {
            version,
            rules,
            keys,
            revoked,
            verified: Mutex::new(LruCache::unbounded()),
        })
    }

    fn verify(&self, options: &JwtOptions, token: &str, digest: Digest, now_ms: u64) -> Result<Arc<Grant>, Denied> {
        let cache = || self.verified.acquire();
        let cached = cache().get(&digest).cloned();
        if let Some(verified) = cached {
            verified.validity.check(now_ms)?;
            return Ok(verified.grant);
        }
        let verified = jwt::verify(token, options, self.keys.as_deref(), &self.rules, now_ms)?;
        let mut cache = cache();
        cache.put(digest, verified.clone());
        if cache.len() > VERIFIED_MAX {
            cache.pop_lru();
        }
        Ok(verified.grant)
    }
}

impl Default for Access {
    /// Everything is allowed.
    fn default() -> Self {
        Self {
            is_open: true,
            jwt: None,
            state: Mutex::new(State::new(0, Arc::default(), None, Arc::default())),
            changed: Notify::new(),
            key_refresh: KeyRefresh::default(),
            accounts: Accounts::default(),
        }
    }
}

impl Access {
    /// Nothing is allowed before [`Access::set_rules`] or [`Access::set_keys`]. JSON Web Tokens are accepted only with options.
    #[must_use]
    pub fn closed(jwt: Option<JwtOptions>) -> Self {
        Self {
            is_open: false,
            jwt,
            ..Self::default()
        }
    }

    /// The access control that the settings describe. The caller loads the rules and keys that they name.
    ///
    /// # Errors
    /// If `access.jwt_secret` is unusable.
    pub fn from_config(config: &config::Access) -> Result<Self, SecretError> {
        if !config.has_rules() {
            return Ok(Self::default());
        }
        JwtOptions::from_config(config).map(Self::closed)
    }

    /// Whether everything is allowed.
    #[must_use]
    pub fn is_open(&self) -> bool {
        self.is_open
    }

    /// Replaces the rules.
    pub fn set_rules(&self, rules: Rules) {
        let mut state = self.state.acquire();
        *state = State::new(
            state.version + 1,
            Arc::new(rules),
            state.keys.clone(),
            state.revoked.clone(),
        );
        drop(state);
        self.changed.notify_waiters();
    }

    /// The current rules.
    #[must_use]
    pub fn rules(&self) -> Arc<Rules> {
        self.state().rules.clone()
    }

    /// Identifies the content of the rule file, if there is one.
    #[must_use]
    pub fn rules_fingerprint(&self) -> Option<Digest> {
        self.state().rules.fingerprint
    }

    /// Rejects these static tokens from now on, whatever the rules say.
    pub fn revoke(&self, tokens: &Revoked) {
        let mut state = self.state.acquire();
        if tokens.is_subset(&state.revoked) {
            return;
        }
        let revoked = Arc::new(&*state.revoked | tokens);
        *state = State::new(state.version + 1, state.rules.clone(), state.keys.clone(), revoked);
        drop(state);
        self.changed.notify_waiters();
    }

    /// All tokens that were passed to [`Access::revoke`].
    #[must_use]
    pub fn revoked(&self) -> Arc<Revoked> {
        self.state().revoked.clone()
    }

    /// The sorted names of the revoked tokens that the rule file still has.
    #[must_use]
    pub fn revoked_names(&self) -> Vec<String> {
        let state = self.state();
        let revoked = state
            .rules
            .named()
            .filter(|(digest, ..)| state.revoked.contains(*digest));
        let mut names: Vec<String> = revoked.map(|(_, name, _)| name.to_owned()).collect();
        names.sort();
        names
    }

    /// The expiry and name of the static tokens that expire in this period and are not revoked, earliest first.
    #[must_use]
    pub fn expiring(&self, period_ms: Range<u64>) -> Vec<(u64, String)> {
        let state = self.state();
        let valid = state
            .rules
            .named()
            .filter(|(digest, ..)| !state.revoked.contains(*digest));
        let mut expiring: Vec<_> = valid
            .filter_map(|(_, name, grant)| {
                Some((grant.expires_ms.filter(|ms| period_ms.contains(ms))?, name.to_owned()))
            })
            .collect();
        expiring.sort();
        expiring
    }

    /// Replaces the public keys by those in a JWKS, a JWK, PEM text, or a JSON map from key id to certificate. A set without a
    /// usable key revokes them all.
    ///
    /// # Errors
    /// If the text is not a complete key set; the previous keys stay in effect. Also if the first set has only unusable keys, which
    /// revokes nothing and is a mistake in the configuration.
    pub fn set_keys(&self, text: &str) -> Result<(), KeySetError> {
        let keys = Arc::new(KeySet::parse(text)?);
        let mut state = self.state.acquire();
        if let (None, Some(error)) = (&state.keys, keys.unusable()) {
            return Err(error);
        }
        if state.keys.as_ref() != Some(&keys) {
            *state = State::new(
                state.version + 1,
                state.rules.clone(),
                Some(keys.clone()),
                state.revoked.clone(),
            );
            drop(state);
            if let Some(warning) = keys.warning() {
                tracing::warn!(event = "warning", "{warning}");
            }
            self.changed.notify_waiters();
        }
        Ok(())
    }

    /// Runs one fetch of the key set, applies it, and wakes the requests that wait for it. The caller limits the rate.
    ///
    /// # Errors
    /// If the fetch fails, or as [`Access::set_keys`]. The previous keys stay in effect.
    pub async fn refresh_keys<E: From<KeySetError>>(
        &self,
        fetch: impl Future<Output = Result<String, E>>,
    ) -> Result<(), E> {
        let number = self.key_refresh.start();
        let result = fetch.await.and_then(|text| Ok(self.set_keys(&text)?));
        self.key_refresh.finish(number, result.is_ok());
        self.changed.notify_waiters();
        result
    }

    /// Waits until a request needs a newer key set.
    pub async fn keys_wanted(&self) {
        self.key_refresh.wanted().await;
    }

    /// Whether public keys are configured, but none were loaded yet.
    #[must_use]
    pub fn awaits_keys(&self) -> bool {
        self.jwt.as_ref().is_some_and(|jwt| jwt.has_public_keys) && self.state().keys.is_none()
    }

    /// Increases whenever the rules, keys or revocations change.
    #[must_use]
    pub fn version(&self) -> u64 {
        self.state().version
    }

    /// Waits until [`Access::version`] differs from `version`.
    pub async fn changed(&self, version: u64) {
        loop {
            let changed = self.changed.notified();
            if self.version() != version {
                return;
            }
            changed.await;
        }
    }

    /// The permissions of a request with this token, under the current rules and keys.
    ///
    /// # Errors
    /// If the token is invalid, or missing while anonymous requests have no permissions.
    pub fn grant(&self, token: Option<&str>, now_ms: u64) -> Result<Arc<Grant>, Denied> {
        let state = self.state();
        let Some(token) = token else {
            return state.rules.anonymous.clone().ok_or(Denied::NoToken);
        };
        let digest = Digest::of(token);
        match (state.rules.tokens.get(&digest), &self.jwt) {
            (Some(_), _) if state.revoked.contains(&digest) => Err(Denied::Revoked),
            (Some(grant), _) if grant.expires_ms.is_some_and(|expires| expires <= now_ms) => Err(Denied::Expired),
            (Some(grant), _) => Ok(grant.clone()),
            (None, Some(options)) if token.split('.').count() == 3 => state.verify(options, token, digest, now_ms),
            (None, _) => Err(Denied::UnknownToken),
        }
    }

    /// Like [`Access::grant`], but waits for a key set refresh before it rejects a token whose key may be new.
    ///
    /// # Errors
    /// As [`Access::grant`]; [`Denied::KeysUnavailable`] if the key is unknown and the refresh fails.
    pub async fn authenticate(&self, token: Option<&str>, now_ms: u64) -> Result<Arc<Grant>, Denied> {
        let mut version = self.version();
        let mut denied = match self.grant(token, now_ms) {
            Err(denied) if denied.may_be_stale_keys() => denied,
            result => return result,
        };
        let Some(fetch) = self.key_refresh.request() else {
            return Err(denied);
        };
        let deadline = rt::Instant::now() + KEY_WAIT;
        let refreshed = loop {
            let changed = self.changed.notified();
            let outcome = self.key_refresh.outcome(fetch);
            if version != self.version() {
                version = self.version();
                denied = match self.grant(token, now_ms) {
                    Err(denied) if denied.may_be_stale_keys() => denied,
                    result => return result,
                };
            }
            if let Some(succeeded) = outcome {
                break succeeded;
            }
            let remaining = deadline.saturating_duration_since(rt::Instant::now());
            if rt::timeout(remaining, changed).await.is_err() {
                break false;
            }
        };
        match denied {
            Denied::Jwt(JwtError::UnknownKey) if !refreshed => Err(Denied::KeysUnavailable),
            denied => Err(denied),
        }
    }

    /// The `[policy]` table of the current rules.
    #[must_use]
    pub fn policy(&self) -> Policy {
        self.state().rules.policy
    }

    /// Settings and rules that are valid, but unsafe or probably mistakes.
    #[must_use]
    pub fn warnings(&self) -> Vec<String> {
        let state = self.state();
        let rules = &state.rules;
        let mut warnings = Vec::from_iter(self.jwt.as_ref().and_then(JwtOptions::warning));
        warnings.extend(state.keys.as_deref().and_then(KeySet::warning));
        warnings.extend(rules.warnings.iter().map(|warning| format!("access.rules: {warning}")));
        if self.jwt.is_none() && !rules.claim_rules.is_empty() {
            warnings.push(
                "access.rules: [[jwt.rule]] has no effect without access.jwt_keys or access.jwt_secret".to_owned(),
            );
        }
        warnings
    }

    /// The rate limits of an account, if it has any.
    pub fn limits_of(&self, account: &Account) -> Option<Limits> {
        self.all_limits_of(account).filter(Limits::limits_use)
    }

    fn all_limits_of(&self, account: &Account) -> Option<Limits> {
        let rules = &self.state().rules;
        match account {
            Account::Subject(_) => Some(rules.subjects),
            _ => rules.limits.get(account).map(|(limits, _)| *limits),
        }
    }

    /// The quotas of a write, sorted and distinct. A write that only the anonymous permissions allow counts as anonymous.
    pub fn write_quotas(&self, grant: &Grant, right: Right, stream: &StreamName) -> Vec<Quota> {
        let writer = grant.responsible(right, Target::stream(stream));
        self.quotas(Some(&writer.account), || writer.writable(), stream.bucket())
    }

    /// Whose quotas the wake events of a subscription count against, if this credential creates it.
    #[must_use]
    pub fn owner(grant: &Grant, wake_stream: &StreamName) -> Option<Owner> {
        let writer = grant.responsible(Right::Append, Target::stream(wake_stream));
        let stored = |scope: Scope| (scope.bucket, scope.prefix, scope.exact);
        match &writer.account {
            Account::Token(name) => Some(Owner::Token(name.clone())),
            Account::Subject(_) => Some(Owner::Scopes(writer.writable()?.into_iter().map(stored).collect())),
            Account::Anonymous | Account::Bucket(_) => Some(Owner::Anonymous),
        }
    }

    /// The quotas of a wake event, sorted and distinct.
    pub fn wake_quotas(&self, owner: Option<&Owner>, wake_stream: &StreamName) -> Vec<Quota> {
        let (account, scopes) = match owner {
            None => (None, &[][..]),
            Some(Owner::Anonymous) => (Some(Account::Anonymous), &[][..]),
            Some(Owner::Token(name)) => (Some(Account::Token(name.clone())), &[][..]),
            Some(Owner::Scopes(scopes)) => (Some(Account::Subject(String::new())), &scopes[..]),
        };
        let scope = |(bucket, prefix, exact)| Scope { bucket, prefix, exact };
        self.quotas(
            account.as_ref(),
            || Some(scopes.iter().cloned().map(scope).collect()),
            wake_stream.bucket(),
        )
    }

    /// The quota that a subscription and its links count against, if there is one.
    pub fn subscription_quota(&self, grant: &Grant, id: &str) -> Option<SubscriptionQuota> {
        let creator = grant.responsible(Right::Subscribe, Target::subscription(id));
        let Limits {
            subscriptions, links, ..
        } = self.all_limits_of(&creator.account)?;
        subscriptions.or(links).map(|_| SubscriptionQuota {
            scopes: creator.subscriptions(),
            subscriptions,
            links,
        })
    }

    /// The quotas of an account and of a bucket, sorted and distinct. `writable` gives the scopes of a JSON Web Token.
    fn quotas(&self, account: Option<&Account>, writable: impl Fn() -> Option<Vec<Scope>>, bucket: &str) -> Vec<Quota> {
        let rules = &self.state().rules;
        let quota_of = |account: &Account| match account {
            Account::Subject(_) => Quota::of(&rules.subjects, &writable),
            _ => {
                let (limits, scopes) = rules.limits.get(account)?;
                Quota::of(limits, || Some(scopes.clone()))
            }
        };
        let bucket = Account::Bucket(bucket.to_owned());
        let mut quotas: Vec<_> = account.into_iter().chain([&bucket]).filter_map(quota_of).collect();
        quotas.sort();
        quotas.dedup();
        quotas
    }

    fn state(&self) -> Arc<State> {
        self.state.acquire().clone()
    }
}
