//! The arguments of `holdfast token sign`, and the claims that they mean.

use std::path::PathBuf;

use clap::{ArgGroup, Args};
use node::access::scope_hint;
use serde_json::{Map, Value};

use crate::units::{self, Expiry};

#[derive(Args)]
#[command(group(ArgGroup::new("signer").required(true).args(["secret_file", "key"])))]
pub(crate) struct SignArgs {
    /// Sign with the HMAC secret in this file (HS256).
    #[arg(long, value_name = "FILE")]
    pub(super) secret_file: Option<PathBuf>,
    /// Sign with this PEM private key (RS256, ES256, ES384 or EdDSA, depending on its type).
    #[arg(long, value_name = "FILE")]
    pub(super) key: Option<PathBuf>,
    /// Key id (the `kid` header).
    #[arg(long, value_name = "ID")]
    pub(super) key_id: Option<String>,
    /// Subject (the `sub` claim).
    #[arg(long, value_name = "USER")]
    subject: Option<String>,
    /// Permissions (the `scope` claim), such as "read:chat append:=chat/room-1". Can be repeated.
    #[arg(long, value_name = "PERMISSIONS")]
    scope: Vec<String>,
    /// Issuer (the `iss` claim), as in access.jwt_issuer.
    #[arg(long)]
    issuer: String,
    /// Audience (the `aud` claim), as in access.jwt_audience.
    #[arg(long)]
    audience: String,
    /// Validity period (seconds, or 15m, 1h, 7d), or its end (2026-07-01T12:00:00Z).
    #[arg(long, value_name = "DURATION|TIME", default_value = "1h", value_parser = units::expiry)]
    pub(super) expires: Expiry,
    /// An additional claim with a string value. Can be repeated.
    #[arg(long, value_name = "NAME=TEXT", value_parser = string_claim)]
    claim: Vec<(String, String)>,
    /// Additional claims as a JSON object. They override all others.
    #[arg(long, value_name = "JSON", value_parser = json_claims)]
    claims: Option<Map<String, Value>>,
}

fn string_claim(text: &str) -> Result<(String, String), &'static str> {
    let (name, value) = text.split_once('=').ok_or("expected NAME=TEXT, such as role=admin")?;
    Ok((name.to_owned(), value.to_owned()))
}

fn json_claims(text: &str) -> Result<Map<String, Value>, &'static str> {
    serde_json::from_str(text).map_err(|_| r#"expected a JSON object, such as '{"role":"admin"}'"#)
}

impl SignArgs {
    pub(super) fn claims(&self, now_seconds: u64) -> Value {
        let scope = (!self.scope.is_empty()).then(|| self.scope.join(" "));
        let texts = [
            ("iss", Some(&self.issuer)),
            ("aud", Some(&self.audience)),
            ("sub", self.subject.as_ref()),
            ("scope", scope.as_ref()),
        ];
        let mut claims = Map::new();
        for (name, text) in texts {
            claims.extend(text.map(|text| (name.to_owned(), text.as_str().into())));
        }
        claims.insert("iat".to_owned(), now_seconds.into());
        claims.insert("exp".to_owned(), (self.expires.ms(now_seconds * 1000) / 1000).into());
        claims.extend(
            self.claim
                .iter()
                .map(|(name, text)| (name.clone(), text.as_str().into())),
        );
        claims.extend(self.claims.clone().unwrap_or_default());
        claims.into()
    }

    /// Scopes that probably do not mean what was intended.
    pub(super) fn warnings(&self) -> Vec<String> {
        let words = self.scope.iter().flat_map(|scope| scope.split_whitespace());
        words.filter_map(|word| scope_hint(word, "")).collect()
    }
}
