//! The `[[jwt.rule]]` entries of the rule file: permissions that follow from the claims of a JSON Web Token.

use serde::Deserialize;
use serde_json::Value as Json;
use toml::Value;

use super::{
    claims::Claims,
    grant::{Grant, Right},
    rules_error::EntryError,
    template::Template,
};

/// The value of `when` that matches every valid token.
const AUTHENTICATED: &str = "authenticated";

/// An entry as it is written.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Table {
    when: Option<Value>,
    on: Value,
    rights: Vec<String>,
}

/// Grants rights to every token that meets its conditions.
#[derive(Debug, Clone)]
pub(super) struct ClaimRule {
    /// Each claim must have one of its values.
    conditions: Vec<(String, Vec<Json>)>,
    /// `None` for all streams.
    on: Option<Vec<Template>>,
    rights: Vec<Right>,
}

impl ClaimRule {
    pub(super) fn parse(table: &Table) -> Result<Self, EntryError> {
        let mut conditions = Vec::new();
        match &table.when {
            Some(Value::String(word)) if word.eq_ignore_ascii_case(AUTHENTICATED) => {}
            Some(Value::Table(claims)) => add_conditions("", claims, &mut conditions)?,
            _ => return Err(EntryError::Condition),
        }
        let template = |text: &str| {
            Template::parse(text).map_err(|error| EntryError::Template {
                text: text.to_owned(),
                error,
            })
        };
        let templates = |texts: Vec<&str>| texts.into_iter().map(template).collect::<Result<Vec<_>, _>>();
        let on = scope_texts(&table.on)?.map(templates).transpose()?;
        let on = on.map(|templates| templates.concat());
        let rights: Vec<Right> = table.rights.iter().map(|name| name.parse()).collect::<Result<_, _>>()?;
        if let Some(right) = rights.iter().find(|right| on.is_some() && !right.is_scoped()) {
            return Err(EntryError::ScopedClusterRight(*right));
        }
        if let Some(templates) = &on {
            let has_scope = |right: Right| templates.iter().any(|template| right.applies_in(template.bucket()));
            if let Some(right) = rights.iter().find(|right| !has_scope(**right)) {
                return Err(EntryError::NoScopeFor(*right));
            }
        }
        Ok(Self { conditions, on, rights })
    }

    /// Adds the permissions that a token gets from this rule.
    pub(super) fn apply(&self, claims: &Claims, grant: &mut Grant) {
        let is_met = |(claim, values): &(String, Vec<Json>)| values.iter().any(|value| claims.contains(claim, value));
        if !self.conditions.iter().all(is_met) {
            return;
        }
        let Some(templates) = &self.on else {
            grant.rights.extend(self.rights.iter().map(|right| (*right, None)));
            return;
        };
        for template in templates {
            match template.expand(claims) {
                Ok(scope) => {
                    let rights = self.rights.iter().filter(|right| right.applies_in(&scope.bucket));
                    grant.rights.extend(rights.map(|right| (*right, Some(scope.clone()))));
                }
                Err(unusable) => grant.hint = grant.hint.take().or_else(|| Some(unusable.to_string())),
            }
        }
    }
}

/// Flattens nested tables, which TOML makes of unquoted dotted keys.
fn add_conditions(
    parent: &str,
    claims: &toml::Table,
    conditions: &mut Vec<(String, Vec<Json>)>,
) -> Result<(), EntryError> {
    if claims.is_empty() {
        return Err(EntryError::EmptyCondition);
    }
    for (name, value) in claims {
        let path = format!("{parent}{name}");
        let values = match value {
            Value::Table(nested) => {
                add_conditions(&format!("{path}."), nested, conditions)?;
                continue;
            }
            Value::Array(list) => list.as_slice(),
            one => std::slice::from_ref(one),
        };
        let values: Option<Vec<Json>> = values.iter().map(scalar).collect();
        let Some(values) = values.filter(|values| !values.is_empty()) else {
            return Err(EntryError::ClaimValue(path));
        };
        conditions.push((path, values));
    }
    Ok(())
}

fn scalar(value: &Value) -> Option<Json> {
    match value {
        Value::String(text) => Some(text.as_str().into()),
        Value::Boolean(flag) => Some((*flag).into()),
        Value::Integer(number) => Some((*number).into()),
        _ => None,
    }
}

/// Warnings about pairs of templates that can give two users the same stream.
pub(super) fn collisions(rules: &[ClaimRule]) -> Vec<String> {
    let templates: Vec<&Template> = rules.iter().flat_map(|rule| rule.on.iter().flatten()).collect();
    let mut warnings = Vec::new();
    for (index, first) in templates.iter().enumerate() {
        for second in templates[index + 1..]
            .iter()
            .filter(|second| first.collides_with(second))
        {
            warnings.push(format!(
                "[[jwt.rule]]: {:?} and {:?} can name the same stream for different users; give each its own path",
                first.text, second.text
            ));
        }
    }
    // One text can give two templates.
    warnings.sort();
    warnings.dedup();
    warnings
}

/// The value of `on` for all streams.
pub(super) const ALL: &str = "all";

/// The entries of `on`; `None` for all streams.
pub(super) fn scope_texts(on: &Value) -> Result<Option<Vec<&str>>, EntryError> {
    match on {
        Value::String(word) if word.eq_ignore_ascii_case(ALL) => Ok(None),
        Value::Array(list) if !list.is_empty() => {
            let texts = list.iter().map(|text| text.as_str().ok_or(EntryError::ScopeList));
            texts.collect::<Result<_, _>>().map(Some)
        }
        _ => Err(EntryError::ScopeList),
    }
}
