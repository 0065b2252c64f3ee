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

/// The rules of the other clients of a cluster, followed by `more`.
pub(super) fn with_clients(config: &Config, more: &str) -> String {
    let (usual, present) = (access::rules(), config.access.rules.as_deref().unwrap_or_default());
    let mut others: toml::Table = present.parse().expect("the rules are TOML");
    // Other actors add only tokens.
    others.retain(|key, _| key == "token");
    if let Some(toml::Value::Array(tokens)) = others.get_mut("token") {
        tokens.retain(|token| !usual.contains(&format!("name = {}", token["name"])));
    }
    others.retain(|_, tokens| tokens.as_array().is_some_and(|tokens| !tokens.is_empty()));
    format!("{usual}{others}{more}")
}

/// The table that gives these permissions to all requests.
pub(super) fn anonymous(rights: &[Right], scopes: &[impl std::fmt::Debug]) -> String {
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

/// Adds the rules that the tenants expect.
pub(crate) fn configure(config: &mut Config) {
    // A file has only one `[policy]` table.
    let close = access::close_requires(config);
    config.access.rules = Some(with_clients(config, RULES));
    access::restrict_closes(config, close);
}

/// Whether nodes have these settings.
pub(crate) fn are_configured(config: &Config) -> bool {
    config.access.rules.iter().any(|rules| rules.contains("users/{sub}/"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::revocations;

    #[test]
    fn the_rules_of_all_actors_compose_in_any_order() {
        let steps: [fn(&mut Config); 3] = [configure, revocations::configure, |config| {
            access::restrict_closes(config, Right::Delete)
        }];
        for order in [[0, 1, 2], [0, 2, 1], [1, 0, 2], [1, 2, 0], [2, 0, 1], [2, 1, 0]] {
            let mut config = Config::default();
            for step in order {
                steps[step](&mut config);
            }
            assert!(are_configured(&config), "{order:?}");
            assert!(revocations::are_configured(&config), "{order:?}");
            assert_eq!(access::close_requires(&config), Right::Delete, "{order:?}");
            node::access::Rules::parse(&config.access.rules.unwrap()).unwrap();
        }
    }
}
