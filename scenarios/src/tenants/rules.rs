//! The access rules and tokens of the tenants.

use node::access::{Right, Secret, SigningKey};
use node::config::Config;
use sim::cluster::access;

/// `{"sub":"ann","exp":4102444800}`, signed with [`access::JWT_SECRET`].
pub(super) const ANN: &str = "eyJhbGciOiJIUzI1NiJ9.eyJzdWIiOiJhbm4iLCJleHAiOjQxMDI0NDQ4MDB9.\
    Sf4bNIp9UHyqGE43fOQ312FlruIxSuVU-_s_Uckh5Vk";

/// The same with the subject `ann/log`, which must not reach below `users/ann/`.
pub(super) const WITH_SLASH: &str = "eyJhbGciOiJIUzI1NiJ9.eyJzdWIiOiJhbm4vbG9nIiwiZXhwIjo0MTAyNDQ0ODAwfQ.\
    PlL-1yK3IgVHaH49fgIDjaDAe8ha86bfQhlQ5LG_hrI";

/// The claims of [`ANN`] with the signature of [`WITH_SLASH`].
pub(super) const FORGED: &str = "eyJhbGciOiJIUzI1NiJ9.eyJzdWIiOiJhbm4iLCJleHAiOjQxMDI0NDQ4MDB9.\
    PlL-1yK3IgVHaH49fgIDjaDAe8ha86bfQhlQ5LG_hrI";

/// The claims of [`ANN`] with the algorithm `none`.
pub(super) const UNSIGNED: &str = "eyJhbGciOiJub25lIn0.eyJzdWIiOiJhbm4iLCJleHAiOjQxMDI0NDQ4MDB9.";

/// An `Authorization` header that nodes ignore. It keeps the transport from adding the token of all clients.
pub(super) const NO_TOKEN: &str = "Basic cHJveHk6";

const RULES: &str = r#"
[policy]
cross_bucket_fork_requires = "delete"
snapshot_trim_requires = "delete"

[anonymous]
on = ["public"]
rights = ["read"]

[[jwt.rule]]
when = "authenticated"
on = ["users/{sub}/", "=inbox/{sub}"]
rights = ["read", "append", "create"]

[[bucket]]
name = "metered"
stored = "100B"

[[bucket]]
name = "ring"
stored = "100B"
"#;

/// The rule file: that of all simulated clients, and that of the tenants.
pub(super) fn text() -> String {
    access::rules() + RULES
}

/// A rule file with other rules than those of the tenants.
pub(super) fn with_clients(more: &str) -> String {
    access::rules() + more
}

/// The table that gives these permissions to all requests.
pub(super) fn anonymous(rights: &[Right], scopes: &[&str]) -> String {
    let rights: Vec<&str> = rights.iter().map(|right| right.name()).collect();
    format!("[anonymous]\non = {scopes:?}\nrights = {rights:?}\n")
}

/// A JWT with these scopes.
pub(super) fn jwt(subject: &str, scope: &str, is_expired: bool) -> String {
    let expires: u64 = if is_expired { 1 } else { 4_102_444_800 };
    let claims = serde_json::json!({ "sub": subject, "scope": scope, "exp": expires });
    let key = SigningKey::from_secret(&Secret::new(access::JWT_SECRET).expect("a valid secret"));
    key.sign(None, &claims).expect("HMAC needs no random numbers")
}

/// Applies the settings that the tenants expect.
pub(crate) fn configure(config: &mut Config) {
    config.access.rules = Some(text());
}

/// Whether nodes have these settings.
pub(crate) fn are_configured(config: &Config) -> bool {
    config.access.rules.as_ref().is_some_and(|rules| rules.ends_with(RULES))
}
