//! The claims of a JSON Web Token, and the permissions that its scopes spell.

use serde_json::{Map, Value};

use super::{
    grant::{Grant, Right},
    scope::{Misspelling, SUBSCRIPTIONS, Scope, partial_segment_hint},
};

/// The claims that OAuth defines as space-separated lists.
pub(super) const SCOPE_CLAIMS: [&str; 2] = ["scope", "scp"];

/// The payload of a token.
#[derive(Debug, Clone)]
pub(super) struct Claims(pub(super) Map<String, Value>);

impl Claims {
    /// A claim by name, or by a dotted path such as `realm_access.roles`. Names may contain dots, as URLs do. `null` counts as absent.
    pub(super) fn get(&self, path: &str) -> Option<&Value> {
        lookup(&self.0, path).filter(|value| !value.is_null())
    }

    /// Whether a claim equals a value, or is a list that contains it.
    pub(super) fn contains(&self, path: &str, wanted: &Value) -> bool {
        match self.get(path) {
            Some(Value::Array(list)) => list.contains(wanted),
            Some(Value::String(text)) if SCOPE_CLAIMS.contains(&path) => text.split(' ').any(|word| wanted == word),
            value => value == Some(wanted),
        }
    }

    /// Adds the permissions in the first of `paths` that holds any.
    ///
    /// Claims are not merged, so a token whose `scope` has permissions gains none from a `scp` that is meant for another service.
    pub(super) fn add_scopes(&self, paths: &[String], prefix: &str, grant: &mut Grant) {
        for path in paths {
            let words: Vec<&str> = match self.get(path) {
                Some(Value::String(text)) => text.split_whitespace().collect(),
                Some(Value::Array(list)) => list.iter().filter_map(Value::as_str).collect(),
                _ => continue,
            };
            let before = grant.rights.len();
            for word in words {
                grant
                    .rights
                    .extend(word.strip_prefix(prefix).map(permissions).unwrap_or_default());
                if grant.hint.is_none() {
                    grant.hint = hint(word, prefix);
                }
            }
            if grant.rights.len() > before {
                return;
            }
        }
    }
}

fn lookup<'a>(object: &'a Map<String, Value>, path: &str) -> Option<&'a Value> {
    object.get(path).or_else(|| {
        path.match_indices('.')
            .find_map(|(dot, _)| lookup(object.get(&path[..dot])?.as_object()?, &path[dot + 1..]))
    })
}

/// Parses `RIGHT` or `RIGHT:SCOPE`. Any other word, such as `openid`, grants nothing.
pub(super) fn permissions(word: &str) -> Vec<(Right, Option<Scope>)> {
    let Some((right, on)) = word.split_once(':') else {
        return Vec::from_iter(Right::named(word).map(|right| (right, None)));
    };
    let (Some(right), Ok(scopes)) = (Right::named(right), Scope::parse(on)) else {
        return Vec::new();
    };
    // `operate:chat` must not grant the whole cluster.
    let applicable = scopes.into_iter().filter(|scope| right.applies_in(&scope.bucket));
    applicable.map(|scope| (right, Some(scope))).collect()
}

/// Explains a word that looks like a permission, but does not grant what it seems to.
#[must_use]
pub fn hint(word: &str, prefix: &str) -> Option<String> {
    let Some(unprefixed) = word.strip_prefix(prefix) else {
        let is_permission = !permissions(word).is_empty();
        return is_permission.then(|| format!("the scope {word:?} is ignored: it lacks the prefix {prefix:?}"));
    };
    let (rights, on) = unprefixed.split_once(':').unwrap_or((unprefixed, ""));
    if rights.contains(',') && rights.split(',').all(|right| Right::named(right).is_some()) {
        return Some(format!(
            "the scope {word:?} is ignored: write one permission per scope, separated by spaces"
        ));
    }
    let right = Right::named(rights).filter(|right| right.is_scoped())?;
    if right == Right::Subscribe && permissions(unprefixed).is_empty() {
        return Some(format!(
            "the scope {word:?} is ignored: limit it to a prefix of subscription ids, as in \
             {prefix}{rights}:{SUBSCRIPTIONS}/chat-*"
        ));
    }
    if let Some(hint) = partial_segment_hint(on) {
        return Some(format!("the scope {hint}"));
    }
    let all = format!("write {prefix}{rights}");
    let remedy = Misspelling::of(on)?.remedy(&all, |on| format!("{prefix}{rights}:{on}"), " ");
    Some(format!("the scope {word:?} is matched literally; {remedy}"))
}
