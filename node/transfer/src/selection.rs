//! The streams that a bulk command applies to: named ones, those with a prefix, or all.

use std::collections::BTreeMap;

use node_model::stream::StreamName;

use crate::Failure;

/// A set of stream names.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Selection {
    /// Every stream of every bucket.
    All,
    /// Some or all streams of one bucket.
    Prefix {
        /// Its name.
        bucket: String,
        /// The beginning of the names within it.
        prefix: String,
    },
    /// Each with its spelling, which a server other than Holdfast needs.
    Names(BTreeMap<StreamName, String>),
}

impl Selection {
    /// Parses `*`, a prefix that ends in `/` or `*`, or a name.
    pub fn parse(text: &str) -> Result<Self, Failure> {
        match text {
            _ if is_everything(text) => Ok(Self::All),
            _ if text.ends_with(['/', '*']) && !text.contains("://") => Self::prefix(text),
            _ => Self::names([text]),
        }
    }

    /// Parses `BUCKET/`, optionally followed by the beginning of a name.
    pub fn prefix(text: &str) -> Result<Self, Failure> {
        match text.trim_end_matches('*').split_once('/') {
            Some((bucket, prefix)) if !bucket.is_empty() && !text.contains("://") => Ok(Self::Prefix {
                bucket: bucket.to_owned(),
                prefix: prefix.to_owned(),
            }),
            None if !is_everything(text) && !text.is_empty() => Err(Failure::misused(format!(
                "invalid prefix {text:?}: it must begin with a bucket and a slash, such as {0}/ or _default/{0}*",
                text.trim_end_matches('*')
            ))),
            _ => Err(Failure::misused(format!(
                "invalid prefix {text:?}: it must begin with a bucket and a slash, such as chat/ or _default/log-*"
            ))),
        }
    }

    /// Parses names below `/v1/stream/`, and absolute paths.
    pub fn names<'a>(texts: impl IntoIterator<Item = &'a str>) -> Result<Self, Failure> {
        let parse = |text: &str| {
            let path = text.strip_prefix("/v1/stream/").or(text.strip_prefix('/'));
            let path = path.map(|path| percent_encoding::percent_decode_str(path).decode_utf8_lossy());
            match StreamName::flat(path.as_deref().unwrap_or(text)) {
                Ok(name) => Ok((name, text.to_owned())),
                Err(_) if text.contains("://") => Err(Failure::misused(format!(
                    "{text} is a URL: give the stream's name, and the server in --url (for the source of a copy, \
                     --from)"
                ))),
                Err(error) => Err(Failure::misused(format!("invalid name {text:?}: {error}"))),
            }
        };
        texts.into_iter().map(parse).collect::<Result<_, _>>().map(Self::Names)
    }

    /// Whether the stream is selected.
    pub fn contains(&self, name: &StreamName) -> bool {
        match self {
            Self::All => true,
            Self::Prefix { bucket, prefix } => name.bucket() == bucket && name.name().starts_with(prefix),
            Self::Names(names) => names.contains_key(name),
        }
    }

    /// The error for a selection without streams.
    pub fn no_match(&self) -> Failure {
        let message = match self {
            Self::All => "the source has no streams".to_owned(),
            Self::Prefix { bucket, prefix } => format!("no stream matches the prefix {bucket}/{prefix}"),
            Self::Names(names) => match names.keys().next() {
                Some(name) => return no_such_stream(name).about(&name.path()),
                None => "no stream is named".to_owned(),
            },
        };
        Failure::refused("stream_not_found", message)
    }

    /// Whether a stream can be in both.
    pub fn overlaps(&self, other: &Self) -> bool {
        let begins_in = |one: &Self, other: &Self| match one {
            Self::All => true,
            Self::Prefix { bucket, prefix } => other.contains(&StreamName::from_parts(bucket, prefix)),
            Self::Names(names) => names.keys().any(|name| other.contains(name)),
        };
        begins_in(self, other) || begins_in(other, self)
    }

    /// Parses the new name of one selected stream, or the replacement of the selected prefix.
    pub fn renamed(&self, text: Option<&str>) -> Result<Self, Failure> {
        match (self, text) {
            (_, None) => Ok(self.clone()),
            (Self::Prefix { .. }, Some(text)) if text.ends_with(['/', '*']) => Self::prefix(text),
            (Self::Names(names), Some(text)) if names.len() == 1 && !text.ends_with(['/', '*']) => Self::names([text]),
            (_, Some(text)) => Err(Failure::misused(format!(
                "cannot rename to {text:?}: one stream takes a new name, and a prefix a new prefix that ends in / or *"
            ))),
        }
    }

    /// The name of a selected stream in `to`, which is a result of [`Self::renamed`].
    pub fn map(&self, name: &StreamName, to: &Self) -> Result<StreamName, Failure> {
        let mapped = match (self, to) {
            (Self::Prefix { prefix: old, .. }, Self::Prefix { bucket, prefix }) => {
                let rest = name.name().strip_prefix(old).unwrap_or(name.name());
                StreamName::from_parts(bucket, &format!("{prefix}{rest}"))
            }
            (_, Self::Names(names)) if names.len() == 1 => names.keys().next().unwrap_or(name).clone(),
            _ => name.clone(),
        };
        StreamName::flat(&mapped.path())
            .map_err(|error| Failure::refused("bad_path", format!("invalid name {:?}: {error}", mapped.path())))
    }

    /// The name of a bucket in `to`, if the whole bucket is selected and remains one.
    pub fn map_bucket(&self, name: &str, to: &Self) -> Option<String> {
        let bucket = match to {
            Self::Prefix { bucket, prefix } if prefix.is_empty() => bucket.as_str(),
            Self::All => name,
            _ => return None,
        };
        self.contains(&StreamName::of_bucket(name)).then(|| bucket.to_owned())
    }
}

/// Whether the text is only wildcards, such as `*` or `*/*`.
pub fn is_everything(text: &str) -> bool {
    text.contains('*') && text.chars().all(|character| matches!(character, '*' | '/'))
}

/// People often write `chat` for the prefix `chat/`.
pub(crate) fn no_such_stream(name: &StreamName) -> Failure {
    let message = format!(
        "the source has no such stream; for all streams with this prefix, write {}/",
        name.path()
    );
    Failure::refused("stream_not_found", message)
}
