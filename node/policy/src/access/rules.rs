//! The rule file (`access.rules`): tokens, rules over JWT claims, policy and limits.
//!
//! ```toml
//! [[token]]
//! name = "reader"
//! sha256 = "9f86d081884c7d659a2feaa0c55ad015a3bf4f1b2b0b822cd15d6c15b0f00a08"
//! on = ["chat"]
//! rights = ["read"]
//!
//! [[bucket]]
//! name = "chat"
//! streams = 1000
//! ```
//!
//! A truncated entry must permit no more than the whole one. So `on` and `when` are required, and `rights` is written last.

use std::{collections::BTreeMap, sync::Arc};

use node_model::stream::StreamName;
use node_model::timestamp;
use serde::Deserialize;
use toml::Value;

use super::{
    claim_rule::{self, ALL, ClaimRule, scope_texts},
    grant::{Grant, Right},
    limits::{Account, Limits},
    policy::{self, Policy},
    rules_error::{EntryError, RulesError},
    scope::{Misspelling, Scope, ScopeError, Target, partial_segment_hint},
    token::{Digest, Revoked},
};
use crate::config::{parse_size, parse_timestamp};

/// The rules of a file.
#[derive(Debug, Clone, Default)]
pub struct Rules {
    /// The grant of each token, by the digest of its text.
    pub(super) tokens: BTreeMap<Digest, Arc<Grant>>,
    /// What requests without a token may do.
    pub(super) anonymous: Option<Arc<Grant>>,
    /// The limits of each account, and the streams that count for it.
    pub(super) limits: BTreeMap<Account, (Limits, Vec<Scope>)>,
    /// The limits of each subject of JSON Web Tokens.
    pub(super) subjects: Limits,
    /// Permissions of JSON Web Tokens that follow from their claims.
    pub(super) claim_rules: Vec<ClaimRule>,
    pub(super) policy: Policy,
    /// Entries that are valid, but probably mistakes.
    pub(super) warnings: Vec<String>,
    /// The digest of the file, without its comments and formatting.
    pub(super) fingerprint: Option<Digest>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct File {
    #[serde(default)]
    token: Vec<Token>,
    #[serde(default)]
    bucket: Vec<Bucket>,
    anonymous: Option<Anonymous>,
    jwt: Option<Jwt>,
    #[serde(default)]
    policy: policy::Table,
}

/// Defines a table of the file that has the keys of limits besides its own. `serde(flatten)` would let misspelled keys pass.
macro_rules! table_with_limits {
    ($name:ident { $($field:ident: $type:ty),* }) => {
        #[derive(Deserialize)]
        #[serde(deny_unknown_fields)]
        struct $name {
            $($field: $type,)*
            requests_per_second: Option<u64>,
            bytes_per_second: Option<String>,
            readers: Option<u64>,
            streams: Option<u64>,
            stored: Option<String>,
            subscriptions: Option<u64>,
            links: Option<u64>,
        }

        impl $name {
            fn limits(&self) -> Result<Limits, EntryError> {
                let limits = Limits {
                    requests: self.requests_per_second,
                    bytes: size(self.bytes_per_second.as_deref(), "bytes_per_second")?,
                    readers: self.readers,
                    streams: self.streams,
                    stored: size(self.stored.as_deref(), "stored")?,
                    subscriptions: self.subscriptions,
                    links: self.links,
                };
                if [limits.requests, limits.bytes].contains(&Some(0)) {
                    return Err(EntryError::ZeroRate);
                }
                Ok(limits)
            }
        }
    };
}

table_with_limits!(Token { name: String, sha256: String, expires: Option<Value>, on: Value, rights: Vec<String> });
table_with_limits!(Anonymous { on: Value, rights: Vec<String> });
table_with_limits!(Bucket { name: String });
table_with_limits!(Jwt { rule: Option<Vec<claim_rule::Table>> });

impl Rules {
    /// Parses a file.
    ///
    /// # Errors
    /// The first error, with its line or entry.
    pub fn parse(text: &str) -> Result<Self, RulesError> {
        let text = text.strip_prefix('\u{feff}').unwrap_or(text);
        let file: File = toml::from_str(text)?;
        let mut rules = Self {
            fingerprint: Some(Digest::of(&toml::from_str::<toml::Table>(text)?.to_string())),
            ..Self::default()
        };
        for bucket in &file.bucket {
            let added = rules.add_bucket(bucket);
            added.map_err(|error| error.in_entry(format!("bucket {:?}", bucket.name)))?;
        }
        if let Some(anonymous) = &file.anonymous {
            let added = anonymous
                .limits()
                .and_then(|limits| rules.add(Account::Anonymous, limits, &anonymous.on, &anonymous.rights));
            rules.anonymous = Some(Arc::new(added.map_err(|error| error.in_entry("[anonymous]"))?));
        }
        for token in &file.token {
            let added = rules.add_token(token);
            added.map_err(|error| error.in_entry(format!("token {:?}", token.name)))?;
        }
        if let Some(jwt) = &file.jwt {
            rules.subjects = jwt.limits().map_err(|error| error.in_entry("[jwt]"))?;
            for (number, table) in (1..).zip(jwt.rule.iter().flatten()) {
                let rule =
                    ClaimRule::parse(table).map_err(|error| error.in_entry(format!("[[jwt.rule]] number {number}")))?;
                rules.claim_rules.push(rule);
            }
            rules.warnings.extend(claim_rule::collisions(&rules.claim_rules));
        }
        rules.policy = Policy::parse(&file.policy).map_err(|error| error.in_entry("[policy]"))?;
        Ok(rules)
    }

    /// The grant of each token with its name, sorted by name.
    #[must_use]
    pub fn tokens(&self) -> Vec<(&str, &Grant)> {
        let mut named: Vec<_> = self.named().map(|(_, name, grant)| (name, grant)).collect();
        named.sort_by_key(|(name, _)| *name);
        named
    }

    /// The digest of the token with this name.
    #[must_use]
    pub fn digest_of(&self, name: &str) -> Option<Digest> {
        self.named()
            .find(|(_, known, _)| *known == name)
            .map(|(digest, ..)| *digest)
    }

    /// The name of each of these tokens, by its digest. It is empty if the rules lack the token.
    #[must_use]
    pub fn names_of(&self, tokens: &Revoked) -> BTreeMap<String, String> {
        let name = |digest| match self.tokens.get(digest).map(|grant| &grant.account) {
            Some(Account::Token(name)) => name.clone(),
            _ => String::new(),
        };
        tokens.iter().map(|digest| (digest.to_string(), name(digest))).collect()
    }

    /// Whether this is the only token with `operate` that is neither expired nor revoked.
    #[must_use]
    pub fn is_last_admin(&self, token: Digest, revoked: &Revoked, now_ms: u64) -> bool {
        let admins = self.tokens.iter().filter(|(digest, grant)| {
            let is_valid = !revoked.contains(*digest) && grant.expires_ms.is_none_or(|expires| now_ms < expires);
            is_valid && grant.allows_itself(Right::Operate, Target::Any)
        });
        admins.map(|(digest, _)| *digest).eq([token])
    }

    pub(super) fn named(&self) -> impl Iterator<Item = (&Digest, &str, &Grant)> {
        self.tokens.iter().filter_map(|(digest, grant)| match &grant.account {
            Account::Token(name) => Some((digest, name.as_str(), &**grant)),
            _ => None,
        })
    }

    fn add_token(&mut self, token: &Token) -> Result<(), EntryError> {
        let digest = Digest::parse(&token.sha256).ok_or(EntryError::Digest)?;
        let account = Account::Token(token.name.clone());
        let grant = Grant {
            expires_ms: token.expires.as_ref().map(time).transpose()?,
            ..self.add(account, token.limits()?, &token.on, &token.rights)?
        };
        match self.tokens.insert(digest, Arc::new(grant)) {
            None => Ok(()),
            Some(_) => Err(EntryError::DuplicateDigest),
        }
    }

    fn add_bucket(&mut self, bucket: &Bucket) -> Result<(), EntryError> {
        if bucket.name.contains('/') {
            return Err(EntryError::SlashInBucket);
        }
        StreamName::flat(&format!("{}/x", bucket.name)).map_err(EntryError::BucketName)?;
        let scopes = vec![Scope {
            bucket: bucket.name.clone(),
            prefix: String::new(),
            exact: false,
        }];
        if bucket.subscriptions.or(bucket.links).is_some() {
            return Err(EntryError::SubscriptionsOfBucket);
        }
        self.add_limits(Account::Bucket(bucket.name.clone()), bucket.limits()?, scopes)
    }

    /// Adds an account, and returns its grant.
    fn add(&mut self, account: Account, limits: Limits, on: &Value, rights: &[String]) -> Result<Grant, EntryError> {
        let texts = scope_texts(on)?;
        let scopes = texts.as_deref().map(parse_scopes).transpose()?;
        // These are valid names, and grant less than was meant, so they are no error.
        let misspelled = texts.iter().flatten().find_map(|text| {
            let remedy = Misspelling::of(text).map(|misspelling| misspelling.remedy_in_file());
            let literal = remedy.map(|remedy| format!("{text:?} is matched literally; {remedy}"));
            literal.or_else(|| partial_segment_hint(text))
        });
        if let Some(hint) = &misspelled {
            self.warnings.push(match &account {
                Account::Token(name) => format!("token {name:?}: {hint}"),
                _ => format!("[anonymous]: {hint}"),
            });
        }
        let rights = rights_on(rights, scopes.as_deref())?;
        let mut streams = scopes.unwrap_or_default();
        streams.retain(|scope| !scope.is_on_subscriptions());
        if limits.has_quota() && streams.is_empty() {
            return Err(EntryError::UnscopedQuota);
        }
        self.add_limits(account.clone(), limits, streams)?;
        Ok(Grant {
            account,
            rights,
            expires_ms: None,
            anonymous: self.anonymous.clone(),
            hint: misspelled,
        })
    }

    fn add_limits(&mut self, account: Account, limits: Limits, scopes: Vec<Scope>) -> Result<(), EntryError> {
        match self.limits.insert(account, (limits, scopes)) {
            None => Ok(()),
            Some(_) => Err(EntryError::DuplicateName),
        }
    }
}

/// A token that is added to a file.
#[derive(Debug, Clone, Copy)]
pub struct NewToken<'a> {
    /// Its name.
    pub name: &'a str,
    /// Its text, of which the file gets only the digest.
    pub token: &'a str,
    /// Its rights.
    pub rights: &'a [Right],
    /// The streams that they are limited to, as [`Scope::parse`] takes them; none for all.
    pub on: &'a [String],
    /// When it expires, in Unix milliseconds.
    pub expires_ms: Option<u64>,
}

impl NewToken<'_> {
    /// Its entry in the file.
    #[must_use]
    pub fn to_toml(&self) -> String {
        let rights: Vec<Value> = self.rights.iter().map(|right| right.name().into()).collect();
        let (name, digest) = (Value::from(self.name), Digest::of(self.token));
        let expires = self
            .expires_ms
            .map(|ms| format!("expires = {}\n", timestamp::format(ms)));
        let on = match self.on {
            [] => Value::from(ALL),
            on => Value::from(on.to_vec()),
        };
        format!(
            "\n[[token]]\nname = {name}\nsha256 = \"{digest}\"\n{}on = {on}\nrights = {}\n",
            expires.unwrap_or_default(),
            Value::from(rights)
        )
    }
}

fn parse_scopes(texts: &[&str]) -> Result<Vec<Scope>, ScopeError> {
    let scopes: Result<Vec<_>, _> = texts.iter().map(|text| Scope::parse(text)).collect();
    Ok(Scope::disjoint(scopes?.concat()))
}

/// Each right on each scope that applies to it.
fn rights_on(rights: &[String], scopes: Option<&[Scope]>) -> Result<Vec<(Right, Option<Scope>)>, EntryError> {
    let mut all = Vec::new();
    for name in rights {
        let right: Right = name.parse()?;
        let Some(scopes) = scopes.filter(|_| right.is_scoped()) else {
            all.push((right, None));
            continue;
        };
        let before = all.len();
        let applicable = scopes.iter().filter(|scope| right.applies_in(&scope.bucket));
        all.extend(applicable.map(|scope| (right, Some(scope.clone()))));
        if all.len() == before {
            return Err(EntryError::NoScopeFor(right));
        }
    }
    Ok(all)
}

/// A time in quotes or without.
fn time(value: &Value) -> Result<u64, EntryError> {
    let text = match value {
        Value::Datetime(time) => time.to_string(),
        other => other.as_str().unwrap_or_default().to_owned(),
    };
    parse_timestamp(&text)
        .map_err(|cause| cause.map_or(EntryError::Expiry, |cause| EntryError::Ambiguous("expires", cause)))
}

fn size(text: Option<&str>, key: &'static str) -> Result<Option<u64>, EntryError> {
    let size = text.map(parse_size).transpose();
    size.map_err(|cause| cause.map_or(EntryError::Size(key), |cause| EntryError::Ambiguous(key, cause)))
}

#[cfg(test)]
mod tests {
    use super::*;

    const TOKEN: &str =
        "[[token]]\nname = \"a\"\nsha256 = \"9f86d081884c7d659a2feaa0c55ad015a3bf4f1b2b0b822cd15d6c15b0f00a08\"\n";

    #[test]
    fn a_file_has_tokens_and_limits() {
        let text = format!(
            "\u{feff}{TOKEN}rights = [\"read\", \"Append\"]\r\non = [\"chat/room-*\"]\r\nexpires = 2027-01-01T00:00:00Z\r\n\
             bytes_per_second = \"1MiB\"\n[anonymous]\nrights = [\"read\"]\non = [\"public\"]\n\
             [[bucket]]\nname = \"chat\"\nstreams = 10\nstored = \"1GiB\"\n[jwt]\nreaders = 3\n"
        );
        let rules = Rules::parse(&text).expect("valid rules");
        let grant = rules.tokens.values().next().expect("a token");
        assert_eq!(grant.expires_ms, Some(1_798_761_600_000));
        assert_eq!(rules.limits[&Account::Token("a".to_owned())].0.bytes, Some(1 << 20));
        assert_eq!(rules.subjects.readers, Some(3));
        let room = Target::Streams {
            bucket: "chat",
            prefix: "room-1",
        };
        assert!(grant.allows(Right::Append, room) && !grant.allows(Right::Delete, room));
        assert_eq!(
            rules.limits[&Account::Bucket("chat".to_owned())].0.stored,
            Some(1 << 30)
        );
        assert!(rules.anonymous.is_some());
    }

    #[test]
    fn subscribe_takes_the_scopes_of_subscriptions_and_other_rights_those_of_streams() {
        let text = format!("{TOKEN}on = [\"chat\", \"__ds/chat-*\"]\nrights = [\"read\", \"subscribe\"]");
        let rules = Rules::parse(&text).expect("valid rules");
        let permissions: Vec<String> = rules.tokens()[0].1.permissions().collect();
        assert_eq!(permissions, ["read:chat", "subscribe:__ds/chat-*"]);
        for (on, right) in [("chat", "subscribe"), ("__ds/chat-*", "read")] {
            let error = Rules::parse(&format!("{TOKEN}on = [{on:?}]\nrights = [{right:?}]")).expect_err(on);
            assert!(error.to_string().contains(&format!("no scope for {right}")), "{error}");
        }
    }

    #[test]
    fn an_entry_for_a_new_token_is_read_back() {
        let on = ["chat/\"a\\b/".to_owned()];
        let new = NewToken {
            name: "a \"b\"",
            token: "secret",
            rights: &[Right::Read, Right::Delete],
            on: &on,
            expires_ms: Some(1_798_761_600_000),
        };
        let rules = Rules::parse(&new.to_toml()).expect("valid rules");
        let grant = &rules.tokens[&Digest::of("secret")];
        assert_eq!(
            (&grant.account, grant.expires_ms, grant.rights.len()),
            (&Account::Token(new.name.to_owned()), new.expires_ms, 2)
        );
        assert_eq!(
            grant.rights[1],
            (Right::Delete, Some(Scope::parse(&on[0]).expect("a scope").remove(0)))
        );
    }

    #[test]
    fn a_file_that_is_cut_off_permits_no_more_than_the_whole() {
        let new = NewToken {
            name: "a",
            token: "secret",
            rights: &[Right::Read, Right::Append],
            on: &["chat".to_owned()],
            expires_ms: Some(1_798_761_600_000),
        };
        let text = new.to_toml() + "[anonymous]\nrights = [\"read\"]\non = [\"public\"]\n";
        let whole = Rules::parse(&text).expect("valid rules");
        for end in 0..text.len() {
            let Ok(part) = Rules::parse(&text[..end]) else { continue };
            let own = |rules: &Rules| {
                let grants = rules.tokens.values();
                grants
                    .map(|grant| (grant.rights.clone(), grant.expires_ms))
                    .collect::<Vec<_>>()
            };
            assert!(part.tokens.is_empty() || own(&part) == own(&whole), "{}", &text[..end]);
            assert!(
                part.anonymous.is_none() || part.anonymous == whole.anonymous,
                "{}",
                &text[..end]
            );
        }
    }

    #[test]
    fn wildcards_keep_their_literal_meaning_and_cause_a_warning() {
        let table = [
            ("chat/**", "write \"chat/*\""),
            ("*", "write on = \"all\""),
            ("all", "write on = \"all\""),
            ("chat,logs", "\"chat\", \"logs\""),
        ];
        let (bucket, name) = ("chat", "a");
        for (on, remedy) in table {
            let rules = Rules::parse(&format!("{TOKEN}on = [{on:?}]\nrights = [\"read\"]")).expect(on);
            let missing = rules.tokens()[0].1.check(Right::Read, Target::Stream { bucket, name });
            assert!(missing.expect_err(on).to_string().contains(remedy), "{on}");
            assert!(rules.warnings[0].contains(remedy), "{:?}", rules.warnings);
        }
    }

    #[test]
    fn what_is_wrong_is_named() {
        let token = |more: &str| format!("{TOKEN}on = \"all\"\nrights = [\"read\"]\n{more}");
        let table = [
            (token("").replace("read", "write"), "unknown permission \"write\""),
            (token("").replace("\"all\"", "[]"), "`on` must be \"all\", or a list"),
            (token("").replace("all", "chat"), "`on` must be \"all\", or a list"),
            (token("").replace("\"all\"", "[\"/chat\"]"), "invalid scope"),
            (token("").replace("9f", "9"), "64 hexadecimal digits"),
            (format!("{TOKEN}rights = []"), "missing field `on`"),
            (token("expires = \"soon\""), "expires must be an RFC 3339 timestamp"),
            (token("expires = 2027-01-31"), "expires: the time zone is missing"),
            (token("right = 1"), "unknown field `right`"),
            (token("streams = 1"), "buckets or prefixes in `on`"),
            (token("requests_per_second = 0"), "at least 1"),
            (token(&token("")), "twice"),
            ("[[bucket]]\nname = \"chat/a\"".to_owned(), "must not contain a slash"),
            ("[[bucket]]\nname = \"chat\"\nstored = 5".to_owned(), "line 3"),
            ("[[token]]\nname = \"a".to_owned(), "line 2"),
        ];
        for (text, expected) in table {
            let wrong = Rules::parse(&text).expect_err(&text).to_string();
            assert!(wrong.contains(expected), "{text}\n{wrong}");
        }
    }
}
