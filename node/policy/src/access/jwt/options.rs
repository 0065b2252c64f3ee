//! The `access.jwt_*` settings.

use std::time::Duration;

use super::{error::SecretError, key::Secret};
use crate::{access::claims::SCOPE_CLAIMS, config};

/// How tokens are verified, and where their permissions are.
#[derive(Debug, Clone)]
pub struct JwtOptions {
    /// Required value of the claim `iss`.
    pub issuer: Option<String>,
    /// Required value of the audience claim, or of one of its elements.
    pub audience: Option<String>,
    /// The claim that holds the audience.
    pub audience_claim: String,
    /// Tolerated clock skew between the issuer and the node.
    pub leeway: Duration,
    /// The claims that hold permissions, in order of precedence.
    pub scope_claims: Vec<String>,
    /// Scopes without this prefix are ignored.
    pub scope_prefix: String,
    /// Verifies HMAC signatures.
    pub secret: Option<Secret>,
    /// Verifies them as well, during a rotation.
    pub previous_secret: Option<Secret>,
    /// Whether a key set is configured.
    pub has_public_keys: bool,
}

impl Default for JwtOptions {
    fn default() -> Self {
        Self {
            issuer: None,
            audience: None,
            audience_claim: "aud".to_owned(),
            leeway: Duration::ZERO,
            scope_claims: SCOPE_CLAIMS.map(str::to_owned).into(),
            scope_prefix: String::new(),
            secret: None,
            previous_secret: None,
            has_public_keys: true,
        }
    }
}

impl JwtOptions {
    /// `None` if the settings have neither keys nor a secret.
    pub(in crate::access) fn from_config(config: &config::Access) -> Result<Option<Self>, SecretError> {
        let secret = config.jwt_secret.as_deref().map(Secret::new).transpose()?;
        if secret.is_none() && config.jwt_keys.is_none() {
            return Ok(None);
        }
        Ok(Some(Self {
            issuer: config.jwt_issuer.clone(),
            audience: config.jwt_audience.clone(),
            audience_claim: config.jwt_audience_claim.clone(),
            leeway: config.jwt_leeway,
            scope_claims: config.jwt_scope_claims.clone(),
            scope_prefix: config.jwt_scope_prefix.clone().unwrap_or_default(),
            secret,
            previous_secret: config.jwt_previous_secret.as_deref().map(Secret::new).transpose()?,
            has_public_keys: config.jwt_keys.is_some(),
        }))
    }

    pub(in crate::access) fn warning(&self) -> Option<String> {
        let text =
            "access.jwt_previous_secret is still accepted: remove it when the tokens that it signed have expired";
        self.previous_secret.as_ref().map(|_| text.to_owned())
    }
}
