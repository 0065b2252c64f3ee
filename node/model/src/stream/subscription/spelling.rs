//! Patterns that are valid, but probably do not match the streams that their author means.

use super::pattern::{GLOBSTAR, STAR};

/// What precedes the path of a stream in its URL.
const ROOT: &str = "v1/stream/";

/// A warning that gives the right spelling, if a pattern is a single name, which is rarely meant.
///
/// # Errors
/// The right spelling of a pattern that would match none of the streams that its author means.
pub fn check_spelling(text: &str) -> Result<Option<String>, String> {
    let trimmed = text.trim();
    let is_url = trimmed.contains("://") || trimmed.trim_start_matches('/').starts_with(ROOT);
    let below_root = trimmed.split_once(ROOT).filter(|_| is_url).map(|(_, path)| path);
    let path = below_root.unwrap_or(trimmed).trim_matches('/');
    let segments: Vec<&str> = path
        .split('/')
        .map(|segment| wildcard_for(segment).unwrap_or(segment))
        .collect();
    let mut spelling = segments.join("/");
    let mut reasons = Vec::new();
    if trimmed != text {
        reasons.push("white space is part of a name");
    }
    if below_root.is_some() {
        reasons.push("a pattern is the path after /v1/stream/");
    }
    if spelling != path {
        reasons.push("a wildcard is a whole segment, * or **, and all else is literal");
    }
    let has_wildcard = segments.iter().any(|segment| [STAR, GLOBSTAR].contains(segment));
    let is_mistake = !reasons.is_empty() || !has_wildcard && trimmed.ends_with('/');
    if !has_wildcard && (trimmed.ends_with('/') || segments.len() == 1) {
        reasons.push("without a wildcard it names one stream, and not those below it");
        spelling = format!("{spelling}/{GLOBSTAR}").trim_start_matches('/').to_owned();
    }
    let advice = format!("{}. Write {spelling:?}", reasons.join("; "));
    if is_mistake {
        return Err(format!(
            "the pattern {text:?} cannot match: {advice}, or name the streams one by one"
        ));
    }
    Ok((!reasons.is_empty()).then(|| format!("the pattern {text:?} probably matches none of your streams: {advice}")))
}

/// The wildcard that a literal segment seems to stand for.
fn wildcard_for(segment: &str) -> Option<&'static str> {
    let is_placeholder = segment.starts_with(':') || segment.contains(['{', '[', '?']) || segment == "+";
    match segment {
        STAR | GLOBSTAR => None,
        "#" | ">" | "..." => Some(GLOBSTAR),
        _ if segment.contains(GLOBSTAR) => Some(GLOBSTAR),
        _ => (segment.contains(STAR) || is_placeholder).then_some(STAR),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_probable_mistake_gets_the_right_spelling() {
        for (text, spelling) in [
            ("orders/", "orders/**"),
            ("orders", "orders/**"),
            ("orders/eu/", "orders/eu/**"),
            ("orders/order-*", "orders/*"),
            ("orders/**.json", "orders/**"),
            ("orders/{id}/events", "orders/*/events"),
            ("orders/:id", "orders/*"),
            ("orders/#", "orders/**"),
            ("/v1/stream/orders/*", "orders/*"),
            ("http://localhost:4437/v1/stream/orders/", "orders/**"),
            ("orders/* ", "orders/*"),
        ] {
            let checked = check_spelling(text);
            assert_eq!(checked.is_ok(), text == "orders", "{text}");
            let advice = checked.map_or_else(|error| error, Option::unwrap_or_default);
            assert!(advice.contains(&format!("Write {spelling:?}")), "{text}: {advice}");
            assert_eq!(check_spelling(spelling), Ok(None), "{spelling}");
        }
        for text in ["*", "/orders/*/", "orders/1", "tenants/v1/stream/*", "users/a:b/*"] {
            assert_eq!(check_spelling(text), Ok(None), "{text}");
        }
    }
}
