//! Wording of messages.

use std::borrow::Cow;

/// Escapes the control characters in text that other users chose, so that it cannot add lines, control the terminal or
/// reorder what it shows.
pub fn printable(text: &str) -> String {
    let escaped = text.chars().map(|character| match character.is_control() {
        true => character.escape_default().to_string(),
        false => character.to_string(),
    });
    escape_bidi(&escaped.collect::<String>()).into_owned()
}

/// Whether a character has the Unicode property `Bidi_Control`. With one, a name can look like another.
pub fn is_bidi_control(character: char) -> bool {
    matches!(character, '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Escapes bidirectional control characters as JSON does, so that the text may also be JSON, and keeps its value.
pub fn escape_bidi(text: &str) -> Cow<'_, str> {
    if text.is_ascii() || !text.contains(is_bidi_control) {
        return text.into();
    }
    let escaped = text.chars().map(|character| match is_bidi_control(character) {
        true => format!("\\u{:04x}", u32::from(character)),
        false => character.to_string(),
    });
    Cow::Owned(escaped.collect())
}

/// Formats a count: `1 stream`, `2 streams`.
pub fn counted(count: u64, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bidirectional_controls_are_escaped_and_letters_are_not() {
        assert_eq!(printable("a\u{202e}b\n\u{5d0}"), "a\\u202eb\\n\u{5d0}");
        let controls =
            "\u{61c}\u{200e}\u{200f}\u{202a}\u{202b}\u{202c}\u{202d}\u{202e}\u{2066}\u{2067}\u{2068}\u{2069}";
        let name = format!("\\{controls}");
        let json = serde_json::to_string(&name).unwrap();
        let escaped = escape_bidi(&json);
        assert!(escaped.is_ascii(), "{escaped}");
        assert_eq!(serde_json::from_str::<String>(&escaped).unwrap(), name);
    }
}
