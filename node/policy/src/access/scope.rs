//! Scopes: the streams or subscriptions that a permission or a quota applies to.

use std::fmt;

use node_model::stream::{BadName, StreamName};

/// Marks an exact name. It comes first, where no part of a stream name that an application appends can supply or remove it.
pub(super) const EXACT: char = '=';

/// Ends a prefix that also covers longer path segments.
pub(super) const PARTIAL: char = '*';

/// Takes the place of the bucket in the scope of subscriptions. No client can name a stream in it.
pub(super) const SUBSCRIPTIONS: &str = "__ds";

/// A bucket (`chat`), the streams in it whose names start with a prefix (`chat/room-1/`, `chat/room-*`), or one stream
/// (`=inbox/ann`). Likewise the subscriptions whose ids start with a prefix (`__ds/chat-*`), or one subscription (`=__ds/mailer`).
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Scope {
    pub bucket: String,
    pub prefix: String,
    /// Whether `prefix` is the whole name.
    pub exact: bool,
}

/// Why a scope is invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ScopeError {
    /// The text after `=` is not a stream name.
    #[error("{text:?} is not a stream name: {error}")]
    Stream {
        /// The scope.
        text: String,
        /// The defect.
        error: BadName,
    },
    /// No stream name can begin with the bucket and prefix.
    #[error(
        "invalid scope {text:?}: write a bucket (\"chat\"), a prefix (\"chat/room-1/\") or one stream (\"=inbox/ann\")"
    )]
    Prefix {
        /// The scope.
        text: String,
    },
}

impl Scope {
    /// Parses the text of a scope. Apart from a leading `=` and a trailing `*`, every character is literal.
    ///
    /// A text ends at a path segment, so `users/1` gives two scopes: `=users/1` and `users/1/`.
    ///
    /// # Errors
    /// If the bucket or the exact name is invalid.
    pub fn parse(text: &str) -> Result<Vec<Self>, ScopeError> {
        if let Some(path) = text.strip_prefix(EXACT) {
            return Ok(vec![Self::parse_exact(path).map_err(|error| ScopeError::Stream {
                text: text.to_owned(),
                error,
            })?]);
        }
        let (bucket, rest) = text.split_once('/').unwrap_or((text, ""));
        let is_bucket = bucket == SUBSCRIPTIONS || StreamName::flat(&format!("{bucket}/x")).is_ok();
        if !is_bucket || rest.chars().any(char::is_control) {
            return Err(ScopeError::Prefix { text: text.to_owned() });
        }
        let scope = |prefix: &str, exact| Self {
            bucket: bucket.to_owned(),
            prefix: prefix.to_owned(),
            exact,
        };
        Ok(match rest.strip_suffix(PARTIAL) {
            Some(prefix) => vec![scope(prefix, false)],
            None if is_whole_segments(rest) => vec![scope(rest, false)],
            None => vec![scope(rest, true), scope(&format!("{rest}/"), false)],
        })
    }

    fn parse_exact(path: &str) -> Result<Self, BadName> {
        let stream = match path.split_once('/') {
            Some((SUBSCRIPTIONS, id)) if !id.is_empty() && !id.chars().any(char::is_control) => {
                StreamName::reserved(id)
            }
            _ => StreamName::flat(path)?,
        };
        Ok(Self {
            bucket: stream.bucket().to_owned(),
            prefix: stream.name().to_owned(),
            exact: true,
        })
    }

    /// Whether it names subscriptions instead of streams.
    #[must_use]
    pub fn is_on_subscriptions(&self) -> bool {
        self.bucket == SUBSCRIPTIONS
    }

    /// Removes the scopes that another one contains, so that no stream is in two of them.
    pub(super) fn disjoint(mut scopes: Vec<Self>) -> Vec<Self> {
        // A scope sorts directly before those that it contains.
        scopes.sort();
        scopes.dedup_by(|next, kept| kept.covers(next.as_target()));
        scopes
    }

    pub(super) fn covers(&self, target: Target<'_>) -> bool {
        match target {
            Target::Any | Target::All => false,
            Target::Stream { bucket, name } if self.exact => bucket == self.bucket && name == self.prefix,
            Target::Streams { .. } if self.exact => false,
            Target::Stream { bucket, name: prefix } | Target::Streams { bucket, prefix } => {
                bucket == self.bucket && prefix.starts_with(&self.prefix)
            }
        }
    }

    fn as_target(&self) -> Target<'_> {
        let bucket = &self.bucket;
        if self.exact {
            let name = &self.prefix;
            Target::Stream { bucket, name }
        } else {
            let prefix = &self.prefix;
            Target::Streams { bucket, prefix }
        }
    }
}

/// Whether a prefix of names covers no segment in part.
fn is_whole_segments(prefix: &str) -> bool {
    prefix.is_empty() || prefix.ends_with('/')
}

impl fmt::Display for Scope {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.as_target().fmt(f)
    }
}

/// What a request accesses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Target<'a> {
    /// No stream in particular.
    Any,
    /// One stream.
    Stream {
        /// Its bucket.
        bucket: &'a str,
        /// Its name in the bucket.
        name: &'a str,
    },
    /// All streams of a bucket whose names start with a prefix. No exact name covers this.
    Streams {
        /// The bucket.
        bucket: &'a str,
        /// The prefix; empty for the whole bucket.
        prefix: &'a str,
    },
    /// Every stream. No scope covers this.
    All,
}

impl<'a> Target<'a> {
    /// One stream.
    #[must_use]
    pub fn stream(stream: &'a StreamName) -> Self {
        Self::Stream {
            bucket: stream.bucket(),
            name: stream.name(),
        }
    }

    /// One subscription.
    #[must_use]
    pub fn subscription(id: &'a str) -> Self {
        Self::Stream {
            bucket: SUBSCRIPTIONS,
            name: id,
        }
    }
}

/// The narrowest scope that covers the target; empty for [`Target::Any`] and [`Target::All`].
impl fmt::Display for Target<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Any | Self::All => Ok(()),
            Self::Stream { bucket, name } => write!(f, "{EXACT}{bucket}/{name}"),
            Self::Streams { bucket, prefix: "" } => f.write_str(bucket),
            Self::Streams { bucket, prefix } if is_whole_segments(prefix) => write!(f, "{bucket}/{prefix}"),
            Self::Streams { bucket, prefix } => write!(f, "{bucket}/{prefix}{PARTIAL}"),
        }
    }
}

/// Explains a scope such as `chat/room-`, which is valid, but was probably meant to cover `chat/room-1`.
pub(super) fn partial_segment_hint(text: &str) -> Option<String> {
    let is_partial = !text.starts_with(EXACT) && text.contains('/') && text.ends_with(['-', '_', ':', '.']);
    is_partial.then(|| format!("{text:?} ends at a path segment; to cover longer names, write \"{text}{PARTIAL}\""))
}

/// Syntax from other systems in a scope. These are valid stream names, so [`Scope::parse`] takes them literally.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Misspelling {
    /// `*` or `all`, meant as all streams.
    All,
    /// A trailing wildcard after `=`, or a double one, with the scope that was meant.
    Prefix(String),
    /// A wildcard that no scope can express.
    Wildcard,
    /// Several scopes in one string.
    List(Vec<String>),
    /// A claim placeholder outside a rule template.
    Placeholder,
}

impl Misspelling {
    /// Detects one in the text of a scope.
    #[must_use]
    pub fn of(text: &str) -> Option<Self> {
        if text.contains('{') && text.contains('}') {
            return Some(Self::Placeholder);
        }
        Self::of_template(text)
    }

    /// Like [`Misspelling::of`], where placeholders are allowed.
    pub(super) fn of_template(text: &str) -> Option<Self> {
        let bucket = text.split('/').next().unwrap_or_default();
        if text.contains(',') || bucket.contains(' ') {
            let items = text.split([',', ' ']).filter(|item| !item.is_empty());
            return Some(Self::List(items.map(str::to_owned).collect()));
        }
        if text.eq_ignore_ascii_case("all") || (text.contains('*') && text.chars().all(|c| matches!(c, '*' | '/'))) {
            return Some(Self::All);
        }
        if !text.contains('*') {
            return None;
        }
        let prefix = text.trim_start_matches(EXACT).trim_end_matches('*');
        if !prefix.contains('/') || prefix.contains('*') {
            return Some(Self::Wildcard);
        }
        let meant = format!("{prefix}{PARTIAL}");
        (meant != text).then_some(Self::Prefix(meant))
    }

    /// The correct spelling. `all` says how to name all streams in this context, and `item` formats one scope of a list.
    #[must_use]
    pub fn remedy(&self, all: &str, item: impl Fn(&str) -> String, separator: &str) -> String {
        match self {
            Self::All => format!("for all streams, {all}; for a bucket named all, write {}", item("all/")),
            Self::Prefix(prefix) => format!("for a prefix, write {}", item(prefix)),
            Self::Wildcard => format!(
                "a wildcard can only end a prefix in a bucket: write a bucket ({}) or a prefix ({})",
                item("chat"),
                item("chat/room-*")
            ),
            Self::List(items) => {
                let items: Vec<String> = items.iter().map(|text| item(text)).collect();
                format!("write each entry separately: {}", items.join(separator))
            }
            Self::Placeholder => "claim placeholders work only in a [[jwt.rule]] of the rule file".to_owned(),
        }
    }

    /// The correct spelling for `on` in the rule file.
    pub(super) fn remedy_in_file(&self) -> String {
        self.remedy("write on = \"all\"", |text| format!("{text:?}"), ", ")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn scope(text: &str) -> Scope {
        let [scope] = Scope::parse(text).expect(text).try_into().expect(text);
        scope
    }

    #[test]
    fn a_scope_ends_at_a_segment_unless_it_ends_in_a_wildcard() {
        let names = ["1", "1/notes", "12", "12/notes", "1*"];
        let table = [
            ("users/1", [true, true, false, false, false]),
            ("users/1/", [false, true, false, false, false]),
            ("users/1/*", [false, true, false, false, false]),
            ("users/1*", [true; 5]),
            ("users/*", [true; 5]),
            ("users/1*/", [false; 5]),
            ("=users/1*", [false, false, false, false, true]),
            ("user*", [false; 5]),
        ];
        for (text, expected) in table {
            let scopes = Scope::parse(text).expect(text);
            let covers = |target| scopes.iter().any(|scope| scope.covers(target));
            assert_eq!(
                names.map(|name| covers(Target::Stream { bucket: "users", name })),
                expected,
                "{text}"
            );
            // A listing with this prefix includes `users/12`.
            let (bucket, prefix) = ("users", "1");
            assert_eq!(covers(Target::Streams { bucket, prefix }), expected[2], "{text}");
        }
    }

    #[test]
    fn a_scope_that_ends_in_a_separator_gets_a_hint() {
        assert!(partial_segment_hint("chat/room-").is_some_and(|hint| hint.ends_with("\"chat/room-*\"")));
        for text in ["chat/room", "chat/room-*", "chat/room-/", "=chat/room-", "chat-"] {
            assert_eq!(partial_segment_hint(text), None, "{text}");
        }
    }

    #[test]
    fn contained_scopes_are_removed() {
        let scopes = |texts: &str| texts.split(' ').map(scope).collect::<Vec<_>>();
        let given = scopes("logs/a* chat/ab* logs chat/b* chat/a* chat/ac* chat2/a* =chat/a =in/a =in/ab =in/a in/a/");
        let expected = scopes("chat/a* chat/b* chat2/a* =in/a in/a/ =in/ab logs");
        assert_eq!(Scope::disjoint(given), expected);
    }

    #[test]
    fn a_scope_is_a_bucket_a_prefix_or_an_exact_name() {
        for text in ["chat", "chat/", "chat/a/b", "_default/hello", "=chat/a/b", "chat/=a"] {
            assert!(Scope::parse(text).is_ok(), "{text}");
        }
        for text in ["", "/chat", "..", "a\nb", "chat/a\0", "__ds/a\n"] {
            assert!(Scope::parse(text).is_err(), "{text}");
        }
        for text in ["=", "=chat/", "=chat/..", "=/a", "=__ds", "=__ds/"] {
            assert!(Scope::parse(text).is_err(), "{text}");
        }
        assert_eq!(scope("=hello"), scope("=_default/hello"));
    }

    #[test]
    fn an_exact_name_covers_one_stream_and_no_listing() {
        let ann = scope("=inbox/ann");
        let stream = |bucket, name| Target::Stream { bucket, name };
        assert!(ann.covers(stream("inbox", "ann")));
        for name in ["anna", "ann/x", "an", "Ann"] {
            assert!(!ann.covers(stream("inbox", name)), "{name}");
        }
        assert!(!ann.covers(stream("inbox2", "ann")));
        for prefix in ["", "ann", "ann/"] {
            let bucket = "inbox";
            assert!(!ann.covers(Target::Streams { bucket, prefix }), "{prefix}");
        }
    }

    #[test]
    fn a_scope_of_subscriptions_is_a_prefix_or_an_exact_id() {
        let table = [
            ("__ds", "mailer", true),
            ("__ds/", "mailer", true),
            ("__ds/mail*", "mailer", true),
            ("__ds/mail*", "email", false),
            ("__ds/mail", "mailer", false),
            ("__ds/mailer", "mailer", true),
            ("=__ds/mailer", "mailer", true),
            ("=__ds/mail", "mailer", false),
            ("mailer", "mailer", false),
        ];
        for (text, id, expected) in table {
            let scopes = Scope::parse(text).expect(text);
            let covers = scopes.iter().any(|scope| scope.covers(Target::subscription(id)));
            assert_eq!(covers, expected, "{text} {id}");
        }
    }

    #[test]
    fn wildcards_and_lists_are_detected() {
        let prefix = |text: &str| Some(Misspelling::Prefix(text.to_owned()));
        let list = Some(Misspelling::List(vec!["chat".to_owned(), "logs".to_owned()]));
        let table = [
            ("chat/*", None),
            ("chat/room-*", None),
            ("chat/**", prefix("chat/*")),
            ("=chat/room-*", prefix("chat/room-*")),
            ("*", Some(Misspelling::All)),
            ("*/*", Some(Misspelling::All)),
            ("ALL", Some(Misspelling::All)),
            ("chat*", Some(Misspelling::Wildcard)),
            ("chat/*/log", Some(Misspelling::Wildcard)),
            ("chat,logs", list.clone()),
            ("chat, logs", list.clone()),
            ("chat logs", list),
            ("users/{sub}/", Some(Misspelling::Placeholder)),
            ("chat/{a", None),
            ("chat/a}", None),
            ("all/", None),
            ("chat/two words", None),
            ("=users/auth0|1", None),
        ];
        for (text, expected) in table {
            assert_eq!(Misspelling::of(text), expected, "{text}");
        }
    }
}
