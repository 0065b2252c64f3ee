//! `permissions-enforced`: random credentials, policies and requests on every route, compared with a model of
//! `docs/operations/security.md`.
//!
//! Authorization precedes every lookup, so the model needs no state: a permitted request gets any response but 401 and 403.

use http::StatusCode;
use net::rng::RngStream;
use node::access::Right;
use node::config::OnSnapshot;
use rand::RngExt;
use rand::seq::IndexedRandom;

use super::routes::{Call, Need};
use super::rules::{self, NO_TOKEN};
use super::{CheckResult, Tenants, body_for, describe, request, violated};
use crate::actor::token_rule;

const TOKEN: &str = "of-a-tenant";

/// How many requests are sent with each rule file.
const REQUESTS: usize = 24;

/// Scopes that overlap in every way, in the bucket `shared` and in one whose name begins with that.
const SCOPES: [&str; 8] = [
    "shared",
    "shared/a",
    "shared/a/",
    "shared/a*",
    "=shared/a",
    "=shared/ab",
    "=shared/a/x",
    "shared2",
];

const ON_STREAMS: [Right; 4] = [Right::Read, Right::Append, Right::Create, Right::Delete];

/// A right on a scope, or on everything.
type Permission = (Right, Option<&'static str>);

/// The rights that side effects require.
#[derive(Clone, Copy, Debug)]
pub(super) struct Policy {
    pub(super) fork: Right,
    pub(super) cross_bucket_fork: Right,
    /// To publish a snapshot, beside `append`.
    pub(super) publish: Right,
    /// To close a stream, beside the right of the request.
    pub(super) close: Option<Right>,
}

/// A token, and its permissions; `None` if it is invalid.
#[derive(Debug)]
struct Credential {
    token: String,
    permissions: Option<Vec<Permission>>,
}

/// Where a request has its token.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Carrier {
    Header,
    Query,
    Cookie,
    Nowhere,
}

/// A rule file, and what it means.
struct Setup {
    text: String,
    policy: Policy,
    anonymous: Vec<Permission>,
    credentials: [Credential; 3],
}

fn covers(scope: &str, need: &Need) -> bool {
    match (need, scope.strip_prefix('=')) {
        (Need::Anything, _) => true,
        (Need::Stream(path), Some(exact)) => path == exact,
        (Need::Prefix(_), Some(_)) => false,
        (Need::Stream(path), None) if path == scope => true,
        (Need::Stream(path) | Need::Prefix(path), None) => match scope.strip_suffix('*') {
            Some(start) => path.starts_with(start),
            None if scope.contains('/') => path.starts_with(&format!("{}/", scope.trim_end_matches('/'))),
            None => path.split('/').next() == Some(scope),
        },
    }
}

fn allows(permissions: &[Permission], right: Right, need: &Need) -> bool {
    permissions.iter().any(|(given, scope)| {
        let includes = *given == right || (*given, right) == (Right::Operate, Right::Metrics);
        includes && scope.is_none_or(|scope| covers(scope, need))
    })
}

/// The permissions of a request, or `None` if its token is invalid; and whether the node takes notice of its token.
fn effective(
    anonymous: &[Permission],
    credential: &Credential,
    carrier: Carrier,
    call: &Call,
) -> (Option<Vec<Permission>>, bool) {
    let has_token = match carrier {
        Carrier::Header => true,
        Carrier::Cookie => call.is_read(),
        Carrier::Query if call.describes_token() => false,
        Carrier::Query => call.is_read() && call.needs.iter().all(|(right, _)| *right == Right::Read),
        Carrier::Nowhere => false,
    };
    let own = if has_token {
        credential.permissions.clone()
    } else {
        Some(Vec::new())
    };
    (own.map(|own| [&own, anonymous].concat()), has_token)
}

/// The status of the rejection that a request must get, if any.
fn rejection(permissions: Option<&[Permission]>, has_token: bool, call: &Call) -> Option<StatusCode> {
    let is_met = |(right, need): &(Right, Need)| permissions.is_some_and(|given| allows(given, *right, need));
    let is_authenticated = permissions.is_some_and(|given| has_token || !given.is_empty());
    if call.needs.iter().all(is_met) && (is_authenticated || !call.describes_token()) {
        return None;
    }
    Some(match permissions.is_some() && has_token && !call.is_producer_append() {
        true => StatusCode::FORBIDDEN,
        false => StatusCode::UNAUTHORIZED,
    })
}

/// Each of some rights on each of these scopes, or on everything if there are none.
fn product(rights: &[Right], scopes: &[&'static str]) -> Vec<Permission> {
    let on = |right: &Right| match ON_STREAMS.contains(right) && !scopes.is_empty() {
        true => scopes.iter().map(|scope| (*right, Some(*scope))).collect(),
        false => vec![(*right, None)],
    };
    rights.iter().flat_map(on).collect()
}

/// A random subset that is not empty.
fn some_of<T: Copy>(rng: &mut RngStream, all: &[T], chance: f64) -> Vec<T> {
    let first = rng.random_range(0..all.len());
    let chosen = (0..all.len()).filter(|at| *at == first || rng.random_bool(chance));
    chosen.map(|at| all[at]).collect()
}

impl Setup {
    fn sample(rng: &mut RngStream, snapshots_trim: bool) -> Self {
        let [fork, cross_bucket_fork] = [(); 2].map(|()| ON_STREAMS[rng.random_range(0..ON_STREAMS.len())]);
        let trim = if rng.random() { Right::Append } else { Right::Delete };
        let mut text = format!(
            "[policy]\nfork_requires = {:?}\ncross_bucket_fork_requires = {:?}\nsnapshot_trim_requires = {:?}\n",
            fork.name(),
            cross_bucket_fork.name(),
            trim.name()
        );
        let close = [Right::Append, Right::Create, Right::Delete][rng.random_range(0..3)];
        text += &format!("close_requires = {:?}\n", close.name());
        let mut anonymous = Vec::new();
        if rng.random() {
            let (rights, scopes) = (some_of(rng, &ON_STREAMS, 0.2), some_of(rng, &SCOPES, 0.1));
            text += &rules::anonymous(&rights, &scopes);
            anonymous = product(&rights, &scopes);
        }
        // No route of the tenants needs `subscribe`.
        let all_rights = Right::ALL.into_iter().map(|(right, _)| right);
        let all_rights: Vec<Right> = all_rights.filter(|right| *right != Right::Subscribe).collect();
        let rights = some_of(rng, &all_rights, 0.4);
        let scopes = match rng.random_bool(0.15) {
            true => Vec::new(),
            false => some_of(rng, &SCOPES, 0.25),
        };
        let on: Vec<String> = scopes.iter().copied().map(str::to_owned).collect();
        text += &token_rule(TOKEN, TOKEN, &rights, &on, None);
        text += &token_rule("expired", "expired", &rights, &on, Some(1000));
        // A JWT has different rights on different scopes.
        let mut claimed = Vec::new();
        for right in some_of(rng, &all_rights, 0.5) {
            claimed.extend(product(&[right], &some_of(rng, &SCOPES, 0.2)));
        }
        let spell = |(right, scope): &Permission| match scope {
            Some(scope) => format!("{}:{scope}", right.name()),
            None => right.name().to_owned(),
        };
        let claim: Vec<String> = claimed.iter().map(spell).collect();
        let jwt = |is_expired| rules::jwt("tenant", &claim.join(" "), is_expired);
        let invalid = match rng.random_range(0..3) {
            0 => jwt(true),
            1 => "expired".to_owned(),
            _ => "unknown".to_owned(),
        };
        let credentials = [
            (TOKEN.to_owned(), Some(product(&rights, &scopes))),
            (jwt(false), Some(claimed)),
            (invalid, None),
        ];
        Self {
            text,
            policy: Policy {
                fork,
                cross_bucket_fork,
                close: (close != Right::Append).then_some(close),
                publish: if snapshots_trim { trim } else { Right::Append },
            },
            anonymous,
            credentials: credentials.map(|(token, permissions)| Credential { token, permissions }),
        }
    }
}

impl Tenants {
    pub(super) async fn check_random_permissions(&mut self) -> CheckResult {
        let snapshots_trim = self.cluster.shape().config.http.on_snapshot == OnSnapshot::Trim;
        let setup = Setup::sample(&mut self.rng, snapshots_trim);
        let installed = self.install_rules(&setup.text)?;
        for _ in 0..REQUESTS {
            let checked = self.check_call(&setup).await;
            self.unless_restarted(&installed, checked)?;
        }
        Ok(())
    }

    async fn check_call(&mut self, setup: &Setup) -> CheckResult {
        let rng = &mut self.rng;
        let call = Call::sample(rng, setup.policy);
        let credential = &setup.credentials[[0, 0, 0, 1, 1, 1, 2][rng.random_range(0..7)]];
        let carrier = match rng.random_bool(0.7) {
            true => Carrier::Header,
            false => *[Carrier::Query, Carrier::Cookie, Carrier::Nowhere]
                .choose(rng)
                .expect("not empty"),
        };
        let (permissions, has_token) = effective(&setup.anonymous, credential, carrier, &call);
        let expected = rejection(permissions.as_deref(), has_token, &call);
        if expected.is_none() && call.is_disruptive {
            return Ok(());
        }
        let (token, mut line) = (&credential.token, call.line.clone());
        let cookie = format!("holdfast_token={token}");
        let mut headers: Vec<(&str, &str)> = call.headers.iter().map(|(name, value)| (*name, &**value)).collect();
        let separator = if line.contains('?') { '&' } else { '?' };
        match carrier {
            Carrier::Query => line += &format!("{separator}access_token={token}"),
            Carrier::Cookie => headers.push(("cookie", &cookie)),
            Carrier::Header | Carrier::Nowhere => {}
        }
        let in_header = if carrier == Carrier::Header { token } else { NO_TOKEN };
        let sent = request(in_header, &line, &headers, body_for(&line));
        let response = match call.is_endless {
            true => self.call_for_head(sent).await?,
            false => self.call(sent).await?,
        };
        let found = describe(&response);
        let rejected = Some(response.status()).filter(|status| matches!(status.as_u16(), 401 | 403));
        let shows_unreadable = |bucket: &&str| {
            let is_in = |scope: &str| scope.trim_start_matches('=').split('/').next() == Some(*bucket);
            let mut given = permissions.iter().flatten();
            found.contains(&format!("\"{bucket}\""))
                && !given.any(|(right, scope)| *right == Right::Read && scope.is_none_or(is_in))
        };
        let lists_buckets = call.line == "GET /cluster/buckets" && response.status().is_success();
        let mut buckets = ["shared", "shared2", "inbox"].iter();
        let problem = match (buckets.find(|it| lists_buckets && shows_unreadable(it)), expected) {
            (Some(bucket), _) => format!("expected a list without the bucket {bucket}"),
            _ if rejected == expected => return Ok(()),
            (None, Some(status)) => format!("expected {status}"),
            (None, None) => "expected no rejection".to_owned(),
        };
        violated(format!(
            "{} {:?} with the token in {carrier:?}, the permissions {permissions:?} and {:?}: {problem}, got {found}",
            call.line, call.headers, setup.policy
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_scope_covers_what_the_documentation_says() {
        let stream = |path: &str| Need::Stream(path.to_owned());
        let prefix = |path: &str| Need::Prefix(path.to_owned());
        for (scope, need, expected) in [
            ("inbox/ann", stream("inbox/anna"), false),
            ("inbox/ann", stream("inbox/ann/1"), true),
            ("inbox/ann*", stream("inbox/anna"), true),
            ("inbox/ann/", stream("inbox/anna"), false),
            ("=inbox/ann", stream("inbox/ann"), true),
            ("=inbox/ann", stream("inbox/anna"), false),
            ("=inbox/ann", prefix("inbox/ann"), false),
            ("inbox/ann", prefix("inbox/"), false),
            ("inbox", prefix("inbox/"), true),
            ("inbox", stream("inbox2/ann"), false),
        ] {
            assert_eq!(covers(scope, &need), expected, "{scope} {need:?}");
        }
    }
}
