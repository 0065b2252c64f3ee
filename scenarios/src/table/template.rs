//! Text with random parts: `{a|b}` is one of the alternatives, `{2..5}` is 2, 3, 4 or 5, and `{name}` is a term. They can be nested.

use std::collections::BTreeMap;

use rand::seq::IteratorRandom;
use rand::{Rng, RngExt};

use crate::client_group::parse_range;

/// Draws all parts of a template.
///
/// # Panics
/// If a brace is not closed, or a term is unknown.
pub(super) fn expand(template: &str, terms: &BTreeMap<String, String>, rng: &mut impl Rng) -> String {
    let mut text = template.to_owned();
    // The last opening brace begins a part that contains no other.
    while let Some(start) = text.rfind('{') {
        let (part, rest) = text[start + 1..]
            .split_once('}')
            .unwrap_or_else(|| panic!("`{template}` lacks a brace"));
        let value = match parse_range::<i64>(part) {
            Some(range) => Some(rng.random_range(range.start..=range.end).to_string()),
            None if part.contains('|') => part.split('|').choose(rng).map(str::to_owned),
            None => terms.get(part).cloned(),
        };
        let value = value.unwrap_or_else(|| panic!("`{template}` has the unknown term `{part}`"));
        text = format!("{}{value}{rest}", &text[..start]);
    }
    text
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn every_value_of_a_nested_template_is_drawn() {
        let terms = [("small".to_owned(), "{-1..1}".to_owned())].into();
        let rng = &mut net::rng::RngSource::from_seed(1).stream("test");
        let drawn: BTreeSet<String> = (0..200).map(|_| expand("x{{small}ms|1..2|}", &terms, rng)).collect();
        assert_eq!(Vec::from_iter(drawn), ["x", "x-1ms", "x0ms", "x1..2", "x1ms"]);
    }
}
