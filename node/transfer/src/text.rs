//! Wording of messages.

/// Escapes the control characters in text that other users chose, so that it cannot add lines or control the terminal.
pub fn printable(text: &str) -> String {
    let escaped = text.chars().map(|character| match character.is_control() {
        true => character.escape_default().to_string(),
        false => character.to_string(),
    });
    escaped.collect()
}

/// Formats a count: `1 stream`, `2 streams`.
pub fn counted(count: u64, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}
