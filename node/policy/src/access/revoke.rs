//! Removes a token from the text of a rule file, and keeps comments and formatting.

use std::collections::BTreeMap;

use serde::Deserialize;
use toml::{Spanned, Table, Value};

#[derive(Deserialize)]
struct Entries {
    #[serde(default)]
    token: Vec<BTreeMap<String, Spanned<Value>>>,
}

/// Why a token cannot be removed from a rule file, or added to it.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RevokeError {
    /// The file is not TOML.
    #[error("{}", .0.to_string().trim_end())]
    Syntax(#[from] toml::de::Error),
    /// The file has no token of this name.
    #[error("the file has no token {0:?}; `holdfast token list` shows the names")]
    NotFound(String),
    /// The token of this name is written as an inline table.
    #[error("token {0:?} is not a [[token]] section: remove it with an editor")]
    InlineTable(String),
    /// The name of a new token is in use.
    #[error("token {0:?} would be defined twice; to replace it, first run `holdfast token revoke {0:?} --file FILE`")]
    NameTaken(String),
}

/// The rule file without the `[[token]]` entry of this name.
///
/// # Errors
/// If the file is not TOML, has no such token, or writes it as an inline table.
pub fn without_token(file: &str, name: &str) -> Result<String, RevokeError> {
    let text = file.strip_prefix('\u{feff}').unwrap_or(file);
    let mark = &file[..file.len() - text.len()];
    let entries: Entries = toml::from_str(text)?;
    let index = entries.token.iter().position(|entry| {
        let found = entry.get("name").and_then(|name| name.get_ref().as_str());
        found == Some(name)
    });
    let index = index.ok_or_else(|| RevokeError::NotFound(name.to_owned()))?;

    let spans = || entries.token[index].values().map(Spanned::span);
    let first = spans().map(|span| span.start).min().unwrap_or_default();
    let last = spans().map(|span| span.end).max().unwrap_or_default();
    let mut start = first;
    for line in text[..first].split_inclusive('\n').rev() {
        start -= line.len();
        if line.trim_start().starts_with("[[") {
            break;
        }
    }
    // The blank line that separates the entry goes with it.
    let previous = text[..start].split_inclusive('\n').next_back();
    start -= previous.filter(|line| line.trim().is_empty()).map_or(0, str::len);
    let end = text[last..].find('\n').map_or(text.len(), |at| last + at + 1);
    let edited = format!("{}{}", &text[..start], &text[end..]);

    let mut expected: Table = text.parse()?;
    if let Some(Value::Array(tokens)) = expected.get_mut("token") {
        tokens.remove(index);
        if tokens.is_empty() {
            expected.remove("token");
        }
    }
    if edited.parse::<Table>().ok() != Some(expected) {
        return Err(RevokeError::InlineTable(name.to_owned()));
    }
    Ok(format!("{mark}{edited}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_entry_is_removed() {
        let a = "\n[[token]] # first\nname = \"a\"\n# [[token]]\non = [\n  \"chat\",\n] # why\n";
        let b = "\n  [[ token ]]\nrights = []\nexpires = 2027-01-01T00:00:00Z\nname = 'b'\n";
        let [head, tail] = ["\u{feff}# Tokens\n", "\n# Limits\n[[bucket]]\nname = \"a\""];
        for line_end in ["\n", "\r\n"] {
            let file = |parts: &[&str]| parts.concat().replace('\n', line_end);
            assert_eq!(
                without_token(&file(&[head, a, b, tail]), "a"),
                Ok(file(&[head, b, tail]))
            );
            assert_eq!(
                without_token(&file(&[head, a, b, tail]), "b"),
                Ok(file(&[head, a, tail]))
            );
        }
        assert_eq!(without_token(b.trim_end(), "b"), Ok(String::new()));
    }

    #[test]
    fn a_file_that_cannot_be_edited_is_rejected() {
        let table = [
            ("[[token]]\nname = 'b'", "no token \"a\""),
            ("token = [{ name = 'a' }, { name = 'b' }]", "with an editor"),
            ("[[token]\nname = 'a'", "line 1"),
        ];
        for (file, expected) in table {
            let error = without_token(file, "a").expect_err(file).to_string();
            assert!(error.contains(expected), "{error}");
        }
    }
}
