//! The access rules and tokens of the tenants.

use node::config::{Config, OnSnapshot};
use sim::cluster::access;

/// `{"sub":"ann","exp":4102444800}`, signed with [`access::JWT_SECRET`].
pub(super) const ANN: &str = "eyJhbGciOiJIUzI1NiJ9.eyJzdWIiOiJhbm4iLCJleHAiOjQxMDI0NDQ4MDB9.\
    Sf4bNIp9UHyqGE43fOQ312FlruIxSuVU-_s_Uckh5Vk";

/// The same with the subject `ann/log`, which must not reach below `users/ann/`.
pub(super) const WITH_SLASH: &str = "eyJhbGciOiJIUzI1NiJ9.eyJzdWIiOiJhbm4vbG9nIiwiZXhwIjo0MTAyNDQ0ODAwfQ.\
    PlL-1yK3IgVHaH49fgIDjaDAe8ha86bfQhlQ5LG_hrI";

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

/// Applies the settings that the tenants expect.
pub(crate) fn configure(config: &mut Config) {
    config.access.rules = Some(text());
    config.http.on_snapshot = OnSnapshot::Trim;
}

/// Whether nodes have these settings.
pub(crate) fn are_configured(config: &Config) -> bool {
    config.access.rules.as_ref().is_some_and(|rules| rules.ends_with(RULES))
}
