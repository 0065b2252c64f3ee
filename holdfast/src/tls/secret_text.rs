//! The text of `cluster.secret`: a secret, and during a rotation the previous one after it.
//!
//! With both in one file, a rotation changes no configuration, and no node can get only half of a step.

/// A line break alone would not do: a secret may have several lines, as from `openssl rand -base64 64`.
const SEPARATOR: &str = "\nprevious: ";

/// Begins the warning of a node that accepts two secrets. `rotate-secret --finish` looks for it.
pub(crate) const ACCEPTS_PREVIOUS: &str = "cluster.previous_secret is still accepted";

/// The current and the previous secret.
pub(crate) fn split(text: &str) -> (&str, Option<&str>) {
    match text.split_once(SEPARATOR) {
        Some((current, previous)) => (current.trim_end_matches('\r'), Some(previous)),
        None => (text, None),
    }
}

/// The text during a rotation.
pub(crate) fn join(current: &str, previous: &str) -> String {
    format!("{current}{SEPARATOR}{previous}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_marked_line_begins_the_previous_secret() {
        assert_eq!(split("two\nlines\n"), ("two\nlines\n", None));
        assert_eq!(split(&join("new", "two\nlines")), ("new", Some("two\nlines")));
        assert_eq!(split("new\r\nprevious: old"), ("new", Some("old")));
    }
}
