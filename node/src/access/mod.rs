//! Access: who may do what, and how much of it.
//!
//! | file | holds |
//! |---|---|
//! | `grant`, `scope` | rights; the streams that they are limited to |
//! | `rules` | the file with tokens and limits |
//! | `token`, `jwt` | tokens that are made here; those of other issuers |
//! | `limits`, `quota` | how much is used, over all nodes; how much may be stored |
//!
//! Nothing here reads files or knows HTTP. Without any rules everything is allowed.

mod grant;
mod jwt;
mod limits;
mod quota;
mod rules;
mod scope;
mod token;

use std::sync::{Arc, PoisonError};

use net::rt::Mutex;
use tokio::sync::Notify;

pub use grant::{Grant, Right};
pub use jwt::{JwtError, JwtOptions};
pub use limits::{Account, Accounts, LimitReached, Limits, Usage};
pub(crate) use quota::Quota;
pub use rules::{NewToken, Rules};
pub use scope::{Scope, Target};
pub use token::{Digest, SECRET_BYTES, token_of};

/// Why a request has no rights.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Denied {
    /// It has no token.
    #[error("this needs a token: send it as Authorization: Bearer TOKEN")]
    NoToken,
    /// No rule has this token.
    #[error("this token is not known here")]
    UnknownToken,
    /// The token was valid once.
    #[error("the token has expired: get a new one")]
    Expired,
    /// The JSON Web Token is not valid.
    #[error(transparent)]
    Jwt(#[from] JwtError),
}

/// Who may do what. Can be changed while a node runs.
pub struct Access {
    /// Whether there are rules at all. That never changes: a rule that was lost must not open a node.
    is_open: bool,
    rules: Mutex<Arc<Rules>>,
    jwt: Mutex<Option<Arc<jwt::JwtVerifier>>>,
    jwt_options: Option<JwtOptions>,
    /// Notified when a token names a key that is not known.
    keys_wanted: Notify,
    /// What was used of each limit.
    pub(crate) accounts: Accounts,
}

impl Default for Access {
    /// Everything is allowed.
    fn default() -> Self {
        Self {
            is_open: true,
            rules: Mutex::default(),
            jwt: Mutex::default(),
            jwt_options: None,
            keys_wanted: Notify::new(),
            accounts: Accounts::default(),
        }
    }
}

impl Access {
    /// Nothing is allowed before [`Access::set_rules`] or [`Access::set_keys`]. JSON Web Tokens are taken only with options.
    #[must_use]
    pub fn closed(jwt_options: Option<JwtOptions>) -> Self {
        Self {
            is_open: false,
            jwt_options,
            ..Self::default()
        }
    }

    /// Whether everything is allowed.
    #[must_use]
    pub fn is_open(&self) -> bool {
        self.is_open
    }

    /// Replaces the rules.
    pub fn set_rules(&self, rules: Rules) {
        *self.rules.lock().unwrap_or_else(PoisonError::into_inner) = Arc::new(rules);
    }

    /// Replaces the public keys for JSON Web Tokens by those of a JWKS.
    ///
    /// # Errors
    /// If it holds none. The former ones stay.
    pub fn set_keys(&self, jwks: &str) -> Result<(), String> {
        let options = self.jwt_options.clone().unwrap_or_default();
        let verifier = jwt::JwtVerifier::new(options, jwks)?;
        *self.jwt.lock().unwrap_or_else(PoisonError::into_inner) = Some(Arc::new(verifier));
        Ok(())
    }

    /// Waits until a token names a key that is not known.
    pub async fn keys_wanted(&self) {
        self.keys_wanted.notified().await;
    }

    /// What a request with this token may do.
    ///
    /// # Errors
    /// If it has no rights at all.
    pub(crate) fn grant(&self, token: Option<&str>, now_ms: u64) -> Result<Arc<Grant>, Denied> {
        let rules = self.rules();
        let Some(token) = token else {
            return rules.anonymous.clone().ok_or(Denied::NoToken);
        };
        if let Some(grant) = rules.tokens.get(&Digest::of(token)) {
            let has_expired = grant.expires_ms.is_some_and(|expires| expires <= now_ms);
            return if has_expired {
                Err(Denied::Expired)
            } else {
                Ok(grant.clone())
            };
        }
        let is_jwt = self.jwt_options.is_some() && token.split('.').count() == 3;
        let verifier = self.jwt.lock().unwrap_or_else(PoisonError::into_inner).clone();
        match verifier {
            Some(verifier) if is_jwt => verifier.verify(token, now_ms).map_err(|error| {
                if error == JwtError::UnknownKey {
                    self.keys_wanted.notify_one();
                }
                error.into()
            }),
            None if is_jwt => Err(JwtError::UnknownKey.into()),
            _ => Err(Denied::UnknownToken),
        }
    }

    /// The limits on the use by an account, if it has any.
    pub(crate) fn limits_of(&self, account: &Account) -> Option<Limits> {
        let rules = self.rules();
        let limits = match account {
            Account::Subject(_) => Some(rules.subjects),
            _ => rules.limits.get(account).map(|(limits, _)| *limits),
        };
        limits.filter(Limits::limits_use)
    }

    /// The quotas of a token and of a bucket: sorted, and each once.
    pub(crate) fn quotas(&self, grant: &Grant, bucket: &str) -> Vec<Quota> {
        let rules = self.rules();
        let quota_of = |account: &Account| match account {
            Account::Subject(_) => Quota::of(&rules.subjects, || grant.writable()),
            _ => {
                let (limits, scopes) = rules.limits.get(account)?;
                Quota::of(limits, || Some(scopes.clone()))
            }
        };
        let accounts = [&grant.account, &Account::Bucket(bucket.to_owned())];
        let mut quotas: Vec<_> = accounts.into_iter().filter_map(quota_of).collect();
        quotas.sort();
        quotas.dedup();
        quotas
    }

    fn rules(&self) -> Arc<Rules> {
        self.rules.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}
