//! Scopes: the streams that a right or a limit concerns.

use crate::stream::StreamName;

/// Streams that a right is limited to: those of a bucket whose names begin with a text, which may be empty.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Scope {
    pub(crate) bucket: String,
    pub(crate) prefix: String,
}

impl Scope {
    /// Parses `chat` (a bucket) or `chat/room-` (its streams whose names begin with `room-`).
    ///
    /// # Errors
    /// If it is no name of a bucket, or of streams in it.
    pub fn parse(text: &str) -> Result<Self, String> {
        let (bucket, prefix) = text.split_once('/').unwrap_or((text, ""));
        let is_name = StreamName::flat(&format!("{bucket}/x")).is_ok() && !prefix.chars().any(char::is_control);
        if !is_name {
            return Err(format!(
                "{text:?} names no streams: write a bucket, as in \"chat\", or the beginning of names in it, as in \"chat/room-\""
            ));
        }
        Ok(Self {
            bucket: bucket.to_owned(),
            prefix: prefix.to_owned(),
        })
    }

    /// The same streams, none of them in two scopes.
    pub(super) fn disjoint(mut scopes: Vec<Self>) -> Vec<Self> {
        // A scope sorts directly before those that it contains.
        scopes.sort();
        scopes.dedup_by(|next, kept| next.bucket == kept.bucket && next.prefix.starts_with(&kept.prefix));
        scopes
    }

    pub(super) fn covers(&self, target: Target<'_>) -> bool {
        match target {
            Target::Any => false,
            Target::Streams { bucket, prefix } => bucket == self.bucket && prefix.starts_with(&self.prefix),
        }
    }
}

/// What a request concerns.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Target<'a> {
    /// No stream in particular.
    Any,
    /// The streams of a bucket whose names begin with a text.
    Streams {
        /// The bucket.
        bucket: &'a str,
        /// The text; empty for all.
        prefix: &'a str,
    },
}

impl<'a> Target<'a> {
    /// One stream.
    #[must_use]
    pub fn stream(stream: &'a StreamName) -> Self {
        Self::Streams {
            bucket: stream.bucket(),
            prefix: stream.name(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scopes_within_others_are_left_out() {
        let scopes = |texts: &[&str]| texts.iter().map(|text| Scope::parse(text).unwrap()).collect::<Vec<_>>();
        let given = scopes(&["logs/a", "chat/ab", "logs", "chat/b", "chat/a", "chat/ac", "chat2/a"]);
        assert_eq!(Scope::disjoint(given), scopes(&["chat/a", "chat/b", "chat2/a", "logs"]));
    }

    #[test]
    fn a_scope_is_a_bucket_or_the_beginning_of_names() {
        for text in ["chat", "chat/", "chat/a/b", "_default/hello"] {
            assert!(Scope::parse(text).is_ok(), "{text}");
        }
        for text in ["", "/chat", "..", "a\nb", "chat/a\0", "__ds"] {
            assert!(Scope::parse(text).is_err(), "{text}");
        }
    }
}
